"""Gives the brokers of a cluster on etcd wrong settings and an emptied etcd, and verifies that they delete nothing.

    cluster-mistakes [--etcd-version 3.4|current] [--keep]

The records are a month old. Only their topic's retention.ms, which is in etcd, protects them from the brokers' default retention.
Each mistake must be logged with the setting to check. At the end etcd gets its disk back, and every record must be served.

Data and logs are kept after a failure, and with --keep. Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import argparse
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, events, free_port, last_line, program
from system.harness.cluster import Cluster
from system.harness.etcd import PREFIX, VERSIONS, Etcd
from system.harness.expectation import await_true, expect
from system.harness.keys import must, run
from system.harness.node import Broker, Node
from system.harness.view import View, create_topic, look

TOPIC, PARTITIONS = "archive", 3
DAY_MS = 86_400_000
SESSION_S = 3
# NOT_LEADER_OR_FOLLOWER and KAFKA_STORAGE_ERROR.
NOT_LEADING = (6, 56)
SETTINGS: dict[str, object] = {
    "num.shards": 1, "log.retention.ms": DAY_MS, "log.retention.check.interval.ms": 100,
    "etcd.session.timeout.ms": 1000 * SESSION_S, "auto.leader.rebalance.enable": "false"}


class Mistreated(Cluster[Broker]):
    def __init__(self, home: Path, etcd: Etcd) -> None:
        brokers = [Broker(home, number, "thalweg", free_port(), etcd.settings() | SETTINGS) for number in (1, 2, 3)]
        super().__init__(home, brokers, ())
        self.etcd = etcd
        self.values: list[bytes] = []

    def await_agreement(self, partitions: int = PARTITIONS) -> View:
        def agreed() -> View | None:
            self.check()
            view, *others = {look(broker, TOPIC) for broker in self.brokers}
            is_whole = view and not others and len(view.brokers) == 3 and view.controller > 0 and partitions == sum(
                one.leader > 0 and len(one.in_sync) == 3 for one in view.partitions)
            return view if view and is_whole and self.leaders_have_their_roles(view) else None

        return await_true("all replicas are in sync", agreed, lambda: [str(look(broker, TOPIC)) for broker in self.brokers])

    def leaders_have_their_roles(self, view: View) -> bool:
        """After a crash, the metadata names a leader while that still compares its log with the others."""
        for partition in view.partitions:
            with wire.Connection(self.brokers[partition.leader - 1].address) as connection:
                if wire.fetch(connection, TOPIC, 0, partition=partition.number)[0] in NOT_LEADING:
                    return False
        return True

    def start(self, partitions: int = PARTITIONS) -> View:
        for broker in self.brokers:
            broker.start()
        return self.await_agreement(partitions)

    def serves(self, view: View) -> None:
        """Every leader of `view` accepts one more old record with acks=all, and returns all records."""
        self.values.append(b"old record %d." % len(self.values))
        batch = wire.batch(self.values[-1:], timestamp=int(time.time() * 1000) - 30 * DAY_MS)
        for partition in view.partitions:
            with wire.Connection(self.brokers[partition.leader - 1].address) as connection:
                produced = wire.produce(connection, TOPIC, batch, partition=partition.number)
                expect(produced == (0, len(self.values) - 1), f"partition {partition}: error and offset are {produced}")
                for offset, value in enumerate(self.values):
                    error, _, data = wire.fetch(connection, TOPIC, offset, partition=partition.number)
                    expect(not error and value in data, f"partition {partition} has lost offset {offset}: error {error}")

    def replicas_with_oldest_record(self) -> int:
        logs = [broker.disks[0] / f"{TOPIC}-{number}" for broker in self.brokers for number in range(PARTITIONS)]
        stored = [b"".join(segment.read_bytes() for segment in log.glob("*.log")) for log in logs]
        return sum(self.values[0] in data for data in stored)

    def refuses(self, *overrides: str, named: str, event: str | None = None) -> None:
        """With these settings broker 1 exits, names the cause, and changes neither its files nor etcd's nodes."""
        def state() -> object:
            files = {file: file.read_bytes() for file in broker.disks[0].rglob("*") if file.is_file() and file.name != ".lock"}
            return files, [key for key in self.keys() if "//" in key]

        broker = self.brokers[0]
        words = [word for setting in overrides for word in ("--override", setting)]
        mistaken, before = Node(f"broker 1 with {overrides}", broker.port, [*broker.command, *words], broker.log), state()
        mistaken.start()
        mistaken.await_stop()
        expect(mistaken.process and mistaken.process.returncode == 1, f"{mistaken.name} did not exit with 1")
        expect(named in last_line(broker.log), f"{mistaken.name} does not name {named}: {last_line(broker.log)}")
        expect(not event or events(mistaken.logged(), event), f"{mistaken.name} did not log {event}")
        expect("secret" not in mistaken.logged(), f"{mistaken.name} logged a password")
        expect(state() == before, f"{mistaken.name} has changed its files or etcd")

    def keys(self) -> list[str]:
        return self.etcd.ctl("get", "--prefix", "", "--keys-only").split()

    def copy_etcd(self, source: Path, target: Path) -> None:
        self.etcd.kill()
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(source, target)
        self.etcd.serve()

    def survives_empty_etcd(self, view: View) -> None:
        await_true("every broker reports the empty etcd", lambda: all(
            "/cluster/id" in "".join(events(broker.logged(), "event=etcd_server_refused")) for broker in self.brokers))
        time.sleep(2 * SESSION_S)
        self.serves(view)
        for broker in self.brokers:
            broker.kill()
        expect(not self.keys(), f"the brokers have written to the empty etcd: {self.keys()}")
        expect(self.replicas_with_oldest_record() == 3 * PARTITIONS, "a replica has lost records")
        self.refuses(named=f"etcd.prefix={PREFIX}", event="event=cluster_id_missing")
        self.copy_etcd(self.home / "saved", self.etcd.members[0].data)


