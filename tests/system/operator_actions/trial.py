"""One round: a history of writes and stops, operator actions, and the four requirements on what follows."""

import random
from collections.abc import Iterable
from pathlib import Path

from system.harness.broker import HarnessError, events
from system.operator_actions.actions import TOPIC_ID_FILE, Action, Operator, partition_of, remove
from system.operator_actions.installation import Installation
from system.operator_actions.ledger import METADATA, OFFSETS, PARTITIONS, Ledger, Write, tokens_in

# How long a cluster member may take to lead a partition, if it may also refuse to.
ELECTION_TIMEOUT_S = 10
# Each says that records of the journal are not served.
JOURNAL_EVENTS = ("event=journal_held", "event=journal_missing", "event=partition_conflict", "event=journal_discarded")
# Each says that acknowledged offsets may be assigned again.
REUSE_EVENTS = (
    "event=offsets_reused",
    "event=journal_missing",
    "event=journal_discarded",
    "event=partition_conflict",
    "event=partition_missing",
)


def require(number: int, what: str, violations: Iterable[Write]) -> None:
    if found := sorted(violations, key=lambda write: (write.partition, write.offset or 0)):
        raise HarnessError(
            f"requirement {number}: {what}: {', '.join(map(str, found[:4]))}" + f" ({len(found)} in all)" * (len(found) > 4)
        )


def changed_by(actions: list[Action]) -> list[Path]:
    return [path for action in actions for path, _ in action.replaced]


