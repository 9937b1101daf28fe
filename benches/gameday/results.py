"""The JSON result file of a trial."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from metrics import Metrics


@dataclass
class Result:
    scenario: str
    target: str
    settings: dict[str, object]
    fault_unix_secs: float
    duration_secs: float
    metrics: Metrics

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self), indent=2) + "\n")


def load_result(path: Path) -> Result:
    fields = json.loads(path.read_text())
    fields["metrics"] = Metrics(**fields["metrics"])
    return Result(**fields)
