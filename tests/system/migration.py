"""Moves a secured ZooKeeper cluster of three Thalweg brokers to KRaft with `thalweg migrate`, as docs/migrate.md says.

    migration [--kind thalweg|kafka] [--controller VERSION] [--keep]

The brokers have the ids that ZooKeeper generates, from 1001. Records, offsets, an open transaction, producer ids, ACLs,
SCRAM users, a delegation token, quotas and settings must survive. On the way it makes the mistakes that the tool must catch, and
goes back to ZooKeeper once. With --kind kafka, the brokers under KRaft are Kafka's.

Data and logs are kept after a failure, and with --keep.
Requires the Python clients and Kafka 3.2.0 from tests/system/install-clients.
Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import argparse
import contextlib
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, answers, free_port, last_line
from system.harness.node import Broker, Node, ZooKeeper, installed, java, write_properties
from system.harness.shell import documented, eventually, expect, shell, shell_environment

try:
    from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
except ImportError:
    (python,) = installed('"$python"')
    if sys.executable == python or not Path(python).exists():
        sys.exit("migration: the Python clients are missing; run tests/system/install-clients")
    os.execv(python, [python, str(ROOT / "tests/run"), "migration", *sys.argv[1:]])

PARTITIONS = 3
# Only the cluster-wide default of SETUP keeps records of this age.
MONTH_AGO_MS = int(time.time() - 30 * 86_400) * 1000
# A name that ZooKeeper's paths encode.
USER = "alice@example.org"
SECURITY = {"super.users": "User:ANONYMOUS", "delegation.token.secret.key": "a secret"}
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required"
SETUP = f"""
    topics --create --topic events --partitions {PARTITIONS} --replication-factor 3 --config min.insync.replicas=2
    topics --create --topic fast --partitions 1 --replication-factor 2 --config durability=os
    topics --create --topic secret --partitions 1 --replication-factor 1 --config cleanup.policy=compact
    configs --alter --user {USER} --add-config 'SCRAM-SHA-256=[password=secret],SCRAM-SHA-512=[iterations=8192,password=other]'
    configs --alter --user {USER} --add-config producer_byte_rate=9000000
    configs --alter --user {USER} --client app --add-config consumer_byte_rate=8000000
    configs --alter --client-defaults --add-config request_percentage=312.5
    configs --alter --ip 192.0.2.1 --add-config connection_creation_rate=7
    configs --alter --broker-defaults --add-config log.retention.ms=9999999999
    configs --alter --broker 1002 --add-config log.cleaner.backoff.ms=12345
    acls --add --allow-principal User:{USER} --operation All --topic '*' --group '*' --transactional-id '*'
    acls --add --deny-principal User:{USER} --deny-host 127.0.0.1 --operation Write --topic sec --resource-pattern-type prefixed
"""
GROUP_SETUP = "configs --alter --group 'modern one' --add-config consumer.session.timeout.ms=50000"
# Each prints what a line of SETUP has stored.
DESCRIPTIONS = """
    configs --describe --entity-type topics
    configs --describe --entity-type users
    configs --describe --entity-type users --entity-type clients
    configs --describe --client-defaults
    configs --describe --ip 192.0.2.1
    configs --describe --broker-defaults
    configs --describe --broker 1002
    acls --list
    cluster cluster-id
