"""Uses the generated package rs_registry_client against an empty node with the test harness's auth file.

Usage: use_client.py URL PASSWORD, in the directory that has the package and openapi.json.
"""

import base64
import importlib
import json
import re
import sys
import time
from pathlib import Path

from rs_registry_client import AuthenticatedClient, Client, models
from rs_registry_client.api.alerts import acknowledge_alert, list_alerts, silence_alert
from rs_registry_client.api.cluster import download_backup, get_cluster, get_identity, remove_member
from rs_registry_client.api.dashboard import get_instance, list_events, search_instances
from rs_registry_client.api.eureka import (
    deregister_instance,
    fetch_instance,
    fetch_registry,
    register_instance,
    remove_status_override,
    renew_lease,
    set_status_override,
    update_metadata,
)
from rs_registry_client.api.instances import drain_instances, list_overrides, watch_instances

URL, PASSWORD = sys.argv[1:]
APP = "ORDERS"
# The client must escape this ID in paths.
FIRST, SECOND = "orders-1:8080/a b", "orders-2"
Status = models.InstanceStatus

OPTIONS = {"base_url": URL, "timeout": 60, "raise_on_unexpected_status": True}
client = AuthenticatedClient(token=f"ci.{PASSWORD}", **OPTIONS)
admin = AuthenticatedClient(prefix="Basic", token=base64.b64encode(f"admin:{PASSWORD}".encode()).decode(), **OPTIONS)


def call(operation, *path, expect=200, client=client, **arguments):
    """Checks the status, and returns the parsed body."""
    response = operation.sync_detailed(*path, client=client, **arguments)
    assert response.status_code == expect, (operation.__name__, response.status_code, response.content)
    return response.parsed


def assert_equal(actual, expected):
    assert actual == expected, f"expected {expected!r}, got {actual!r}"


def wait_for(what, find):
    deadline = time.monotonic() + 60
    while not (found := find()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)
    return found


def generated_operations():
    """Yields each operation of the document with its module. Fails if the generator skipped one."""
    for item in json.loads(Path("openapi.json").read_text())["paths"].values():
        for method, operation in item.items():
            name = re.sub("([A-Z])", r"_\1", operation["operationId"]).lower()
            yield method, operation, importlib.import_module(f"rs_registry_client.api.{operation['tags'][0]}.{name}")


def registration(instance_id, app=APP, status=Status.UP):
    instance = models.EurekaRegistration(
        app=app,
        instance_id=instance_id,
        host_name="orders.internal",
        ip_addr="10.0.0.1",
        vip_address="orders",
        status=status,
        port=models.EurekaPort.from_dict({"$": 8080, "@enabled": "true"}),
        data_center_info=models.EurekaDataCenter(name=models.EurekaDataCenterName.MYOWN),
        lease_info=models.EurekaRegistrationLeaseInfo(duration_in_secs=600),
        metadata=models.StringMap.from_dict({"zone": "a", "version": "1"}),
    )
    return models.EurekaRegistrationDocument(instance=instance)


def fetch(instance_id):
    return call(fetch_instance, APP, instance_id, consistency=models.Consistency.LINEARIZABLE).instance


def check_registration():
    for instance_id in (FIRST, SECOND):
        call(register_instance, APP, body=registration(instance_id), expect=204)
    instance = fetch(FIRST)
    assert_equal((instance.instance_id, instance.status), (FIRST, Status.UP))
    assert_equal((instance.port.to_dict()["$"], instance.lease_info.duration_in_secs), (8080, 600))
    call(renew_lease, APP, FIRST, status=Status.UP, last_dirty_timestamp=int(instance.last_dirty_timestamp))
    call(update_metadata, APP, FIRST, metadata=models.StringMap.from_dict({"team": "shop"}))
    assert_equal(fetch(FIRST).metadata["team"], "shop")
    page = call(search_instances, meta=models.StringMap.from_dict({"meta.team": "shop"}), limit=1)
    assert_equal(([row.id for row in page.instances], page.zones), ([FIRST], [["a", 2]]))


def check_override():
    call(set_status_override, APP, FIRST, value=Status.OUT_OF_SERVICE, until="removed", reason="maintenance")
    assert_equal(fetch(FIRST).status, Status.OUT_OF_SERVICE)
    [override] = call(list_overrides, app=APP).overrides
    assert_equal((override.id, override.who, override.reason), (FIRST, "ci", "maintenance"))
    call(remove_status_override, APP, FIRST)
    assert_equal(fetch(FIRST).status, Status.UP)


