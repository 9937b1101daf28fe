"""Checks the license files of a release artifact, and that generating them fails if a text is missing."""

import argparse
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
# A phrase from the body of each license that deny.toml allows.
LICENSE_TERMS = [
    "END OF TERMS AND CONDITIONS",
    "Permission is hereby granted, free of charge",
    "Redistribution and use in source and binary forms",
    "with or without fee is hereby granted",
    "Mozilla Public License Version 2.0",
    "Altered source versions must be plainly marked",
    "UNICODE LICENSE V3",
]
# Notices that the top-level license file of a crate does not provide.
EXPECTED = {
    "Rust standard library": ["The Rust Project Developers", "UNICODE LICENSE V3"],
    "LLVM compiler-rt and libunwind": ["LLVM Exceptions to the Apache 2.0 License"],
    "musl": ["Rich Felker", "Permission is hereby granted"],
    "Envoy xDS API": ["Envoy Project Authors"],
    "Google APIs": ["Google LLC", "END OF TERMS AND CONDITIONS"],
    "Protocol Buffers well-known types": ["2008 Google Inc.", "Redistributions in binary form"],
    "tikv-jemalloc-sys": ["Jason Evans", "Redistributions in binary form"],
    "openraft": ["Databend Authors", "END OF TERMS AND CONDITIONS"],
    "ring": ["Brian Smith", "the fiat-crypto authors", "The OpenSSL Project Authors", "The BoringSSL Authors"],
    "granit-parser": ["Chen Yuheng", "Permission is hereby granted"],
    "governor": ["Andreas Fuchs Permission is hereby granted"],
}


def require(condition, message):
    if not condition:
        raise SystemExit(f"licenses: {message}")


def output_of(*command):
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def parse(notices):
    """Maps each component to its entry and the texts that it refers to, with normalized white space."""
    listing, *rest = re.split(r"^={80}\nText (\d+)\n={80}$", notices, flags=re.MULTILINE)
    texts = dict(zip(rest[::2], rest[1::2], strict=True))
    components = {}
    for name, entry in re.findall(r"^(\S.*)\n((?:    .*\n)+)", listing, re.MULTILINE):
        referenced = [texts[number] for number in re.findall(r"^    Text (\d+):", entry, re.MULTILINE)]
        components[name] = " ".join(" ".join([entry, *referenced]).split())
    return components


def check_directory(directory, target):
    for name in ["LICENSE", "THIRD-PARTY-LICENSES", "COPYRIGHT-rust-std.html"]:
        require((directory / name).is_file(), f"{directory} has no {name}")
        require((directory / name).stat().st_mode & 0o777 == 0o644, f"{directory / name} does not have mode 644")
    require((directory / "LICENSE").read_bytes() == (ROOT / "LICENSE").read_bytes(), "LICENSE is not the project's")
    require(b"gimli" in (directory / "COPYRIGHT-rust-std.html").read_bytes(), "the dependencies of std are missing")

    notices = (directory / "THIRD-PARTY-LICENSES").read_text("utf-8")
    require(not re.search(r"<(year|owner|copyright holders?)>", notices, re.IGNORECASE), "found a placeholder")
    require("/registry/src/" not in notices and str(ROOT) not in notices, "found a path of this machine")
    components = parse(notices)
    for name, text in components.items():
        require(any(terms in text for terms in LICENSE_TERMS), f"{name} has no full license text")
    for name, phrases in EXPECTED.items():
        text = " ".join(text for key, text in components.items() if key == name or key.startswith(f"{name} "))
        for phrase in phrases:
            require(phrase in text, f'the notices of {name} lack "{phrase}"')

    # Resolved for this artifact's target alone, in case licenses.sh omits it.
    options = ["--locked", "--package=rs-registry", f"--target={target}", "--edges=normal", "--prefix=none"]
    tree = output_of("cargo", "tree", *options)
    crates = {f"{name} {version}" for name, version in re.findall(r"^(\S+) v(\S+)(?! \(/)(?: |$)", tree, re.MULTILINE)}
    require(any(crate.startswith("openraft ") for crate in crates), "failed to parse the output of cargo tree")
    require(crates <= components.keys(), f"crates without a notice: {sorted(crates - components.keys())}")


def check_generation():
    toolchain_docs = Path(output_of("rustc", "--print", "sysroot").strip()) / "share/doc/rust"
    template = (toolchain_docs / "licenses/MIT.txt").read_text("utf-8")
    complete = template.replace("<year> <copyright holders>", "2020 Example")

    def render(expression, files, tree="example v1.0.0 (*)"):
        with tempfile.TemporaryDirectory() as directory:
            for name, text in files.items():
                Path(directory, name).parent.mkdir(exist_ok=True)
                Path(directory, name).write_text(text)
            package = {"name": "example", "version": "1.0.0", "license": expression, "authors": []}
            package |= {"source": "registry", "manifest_path": f"{directory}/Cargo.toml"}
            Path(directory, "metadata").write_text(json.dumps({"packages": [package]}))
            Path(directory, "tree").write_text(tree)
            script = ROOT / "packaging/release/licenses/render.py"
            command = [sys.executable, script, "metadata", "tree", toolchain_docs]
            return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)

    for expression, phrase in [
        ("MIT", "from Acme"),
        ("MIT/Apache-2.0", "END OF TERMS AND CONDITIONS"),
        ("MIT OR Zlib AND ISC", "2020 Example"),
    ]:
        result = render(expression, {"LICENSE": complete, "NOTICE": "Includes software from Acme"})
        require(result.returncode == 0, f"a complete crate was rejected: {result.stderr}")
        require(phrase in parse(result.stdout)["example 1.0.0"], f'the notices for {expression} lack "{phrase}"')
    for tree in ["", "example v1.0.0\nother v1.0.0"]:
        require("does not match" in render("MIT", {"LICENSE": complete}, tree).stderr, f"accepted the tree {tree!r}")
    for expression, files, error in [
        ("MIT", {}, "example 1.0.0: no text of MIT"),
        ("MIT", {"LICENSE": template}, "example 1.0.0: LICENSE has a placeholder"),
        ("MIT", {"LICENSE": "See the repository."}, "example 1.0.0: no text of MIT"),
        ("MIT", {"LICENSE": complete[:600]}, "no text of MIT"),
        ("MIT", {"vendor/LICENSE": complete}, "no text of MIT"),
        ("MIT", {"LICENSE": ""}, "LICENSE is empty"),
        ("Apache-2.0", {}, "no text of Apache-2.0"),
        ("(MIT OR Zlib) AND BSD-3-Clause", {"LICENSE": complete}, "no text of BSD-3-Clause"),
        ("MIT AND GPL-3.0-only", {"LICENSE": complete}, "unknown license"),
        ("Apache-2.0 WITH LLVM-exception", {"LICENSE": complete}, "unknown license"),
        ("MIT and ISC", {"LICENSE": complete}, "invalid license expression"),
        (None, {"LICENSE": complete}, "example 1.0.0: no license"),
    ]:
        result = render(expression, files)
        require(result.returncode != 0 and error in result.stderr, f'expected "{error}" for {files}: {result.stderr}')


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("target", help="the target triple of the artifact's binary")
    parser.add_argument("directory", type=Path, help="the artifact's share/doc/rs-registry")
    arguments = parser.parse_args()
    check_directory(arguments.directory, arguments.target)
    check_generation()
    print(f"licenses: passed for {arguments.target}")


if __name__ == "__main__":
    main()
