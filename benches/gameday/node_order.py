"""The order in which each client initially tries the registry's nodes. NodeOrder.java makes the client follow it."""

from collections import Counter


class NodeOrders:
    """Rotates the first choice by application and by instance, as in a Latin square.

    With three nodes, any three consecutive instances of an application have different first choices. So do the nth
    instances of three consecutive applications, which balances the groups that scenarios kill or replace.
    """

    def __init__(self) -> None:
        self._instance_counts: Counter[str] = Counter()

    def assign(self, application: str, urls: list[str]) -> list[str]:
        instance_index = self._instance_counts[application]
        self._instance_counts[application] += 1
        application_index = list(self._instance_counts).index(application)
        first = (application_index + instance_index) % len(urls)
        fallbacks = urls[first + 1 :] + urls[:first]
        # Alternate, so that the clients of a failed node do not all move to the same one.
        if (application_index // len(urls) + instance_index) % 2:
            fallbacks.reverse()
        return [urls[first], *fallbacks]
