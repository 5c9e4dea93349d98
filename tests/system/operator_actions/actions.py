"""What operators do to the files of a stopped broker. Nothing is destroyed: what an action removes waits aside for its undo."""

import random
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from system.operator_actions.ledger import METADATA, OFFSETS, PARTITIONS

TOPIC_ID_FILE = "partition.metadata"
DERIVED = (
    "*/*index",
    "*/*.timeindex",
    "*/*.snapshot",
    "*/leader-epoch-checkpoint",
    "*-offset-checkpoint",
    ".kafka_cleanshutdown",
)
ESSENTIAL = (
    "thalweg-journal*",
    "thalweg-journal.*.d.*",
    "thalweg-checkpoint*",
    "thalweg-checkpoint.*",
    "thalweg*",
    "meta.properties",
    f"*/{TOPIC_ID_FILE}",
)


@dataclass
class Action:
    text: str
    # It takes nothing away, so the broker must serve everything.
    is_harmless: bool = False
    # Each path that was replaced or removed, and where its former content is.
    replaced: list[tuple[Path, Path]] = field(default_factory=list)

    def undo(self, replayed: set[str]) -> None:
        """`replayed`: partitions that the journal has completed, so that their original segments are now an older copy."""
        for path, aside in reversed(self.replaced):
            if partition_of(path) in replayed:
                continue
            if path.name == TOPIC_ID_FILE:
                if path.parent.name in replayed:
                    continue
                reinstate(path.parent)
            remove(path)
            if aside.exists():
                aside.rename(path)


def partition_of(path: Path) -> str:
    """The name of the partition, if `path` is its directory or one of its segments."""
    return (path.parent if path.suffix == ".log" else path).name


def reinstate(partition: Path) -> None:
    """Without its topic id, a directory becomes a stray under KRaft. An empty one is removed as an unfinished creation."""
    # A later action may have moved it to the other log directory.
    for stray in list(partition.parents[1].glob(f"*/{partition.name}.*-stray")):
        remove(partition)
        stray.rename(partition)
    partition.mkdir(exist_ok=True)


def remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def copy(source: Path, target: Path, how: str = "-a") -> None:
    subprocess.run(["cp", how, *["--sparse=always"] * (how != "-al"), source, target], check=True)


class Operator:
    def __init__(self, home: Path, disks: list[Path], choices: random.Random) -> None:
        self.home, self.disks, self.choices = home, disks, choices
        self.earlier, self.aside = home / "earlier", home / "aside"
        self.hard_linked: list[Path] = []
        self.was_clean = True
        self.count = 0

    def keep_copy(self) -> None:
        self.earlier.mkdir()
        for disk in self.disks:
            copy(disk, self.earlier / disk.name)

    def act(self) -> Action:
        """A random action that is possible on the files as they are."""
        actions: list[Callable[[], Action | None]] = [
            self.restore_partition,
            self.restore_partition,
            self.restore_disk,
            self.restore_files,
            self.remove_derived,
            self.remove_essential,
            self.remove_segment,
            self.rename_partition,
            self.rename_partition,
            self.rename_disk,
            self.link,
            self.hard_link,
            self.copy_over,
            self.move_partition,
        ]
        while not (action := self.choices.choice(actions)()):
            pass
        return action

    def name(self, path: Path) -> str:
        return str(path.relative_to(self.home))

    def spare_path(self) -> Path:
        self.aside.mkdir(exist_ok=True)
        self.count += 1
        return self.aside / str(self.count)

    def disk(self) -> Path | None:
        disk = self.choices.choice(self.disks)
        return disk if disk.exists() else None

    def partition(self) -> Path | None:
        name = self.choices.choice([*PARTITIONS, OFFSETS, METADATA])
        return next((disk / name for disk in self.disks if (disk / name).exists()), None)

    def segment(self) -> Path | None:
        partition, fraction = self.partition(), self.choices.random()
        segments = sorted(partition.glob("*.log")) if partition else []
        return segments[int(fraction * len(segments))] if segments else None

    def take_away(self, text: str, paths: list[Path], is_harmless: bool = False) -> Action | None:
        replaced = [(path, self.spare_path()) for path in paths]
        for path, aside in replaced:
            if path.exists():
                path.rename(aside)
        return Action(text, is_harmless, replaced) if paths else None

    def restore(self, text: str, paths: list[Path]) -> Action | None:
        paths = [path for path in paths if (self.earlier / self.name(path)).exists() and path.parent.exists()]
        action = self.take_away(f"restore {text}", paths)
        for path in paths:
            copy(self.earlier / self.name(path), path)
        return action

    def restore_partition(self) -> Action | None:
        return self.restore(self.name(partition), [partition]) if (partition := self.partition()) else None

    def restore_disk(self) -> Action | None:
        disks = self.choices.choice([self.disks, self.disks[:1], self.disks[1:]])
        return self.restore(" and ".join(map(self.name, disks)), disks)

    def restore_files(self) -> Action | None:
        disk = self.choices.choice(self.disks)
        pattern = self.choices.choice(["thalweg-checkpoint*", "thalweg-journal*", "*/*index", "*-checkpoint", "*/*.log"])
        paths = [self.home / path.relative_to(self.earlier) for path in sorted((self.earlier / disk.name).glob(pattern))]
        return self.restore(f"{disk.name}/{pattern}", paths)

    def remove(self, patterns: tuple[str, ...], is_harmless: bool) -> Action | None:
        disk, pattern = self.choices.choice(self.disks), self.choices.choice(patterns)
        return self.take_away(f"remove {disk.name}/{pattern}", sorted(disk.glob(pattern)), is_harmless)

    def remove_derived(self) -> Action | None:
        return self.remove(DERIVED, is_harmless=True)

    def remove_essential(self) -> Action | None:
        return self.remove(ESSENTIAL, is_harmless=False)

    def remove_segment(self) -> Action | None:
        return self.take_away(f"remove {self.name(segment)}", [segment]) if (segment := self.segment()) else None

    def rename_partition(self) -> Action | None:
        return self.take_away(f"rename {self.name(partition)} away", [partition]) if (partition := self.partition()) else None

    def rename_disk(self) -> Action | None:
        return self.take_away(f"rename {disk.name} away", [disk]) if (disk := self.disk()) else None

    def link(self) -> Action | None:
        if not (path := self.choices.choice([self.disk, self.partition, self.partition, self.segment])()):
            return None
        path.symlink_to(path.rename(self.spare_path()))
        return Action(f"move {self.name(path)} behind a link", is_harmless=True)

    def hard_link(self) -> Action | None:
        if not (disk := self.disk()):
            return None
        self.hard_linked.append(self.spare_path())
        copy(disk.resolve(), self.hard_linked[-1], "-al")
        return Action(f"copy {disk.name} with hard links", is_harmless=True)

    def copy_over(self) -> Action | None:
        """The copy has other inodes and file times."""
        if not (path := self.choices.choice([self.disk, self.partition])()):
            return None
        copy(path.rename(self.spare_path()), path, "-rL")
        return Action(f"replace {self.name(path)} with a copy", is_harmless=True)

    def move_partition(self) -> Action | None:
        partition = self.partition()
        if not partition or partition.name == METADATA or not all(disk.exists() for disk in self.disks):
            return None
        (other,) = (disk for disk in self.disks if disk != partition.parent)
        if (other / partition.name).exists():
            return None
        target = partition.rename(other / partition.name)
        return Action(f"move {self.name(partition)} to {other.name}", self.was_clean, [(partition, target)])
