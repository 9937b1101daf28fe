"""The columns of the report: a registry, its settings, and the clients' properties."""

from dataclasses import dataclass, field
from pathlib import Path

TUNED_EUREKA: dict[str, object] = {
    "eureka.server.use-read-only-response-cache": False,
    "eureka.server.eviction-interval-timer-in-ms": 1000,
    "eureka.server.enable-self-preservation": False,
}


def read_properties(path: Path) -> dict[str, str]:
    lines = [line for line in path.read_text().splitlines() if line and not line.startswith("#")]
    return dict(line.split("=", 1) for line in lines)


RECOMMENDED_CLIENTS = read_properties(Path("deploy/helm/rs-registry/spring.properties"))
ONE_SECOND_CLIENTS = RECOMMENDED_CLIENTS | {
    "eureka.instance.lease-renewal-interval-in-seconds": "1",
    "eureka.instance.lease-expiration-duration-in-seconds": "3",
    "eureka.client.registry-fetch-interval-seconds": "1",
    # Spring interrupts a request after one interval, and fails over only if the request times out before that.
    **{key: "500" for key in RECOMMENDED_CLIENTS if key.endswith("-timeout")},
}


@dataclass
class Target:
    is_eureka: bool = False
    is_translated: bool = False
    settings: dict[str, object] = field(default_factory=dict)
    client_properties: dict[str, str] = field(default_factory=dict)


TARGETS = {
    "eureka": Target(is_eureka=True),
    "tuned-eureka": Target(is_eureka=True, settings=TUNED_EUREKA),
    "default": Target(),
    "translated": Target(is_translated=True),
    "eureka-recommended": Target(is_eureka=True, client_properties=RECOMMENDED_CLIENTS),
    "tuned-eureka-recommended": Target(is_eureka=True, settings=TUNED_EUREKA, client_properties=RECOMMENDED_CLIENTS),
    "recommended": Target(client_properties=RECOMMENDED_CLIENTS),
    "tuned-eureka-one-second": Target(is_eureka=True, settings=TUNED_EUREKA, client_properties=ONE_SECOND_CLIENTS),
    "one-second": Target(client_properties=ONE_SECOND_CLIENTS),
}


def baselines(name: str) -> list[str]:
    """The Eureka targets that an rs-registry target is compared with: those with the same clients."""
    target = TARGETS[name]
    if target.is_eureka:
        return []
    return [
        other_name
        for other_name, other in TARGETS.items()
        if other.is_eureka and other.client_properties == target.client_properties
    ]