def prepare(cluster: Mistreated) -> None:
    """Three brokers store old records."""
    controller = cluster.brokers[cluster.start(partitions=0).controller - 1]
    create_topic(controller, TOPIC, PARTITIONS, 3, {"retention.ms": str(365 * DAY_MS)})
    cluster.serves(cluster.await_agreement())
    cluster.stop_brokers()


def wrong_endpoint(cluster: Mistreated) -> None:
    """A closed port, etcd's peer port, and https for a plaintext etcd stop the start."""
    (member,) = cluster.etcd.members
    for url in (f"http://127.0.0.1:{free_port()}", member.peer_url, f"https://{member.address}"):
        cluster.refuses(f"etcd.endpoints={url}", "etcd.connection.timeout.ms=1000", named=f"etcd.endpoints={url}")


def wrong_login(cluster: Mistreated) -> None:
    """A wrong password and an unknown user stop the start."""
    cluster.refuses("etcd.password=wrong-secret", named="etcd.password", event="event=etcd_login_refused")
    cluster.refuses("etcd.username=nobody", named="etcd.username", event="event=etcd_login_refused")


def wrong_prefix(cluster: Mistreated) -> None:
    """A forbidden prefix, an unused one, and that of another cluster stop the start."""
    cluster.refuses("etcd.prefix=/other", named="etcd.prefix", event="event=etcd_login_refused")
    cluster.etcd.ctl("role", "grant-permission", "thalweg", "--prefix", "readwrite", "/other/")
    cluster.refuses("etcd.prefix=/other", named="etcd.prefix=/other", event="event=cluster_id_missing")
    settings = cluster.etcd.settings() | SETTINGS | {"etcd.prefix": "/other"}
    with Broker(cluster.home, 4, "thalweg", free_port(), settings).running() as other:
        other.stop()
    cluster.refuses("etcd.prefix=/other", named="etcd.prefix=/other", event="event=cluster_id_mismatch")
    cluster.etcd.ctl("del", "--prefix", "/other/")


def start_and_save_etcd(cluster: Mistreated) -> View:
    cluster.serves(cluster.start())
    cluster.copy_etcd(cluster.etcd.members[0].data, cluster.home / "saved")
    # So that the brokers are connected again, and get a deletion as events of their watches.
    await_true("all brokers watch etcd", lambda: "_mvcc_watcher_total 3\n" in cluster.etcd.members[0].get("/metrics"))
    # A broker whose progress is not ahead of the copy does not notice the restore, and the others then wait for its restart.
    saved_at = (cluster.home / "saved").stat().st_ctime
    files = [broker.disks[0] / "thalweg.progress" for broker in cluster.brokers]
    await_true("all brokers have recorded their progress", lambda: all(file.stat().st_mtime > saved_at for file in files))
    return cluster.await_agreement()


def deleted_keys(cluster: Mistreated) -> None:
    """After etcdctl del --prefix, running brokers serve, and a stopped one does not start."""
    view = start_and_save_etcd(cluster)
    cluster.etcd.ctl("del", "--prefix", PREFIX)
    cluster.survives_empty_etcd(view)


def empty_disk(cluster: Mistreated) -> None:
    """The same holds if etcd returns with an empty disk."""
    view = start_and_save_etcd(cluster)
    cluster.etcd.wipe()
    cluster.etcd.serve()
    cluster.etcd.enable_users()
    cluster.survives_empty_etcd(view)


