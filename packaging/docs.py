#!/usr/bin/env python3
"""Copies the user documentation into a package, and adapts its commands and links to the package's layout.

    docs.py FOLDER BIN      writes FOLDER/docs; FOLDER/config and other link targets must already exist

BIN is the prefix of programs and scripts: bin/, or empty if they are in PATH. A link to a file that the package does not
contain, such as a source file, becomes plain text.
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
NAME = r"(?:kafka|zookeeper)-[\w-]+\.sh|thalweg(?:-server|-loadgen)?"
COMMAND = re.compile(rf"(?<![\w/])(?:scripts|target/release)/({NAME})(?![\w/])")
LINK = re.compile(r"(?<!!)\[([^\]]*)\]\(([^)\s]+)\)")


def packaged(text: str, before: str, folder: Path, names: set[str]) -> str:
    """The page `text`, which will be in `folder`, beside pages of these names."""

    def link(match: re.Match[str]) -> str:
        target = match[2].partition("#")[0]
        there = not target or ":" in target or target in names or (folder / target).exists()
        return match[0] if there else match[1]

    return LINK.sub(link, COMMAND.sub(rf"{before}\1", text))


def main() -> int:
    if len(sys.argv) != 3:
        print((__doc__ or "").strip(), file=sys.stderr)
        return 2
    folder = Path(sys.argv[1]) / "docs"
    folder.mkdir()
    pages = sorted((ROOT / "docs").glob("*.md"))
    names = {page.name for page in pages}
    for page in pages:
        (folder / page.name).write_text(packaged(page.read_text(encoding="utf-8"), sys.argv[2], folder, names), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
