"""The faults. To add one, subclass `Scenario` and list it in `SCENARIOS`.

A scenario runs on a fixed schedule and never waits for the registry, so every target gets the same number of calls.
It has several applications, each of which is one sample of the result.
"""

import time
from abc import ABC, abstractmethod
from asyncio import sleep
from signal import SIGCONT, SIGSTOP

from fleet import Fleet
from network import Network
from nginx import start_nginx
from registries import Registry, default_zone

MINUTE = 60
# Covers the clients' maximum backoff (300 s), Eureka's cache (30 s), a fetch (30 s) and the load balancer (35 s).
RECOVERY_SECS = 7 * MINUTE
APPLICATIONS = ["orders", "payments", "stock"]
SINGLE_INSTANCE_APPLICATIONS = [f"service{number}" for number in range(18)]


class Scenario(ABC):
    name: str

    def __init__(self, network: Network, registry: Registry, fleet: Fleet) -> None:
        self.network = network
        self.registry = registry
        self.fleet = fleet
        self.leader = registry.nodes[0]
        self.follower = registry.nodes[2]
        self.caller_host = network.add_host()
        self.spare_host = network.add_host()
        # `run` sets this to start the measurement later than the fault.
        self.measure_from_unix_secs: float | None = None

    @abstractmethod
    async def deploy(self) -> None:
        """Starts the services. The trial then starts the callers on `caller_host`."""

    @abstractmethod
    async def run(self) -> None:
        """Injects the fault and waits for the recovery. By default, all of this is measured."""


class PowerLoss(Scenario):
    name = "power-loss"

    async def deploy(self) -> None:
        await self.fleet.start_services(self.caller_host, SINGLE_INSTANCE_APPLICATIONS)

    async def run(self) -> None:
        self.network.isolate(self.leader)
        await self.leader.kill_processes()
        await sleep(31 * MINUTE)
        self.network.connect(self.leader)
        await self.registry.start_node(self.leader)
        await sleep(RECOVERY_SECS)


class HostLoss(Scenario):
    name = "host-loss"

    async def deploy(self) -> None:
        await self.fleet.start_services(self.caller_host, APPLICATIONS * 2)
        await self.fleet.start_staggered_services(self.leader, APPLICATIONS)

    async def run(self) -> None:
        self.network.isolate(self.leader)
        await self.fleet.kill(self.leader)
        await sleep(15 * MINUTE)


class CutOffCallers(Scenario):
    """Measured from the repair, because no registry can update the callers before it."""

    name = "cut-off-callers"

    async def deploy(self) -> None:
        await self.fleet.start_services(self.spare_host, APPLICATIONS)

    async def run(self) -> None:
        self.network.cut(self.caller_host, self.registry.nodes)
        # Early enough for the replacement to leave the 180 s delta before the repair.
        await sleep(0.5 * MINUTE)
        self.fleet.redeploy()
        await sleep(4.5 * MINUTE)
        self.network.connect(self.caller_host)
        self.measure_from_unix_secs = time.time()
        await sleep(RECOVERY_SECS)


class FrozenNode(Scenario):
    name = "frozen-node"

    async def deploy(self) -> None:
        await start_nginx(self.spare_host, self.registry.nodes, self.registry.directory)
        self.fleet.default_zone = default_zone([self.spare_host])
        await self.fleet.start_services(self.caller_host, SINGLE_INSTANCE_APPLICATIONS)

    async def run(self) -> None:
        self.leader.signal(SIGSTOP)
        await sleep(5 * MINUTE)
        self.leader.signal(SIGCONT)
        await sleep(RECOVERY_SECS)


class Pause(Scenario):
    """The bystanders keep the paused instances below the threshold of Eureka's self-preservation."""

    name = "pause"

    async def deploy(self) -> None:
        await self.fleet.start_staggered_services(self.spare_host, APPLICATIONS)
        await self.fleet.start_bystanders(self.caller_host, 8)

    async def run(self) -> None:
        self.spare_host.signal(SIGSTOP)
        await sleep(2 * MINUTE)
        self.spare_host.signal(SIGCONT)
        await sleep(3 * MINUTE)


class Crash(Scenario):
    """The bystanders keep the crashed instances below the threshold of Eureka's self-preservation."""

    name = "crash"

    async def deploy(self) -> None:
        await self.fleet.start_services(self.caller_host, APPLICATIONS * 2)
        await self.fleet.start_staggered_services(self.spare_host, APPLICATIONS)
        await self.fleet.start_bystanders(self.caller_host, 2)

    async def run(self) -> None:
        await self.fleet.kill(self.spare_host)
        await sleep(RECOVERY_SECS)


