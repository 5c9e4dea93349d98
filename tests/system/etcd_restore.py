"""Restores three etcd members from an old snapshot under three brokers, and checks that no acknowledged record is lost.

    tests/run etcd-restore

After the snapshot, broker 1 falls behind, leader epochs rise, producer ids are used, topics are created and retention
grows. The snapshot is restored twice: under running brokers, and with --bump-revision while they are stopped. At the end, a lost
quorum is recovered from a member that has missed writes, as docs/etcd.md says.
"""

import subprocess
import tempfile
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from system.harness import wire
from system.harness.broker import events, free_port, program
from system.harness.cluster import Cluster
from system.harness.etcd import WITHOUT_VARIABLES, Etcd
from system.harness.expectation import await_true, expect
from system.harness.node import Broker

PARTITIONS = 3
RETENTION_MS = 99_000_000_000


def run(*command: object, text: str = "") -> str:
    done = subprocess.run([str(word) for word in command], input=text, capture_output=True, text=True, check=False,
                          timeout=120)
    expect(done.returncode == 0, f"{command}: {done.stdout}{done.stderr}")
    return done.stdout


class Restored(Cluster[Broker]):
    def __init__(self, home: Path, etcd: Etcd) -> None:
        self.etcd, self.snapshot = etcd, home / "snapshot.db"
        settings = etcd.settings() | {"num.shards": 1, "transaction.state.log.num.partitions": 2,
                                      "transaction.state.log.replication.factor": 2}
        brokers = [Broker(home, number, "thalweg", free_port(), settings, jvm=["java"]) for number in (1, 2, 3)]
        super().__init__(home, brokers, ())
        self.address = self.brokers[2].address
        self.acknowledged: dict[tuple[str, int], list[str]] = defaultdict(list)
        self.producer_ids: list[int] = []

    def topics(self, *words: object) -> str:
        return run(program("thalweg"), "topics", "--bootstrap-server", self.address, *words)

    def configs(self, *words: object) -> str:
        return run(program("thalweg"), "configs", "--bootstrap-server", self.address, *words)

    def create(self, topic: str, replicas: int) -> None:
        self.topics("--create", "--topic", topic, "--partitions", PARTITIONS, "--replication-factor", replicas,
                    "--config", f"retention.ms={3_600_000 if topic == 'old' else RETENTION_MS}")

    def write(self, topic: str, *options: str) -> None:
        for partition in range(PARTITIONS):
            values = self.acknowledged[topic, partition]
            run("kcat", "-P", "-b", self.address, "-t", topic, "-p", partition, "-X", "acks=all", *options,
                text=f"{len(values)}\n")
            values.append(str(len(values)))

    def write_transactions(self, topic: str) -> None:
        self.write(topic, "-X", "transactional.id=writer")
        with wire.Connection(self.address) as connection:
            error, producer_id, _ = wire.init_producer(connection)
        expect(error == 0 and producer_id > max(self.producer_ids, default=-1), f"producer id {producer_id} repeats")
        self.producer_ids.append(producer_id)

    def restore(self, *flags: str) -> None:
        self.etcd.wipe()
        peers = ",".join(f"{member.label}={member.peer_url}" for member in self.etcd.members)
        for member in self.etcd.members:
            run(*WITHOUT_VARIABLES, self.etcd.programs / "etcdutl", "snapshot", "restore", self.snapshot,
                f"--data-dir={member.data}", f"--name={member.label}", f"--initial-cluster={peers}",
                f"--initial-advertise-peer-urls={member.peer_url}", *flags)
        self.etcd.serve()

    def restart_stale_broker_first(self) -> None:
        stale, *others = self.brokers
        stale.start()
        await_event(stale, "event=restore_repair_waiting")
        expect(not stale.serves(), "broker 1 serves before the repair")
        for broker in others:
            broker.kill()
            broker.start()
        self.expect_everything()

    def expect_everything(self) -> None:
        self.await_in_sync()
        for topic in ("old", "new", "recreated"):
            self.write_transactions(topic)
        for (topic, partition), values in self.acknowledged.items():
            found = run("kcat", "-C", "-b", self.address, "-t", topic, "-p", partition, "-e", "-q").split()
            expect(found == values, f"{topic}-{partition} has {found} instead of {values}")
        described = self.topics("--describe")
        expect(described.count(f"retention.ms={RETENTION_MS}") == 4, described)
        expect("log.retention.ms=-1" in self.configs("--describe", "--broker-defaults"), "the default retention has gone back")


