"""Runs a release's pods as local processes, and interprets the manual's helm and kubectl commands against them.

Containers get their rendered commands, variables and volumes, with BusyBox as the only tool in the PATH. Mount paths
become directories and pod addresses become loopback ports, by substitution in arguments, variables and files.
"""

import base64
import contextlib
import os
import pathlib
import re
import shlex
import shutil
import signal
import socket
import subprocess
import time
from typing import Any

from chart_rules import NAME, Object
from rendering import Chart, same

TIMEOUT_SECONDS = 120
POD_ADDRESS = re.compile(rf"{NAME}-(\d+)\.{NAME}-peers\.ops(?:\.svc\.cluster\.local)?:(\d+)")
Result = subprocess.CompletedProcess[bytes]


def checked(result: Result) -> Result:
    if result.returncode != 0:
        raise ValueError(f"{result.args} exited with {result.returncode}: {result.stderr.decode()}")
    return result


class Container:
    """Creating one populates its volumes."""

    def __init__(self, release: "LocalRelease", pod: str, pod_spec: Any, spec: Any) -> None:
        self.release, self.spec = release, spec
        self.ordinal = pod.rpartition("-")[2]
        self.process: subprocess.Popen[bytes] | None = None
        self.paths = {"/rs-registry": release.binary, "/bin/busybox": release.busybox}
        volumes = {volume["name"]: volume for volume in pod_spec["volumes"]}
        contents: dict[pathlib.Path, str] = {}
        for mount in spec["volumeMounts"]:
            # Any other volume is from the StatefulSet's claim template.
            volume = volumes.get(mount["name"], {"persistentVolumeClaim": {"claimName": f"{mount['name']}-{pod}"}})
            claim = volume.get("persistentVolumeClaim", {}).get("claimName")
            directory = release.claim(claim) if claim else release.root / "pods" / pod / mount["name"]
            directory.mkdir(parents=True, exist_ok=True)
            self.paths[mount["mountPath"]] = directory / mount.get("subPathExpr", "").replace("$(POD_NAME)", pod)
            contents |= {directory / name: text for name, text in release.files(volume).items()}
        for path, text in contents.items():
            path.write_text(self.localized(text), encoding="utf-8")
            path.chmod(0o700)
        self.env = {each["name"]: self.localized(each.get("value", pod)) for each in spec.get("env", [])}
        has_busybox = "busybox" in spec["image"]
        self.env["PATH"] = str(release.busybox_bin if has_busybox else self.paths.get("/bin", "/nonexistent"))

    def localized(self, text: str) -> str:
        paths = "|".join(map(re.escape, sorted(self.paths, key=len, reverse=True)))
        text = re.sub(rf"(?<![\w./+-])(?:{paths})(?![\w.+-])", lambda path: str(self.paths[path[0]]), text)
        text = re.sub(r"0\.0\.0\.0:(\d+)", lambda port: self.release.address(self.ordinal, port[1]), text)
        return POD_ADDRESS.sub(lambda address: self.release.address(address[1], address[2]), text)

    def command(self) -> list[str]:
        return [*self.spec.get("command", ["/rs-registry"]), *self.spec.get("args", [])]

    def run(self, command: list[str], stdin: bytes = b"") -> Result:
        return subprocess.run(
            [self.localized(word) for word in command],
            env=self.env,
            cwd=self.localized(self.spec.get("workingDir", "/")),
            input=stdin,
            capture_output=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )

    def start(self) -> None:
        command = [self.localized(word) for word in self.command()]
        with (self.release.root / f"node-{self.ordinal}.log").open("ab") as log:
            self.process = subprocess.Popen(command, env=self.env, stdout=log, stderr=log, start_new_session=True)

    def stop(self) -> None:
        if self.process:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
            self.process = None


