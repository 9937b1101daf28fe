"""Print game day results as a Markdown table. Several results of the same scenario and target share a cell."""

import argparse
from pathlib import Path
from statistics import median

from results import Result, load_result
from scenarios import SCENARIOS
from targets import TARGETS, baselines

LEGEND = (
    "Each cell has the failed calls of one application: the median, and the range over applications and runs. "
    "**Bold** means that the whole range is above that of a Eureka target with the same clients. "
    "† means that a caller's cache was still wrong at the end."
)


def failed_calls(results: list[Result]) -> list[int]:
    return [failed for result in results for failed in result.metrics.failures_by_application.values()]


def render_cell(results: list[Result], baseline_cells: list[list[Result]]) -> str:
    if not results:
        return "not run"
    failed = failed_calls(results)
    cell = f"{median(failed):,.0f}"
    if any(baseline and min(failed) > max(failed_calls(baseline)) for baseline in baseline_cells):
        cell = f"**{cell}**"
    if min(failed) < max(failed):
        cell += f" ({min(failed):,}\N{EN DASH}{max(failed):,})"
    has_stale_callers = any(result.metrics.stale_callers_at_end for result in results)
    return f"{cell} †" if has_stale_callers else cell


def render(results: list[Result]) -> str:
    targets = [target for target in TARGETS if any(result.target == target for result in results)]
    rows = [
        ["Scenario", "Applications", "Calls to each", *(f"`{target}`" for target in targets)],
        ["---", "---:", "---:", *("---:" for _ in targets)],
    ]
    for scenario in SCENARIOS:
        in_row = [result for result in results if result.scenario == scenario.name]
        if not in_row:
            continue
        by_target = {target: [result for result in in_row if result.target == target] for target in TARGETS}
        cells = [render_cell(by_target[target], [by_target[name] for name in baselines(target)]) for target in targets]
        applications = len(in_row[0].metrics.failures_by_application)
        calls = in_row[0].metrics.total_calls / applications
        rows.append([f"`{scenario.name}`", str(applications), f"{calls:,.0f}", *cells])
    table = "\n".join(f"| {' | '.join(row)} |" for row in rows)
    return f"{LEGEND}\n\n{table}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="+", type=Path, metavar="RESULT.json")
    print(render([load_result(path) for path in parser.parse_args().files]))
