"""Checks that `init`, the chart, the Compose files and `config from-eureka` leave the binary's defaults alone.

A better value belongs in the binary, where a hand-written configuration gets it too. Repeating a default also fails,
because the node would keep that value after the default has changed.

Usage: defaults.py HELM RS_REGISTRY
"""

import base64
import json
import pathlib
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field

import yaml

ROOT = pathlib.Path(__file__).resolve().parents[3]
DEPLOY = ROOT / "deploy"

IDENTITY = {"node_id", "cluster_name", "data_dir", "join", "auto_join", "replaces"}
ADDRESSES = {"http_addr", "peer_addr", "peer_listen_addr", "initial_cluster", "additional_members"}
CREDENTIALS = {
    "auth_file",
    "tls_cert_file",
    "tls_key_file",
    "tls_client_ca_file",
    "peer_tls_cert_file",
    "peer_tls_key_file",
    "peer_tls_ca_file",
}
DEPLOYMENT_SETTINGS = IDENTITY | ADDRESSES | CREDENTIALS | {"probe_networks"}

INSECURE = {"insecure": "true"}
# Every Eureka server doubles its leases, so this is translated from the server's behavior instead of from a key.
EUREKA_LEASES = {"double_leases": "true"}


@dataclass
class Node:
    """What a generator gives one node. `requested` has the other settings that the generator's input calls for."""

    name: str
    config: str = ""
    environment: dict[str, str] = field(default_factory=dict)
    requested: dict[str, str] = field(default_factory=dict)


def run(*command: str | pathlib.Path, environment: dict[str, str] | None = None) -> str:
    result = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
    if result.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} failed: {result.stderr}")
    return result.stdout


def init_nodes(rs_registry: str) -> Iterator[Node]:
    for steps in (["a"], ["a", "--add b c"], ["a b c"], ["a b c", "--replace c d"]):
        with tempfile.TemporaryDirectory() as out:
            for step in steps:
                run(rs_registry, "init", "--out", out, *step.split(), environment={})
            for file in sorted(pathlib.Path(out).glob("*/node.toml")):
                yield Node(f"init {steps}, {file.parent.name}", file.read_text(encoding="utf-8"))


def chart_nodes(helm: str) -> Iterator[Node]:
    cases: list[tuple[str, dict[str, str]]] = [
        ("", {}),
        ("insecure=true", INSECURE),
        ("tls.clientSecret=client,tls.peerSecret=peer,auth.secret=users", {}),
        ("foundingReplicas=1,replacements.2.nodeId=102,replacements.2.replaces=2", {}),
    ]
    for values, requested in cases:
        rendered = run(helm, "template", DEPLOY / "helm" / "rs-registry", "--kube-version=1.30.0", "--set", values)
        resources = [resource for resource in yaml.safe_load_all(rendered) if resource]
        (pod,) = (each["spec"]["template"]["spec"] for each in resources if each["kind"] == "StatefulSet")
        (container,) = pod["containers"]
        if container["args"] != ["serve", "--config", "/etc/rs-registry/node.toml"]:
            sys.exit(f"the chart passes flags, which this check does not read: {container['args']}")
        environment = {variable["name"]: variable.get("value", "") for variable in container["env"]}
        (secret_name,) = (volume["secret"]["secretName"] for volume in pod["volumes"] if volume["name"] == "settings")
        (secret,) = (each for each in resources if each["metadata"]["name"] == secret_name)
        for name, data in secret["data"].items():
            yield Node(f"chart [{values}], {name}", base64.b64decode(data).decode(), environment, requested)


def compose_nodes() -> Iterator[Node]:
    cases = [(["compose.yaml"], INSECURE), (["compose.yaml", "compose.tls.yaml"], {"insecure": "false"})]
    for files, requested in cases:
        environments: dict[str, dict[str, str]] = {}
        for file in files:
            for name, service in yaml.safe_load((DEPLOY / file).read_text(encoding="utf-8"))["services"].items():
                if service.keys() & {"command", "entrypoint", "env_file"}:
                    sys.exit(f"{file} configures {name} in a way that this check does not read")
                environments.setdefault(name, {}).update(service["environment"])
        for name, environment in environments.items():
            yield Node(f"{files[-1]}, {name}", environment=environment, requested=requested)


def translated_nodes(rs_registry: str) -> Iterator[Node]:
    standalone = "server.port=8761\neureka.instance.hostname=a\n"
    peers = "eureka.client.service-url.defaultZone=http://b:8761/eureka/,http://c:8761/eureka/\n"
    secured = "server.ssl.enabled=true\nspring.security.user.name=ops\n"
    tuned = "eureka.server.enable-self-preservation=false\n"
    cases: list[tuple[str, list[str], dict[str, str]]] = [
        (standalone, ["--insecure"], INSECURE),
        (standalone + secured, [], {}),
        (standalone + peers, ["--insecure"], INSECURE),
        (standalone + peers + secured + tuned, [], {"self_preservation": "false"}),
        (standalone, ["--insecure", "--nodes=x,y,z"], INSECURE | {"eureka_peer": "http://a:8761/eureka"}),
    ]
    for number, (properties, flags, requested) in enumerate(cases, 1):
        with tempfile.NamedTemporaryFile("w", suffix=".properties", encoding="utf-8") as file:
            file.write(properties)
            file.flush()
            config = run(rs_registry, "config", "from-eureka", file.name, *flags, environment={})
        yield Node(f"config from-eureka, case {number}", config, requested=EUREKA_LEASES | requested)


def effective_settings(rs_registry: str, node: Node) -> dict[str, tuple[str | None, str | None]]:
    """Returns each setting's value and source. Fails unless the settings are valid."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml", encoding="utf-8") as file:
        file.write(node.config)
        file.flush()
        command = [rs_registry, "config", "check", "--settings-only", "--json", "--config", file.name]
        report = json.loads(run(*command, environment=node.environment))
    return {setting["key"]: (setting["value"], setting["source"]) for setting in report["settings"]}


def main(helm: str, rs_registry: str) -> None:
    defaults = effective_settings(rs_registry, Node("defaults"))
    nodes = [*init_nodes(rs_registry), *chart_nodes(helm), *compose_nodes(), *translated_nodes(rs_registry)]
    problems = []
    for node in nodes:
        found = {
            key: value
            for key, (value, source) in effective_settings(rs_registry, node).items()
            if key not in DEPLOYMENT_SETTINGS and (value, source) != defaults[key]
        }
        if found != node.requested:
            problems.append(f"{node.name}: sets {found}, but should set {node.requested}")
    if problems:
        sys.exit("\n".join([*problems, "Remove the setting from the generator, or change the binary's default."]))
    print(f"compared {len(defaults)} settings of {len(nodes)} nodes with the defaults")


if __name__ == "__main__":
    main(*sys.argv[1:])
