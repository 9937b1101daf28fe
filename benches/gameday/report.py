"""Print game day results as a Markdown table. For the same scenario and target, the last file wins."""

import argparse
from pathlib import Path

from results import Result, load_result
from scenarios import SCENARIOS
from targets import TARGETS

LEGEND = (
    "Each cell is failed calls of total / seconds missing / seconds listed while dead. "
    "**Bold** exceeds Eureka with the same clients by more than one polling phase. "
    "† means that a caller's cache was still wrong at the end."
)


def render_cell(result: Result | None, eureka: Result | None) -> str:
    if result is None:
        return "not run"
    metrics = result.metrics
    failed = f"{metrics.failed_calls:,}"
    if eureka and metrics.failed_calls > eureka.metrics.failed_calls + result.polling_phase_calls:
        failed = f"**{failed}**"
    cell = f"{failed} of {metrics.total_calls:,} / {metrics.missing_secs:,.0f} / {metrics.listed_dead_secs:,.0f}"
    return f"{cell} †" if metrics.stale_callers_at_end else cell


def render(results: list[Result]) -> str:
    targets = [target for target in TARGETS if any(result.target == target for result in results)]
    rows = [
        ["Scenario", *(f"`{target}`" for target in targets), "Polling phase, calls"],
        ["---", *("---:" for _ in targets), "---:"],
    ]
    for scenario in SCENARIOS:
        by_target = {result.target: result for result in results if result.scenario == scenario.name}
        if not by_target:
            continue
        cells = [render_cell(by_target.get(target), by_target.get(TARGETS[target].baseline)) for target in targets]
        polling_phase_calls = next(iter(by_target.values())).polling_phase_calls
        rows.append([f"`{scenario.name}`", *cells, str(polling_phase_calls)])
    table = "\n".join(f"| {' | '.join(row)} |" for row in rows)
    return f"{LEGEND}\n\n{table}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="+", type=Path, metavar="RESULT.json")
    print(render([load_result(path) for path in parser.parse_args().files]))