def await_event(broker: Broker, code: str) -> None:
    await_true(f"{broker.name} logs {code}", lambda: events(broker.logged(), code), lambda: broker.logged()[-2000:])


def a_restore_with_epochs_below_the_logs_loses_nothing(cluster: Restored) -> None:
    cluster.await_in_sync()
    cluster.create("old", 3)
    cluster.create("recreated", 3)
    cluster.create("deleted", 3)
    deleted_id = cluster.topics("--describe", "--topic", "deleted").split()[3]
    cluster.write("old")
    cluster.etcd.ctl("snapshot", "save", cluster.snapshot, member=cluster.etcd.leader())
    cluster.topics("--delete", "--topic", "deleted,recreated")
    await_true("the topic is deleted", lambda: "recreated" not in cluster.etcd.ctl("get", "--prefix", "/", "--keys-only"))
    cluster.create("recreated", 3)
    cluster.brokers[0].stop()
    cluster.create("new", 2)
    for topic in ("old", "new", "recreated"):
        cluster.write_transactions(topic)
    cluster.configs("--alter", "--topic", "old", "--add-config", f"retention.ms={RETENTION_MS}")
    cluster.configs("--alter", "--broker", 2, "--add-config", "log.retention.bytes=9000000")
    cluster.configs("--alter", "--broker-defaults", "--add-config", "log.retention.ms=-1")
    files = [broker.disks[0] / "thalweg.progress" for broker in cluster.brokers[1:]]
    await_true("the brokers have recorded the settings", lambda: all("log.retention.ms" in file.read_text() for file in files))
    cluster.restore()
    for broker in cluster.brokers[1:]:
        await_event(broker, "event=etcd_restored")
    cluster.write("old")
    cluster.restart_stale_broker_first()
    expect(deleted_id not in cluster.topics("--describe"), "a deleted topic has returned with its id")
    expect("log.retention.bytes=9000000" in cluster.configs("--describe", "--broker", 2), "a broker's retention has gone back")


def a_second_restore_of_one_snapshot_under_stopped_brokers_loses_nothing(cluster: Restored) -> None:
    cluster.brokers[0].stop()
    cluster.write("old")
    for broker in cluster.brokers[1:]:
        broker.kill()
    cluster.restore("--bump-revision=1000000000", "--mark-compacted")
    cluster.restart_stale_broker_first()


def a_quorum_that_is_recovered_from_an_outdated_member_loses_nothing(cluster: Restored) -> None:
    """Broker 1 fails together with the survivor, which therefore still has it in every ISR.
    It stays stopped until the others wait."""
    (survivor, *lost), (stale, *serving) = cluster.etcd.members, cluster.brokers
    survivor.kill()
    stale.kill()
    cluster.write("old")
    for member in lost:
        member.kill()
    survivor.command.append("--force-new-cluster")
    survivor.serve()
    for broker in serving:
        await_event(broker, "event=etcd_restored")
    cluster.write("old")
    for broker in serving:
        broker.kill()
    serving[0].start()
    await_event(serving[0], "event=restore_repair_waiting")
    stale.start()
    await_event(stale, "event=restore_repair_waiting")
    expect(not stale.serves(), "broker 1 serves before the repair")
    serving[1].start()
    cluster.expect_everything()


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as running:
        cluster = Restored(Path(directory), running.enter_context(Etcd(Path(directory), 3, "current").running()))
        for broker in cluster.brokers:
            running.enter_context(broker.running())
        for test in (a_restore_with_epochs_below_the_logs_loses_nothing,
                     a_second_restore_of_one_snapshot_under_stopped_brokers_loses_nothing,
                     a_quorum_that_is_recovered_from_an_outdated_member_loses_nothing):
            test(cluster)
            print(f"ok {test.__name__}", flush=True)


if __name__ == "__main__":
    main()
