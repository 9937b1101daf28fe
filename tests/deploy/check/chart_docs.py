"""Renders every Helm command and values example in the docs, and validates the resulting node configuration.

Usage: chart_docs.py HELM RS_REGISTRY
"""

import json
import pathlib
import re
import shlex
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

from chart_rules import INSECURE, NAME, config_errors
from rendering import Chart, node_configs, same

ROOT = pathlib.Path(__file__).parents[3]
CHART = ROOT / "deploy" / "helm" / "rs-registry"
CODE_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```", re.MULTILINE | re.DOTALL)
# Flags that do not affect rendering, and that `helm template` may reject.
IGNORED_FLAGS = {"--install", "--reuse-values", "--reset-then-reuse-values"}


def commands(page: str) -> Iterator[list[str]]:
    """Yields the arguments of each `helm install` or `helm upgrade` command, in a code block or inline."""
    for arguments in re.findall(r"\bhelm (?:install|upgrade) ([^`\n]+)", page.replace("\\\n", " ")):
        yield shlex.split(arguments.removesuffix("&&"), comments=True)


def values_examples(page: str, chart_keys: set[str]) -> Iterator[str]:
    """Yields each YAML block, and each inline `a.b: value`, that has one of the chart's top-level keys."""
    for language, block in CODE_BLOCK.findall(page):
        if language == "yaml" and chart_keys & set(re.findall(r"^(\w+):", block, re.MULTILINE)):
            yield block
    for path, value in re.findall(r"`([\w.]+): ([^`]+)`", CODE_BLOCK.sub("", page)):
        keys = path.split(".")
        if keys[0] in chart_keys:
            yield "".join(f"{{{key}: " for key in keys) + value + "}" * len(keys)


def check_configs(rs_registry: str, resources: Any) -> None:
    for name, config in node_configs(resources, NAME).items():
        same(f"errors in {name}", config_errors(rs_registry, config), "")


def check_command(helm: str, rs_registry: str, arguments: list[str]) -> Any:
    _release, chart, *flags = (argument for argument in arguments if argument not in IGNORED_FLAGS)
    # A chart reference that is not a path in this repository is the published chart.
    path = CHART if chart.startswith("oci://") else ROOT / chart
    reuses_values = any(argument.endswith("reuse-values") for argument in arguments)
    resources = Chart(helm, path).render(INSECURE if reuses_values and path == CHART else {}, *flags)
    if path == CHART:
        check_configs(rs_registry, resources)
    return resources


def check_example(helm: str, rs_registry: str, example: str) -> None:
    with tempfile.NamedTemporaryFile("w", suffix=".yaml", encoding="utf-8") as file:
        file.write(example)
        file.flush()
        check_configs(rs_registry, Chart(helm, CHART).render(INSECURE, "--values", file.name))


def fits_one_machine(resources: Any) -> bool:
    return ("StatefulSet", NAME) in resources and "requiredDuringScheduling" not in str(resources["StatefulSet", NAME])


def main(helm: str, rs_registry: str) -> None:
    chart_keys = set(json.loads((CHART / "values.schema.json").read_text(encoding="utf-8"))["properties"])
    rendered_commands = []
    example_count = 0
    for path in [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]:
        page = path.read_text(encoding="utf-8")
        try:
            versions = re.findall(r"(?:rs-registry:|image\.tag=|helm .*--version[= ])v?\d+\.\d+\.\d+", page)
            same("versions that belong only in Chart.yaml", versions, [])
            rendered_commands += [check_command(helm, rs_registry, arguments) for arguments in commands(page)]
            for example in values_examples(page, chart_keys):
                check_example(helm, rs_registry, example)
                example_count += 1
        except ValueError as error:
            raise ValueError(f"{path.name}: {error}") from error
    if example_count == 0:
        raise ValueError("found no values examples in the docs")
    if not any(map(fits_one_machine, rendered_commands)):
        raise ValueError("no documented command installs the chart on a single machine")
    print(f"rendered {len(rendered_commands)} commands and {example_count} values examples")


if __name__ == "__main__":
    main(*sys.argv[1:])
