"""Passes log directories between Thalweg and Apache Kafka 4.4.0 under a real KRaft controller, and checks what each start leaves.

    kraft-directories [--only NAME] [--keep]

Requires tests/system/install-clients kafka 4.4.0. Environment: THALWEG_SERVER and THALWEG (default: the release build), TMPDIR.
"""

import argparse
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

os.environ.setdefault("THALWEG_DEADLINE_S", "180")
from system.harness import wire
from system.harness.broker import HarnessError, free_port, program
from system.harness.expectation import await_true, expect
from system.harness.node import Node, format_storage, java, write_properties
from system.harness.view import look
from system.kafka4.router import ANY, Router, produce_request
from system.kraft.deployment import CLEAN_MARK, Deployment, KraftBroker, Layout
from system.kraft.quorum import new_id

METADATA_LOG = "__cluster_metadata-0"
GUARD = "thalweg.running.stop.thalweg.cleanly.before.starting.kafka"
PARTITIONS = 4
CHECKS: dict[str, Callable[[Path], None]] = {}


def check(function: Callable[[Path], None]) -> Callable[[Path], None]:
    CHECKS[function.__name__.replace("_", "-")] = function
    return function


def digest(*roots: Path) -> dict[Path, object]:
    """Every name below the roots, with its mode and a hash of its content."""
    paths = (path for root in roots for path in (root, *root.rglob("*")) if path.exists())
    return {path: (path.stat().st_mode, path.is_file() and hashlib.sha256(path.read_bytes()).digest()) for path in paths}


def expect_untouched_refusal(broker: KraftBroker, cause: str) -> None:
    before = digest(*broker.disks)
    broker.expect_refusal(cause)
    after = digest(*broker.disks)
    changed = [path for path in before | after if before.get(path) != after.get(path)]
    expect(not changed, f"a start that was refused for {cause} has changed {changed}")


@contextmanager
def overridden(broker: KraftBroker, *settings: str) -> Iterator[None]:
    command = broker.command
    broker.command = [*command, *(word for setting in settings for word in ("--override", setting))]
    yield
    broker.command = command


@contextmanager
def cluster(home: Path, brokers: int) -> Iterator[Deployment]:
    layout = Layout(kinds=("thalweg",) * brokers, disks=2, session_ms=3000, broker_settings={"num.shards": 2})
    deployment = Deployment(home, layout)
    try:
        deployment.start()
        yield deployment
    finally:
        deployment.discard()


class Topic:
    """A topic with one replica, all on one broker, and the records that were acknowledged."""

    def __init__(self, broker: KraftBroker, name: str) -> None:
        self.broker, self.name, self.records = broker, name, 0
        placed = [{"PartitionIndex": index, "BrokerIds": [broker.id]} for index in range(PARTITIONS)]

        def is_serving() -> bool:
            broker.check()
            return look(broker, None) is not None

        await_true(f"{broker.name} is serving", is_serving)
        with closing(Router([broker.address])) as router:
            router.insist(ANY, "CreateTopics", 7, timeoutMs=30_000,
                          Topics=[{"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": placed}])

    def leaders(self) -> list[int]:
        found = look(self.broker, self.name)
        self.broker.check()
        return [partition.leader for partition in found.partitions] if found else []

    def await_leaders(self, wanted: list[int] | None = None) -> None:
        leaders = wanted or [self.broker.id] * PARTITIONS
        await_true(f"{self.name} has its leaders", lambda: self.leaders() == leaders, self.leaders)

    def verify_and_append(self) -> None:
        self.await_leaders()
        values = [b"record %d." % number for number in range(self.records + 1)]
        with closing(Router([self.broker.address])) as router, wire.Connection(self.broker.address) as connection:
            for index in range(PARTITIONS):
                end = router.end_offset(self.name, index)
                fetched = (wire.fetch(connection, self.name, offset, partition=index)[2] for offset in range(end))
                stored = [value for batches in fetched for value in re.findall(rb"record \d+\.", batches or b"")[:1]]
                expect((end, stored) == (self.records, values[:-1]), f"{self.broker.name} has {stored} in {self.name}-{index}")
                router.insist(("leader", self.name, index), "Produce", 7, **produce_request(self.name, index, values[-1:]))
        self.records += 1

    def disk_of(self, index: int) -> Path | None:
        log = self.broker.log_of(f"{self.name}-{index}")
        return log and log.parent


def stop_and_read_epoch(broker: KraftBroker) -> int:
    broker.stop()
    epochs = {json.loads((disk / CLEAN_MARK).read_text())["brokerEpoch"] for disk in broker.disks}
    expect(len(epochs) == 1 and min(epochs) >= 0, f"{broker.name} has left the broker epochs {epochs}")
    return int(epochs.pop())


