"""Hosts in network namespaces, joined by a bridge.

Neighbor entries are static, and a cut points them at an unused MAC address. Packets then vanish without an error, as
they do behind a router, so clients wait for their own timeouts.
"""

import asyncio
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

BLACKHOLE_MAC = "02:00:00:00:00:ff"


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


@dataclass
class Host:
    namespace: str
    address: str
    mac: str
    processes: list[asyncio.subprocess.Process] = field(default_factory=list)

    async def spawn(self, command: list[str], log: Path, *, piped: bool = False) -> asyncio.subprocess.Process:
        """Starts a process on this host. With `piped`, stdin and stdout are pipes, and only stderr is logged."""
        with log.open("ab") as output:
            process = await asyncio.create_subprocess_exec(
                *["ip", "netns", "exec", self.namespace, *command],
                stdin=subprocess.PIPE if piped else subprocess.DEVNULL,
                stdout=subprocess.PIPE if piped else output,
                stderr=output,
            )
        self.processes.append(process)
        return process

    def signal(self, number: int) -> None:
        for process in self.processes:
            if process.returncode is None:
                process.send_signal(number)

    async def kill_processes(self) -> None:
        while self.processes:
            process = self.processes.pop()
            if process.returncode is None:
                process.kill()
            await process.wait()

    def set_neighbor(self, address: str, mac: str) -> None:
        ip(f"-n {self.namespace} neigh replace {address} lladdr {mac} dev eth0 nud permanent")


class Network:
    """One subnet. The suite itself has an address on the bridge, and is never cut off."""

    def __init__(self, number: int) -> None:
        self.hosts: list[Host] = []
        self._bridge = f"gameday{number}"
        self._subnet = f"10.{77 + number // 256}.{number % 256}"
        ip(f"link add {self._bridge} address 02:00:00:00:00:fe up type bridge")
        ip(f"addr add {self._subnet}.254/24 dev {self._bridge}")

    def add_host(self) -> Host:
        number = len(self.hosts) + 1
        name = f"{self._bridge}-{number}"
        host = Host(name, f"{self._subnet}.{number}", f"02:00:00:00:00:{number:02x}")
        ip(f"netns add {name}")
        ip(f"link add {name} type veth peer name eth0 address {host.mac} netns {name}")
        ip(f"link set {name} master {self._bridge} up")
        ip(f"-n {name} addr add {host.address}/24 dev eth0")
        ip(f"-n {name} link set eth0 up")
        ip(f"-n {name} link set lo up")
        self.hosts.append(host)
        self.connect(host)
        return host

    def cut(self, host: Host, others: Iterable[Host]) -> None:
        for other in others:
            host.set_neighbor(other.address, BLACKHOLE_MAC)
            other.set_neighbor(host.address, BLACKHOLE_MAC)

    def isolate(self, host: Host) -> None:
        self.cut(host, self._neighbors(host))

    def connect(self, host: Host) -> None:
        for other in self._neighbors(host):
            host.set_neighbor(other.address, other.mac)
            other.set_neighbor(host.address, host.mac)

    def _neighbors(self, host: Host) -> list[Host]:
        return [other for other in self.hosts if other is not host]
