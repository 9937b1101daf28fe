"""Writes a container image as a file, without a container engine.

The file has the layout of OCI, and beside it the manifest.json of `docker save`: docker load, podman load, ctr and skopeo
read it. It has one layer; the settings are those in the last part of the Dockerfile.
"""

import argparse
import datetime
import gzip
import hashlib
import io
import json
import re
import tarfile
from pathlib import Path

SECONDS = {"ms": 0.001, "s": 1, "m": 60}


def image_settings(dockerfile: str) -> dict:
    """The `config` of an image that `docker build` would make from the last stage."""
    lines = re.sub(r"\\\n", " ", dockerfile).splitlines()
    instructions = [line.split(maxsplit=1) for line in lines if line.strip() and not line.startswith("#")]
    start = max(at for at, (name, _) in enumerate(instructions) if name == "FROM")
    if instructions[start][1] != "scratch":
        raise SystemExit("the last stage of the Dockerfile must be FROM scratch")
    settings = {}
    for name, value in instructions[start + 1 :]:
        match name:
            # The files come as the layer.
            case "COPY":
                pass
            case "USER":
                settings["User"] = value
            case "WORKDIR":
                settings["WorkingDir"] = value
            case "ENV":
                if not re.fullmatch(r"\w+=[\w./:\[\]-]+", value):
                    raise SystemExit(f"unsupported ENV {value} in the Dockerfile: use one unquoted NAME=VALUE per line")
                settings.setdefault("Env", []).append(value)
            case "VOLUME":
                settings["Volumes"] = {path: {} for path in value.split()}
            case "EXPOSE":
                settings["ExposedPorts"] = {f"{port}/tcp": {} for port in value.split()}
            case "ENTRYPOINT":
                settings["Entrypoint"] = json.loads(value)
            case "CMD":
                settings["Cmd"] = json.loads(value)
            case "HEALTHCHECK":
                settings["Healthcheck"] = health_check(value)
            case _:
                raise SystemExit(f"unsupported instruction {name} in the last stage of the Dockerfile: add it to image.py")
    return settings


def health_check(value: str) -> dict:
    options, command = value.split("CMD", 1)
    check = {"Test": ["CMD", *json.loads(command)]}
    for name, option in re.findall(r"--([a-z-]+)=(\S+)", options):
        if name == "retries":
            check["Retries"] = int(option)
        else:
            number, unit = re.fullmatch(r"(\d+)(ms|s|m)", option).groups()
            check[name.title().replace("-", "")] = int(int(number) * SECONDS[unit] * 1e9)
    return check


def write_image(output: Path, layer: bytes, settings: dict, architecture: str, names: list[str], created: int):
    blobs = {}

    def blob(kind: str, content: bytes) -> dict:
        digest = hashlib.sha256(content).hexdigest()
        blobs[f"blobs/sha256/{digest}"] = content
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

    # Packed here and not as a whole, because skopeo reads no packed archive.
    stored_layer = blob("layer.v1.tar+gzip", gzip.compress(layer, compresslevel=6, mtime=0))
    time = datetime.datetime.fromtimestamp(created, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
    config = blob(
        "config.v1+json",
        encode(
            {
                "created": time,
                "architecture": architecture,
                "os": "linux",
                "config": settings,
                "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
                "history": [{"created": time, "created_by": "deploy/release.sh"}],
            }
        ),
    )
    manifest_type = "application/vnd.oci.image.manifest.v1+json"
    manifest = {"schemaVersion": 2, "mediaType": manifest_type, "config": config, "layers": [stored_layer]}
    stored_manifest = blob("manifest.v1+json", encode(manifest))
    listed = [
        {
            **stored_manifest,
            "platform": {"architecture": architecture, "os": "linux"},
            "annotations": {
                "io.containerd.image.name": f"docker.io/library/{name}",
                "org.opencontainers.image.ref.name": name.rpartition(":")[2],
            },
        }
        for name in names
    ]

    def path(of: dict) -> str:
        return "blobs/" + of["digest"].replace(":", "/")

    files = {
        **blobs,
        "index.json": encode({"schemaVersion": 2, "manifests": listed}),
        "manifest.json": encode([{"Config": path(config), "RepoTags": names, "Layers": [path(stored_layer)]}]),
        "oci-layout": encode({"imageLayoutVersion": "1.0.0"}),
    }
    with tarfile.open(output, "w", format=tarfile.USTAR_FORMAT) as archive:
        for file_name, content in sorted(files.items()):
            entry = tarfile.TarInfo(file_name)
            entry.size, entry.mtime = len(content), created
            archive.addfile(entry, io.BytesIO(content))


def encode(value) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--layer", type=Path, required=True, help="tar archive of the image's files")
    parser.add_argument("--dockerfile", type=Path, required=True)
    parser.add_argument("--architecture", choices=["amd64", "arm64"], required=True)
    parser.add_argument("--name", action="append", required=True, help="such as rs-registry:1.2.3; may be repeated")
    parser.add_argument("--created", type=int, default=0, help="Unix timestamp, for reproducible output")
    parser.add_argument("output", type=Path)
    given = parser.parse_args()
    settings = image_settings(given.dockerfile.read_text())
    write_image(given.output, given.layer.read_bytes(), settings, given.architecture, given.name, given.created)


if __name__ == "__main__":
    main()
