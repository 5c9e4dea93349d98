"""Three brokers on etcd shrink to a standalone one, which then moves as in a container. No Kafka runs."""

import re

from system.harness import wire
from system.harness.etcd import Etcd
from system.harness.shell import expect
from system.migration_recipes.machine import Machine, recipe
from system.migration_recipes.mistakes import empty_broker, refuse
from system.migration_recipes.single import STANDALONE

# 100 days, which keeps the month-old records.
STORED_RETENTION = "log.retention.ms=8640000000"


def to_one_broker(machine: Machine) -> None:
    etcd = machine.start_etcd()
    machine.edit(etcd.settings() | {"offsets.topic.replication.factor": None, "offsets.topic.num.partitions": 3})
    machine.start()
    machine.fill()
    others = [empty_broker(machine, f"broker-{number}", {"broker.id": number}) for number in (2, 3)]
    for other in others:
        other.serve()
    machine.wait("all brokers have joined", lambda to: len(wire.members(to)[0]) == 3)
    machine.run("".join(recipe("## Grow from one broker to three")))
    machine.tool("topics --create --topic elsewhere --replica-assignment 2:3 --config min.insync.replicas=2")
    machine.write_new_file(STANDALONE)
    said = machine.run(recipe("## Move the metadata")[0], 1)
    expect("the plan has one fault, and names its fix", said.count("FAULT") == 1 and "decommission 2 3 --shrink" in said, said)
    lower, shrink = recipe("## Shrink to one broker")
    machine.run(lower)
    commands = re.findall(r"thalweg configs .*", said := machine.run(shrink, 1))
    expect("a topic's own minimum stops the command", any("--topic elsewhere" in line for line in commands), said)
    machine.run("\n".join(commands))
    machine.wait("it is lowered", lambda _: machine.settings("elsewhere")["min.insync.replicas"] == "1")
    machine.tool(f"configs --alter --broker 2 --add-config {STORED_RETENTION}")
    said = machine.run(shrink, 1)
    expect("a longer retention of broker 2 stops it", "differ in log.retention.ms" in said and "Nothing was" in said, said)
    machine.tool("configs --alter --broker 2 --delete-config log.retention.ms")
    machine.run(shrink)
    machine.write("elsewhere")
    for other in others:
        other.stop()
    refuse(machine, STANDALONE, "is running")
    machine.stop()
    machine.migrate(STANDALONE)
    machine.start()
    machine.verify("on the broker that remains")
    in_container(machine, etcd)


def in_container(machine: Machine, etcd: Etcd) -> None:
    """A variable names the old place of the metadata. Afterwards the file keeps more than the stored default."""
    machine.edit({"cluster.mode": None})
    machine.environment |= {"KAFKA_CLUSTER_MODE": "standalone", "config": "server.properties", "ETCD": etcd.endpoints}
    plan, execute = recipe("### In containers")
    expect("the plan names the variable", "remove KAFKA_CLUSTER_MODE" in (said := machine.run(plan)), said)
    machine.tool(f"configs --alter --broker-defaults --add-config {STORED_RETENTION}")
    machine.stop()
    machine.run(execute)
    del machine.environment["KAFKA_CLUSTER_MODE"]
    machine.edit(etcd.settings() | {"log.retention.hours": -1})
    machine.start()
    machine.verify("on etcd again")
    broker = machine.broker
    assert broker is not None
    machine.wait("the broker warns of the stored retention", lambda _: "retention_overridden" in broker.logged())
