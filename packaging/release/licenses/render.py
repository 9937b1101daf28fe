"""Prints the third-party license notices, from Cargo's dependency graph and supplement.toml.

Every license, NOTICE and AUTHORS file of a crate is included, also those of bundled code such as jemalloc. The texts
must satisfy the crate's license expression: a missing text, or a template without a copyright holder, is an error
unless supplement.toml names the holder.

The output depends only on Cargo.lock, the toolchain and this directory.
"""

import argparse
import json
import re
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
LICENSE_PATH = re.compile(r"(^|/)(\.licenses/|((un)?licen[cs]e|copying|copyright|notice|authors)\b)", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".inl", ".pl", ".S"}
SOURCE_COPYRIGHT = re.compile(r"^[\s/*#;@]*((?:Portions )?Copyright (?:\(c\) )?\d{4}.*?)[\s*/]*$", re.MULTILINE)
# The copyright line of an SPDX template. The appendix of the Apache license uses square brackets, and is not one.
PLACEHOLDER = re.compile(r"^Copyright.*<(year|owner|copyright holders?)>.*$", re.IGNORECASE | re.MULTILINE)
# Phrases that identify the full text of each license, in order of preference. deny.toml decides which are allowed.
LICENSE_PHRASES = {
    "Apache-2.0": ["Version 2.0, January 2004", "Grant of Patent License", "accepting any such warranty"],
    "MIT": ["Permission is hereby granted, free of charge", "substantial portions", "DEALINGS IN THE SOFTWARE"],
    "BSD-3-Clause": ["Redistributions in binary form", "endorse or promote", "POSSIBILITY OF SUCH DAMAGE"],
    "BSL-1.0": ["Boost Software License - Version 1.0", "machine-executable object code", "DEALINGS IN THE SOFTWARE"],
    "ISC": ["with or without fee is hereby granted, provided that", "PERFORMANCE OF THIS SOFTWARE"],
    "MPL-2.0": ["Mozilla Public License Version 2.0", "Exhibit B - "],
    "Unicode-3.0": ["UNICODE LICENSE V3", "prior written authorization"],
    "Zlib": ["Altered source versions must be plainly marked", "may not be removed or altered"],
}
HEADER = """\
Third-party licenses

rs-registry is licensed under the Apache License, Version 2.0. Its binaries contain the components below, although not
every platform uses all of them. The source code of each crate is available, unmodified, at its URL.
Each component refers by number to its license texts, which follow the list.
"""
RULE = "=" * 80
SUPPLEMENT_HINT = f"check its repository, and add its copyright line to {HERE / 'supplement.toml'}"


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


def parse_expression(expression: str) -> list[set[str]]:
    """Returns the alternative sets of licenses that satisfy an SPDX expression. Raises LookupError if it is invalid."""
    # Older crates write "/" for OR. A license with an exception is one token.
    tokens = re.findall(r"[()]|[^\s()]+(?: WITH [^\s()]+)?", expression.replace("/", " OR "))
    invalid = LookupError(f'invalid license expression "{expression}"')

    def consume(token: str) -> bool:
        if tokens[:1] != [token]:
            return False
        del tokens[0]
        return True

    def parse_or() -> list[set[str]]:
        left = parse_and()
        return left + parse_or() if consume("OR") else left

    def parse_and() -> list[set[str]]:
        left = parse_operand()
        if not consume("AND"):
            return left
        return [first | second for second in parse_and() for first in left]

    def parse_operand() -> list[set[str]]:
        if consume("("):
            inner = parse_or()
            if not consume(")"):
                raise invalid
            return inner
        if not tokens:
            raise invalid
        return [{tokens.pop(0).removesuffix("+")}]

    alternatives = parse_or()
    if tokens:
        raise invalid
    return alternatives


def choose_licenses(expression: str | None) -> set[str]:
    if not expression:
        raise LookupError("no license in its manifest")
    supported = [licenses for licenses in parse_expression(expression) if licenses <= LICENSE_PHRASES.keys()]
    if not supported:
        raise LookupError(f'unknown license "{expression}": add it to LICENSE_PHRASES in {__file__}')
    preference = list(LICENSE_PHRASES)
    return min(supported, key=lambda licenses: sorted(map(preference.index, licenses)))


