"""Checks the charts for option coverage, exposed secrets, unrestricted ports and lists that upgrades cannot patch.

Usage: chart_rules.py HELM RS_REGISTRY
"""

import json
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from typing import Any

from rendering import Chart, node_configs, same

Object = dict[str, Any]

DEPLOY = pathlib.Path(__file__).parents[3] / "deploy"
NAME = "reg-rs-registry"
INSECURE = {"insecure": True}
SECURED = {"tls": {"clientSecret": "client", "peerSecret": "peer"}, "auth": {"secret": "users"}}
DNS = {**INSECURE, "dns": {"enabled": True}}
CLIENTS = [{"podSelector": {"matchLabels": {"role": "client"}}}]
KUBE_DNS = {
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
    "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
}


def config_errors(rs_registry: str, config: str) -> str:
    """Returns the server's error message for a configuration file, or an empty string if it is valid."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml", encoding="utf-8") as file:
        file.write(config)
        file.flush()
        command = [rs_registry, "config", "check", "--settings-only", "--config", file.name]
        result = subprocess.run(command, capture_output=True, text=True, check=False, env={})
    return "" if result.returncode == 0 else result.stderr or f"exit code {result.returncode}"


def parsed_config(chart: Chart, rs_registry: str, values: Object) -> Object:
    config = node_configs(chart.render({**INSECURE, **values}), NAME)[f"{NAME}-1.toml"]
    same("configuration errors", config_errors(rs_registry, config), "")
    return tomllib.loads(config)


def check_server_options(chart: Chart, rs_registry: str) -> None:
    """The expected options come from the server's error messages, so a new option fails until the chart has it."""
    base = node_configs(chart.render(INSECURE), NAME)[f"{NAME}-1.toml"]

    def accepted(table: str, invalid_line: str) -> set[str]:
        error = config_errors(rs_registry, f'{base}\n[[{table}]]\nurl = "http://a.example"\n{invalid_line}\n')
        listed = re.search(r"(?:valid keys are|expected(?: one of)?) ([^(\n]+)", error)
        if not listed:
            raise ValueError(f"no list of options in {error!r}")
        return set(re.findall(r"\w+", listed[1])) - {"or"}

    peer = {"url": "https://u@a.example", "urls": ["https://u@b.example"], "passwordSecret": "p", "caSecret": "c"}
    peer |= {"tokenSecret": "t", "certSecret": "k"}
    webhook = {
        "url": 'https://a.example/x?a=1&b="2"',
        "events": "alerts",
        "format": "text",
        "applications": ["ORDERS"],
        "includeSecrets": True,
        "proxyUrl": "http://proxy.example:3128",
        "signingSecret": "s",
        "tokenSecret": "t",
        "caSecret": "c",
    }
    origins = ["https://a.example", "https://b.example"]
    values = {"eurekaPeers": [peer], "webhooks": [webhook], "settings": {"cors_origins": origins}}
    config = parsed_config(chart, rs_registry, values)
    for table in ("eureka_peer", "webhook"):
        same(f"keys of [[{table}]]", set(config[table][0]), accepted(table, "zzzzzzzz = 1"))
    same("webhook URL", config["webhook"][0]["url"], webhook["url"])
    same("peer URLs", config["eureka_peer"][0]["urls"], peer["urls"])
    same("list setting", config["cors_origins"], origins)

    schema = json.loads((chart.path / "values.schema.json").read_text(encoding="utf-8"))
    for key in ("events", "format"):
        allowed = schema["properties"]["webhooks"]["items"]["properties"][key]["enum"]
        same(f"values of {key}", set(allowed), accepted("webhook", f'{key} = "zzzzzzzz"'))

    peers = [{"url": f"http://eureka-{number}"} for number in range(16)]
    parsed_config(chart, rs_registry, {"eurekaPeers": peers})
    chart.check_refused({**INSECURE, "eurekaPeers": peers, "webhooks": [webhook]}, "combined maximum")
    chart.check_refused({**INSECURE, "eurekaPeers": [{"caSecret": "c"}]}, "url")


def check_secrets(chart: Chart) -> None:
    values = {
        "webhooks": [{"url": "https://chat.example/hunter2"}],
        "eurekaPeers": [{"url": "https://user:hunter2@eureka.example"}],
        "settings": {"otlp_endpoint": "http://user:hunter2@collector.example:4317"},
    }
    resources = chart.render({**INSECURE, **values})
    exposed = [key for key, resource in resources.items() if key[0] != "Secret" and "hunter2" in json.dumps(resource)]
    same("resources that expose a secret", exposed, [])
    same("secrets in the configuration", node_configs(resources, NAME)[f"{NAME}-1.toml"].count("hunter2"), 3)


