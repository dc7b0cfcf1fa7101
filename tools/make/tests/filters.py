"""Fails for an ignored test that no stage runs, and for a test filter that matches nothing.

    cargo test --no-run --message-format=json ... | filters.py STAGE...

The filters come from a dry run of the stages, and the test binaries themselves apply them.
"""

import argparse
import json
import os
import re
import shlex
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import NamedTuple


class Binary(NamedTuple):
    package: str
    # `lib`, `bin`, or the name of an integration test.
    target: str
    path: str


def read_binaries():
    for message in map(json.loads, sys.stdin):
        if message.get("executable") and message["profile"]["test"]:
            manifest = tomllib.loads(Path(message["manifest_path"]).read_text())
            kind, name = message["target"]["kind"][0], message["target"]["name"]
            # Without libtest, there is neither #[ignore] nor --list.
            custom = [test["name"] for test in manifest.get("test", []) if test.get("harness") is False]
            if kind != "test" or name not in custom:
                yield Binary(manifest["package"]["name"], name if kind == "test" else kind, message["executable"])


def list_tests(binaries, *arguments):
    return {
        (binary, line.removesuffix(": test"))
        for binary in binaries
        for line in subprocess.check_output([binary.path, "--list", *arguments], text=True).splitlines()
        if line.endswith(": test")
    }


def check_stages(binaries, stages):
    # An option that is not listed here is an error, since it might change the selection.
    parser = argparse.ArgumentParser("cargo test")
    parser.add_argument("filters", nargs="*")
    parser.add_argument("--package", "-p", default="orc")
    parser.add_argument("--test", dest="target")
    parser.add_argument("--lib", dest="target", action="store_const", const="lib")
    for flag in ["workspace", "all-features", "locked", "release", "nocapture", "exact", "ignored", "include-ignored"]:
        parser.add_argument(f"--{flag}", action="store_true")

    environment = os.environ | {"MAKEFLAGS": ""}
    recipes = subprocess.check_output(["make", "--dry-run", "CARGO=cargo", *stages], env=environment, text=True)
    never_run = list_tests(binaries, "--ignored")
    for command in re.findall(r"^[^#\n]*\bcargo test ([^;|&\n]*)", recipes.replace("\\\n", ""), re.MULTILINE):
        options = parser.parse_intermixed_args([word for word in shlex.split(command) if word != "--"])
        selected = [
            binary
            for binary in binaries
            if (options.workspace or options.package == binary.package) and options.target in (None, binary.target)
        ]
        for text in options.filters or [""]:
            arguments = ["--exact", text] if options.exact else [text]
            tests = list_tests(selected, *arguments)
            if not options.include_ignored:
                ignored = list_tests(selected, "--ignored", *arguments)
                tests = ignored if options.ignored else tests - ignored
            if not tests:
                yield f"the filter '{text}' runs no test in `cargo test {command}`"
            never_run -= tests
    for binary, name in sorted(never_run):
        yield f"no stage runs the ignored test {name} of {binary.package}"


def check_unit_needs(binaries):
    for line in Path("tools/make/unit-needs.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            package, _, *prefixes = line.split()
            tests = list_tests(binary for binary in binaries if binary.package == package)
            for prefix in prefixes:
                if not any(name.startswith(prefix) for _, name in tests):
                    yield f"unit-needs.txt: no test of {package} starts with {prefix}"


def main():
    binaries = list(read_binaries())
    errors = [*check_stages(binaries, sys.argv[1:]), *check_unit_needs(binaries)]
    sys.exit("\n".join(f"error: {error}" for error in errors) or None)


main()
