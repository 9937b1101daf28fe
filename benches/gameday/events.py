"""The timeline of a trial. A line is `UNIX_MILLIS KIND SUBJECT [DETAIL...]`, where the last three are one of:

started INSTANCE
stopped INSTANCE                      shut down, killed or failing, but not paused
resolved INSTANCE ADDRESS...          the order in which the client tries nodes when it next needs one
cached CALLER INSTANCE...             the services that are now UP in the caller's Eureka client
succeeded CALLER APPLICATION          the time is that of the call's start
failed CALLER APPLICATION EXCEPTION
"""

import time
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Event:
    unix_secs: float
    kind: str
    subject: str
    details: list[str]


class EventLog:
    def __init__(self, path: Path) -> None:
        self.events: list[Event] = []
        self._file = path.open("w", buffering=1)

    def append(self, line: str) -> Event:
        self._file.write(line)
        unix_millis, kind, subject, *details = line.split()
        event = Event(int(unix_millis) / 1000, kind, subject, details)
        self.events.append(event)
        return event

    def record_stop(self, instance: str) -> None:
        self.append(f"{time.time() * 1000:.0f} stopped {instance}\n")

    def close(self) -> None:
        self._file.close()
