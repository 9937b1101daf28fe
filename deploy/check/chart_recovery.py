"""Follows the backup, restore and recovery procedures of docs/kubernetes.md on real nodes with TLS and authentication.

Usage: chart_recovery.py HELM RS_REGISTRY BUSYBOX
"""

import base64
import json
import os
import pathlib
import re
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request

from chart_platforms import BACKUP
from chart_rules import DEPLOY, NAME, SECURED
from local_release import LocalRelease, checked
from rendering import Chart, same


def procedure(heading: str) -> list[str]:
    page = (DEPLOY.parent / "docs" / "kubernetes.md").read_text(encoding="utf-8")
    section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    blocks = "".join(re.findall(r"```sh\n(.*?) *```", section, re.DOTALL))
    return [line.strip().removesuffix(" &&") for line in blocks.replace("\\\n", " ").splitlines()]


def install(release: LocalRelease) -> None:
    secrets, clients = release.root / "deploy" / "secrets", release.root / "clients"
    for directory in (secrets, clients):
        env = {**os.environ, "RS_REGISTRY": str(release.binary)}
        checked(subprocess.run([DEPLOY / "certificates.sh", directory, "node"], env=env, capture_output=True))

    def tls(directory: pathlib.Path) -> dict[str, str]:
        files = {"ca.crt": "ca.pem", "tls.crt": "node.pem", "tls.key": "node.key"}
        return {key: (directory / "node" / file).read_text(encoding="utf-8") for key, file in files.items()}

    secret = "0123456789abcdef" * 3
    hashed = checked(subprocess.run([release.binary, "hash"], input=secret.encode(), capture_output=True))
    users = (secrets / "auth.toml").read_text(encoding="utf-8")
    users += f'[[token]]\nname = "backup"\ntoken_hash = "{hashed.stdout.decode().strip()}"\nrole = "admin"\n'
    users += '[[certificate]]\nmatch = "node"\nrole = "admin"\n'
    release.secrets = {
        "client": tls(secrets),
        "peer": tls(secrets),
        "clients": tls(clients),
        "users": {"auth.toml": users},
        "token": {"token": f"backup.{secret}"},
    }
    release.cli_env = {
        "RS_REGISTRY_URLS": ",".join(f"https://admin@{release.address(n, '8761')}" for n in "123"),
        "RS_REGISTRY_CA_FILE": str(secrets / "ca.pem"),
        "RS_REGISTRY_PASSWORD_FILE": str(secrets / "admin.password"),
    }
    release.values = {**SECURED, "tls": {**SECURED["tls"], "clientCA": {"secret": "clients"}}}
    # Avoids elections on a busy machine.
    release.values["settings"] = {"election_timeout_min_ms": 1000, "election_timeout_max_ms": 2000}
    release.upgrade()
    release.restart()
    checked(release.cli("cluster", "wait-healthy"))


def register(release: LocalRelease, name: str) -> None:
    password = pathlib.Path(release.cli_env["RS_REGISTRY_PASSWORD_FILE"]).read_bytes().strip()
    instance = {
        "instanceId": name,
        "app": "ORDERS",
        "hostName": name,
        "ipAddr": "192.0.2.1",
        "dataCenterInfo": {"name": "MyOwn"},
        "leaseInfo": {"durationInSecs": 3600},
    }
    request = urllib.request.Request(
        f"https://{release.address('1', '8761')}/eureka/apps/ORDERS",
        json.dumps({"instance": instance}).encode(),
        {
            "Content-Type": "application/json",
            "Authorization": f"Basic {base64.b64encode(b'admin:' + password).decode()}",
        },
    )
    context = ssl.create_default_context(cafile=release.cli_env["RS_REGISTRY_CA_FILE"])
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    opener.open(request, timeout=30).close()


def check_cluster(release: LocalRelease, voters: list[int], instances: set[str]) -> None:
    checked(release.cli("cluster", "wait-healthy"))
    same("voters", json.loads(checked(release.cli("cluster", "status", "--json")).stdout)["voters"], voters)
    for url in release.cli_env["RS_REGISTRY_URLS"].split(","):
        listed = checked(release.cli("get", "ORDERS", "--urls", url)).stdout.decode()
        same(f"instances at {url}", set(re.findall(r"orders-\d", listed)), instances)