def start_as(broker: KraftBroker, kind: str, topic: Topic) -> None:
    broker.become(kind)
    broker.start()
    topic.verify_and_append()


@check
def there_and_back(home: Path) -> None:
    with cluster(home, 1) as deployment:
        (broker,) = deployment.brokers
        topic = Topic(broker, "orders")
        topic.verify_and_append()
        first = stop_and_read_epoch(broker)
        start_as(broker, "kafka", topic)
        broker.expect_no_recovery()
        second = stop_and_read_epoch(broker)
        kafkas = digest(broker.disks[0] / METADATA_LOG)
        start_as(broker, "thalweg", topic)
        broker.expect_no_recovery()
        expect(first < second < stop_and_read_epoch(broker), "the broker epoch has not grown")
        expect(kafkas and kafkas == digest(broker.disks[0] / METADATA_LOG), "Thalweg has changed Kafka's metadata log")

        start_as(broker, "thalweg", topic)
        broker.kill()
        broker.become("kafka")
        broker.expect_refusal(GUARD)
        start_as(broker, "thalweg", topic)
        broker.stop()
        start_as(broker, "kafka", topic)
        broker.kill()
        start_as(broker, "thalweg", topic)


@check
def strays_moves_and_disks(home: Path) -> None:
    with cluster(home, 2) as deployment:
        broker, other = deployment.brokers
        kept, old = Topic(broker, "kept"), Topic(broker, "again")
        for topic in kept, old:
            topic.verify_and_append()
        check_strays(broker, other, old)
        kept.verify_and_append()
        check_move_and_offline_disk(broker, kept)
        check_refusals(deployment, broker)
        check_replaced_disk(deployment, broker, kept)


