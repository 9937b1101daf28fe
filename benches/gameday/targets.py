"""The columns of the report: a registry, its settings, and the clients' properties."""

import re
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

# The settings of the template for `init` that affect callers.
INIT = {"provisional_changes": tomllib.loads(Path("deploy/systemd/node.toml").read_text())["provisional_changes"]}
# A trial's namespaces use addresses in this network.
PROBES: dict[str, object] = {**INIT, "probe_networks": ["10.77.0.0/16"]}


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
        section = Path("docs/clients.md").read_text().split("### Recommended properties")[1]
        block = re.split("^```.*$", section, flags=re.MULTILINE)[1]
        return [line for line in block.splitlines() if line and not line.startswith("#")]


TARGETS = {
    "eureka": Target(is_eureka=True),
    "default": Target(),
    "translated": Target(is_translated=True),
    "init": Target(settings=INIT),
    "probes": Target(settings=PROBES),
    "eureka-recommended": Target(is_eureka=True, has_recommended_clients=True),
    "recommended": Target(settings=PROBES, has_recommended_clients=True),
}
