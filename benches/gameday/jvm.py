"""The command line of a JVM that is small enough to run dozens on two cores."""

import socket
from collections.abc import Sequence
from pathlib import Path


def java_command(jar: Path, work_directory: Path, properties: Sequence[str] = ()) -> list[str]:
    # The namespaces have no DNS server, and Spring resolves the host's name at startup.
    hosts_file = work_directory / "hosts"
    if not hosts_file.exists():
        hosts_file.write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")
    return [
        "java",
        "-Xms48m",
        "-Xmx320m",
        "-Xmn16m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-XX:-UsePerfData",
        "-XX:+ExitOnOutOfMemoryError",
        f"-XX:SharedArchiveFile={jar.with_name('classes.jsa')}",
        "-Xlog:disable",
        "-Xlog:all=warning:stderr",
        f"-Djdk.net.hosts.file={hosts_file}",
        f"-Djava.io.tmpdir={work_directory}",
        *(f"-D{assignment}" for assignment in properties),
        "-jar",
        str(jar),
    ]