def container(resources: Any) -> Any:
    return resources["StatefulSet", NAME]["spec"]["template"]["spec"]["containers"][0]


def with_identities(client_ca: Object, files: list[Object]) -> Object:
    return {"tls": {**SECURED["tls"], "clientCA": client_ca}, "auth": {**SECURED["auth"], "files": files}}


def mounted_sources(resources: Any, file: str) -> Any:
    """Returns the sources of the projected volume that contains `file`."""
    directory = str(pathlib.PurePosixPath(file).parent)
    (name,) = (mount["name"] for mount in container(resources)["volumeMounts"] if mount["mountPath"] == directory)
    volumes = resources["StatefulSet", NAME]["spec"]["template"]["spec"]["volumes"]
    return next(volume for volume in volumes if volume["name"] == name)["projected"]["sources"]


def check_identities(chart: Chart, rs_registry: str) -> None:
    def source(kind: str, name: str, key: str, path: str) -> Object:
        return {kind: {"name": name, "items": [{"key": key, "path": path}]}}

    files = [{"secret": "sso", "key": "secret"}, {"configMap": "roots", "key": "ca.crt", "path": "sso-ca.pem"}]
    auth_sources = [
        {"secret": {"name": "users"}},
        source("secret", "sso", "secret", "secret"),
        source("configMap", "roots", "ca.crt", "sso-ca.pem"),
    ]
    for client_ca, ca_source in [
        ({"secret": "clients"}, source("secret", "clients", "ca.crt", "ca.crt")),
        ({"configMap": "bundle", "key": "roots.pem"}, source("configMap", "bundle", "roots.pem", "ca.crt")),
    ]:
        values = with_identities(client_ca, files)
        config, resources = parsed_config(chart, rs_registry, values), chart.render(values)
        same("client CA file", pathlib.PurePosixPath(config["tls_client_ca_file"]).name, "ca.crt")
        same("client CA", mounted_sources(resources, config["tls_client_ca_file"]), [ca_source])
        same("files next to the auth file", mounted_sources(resources, config["auth_file"]), auth_sources)
    same("client CA by default", parsed_config(chart, rs_registry, SECURED).get("tls_client_ca_file"), None)

    for values, reason in [
        (with_identities({"secret": "a", "configMap": "b"}, []), "both secret and configMap"),
        (with_identities({"secret": "peer"}, []), "separate CA"),
        ({**with_identities({"secret": "a"}, []), "settings": {"tls_client_ca_file": "/a"}}, "use tls.clientCA"),
        ({**INSECURE, "tls": {"clientCA": {"secret": "a"}}}, "requires tls.clientSecret"),
        ({**INSECURE, "auth": {"files": files}}, "requires auth.secret"),
        (with_identities({}, [{"secret": "a", "key": "auth.toml"}]), "already in use"),
        (with_identities({}, files + files), "already in use"),
        (with_identities({}, [{"key": "a"}]), "configMap"),
    ]:
        chart.check_refused(values, reason)


def allowed_sources(resources: Any) -> dict[str, list[Any]]:
    """Maps each container port to the sources that the NetworkPolicy allows, where "all" is unrestricted."""
    return {
        port["name"]: [
            source
            for rule in resources["NetworkPolicy", NAME]["spec"]["ingress"]
            for allowed in rule["ports"]
            if allowed["port"] in (port["name"], port["containerPort"])
            and allowed.get("protocol", "TCP") == port.get("protocol", "TCP")
            for source in rule.get("from") or ["all"]
        ]
        for port in container(resources)["ports"]
    }


def check_network_policy(chart: Chart) -> None:
    nodes = {"podSelector": chart.render(DNS)["StatefulSet", NAME]["spec"]["selector"]}
    forwarder = {"ipBlock": {"cidr": "192.0.2.0/24"}}
    test_labels = {"app.kubernetes.io/name": "rs-registry-test", "app.kubernetes.io/instance": "reg"}
    test = {"podSelector": {"matchLabels": test_labels}}
    cases: list[tuple[Object, list[Any], list[Any]]] = [
        ({"clients": CLIENTS}, CLIENTS, [*CLIENTS, KUBE_DNS]),
        ({"clients": CLIENTS, "dnsForwarders": []}, CLIENTS, CLIENTS),
        ({"clients": CLIENTS, "dnsForwarders": [forwarder]}, CLIENTS, [*CLIENTS, forwarder]),
        ({}, ["all"], ["all"]),
    ]
    for policy, http, dns in cases:
        found = allowed_sources(chart.render({**DNS, "networkPolicy": policy}))
        expected = {"http": [nodes, *http, test], "peer": [nodes], "dns": dns, "dns-tcp": dns}
        same(f"sources with {policy}", found, expected)
    probing = chart.render({"probeNetworks": ["private"], "networkPolicy": {"clients": CLIENTS}})
    same("restricted directions with probes", probing["NetworkPolicy", NAME]["spec"]["policyTypes"], ["Ingress"])