def contains_license(text: str, license_id: str) -> bool:
    # Some license files are formatted as source comments.
    prose = normalize(re.sub(r"^//", "", text, flags=re.MULTILINE))
    return all(phrase in prose for phrase in LICENSE_PHRASES[license_id])


def describe_crate(package: dict[str, Any], supplement: dict[str, Any], toolchain_docs: Path) -> Component:
    """Raises LookupError if a required license text is missing."""
    name, version = package["name"], package["version"]
    root = Path(package["manifest_path"]).parent
    paths = sorted(path.relative_to(root).as_posix() for path in root.rglob("*") if path.is_file())
    sources = [path for path in paths if Path(path).suffix in SOURCE_SUFFIXES]
    texts = {path: read_text(root / path) for path in paths if LICENSE_PATH.search(path) and path not in sources}
    # Files in subdirectories usually cover bundled code, so they cannot stand in for the crate's own license.
    own_texts = [text for path, text in texts.items() if "/" not in path]

    notice = [f"https://crates.io/crates/{name}/{version}", f"License: {package['license']}"]
    if package["authors"]:
        notice.append(f"Authors: {', '.join(package['authors'])}")
    copyright_line = supplement["copyrights"].get(name)
    if copyright_line:
        notice.append(copyright_line)
    for license_id in sorted(choose_licenses(package["license"])):
        if any(contains_license(text, license_id) for text in own_texts):
            continue
        template = toolchain_docs / f"licenses/{license_id}.txt"
        if not template.exists():
            raise LookupError(f"no text of {license_id}, and the toolchain has no template for it")
        standard = read_text(template)
        # The Apache license is the same for every holder.
        is_apache = license_id == "Apache-2.0" and (texts or copyright_line)
        if not is_apache and not (copyright_line and PLACEHOLDER.search(standard)):
            raise LookupError(f"no text of {license_id}: {SUPPLEMENT_HINT}")
        texts[license_id] = standard
    if name in supplement["copyrights_in_sources"]:
        code = "\n".join((root / path).read_text("utf-8") for path in sources)
        notice += sorted(set(SOURCE_COPYRIGHT.findall(code)))
    for label, text in texts.items():
        if PLACEHOLDER.search(text):
            if not copyright_line:
                raise LookupError(f"{label} has a placeholder for the copyright holder: {SUPPLEMENT_HINT}")
            texts[label] = PLACEHOLDER.sub(copyright_line, text)
    return Component(f"{name} {version}", "\n".join(notice), texts)


def select_packages(metadata: dict[str, Any], tree: str) -> list[dict[str, Any]]:
    """Returns the third-party packages in `tree`. The graph in `metadata` also has features that only tests enable."""
    listed = {" ".join(line.split()[:2]) for line in tree.splitlines() if line}
    packages = [package for package in metadata["packages"] if tree_label(package) in listed]
    unknown = listed - {tree_label(package) for package in packages}
    if unknown or not packages:
        raise SystemExit(f"the output of cargo tree does not match cargo metadata: {sorted(unknown)}")
    # Workspace crates have no source. They are ours.
    return [package for package in packages if package["source"]]


def tree_label(package: dict[str, Any]) -> str:
    return f"{package['name']} v{package['version']}"


def describe_crates(
    packages: list[dict[str, Any]], supplement: dict[str, Any], toolchain_docs: Path
) -> list[Component]:
    components, errors = [], []
    for package in sorted(packages, key=lambda package: (package["name"], package["version"])):
        try:
            components.append(describe_crate(package, supplement, toolchain_docs))
        except LookupError as error:
            errors.append(f"{package['name']} {package['version']}: {error}")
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
    parser.add_argument("metadata", type=Path, help="output of cargo metadata")
    parser.add_argument("tree", type=Path, help="output of cargo tree --prefix none")
    parser.add_argument("toolchain_docs", type=Path, help="share/doc/rust in the toolchain's sysroot")
    arguments = parser.parse_args()
    supplement = tomllib.loads(read_text(HERE / "supplement.toml"))
    components = [describe_other(entry, arguments.toolchain_docs) for entry in supplement["components"]]
    packages = select_packages(json.loads(arguments.metadata.read_bytes()), arguments.tree.read_text("utf-8"))
    components += describe_crates(packages, supplement, arguments.toolchain_docs)
    sys.stdout.buffer.write(render(components).encode())


if __name__ == "__main__":
    main()
