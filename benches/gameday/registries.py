"""The three-node clusters under test."""

import json
import os
import re
import subprocess
import tomllib
from abc import ABC, abstractmethod
from pathlib import Path

from jvm import java_command
from network import Host
from polling import http_get, wait_until
from targets import Target

HTTP_PORT = 8761
PEER_PORT = 9761
EUREKA_JAR = Path("target/migration/server/application/server.jar").resolve()
# The suite sets these itself, so they are dropped from a translated configuration.
DEPLOYMENT_SETTINGS = {
    "node_id",
    "data_dir",
    "http_addr",
    "peer_addr",
    "peer_listen_addr",
    "initial_cluster",
    "insecure",
}


def base_url(host: Host) -> str:
    return f"http://{host.address}:{HTTP_PORT}"


def default_zone(hosts: list[Host]) -> str:
    return ",".join(f"{base_url(host)}/eureka/" for host in hosts)


class Registry(ABC):
    def __init__(self, nodes: list[Host], directory: Path, target: Target) -> None:
        self.nodes = nodes
        self.directory = directory
        # Settings that differ from the defaults.
        self.settings = dict(target.settings)

    async def start_node(self, node: Host) -> None:
        await node.spawn(self.command(node), self.log_file(node))

    def node_id(self, node: Host) -> int:
        return self.nodes.index(node) + 1

    def log_file(self, node: Host) -> Path:
        return self.directory / f"node{self.node_id(node)}.log"

    def write_eureka_properties(self, node: Host) -> Path:
        path = self.directory / f"node{self.node_id(node)}.properties"
        path.write_text(
            "spring.application.name=eureka\n"
            f"server.port={HTTP_PORT}\n"
            f"eureka.instance.hostname={node.address}\n"
            f"eureka.instance.instance-id=eureka-{self.node_id(node)}\n"
            f"eureka.client.service-url.defaultZone={default_zone(self.nodes)}\n"
        )
        return path

    @abstractmethod
    def command(self, node: Host) -> list[str]: ...

    @abstractmethod
    def is_listening(self) -> bool:
        """Whether every node has finished the CPU-intensive part of its startup."""

    @abstractmethod
    def is_ready(self) -> bool:
        """Whether clients may start."""

    @abstractmethod
    async def wait_until_steady(self, client_count: int) -> None:
        """Waits until the registry behaves as one that has run for a long time."""

    @abstractmethod
    async def prepare_for_fault(self) -> None: ...


class Eureka(Registry):
    def command(self, node: Host) -> list[str]:
        # This location replaces the properties in the jar, which shorten the intervals.
        properties = self.write_eureka_properties(node)
        settings = [f"--{key}={json.dumps(value)}" for key, value in self.settings.items()]
        return [*java_command(EUREKA_JAR, self.directory), f"--spring.config.location=file:{properties}", *settings]

    def is_listening(self) -> bool:
        return all(http_get(f"{base_url(node)}/actuator/health") for node in self.nodes)

    def is_ready(self) -> bool:
        # The renewal threshold omits clients that register during the initial sync, whose end is only logged.
        return all("Started Eureka Server" in self.log_file(node).read_text() for node in self.nodes)

    async def wait_until_steady(self, client_count: int) -> None:
        """Waits until self-preservation is armed but inactive, unless it is disabled.

        A peer that miscounted instances at startup corrects its threshold after 15 minutes.
        """
        if not self.settings.get("eureka.server.enable-self-preservation", True):
            return
        renewals_per_minute = 2 * (client_count + len(self.nodes))
        threshold = int(renewals_per_minute * 0.85)
        await wait_until(
            f"a renewal threshold of {threshold} on every peer",
            lambda: all(self._is_steady(node, threshold) for node in self.nodes),
            timeout_secs=20 * 60,
        )

    async def prepare_for_fault(self) -> None:
        """Eureka's nodes have no roles."""

    def _is_steady(self, node: Host, threshold: int) -> bool:
        dashboard = http_get(base_url(node), accept="text/html")
        match = re.search(r"Renews threshold\D+(\d+)\D+Renews \(last min\)\D+(\d+)", dashboard)
        return match is not None and int(match[1]) == threshold and int(match[2]) > threshold


class RsRegistry(Registry):
    def __init__(self, nodes: list[Host], directory: Path, target: Target) -> None:
        super().__init__(nodes, directory, target)
        self._binary = os.environ["NODE_BINARY"]
        if target.is_translated:
            self.settings = self._translate_settings() | target.settings
        self._config = directory / "settings.toml"
        self._config.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in self.settings.items()))
        # Nodes inherit the environment.
        self.settings |= {name: value for name, value in os.environ.items() if name.startswith("RS_REGISTRY_")}

    def command(self, node: Host) -> list[str]:
        members = ",".join(f"{self.node_id(member)}={member.address}:{PEER_PORT}" for member in self.nodes)
        return [
            self._binary,
            "serve",
            f"--config={self._config}",
            f"--node-id={self.node_id(node)}",
            f"--data-dir={self.directory}/node{self.node_id(node)}",
            f"--http-addr={node.address}:{HTTP_PORT}",
            f"--peer-addr={node.address}:{PEER_PORT}",
            f"--initial-cluster={members}",
            "--insecure",
        ]

    def is_listening(self) -> bool:
        return self.is_ready()

    def is_ready(self) -> bool:
        return all(http_get(f"{base_url(node)}/readyz") for node in self.nodes)

    async def wait_until_steady(self, client_count: int) -> None:
        """No threshold depends on how the cluster started."""

    async def prepare_for_fault(self) -> None:
        """Makes the first node the leader, so that a scenario hits the same role in every run."""
        await wait_until("node 1 to become the leader", self._transfer_leadership)

    def _transfer_leadership(self) -> bool:
        command = [self._binary, "cluster", "transfer-leader", "1", "--urls", base_url(self.nodes[0])]
        return subprocess.run(command, capture_output=True, timeout=60).returncode == 0

    def _translate_settings(self) -> dict[str, object]:
        properties = self.write_eureka_properties(self.nodes[0])
        command = [self._binary, "config", "from-eureka", str(properties)]
        with (self.directory / "from-eureka.log").open("w") as log:
            translation = subprocess.check_output(command, stderr=log, text=True)
        return {key: value for key, value in tomllib.loads(translation).items() if key not in DEPLOYMENT_SETTINGS}


def create_registry(target: Target, nodes: list[Host], directory: Path) -> Registry:
    if target.is_eureka:
        return Eureka(nodes, directory, target)
    return RsRegistry(nodes, directory, target)
