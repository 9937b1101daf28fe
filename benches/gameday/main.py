"""Runs each scenario against all targets at once. Start it with run.sh, whose namespaces clean up after it."""

import argparse
import asyncio
import itertools
import logging
import os
import signal
import sys
import time
from pathlib import Path

from network import Network
from report import render
from results import Result
from scenarios import SCENARIOS, Scenario
from targets import TARGETS
from trial import Trial

TRIAL_TIMEOUT_SECS = 90 * 60
NETWORK_NUMBERS = itertools.count()


def parse_arguments() -> argparse.Namespace:
    names = [scenario.name for scenario in SCENARIOS]
    output = Path("target/gameday", time.strftime("%Y%m%d-%H%M%S"))
    parser = argparse.ArgumentParser(prog="benches/gameday/run.sh")
    parser.add_argument("scenarios", nargs="*", default=names, help=f"any of {', '.join(names)} (default: all)")
    parser.add_argument("--target", action="append", choices=TARGETS, help="repeatable (default: all)")
    parser.add_argument("--runs", type=int, default=1, help="runs of each scenario (default: %(default)s)")
    parser.add_argument(
        "--jobs",
        type=int,
        default=9,
        help="maximum concurrent trials; the targets of one run always run together (default: %(default)s)",
    )
    parser.add_argument("--output", type=Path, default=output, help="new directory for results and logs")
    arguments = parser.parse_args()
    for name in arguments.scenarios:
        if name not in names:
            parser.error(f'unknown scenario "{name}": choose from {", ".join(names)}')
    if arguments.runs < 1:
        parser.error(f"invalid --runs {arguments.runs}: use at least 1")
    if arguments.jobs < 1:
        parser.error(f"invalid --jobs {arguments.jobs}: use at least 1")
    if arguments.output.exists():
        parser.error(f'"{arguments.output}" already exists: pass a new directory to --output')
    return arguments


async def run_trial(scenario: type[Scenario], target: str, directory: Path, barrier: asyncio.Barrier) -> Result:
    directory.mkdir(parents=True)
    logger = logging.getLogger(directory.name)
    try:
        async with asyncio.timeout(TRIAL_TIMEOUT_SECS):
            return await Trial(scenario, target, Network(next(NETWORK_NUMBERS)), directory, barrier).run()
    except Exception:
        logger.exception("trial failed; see the logs in %s", directory)
        raise


async def run_scenario(
    scenario: type[Scenario], targets: list[str], run: int, output: Path, permits: asyncio.Semaphore
) -> list[Result]:
    """Runs one trial per target. If one fails, the run has no results, so that all targets have the same runs."""
    barrier = asyncio.Barrier(len(targets))
    directories = [output / f"{scenario.name}-{target}-{run}" for target in targets]
    try:
        async with permits, asyncio.TaskGroup() as tasks:
            trials = [
                tasks.create_task(run_trial(scenario, target, directory, barrier))
                for target, directory in zip(targets, directories, strict=True)
            ]
    except ExceptionGroup:
        logging.error("discarding run %d of %s", run, scenario.name)
        return []
    results = [trial.result() for trial in trials]
    for result, directory in zip(results, directories, strict=True):
        result.save(directory.with_suffix(".json"))
        logging.info(
            "%s: %d of %d calls failed", directory.name, result.metrics.failed_calls, result.metrics.total_calls
        )
    return results


async def run_scenarios(arguments: argparse.Namespace) -> int:
    output = arguments.output.resolve()
    scenarios = [scenario for scenario in SCENARIOS if scenario.name in arguments.scenarios]
    targets = [target for target in TARGETS if target in (arguments.target or TARGETS)]
    permits = asyncio.Semaphore(max(1, arguments.jobs // len(targets)))
    runs = [
        run_scenario(scenario, targets, run, output, permits)
        for run in range(1, arguments.runs + 1)
        for scenario in scenarios
    ]
    logging.info("writing results and logs to %s", output)
    results_by_run = await asyncio.gather(*runs)
    report = render([result for results in results_by_run for result in results])
    (output / "report.md").write_text(report + "\n")
    print(report)
    return 0 if all(results_by_run) else 1


if __name__ == "__main__":
    if os.getpid() != 1:
        sys.exit("not in a private namespace: use benches/gameday/run.sh")
    # PID 1 ignores signals that have no handler.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s: %(message)s", datefmt="%H:%M:%S")
    try:
        sys.exit(asyncio.run(run_scenarios(parse_arguments())))
    except KeyboardInterrupt:
        sys.exit("interrupted")
