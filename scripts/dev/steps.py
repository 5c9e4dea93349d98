"""Reads the check's steps from steps.toml, and keeps the record of the slow steps that have passed.

slow-steps.passed has, for each slow step, the hash of the files that it covered when it last passed. The file is committed,
so that a clean clone knows it too. The hash is that of the working tree, without ignored files.
"""

import hashlib
import os
import subprocess
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TABLE = "scripts/dev/steps.toml"
RECORD = "scripts/dev/slow-steps.passed"
SIZES = ("plain", "ci", "full")


@dataclass
class Step:
    """An entry of the table, whose header explains the fields."""

    name: str
    run: str
    limit: int | list[int]
    size: str = "ci"
    needs: str = ""
    lane: str = ""
    nice: bool = False
    says: str = ""
    shows: str = ""
    covers: str = ""
    share: int = 0


class Checkout:
    def __init__(self, root: Path) -> None:
        self.root = root
        table = tomllib.loads((root / TABLE).read_text())
        self.groups: dict[str, list[str]] = {f"@{name}": text.split() for name, text in table.pop("groups").items()}
        self.steps = {name: Step(name, **entry) for name, entry in table.items()}
        self.slow = [step.name for step in self.steps.values() if step.covers]

    def git(self, *words: str) -> str:
        return subprocess.check_output(["git", *words], cwd=self.root, text=True)

    def patterns(self, name: str) -> list[str]:
        return [it for word in ["@every-slow-step", *self.steps[name].covers.split()] for it in self.groups.get(word, [word])]

    def files(self, patterns: Sequence[str]) -> list[str]:
        listed = self.git("ls-files", "-zco", "--exclude-standard", "--", *(f":(glob){pattern}" for pattern in patterns))
        return sorted({file for file in listed.split("\0") if file and os.path.lexists(self.root / file)})

    def hash(self, name: str) -> str:
        """Covers what git stores of each file: its name, its content or link target, and whether it is executable."""
        total = hashlib.sha256()
        for file in self.files(self.patterns(name)):
            path = self.root / file
            content = bytes(path.readlink()) if path.is_symlink() else path.read_bytes()
            total.update(f"{file}\0{path.lstat().st_mode & 0o100}\0{len(content)}\0".encode() + content)
        return total.hexdigest()[:20]

    def passed(self) -> dict[str, str]:
        """Ignores other lines, such as the markers of a merge conflict."""
        path = self.root / RECORD
        rows = (line.split() for line in (path.read_text() if path.exists() else "").splitlines())
        return {row[0]: row[1] for row in rows if len(row) == 2 and row[0] in self.slow}

    def store(self, passed: dict[str, str]) -> str:
        if passed == self.passed():
            return ""
        (self.root / RECORD).write_text("".join(f"{name} {value}\n" for name, value in sorted(passed.items())))
        return f"{RECORD} is updated; commit it with your change"

    def record(self, name: str, hash_at_start: str) -> str:
        if self.hash(name) != hash_at_start:
            return "not recorded: the files that it covers changed during the check"
        return self.store(self.passed() | {name: hash_at_start})

    def forget(self, name: str) -> str:
        return self.store({other: value for other, value in self.passed().items() if other != name})

    def share(self) -> list[str]:
        """The slow steps that CI runs for this commit in any case, because the paths that a step covers can miss a cause."""
        shares = sorted({self.steps[name].share for name in self.slow})
        selected = shares[int(self.git("rev-parse", "HEAD"), 16) % len(shares)]
        return [name for name in self.slow if self.steps[name].share == selected]
