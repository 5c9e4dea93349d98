"""Consumer groups. Each has one member: a kcat process that joins, sends heartbeats, fetches and commits."""

import contextlib
import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from system.harness import broker, wire
from system.harness.broker import HarnessError

from .servers import wait_for
from .testbed import Subject

# A member learns that it is at the end of a partition from an empty fetch, so the fetch wait delays each measurement.
SETTINGS = ("auto.offset.reset=latest", "auto.commit.interval.ms=1000", "heartbeat.interval.ms=1000", "fetch.wait.max.ms=100")
DEADLINE_S = 30


def lacks() -> str:
    return "" if shutil.which("kcat") else "needs kcat"


@dataclass(frozen=True)
class Member:
    group: str
    process: subprocess.Popen[bytes]
    log: Path

    def is_at_end(self, partitions: int) -> bool:
        """Whether it has joined, and has fetched from all partitions."""
        if self.process.poll() is not None:
            raise HarnessError(f"kcat ended with code {self.process.returncode}: {broker.last_line(self.log)}")
        output = self.log.read_text(encoding="utf-8", errors="replace")
        return len(set(re.findall(r"Reached end of topic \S+ \[(\d+)\]", output))) == partitions


@contextlib.contextmanager
def started(subject: Subject) -> Iterator[Member]:
    """The member of a new group. It discards the records."""
    group = f"group{next(subject.bed.numbers)}"
    log = subject.bed.work / f"{group}.out"
    settings = [word for setting in SETTINGS for word in ("-X", setting)]
    command = ["kcat", "-b", subject.server.bootstrap, "-f", "", *settings, "-G", group, subject.topics[0]]
    process = broker.spawn(command, log, subject.load_cpus)
    try:
        yield Member(group, process, log)
    finally:
        process.kill()
        process.wait()
        log.unlink()


def await_end(members: list[Member], partitions: int) -> None:
    """After this, the offsets topic exists and the first rebalance is over."""
    for member in members:
        if not wait_for(partial(member.is_at_end, partitions), DEADLINE_S):
            raise HarnessError(f"{member.group} does not consume after {DEADLINE_S} s: {broker.last_line(member.log)}")


def leave(members: list[Member]) -> None:
    """They stop consuming at once, commit their positions and leave their groups."""
    for member in members:
        member.process.terminate()
    if not wait_for(lambda: all(member.process.poll() is not None for member in members), DEADLINE_S):
        raise HarnessError(f"kcat has not left its group after {DEADLINE_S} s")


def committed_share(connection: wire.Connection, group: str, topic: str, first: list[int], last: list[int]) -> float:
    """Of the records between the offsets `first` and `last`, which are by partition."""
    records = 0
    for partition, start in enumerate(first):
        error, offset = wire.committed_offset(connection, group, topic, partition)
        if error:
            raise HarnessError(f"OffsetFetch for {group} failed with error {error}")
        records += max(offset - start, 0)
    if not records:
        raise HarnessError(f"{group} has committed no offset")
    return records / (sum(last) - sum(first))