def check_strays(broker: KraftBroker, other: KraftBroker, old: Topic) -> None:
    """The topic is recreated while its broker is down."""
    broker.kill()
    with closing(Router([other.address])) as router:
        router.insist(ANY, "DeleteTopics", 5, TopicNames=[old.name], TimeoutMs=30_000)
        placed = [{"PartitionIndex": index, "BrokerIds": [broker.id, other.id]} for index in range(PARTITIONS)]
        router.insist(ANY, "CreateTopics", 7, timeoutMs=30_000,
                      Topics=[{"Name": old.name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": placed}])
    broker.start()
    await_true("the new topic has its logs", lambda: len(list(broker.disks[0].parent.glob("data-1-*/again-*"))) == 2 * PARTITIONS)
    strays = [path for disk in broker.disks for path in disk.glob("*-stray/*.log")]
    expect(len(strays) == PARTITIONS and all(b"record 0." in path.read_bytes() for path in strays), f"the strays are {strays}")


def check_move_and_offline_disk(broker: KraftBroker, topic: Topic) -> None:
    """The controller must know where each replica is: only those on a disk that goes away lose their leader."""
    first, second = broker.disks
    with wire.Connection(broker.address) as connection:
        for disk, indexes in (first, [0, 1]), (second, [2, 3]), (second, [0]), (first, [3]):
            expect(not any(wire.move_partitions(connection, disk, topic.name, indexes).values()), "a move was refused")
            await_true("the logs have moved", lambda: all(topic.disk_of(index) == disk for index in indexes))  # noqa: B023
    topic.verify_and_append()
    broker.stop()
    away = second.rename(second.with_name("away"))
    # A file in place of the directory makes it unusable.
    second.touch()
    broker.start()
    topic.await_leaders([-1, broker.id, -1, broker.id])
    expect(not any((first / f"{topic.name}-{index}").exists() for index in (0, 2)), "a log of the offline disk was created again")
    broker.stop()
    second.unlink()
    away.rename(second)
    start_as(broker, "thalweg", topic)
    broker.stop()


def check_refusals(deployment: Deployment, broker: KraftBroker) -> None:
    first, second = broker.disks
    for cause, settings in [
        ("belongs to broker.id=1", ["node.id=7"]),
        ("Remove zookeeper.connect", ["zookeeper.connect=localhost:1"]),
        ("kafka-controller-start.sh", ["process.roles=controller"]),
        ("event=kraft_directory", ["process.roles=", "controller.quorum.voters="]),
        ("event=kraft_directory", ["process.roles=", "zookeeper.connect=localhost:1"]),
        ("event=log_dir_unformatted", [f"log.dirs={first},{second},{second}/unmounted/data"]),
    ]:
        with overridden(broker, *settings):
            expect_untouched_refusal(broker, cause)
    files = {disk / "meta.properties": (disk / "meta.properties").read_text() for disk in broker.disks}
    for cause, edit in [
        ("event=registration_refused", lambda text: text.replace(deployment.quorum.cluster_id, "A" * 22)),
        ("Duplicate directory ID", lambda _: files[first / "meta.properties"]),
    ]:
        for path, text in files.items():
            path.write_text(edit(text))
        expect_untouched_refusal(broker, cause)
    for path, text in files.items():
        path.write_text(text)


def check_replaced_disk(deployment: Deployment, broker: KraftBroker, topic: Topic) -> None:
    """The only replicas on it begin again, empty."""
    shutil.rmtree(broker.disks[1])
    expect_untouched_refusal(broker, "--ignore-formatted")
    config = deployment.home / f"broker-{broker.id}.properties"
    run([program("thalweg"), "storage", "format", "-t", deployment.quorum.cluster_id, "-c", str(config), "--ignore-formatted"])
    broker.start()
    topic.await_leaders()
    with closing(Router([broker.address])) as router:
        ends = [router.end_offset(topic.name, index) for index in range(PARTITIONS)]
    expect(ends == [0, topic.records, 0, topic.records], f"the logs end at {ends}")


def run(command: list[str]) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    expect(done.returncode == 0, f"{command[-6:]} failed: {done.stdout}{done.stderr}")


def edited(settings: dict[str, object], step: str) -> dict[str, object]:
    """The settings after a printed step, which has `KEY=VALUE` to set a key and `KEY` to remove one."""
    changes = [word.partition("=") for word in re.findall(r"`([^`]+)`", step)]
    merged = settings | {key: value for key, _, value in changes}
    return {key: value for key, value in merged.items() if value != ""}


@check
def a_combined_node_is_split_by_the_printed_steps(home: Path) -> None:
    port, quorum_port, jvm = free_port(), free_port(), java("256m", version="4.4.0")
    broker = KraftBroker(home, 1, "thalweg", port, {"process.roles": "broker"}, jvm)
    config, controller_config = home / "broker-1.properties", home / "controller.properties"
    settings: dict[str, object] = {
        "process.roles": "broker,controller", "node.id": 1, "log.dirs": broker.disks[0],
        "log.cleaner.dedupe.buffer.size": 4 << 20,
        "listeners": f"PLAINTEXT://{broker.address},CONTROLLER://127.0.0.1:{quorum_port}",
        "advertised.listeners": f"PLAINTEXT://{broker.address},CONTROLLER://127.0.0.1:{quorum_port}",
        "inter.broker.listener.name": "PLAINTEXT", "controller.listener.names": "CONTROLLER",
        "controller.quorum.bootstrap.servers": f"127.0.0.1:{quorum_port}", "broker.session.timeout.ms": 4000}
    write_properties(config, settings)
    controller = Node("controller", quorum_port, [*jvm, "kafka.Kafka", str(controller_config)], home / "controller.log")
    try:
        format_storage(jvm, config, new_id(), "--standalone")
        check_formatted_node_runs_standalone(broker)
        broker.become("kafka")
        broker.start()
        topic = Topic(broker, "orders")
        topic.verify_and_append()
        broker.stop()
        broker.become("thalweg")
        expect_untouched_refusal(broker, "event=kraft_directory")
        _, move, for_controller, for_broker = re.split(r"\([123]\) ", broker.logged())
        run(["sh", "-ec", move.split("`")[1]])
        write_properties(controller_config, edited(settings, for_controller))
        write_properties(config, edited(settings, for_broker))
        controller.start()
        start_as(broker, "thalweg", topic)
        broker.stop()
    finally:
        broker.discard()
        controller.discard()


def check_formatted_node_runs_standalone(broker: KraftBroker) -> None:
    """On a copy, since Kafka cannot use the directory afterwards."""
    copy = shutil.copytree(broker.disks[0], broker.disks[0].with_name("copy"))
    with overridden(broker, f"log.dirs={copy}"):
        broker.start()
        topic = Topic(broker, "alone")
        topic.verify_and_append()
        broker.kill()
        broker.start()
        topic.verify_and_append()
        broker.stop()
    with overridden(broker, f"log.dirs={copy}", "process.roles=broker"):
        broker.expect_refusal("event=standalone_directory")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", metavar="NAME", help="checks whose name contains NAME")
    parser.add_argument("--keep", action="store_true", help="leave the directories")
    options = parser.parse_args()
    chosen = {name: function for name, function in CHECKS.items() if options.only in name}
    if not chosen:
        parser.error(f"the checks are: {', '.join(CHECKS)}")
    work, failed = Path(tempfile.mkdtemp(prefix="thalweg-directories.")), 0
    for name, function in chosen.items():
        began = time.monotonic()
        (work / name).mkdir()
        try:
            function(work / name)
            print(f"ok   {name}, {time.monotonic() - began:.1f} s", flush=True)
        except (HarnessError, OSError, wire.Closed) as error:
            failed += 1
            print(f"FAIL {name}: {error}; its logs: {work / name}", flush=True)
    if not failed and not options.keep:
        shutil.rmtree(work)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
