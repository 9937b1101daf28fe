"""Checks which upgrades the chart rejects, and that it preserves the StatefulSet's immutable fields.

Usage: chart_upgrade.py HELM
"""

import json
import pathlib
import shutil
import sys
import tempfile
import tomllib
from typing import Any

from chart_platforms import BACKUP, MAINTENANCE, SERVING, pod_templates
from chart_rules import DEPLOY, INSECURE, NAME, SECURED, Object
from rendering import Chart, node_configs, same

LOOKUP = "lookup (index . 1) (index . 2) (index . 0).Release.Namespace (index . 3)"
FIXTURE_LOOKUP = 'dig (index . 2) (index . 3) dict ((index . 0).Files.Get "live.json" | fromJson)'
READY: Object = {"status": {"conditions": [{"type": "Ready", "status": "True"}, {"type": "Other", "status": "False"}]}}
NOT_READY: Object = {
    "status": {"conditions": [{"type": "Ready", "status": "False"}, {"type": "Other", "status": "True"}]}
}
TERMINATING: Object = {**READY, "metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}
UNSCHEDULED: Object = {"status": {"phase": "Pending"}}
MISSING: Object = {}
NEW_IMAGE = {"image": {"tag": "next"}}


def render_upgrade(chart: Chart, live: Object, values: Object) -> Any:
    """Renders an upgrade with `lookup` reading these objects, by kind and name."""
    with tempfile.TemporaryDirectory() as directory:
        copy = pathlib.Path(shutil.copytree(chart.path, f"{directory}/chart"))
        template = copy / "templates" / "_upgrade.tpl"
        template.write_text(template.read_text(encoding="utf-8").replace(LOOKUP, FIXTURE_LOOKUP), encoding="utf-8")
        (copy / "live.json").write_text(json.dumps(live), encoding="utf-8")
        return Chart(chart.binary, copy).render({**INSECURE, **values}, "--is-upgrade")


def live_objects(resources: Any) -> Object:
    return {
        wanted: {name: resource for (kind, name), resource in resources.items() if kind == wanted}
        for wanted in ("StatefulSet", "Secret", "Service")
    }


def upgrade_error(chart: Chart, release: Object, pods: list[Object], values: Object) -> str:
    """Returns the error of an upgrade, or an empty string."""
    live = {**release, "Pod": {f"{NAME}-{n}": pod for n, pod in enumerate(pods, 1)}}
    try:
        render_upgrade(chart, live, values)
    except ValueError as error:
        return str(error)
    return ""


def check_settings_ignore_the_live_release(chart: Chart) -> None:
    secured = {**SECURED, "insecure": False}
    disabled = {"probeNetworks": [], "settings": {"provisional_changes": False}}
    for installed in (INSECURE, secured, {**secured, **disabled}):
        live = live_objects(chart.render(installed))
        for values in (INSECURE, secured, {**secured, **disabled}):
            upgraded = node_configs(render_upgrade(chart, live, values), NAME)
            same(f"upgrade from {installed} to {values}", upgraded, node_configs(chart.render(values), NAME))
    config = tomllib.loads(node_configs(chart.render(disabled), NAME)[f"{NAME}-1.toml"])
    same("provisional changes after disabling them", config["provisional_changes"], False)


def check_probes(chart: Chart) -> None:
    def networks(resources: Any) -> Any:
        return tomllib.loads(node_configs(resources, NAME)[f"{NAME}-1.toml"]).get("probe_networks", [])

    private = ["private"]
    other = ["100.64.0.0/10"]
    installs: list[tuple[Object, list[str]]] = [
        ({}, private),
        (SECURED, private),
        (INSECURE, []),
        ({"probeNetworks": []}, []),
        ({**INSECURE, "probeNetworks": other}, other),
        ({"settings": {"probe_networks": other}}, other),
    ]
    for values, expected in installs:
        same(f"probes after installing with {values}", networks(chart.render(values)), expected)


def check_previous_configs(chart: Chart) -> None:
    def configs(resources: Any) -> set[str]:
        return {name for kind, name in resources if kind == "Secret" and "-node-config-" in name}

    def upgrade(installed: Any, is_rolled_out: bool, max_connections: int) -> Any:
        live = live_objects(installed)
        live["StatefulSet"][NAME]["status"] = {"updateRevision": "b", "currentRevision": "b" if is_rolled_out else "a"}
        return render_upgrade(chart, live, {"settings": {"max_connections": max_connections}})

    first = chart.render(INSECURE)
    second = upgrade(first, True, 2)
    (name,) = configs(first)
    same("configuration of the old pods", second["Secret", name]["data"], first["Secret", name]["data"])
    same("dropped during a rollout", configs(second) - configs(upgrade(second, False, 3)), set())
    same("dropped after a rollout", configs(second) - configs(upgrade(second, True, 3)), {name})


def check_guard(chart: Chart) -> None:
    def installed(values: Object) -> Any:
        return live_objects(chart.render({**INSECURE, **values}))

    three = installed({})
    # Charts 0.3 and 0.4 record no checksum.
    released = {"StatefulSet": {NAME: {**three["StatefulSet"][NAME], "metadata": {"name": NAME}}}}
    single = {"replicas": 1, "foundingReplicas": 1}
    degraded = [NOT_READY, READY, READY]

    rejected: list[tuple[Any, list[Object], Object]] = [
        *((three, [pod, READY, READY], NEW_IMAGE) for pod in (NOT_READY, TERMINATING, UNSCHEDULED, MISSING)),
        (released, degraded, {}),
        (three, degraded, SECURED),
        (three, degraded, {"settings": {"max_connections": 20000}}),
        (three, degraded, {**NEW_IMAGE, "upgradeCheck": {"skipRevision": 7}}),
    ]
    for release, pods, values in rejected:
        error = upgrade_error(chart, release, pods, values)
        if f"not ready: {NAME}-1. " not in error or "--set upgradeCheck.skipRevision=1" not in error:
            raise ValueError(f"upgrade to {values} with pods {pods} was not rejected: {error}")

    accepted: dict[str, tuple[Any, list[Object], Object]] = {
        "healthy": (three, [READY] * 3, NEW_IMAGE),
        "healthy 0.4": (released, [READY] * 3, {}),
        "growing": (three, [READY] * 3, {**NEW_IMAGE, "replicas": 5}),
        "no StatefulSet": (MISSING, [], NEW_IMAGE),
        "no ready pod": (three, [NOT_READY] * 3, NEW_IMAGE),
        "single node": (installed(single), [READY], {**single, **NEW_IMAGE}),
        "single node down": (installed(single), [NOT_READY], {**single, **NEW_IMAGE}),
        "replacing a node": (three, degraded, {"replacements": {"1": {"nodeId": 101, "replaces": 1}}}),
        "no restart": (three, degraded, {"replicas": 4, "backup": BACKUP}),
        "skipped": (three, degraded, {**NEW_IMAGE, "upgradeCheck": {"skipRevision": 1}}),
        "disabled": (three, degraded, {**NEW_IMAGE, "upgradeCheck": {"enabled": False}}),
        "entering maintenance": (three, degraded, {"maintenance": True}),
        "leaving maintenance": (installed({"maintenance": True}), degraded, {}),
    }
    for case, (release, pods, values) in accepted.items():
        same(f"error of upgrade ({case})", upgrade_error(chart, release, pods, values), "")


def check_hook(chart: Chart) -> None:
    def hooks(values: Object) -> dict[str, tuple[str, int]]:
        annotations = {
            kind: resource["metadata"].get("annotations", {})
            for (kind, name), resource in chart.render(values).items()
            if name == f"{NAME}-upgrade-check"
        }
        return {
            kind: (found["helm.sh/hook"], int(found.get("helm.sh/hook-weight", 0)))
            for kind, found in annotations.items()
            if "helm.sh/hook" in found
        }

    hooked = {**INSECURE, "upgradeCheck": {"hook": True}}
    account = dict.fromkeys(("ServiceAccount", "Role", "RoleBinding"), ("pre-upgrade", -1))
    same("hooks", hooks(hooked), {**account, "Job": ("pre-upgrade", 0)})
    same("hooks by default", hooks(INSECURE), {})
    same("hooks in maintenance", hooks({**hooked, "maintenance": True}), {})
    same("hooks when disabled", hooks({**INSECURE, "upgradeCheck": {"hook": True, "enabled": False}}), {})

    resources = chart.render(hooked)
    command = resources["Job", f"{NAME}-upgrade-check"]["spec"]["template"]["spec"]["containers"][0]["command"]
    (selector,) = (word.removeprefix("--selector=") for word in command if word.startswith("--selector="))
    # A selector that matches nothing would pass every upgrade.
    labels = {f"{key}={value}" for key, value in resources["StatefulSet", NAME]["metadata"]["labels"].items()}
    same("selector terms that the StatefulSet lacks", set(selector.split(",")) - labels, set())


def check_immutable_fields(chart: Chart) -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Gi"}}}
    released = {
        "serviceName": f"{NAME}-peers",
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": {"app.kubernetes.io/name": "rs-registry", "app.kubernetes.io/instance": "reg"}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    common = {"commonLabels": {"team": "platform"}, "commonAnnotations": {"owner": "ops"}}
    for values in (INSECURE, {**SERVING, **common}, MAINTENANCE):
        spec = chart.render(values)["StatefulSet", NAME]["spec"]
        immutable = {key: value for key, value in spec.items() if key not in ("replicas", "ordinals", "template")}
        same("immutable fields, as in charts 0.3 and 0.4", immutable, released)


def check_hook_names(chart: Chart) -> None:
    base = {**SERVING, "fullnameOverride": "a" * 63}
    hooks = {key: hook for key, hook in chart.render(base).items() if key[0] in ("Job", "Pod")}
    same("number of hooks", len(hooks), 4)
    changes: list[Object] = [{}, NEW_IMAGE, {"replicas": 5}, {"podLabels": {"a": "b"}}, {"nodeSelector": {"a": "b"}}]
    for change in changes:
        changed = chart.render({**base, **change})
        for key, hook in hooks.items():
            name = changed[key]["metadata"]["name"]
            is_changed = changed[key]["spec"] != hook["spec"]
            same(f"{key} is renamed by {change}", name != hook["metadata"]["name"], is_changed)
            same(f"{name} fits in a label", len(name) <= 63, True)


def check_pull_secrets(chart: Chart) -> None:
    attached = [{"name": "attached"}]
    listed = [{"name": "listed"}]
    cases: list[tuple[str, Object, Any]] = [
        ("default", {"serviceAccount": {}}, attached),
        ("mine", {"serviceAccount": {"name": "mine"}}, attached),
        (NAME, {"serviceAccount": {"create": True}}, attached),
        ("mine", {"serviceAccount": {"name": "mine"}, "imagePullSecrets": listed}, listed),
        ("other", {"serviceAccount": {"name": "mine"}}, None),
    ]
    for account, values, expected in cases:
        release = {**SERVING, **values, "insecure": False}
        live = {**live_objects(chart.render(release)), "ServiceAccount": {account: {"imagePullSecrets": attached}}}
        for component, pod in pod_templates(render_upgrade(chart, live, release)):
            inherited = attached if pod["spec"].get("serviceAccountName", "default") == account else None
            found = pod["spec"].get("imagePullSecrets", inherited)
            same(f"pull secrets of {component!r} with {values}", found, expected)

    upgraded = render_upgrade(chart, live_objects(chart.render(INSECURE)), {"serviceAccount": {"name": "later"}})
    hook = dict(pod_templates(upgraded))["config-check"]
    same("account that does not exist yet", hook["spec"].get("serviceAccountName"), None)

    # The fixture fails for a kind that is not a map, as `lookup` does for one that is forbidden.
    named = {**INSECURE, "serviceAccount": {"name": "mine"}}
    forbidden = {**live_objects(chart.render(named)), "ServiceAccount": "forbidden"}
    upgraded = render_upgrade(chart, forbidden, {**named, **NEW_IMAGE})
    hook = dict(pod_templates(upgraded))["config-check"]
    same("account that the deployer may not read", hook["spec"].get("serviceAccountName"), "mine")


def check_anti_affinity(chart: Chart) -> None:
    def rules(resources: Any) -> list[str]:
        pod = resources["StatefulSet", NAME]["spec"]["template"]["spec"]
        affinities = [rule.split("During")[0] for rule in pod.get("affinity", {}).get("podAntiAffinity", {})]
        constraints = [each for each in pod["topologySpreadConstraints"] if each["topologyKey"].endswith("hostname")]
        return affinities + [each["whenUnsatisfiable"] for each in constraints]

    auto = {"antiAffinity": "auto"}
    spread = live_objects(chart.render({**INSECURE, **auto}))
    required = live_objects(chart.render(INSECURE))
    own = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway"}
    cases: list[tuple[Object, Object, list[str]]] = [
        (MISSING, {}, ["required"]),
        (MISSING, auto, ["DoNotSchedule"]),
        (MISSING, {**auto, "topologySpreadConstraints": []}, ["DoNotSchedule"]),
        (MISSING, {**auto, "topologySpreadConstraints": [own]}, ["required", "ScheduleAnyway"]),
        (spread, auto, ["DoNotSchedule"]),
        (required, auto, ["required"]),
        (required, {"antiAffinity": "preferred"}, ["preferred"]),
        (required, {"antiAffinity": "none"}, []),
    ]
    for live, values, expected in cases:
        same(f"placement with {values}", rules(render_upgrade(chart, live, values)), expected)


def main(helm: str) -> None:
    chart = Chart(helm, DEPLOY / "helm" / "rs-registry")
    check_guard(chart)
    check_settings_ignore_the_live_release(chart)
    check_probes(chart)
    check_previous_configs(chart)
    check_hook(chart)
    check_hook_names(chart)
    check_pull_secrets(chart)
    check_anti_affinity(chart)
    check_immutable_fields(chart)


if __name__ == "__main__":
    main(*sys.argv[1:])
