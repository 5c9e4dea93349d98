"""The broker under test with its model, and the operations of its users."""

import contextlib
import copy
import random
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from system.backup.search import client, model
from system.backup.search.model import Entry, Log, State, Topic
from system.harness import wire
from system.harness.broker import Server

NAMES = ("orders", "events", "table")
SETTINGS = {"num.shards": 2, "log.retention.check.interval.ms": 20, "log.cleaner.backoff.ms": 20,
            "log.segment.delete.delay.ms": 0, "log.cleaner.dedupe.buffer.size": 4 << 20, "journal.bytes": 64 << 20,
            "auto.create.topics.enable": "false", "metadata.log.max.record.bytes.between.snapshots": 2000}


class Broker:
    def __init__(self, home: Path, dice: random.Random) -> None:
        self.dice = dice
        dirs = [str(home / f"data{index}") for index in range(dice.randint(1, 2))]
        self.dirs = [Path(name) for name in dirs]
        self.server = Server(",".join(dirs), home / "broker.log", SETTINGS)
        self.state: State = {}
        # The values that retention may have removed, and all those that a backup may drop.
        self.expired: set[bytes] = set()
        self.deleted: set[bytes] = set()
        # The values that a topic had when it was deleted. An update must keep them beside the backup.
        self.dropped: set[bytes] = set()
        # The topic of each value that was written.
        self.topics: dict[bytes, str] = {}

    def begin(self) -> None:
        """Starts the broker. Only a cluster-wide default keeps the month-old records."""
        self.server.start()
        with client.connect(self.server.bootstrap) as connection:
            client.configure(connection, client.BROKER, "", "log.retention.ms", -1)

    def check(self, what: str) -> None:
        model.compare(what, client.read_state(self.server.bootstrap, NAMES), self.state, self.expired)

    def take_over(self, backup: State, deleted: frozenset[bytes], only: str | None) -> None:
        """Applies the restore of a backup, or of its topic `only`, to the model. What was `deleted` before that backup
        replaces the deletions in these topics."""
        if only is None:
            self.state.clear()
        restored = {name: topic for name, topic in backup.items() if only in (None, name)}
        self.state.update(copy.deepcopy(restored))
        self.deleted = {value for value in self.deleted if only not in (None, self.topics[value])}
        self.deleted |= {value for value in deleted if only in (None, self.topics[value])}
        self.deleted -= model.values(restored) - self.expired
        self.dropped -= model.values(restored)
        self.deleted.update(*(topic.superseded() for topic in restored.values()))

    def change(self) -> str:
        """Carries out a random operation, and describes it."""
        name = self.dice.choice(NAMES)
        rare = [self.delete, self.recreate, self.grow, self.configure, self.delete_records, self.expire]
        operation = self.dice.choice([self.produce] * 6 + rare) if name in self.state else self.create
        with client.connect(self.server.bootstrap) as connection:
            operation(connection, name)
        return f"{operation.__name__} {name}"

    def create(self, connection: wire.Connection, name: str) -> None:
        topic = Topic([Log() for _ in range(self.dice.randint(1, 2))], name == "table", self.dice.randrange(10_000, 20_000))
        settings = {"segment.bytes": "2000", "max.message.bytes": str(topic.message_bytes_max),
                    "min.cleanable.dirty.ratio": "0.01", "cleanup.policy": "compact" if topic.is_compacted else "delete"}
        client.succeeded(wire.create_topic(connection, name, len(topic.logs), settings), "CreateTopics")
        self.state[name] = topic
        self.produce(connection, name)

    def produce(self, connection: wire.Connection, name: str) -> None:
        topic = self.state[name]
        for _ in range(self.dice.randint(1, 8)):
            index, records = self.dice.randrange(len(topic.logs)), []
            for _ in range(self.dice.randint(1, 4)):
                value = b"%0150d" % (len(self.topics) + 1)
                self.topics[value] = name
                records.append((b"%d" % self.dice.randrange(12), value))
            log, offset = topic.logs[index], client.produce(connection, name, index, records)
            model.require(offset == log.end, f"{name}-{index} continues at offset {offset}, not at {log.end}")
            log.entries += [Entry(offset + delta, key, value) for delta, (key, value) in enumerate(records)]
            log.end += len(records)
        self.deleted |= topic.superseded()

    def delete(self, connection: wire.Connection, name: str) -> None:
        client.succeeded(wire.delete_topic(connection, name), "DeleteTopics")
        values = self.state.pop(name).values()
        self.dropped |= values
        self.deleted |= values

    def recreate(self, connection: wire.Connection, name: str) -> None:
        self.delete(connection, name)
        self.create(connection, name)

    def grow(self, connection: wire.Connection, name: str) -> None:
        self.state[name].logs.append(Log())
        client.succeeded(wire.grow_topic(connection, name, len(self.state[name].logs)), "CreatePartitions")
        self.produce(connection, name)

    def configure(self, connection: wire.Connection, name: str) -> None:
        self.state[name].message_bytes_max = self.dice.randrange(10_000, 20_000)
        client.configure(connection, client.TOPIC, name, "max.message.bytes", self.state[name].message_bytes_max)

    def delete_records(self, connection: wire.Connection, name: str) -> None:
        topic = self.state[name]
        index, share = self.dice.randrange(len(topic.logs)), self.dice.choice((0.3, 0.7, 1))
        if not topic.is_compacted:
            log = topic.logs[index]
            offset = max(int(log.end * share), client.offset_at(connection, name, index, wire.EARLIEST))
            client.delete_records(connection, name, index, offset)
            self.deleted |= {entry.value for entry in log.entries if entry.offset < offset}
            log.entries = [entry for entry in log.entries if entry.offset >= offset]

    def expire(self, connection: wire.Connection, name: str) -> None:
        """Lets retention delete all but about one segment, if it gets its turn in time."""
        if not self.state[name].is_compacted:
            client.configure(connection, client.TOPIC, name, "retention.bytes", 1)
            time.sleep(0.06)
            client.configure(connection, client.TOPIC, name, "retention.bytes", -1)
            self.expired |= {entry.value for log in self.state[name].logs for entry in log.entries[:-1]}
            self.deleted |= self.expired

    @contextlib.contextmanager
    def churning(self) -> Iterator[None]:
        """Meanwhile, a topic that the model ignores is created, extended and deleted over and over."""
        done = threading.Event()

        def churn() -> None:
            with client.connect(self.server.bootstrap) as connection:
                while not done.is_set():
                    wire.create_topic(connection, "scratch", 12)
                    wire.grow_topic(connection, "scratch", 24)
                    wire.delete_topic(connection, "scratch")

        thread = threading.Thread(target=churn)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()