def check_generated_secrets(chart: Chart) -> None:
    certificate = [f"{NAME}-auto-ca", f"{NAME}-auto-tls"]
    users = [f"{NAME}-auto-passwords", f"{NAME}-auto-users"]
    cases: list[tuple[Object, Object]] = [
        ({}, {f"{NAME}-init": certificate + users, f"{NAME}-renew": certificate + users}),
        ({"tls": SECURED["tls"]}, {f"{NAME}-init": users, f"{NAME}-renew": users}),
        ({**SECURED, "tls": {"clientSecret": "public"}}, {f"{NAME}-init": certificate, f"{NAME}-renew": certificate}),
        (SECURED, {}),
        (INSECURE, {}),
    ]
    for values, expected in cases:
        resources = chart.render(values)
        roles = {name: role["rules"] for (kind, name), role in resources.items() if kind == "Role"}
        allowed = {name: rule["resourceNames"] for name, (rule,) in roles.items()}
        same(f"Secrets by role with {values}", allowed, expected)
        same(f"second rendering of {values}", chart.render(values), resources)


def check_backup_credentials(chart: Chart) -> None:
    backup = {"enabled": True, "existingClaim": "backups"}
    with_client_ca = with_identities({"secret": "clients"}, [])
    cases: list[tuple[Object, Object, Object]] = [
        (SECURED, {"passwordSecret": "admin"}, {"CA": "client", "PASSWORD": "admin"}),
        (SECURED, {"tokenSecret": "token", "systemCA": True}, {"TOKEN": "token"}),
        (with_client_ca, {"certSecret": "own", "caSecret": "ca"}, {"CA": "ca", "CERT": "own", "KEY": "own"}),
    ]
    for values, credentials, expected in cases:
        resources = chart.render({**values, "backup": backup | credentials})
        job = resources["CronJob", f"{NAME}-backup"]["spec"]["jobTemplate"]
        pod = job["spec"]["template"]["spec"]
        secrets = [source["secret"] for source in pod["volumes"][-1]["projected"]["sources"]]
        secret_of = {f"/etc/rs-registry/credentials/{secret['items'][0]['path']}": secret["name"] for secret in secrets}
        env = {variable["name"]: variable["value"] for variable in pod["containers"][0]["env"]}
        found = {name.split("_")[2]: secret_of[path] for name, path in env.items() if name.endswith("_FILE")}
        same(f"Secrets with {credentials}", found, expected)
        same(f"user in the URLs with {credentials}", "admin@" in env["RS_REGISTRY_URLS"], "PASSWORD" in expected)

    for invalid, reason in (
        ({"existingClaim": ""}, "backup.existingClaim"),
        ({}, "admin role"),
        ({"certSecret": "clients"}, "requires tls.clientCA"),
        ({"keep": 0}, "keep"),
    ):
        chart.check_refused({**SECURED, "backup": backup | invalid}, reason)


def check_listen_host(chart: Chart, rs_registry: str) -> None:
    for host, expected in (("::", "[::]"), ("[::]", "[::]"), ("fd00::1", "[fd00::1]"), ("10.0.0.255", "10.0.0.255")):
        config = parsed_config(chart, rs_registry, {**DNS, "listenHost": host})
        same(f"address with {host}", config["http_addr"], f"{expected}:8761")
    for host in ("*", "localhost", "0.0.0.0:8761", "[::]:8761", "[::", "10.0.0.256"):
        chart.check_refused({"listenHost": host}, "not an IP address")


