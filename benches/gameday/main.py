"""Runs the selected trials concurrently. Start it with run.sh, whose namespaces clean up after it."""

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


def parse_arguments() -> argparse.Namespace:
    names = [scenario.name for scenario in SCENARIOS]
    output = Path("target/gameday", time.strftime("%Y%m%d-%H%M%S"))
    parser = argparse.ArgumentParser(prog="benches/gameday/run.sh")
    parser.add_argument("scenarios", nargs="*", default=names, help=f"any of {', '.join(names)} (default: all)")
    parser.add_argument("--target", action="append", choices=TARGETS, help="repeatable (default: all)")
    parser.add_argument("--jobs", type=int, default=9, help="maximum concurrent trials (default: %(default)s)")
    parser.add_argument("--output", type=Path, default=output, help="new directory for results and logs")
    arguments = parser.parse_args()
    for name in arguments.scenarios:
        if name not in names:
            parser.error(f'unknown scenario "{name}": choose from {", ".join(names)}')
    if arguments.jobs < 1:
        parser.error(f"invalid --jobs {arguments.jobs}: use at least 1")
    if arguments.output.exists():
        parser.error(f'"{arguments.output}" already exists: pass a new directory to --output')
    return arguments


async def run_trial(
    scenario: type[Scenario], target: str, number: int, output: Path, permits: asyncio.Semaphore
) -> Result | None:
    """Returns None if the trial could not be measured, so that the others continue."""
    directory = output / f"{scenario.name}-{target}"
    directory.mkdir(parents=True)
    logger = logging.getLogger(directory.name)
    try:
        async with permits, asyncio.timeout(TRIAL_TIMEOUT_SECS):
            result = await Trial(scenario, target, Network(number), directory).run()
    except Exception:
        logger.exception("trial failed; see the logs in %s", directory)
        return None
    result.save(directory.with_suffix(".json"))
    logger.info("%d of %d calls failed", result.metrics.failed_calls, result.metrics.total_calls)
    return result


async def run_trials(arguments: argparse.Namespace) -> int:
    output = arguments.output.resolve()
    scenarios = [scenario for scenario in SCENARIOS if scenario.name in arguments.scenarios]
    targets = [target for target in TARGETS if target in (arguments.target or TARGETS)]
    permits = asyncio.Semaphore(arguments.jobs)
    trials = [
        run_trial(scenario, target, number, output, permits)
        for number, (scenario, target) in enumerate(itertools.product(scenarios, targets))
    ]
    logging.info("writing results and logs to %s", output)
    results = [result for result in await asyncio.gather(*trials) if result]
    report = render(results)
    (output / "report.md").write_text(report + "\n")
    print(report)
    return 0 if len(results) == len(trials) else 1


if __name__ == "__main__":
    if os.getpid() != 1:
        sys.exit("not in a private namespace: use benches/gameday/run.sh")
    # PID 1 ignores signals that have no handler.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s: %(message)s", datefmt="%H:%M:%S")
    try:
        sys.exit(asyncio.run(run_trials(parse_arguments())))
    except KeyboardInterrupt:
        sys.exit("interrupted")
