"""One broker's machine: its file and directory, the page's commands, and the month-old records that must stay readable.

The file sets only what a single broker on a shared machine needs. It has nothing about retention or compaction.
"""

import contextlib
import re
import shlex
import time
from collections.abc import Callable
from pathlib import Path

from system.harness import wire
from system.harness.batches import read_batches
from system.harness.broker import ROOT, free_port, program
from system.harness.etcd import Etcd
from system.harness.keys import Keys
from system.harness.node import Node, java, write_properties
from system.harness.shell import documented, eventually, expect, shell, shell_environment

PAGE = ROOT / "docs/migrate.md"
DAY_MS = 86_400_000
AGE_MS = 30 * DAY_MS
RECORDS = 20
# Its records expire, which shows that a retention check has run.
CANARY = "canary"
GROUP = "readers"
TOPICS = {"ledger": "retention.ms=-1", "accounts": "cleanup.policy=compact", "orders": "", CANARY: f"retention.ms={DAY_MS}"}
# Without this default, `orders` would lose its records.
DEFAULT_RETENTION = f"log.retention.ms={3 * AGE_MS}"


def recipe(heading: str) -> list[str]:
    return documented(PAGE, heading)


def old_batch(keys: list[bytes]) -> bytes:
    def record(delta: int, key: bytes) -> bytes:
        body = b"\0" + wire.varint(0) + wire.varint(delta) + (wire.varint(len(key)) + key) * 2 + wire.varint(0)
        return bytes(wire.varint(len(body)) + body)

    records = b"".join(record(delta, key) for delta, key in enumerate(keys))
    return bytes(wire.batch(keys, timestamp=int(time.time() * 1000) - AGE_MS, pack=lambda _: records))


def read(address: str, topic: str, partition: int) -> list[bytes | None] | None:
    """The keys of a partition, or None while it has no leader."""
    with contextlib.suppress(OSError, wire.Closed, KeyError), wire.Connection(address, 60) as bootstrap:
        leader = wire.leaders(bootstrap, topic)[partition]
        with wire.Connection(leader or address, 60) as connection:
            error, _, start = wire.list_offset(connection, topic, wire.EARLIEST, partition)
            keys: list[bytes | None] = []
            while not error:
                error, end, data = wire.fetch(connection, topic, start, partition=partition)
                if not error and start >= end:
                    return keys
                records = [record for batch in read_batches(data) for record in batch.records if record.offset >= start]
                keys += [record.key for record in records]
                start = records[-1].offset + 1 if records else start
    return None


