"""The columns of the report: a registry, its settings, and the clients' properties."""

import tomllib
from dataclasses import dataclass, field
from pathlib import Path

INIT_TEMPLATE = tomllib.loads(Path("deploy/systemd/node.toml").read_text())
# The settings from `init` that affect callers. Probes cannot leave the network namespace of run.sh.
INIT = {key: INIT_TEMPLATE[key] for key in ("provisional_changes", "probe_networks")}
RECOMMENDED_PROPERTIES = Path("deploy/helm/rs-registry/spring.properties").read_text()


@dataclass
class Target:
    is_eureka: bool = False
    is_translated: bool = False
    settings: dict[str, object] = field(default_factory=dict)
    has_recommended_clients: bool = False

    @property
    def baseline(self) -> str:
        """The Eureka target with the same clients."""
        return "eureka-recommended" if self.has_recommended_clients else "eureka"

    def client_properties(self) -> list[str]:
        if not self.has_recommended_clients:
            return []
        return [line for line in RECOMMENDED_PROPERTIES.splitlines() if line and not line.startswith("#")]


TARGETS = {
    "eureka": Target(is_eureka=True),
    "default": Target(),
    "translated": Target(is_translated=True),
    "no-probes": Target(settings={**INIT, "probe_networks": []}),
    "init": Target(settings=INIT),
    "eureka-recommended": Target(is_eureka=True, has_recommended_clients=True),
    "recommended": Target(settings=INIT, has_recommended_clients=True),
}