def unmounted_disk(cluster: Mistreated) -> None:
    """The start and the doctor warn of a missing and of an older disk, and an only replica waits for its disk."""
    def doctor() -> str:
        return run(program("thalweg"), "doctor", "--config", broker.command[-1])[1]

    def leader() -> int | None:
        view = look(broker, "single")
        return view.partitions[0].leader if view and view.partitions else None

    cluster.start()
    broker, real = cluster.brokers[0], cluster.home / "real"
    must(program("thalweg"), "topics", "--bootstrap-server", broker.address, "--create", "--topic", "single",
         "--replica-assignment", "1", "--config", "retention.ms=-1")
    with wire.Connection(broker.address) as connection:
        await_true("a record is stored", lambda: wire.produce(connection, "single", wire.batch([b"only copy"])) == (0, 0))
    broker.stop()
    expect("is missing" not in (said := doctor()) and "is older" not in said, said)
    broker.disks[0].rename(real)
    expect(f"{broker.disks[0]} is missing" in (said := doctor()), said)
    broker.start()
    await_true("the partition is held", lambda: events(broker.logged(), "event=only_copy_missing") and leader() == -1)
    expect(events(broker.logged(), "event=log_dir_missing"), "the start does not report the missing disk")
    cluster.serves(cluster.await_agreement())
    broker.stop()
    shutil.rmtree(broker.disks[0])
    real.rename(broker.disks[0])
    expect(f"{broker.disks[0]} is older" in (said := doctor()), said)
    broker.serve()
    await_true("the start reports the older disk", lambda: events(broker.logged(), "event=log_dir_older"))
    with wire.Connection(broker.address) as connection:
        await_true("the record is served", lambda: b"only copy" in wire.fetch(connection, "single", 0)[2])
    cluster.serves(cluster.await_agreement())
    cluster.stop_brokers()


def run_standalone(cluster: Mistreated, broker: Broker, record: bytes | None = None) -> None:
    """Starts and stops a member with cluster.mode=standalone, and prepares its return as the manual says."""
    own = [line for line in Path(broker.command[-1]).read_text().splitlines() if not line.startswith("etcd.")]
    (config := cluster.home / "standalone.properties").write_text("\n".join([*own, "cluster.mode=standalone", ""]))
    port = free_port()
    overrides = ["--override", f"listeners=PLAINTEXT://127.0.0.1:{port}", "--override", "log.retention.ms=-1"]
    with Node("broker 1, standalone", port, [*broker.command[:-1], str(config), *overrides], broker.log).running() as alone:
        if record:
            with wire.Connection(alone.address) as connection:
                expect(wire.produce(connection, TOPIC, wire.batch([record]))[0] == 0, "the standalone broker refuses a record")
        alone.stop()
    (broker.disks[0] / "__cluster_metadata-0").rename(cluster.home / f"metadata-{port}")


def standalone_writes(cluster: Mistreated) -> None:
    """A member that has accepted records as a standalone broker rejoins only without them."""
    cluster.start()
    broker = cluster.brokers[0]
    broker.kill()
    run_standalone(cluster, broker, record=b"standalone")
    member = Node("broker 1, diverged", broker.port, broker.command, broker.log)
    member.start()
    member.await_stop()
    refusal = "".join(events(member.logged(), "event=rejoin_refused"))
    expect(f": {TOPIC}-0." in refusal, f"the refusal does not name the one partition: {last_line(broker.log)}")
    (broker.disks[0] / f"{TOPIC}-0").rename(cluster.home / "diverged")
    broker.start()
    cluster.serves(cluster.await_agreement())
    cluster.stop_brokers()


def standalone_with_short_log(cluster: Mistreated) -> None:
    """The last ISR member has lost records, which a standalone run accepts. The other replicas must keep them."""
    cluster.start()
    for broker in reversed(cluster.brokers):
        broker.stop()
    for segment in (cluster.brokers[0].disks[0] / f"{TOPIC}-0").glob("*.log"):
        segment.write_bytes(b"")
    run_standalone(cluster, cluster.brokers[0])
    cluster.serves(cluster.start())
    cluster.stop_brokers()


def canary(cluster: Mistreated) -> None:
    """Every record is still served, and the default retention does delete them once the topic's own is removed."""
    view = cluster.start()
    cluster.serves(view)
    leader = cluster.brokers[view.partitions[0].leader - 1]
    must(program("thalweg"), "configs", "--bootstrap-server", leader.address, "--alter", "--topic", TOPIC,
         "--delete-config", "retention.ms")
    began = time.monotonic()
    with wire.Connection(leader.address) as connection:
        await_true("the records expire", lambda: wire.list_offset(connection, TOPIC, wire.EARLIEST)[2] > 0)
    expect(time.monotonic() - began < 2 * SESSION_S, "retention takes longer than the brokers ran with an empty etcd")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--etcd-version", choices=VERSIONS, help="of scripts/install-etcd (the etcd in PATH, or else current)")
    parser.add_argument("--keep", action="store_true", help="keep data and logs")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    home, keep, cluster = Path(tempfile.mkdtemp(prefix="thalweg-cluster-mistakes.")), options.keep, None
    try:
        with Etcd(home, version=options.etcd_version).running() as etcd:
            etcd.enable_users()
            cluster = Mistreated(home, etcd)
            for check in (prepare, wrong_endpoint, wrong_login, wrong_prefix, deleted_keys, empty_disk, unmounted_disk,
                          standalone_writes, standalone_with_short_log, canary):
                began = time.monotonic()
                check(cluster)
                print(f"ok  {time.monotonic() - began:4.1f} s  {check.__doc__}", flush=True)
        return 0
    except (HarnessError, OSError, wire.Closed) as error:
        print(f"cluster-mistakes: {error}", file=sys.stderr)
        keep = True
        return 1
    finally:
        for broker in cluster.brokers if cluster else ():
            broker.discard()
        if keep:
            print(f"data and logs are in {home}")
        else:
            shutil.rmtree(home)


if __name__ == "__main__":
    sys.exit(main())
