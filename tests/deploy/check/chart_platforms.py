"""Checks what Flux, OpenShift and Istio require of the chart, and that only nodes match the nodes' selectors.

Usage: chart_platforms.py HELM
"""

import json
import pathlib
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

from chart_rules import CLIENTS, DEPLOY, INSECURE, NAME, SECURED, Object, allowed_sources
from rendering import Chart, same

BACKUP = {"enabled": True, "existingClaim": "backups", "passwordSecret": "admin"}
# Between them, these render every object.
SERVING = {
    "backup": BACKUP,
    "dns": {"enabled": True},
    "serviceAccount": {"create": True},
    "serviceMonitor": {"enabled": True},
    "upgradeCheck": {"hook": True},
}
MAINTENANCE = {**SERVING, "maintenance": True}
LABEL_VALUE = re.compile(r"[A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?")


def pod_templates(resources: Any) -> Iterator[tuple[str, Any]]:
    """Yields each workload's name without the release's, which leaves nothing for the nodes."""
    for (kind, name), resource in resources.items():
        component = name.removeprefix(NAME).removeprefix("-")
        spec = resource.get("spec", {})
        spec = spec.get("jobTemplate", {}).get("spec", spec)
        if "template" in spec:
            yield component, spec["template"]
        elif kind == "Pod":
            yield component, resource


def all_pods(chart: Chart, values: Object) -> list[tuple[str, Any]]:
    pods = [pod for mode in (SERVING, MAINTENANCE) for pod in pod_templates(chart.render({**mode, **values}))]
    expected = {"", "backup", "backups", "config-check", "init", "renew", "test", "upgrade-check"}
    same("workloads", {component for component, _ in pods}, expected)
    return pods


def check_flux(chart: Chart) -> None:
    original = chart.render(SERVING)["StatefulSet", NAME]["spec"]["template"]
    # The second version is truncated at a dot.
    for build in ("+0123456789ab", "+" + "a." * 40 + "a", "+b" + "a." * 40 + "a"):
        with tempfile.TemporaryDirectory() as directory:
            copy = pathlib.Path(shutil.copytree(chart.path, f"{directory}/chart"))
            manifest = (copy / "Chart.yaml").read_text(encoding="utf-8")
            (copy / "Chart.yaml").write_text(re.sub(r"(?m)^version: .*", rf"\g<0>{build}", manifest), encoding="utf-8")
            resources = Chart(chart.binary, copy).render(SERVING)
        labels = [value for resource in resources.values() for value in resource["metadata"]["labels"].values()]
        same("invalid labels", [label for label in labels if not LABEL_VALUE.fullmatch(label)], [])
        same("pods of another chart build", resources["StatefulSet", NAME]["spec"]["template"], original)


def check_security_contexts(chart: Chart) -> None:
    restricted = {
        "runAsNonRoot": True,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    ids = dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), 65532)
    container = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
    writable = {"readOnlyRootFilesystem": False}
    cases: list[tuple[Object, Object, Object]] = [
        ({}, restricted | ids, container),
        ({"openshift": True}, restricted, container),
        ({"podSecurityContext": dict.fromkeys(ids)}, restricted, container),
        (
            {"podSecurityContext": {"fsGroup": 0}, "securityContext": writable},
            restricted | ids | {"fsGroup": 0},
            container | writable,
        ),
    ]
    for values, pod_context, container_context in cases:
        for component, pod in all_pods(chart, values):
            same(f"context of {component!r} with {values}", pod["spec"]["securityContext"], pod_context)
            for each in pod["spec"]["containers"] + pod["spec"].get("initContainers", []):
                same(f"context of {each['name']} with {values}", each["securityContext"], container_context)


def check_app_protocols(chart: Chart) -> None:
    for values, client, peer in ((SECURED, "https", "tls"), (INSECURE, "http", "tcp")):
        resources = chart.render(values)
        for service, expected in ((NAME, {"http": client}), (f"{NAME}-peers", {"http": client, "peer": peer})):
            ports = resources["Service", service]["spec"]["ports"]
            same(f"protocols of {service}", {port["name"]: port["appProtocol"] for port in ports}, expected)


