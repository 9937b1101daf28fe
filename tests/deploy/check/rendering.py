"""Renders Helm charts, and holds what comes out against Kubernetes' own schemas."""

import base64
import dataclasses
import pathlib
import re
import subprocess
import tempfile

import kubernetes_validate
import yaml

OLDEST_KUBERNETES = "1.30.0"
# No schema of it comes with Kubernetes.
CUSTOM_KINDS = {"ServiceMonitor"}


@dataclasses.dataclass
class Chart:
    """A chart, and the helm that renders it."""

    binary: str
    path: pathlib.Path

    def lint(self, values):
        self._helm("lint", "--strict", str(self.path), values=values)

    def render(self, values, *flags):
        """The resources by kind and name, without the hash that ends the name of a Job or pod."""
        rendered = self._helm("template", "reg", str(self.path), "--namespace", "ops", *flags, values=values)
        resources = [resource for resource in yaml.safe_load_all(rendered) if resource]
        for resource in resources:
            if resource["kind"] not in CUSTOM_KINDS:
                kubernetes_validate.validate(resource, OLDEST_KUBERNETES, strict=True)
        return {resource_key(resource["kind"], resource["metadata"]["name"]): resource for resource in resources}

    def check_refused(self, values, reason):
        try:
            self.render(values)
        except ValueError as error:
            if reason not in str(error):
                raise
        else:
            raise ValueError(f"{values} are taken")

    def _helm(self, *arguments, values):
        with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
            yaml.safe_dump(values, file)
            file.flush()
            command = [self.binary, *arguments, "--kube-version", OLDEST_KUBERNETES, "--values", file.name]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise ValueError(f"helm {arguments[0]}: {done.stdout}{done.stderr}")
        return done.stdout


def resource_key(kind: str, name: str) -> tuple[str, str]:
    return kind, re.sub(r"-[0-9a-f]{8}$", "", name) if kind in ("Job", "Pod") else name


def node_configs(resources, fullname):
    """The pods' configuration files by name."""
    volumes = resources["StatefulSet", fullname]["spec"]["template"]["spec"]["volumes"]
    files = resources["Secret", volumes[0]["secret"]["secretName"]]["data"]
    return {name: base64.b64decode(data).decode() for name, data in files.items()}


def same(what, found, wanted):
    if found != wanted:
        raise ValueError(f"{what}: {found!r}, not {wanted!r}")