class Trial:
    def __init__(self, home: Path, mode: str, seed: int, with_kafka: bool) -> None:
        self.choices, self.with_kafka = random.Random(seed), with_kafka
        self.installation = Installation(home, mode, self.choices)
        self.broker = self.installation.broker
        self.ledger = Ledger(self.broker.address)
        self.operator = Operator(home, self.broker.disks, self.choices)
        self.is_standalone = mode == "standalone"
        self.partitions = [*PARTITIONS, OFFSETS, *[METADATA] * self.is_standalone]
        self.story: list[str] = []
        self.served: set[Write] = set()
        # Whether the start after the actions has succeeded.
        self.has_started = False
        # The writes of a killed Kafka that its recovery points do not cover.
        self.unsynced: set[Write] = set()

    def run(self) -> None:
        self.installation.set_up()
        self.ledger.create_topics(self.installation.mode == "kraft")
        self.write_and_stop()
        self.operator.keep_copy()
        self.story.append("copy")
        self.installation.start()
        self.write_and_stop()
        # With durability=memory, a killed broker loses what it has not written yet.
        stored = self.in_any_file()
        require(
            1, "missing after a stop", (it for it in set(self.ledger.writes) - stored if not it.partition.startswith("memory"))
        )
        self.ledger.writes = [write for write in self.ledger.writes if write in stored]
        journaled = stored - self.in_segments()
        if self.with_kafka:
            self.run_kafka()
        actions = [self.operator.act() for _ in range(self.choices.choice([0, 0, 1] if self.with_kafka else [1, 1, 2]))]
        self.story += [action.text for action in actions]
        self.forget_overwritten(actions, journaled)
        if self.unsynced:
            self.forget_removed_unsynced()
        self.check_start(actions, journaled)

    def forget_overwritten(self, actions: list[Action], journaled: set[Write]) -> None:
        """A journal file that an earlier copy has replaced leaves no evidence of the records that only it had.

        docs/internals/format.md states that in "Undetected changes". All requirements still apply to the other records.
        """
        replaced = [pair for action in actions for pair in action.replaced]
        tokens = tokens_in(aside for path, aside in replaced if path.name.startswith("thalweg-journal") and path.exists())
        lost = {write for write in journaled - self.in_any_file() if write.token in tokens}
        self.ledger.writes = [write for write in self.ledger.writes if write not in lost]

    def forget_removed_unsynced(self) -> None:
        """No checkpoint knows of these records, so docs/internals/format.md lists their removal in "Undetected changes"."""
        removed = self.unsynced - self.in_any_file()
        self.ledger.writes = [write for write in self.ledger.writes if write not in removed]

    def write_and_stop(self) -> None:
        for _ in range(self.choices.randint(1, 3)):
            for partition in PARTITIONS:
                if not self.ledger.produce(partition, padding=self.choices.choice([10, 700, 6000])):
                    raise HarnessError(f"{self.broker.name} takes no record for {partition}, see {self.broker.log}")
        self.ledger.commit_offset()
        if self.is_standalone and self.broker.kind == "thalweg":
            self.ledger.create_topic()
        self.stop()
        self.installation.verify()

    def stop(self) -> None:
        is_clean = self.choices.random() < 0.4
        self.operator.was_clean = is_clean
        self.story.append(("stop" if is_clean else "kill") + " Kafka" * (self.broker.kind == "kafka"))
        if is_clean:
            self.broker.stop()
        else:
            self.broker.kill()

    def run_kafka(self) -> None:
        was_clean, earlier = self.operator.was_clean, set(self.ledger.writes)
        self.installation.start_kafka()
        self.write_and_stop()
        if not self.operator.was_clean:
            points = self.installation.recovery_points()
            written = self.in_any_file() - earlier
            self.unsynced = {it for it in written if it.offset is not None and it.offset >= points.get(it.partition, 0)}
        self.installation.leave_kafka()
        self.operator.was_clean = was_clean

    def found_in(self, *patterns: str) -> set[Write]:
        tokens = tokens_in(file for disk in self.broker.disks for pattern in patterns for file in disk.glob(pattern))
        return {write for write in self.ledger.writes if write.token in tokens}

    def in_segments(self) -> set[Write]:
        return self.found_in(*(f"{partition}/*.log" for partition in self.partitions))

    def in_strays(self, actions: list[Action]) -> set[Write]:
        """Under KRaft, an empty log replaces one whose topic id an action has removed, as in Kafka. A warning must say so."""
        if self.installation.mode != "kraft":
            return set()
        names = {path.parent.name for path in changed_by(actions) if path.name == TOPIC_ID_FILE}
        warnings = "".join(line for line in events(self.broker.logged(), "event=stray_log") if "it has no topic id" in line)
        return self.found_in(*(f"{name}.*-stray/*.log" for name in names if f"/{name}." in warnings))

    def in_any_file(self) -> set[Write]:
        """Checkpoints are left out: they have the names of topics, but no batches."""
        return self.found_in("*/*.log*", "*/*/*.log*", "thalweg-journal*", "thalweg-rest*", "thalweg-held*")

    def check_start(self, actions: list[Action], journaled: set[Write]) -> None:
        """`journaled`: the writes that no segment had at Thalweg's last stop. A journal's other batches are obsolete."""
        in_segments = self.in_segments()
        held = in_segments | journaled & self.in_any_file()
        is_harmless = all(action.is_harmless for action in actions) and (self.operator.was_clean or not self.with_kafka)
        backups = [file for backup in self.operator.hard_linked for file in backup.glob("*/*.log")]
        in_backups = tokens_in(backups)
        names = {*self.partitions, *(f"{write.token}-0" for write in self.ledger.writes if write.partition == METADATA)}
        absent = [disk / name for disk in self.broker.disks for name in names if not (disk / name).exists()]
        undoes = self.choices.random() < 0.5 and not self.with_kafka
        if is_harmless:
            self.installation.start()
        self.has_started = is_harmless or self.installation.try_start()
        if self.has_started:
            refused = self.check_served(held - self.in_strays(actions), in_segments, is_harmless)
            self.story.append(f"start without {', '.join(refused)}" if refused else "start")
            # If nothing is missing, the journal has completed the files that an undo would throw away.
            undoes = undoes and self.served != set(self.ledger.writes)
            if not undoes:
                self.check_new_offsets(refused, actions)
            self.stop()
        else:
            self.story.append("refusal")
            undoes = not self.with_kafka
        require(1, "gone from the disk", held - self.in_any_file())
        require(
            1, "gone from a hard-linked copy", (it for it in self.ledger.writes if it.token in in_backups - tokens_in(backups))
        )
        if undoes and not is_harmless:
            self.check_undo(actions, journaled, absent)

    def check_served(self, held: set[Write], in_segments: set[Write], is_harmless: bool) -> list[str]:
        """Returns the partitions that the broker refuses."""
        refused: list[str] = []
        for partition in self.partitions:
            timeout_s = 60 if is_harmless else 2 if partition == OFFSETS else 0
            served, error = self.ledger.served(
                partition, max(timeout_s, 0 if self.is_standalone or refused else ELECTION_TIMEOUT_S)
            )
            hidden = {write for write in held - served if write.partition == partition}
            refused += [partition] * bool(error)
            self.served |= served
            if is_harmless:
                require(2, f"not served after a harmless action (error {error})", hidden)
            elif error:
                require(2, f"refused with error {error}, and no cause is logged", [] if self.names_cause(partition) else hidden)
            else:
                is_reported = bool(events(self.broker.logged(), *JOURNAL_EVENTS))
                require(2, "neither served nor refused", hidden & in_segments if is_reported else hidden)
        return refused

    def names_cause(self, partition: str) -> bool:
        """Whether a warning or an error names the partition, or a log directory as a whole."""
        lines = [line for line in self.broker.logged().splitlines() if " WARN " in line or " ERROR " in line]
        topic = partition.rpartition("-")[0]
        return any(f"{topic}-" in line for line in lines) or bool(events("\n".join(lines), "event=log_dir_offline"))

    def check_new_offsets(self, refused: list[str], actions: list[Action]) -> None:
        earlier = list(self.ledger.writes)
        for partition in PARTITIONS:
            if partition not in refused:
                self.ledger.produce(partition, timeout_s=0 if self.is_standalone else ELECTION_TIMEOUT_S)
        # Without the latest checkpoints, nothing on the disk tells how far a log once reached.
        if any(path in self.broker.disks or path.name.startswith("thalweg-checkpoint") for path in changed_by(actions)):
            return
        if not events(self.broker.logged(), *REUSE_EVENTS):
            first = {(write.partition, write.offset): write for write in reversed(self.ledger.writes)}
            twice = [
                write
                for write in self.ledger.writes
                if write.offset is not None and first[write.partition, write.offset] != write
            ]
            # Kafka has assigned offsets again, and the broker may refuse that partition.
            require(
                4,
                "got an acknowledged offset without a warning",
                (it for it in twice if it.partition not in refused or it not in earlier),
            )

    def check_undo(self, actions: list[Action], journaled: set[Write], absent: list[Path]) -> None:
        """`absent`: where the start may have created an empty log, in whose place the original belongs."""
        # A refusal because of the metadata log comes after the replay.
        present = self.in_segments() if "fatal error: the metadata log" in self.broker.logged() else self.served
        incomplete = {write.partition for write in set(self.ledger.writes) - present}
        replayed = {write.partition for write in journaled & present} - incomplete
        # The undo of a whole log directory takes back its replay too.
        changed = changed_by(actions)
        replayed -= {path.name for disk in self.broker.disks if disk in changed for path in disk.glob("*")}
        for path in absent:
            if path.name not in replayed:
                remove(path)
        for action in reversed(actions):
            action.undo(replayed)
        self.story.append("undo")
        if side := self.original_metadata(changed, replayed):
            self.installation.start_keeping(METADATA, side)
        else:
            self.installation.start()
        for partition in self.partitions:
            served, error = self.ledger.served(partition, 2 if self.is_standalone else 3 * ELECTION_TIMEOUT_S)
            require(
                3, f"not back (error {error})", {write for write in self.ledger.writes if write.partition == partition} - served
            )

    def original_metadata(self, changed: list[Path], replayed: set[str]) -> str | None:
        """The side that the undo has put back, if the broker has since written another history of the metadata log."""
        if not self.has_started:
            return None
        if any(path.name.startswith("thalweg-journal") for path in changed) and "Adopted a topic" in self.broker.logged():
            return "journal"
        is_in_journal = not self.operator.was_clean and METADATA in set(map(partition_of, changed)) - replayed
        return "directory" if is_in_journal else None

    def discard(self) -> None:
        self.installation.discard()
