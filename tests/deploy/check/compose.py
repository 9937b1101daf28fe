"""Holds compose files, the later ones over the first, against the Compose specification."""

import functools
import pathlib
import sys

import yaml
from compose_spec import PyCompose


def merged(below, above):
    if isinstance(below, dict) and isinstance(above, dict):
        both = {key: merged(below[key], above[key]) for key in below.keys() & above.keys()}
        return {**below, **above, **both}
    if isinstance(below, list) and isinstance(above, list):
        return below + above
    return above


def loaded(path):
    """The file with those that it includes."""
    whole = yaml.safe_load(path.read_text(encoding="utf-8"))
    for included in whole.pop("include", []):
        names = included["path"] if isinstance(included, dict) else [included]
        whole = merged(functools.reduce(merged, (loaded(path.parent / name) for name in names)), whole)
    return whole


def main(paths):
    whole = {}
    for path in paths:
        whole = merged(whole, loaded(pathlib.Path(path)))
    compose = PyCompose.from_yaml(yaml.safe_dump(whole))
    compose.validate()
    nodes = [name for name in compose.service_names() if name.startswith("node")]
    if sorted(nodes) != ["node1", "node2", "node3"]:
        sys.exit(f"{paths}: not three nodes: {compose.service_names()}")
    check_builds(paths, whole["services"])


def check_builds(paths, services):
    """Concurrent builds of one tag can fail, and a service that does not build its image must not pull a namesake."""
    for image in {service["image"] for service in services.values() if "image" in service}:
        users = [service for service in services.values() if service.get("image") == image]
        builds = sum("build" in service for service in users)
        if builds != 1:
            sys.exit(f"{paths}: {builds} services build {image}, instead of one")
        if any("build" not in service and service.get("pull_policy") != "never" for service in users):
            sys.exit(f"{paths}: a service can pull {image}; set pull_policy: never")


main(sys.argv[1:])
