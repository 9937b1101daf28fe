"""Renders the chart of the sample service both ways, and does with its pods what Kubernetes would do: starts the container
of a new one, waits for its startup probe, and stops the old one. A caller must not notice."""

import contextlib
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time

from rendering import Chart, same

SAMPLE = pathlib.Path(__file__).parents[3] / "deploy" / "sample"
PATIENCE_SECONDS = 60


def main(binary, rs_registry):
    chart = Chart(binary, SAMPLE / "helm")
    for values in ({}, {"drain": {"by": "preStop"}}, {"registry": {"secret": "registry"}}):
        chart.lint(values)
        check_rollout(chart.render(values)["Deployment", "reg"]["spec"])
    chart.check_refused({"registry": {"url": "http://registry:8761/eureka/"}}, "url")

    os.environ["PATH"] = f"{pathlib.Path(rs_registry).resolve().parent}{os.pathsep}{os.environ['PATH']}"
    for by in ("run", "preStop"):
        # A registry that knew the first caller would take the second one, at the same address, for the same that was late.
        with registry() as url:
            replace(chart, url, by)


def check_rollout(spec):
    same("rollout", spec["strategy"]["rollingUpdate"], {"maxUnavailable": 0, "maxSurge": 1})
    pod = spec["template"]["spec"]
    same("time for the drain", pod["terminationGracePeriodSeconds"], 120 + 40 + 10 + 10)


@contextlib.contextmanager
def registry():
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    command = ["rs-registry", "dev", "--nodes=1", "--ephemeral", f"--http-port={port}", f"--peer-port={free_port()}"]
    with running(command, os.environ):
        until("the registry answers", lambda: run(["rs-registry", "health", "--urls", url], os.environ) == 0)
        yield url


def replace(chart, url, by):
    """Replaces a pod under a caller."""
    old, new = (Pod(chart, url, by, f"{by.lower()}-{number}") for number in (1, 2))
    caller_env = {**os.environ, "RS_REGISTRY_URLS": url}
    with tempfile.TemporaryFile("w+") as output, contextlib.ExitStack() as stack:
        stack.enter_context(old.started())
        caller = subprocess.Popen([sys.executable, SAMPLE / "caller.py"], env=caller_env, stdout=output)
        stack.callback(end, caller)
        # The registry knows a reader from its second read on.
        until("the caller reads again", lambda: lines(output))
        stack.enter_context(new.started())
        old.stop()
        seen = len(lines(output))
        until("the caller calls the new pod", lambda: lines(output)[seen + 1 :])
        seen = lines(output)
        if "failed" in "".join(seen) or not all(f"orders {pod.name}: " in seen[-1] for pod in (old, new)):
            raise ValueError(f"{by}: {seen}")
        new.stop()


class Pod:
    def __init__(self, chart, url, by, name):
        self.name = name
        port = free_port()
        values = {
            "port": port,
            "registry": {"url": url},
            "drain": {"by": by, "timeoutSeconds": 30, "settleSeconds": 0},
            "run": {"command": [sys.executable, str(SAMPLE / "orders.py")]},
            "env": [{"name": "VERSION", "value": name}, {"name": "ADDRESS", "value": "127.0.0.1"}],
        }
        pod = chart.render(values)["Deployment", "reg"]["spec"]["template"]["spec"]
        self.container = pod["containers"][0]
        self.env = dict(os.environ)
        for variable in self.container["env"]:
            # Only the pod's name comes from elsewhere.
            self.env[variable["name"]] = self.expanded(variable.get("value", name))
        self.command = [self.expanded(word) for word in self.container.get("command", []) + self.container.get("args", [])]
        if not self.command:
            # In place of an application with a Eureka client.
            flags = ["--no-drain", "--app=orders", f"--id={name}", f"--port={port}"]
            self.command = ["rs-registry", "run", *flags, "--", *values["run"]["command"]]
        self.process = None

    def expanded(self, text):
        return re.sub(r"\$\((\w+)\)", lambda name: self.env[name[1]], text)

    @contextlib.contextmanager
    def started(self):
        with running(self.command, self.env) as self.process:
            probe = self.container["startupProbe"]["exec"]["command"]
            until(f"{probe} passes", lambda: run(probe, self.env) == 0)
            yield

    def stop(self):
        hook = self.container.get("lifecycle", {}).get("preStop")
        if hook:
            same("exit code of preStop", run(hook["exec"]["command"], self.env), 0)
        self.process.send_signal(signal.SIGTERM)
        same("exit code of the service", self.process.wait(PATIENCE_SECONDS), 0)


@contextlib.contextmanager
def running(command, env):
    process = subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield process
    finally:
        end(process)


def end(process):
    """The second signal ends a drain."""
    while process.poll() is None:
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(3)


def run(command, env):
    return subprocess.run(command, env=env, capture_output=True, timeout=PATIENCE_SECONDS, check=False).returncode


def lines(output):
    output.seek(0)
    return output.read().splitlines()


def until(what, holds):
    end_at = time.monotonic() + PATIENCE_SECONDS
    while not holds():
        if time.monotonic() > end_at:
            raise ValueError(f"not within {PATIENCE_SECONDS} s: {what}")
        time.sleep(0.1)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


main(*sys.argv[1:])
