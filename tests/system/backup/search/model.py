"""What a broker or a backup should hold, and the comparison with what a broker serves."""

from dataclasses import dataclass, field


class Violation(Exception):
    """A broken promise of the manual."""


@dataclass(frozen=True)
class Entry:
    """A record. No two records of a run have the same value."""

    offset: int
    key: bytes
    value: bytes


@dataclass
class Log:
    entries: list[Entry] = field(default_factory=list)
    end: int = 0


@dataclass
class Topic:
    logs: list[Log]
    is_compacted: bool
    message_bytes_max: int

    def values(self) -> set[bytes]:
        return {entry.value for log in self.logs for entry in log.entries}

    def superseded(self) -> set[bytes]:
        """The values that compaction may remove."""
        latest = {value for log in self.logs for value in {entry.key: entry.value for entry in log.entries}.values()}
        return self.values() - latest if self.is_compacted else set()


State = dict[str, Topic]


def values(state: State) -> set[bytes]:
    return {value for topic in state.values() for value in topic.values()}


def require(holds: object, violation: str) -> None:
    if not holds:
        raise Violation(violation)


def compare(what: str, served: State, expected: State, expired: set[bytes]) -> None:
    """`served` must be `expected`, without some of the values that are superseded or `expired`."""
    def shape(state: State) -> dict[str, tuple[list[int], bool, int]]:
        return {name: ([log.end for log in it.logs], it.is_compacted, it.message_bytes_max) for name, it in sorted(state.items())}

    require(shape(served) == shape(expected), f"{what} has the end offsets and settings {shape(served)}, not {shape(expected)}")
    for name, topic in expected.items():
        optional = expired | topic.superseded()
        for index, (found, log) in enumerate(zip(served[name].logs, topic.logs, strict=True)):
            extra = [entry.offset for entry in found.entries if entry not in log.entries]
            lacking = [entry.offset for entry in log.entries if entry not in found.entries and entry.value not in optional]
            require(not lacking, f"{name}-{index} of {what} lacks the offsets {lacking}")
            require(not extra, f"{name}-{index} of {what} has wrong records at the offsets {extra}")
