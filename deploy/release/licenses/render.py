"""Prints the third-party license notices, from the JSON report of cargo-about and supplement.toml.

cargo-about lists the crates, chooses a license for each, and finds its text. Its report alone is not enough:

- If it finds no text, it substitutes a template without a copyright holder. Here that is an error, unless
  supplement.toml names the holder.
- It omits NOTICE files and the licenses of bundled code, such as jemalloc. Here every such file is included.

The output depends only on Cargo.lock, the toolchain and this directory.
"""

import argparse
import json
import re
import sys
import tomllib
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
LICENSE_PATH = re.compile(r"(^|/)(\.licenses/|((un)?licen[cs]e|copying|copyright|notice|authors)\b)", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".inl", ".pl", ".S"}
SOURCE_COPYRIGHT = re.compile(r"^[\s/*#;@]*((?:Portions )?Copyright (?:\(c\) )?\d{4}.*?)[\s*/]*$", re.MULTILINE)
# The copyright line of an SPDX template. The appendix of the Apache license uses square brackets, and is not one.
PLACEHOLDER = re.compile(r"^Copyright.*<(year|owner|copyright holders?)>.*$", re.IGNORECASE | re.MULTILINE)
HEADER = """\
Third-party licenses

rs-registry is licensed under the Apache License, Version 2.0. Its binaries contain the components below, although not
every platform uses all of them. The source code of each crate is available, unmodified, at its URL.
Each component refers by number to its license texts, which follow the list.
"""
RULE = "=" * 80


@dataclass
class Component:
    name: str
    notice: str
    # By file name or license ID.
    texts: dict[str, str]


def normalize(text: str) -> str:
    return " ".join(text.split())


def read_text(path: Path) -> str:
    text = path.read_text(encoding="utf-8")
    if not text.strip():
        raise SystemExit(f"license file {path} is empty")
    return text


def describe_crate(package: dict[str, Any], chosen: list[dict[str, Any]], supplement: dict[str, Any]) -> Component:
    """Raises LookupError if the text of one of the `chosen` licenses is missing."""
    name, version = package["name"], package["version"]
    root = Path(package["manifest_path"]).parent
    paths = sorted(path.relative_to(root).as_posix() for path in root.rglob("*") if path.is_file())
    sources = [path for path in paths if Path(path).suffix in SOURCE_SUFFIXES]
    texts = {path: read_text(root / path) for path in paths if LICENSE_PATH.search(path) and path not in sources}
    shipped = {normalize(text) for text in texts.values()}

    notice = [f"https://crates.io/crates/{name}/{version}", f"License: {package['license']}"]
    if package["authors"]:
        notice.append(f"Authors: {', '.join(package['authors'])}")
    if not chosen:
        raise LookupError(f"{name} {version}: no license")
    copyright_line = supplement["copyrights"].get(name)
    if copyright_line:
        notice.append(copyright_line)
    for license_id in sorted({entry["id"] for entry in chosen}):
        candidates = [entry["text"] for entry in chosen if entry["id"] == license_id]
        if any(normalize(text) in shipped for text in candidates):
            continue
        standard = candidates[0]
        # The Apache license is the same for every holder. cargo-about does not recognize copies without its appendix.
        is_apache = license_id == "Apache-2.0" and (shipped or copyright_line)
        if not is_apache and not (copyright_line and PLACEHOLDER.search(standard)):
            raise LookupError(f"{name} {version}: no text of {license_id}")
        texts[license_id] = standard
    if name in supplement["copyrights_in_sources"]:
        code = "\n".join((root / path).read_text("utf-8") for path in sources)
        notice += sorted(set(SOURCE_COPYRIGHT.findall(code)))
    for label, text in texts.items():
        if PLACEHOLDER.search(text):
            if not copyright_line:
                raise LookupError(f"{name} {version}: {label} has a placeholder for the copyright holder")
            texts[label] = PLACEHOLDER.sub(copyright_line, text)
    return Component(f"{name} {version}", "\n".join(notice), texts)


def describe_crates(report: dict[str, Any], supplement: dict[str, Any]) -> list[Component]:
    components, errors = [], []
    chosen = defaultdict(list)
    for entry in report["licenses"]:
        for user in entry["used_by"]:
            chosen[user["crate"]["id"]].append(entry)
    # Workspace crates have no source. They are ours, including the stub that replaces base2histogram.
    packages = [entry["package"] for entry in report["crates"] if entry["package"]["source"]]
    for package in sorted(packages, key=lambda package: (package["name"], package["version"])):
        try:
            components.append(describe_crate(package, chosen[package["id"]], supplement))
        except LookupError as error:
            errors.append(f"{error}: check its repository, and add its copyright line to {HERE / 'supplement.toml'}")
    if errors:
        raise SystemExit("\n".join(errors))
    return components


def describe_other(entry: dict[str, Any], toolchain_docs: Path) -> Component:
    texts = {name: read_text(toolchain_docs / f"licenses/{name}.txt") for name in entry.get("toolchain_licenses", [])}
    texts |= {name: read_text(HERE / name) for name in entry.get("files", [])}
    return Component(entry["name"], entry["notice"], texts)


def render(components: list[Component]) -> str:
    """Texts that differ only in white space are printed once."""
    numbers: dict[str, int] = {}
    entries, texts = [], []
    for component in components:
        lines = component.notice.splitlines()
        for label, text in component.texts.items():
            key = normalize(text)
            if key not in numbers:
                numbers[key] = len(numbers) + 1
                texts.append(f"{RULE}\nText {numbers[key]}\n{RULE}\n\n{text.rstrip()}\n")
            lines.append(f"Text {numbers[key]}: {label}")
        entries.append(component.name + "\n" + "".join(f"    {line}\n" for line in lines))
    return "\n".join([HEADER, *entries, *texts])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("report", type=Path, help="output of cargo about generate --format json")
    parser.add_argument("toolchain_docs", type=Path, help="share/doc/rust in the toolchain's sysroot")
    arguments = parser.parse_args()
    supplement = tomllib.loads(read_text(HERE / "supplement.toml"))
    components = [describe_other(entry, arguments.toolchain_docs) for entry in supplement["components"]]
    components += describe_crates(json.loads(arguments.report.read_bytes()), supplement)
    sys.stdout.buffer.write(render(components).encode())


if __name__ == "__main__":
    main()