class LocalRelease:
    def __init__(self, chart: Chart, binary: str, busybox: str, root: pathlib.Path) -> None:
        self.chart, self.root = chart, root
        self.binary, self.busybox = pathlib.Path(binary).resolve(), pathlib.Path(busybox).resolve()
        self.busybox_bin = root / "busybox"
        self.busybox_bin.mkdir()
        subprocess.run([self.busybox, "--install", "-s", self.busybox_bin], check=True)
        self.values: Object = {}
        self.flags: list[str] = []
        self.resources: Any = {}
        self.secrets: dict[str, dict[str, str]] = {}
        self.pods: dict[int, Container] = {}
        self.ports: dict[tuple[str, str], int] = {}
        self.cli_env: dict[str, str] = {}

    def address(self, ordinal: str, port: str) -> str:
        while (ordinal, port) not in self.ports:
            with socket.create_server(("127.0.0.1", 0)) as server:
                if server.getsockname()[1] not in self.ports.values():
                    self.ports[ordinal, port] = server.getsockname()[1]
        return f"127.0.0.1:{self.ports[ordinal, port]}"

    def claim(self, name: str) -> pathlib.Path:
        return self.root / "claims" / name

    def files(self, volume: Any) -> dict[str, str]:
        if "configMap" in volume:
            return dict(self.resources["ConfigMap", volume["configMap"]["name"]]["data"])
        files: dict[str, str] = {}
        for source in volume.get("projected", {}).get("sources", [volume]):
            if secret := source.get("secret"):
                name = secret.get("name") or secret["secretName"]
                data = self.secrets.get(name) or {
                    key: base64.b64decode(value).decode()
                    for key, value in self.resources["Secret", name]["data"].items()
                }
                files |= {item["path"]: data[item["key"]] for item in secret["items"]} if "items" in secret else data
        return files

    def upgrade(self, *flags: str) -> None:
        """Like `helm upgrade --reuse-values`, without restarting pods."""
        self.flags += flags
        self.resources = self.chart.render(self.values, *self.flags)

    def create_pod(self, name: str, spec: Any) -> Container:
        shutil.rmtree(self.root / "pods" / name, ignore_errors=True)
        for init_spec in spec.get("initContainers", []):
            init = Container(self, name, spec, init_spec)
            checked(init.run(init.command()))
        return Container(self, name, spec, spec["containers"][0])

    def stop(self) -> None:
        for pod in self.pods.values():
            pod.stop()

    def restart(self) -> None:
        self.stop()
        spec = self.resources["StatefulSet", NAME]["spec"]
        ordinals = range(1, spec["replicas"] + 1)
        self.pods = {n: self.create_pod(f"{NAME}-{n}", spec["template"]["spec"]) for n in ordinals}
        for pod in self.pods.values():
            pod.start()

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        for ordinal, pod in self.pods.items():
            url = f"https://{self.address(str(ordinal), '8761')}"
            while "readinessProbe" in pod.spec and self.cli("health", "--urls", url).returncode != 0:
                if time.monotonic() > deadline or not pod.process or pod.process.poll() is not None:
                    log = (self.root / f"node-{ordinal}.log").read_text(encoding="utf-8")
                    raise ValueError(f"pod {ordinal} is not ready: {log[-2000:]}")
                time.sleep(0.2)
            same(f"exit code of pod {ordinal}", pod.process and pod.process.poll(), None)

    def run_backup_job(self) -> Result:
        job = self.resources["CronJob", f"{NAME}-backup"]["spec"]["jobTemplate"]["spec"]
        container = self.create_pod("backup", job["template"]["spec"])
        return container.run(container.command())

    def cli(self, *arguments: str) -> Result:
        command = [str(self.binary), *arguments]
        return subprocess.run(command, env=self.cli_env, capture_output=True, timeout=TIMEOUT_SECONDS, check=False)

    def run_line(self, line: str) -> None:
        """Runs one line of the manual, which calls the release "registry". An unknown command is an error."""
        if loop := re.fullmatch(r"\(set -e; for n in ([\d ]+); do (.*); done\)", line):
            for ordinal in loop[1].split():
                self.run_line(loop[2].replace("$n", ordinal))
            return
        match shlex.split(line.replace("registry-rs-registry", NAME)):
            case ["helm", "upgrade", "registry", "deploy/helm/rs-registry", "--reuse-values", *flags]:
                self.upgrade(*flags)
            case ["kubectl", "create", "secret", "generic", name, source]:
                _, key, file = source.split("=")
                self.secrets[name] = {key: (self.root / file).read_text(encoding="utf-8")}
            case ["kubectl", "create", "job", _, source] if source == f"--from=cronjob/{NAME}-backup":
                checked(self.run_backup_job())
            case ["kubectl", "delete", "pod", "-l", selector]:
                terms = dict(term.split("=") for term in selector.replace("=registry", "=reg").split(","))
                same("selector", terms, self.resources["StatefulSet", NAME]["spec"]["selector"]["matchLabels"])
                self.restart()
            case ["kubectl", "delete", "pvc", *claims, "--wait=false"]:
                for claim in claims:
                    self.pods[int(claim.rpartition("-")[2])].stop()
                    shutil.rmtree(self.claim(claim))
            case ["kubectl", "rollout", "status", target] if target == f"statefulset/{NAME}":
                self.wait_until_ready()
            case ["kubectl", "exec", "-i", target, "--", *command, "<", file]:
                checked(self.exec_target(target).run(command, (self.root / file).read_bytes()))
            case ["kubectl", "exec", target, "--", *command, ">", file]:
                (self.root / file).write_bytes(checked(self.exec_target(target).run(command)).stdout)
            case ["kubectl", "exec", target, "--", *command]:
                checked(self.exec_target(target).run(command))
            case ["rs-registry", *arguments]:
                checked(self.cli(*arguments))
            case _:
                raise ValueError(f"cannot interpret {line!r}")

    def exec_target(self, target: str) -> Container:
        if target.startswith("deploy/"):
            name = target.removeprefix("deploy/")
            return self.create_pod(name, self.resources["Deployment", name]["spec"]["template"]["spec"])
        return self.pods[int(target.removeprefix(f"{NAME}-"))]