"""


class MigratingCluster:
    def __init__(self, home: Path, kind: str, version: str) -> None:
        self.home, self.kind, self.version = home, kind, version
        self.has_new_groups = not version.startswith("3.")
        self.zookeeper = ZooKeeper(home, free_port())
        self.ports = {number: (free_port(), free_port()) for number in (1001, 1002, 1003)}
        self.old_settings: dict[str, object] = {
            "zookeeper.connect": f"{self.zookeeper.address}/chroot", "cluster.mode": "zookeeper", "broker.id": -1}
        self.brokers: list[Broker] = []
        port = free_port()
        self.new_settings: dict[str, object] = {
            "process.roles": "broker", "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{port}"}
        self.controller_settings = SECURITY | {
            "process.roles": "controller", "node.id": 1000, "listeners": f"CONTROLLER://127.0.0.1:{port}",
            "log.dirs": home / "metadata",
            "controller.listener.names": "CONTROLLER", "controller.quorum.bootstrap.servers": f"127.0.0.1:{port}",
            "authorizer.class.name": AUTHORIZER}
        self.environment = shell_environment() | {
            "BOOTSTRAP": ",".join(f"127.0.0.1:{plain}" for plain, _ in self.ports.values()), "CONTROLLERS": f"127.0.0.1:{port}",
            "KAFKA_VERSION": version}
        start = ["env", f"KAFKA_VERSION={version}",
                 f"KAFKA_JVM_PERFORMANCE_OPTS={self.environment['KAFKA_JVM_PERFORMANCE_OPTS']}",
                 str(ROOT / "scripts/kafka-controller-start.sh"), str(home / "controller.properties")]
        self.controller = Node("the controller", port, start, home / "controller.log")
        self.sasl = {"bootstrap.servers": ",".join(f"127.0.0.1:{sasl}" for _, sasl in self.ports.values()), "log_level": 0,
                     "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": USER,
                     "sasl.password": "secret"}

    def run(self, commands: str, code: int = 0) -> str:
        return shell(commands, self.home, self.environment, code)

    def tools(self, lines: str) -> str:
        return "".join(self.run(f"thalweg {line} --bootstrap-server $BOOTSTRAP") for line in lines.strip().splitlines())

    def start_brokers(self, mode: dict[str, object], kind: str = "thalweg") -> None:
        self.brokers = [self.broker(number, mode, kind) for number in self.ports]
        for broker in self.brokers:
            broker.start()
            # ZooKeeper numbers the brokers in the order of their first start.
            identity = broker.disks[0] / "meta.properties"
            broker.await_start(identity.exists)
            expect("the broker has its generated id", f".id={broker.id}\n" in identity.read_text(), identity.read_text())
        self.await_sync()

    def broker(self, number: int, mode: dict[str, object], kind: str = "thalweg") -> Broker:
        plain, sasl = self.ports[number]
        settings = SECURITY | mode | {
            "listeners": f"PLAINTEXT://127.0.0.1:{plain},SASL_PLAINTEXT://127.0.0.1:{sasl}", "num.shards": 1,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256", "authorizer.class.name": AUTHORIZER,
            "group.initial.rebalance.delay.ms": 0,
            "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": f"{MODULE};",
            "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3,
            "zookeeper.connection.timeout.ms": 60_000}
        return Broker(self.home, number, kind, plain, settings, java("256m", version=self.version) if kind == "kafka" else None)

    def await_sync(self) -> None:
        def is_in_sync() -> bool:
            for broker in self.brokers:
                broker.check()
            return all(answers(broker.port) for broker in self.brokers) and (
                self.tools("cluster list-endpoints").count("unfenced") == len(self.brokers)
                and not self.tools("topics --describe --under-replicated-partitions")
                and not self.tools("topics --describe --unavailable-partitions"))
        eventually("all replicas are in sync", is_in_sync)

    def stop_brokers(self) -> None:
        for broker in self.brokers:
            broker.stop()

    def start_controller(self) -> None:
        self.controller.serve()

    def description(self) -> set[str]:
        """What must not change: each line with its heading, and its words in an order that does not depend on the server."""
        text = self.tools(DESCRIPTIONS + ("configs --describe --group 'modern one'" if self.has_new_groups else ""))
        text += re.sub(r"\t(Leader|Isr|Configs): [^\t\n]*", "", self.tools("topics --describe"))
        # Under KRaft a broker setting holds a topic's durability. Only Thalweg also shows it as the topic's.
        skipped = "thalweg.topic.durability" if self.kind == "thalweg" else "durability"
        lines, heading = set(), ""
        for line in re.sub(r"synonyms=\{[^}]*\}", "", text).splitlines():
            words = " ".join(sorted(word.strip(",") for word in line.split()))
            heading = heading if line[:1].isspace() else words
            if skipped not in line:
                lines.add(f"{heading}: {words}")
        return lines

    def discard(self) -> None:
        for node in (*self.brokers, self.controller, self.zookeeper):
            node.discard()


class Clients:
    def __init__(self, cluster: MigratingCluster) -> None:
        self.cluster = cluster
        self.committed: list[str] = []

    def begin(self, name: str) -> tuple[Producer, list[str]]:
        """Writes to every partition in a transaction, and leaves that open."""
        producer = Producer(self.cluster.sasl | {"transactional.id": name, "transaction.timeout.ms": 900_000})
        producer.init_transactions(60)
        producer.begin_transaction()
        values = [f"{name}-{len(self.committed)}-{index}" for index in range(30)]
        for index, value in enumerate(values):
            producer.produce("events", value, partition=index % PARTITIONS, timestamp=MONTH_AGO_MS)
        expect("the records are acknowledged", producer.flush(60) == 0, name)
        return producer, values

    def commit(self, transaction: tuple[Producer, list[str]]) -> None:
        transaction[0].commit_transaction(120)
        self.committed += transaction[1]

    def read(self, group: str, count: int, protocol: str = "classic") -> list[str]:
        """Continues from the group's offsets, and commits."""
        consumer = Consumer(self.cluster.sasl | {"group.id": group, "group.protocol": protocol, "auto.offset.reset": "earliest"})
        consumer.subscribe(["events"])
        values: list[str] = []

        def has_all() -> bool:
            values.extend(message.value().decode() for message in consumer.consume(1000, 0.2) if not message.error())
            return len(values) >= count
        eventually(f"group {group} reads {count} records", has_all)
        consumer.commit(asynchronous=False)
        consumer.close()
        return sorted(values)

    def offsets(self, group: str) -> list[int]:
        consumer = Consumer(self.cluster.sasl | {"group.id": group})
        found: list[TopicPartition] = []

        def is_fetched() -> bool:
            # The client does not repeat this request when the coordinator moves.
            with contextlib.suppress(KafkaException):
                found.extend(consumer.committed([TopicPartition("events", index) for index in range(PARTITIONS)], 60))
            return bool(found)
        eventually(f"the offsets of {group} are fetched", is_fetched)
        consumer.close()
        return [partition.offset for partition in found]

    def refusal(self, topic: str) -> int | None:
        producer = Producer(self.cluster.sasl)
        errors: list[int | None] = []
        producer.produce(topic, "value", "key", on_delivery=lambda error, _message: errors.append(error and error.code()))
        producer.flush(60)
        return errors[0]

    def producer_ids(self) -> dict[str, int]:
        rows = (line.split()
                for line in self.cluster.run("thalweg transactions --bootstrap-server $BOOTSTRAP list").splitlines()[1:])
        return {row[0]: int(row[2]) for row in rows}


