"""One scenario against one target, with its own network, registry and clients."""

import asyncio
import logging
import time
from contextlib import closing
from pathlib import Path

from events import EventLog
from fleet import FETCH_INTERVAL_SECS, Fleet
from metrics import Metrics, measure
from network import Network
from polling import wait_until
from registries import create_registry, default_zone
from results import Result
from scenarios import Scenario
from targets import TARGETS

# Every call must succeed for this long before the fault. Each instance renews its lease meanwhile.
BASELINE_SECS = 60
# A call can take 5 s to connect and 5 s to read.
MAX_CALL_SECS = 10
# JVM startup is staggered, so that it does not starve the trials that are being measured.
REGISTRY_STARTUP_PERMITS = asyncio.Semaphore(1)
FLEET_STARTUP_PERMITS = asyncio.Semaphore(3)


class Trial:
    def __init__(
        self, scenario: type[Scenario], target: str, network: Network, directory: Path, barrier: asyncio.Barrier
    ) -> None:
        """All trials that share `barrier` inject their fault at the same moment, and so run under the same load."""
        self._target = target
        self._barrier = barrier
        self._network = network
        self._logger = logging.getLogger(directory.name)
        self._log = EventLog(directory / "events.log")
        self._tasks = asyncio.TaskGroup()
        nodes = [network.add_host() for _ in range(3)]
        self._registry = create_registry(TARGETS[target], nodes, directory)
        self._fleet = Fleet(default_zone(nodes), directory, self._log, self._tasks)
        self._fleet.properties = [f"{key}={value}" for key, value in TARGETS[target].client_properties.items()]
        self._scenario = scenario(network, self._registry, self._fleet)

    async def run(self) -> Result:
        with closing(self._log):
            async with self._tasks:
                try:
                    await self._deploy()
                    await self._warm_up()
                    return await self._run_fault()
                finally:
                    for host in self._network.hosts:
                        await host.kill_processes()

    async def _deploy(self) -> None:
        async with REGISTRY_STARTUP_PERMITS:
            self._logger.info("starting the registry")
            for node in self._registry.nodes:
                await self._registry.start_node(node)
            await wait_until("the registry to listen", self._registry.is_listening)
        await wait_until("the registry to be ready", self._registry.is_ready)
        async with FLEET_STARTUP_PERMITS:
            self._logger.info("starting the clients")
            await self._scenario.deploy()
            await self._fleet.start_callers(self._scenario.caller_host)

    async def _warm_up(self) -> None:
        self._logger.info("warming up")
        await wait_until("a baseline without failed calls", self._has_clean_baseline)
        await self._registry.wait_until_steady(self._fleet.registered_count())
        # The other trials may need many more minutes, in which the leader could change.
        await self._barrier.wait()
        await self._registry.prepare_for_fault()
        # A new leader restarts the leases. One more heartbeat makes them expire as they usually would.
        await asyncio.sleep(FETCH_INTERVAL_SECS)
        await self._barrier.wait()

    def _has_clean_baseline(self) -> bool:
        now = time.time()
        baseline = self._measure(now - BASELINE_SECS, now)
        return baseline.total_calls > 0 and baseline.failed_calls == 0 and baseline.missing_secs == 0

    async def _run_fault(self) -> Result:
        self._logger.info("injecting the fault")
        self._fleet.unpin_node_orders()
        start = time.time()
        await self._scenario.run()
        end = time.time()
        await asyncio.sleep(MAX_CALL_SECS)
        self._check_processes()
        return Result(
            scenario=self._scenario.name,
            target=self._target,
            settings=self._registry.settings,
            fault_unix_secs=start,
            duration_secs=end - start,
            metrics=self._measure(self._scenario.measure_from_unix_secs or start, end),
        )

    def _check_processes(self) -> None:
        for host in self._network.hosts:
            for process in host.processes:
                if process.returncode is not None:
                    raise RuntimeError(f"a process on {host.address} exited unexpectedly with {process.returncode}")

    def _measure(self, start: float, end: float) -> Metrics:
        services = {service.id for service in self._fleet.services}
        callers = {caller.id for caller in self._fleet.callers}
        return measure(self._log.events, services, callers, start, end)