class Machine:
    def __init__(self, home: Path) -> None:
        self.home, self.port, self.data = home, free_port(), home / "data"
        self.address = f"127.0.0.1:{self.port}"
        self.file = write_properties(home / "server.properties", {
            "broker.id": 1, "listeners": f"PLAINTEXT://{self.address}", "log.dirs": self.data, "metrics.listener": "",
            "num.shards": 1, "offsets.topic.replication.factor": 1})
        self.nodes: list[Node] = []
        self.broker: Node | None = None
        self.written: dict[tuple[str, int], list[bytes]] = {}
        (home / "bin").mkdir()
        (home / "scripts").symlink_to(ROOT / "scripts")
        self.environment = shell_environment() | {
            "BOOTSTRAP": self.address, "DATA": str(self.data), "TOPIC": "ledger"}
        self.environment["PATH"] = f"{home / 'bin'}:{self.environment['PATH']}"

    def provide(self, script: str, command: list[str]) -> None:
        """Stands in for one of Kafka's scripts, which its jars do not include."""
        path = self.home / "bin" / script
        path.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n', encoding="utf-8")
        path.chmod(0o755)

    def run(self, commands: str, code: int = 0) -> str:
        return shell(commands, self.home, self.environment, code)

    def tool(self, line: str) -> str:
        return self.run(f"thalweg {line} --bootstrap-server $BOOTSTRAP")

    def edit(self, changes: dict[str, object], to: str = "server.properties") -> Path:
        """Writes the broker's file with these changes. None removes a key."""
        lines = self.file.read_text(encoding="utf-8").splitlines()
        settings: dict[str, object] = {key: value for key, _, value in (line.partition("=") for line in lines if line)}
        return write_properties(self.home / to, {key: value for key, value in (settings | changes).items() if value is not None})

    def keep[N: Node](self, node: N) -> N:
        self.nodes.append(node)
        return node

    def start(self, kafka: str | None = None) -> None:
        """Starts Thalweg, or this release of Kafka."""
        command = [*java("384m", version=kafka), "kafka.Kafka"] if kafka else [program("thalweg-server")]
        name = f"kafka-{kafka}" if kafka else "thalweg"
        self.broker = self.keep(Node(name, self.port, [*command, str(self.file)], self.home / f"{name}.log"))
        self.broker.serve()
        self.wait("the broker is registered", lambda connection: bool(wire.members(connection)[0]))

    def stop(self) -> None:
        assert self.broker is not None
        self.broker.stop()

    def start_etcd(self, is_secured: bool = False) -> Etcd:
        etcd = Etcd(self.home, keys=Keys(self.home / "keys", stores=False) if is_secured else None)
        self.nodes += etcd.members
        etcd.serve()
        if is_secured:
            etcd.enable_users()
        return etcd

    def write_new_file(self, target: dict[str, object]) -> Path:
        """Step 1 of "Move the metadata"."""
        text = self.file.read_text(encoding="utf-8")
        old = re.findall(r"^(cluster\.mode|process\.roles|(?:zookeeper|etcd|controller)\.[^=]*)=", text, re.MULTILINE)
        listeners = re.findall(r"^listeners=(.*?)(?:,CONTROLLER:.*)?$", text, re.MULTILINE)[0]
        return self.edit(dict.fromkeys(old) | {"listeners": listeners} | target, to="new.properties")

    def migrate(self, target: dict[str, object], options: str = "") -> str:
        """Follows "Move the metadata" for a stopped broker, and executes twice. Returns the plan."""
        self.write_new_file(target)
        plan, execute = (f"{block.strip()} {options}\n" for block in recipe("## Move the metadata"))
        said = self.run(plan)
        self.run(execute + execute)
        self.use_new_file()
        return said

    def use_new_file(self) -> None:
        self.file.rename(self.home / "old.properties")
        (self.home / "new.properties").rename(self.file)

    def expect_refusal(self, file: str, event: str) -> None:
        said = self.run(f'exec "$THALWEG_SERVER" {file}', 1)
        expect(f"the start with {file} is refused with {event}", bool(re.search(f'event="?{event}', said)), said)

    def expect_kafkas_refusal(self, version: str, file: str, cause: str) -> None:
        said = self.run("exec " + shlex.join([*java("256m", version=version), "kafka.Kafka", file]), 1)
        expect(f"Kafka refuses {file}", cause in said, said[-3000:])

    def wait(self, what: str, is_met: Callable[[wire.Connection], bool]) -> None:
        def attempt() -> bool:
            assert self.broker is not None
            self.broker.check()
            with contextlib.suppress(OSError, wire.Closed), wire.Connection(self.address, 60) as connection:
                return is_met(connection)
            return False
        eventually(what, attempt)

    def create(self, topic: str, settings: str) -> None:
        self.tool(f"topics --create --topic {topic} " + " ".join(f"--config {one}" for one in settings.split()))
        self.write(topic)

    def write(self, topic: str, partition: int = 0) -> None:
        written = self.written.setdefault((topic, partition), [])
        keys = [b"%d" % number for number in range(len(written), len(written) + RECORDS)]
        self.wait(f"{topic} takes records", lambda to: wire.produce(to, topic, old_batch(keys), partition=partition)[0] == 0)
        written += keys

    def fill(self) -> None:
        self.tool(f"configs --alter --broker-defaults --add-config {DEFAULT_RETENTION}")
        for topic, settings in TOPICS.items():
            self.create(topic, settings)
        self.wait("an offset is committed",
                  lambda to: wire.find_coordinator(to, GROUP) == 0 and wire.commit_offset(to, GROUP, "ledger", RECORDS) == 0)

    def keys(self, topic: str, partition: int = 0) -> list[bytes | None]:
        eventually(f"{topic}-{partition} is readable", lambda: read(self.address, topic, partition) is not None)
        return read(self.address, topic, partition) or []

    def settings(self, topic: str) -> dict[str, str]:
        """The topic's effective settings."""
        return dict(re.findall(r"^ +([\w.]+)=(\S*) ", self.tool(f"configs --describe --all --topic {topic}"), re.MULTILINE))

    def verify(self, when: str) -> None:
        """Every record is there, and no later retention check would delete one."""
        for (topic, partition), written in self.written.items():
            if topic != CANARY:
                expect(f"{topic}-{partition} is whole {when}", (keys := self.keys(topic, partition)) == written, keys)
                settings = self.settings(topic)
                expires = "delete" in settings["cleanup.policy"] and 0 <= int(settings["retention.ms"]) <= AGE_MS + DAY_MS
                expect(f"{topic} keeps month-old records {when}", not expires, settings)

        def has_offset(to: wire.Connection) -> bool:
            error, address = wire.group_coordinator(to, GROUP)
            with wire.Connection(self.address if error else address, 60) as coordinator:
                return bool(wire.committed_offset(coordinator, GROUP, "ledger") == (0, RECORDS))
        self.wait(f"the committed offset is there {when}", has_offset)
        print(f"ok  all records and offsets are there {when}", flush=True)

    def switch_to_kafka(self, version: str) -> None:
        """Starts Kafka, and verifies after its first retention check. Write to the canary before the last broker stops."""
        self.start(version)
        eventually("Kafka's first retention check has run", lambda: not self.keys(CANARY))
        self.verify(f"after the first retention check of Kafka {version}")

    def discard(self) -> None:
        for node in reversed(self.nodes):
            node.discard()