def check_drain():
    body = models.DrainRequest(instances=[models.InstanceRef(app=APP, id=SECOND)], settle="0s", timeout="30s")
    last_line = call(drain_instances, body=body).splitlines()[-1]
    assert_equal(models.DrainStatus.from_dict(json.loads(last_line)).state, models.DrainState.DRAINED)
    poll = call(watch_instances, app=[APP], status=[Status.DOWN, Status.OUT_OF_SERVICE])
    assert_equal([event.instance.id for event in poll.events], [SECOND])


def check_alerts():
    def alerts():
        return call(list_alerts, app="BILLING", limit=10).alerts

    for status in (Status.UP, Status.DOWN):
        call(register_instance, "BILLING", body=registration("b", "BILLING", status), expect=204)
    [alert] = wait_for("an alert", alerts)
    # Until the shutdown grace ends, the instance may only be shutting down.
    assert_equal((alert.kind, alert.severity), ("degraded", models.Severity.INFO))
    call(acknowledge_alert, body=models.AlertRequest(key=alert.key), expect=204)
    call(silence_alert, body=models.SilenceRequest(key=alert.key, duration="1h", reason="known"), expect=204)
    [alert] = wait_for("the silence", lambda: [it for it in alerts() if it.silence])
    assert_equal((alert.acknowledgment.who, alert.silence.reason), ("ci", "known"))


def check_cluster():
    cluster = call(get_cluster, ask=models.GetClusterAsk.MEMBERS)
    assert_equal((cluster.role, cluster.voters, cluster.instances), ("leader", [1], 3))
    assert_equal(f"http://{cluster.nodes['1'].http_addr}", URL)
    assert_equal(call(get_identity).role, "write")
    assert call(download_backup, client=admin).payload.read()


def check_fetch():
    for encoding in models.FetchRegistryXEurekaAccept:
        registry = call(fetch_registry, x_eureka_accept=encoding).applications
        assert_equal({app.name: len(app.instance) for app in registry.application}, {"BILLING": 1, APP: 2})
    etag = fetch_registry.sync_detailed(client=client).headers["ETag"]
    call(fetch_registry, if_none_match=etag, expect=304)


def check_every_read_is_parsed():
    values = {"app": APP, "id": FIRST, "name": "orders"}
    for method, operation, module in generated_operations():
        has_json = "application/json" in operation["responses"].get("200", {}).get("content", {})
        if method == "get" and has_json:
            path = [values[it["name"]] for it in operation["parameters"] if it["in"] == "path"]
            parsed = call(module, *path)
            assert isinstance(parsed, list) or parsed.to_dict(), (module.__name__, parsed)


def check_deregistration_and_history():
    call(deregister_instance, APP, FIRST, reason="retired")
    call(renew_lease, APP, FIRST, expect=404)
    kinds = [models.EventKindFilter.GONE, models.EventKindFilter.DRAINED]

    def events():
        changes = call(list_events, app=APP, kind=kinds, limit=10).changes
        return changes if len(changes) >= 2 else None

    assert_equal(
        [(event.kind, event.ids, event.reason) for event in wait_for("the history", events)],
        [("cancelled", [FIRST], "retired"), ("drained", [SECOND], None)],
    )


def check_errors():
    assert_equal(call(get_instance, APP, FIRST, expect=404).error, "no such instance")
    assert_equal(call(list_events, limit=0, expect=400).error, "limit must be a number from 1 to 200")
    assert "voter" in call(remove_member, 1, client=admin, expect=409).error
    # This body is text, although its Content-Type is JSON or XML.
    message = call(register_instance, "OTHER", body=registration(FIRST), expect=400)
    assert_equal(message, "Mismatched appName, expecting OTHER but was ORDERS")
    # This operation has both JSON and text errors.
    assert "application name" in call(list_alerts, app="", expect=400)
    assert "admin" in call(remove_member, 9, expect=403)
    call(get_cluster, client=Client(**OPTIONS), expect=401)


def main():
    print(f"generated {len(list(generated_operations()))} operations")
    check_registration()
    check_override()
    # Before any fetch of an application, which would make this client a caller that the drain waits for.
    check_drain()
    check_alerts()
    check_cluster()
    check_fetch()
    check_every_read_is_parsed()
    check_deregistration_and_history()
    check_errors()


if __name__ == "__main__":
    main()
