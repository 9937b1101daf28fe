"""Checks the license files of a release artifact, and that generating them fails if a text is missing."""

import argparse
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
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

    # Cargo's own view of the binary, which is independent of cargo-about's.
    options = ["--locked", "--package=rs-registry", f"--target={target}", "--edges=normal", "--prefix=none"]
    tree = output_of("cargo", "tree", *options)
    crates = {f"{name} {version}" for name, version in re.findall(r"^(\S+) v(\S+)(?! \(/)(?: |$)", tree, re.MULTILINE)}
    require(any(crate.startswith("openraft ") for crate in crates), "failed to parse the output of cargo tree")
    require(crates <= components.keys(), f"crates without a notice: {sorted(crates - components.keys())}")


def check_generation():
    toolchain_docs = Path(output_of("rustc", "--print", "sysroot").strip()) / "share/doc/rust"
    template = "Copyright (c) <year> <copyright holders>\n\nPermission is hereby granted"
    complete = "Copyright (c) 2020 Example\n\nPermission is hereby granted"

    def render(reported, files):
        with tempfile.TemporaryDirectory() as directory:
            for name, text in files.items():
                Path(directory, name).write_text(text)
            package = {"id": "example", "name": "example", "version": "1.0.0", "license": "MIT", "authors": []}
            package |= {"source": "registry", "manifest_path": f"{directory}/Cargo.toml"}
            licenses = [{"id": "MIT", "text": reported, "used_by": [{"crate": package}]}] if reported else []
            report = Path(directory, "report.json")
            report.write_text(json.dumps({"crates": [{"package": package}], "licenses": licenses}))
            command = [sys.executable, ROOT / "deploy/release/licenses/render.py", report, toolchain_docs]
            return subprocess.run(command, capture_output=True, text=True, check=False)

    result = render(complete, {"LICENSE": complete, "NOTICE": "Includes software from Acme"})
    require(result.returncode == 0, f"a complete crate was rejected: {result.stderr}")
    require("from Acme" in parse(result.stdout)["example 1.0.0"], "a NOTICE file was omitted")
    for reported, files, error in [
        (template, {}, "example 1.0.0: no text of MIT"),
        (template, {"LICENSE": template}, "example 1.0.0: LICENSE has a placeholder"),
        (template, {"LICENSE": "See the repository."}, "example 1.0.0: no text of MIT"),
        (template, {"LICENSE": ""}, "LICENSE is empty"),
        (None, {"LICENSE": complete}, "example 1.0.0: no license"),
    ]:
        result = render(reported, files)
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