def check_service_monitor(chart: Chart) -> None:
    certificate = {"cert": {"secret": {"name": "prometheus", "key": "tls.crt"}}}
    cases: list[tuple[Object, Object, set[str]]] = [
        ({}, {}, {"basicAuth", "tlsConfig"}),
        ({"tls": SECURED["tls"]}, {}, {"basicAuth"}),
        ({"auth": SECURED["auth"]}, {}, {"tlsConfig"}),
        (SECURED, {}, set()),
        (INSECURE, {}, set()),
        ({}, {"authorization": {"credentials": {"name": "token", "key": "token"}}}, {"authorization", "tlsConfig"}),
        ({}, {"tlsConfig": certificate}, {"tlsConfig"}),
        ({}, {"basicAuth": None}, {"tlsConfig"}),
    ]
    for values, overrides, fields in cases:
        resources = chart.render({**values, "serviceMonitor": {"enabled": True, "endpoint": overrides}})
        (endpoint,) = resources["ServiceMonitor", NAME]["spec"]["endpoints"]
        same(f"fields with {values} and {overrides}", set(endpoint), {"port", "path", "interval", "scheme"} | fields)
        same("overridden fields", {key: endpoint.get(key) for key in overrides}, overrides)


def check_test_pod(chart: Chart) -> None:
    def arguments(values: Object) -> list[list[str]]:
        pod = chart.render(values)["Pod", f"{NAME}-test"]["spec"]
        return [each["args"] for each in pod.get("initContainers", []) + pod["containers"]]

    (replaced,) = arguments({"replacements": {"2": {"nodeId": 102, "replaces": 2}}})
    same("tested members", re.findall(r"--member (\d+)", " ".join(replaced)), ["1", "102", "3"])
    for count in (1, 3):
        expected = [["health", "--urls", f"https://{NAME}-{n + 1}.{NAME}-peers.ops:8761"] for n in range(count)]
        same("test without credentials", arguments({**SECURED, "replicas": count, "foundingReplicas": 1}), expected)


def check_dns_upgrade(chart: Chart) -> None:
    """A strategic merge patch cannot edit a list with a repeated merge key; it can only create the list's parent."""
    without_dns, with_dns = chart.render(INSECURE), chart.render(DNS)
    if container(without_dns)["name"] == container(with_dns)["name"]:
        raise ValueError("enabling DNS patches the existing container, which drops the TCP port")
    released = [
        {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": "dns"},
        {"name": "dns-tcp", "port": 53, "targetPort": "dns-tcp"},
    ]
    same("DNS Service ports, which cannot be patched", with_dns["Service", f"{NAME}-dns"]["spec"]["ports"], released)


def check_reused_values(chart: Chart) -> None:
    """`helm upgrade --reuse-values` replaces values.yaml with the installed release's, so new defaults are absent."""
    values = {**DNS, "networkPolicy": {"clients": CLIENTS}, "serviceMonitor": {"enabled": True}}
    identities = with_identities({"secret": "clients"}, [{"secret": "sso", "key": "secret"}])
    backup = {"enabled": True, "existingClaim": "backups", "passwordSecret": "admin"}
    added = {
        "backup": backup,
        "upgradeCheck": {"hook": True},
        "serviceAccount": {"create": True},
        "podSecurityContext": {"fsGroup": 2000},
        "securityContext": {"runAsUser": 2000},
    }
    maintenance = {"maintenance": True, "openshift": True, "backup": backup}
    with tempfile.TemporaryDirectory() as directory:
        copy = pathlib.Path(shutil.copytree(chart.path, f"{directory}/chart"))
        # Chart 0.4.0 has the same defaults.
        shutil.copy(pathlib.Path(__file__).with_name("values-0.3.0.yaml"), copy / "values.yaml")
        for case in ({}, values, SECURED, identities, {**SECURED, **added}, {**SECURED, **maintenance}):
            expected = chart.render(case)
            same("resources with the defaults of 0.3.0", Chart(chart.binary, copy).render(case), expected)


def check_sample_env(sample: Chart) -> None:
    override = {"name": "SPRING_APPLICATION_JSON", "value": "{}"}
    deployment = sample.render({"drain": {"by": "preStop"}, "env": [override]})["Deployment", "reg"]
    env = deployment["spec"]["template"]["spec"]["containers"][0]["env"]
    same("overridden variable", [variable for variable in env if variable["name"] == override["name"]], [override])


def main(helm: str, rs_registry: str) -> None:
    chart = Chart(helm, DEPLOY / "helm" / "rs-registry")
    check_server_options(chart, rs_registry)
    check_secrets(chart)
    check_identities(chart, rs_registry)
    check_network_policy(chart)
    check_generated_secrets(chart)
    check_backup_credentials(chart)
    check_listen_host(chart, rs_registry)
    check_service_monitor(chart)
    check_test_pod(chart)
    check_dns_upgrade(chart)
    check_reused_values(chart)
    check_sample_env(Chart(helm, DEPLOY / "sample" / "helm"))


if __name__ == "__main__":
    main(*sys.argv[1:])