def check_backups(release: LocalRelease) -> str:
    """Returns the name of the newest backup."""
    volume = release.claim("registry-backups")

    def files() -> list[str]:
        return sorted(path.name for path in volume.iterdir())

    def back_up(*settings: str) -> int:
        # File names have a resolution of one second.
        time.sleep(1)
        release.upgrade(*(f"--set=backup.{setting}" for setting in settings))
        return release.run_backup_job().returncode

    for line in procedure("Back up"):
        release.run_line(line)
    (first,) = files()
    unrelated = ["notes.txt", "rs-registry-2-20200101T000000Z.backup"]
    for name in [*unrelated, ".backup-killed"]:
        (volume / name).touch()
        os.utime(volume / name, (0, 0))

    same("backup with a token", back_up("keep=2", "passwordSecret=", "tokenSecret=token"), 0)
    same("first backup is retained", first in files(), True)
    release.pods[1].stop()
    deadline = time.monotonic() + 60
    while back_up("tokenSecret=", "certSecret=clients") != 0:
        if time.monotonic() > deadline:
            raise ValueError("no backup with a client certificate while the first pod is down")
    retained = files()
    backups = [name for name in retained if name not in unrelated]
    same("unrelated files", [name for name in retained if name in unrelated], unrelated)
    same("number of backups, and whether the oldest is one", (len(backups), first in backups), (2, False))

    release.pods[2].stop()
    same("backup without a quorum", back_up(), 1)
    same("files after a failed backup", files(), retained)
    release.restart()
    checked(release.cli("cluster", "wait-healthy"))
    return backups[-1]


def check_failed_restores(release: LocalRelease) -> None:
    backup = (release.root / "registry.backup").read_bytes()
    volume = release.claim(f"data-{NAME}-1")
    before = sorted(volume.rglob("*"))
    for content, message in ((b"", "kubectl exec -i"), (backup[:-1], "restore.backup")):
        result = release.pods[1].run(["/scripts/restore"], content)
        if result.returncode == 0 or message not in result.stderr.decode():
            raise ValueError(f"restore of {len(content)} bytes: {result}")
        same("files after a failed restore", sorted(volume.rglob("*")), before)


def restore(release: LocalRelease, backup: str, cluster_name: str) -> None:
    for line in procedure("Restore"):
        if "/scripts/restore" in line:
            same("backups are suspended", release.resources["CronJob", f"{NAME}-backup"]["spec"]["suspend"], True)
            check_failed_restores(release)
        release.run_line(line.replace("FILE", backup).replace("=registry-2", f"={cluster_name}"))


def check_invalid_values(chart: Chart) -> None:
    for backup, reason in (
        ({**BACKUP, "existingClaim": ""}, "backup.existingClaim"),
        ({**BACKUP, "passwordSecret": ""}, "admin role"),
        ({**BACKUP, "certSecret": "clients"}, "requires tls.clientCA"),
        ({**BACKUP, "keep": 0}, "keep"),
    ):
        chart.check_refused({**SECURED, "backup": backup}, reason)


def main(helm: str, rs_registry: str, busybox: str) -> None:
    chart = Chart(helm, DEPLOY / "helm" / "rs-registry")
    check_invalid_values(chart)
    with tempfile.TemporaryDirectory() as directory:
        release = LocalRelease(chart, rs_registry, busybox, pathlib.Path(directory))
        try:
            install(release)
            register(release, "orders-1")
            backup = check_backups(release)

            register(release, "orders-2")
            restore(release, backup, "registry-2")
            check_cluster(release, [1, 2, 3], {"orders-1"})
            same("previous data directories", len(list(release.root.glob("claims/*/node-?.old-*/MARKER"))), 3)

            register(release, "orders-3")
            for line in procedure("Recover from quorum loss"):
                release.run_line(line)
            check_cluster(release, [1, 102, 103], {"orders-1", "orders-3"})

            # Again, now that node IDs differ from pod ordinals.
            restore(release, backup, "registry-3")
            check_cluster(release, [1, 102, 103], {"orders-1"})
        finally:
            release.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
