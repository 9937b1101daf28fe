"""Renders the Helm chart in several ways and holds what comes out against Kubernetes' own schemas, against what the
chart promises, and each node's settings against "rs-registry config check"."""

import pathlib
import subprocess
import sys
import tempfile
import tomllib

from rendering import Chart, node_configs, same

CHART = pathlib.Path(__file__).parents[3] / "deploy" / "helm" / "rs-registry"
INSECURE = {"insecure": True}
SECURED = {"tls": {"clientSecret": "client", "peerSecret": "peer"}, "auth": {"secret": "users"}}


def settings_of(resources):
    return node_configs(resources, "reg-rs-registry")


def check_settings(rs_registry, resources, wanted):
    """That a node could be started with what each pod gets, and that pods get these lines of their own."""
    for name, lines in wanted.items():
        for line in lines:
            if line not in settings_of(resources)[name].splitlines():
                raise ValueError(f"{name} lacks the line {line!r}:\n{settings_of(resources)[name]}")
    with tempfile.TemporaryDirectory() as directory:
        for name, text in settings_of(resources).items():
            path = pathlib.Path(directory) / name
            path.write_text(text, encoding="utf-8")
            command = [rs_registry, "config", "check", "--settings-only", "--config", str(path)]
            checked = subprocess.run(command, capture_output=True, text=True, check=False, env={})
            if checked.returncode != 0:
                raise ValueError(f"{name}: {checked.stderr}\n{text}")


def main(binary, rs_registry):
    chart = Chart(binary, CHART)
    for values in ({}, INSECURE, SECURED):
        chart.lint(values)

    plain = chart.render(INSECURE)
    own = f'peer_addr = "{peer_addr(2)}"'
    check_settings(rs_registry, plain, {"reg-rs-registry-2.toml": ["node_id = 2", own, "insecure = true"]})

    more = {"settings": {"max_connections": 20000}, "serviceMonitor": {"enabled": True}, "listenHost": "[::]"}
    secured = chart.render({**SECURED, **more})
    lines = ["max_connections = 20000", 'auth_file = "/etc/rs-registry/auth/auth.toml"', 'http_addr = "[::]:8761"']
    check_settings(rs_registry, secured, {"reg-rs-registry-1.toml": lines})
    probe = pod_template(secured)["spec"]["containers"][0]["livenessProbe"]
    same("scheme", probe["httpGet"]["scheme"], "HTTPS")

    # Pods 2 and 3 lost their nodes one after the other; pods 4 and 5 came later, and the node of pod 4 was given up too.
    replacements = {"2": {"nodeId": 102, "replaces": 2}, "3": {"nodeId": 103, "replaces": 3}, "4": {"nodeId": 104}}
    grown = chart.render({**INSECURE, "replicas": 5, "replacements": replacements})
    founders = [("1", 1), ("102", 2), ("103", 3)]
    all_nodes = [*founders, ("104", 4), ("5", 5)]
    for pod, lines, named in (
        (1, ["node_id = 1"], founders),
        (2, ["node_id = 102", "replaces = 2", 'data_dir = "/data/node-102"'], all_nodes),
        (3, ["node_id = 103", "replaces = 3"], all_nodes),
        (4, ["node_id = 104", "auto_join = true"], all_nodes),
        (5, ["node_id = 5", "auto_join = true"], all_nodes),
    ):
        check_settings(rs_registry, grown, {f"reg-rs-registry-{pod}.toml": lines})
        same(f"nodes that pod {pod} asks", initial_cluster(grown, pod), {id: peer_addr(pod) for id, pod in named})
    additional = tomllib.loads(settings_of(grown)["reg-rs-registry-1.toml"])["additional_members"]
    same("additional members of pod 1", additional, {"104": peer_addr(4), "5": peer_addr(5)})
    same("what would restart pods that were there", pod_template(grown), pod_template(plain))

    check_eureka_peers(chart, rs_registry, plain)
    check_webhooks(chart, rs_registry)
    check_names(chart)
    check_extras(chart)

    for values, reason in (
        ({**INSECURE, "replicas": 1}, "also set foundingReplicas=1"),
        ({**INSECURE, "replacements": {"2": {"nodeId": 3, "replaces": 2}}}, "two nodes"),
        ({**INSECURE, "replacements": {"2": {"nodeId": 102, "replaces": 3}}}, "in use"),
        ({**INSECURE, "settings": {"cluster_name": "a"}}, "use clusterName instead"),
        ({**INSECURE, "settings": {"insecure": False}}, "use insecure instead"),
        ({**SECURED, "settings": {"auth_file": "/a"}}, "use auth.secret instead"),
        ({**INSECURE, "replica": 3}, "replica"),
        ({**INSECURE, "settings": {"max_conections": 20000}}, "max_conections"),
        ({**INSECURE, "settings": {"max_connections": 0}}, "max_connections"),
    ):
        chart.check_refused(values, reason)