class FailingRequests(Scenario):
    """The services ask for HTTP probes, which Eureka ignores."""

    name = "failing-requests"

    async def deploy(self) -> None:
        self.fleet.properties.append("eureka.instance.metadata-map.probe=http")
        await self.fleet.start_services(self.caller_host, APPLICATIONS * 2)
        await self.fleet.start_staggered_services(self.spare_host, APPLICATIONS)

    async def run(self) -> None:
        self.fleet.fail_requests(self.spare_host)
        await sleep(RECOVERY_SECS)


class MajorityCrash(Scenario):
    name = "majority-crash"

    async def deploy(self) -> None:
        await self.fleet.start_services(self.caller_host, APPLICATIONS * 2)
        await self.fleet.start_staggered_services(self.spare_host, sorted(APPLICATIONS * 4))

    async def run(self) -> None:
        await self.fleet.kill(self.spare_host)
        await sleep(15 * MINUTE)


class CrashInLargeFleet(Scenario):
    """Too few of the fleet's heartbeats stop for the self-preservation of a whole registry."""

    name = "crash-in-large-fleet"

    async def deploy(self) -> None:
        await self.fleet.start_services(self.caller_host, APPLICATIONS * 4)
        await self.fleet.start_staggered_services(self.spare_host, sorted(APPLICATIONS * 2))
        await self.fleet.start_bystanders(self.network.add_host(), 18)

    async def run(self) -> None:
        await self.fleet.kill(self.spare_host)
        await sleep(15 * MINUTE)


class ZoneLoss(Scenario):
    """One host stands for a zone with 12 of the 36 registered instances, and without a registry node."""

    name = "zone-loss"

    async def deploy(self) -> None:
        await self.fleet.start_services(self.caller_host, APPLICATIONS * 4)
        await self.fleet.start_staggered_services(self.spare_host, sorted(APPLICATIONS * 2))
        await self.fleet.start_bystanders(self.spare_host, 6)

    async def run(self) -> None:
        self.network.isolate(self.spare_host)
        await self.fleet.kill(self.spare_host)
        await sleep(15 * MINUTE)


class MajorityPowerLoss(Scenario):
    """Only five instances register, which is too few for rs-registry's self-preservation."""

    name = "majority-power-loss"
    lost_node_count = 2

    async def deploy(self) -> None:
        self.fleet.callers_register = False
        await self.fleet.start_services(self.caller_host, SINGLE_INSTANCE_APPLICATIONS[:5])

    async def run(self) -> None:
        majority = self.registry.nodes[: self.lost_node_count]
        for node in majority:
            self.network.isolate(node)
            await node.kill_processes()
        await sleep(5 * MINUTE)
        for node in majority:
            self.network.connect(node)
            await self.registry.start_node(node)
        await sleep(RECOVERY_SECS)


class RegistryPowerLoss(MajorityPowerLoss):
    """All registry hosts lose power, and the services keep running."""

    name = "registry-power-loss"
    lost_node_count = 3

    async def deploy(self) -> None:
        await self.fleet.start_staggered_services(self.caller_host, SINGLE_INSTANCE_APPLICATIONS)


class QuorumLoss(Scenario):
    name = "quorum-loss"

    async def deploy(self) -> None:
        await self.fleet.start_services(self.caller_host, APPLICATIONS * 2)

    async def run(self) -> None:
        majority = self.registry.nodes[:2]
        for node in majority:
            await node.kill_processes()
        await sleep(MINUTE)
        self.fleet.redeploy()
        await sleep(4 * MINUTE)
        for node in majority:
            await self.registry.start_node(node)
        await sleep(RECOVERY_SECS)


class PartitionWithAllUrls(Scenario):
    """One host stands for a zone: it runs a follower and all the clients."""

    name = "partition-all-urls"

    async def deploy(self) -> None:
        self.caller_host = self.follower
        await self.fleet.start_services(self.follower, APPLICATIONS * 2)

    async def run(self) -> None:
        self.network.isolate(self.follower)
        await sleep(MINUTE)
        self.fleet.redeploy()
        await sleep(4 * MINUTE)
        self.network.connect(self.follower)
        await sleep(RECOVERY_SECS)


class PartitionWithLocalUrl(PartitionWithAllUrls):
    name = "partition-local-url"

    async def deploy(self) -> None:
        self.fleet.default_zone = default_zone([self.follower])
        await super().deploy()


# Trials start in this order, so the longest come first.
SCENARIOS: list[type[Scenario]] = [
    PowerLoss,
    HostLoss,
    ZoneLoss,
    MajorityCrash,
    CrashInLargeFleet,
    CutOffCallers,
    FrozenNode,
    Pause,
    Crash,
    FailingRequests,
    MajorityPowerLoss,
    RegistryPowerLoss,
    QuorumLoss,
    PartitionWithLocalUrl,
    PartitionWithAllUrls,
]
