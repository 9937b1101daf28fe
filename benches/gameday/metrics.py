"""Reduces a timeline to what the callers experienced."""

from collections import Counter
from dataclasses import dataclass

from events import Event


@dataclass
class Metrics:
    """Seconds are summed over instances and averaged over callers."""

    total_calls: int
    failed_calls: int
    # Has an entry for every application that was called.
    failures_by_application: dict[str, int]
    failures_by_exception: dict[str, int]
    missing_secs: float
    listed_dead_secs: float
    stale_callers_at_end: int


def measure(events: list[Event], services: set[str], callers: set[str], start: float, end: float) -> Metrics:
    """Measures the window from `start` to `end`, in Unix seconds. Earlier events only establish the state."""
    live: set[str] = set()
    caches: dict[str, set[str]] = {caller: set() for caller in callers}
    missing_secs = 0.0
    listed_dead_secs = 0.0

    changes = [event for event in events if event.kind in ("started", "stopped", "cached") and event.unix_secs < end]
    changes.sort(key=lambda event: event.unix_secs)
    next_change_times = [event.unix_secs for event in changes[1:]] + [end]
    for event, next_change in zip(changes, next_change_times, strict=True):
        if event.kind == "cached":
            caches[event.subject] = set(event.details)
        elif event.kind == "stopped":
            live.discard(event.subject)
        elif event.subject in services:
            live.add(event.subject)
        duration = max(0, next_change - max(start, event.unix_secs))
        for cache in caches.values():
            missing_secs += duration * len(live - cache)
            listed_dead_secs += duration * len(cache - live)

    calls = [event for event in events if event.kind in ("succeeded", "failed") and start <= event.unix_secs < end]
    failures = Counter(call.details[1] for call in calls if call.kind == "failed")
    failures_by_application = dict.fromkeys(sorted({call.details[0] for call in calls}), 0)
    for call in calls:
        if call.kind == "failed":
            failures_by_application[call.details[0]] += 1
    return Metrics(
        total_calls=len(calls),
        failed_calls=failures.total(),
        failures_by_application=failures_by_application,
        failures_by_exception=dict(failures),
        missing_secs=missing_secs / len(callers),
        listed_dead_secs=listed_dead_secs / len(callers),
        stale_callers_at_end=sum(cache != live for cache in caches.values()),
    )
