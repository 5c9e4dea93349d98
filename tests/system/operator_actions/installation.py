"""One broker with two log directories, and the control plane that its mode needs."""

import random
import shutil
import subprocess
import time
from pathlib import Path

from system.harness.broker import HarnessError, answers, events, free_port, program
from system.harness.node import START_DEADLINE_S, Node, ZooKeeper
from system.harness.registration import register_topics
from system.kraft.deployment import Deployment, KraftBroker, Layout

MODES = ("standalone", "zookeeper", "kraft")
GUARDS = "thalweg.*.before.starting.kafka"
# Nothing may delete a record, so that each one that is gone is a loss.
SETTINGS: dict[str, object] = {
    "auto.create.topics.enable": "false",
    "log.retention.ms": -1,
    "log.cleaner.enable": "false",
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 1,
    "log.segment.delete.delay.ms": 0,
}


class Installation:
    def __init__(self, home: Path, mode: str, choices: random.Random) -> None:
        self.home, self.mode = home, mode
        self.others: list[Node] = []
        self.deployment: Deployment | None = None
        settings = SETTINGS | {"num.shards": choices.choice([1, 1, 2]), "durability": choices.choice(["disk", "os"])}
        if mode == "kraft":
            self.deployment = Deployment(home, Layout(kinds=("thalweg",), disks=2, broker_settings=settings))
            self.broker = self.deployment.brokers[0]
            self.others += self.deployment.quorum.controllers
            return
        # A standalone broker ignores it, and Kafka uses it.
        self.zookeeper = ZooKeeper(home, free_port())
        self.others.append(self.zookeeper)
        settings |= {"zookeeper.connect": self.zookeeper.address, "zookeeper.session.timeout.ms": 6000, "cluster.mode": mode}
        self.broker = KraftBroker(home, 1, "thalweg", free_port(), settings, disks=2)

    def set_up(self) -> None:
        if self.deployment:
            self.deployment.start()
            return
        if self.mode == "zookeeper":
            self.start_zookeeper()
        self.start()

    def start_zookeeper(self) -> None:
        self.zookeeper.serve()

    def try_start(self) -> bool:
        """False if the broker refuses to start."""
        self.broker.start()
        assert self.broker.process
        deadline = time.monotonic() + START_DEADLINE_S
        while not answers(self.broker.port):
            if (code := self.broker.process.poll()) is not None:
                self.broker.process = None
                if code <= 0 or "panicked" in self.broker.logged():
                    raise HarnessError(f"the start ended with code {code} instead of a refusal, see {self.broker.log}")
                return False
            if time.monotonic() > deadline:
                raise HarnessError(f"the broker neither serves nor refuses after {START_DEADLINE_S} s, see {self.broker.log}")
            time.sleep(0.02)
        return True

    def start(self) -> None:
        if not self.try_start():
            raise HarnessError(f"the broker refuses to start: {self.broker.logged().strip().splitlines()[-1]}")

    def start_kafka(self) -> None:
        """Kafka gets the directories without a migration, and also after a crash, when the operator removes the guard."""
        if self.mode == "standalone":
            self.start_zookeeper()
            register_topics(self.broker, self.zookeeper)
        for guard in [guard for disk in self.broker.disks for guard in disk.glob(GUARDS)]:
            shutil.rmtree(guard)
        self.broker.become("kafka")
        if self.mode != "standalone":
            # The session of a killed broker has to expire.
            for _ in range(3):
                if self.try_start():
                    return
        self.start()

    def leave_kafka(self) -> None:
        self.broker.become("thalweg")
        if self.mode == "standalone":
            self.zookeeper.discard()

    def recovery_points(self) -> dict[str, int]:
        files = [file for disk in self.broker.disks for file in disk.glob("recovery-point-offset-checkpoint")]
        entries = [line.split() for file in files for line in file.read_text().splitlines()[2:]]
        return {f"{topic}-{partition}": int(offset) for topic, partition, offset in entries}

    def verify(self) -> None:
        self.run_tool("verify")

    def start_keeping(self, partition: str, side: str) -> None:
        """If the start is refused because the partition and the journal disagree, keeps `side`, as the message offers."""
        if self.try_start():
            return
        if any(f"Partition {partition} " in line for line in events(self.broker.logged(), "event=partition_conflict")):
            self.run_tool("recover", "--partition", partition, "--keep", side)
        self.start()

    def run_tool(self, tool: str, *options: str) -> None:
        done = subprocess.run([program("thalweg"), tool, *self.broker.disks, *options], capture_output=True, text=True)
        if done.returncode:
            raise HarnessError(f"thalweg {tool} exits with {done.returncode}:\n{done.stdout}{done.stderr}")

    def discard(self) -> None:
        for node in [self.broker, *self.others]:
            node.discard()