def check_webhooks(chart, rs_registry):
    webhooks = [
        {"url": "https://chat.example/T0", "events": "outages", "format": "text", "applications": ["ORDERS-*"]},
        {"url": "https://inventory.example/changes", "signingSecret": "signing", "caSecret": "ca"},
    ]
    resources = chart.render({**INSECURE, "webhooks": webhooks, "eurekaPeers": [{"url": "http://eureka-1/eureka"}]})
    check_settings(rs_registry, resources, {})
    files = "/etc/rs-registry/webhooks/1"
    wanted = [webhooks[0], {"url": webhooks[1]["url"], "secret_file": f"{files}/secret", "ca_file": f"{files}/ca.crt"}]
    same("webhooks", tomllib.loads(settings_of(resources)["reg-rs-registry-1.toml"])["webhook"], wanted)
    pod = pod_template(resources)["spec"]
    volume = next(volume for volume in pod["volumes"] if volume["name"] == "webhooks")
    items = [item for source in volume["projected"]["sources"] for item in source["secret"]["items"]]
    same("their files", sorted(item["path"] for item in items), ["1/ca.crt", "1/secret"])


def check_names(chart):
    """As a part of somebody's own chart, which switches it on by `enabled`; with the Service for DNS."""
    values = {**INSECURE, "enabled": True, "fullnameOverride": "eureka", "dns": {"enabled": True, "clusterIP": "10.96.0.53"}}
    resources = chart.render(values)
    lines = node_configs(resources, "eureka")["eureka-1.toml"].splitlines()
    same("address for DNS in the settings", 'dns_addr = "0.0.0.0:8600"' in lines, True)
    same("Services", sorted(name for kind, name in resources if kind == "Service"), ["eureka", "eureka-dns", "eureka-peers"])
    same("address for DNS", resources["Service", "eureka-dns"]["spec"]["clusterIP"], "10.96.0.53")


def check_eureka_peers(chart, rs_registry, plain):
    peers = [
        {"url": "http://eureka-1:8761/eureka/"},
        {"url": "https://registry@eureka-2:8761/eureka/", "passwordSecret": "eureka-user", "caSecret": "eureka-ca"},
        {"url": "https://eureka-3:8761/eureka/", "tokenSecret": "eureka-token", "certSecret": "eureka-cert"},
    ]
    resources = chart.render({**INSECURE, "eurekaPeers": peers})
    check_settings(rs_registry, resources, {})
    files = "/etc/rs-registry/eureka-peers"
    wanted = [
        {"url": peers[0]["url"]},
        {"url": peers[1]["url"], "password_file": f"{files}/1/password", "ca_file": f"{files}/1/ca.crt"},
        {
            "url": peers[2]["url"],
            "token_file": f"{files}/2/token",
            "cert_file": f"{files}/2/tls.crt",
            "key_file": f"{files}/2/tls.key",
        },
    ]
    same("Eureka servers", tomllib.loads(settings_of(resources)["reg-rs-registry-1.toml"])["eureka_peer"], wanted)
    pod = pod_template(resources)["spec"]
    volume = next(volume for volume in pod["volumes"] if volume["name"] == "eureka-peers")
    paths = {
        source["secret"]["name"]: [(item["key"], item["path"]) for item in source["secret"]["items"]]
        for source in volume["projected"]["sources"]
    }
    same("token file", paths.pop("eureka-token"), [("token", "2/token")])
    same("certificate files", paths.pop("eureka-cert"), [("tls.crt", "2/tls.crt"), ("tls.key", "2/tls.key")])
    same("their files", paths, {"eureka-user": [("password", "1/password")], "eureka-ca": [("ca.crt", "1/ca.crt")]})
    mounted = {mount["name"]: mount["mountPath"] for mount in pod["containers"][0]["volumeMounts"]}
    same("where they are", mounted["eureka-peers"], files)
    if pod["volumes"][0] == pod_template(plain)["spec"]["volumes"][0]:
        raise ValueError("other Eureka servers do not restart the pods")


def check_extras(chart):
    extras = {
        "extraEnv": [{"name": "RUST_LOG", "value": "debug"}],
        "extraVolumes": [{"name": "more", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
    }
    pod = pod_template(chart.render({**INSECURE, **extras}))["spec"]
    container = pod["containers"][0]
    found = [container["env"][-1:], pod["volumes"][-1:], container["volumeMounts"][-1:]]
    same("extras", found, list(extras.values()))


def peer_addr(pod):
    return f"reg-rs-registry-{pod}.reg-rs-registry-peers.ops.svc.cluster.local:9761"


def initial_cluster(resources, pod):
    return tomllib.loads(settings_of(resources)[f"reg-rs-registry-{pod}.toml"])["initial_cluster"]


def pod_template(resources):
    return resources["StatefulSet", "reg-rs-registry"]["spec"]["template"]


main(*sys.argv[1:])
