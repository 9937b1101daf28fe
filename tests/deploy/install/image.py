"""Starts the program of an image file as a container engine would, in the image's own file system, but without an engine.

As root it gets its own root directory, processes and mounts. Where that is not allowed, it runs with the image's user, entry
point and environment in the unpacked files. It must be ready at a published port; this prints how long that takes.
"""

import argparse
import http.client
import json
import os
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

PATIENCE_SECONDS = 60
# A port that listens at 127.0.0.1 alone does not answer here, as it would not answer at a container's address.
PUBLISHED = "127.0.0.2"
DEFAULT_HTTP_ADDR = "RS_REGISTRY_DEFAULT_HTTP_ADDR"
DEFAULT_DATA_DIR = "RS_REGISTRY_DEFAULT_DATA_DIR"


def unpack(image: Path, root: Path) -> dict:
    """Unpacks the layers, and returns the settings of the image."""
    with tarfile.open(image) as archive:

        def read(name):
            return archive.extractfile(name)

        [described] = json.load(read("manifest.json"))
        config = json.load(read(described["Config"]))
        for layer in described["Layers"]:
            with tarfile.open(fileobj=read(layer)) as files:
                # With their owners, as an engine does. An argument for this is not in every Python 3.11.
                files.extraction_filter = lambda member, _: member
                files.extractall(root, numeric_owner=True)
    return config["config"]


def copy_libraries(program: Path, root: Path):
    """Copies the shared libraries of a program that is not static, as one that was built to be tested."""
    listed = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
    for library in {word for word in listed.split() if word.startswith("/")}:
        copy = root / library.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, copy)


def container(root: Path, settings: dict, program: list[str]) -> list[str] | None:
    """The command that runs the program in its own root directory, or None if this machine does not allow that."""
    user, group = settings["User"].split(":")
    (root / "proc").mkdir()
    separate = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", f"--root={root}"]
    separate += [f"--wd={settings['WorkingDir']}", f"--setgid={group}", f"--setuid={user}"]
    tried = subprocess.run([*separate, *program, "-V"], capture_output=True, text=True, check=False)
    if tried.returncode == 0:
        return separate
    print(f"install: running the image's binary without a chroot: {tried.stderr.strip()}", file=sys.stderr)
    return None


def answer(port: int, path: str) -> tuple[int, bytes] | None:
    connection = http.client.HTTPConnection(PUBLISHED, port, timeout=5)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()
    except OSError:
        return None
    finally:
        connection.close()


def until_ready(process: subprocess.Popen, port: int) -> float | None:
    """How many seconds from now the first 200 comes, or None if the process ends or takes too long."""
    begin = time.monotonic()
    while time.monotonic() - begin < PATIENCE_SECONDS and process.poll() is None:
        if (got := answer(port, "/readyz")) and got[0] == 200:
            return time.monotonic() - begin
        time.sleep(0.002)
    return None


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("image", type=Path)
    parser.add_argument("--newest-format", type=int, help="the newest_format that /api/cluster must report")
    parser.add_argument("--emulator", help="static emulator for the image's architecture")
    parser.add_argument("--dev", action="store_true", help="run `dev` instead of the default command; not under an emulator")
    given = parser.parse_args()
    port = int(os.environ.get("HTTP_PORT", "28761"))
    peer_port = int(os.environ.get("PEER_PORT", "29761"))

    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryFile("w+") as output:
        root = Path(directory)
        # The image's user must get in.
        root.chmod(0o755)
        settings = unpack(given.image, root)
        program = settings["Entrypoint"]
        copy_libraries(root / program[0].lstrip("/"), root)
        environment = dict(variable.split("=", 1) for variable in settings.get("Env") or [])
        environment["RS_REGISTRY_THREADS"] = os.environ.get("TEST_WORKERS", "4")
        if given.emulator:
            shutil.copy(shutil.which(given.emulator), root / "emulator")
            program = ["/emulator", *program]
        if given.dev:
            arguments = ["dev", "--listen", "0.0.0.0", "--nodes", "1"]
            arguments += ["--http-port", str(port), "--peer-port", str(peer_port)]
        else:
            arguments = settings["Cmd"]
            if list(settings["ExposedPorts"]) != ["8761/tcp"]:
                raise SystemExit(f"install: the image must expose only the client port, not {list(settings['ExposedPorts'])}")
            # The only variable that a user sets. The ports move because this shares the network of the host.
            environment["RS_REGISTRY_INSECURE"] = "true"
            environment[DEFAULT_HTTP_ADDR] = environment[DEFAULT_HTTP_ADDR].replace(":8761", f":{port}")
            environment["RS_REGISTRY_PEER_LISTEN_ADDR"] = f"127.0.0.1:{peer_port}"

        options = {"env": environment, "start_new_session": True, "stdout": output, "stderr": output}
        if separate := container(root, settings, program):
            command = [*separate, *program, *arguments]
        else:
            command = [*(str(root / word.lstrip("/")) for word in program), *arguments]
            options["cwd"] = root / settings["WorkingDir"].lstrip("/")
            environment[DEFAULT_DATA_DIR] = str(root / environment[DEFAULT_DATA_DIR].lstrip("/"))
            if os.geteuid() == 0:
                options["user"], options["group"] = map(int, settings["User"].split(":"))
        process = subprocess.Popen(command, **options)
        try:
            seconds = until_ready(process, port)
            if seconds is None:
                output.seek(0)
                raise SystemExit(f"{output.read()}\n{given.image} did not become ready at {PUBLISHED}:{port}; see its output above")
            _, cluster = answer(port, "/api/cluster")
            newest = json.loads(cluster)["newest_format"]
            if not given.dev and not (root / "data/node/MARKER").exists():
                raise SystemExit("install: the node does not keep its data in /data/node")
        finally:
            if process.poll() is None:
                # To all of them, because unshare does not pass it on.
                os.killpg(process.pid, signal.SIGTERM)
            process.wait()
    if given.newest_format not in (None, newest):
        raise SystemExit(f"install: the newest format is {given.newest_format} in --version, but {newest} in /api/cluster")
    how = f"under {given.emulator}" if given.emulator else "in dev mode" if given.dev else "as a single node"
    print(f"install: {given.image.name} is ready after {seconds * 1000:.0f} ms {how}")


if __name__ == "__main__":
    main()
