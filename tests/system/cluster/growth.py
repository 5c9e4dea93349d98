"""The cluster's first broker begins standalone, with month-old tiered records, a user, a group and a transactional id."""

import re
from collections.abc import Sequence
from pathlib import Path

from system.harness import wire
from system.harness.broker import program
from system.harness.node import Broker, Node
from system.harness.shell import eventually, expect, shell, shell_environment
from system.harness.view import create_topic, look
from system.migration_recipes.machine import old_batch, read, recipe

TOPIC, GROUP, USER = "history", "historians", "alice"
TIERED = {"remote.storage.enable": "true", "retention.ms": "-1", "local.retention.ms": "1", "segment.bytes": "1024"}
BATCHES = [[b"%d" % (20 * batch + record) for record in range(20)] for batch in range(10)]
COMMITTED = 150


def settings(home: Path) -> dict[str, object]:
    """What every broker needs."""
    return {"remote.log.storage.system.enable": "true", "rsm.config.storage.root": home / "objects",
            "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
            "remote.log.manager.task.interval.ms": 500, "log.retention.check.interval.ms": 500}


class Growth:
    def __init__(self, first: Broker, home: Path) -> None:
        self.first, self.home = first, home

    def run(self, commands: str) -> str:
        return shell(commands, self.home, shell_environment() | {"BOOTSTRAP": self.first.address})

    def begin(self, topics: Sequence[str], partitions: int) -> None:
        """Runs the standalone broker, which also gets these empty topics, and moves its metadata to the store."""
        first, file = self.first, self.home / "server.properties"
        (self.home / "objects").mkdir()
        (new := self.home / "new.properties").symlink_to("broker-1.properties")
        file.write_text(re.sub(r"(?m)^(etcd|zookeeper)\..*\n", "", new.read_text(encoding="utf-8")), encoding="utf-8")
        alone = Node("the standalone broker", first.port, [program("thalweg-server"), str(file)], first.log, first.place)
        try:
            alone.start()
            alone.await_start(lambda: look(first, None) is not None)
            for topic in topics:
                create_topic(first, topic, partitions, 1, {})
            self.fill()
            alone.stop()
        finally:
            alone.discard()
        self.run("".join(recipe("## Move the metadata")))

    def fill(self) -> None:
        create_topic(self.first, TOPIC, 1, 1, TIERED)
        self.run(f"thalweg configs --bootstrap-server $BOOTSTRAP --alter --user {USER} --add-config 'SCRAM-SHA-256=[password=x]'")
        with wire.Connection(self.first.address, 60) as to:
            for keys in BATCHES:
                expect("a batch is accepted", (error := wire.produce(to, TOPIC, old_batch(keys))[0]) == 0, error)
            eventually("an offset is committed",
                       lambda: wire.find_coordinator(to, GROUP) == 0 and wire.commit_offset(to, GROUP, TOPIC, COMMITTED) == 0)
            eventually("a transactional id is stored",
                       lambda: wire.transaction_coordinator(to, "early")[0] == 0 and wire.init_producer(to, "early")[0] == 0)
        eventually("the oldest records are only remote", lambda: not any(self.home.glob(f"data-1-*/{TOPIC}-0/{0:020}.log")))

    def replicate(self) -> None:
        self.run("".join(recipe("## Grow from one broker to three")))

    def verify(self) -> str:
        written = [key for keys in BATCHES for key in keys]
        eventually("the month-old records are whole", lambda: read(self.first.address, TOPIC, 0) == written)
        said = self.run("thalweg configs --bootstrap-server $BOOTSTRAP --describe --entity-type users\n"
                        f"thalweg consumer-groups --bootstrap-server $BOOTSTRAP --describe --group {GROUP}")
        expect("the user and the offset are there", USER in said and bool(re.search(f"{TOPIC} +0 +{COMMITTED} ", said)), said)
        return f"the standalone broker's {len(written)} tiered records, its user and its committed offset are there"
