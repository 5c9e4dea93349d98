"""A secured standalone broker with a tiered topic grows to three on etcd, and then loses its disk. Java is not available."""

import re
import shutil
from functools import partial

from system.harness import wire
from system.harness.broker import free_port, program
from system.harness.etcd import Etcd
from system.harness.node import Node, write_properties
from system.harness.shell import eventually, expect
from system.migration_recipes.machine import DEFAULT_RETENTION, GROUP, RECORDS, Machine, read, recipe

MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required"
# A name that the store's paths encode.
USER = "alice@example.org"
# What a KRaft controller needs too.
SHARED: dict[str, object] = {
    "super.users": "User:ANONYMOUS", "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "delegation.token.secret.key": "a secret", "remote.log.storage.system.enable": "true"}
SETUP = f"""
    configs --alter --user {USER} --add-config 'SCRAM-SHA-256=[password=secret]'
    configs --alter --user {USER} --client app --add-config consumer_byte_rate=8000000
    configs --alter --client-defaults --add-config request_percentage=312.5
    configs --alter --group 'modern one' --add-config consumer.session.timeout.ms=50000
    acls --add --allow-principal User:{USER} --operation All --topic '*' --group '*'
    acls --add --deny-principal User:{USER} --operation All --topic acc --resource-pattern-type prefixed
    topics --create --topic payments --config retention.ms=-1
"""
DESCRIPTIONS = ("configs --describe --entity-type users", "configs --describe --entity-type users --entity-type clients",
                "configs --describe --client-defaults", "configs --describe --group 'modern one'", "acls --list",
                "cluster cluster-id")
TRANSACTIONAL = 0x10


class Workload:
    """Everything that must survive, on the broker of a machine and on those that join it."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.logins: dict[str, str] = {}
        self.description: list[str] = []
        self.producer = (-1, -1)
        (machine.home / "objects").mkdir()
        machine.edit(SHARED | self.listeners(machine.port) | {
            "sasl.enabled.mechanisms": "SCRAM-SHA-256", "rsm.config.storage.root": machine.home / "objects",
            "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": f"{MODULE};",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "remote.log.manager.task.interval.ms": 500, "log.retention.check.interval.ms": 500})
        write_properties(machine.home / "user.properties", {
            "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.jaas.config": f'{MODULE} username="{USER}" password="secret";'})

    def listeners(self, port: int) -> dict[str, object]:
        login = self.logins.setdefault(f"127.0.0.1:{port}", f"127.0.0.1:{free_port()}")
        return {"listeners": f"PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://{login}"}

    def join(self, number: int, port: int, more: dict[str, object]) -> Node:
        """Starts another broker with a copy of the first one's file."""
        home = self.machine.home
        file = self.machine.edit(self.listeners(port) | {"log.dirs": home / f"data-{number}"} | more, to=f"{number}.properties")
        node = self.machine.keep(Node(f"broker {number}", port, [program("thalweg-server"), str(file)], home / f"{number}.log"))
        node.serve()
        self.machine.wait(f"{node.name} has joined", lambda to: node.address in wire.members(to)[0].values())
        return node

    def as_user(self, line: str) -> str:
        login = self.logins[self.machine.address]
        return self.machine.run(f"thalweg {line} --bootstrap-server {login} --command-config user.properties")

    def describe(self) -> list[str]:
        text = "".join(map(self.machine.tool, DESCRIPTIONS)) + self.as_user("delegation-tokens --describe")
        return sorted(text.splitlines() + re.findall(r"Topic: \S+\tTopicId: \S+", self.as_user("topics --describe")))

    def fill(self) -> None:
        machine = self.machine
        machine.fill()
        for line in SETUP.strip().splitlines():
            machine.tool(line)
        machine.create("history", "remote.storage.enable=true local.retention.ms=1 segment.bytes=1024")
        for _ in range(10):
            machine.write("history")
        eventually("the oldest records are only remote", lambda: not (machine.data / f"history-0/{0:020}.log").exists())
        self.as_user("delegation-tokens --create --max-life-time-period -1")

        def begin(to: wire.Connection) -> bool:
            wire.find_transaction_coordinator(to, "open")
            error, number, epoch = wire.init_producer(to, "open", 900_000)
            self.producer = (number, epoch)
            return not error and wire.add_partitions(to, "open", self.producer, "payments") == {0: 0}
        machine.wait("a transaction begins", begin)
        batch = wire.batch([b"paid"], attributes=TRANSACTIONAL, producer=(*self.producer, 0))
        machine.wait("it has a record", lambda to: wire.produce(to, "payments", batch, transactional_id="open")[0] == 0)
        self.description = self.describe()

    def verify(self, when: str) -> None:
        machine = self.machine
        machine.verify(when)
        expect(f"the metadata is the same {when}", (now := self.describe()) == self.description, set(now) ^ set(self.description))
        expect("the ACLs apply", "ledger" in (said := self.as_user("topics --list")) and "accounts" not in said, said)
        ids: list[tuple[int, int, int]] = []

        def has_id(to: wire.Connection) -> bool:
            ids.append(wire.init_producer(to))
            return not ids[-1][0]
        machine.wait("a producer gets an id", has_id)
        expect("no producer id is given out again", ids[-1][1] > self.producer[0], ids)

    def commit(self) -> None:
        def commits(to: wire.Connection) -> bool:
            error, address = wire.transaction_coordinator(to, "open")
            with wire.Connection(self.machine.address if error else address, 60) as coordinator:
                return wire.end_transaction(coordinator, "open", self.producer, True) == 0
        expect("the transaction is still open", (keys := self.machine.keys("payments")) == [None], keys)
        self.machine.wait("the transaction commits", commits)
        eventually("its record has a commit marker", lambda: read(self.machine.address, "payments", 0) == [None, b"\0\0\0\1"])


def takes_records(address: str, topic: str) -> bool:
    with wire.Connection(address, 60) as to, wire.Connection(wire.leaders(to, topic).get(0) or address, 60) as leader:
        return bool(wire.produce(leader, topic, wire.batch([b"new"]))[0] == 0)


def to_three_brokers(machine: Machine) -> None:
    machine.provide("java", ["false"])
    workload, retention = Workload(machine), DEFAULT_RETENTION.partition("=")[0]
    machine.start()
    workload.fill()
    # New brokers do not inherit this, and would delete their replicas of the month-old records.
    machine.tool(f"configs --alter --broker 1 --add-config {DEFAULT_RETENTION}")
    machine.tool(f"configs --alter --broker-defaults --delete-config {retention}")
    etcd = machine.start_etcd(is_secured=True)
    target = etcd.settings() | {"default.replication.factor": 3, "offsets.topic.replication.factor": None}
    machine.write_new_file(target | {"super.users": None})
    said = machine.run(recipe("## Move the metadata")[0], 1)
    expect("the plan finds a fault while the broker runs", "ClusterAction" in said and said.count("FAULT") == 1, said)
    machine.run(backup := recipe("### Back up first")[0])
    machine.stop()
    print(machine.migrate(target))
    (machine.home / "open").mkdir()
    with Etcd(machine.home / "open").running() as unprotected:
        machine.write_new_file(unprotected.settings())
        said = machine.run(recipe("## Move the metadata")[1], 1)
        expect("the credentials do not move to an open store", "open to anybody" in said, said)
    machine.start()
    workload.verify("on the first member")
    machine.write("history")
    machine.wait("it takes offsets", lambda to: wire.commit_offset(to, GROUP, "ledger", RECORDS) == 0)
    second, _ = (workload.join(number, free_port(), {"broker.id": number}) for number in (2, 3))
    for number, step in enumerate(recipe("## Grow from one broker to three")):
        machine.run(step)
        machine.tool(f"topics --create --topic later-{number}")
        eventually("a new topic takes records", partial(takes_records, machine.address, f"later-{number}"))
        workload.description += re.findall(r"Topic: \S+\tTopicId: \S+", machine.tool(f"topics --describe --topic later-{number}"))
    workload.description.sort()
    expect("the old backup is kept", "cluster member" in (said := machine.run(f"! {backup.strip()} 2>&1")), said)
    said = machine.run("thalweg backup --config server.properties --to member --quiet 2>&1")
    expect("a scheduled job learns what a member's backup lacks", "cannot restore" in said, said)
    assert machine.broker is not None
    machine.broker.kill()
    shutil.rmtree(machine.data)
    machine.broker = second
    machine.address = machine.environment["BOOTSTRAP"] = second.address
    machine.wait("the first broker is gone", lambda to: 1 not in wire.members(to)[0])
    workload.verify("without the first disk")
    workload.commit()
