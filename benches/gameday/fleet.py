"""The Spring applications of a trial. Each host runs all of its instances in one JVM; see clients/."""

import asyncio
import itertools
import json
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from events import EventLog
from jvm import java_command
from network import Host
from node_order import NodeOrders

CLIENTS_JAR = Path("target/gameday/clients/application/clients.jar").resolve()
CALLER_COUNT = 12
CALL_INTERVAL_SECS = 2
FETCH_INTERVAL_SECS = 30
RENEWAL_INTERVAL_SECS = 30


@dataclass
class Instance:
    application: str
    host: Host
    port: int
    started: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def id(self) -> str:
        return f"{self.application}-{self.port}"


class Fleet:
    def __init__(self, default_zone: str, directory: Path, log: EventLog, tasks: asyncio.TaskGroup) -> None:
        # These two apply to JVMs that start afterward.
        self.default_zone = default_zone
        self.properties: list[str] = []
        # Includes stopped instances.
        self.services: list[Instance] = []
        self.callers: list[Instance] = []
        # Registered instances that get no calls, and only make the fleet larger.
        self.bystanders: list[Instance] = []
        self.callers_register = True
        self._directory = directory
        self._log = log
        self._tasks = tasks
        self._instances: dict[str, Instance] = {}
        self._stdin_by_address: dict[str, asyncio.StreamWriter] = {}
        self._ports = itertools.count(8001)
        self._node_orders = NodeOrders()

    async def start_services(self, host: Host, applications: list[str]) -> None:
        for application in applications:
            self.services.append(await self._start(host, application))

    async def start_staggered_services(self, host: Host, applications: list[str]) -> None:
        """Spreads their heartbeats over one interval, because the last one decides when a lease expires."""
        for application in applications:
            next_start = time.monotonic() + RENEWAL_INTERVAL_SECS / len(applications)
            await self.start_services(host, [application])
            await asyncio.sleep(next_start - time.monotonic())

    async def start_bystanders(self, host: Host, count: int) -> None:
        """Each is the only instance of its application."""
        for _ in range(count):
            self.bystanders.append(await self._start(host, f"bystander{len(self.bystanders)}"))

    def registered_count(self) -> int:
        return len(self.services) + len(self.bystanders) + (len(self.callers) if self.callers_register else 0)

    async def start_callers(self, host: Host) -> None:
        """Starts callers of every service, spread over one fetch interval so that their polling phases average out."""
        callees = sorted({service.application for service in self.services})
        for _ in range(CALLER_COUNT):
            next_start = time.monotonic() + FETCH_INTERVAL_SECS / CALLER_COUNT
            self.callers.append(await self._start(host, "caller", callees))
            await asyncio.sleep(next_start - time.monotonic())

    def unpin_node_orders(self) -> None:
        """Lets each client reshuffle its nodes, starting with its next five-minute refresh."""
        resolved = {event.subject for event in self._log.events if event.kind == "resolved"}
        if unpinned := self._instances.keys() - resolved:
            raise RuntimeError(f"{sorted(unpinned)} chose nodes at random: check the hook in NodeOrder.java")
        for stdin in self._stdin_by_address.values():
            stdin.write(b"unpin\n")

    def redeploy(self) -> None:
        """Moves every service to a new port, in the background. Each shuts down once its replacement has started."""
        for service in self.services:
            self._tasks.create_task(self._replace(service))

    async def kill(self, host: Host) -> None:
        """Kills every process of the host, including any registry node."""
        for service in self.services:
            if service.host is host:
                self._log.record_stop(service.id)
        await host.kill_processes()

    def fail_requests(self, host: Host) -> None:
        """Makes the host's services respond with 500 to everything, while they keep renewing."""
        for service in self.services:
            if service.host is host:
                self._send(host, f"fail {service.id}")
                self._log.record_stop(service.id)

    async def _replace(self, service: Instance) -> None:
        await self.start_services(service.host, [service.application])
        self._send(service.host, f"stop {service.id}")
        self._log.record_stop(service.id)

    async def _start(self, host: Host, application: str, callees: Sequence[str] = ()) -> Instance:
        if host.address not in self._stdin_by_address:
            await self._start_jvm(host)
        instance = Instance(application, host, next(self._ports))
        self._instances[instance.id] = instance
        registers = json.dumps(self.callers_register or not callees)
        urls = self._node_orders.assign(application, self.default_zone.split(","))
        command = ["start-pinned", ",".join(urls), instance.id, application, str(instance.port), registers, *callees]
        self._send(host, " ".join(command))
        await asyncio.wait_for(instance.started.wait(), timeout=600)
        return instance

    async def _start_jvm(self, host: Host) -> None:
        command = java_command(CLIENTS_JAR, self._directory, self.properties)
        command += [host.address, self.default_zone, str(CALL_INTERVAL_SECS * 1000)]
        process = await host.spawn(command, self._directory / f"clients-{host.address}.log", piped=True)
        assert process.stdin and process.stdout
        self._stdin_by_address[host.address] = process.stdin
        self._tasks.create_task(self._read_events(process.stdout))

    def _send(self, host: Host, command: str) -> None:
        self._stdin_by_address[host.address].write(f"{command}\n".encode())

    async def _read_events(self, stdout: asyncio.StreamReader) -> None:
        async for line in stdout:
            event = self._log.append(line.decode())
            if event.kind == "started":
                self._instances[event.subject].started.set()