def prepare_with_mistakes(cluster: MigratingCluster, clients: Clients, steps: list[str]) -> None:
    """Ends with brokers that are back under ZooKeeper, and a running controller whose metadata is outdated."""
    check, format_controller, execute, finish = steps
    for name, mode in (("new", cluster.new_settings), ("server", cluster.old_settings)):
        shutil.copy(cluster.broker(1001, mode).config, cluster.home / f"{name}.properties")
    settings = cluster.controller_settings
    write_properties(cluster.home / "controller.properties",
                     {key: value for key, value in settings.items() if value != AUTHORIZER})
    expect("a controller without the authorizer is refused", "authorizer.class.name" in (said := cluster.run(check, 1)), said)
    write_properties(cluster.home / "controller.properties", settings)
    ids = re.findall(r"CLUSTER_ID=(\S+)", said := cluster.run(check))
    expect("the check names the cluster id", len(ids) == 1, said)
    cluster.environment["CLUSTER_ID"] = ids[0]
    cluster.run(format_controller)
    expect("running brokers are refused", "brokers are running" in (said := cluster.run(execute, 1)), said)
    cluster.stop_brokers()
    cluster.run(execute)
    cluster.start_controller()
    cluster.run(finish.replace(" --execute", ""))

    print("ok  mistakes are refused; going back to ZooKeeper")
    cluster.start_brokers(cluster.old_settings)
    clients.commit(clients.begin("back"))
    expect("a controller that has run is refused", "already run" in (said := cluster.run(check, 1)), said)


def copy_again(cluster: MigratingCluster, steps: list[str]) -> None:
    _, format_controller, execute, finish = steps
    cluster.stop_brokers()
    expect("the outdated copy is noticed", "older state" in (said := cluster.run(finish, 1)), said)
    cluster.controller.stop()
    shutil.rmtree(cluster.home / "metadata")
    cluster.run(format_controller + execute + execute)
    # The first verification has read the log. This one reads a snapshot.
    write_properties(cluster.home / "controller.properties",
                     cluster.controller_settings | {"metadata.log.max.record.bytes.between.snapshots": 1000})
    cluster.start_controller()
    eventually("there is a snapshot", lambda: any(int(file.name[:20]) for file in cluster.home.glob("metadata/*/*.checkpoint")
                                                  if file.name[:20].isdigit()))
    expect("the copy is exact", "advice" not in (said := cluster.run(finish)), said)
    cluster.zookeeper.stop()
    print(f"ok  {said.splitlines()[1][8:]}")