def check_selectors(chart: Chart) -> None:
    resources = chart.render({**SERVING, "networkPolicy": {"clients": CLIENTS}})
    nodes = resources["StatefulSet", NAME]["spec"]["selector"]["matchLabels"]
    sources = allowed_sources(resources)
    for component, pod in all_pods(chart, {"commonLabels": nodes}):
        labels = pod["metadata"]["labels"].items()
        same(f"{component!r} matches the nodes' selector", nodes.items() <= labels, component == "")
        for port, components in (("http", {"", "backup", "test"}), ("peer", {""})):
            allowed = any(source["podSelector"]["matchLabels"].items() <= labels for source in sources[port])
            same(f"{component!r} may connect to the {port} port", allowed, component in components)


def check_metadata(chart: Chart) -> None:
    common = {"commonLabels": {"team": "platform"}, "commonAnnotations": {"owner": "ops"}}
    for mode in (SERVING, MAINTENANCE):
        for key, resource in chart.render({**mode, **common}).items():
            metadata = resource["metadata"]
            same(
                f"metadata of {key}",
                (metadata["labels"]["team"], metadata["annotations"]["owner"]),
                ("platform", "ops"),
            )

    cases: list[tuple[Object, str | None, list[str]]] = [
        ({}, None, []),
        ({"name": "mine"}, "mine", []),
        ({"create": True}, NAME, [NAME]),
        ({"create": True, "name": "mine"}, "mine", ["mine"]),
    ]
    for account, used, created in cases:
        resources = chart.render({**INSECURE, "serviceAccount": account, "backup": BACKUP})
        same("created accounts", [name for kind, name in resources if kind == "ServiceAccount"], created)
        for component, pod in pod_templates(resources):
            expected = used if component in ("", "backup") or not created else None
            same(f"account of {component!r}", pod["spec"].get("serviceAccountName"), expected)
            same(f"token of {component!r}", pod["spec"]["automountServiceAccountToken"], False)


def check_pod_metadata(chart: Chart) -> None:
    labels = {"team": "platform", "sidecar.istio.io/inject": "true", "app.kubernetes.io/name": "rs-registry"}
    annotations = {"owner": "ops", "linkerd.io/inject": "enabled"}
    values = {
        "podLabels": {**labels, "app": "eureka"},
        "podAnnotations": {**annotations, "vault.hashicorp.com/agent-inject": "true"},
        "tools": {"podLabels": labels, "podAnnotations": annotations},
        "commonLabels": {"team": "all", "app.kubernetes.io/instance": "reg"},
        "commonAnnotations": {"owner": "all"},
    }
    for component, pod in all_pods(chart, values):
        labels = pod["metadata"]["labels"]
        annotations = pod["metadata"]["annotations"]
        same(f"metadata of {component!r}", (labels["team"], annotations["owner"]), ("platform", "ops"))
        inherited = ("app" in labels, "vault.hashicorp.com/agent-inject" in annotations)
        same(f"the nodes' metadata on {component!r}", inherited, (not component, not component))
        own = (labels["app.kubernetes.io/name"], labels["sidecar.istio.io/inject"], annotations["linkerd.io/inject"])
        wanted = (f"rs-registry-{component}", "false", "disabled") if component else ("rs-registry", "true", "enabled")
        same(f"name and sidecars of {component!r}", own, wanted)
        if component in ("init", "renew"):
            metadata = json.loads(pod["spec"]["containers"][0]["env"][0]["value"])
            same("metadata of the Secrets", metadata, {"labels": {"team": "all"}, "annotations": {"owner": "all"}})


def main(helm: str) -> None:
    chart = Chart(helm, DEPLOY / "helm" / "rs-registry")
    chart.lint(SERVING)
    chart.lint(MAINTENANCE)
    check_flux(chart)
    check_security_contexts(chart)
    check_app_protocols(chart)
    check_selectors(chart)
    check_metadata(chart)
    check_pod_metadata(chart)


if __name__ == "__main__":
    main(*sys.argv[1:])
