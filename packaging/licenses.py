#!/usr/bin/env python3
"""Prints the licences of the packaged programs' dependencies: each text once, below the names of the packages that use it.

    licenses.py TARGET MUSL      TARGET: the Rust target triple of the build; MUSL: the C library's copyright file
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
PROGRAMS = ("thalweg-server", "thalweg-cli", "thalweg-loadgen")
# Also those of the C sources that some crates bring along.
LICENSE = re.compile(r"(LICEN[SC]E|COPYING|COPYRIGHT|NOTICE|UNLICENSE)S?([-._][\w.-]+)?", re.IGNORECASE)
SOURCE = re.compile(r"\.(rs|c|h|py|sh|toml|json)$")


def linked(target: str) -> list[dict[str, Any]]:
    """The third-party packages whose code is in the programs; what only builds or tests them is not."""
    command = ["cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", target]
    told = json.loads(subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout)
    packages = {package["id"]: package for package in told["packages"]}
    needs = {
        node["id"]: [dep["pkg"] for dep in node["deps"] if any(kind["kind"] is None for kind in dep["dep_kinds"])]
        for node in told["resolve"]["nodes"]
    }
    waiting = [name for name, package in packages.items() if package["name"] in PROGRAMS]
    found: set[str] = set()
    while waiting:
        name = waiting.pop()
        if name not in found:
            found.add(name)
            waiting += needs[name]
    return sorted((packages[name] for name in found if packages[name]["source"]), key=lambda package: package["name"])


def main() -> int:
    if len(sys.argv) != 3:
        print((__doc__ or "").strip(), file=sys.stderr)
        return 2
    texts: dict[str, str] = {}
    users: defaultdict[str, list[str]] = defaultdict(list)

    def note(name: str, path: Path) -> None:
        text = path.read_text(encoding="utf-8", errors="replace").strip("\n")
        # Many copies differ in where their lines break.
        key = " ".join(text.split())
        texts.setdefault(key, text)
        if name not in users[key]:
            users[key].append(name)

    print("Thalweg's programs contain the packages below, under these licences. Thalweg's own is in LICENSE.\n")
    for package in linked(sys.argv[1]):
        name = f"{package['name']} {package['version']}"
        print(f"  {name}: {package['license'] or 'see below'}")
        for path in sorted(Path(package["manifest_path"]).parent.rglob("*")):
            if LICENSE.fullmatch(path.name) and path.is_file() and not SOURCE.search(path.name):
                note(name, path)
    print("  musl: MIT")
    note("musl", Path(sys.argv[2]))
    for key, text in texts.items():
        print(f"\n{'=' * 100}\n{', '.join(users[key])}\n{'=' * 100}\n\n{text}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