def migrate(cluster: MigratingCluster) -> None:
    check, write, finish, enable_elr = documented(ROOT / "docs/migrate.md", "## Move to KRaft")
    steps = [check, *write.splitlines(keepends=True), finish]
    cluster.zookeeper.serve()
    cluster.start_brokers(cluster.old_settings)
    cluster.tools(SETUP + (GROUP_SETUP if cluster.has_new_groups else ""))
    clients = Clients(cluster)
    groups = {"classic": "classic"} | ({"modern one": "consumer"} if cluster.has_new_groups else {})
    clients.commit(clients.begin("first"))
    for group, protocol in groups.items():
        clients.read(group, len(clients.committed), protocol)
    consumed = len(clients.committed)
    write_properties(cluster.home / "user.properties", {
        "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.jaas.config": f'{MODULE} username="{USER}" password="secret";'})
    tokens = f"thalweg delegation-tokens --bootstrap-server {cluster.sasl['bootstrap.servers']} --command-config user.properties"
    cluster.run(f"{tokens} --create --max-life-time-period -1")

    def state() -> set[str]:
        offsets = {f"offsets of {group}: {clients.offsets(group)}" for group in groups}
        ids = {f"producer id of {name}: {number}" for name, number in clients.producer_ids().items()}
        return cluster.description() | offsets | ids | {cluster.run(f"{tokens} --describe")}

    prepare_with_mistakes(cluster, clients, steps)
    unfinished = clients.begin("open")
    before = state()
    copy_again(cluster, steps)
    cluster.start_brokers(cluster.new_settings, cluster.kind)
    after = state()
    expect("nothing has changed", after == before, f"{sorted(after - before)} instead of {sorted(before - after)}")
    expect("the DENY holds", (code := clients.refusal("secret")) == KafkaError.TOPIC_AUTHORIZATION_FAILED, code)
    expect("the ALLOW holds", (code := clients.refusal("fast")) is None, code)
    print("ok  metadata, offsets, producer ids and tokens are unchanged under KRaft")

    clients.commit(unfinished)
    clients.commit(clients.begin("new"))
    ids = clients.producer_ids()
    expect("no producer id is given out again", ids.pop("new") > max(ids.values()), ids)
    if cluster.has_new_groups:
        cluster.run(enable_elr)
    cluster.brokers[0].stop()
    clients.commit(clients.begin("first"))
    expect("every record is there once", (read := clients.read("all", len(clients.committed))) == sorted(clients.committed), read)
    for group, protocol in groups.items():
        rest = sorted(clients.committed[consumed:])
        expect(f"group {group} continues", (read := clients.read(group, len(rest), protocol)) == rest, read)
    print(f"ok  {len(clients.committed)} records are there once, with the transaction that was open; groups continue")

    if cluster.kind == "thalweg":
        returning = cluster.brokers[0] = cluster.broker(1001, cluster.old_settings)
        returning.start()
        returning.await_stop()
        expect("a broker cannot return to ZooKeeper", "KRaft" in (said := last_line(returning.log)), said)
        print("ok  a broker that has run under KRaft refuses ZooKeeper")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", choices=("thalweg", "kafka"), default="thalweg", help="the brokers under KRaft")
    parser.add_argument("--controller", default="4.4.0", metavar="VERSION", help="the controller's Kafka release")
    parser.add_argument("--keep", action="store_true", help="keep files and logs")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    home = Path(tempfile.mkdtemp(prefix="thalweg-migration."))
    cluster = MigratingCluster(home, options.kind, options.controller)
    try:
        migrate(cluster)
    except (HarnessError, KafkaException) as error:
        print(f"migration: {error}\nfiles and logs are in {home}", file=sys.stderr)
        return 1
    finally:
        cluster.discard()
    if options.keep:
        print(f"files and logs are in {home}")
    else:
        shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
