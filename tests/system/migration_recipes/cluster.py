"""The recipes for clusters. The replaced broker has the only replica, so no other can make up for a loss."""

import subprocess
from pathlib import Path

from system.harness import wire
from system.harness.broker import free_port
from system.harness.node import KAFKA_VERSION, QUICK_START, Broker, Client, Node, ZooKeeper, jars, java
from system.harness.shell import eventually, expect
from system.migration_recipes.machine import CANARY, DEFAULT_RETENTION, GROUP, Machine, read, recipe
from system.migration_recipes.single import start_combined_node, start_with_zookeeper


def stop_when_replicated(machine: Machine) -> None:
    (under_replicated,) = recipe("## Replace the brokers of a KRaft cluster")
    eventually("no partition is under-replicated", lambda: not machine.run(under_replicated))
    machine.stop()


def serve_as_member(machine: Machine) -> None:
    machine.start()
    machine.verify("on Thalweg as a cluster member")
    machine.create("newer", "retention.ms=-1")
    machine.write(CANARY)
    stop_when_replicated(machine)


def with_zookeeper(machine: Machine) -> None:
    start_with_zookeeper(machine)
    stop_when_replicated(machine)
    machine.edit({"cluster.mode": "zookeeper"})
    serve_as_member(machine)
    machine.switch_to_kafka("3.2.0")


def with_kraft(machine: Machine) -> None:
    """Splits a combined node, replaces its broker, and undoes both."""
    port = start_combined_node(machine)
    stop_when_replicated(machine)
    combined = machine.file.read_text(encoding="utf-8")
    machine.run("".join(recipe("### Split a combined node")))
    file = machine.edit({"process.roles": "controller", "log.dirs": machine.home / "metadata",
                         "listeners": f"CONTROLLER://127.0.0.1:{port}"}, to="controller.properties")
    command = [*java("256m", version=KAFKA_VERSION), "kafka.Kafka", str(file)]
    controller = machine.keep(Node("the controller", port, command, machine.home / "controller.log"))
    controller.serve()
    machine.edit({"process.roles": "broker", "listeners": f"PLAINTEXT://{machine.address}"})
    machine.run(recipe("## Before you replace Kafka")[0].splitlines()[0])
    serve_as_member(machine)
    controller.stop()
    (machine.home / "metadata/__cluster_metadata-0").rename(machine.data / "__cluster_metadata-0")
    machine.file.write_text(combined, encoding="utf-8")
    machine.switch_to_kafka(KAFKA_VERSION)


def mirror_maker(home: Path) -> list[str]:
    """The command of Kafka 3.2.0's MirrorMaker, whose two jars come from Maven's repository."""
    for name in ("connect-mirror", "connect-mirror-client"):
        command = ["mvn", "-q", "-B", "dependency:copy", f"-Dartifact=org.apache.kafka:{name}:3.2.0", f"-DoutputDirectory={home}"]
        done = subprocess.run(command, cwd=home, capture_output=True, text=True, check=False)
        expect(f"Maven installs {name}", done.returncode == 0, done.stdout[-500:])
    return ["java", "-Xmx512m", *QUICK_START, "-cp", f"{jars('3.2.0')}/*:{home}/*", "org.apache.kafka.connect.mirror.MirrorMaker"]


def with_mirror_maker(machine: Machine) -> None:
    machine.provide("connect-mirror-maker.sh", mirror_maker(machine.home / "bin"))
    key, _, value = DEFAULT_RETENTION.partition("=")
    machine.edit({key: value})
    machine.start()
    machine.fill()
    machine.tool(f"configs --alter --broker-defaults --delete-config {key}")
    zookeeper = machine.keep(ZooKeeper(machine.home, free_port(), tick_ms=2000))
    zookeeper.serve()
    settings: dict[str, object] = {"cluster.mode": "zookeeper", "zookeeper.connect": zookeeper.address, "num.shards": 1}
    brokers = [machine.keep(Broker(machine.home, number, "thalweg", free_port(), settings)) for number in (1, 2, 3)]
    for broker in brokers:
        broker.serve()
    target = machine.environment["TARGET"] = brokers[0].address
    keep_records, mirror = recipe("## Copy with MirrorMaker 2")
    machine.run(keep_records)
    # The last command of the block replaces the shell, so that it ends with the test.
    *setup, last = mirror.strip().splitlines()
    machine.run("\n".join(setup))
    environment = [f"{name}={text}" for name, text in machine.environment.items() if name == "PATH"]
    command = ["env", "-C", str(machine.home), *environment, *last.split()]
    copier = machine.keep(Client("MirrorMaker", command, machine.home / "mirror.log"))
    copier.start()

    def has_offsets() -> bool:
        copier.check()
        with wire.Connection(target, 60) as connection:
            error, coordinator = wire.group_coordinator(connection, GROUP)
        with wire.Connection(target if error else coordinator, 60) as connection:
            return bool(wire.committed_offset(connection, GROUP, "ledger")[1] > 0)

    kept = {place: keys for place, keys in machine.written.items() if place[0] != CANARY}
    eventually("the target has all records", lambda: all(read(target, *place) == keys for place, keys in kept.items()))
    eventually("the target has the group's offset", has_offsets)
    machine.environment["BOOTSTRAP"] = target
    found = [machine.settings("orders")["retention.ms"], machine.settings("accounts")["cleanup.policy"]]
    expect("the target keeps the records", found == ["-1", "compact"], found)
    print("ok  MirrorMaker has copied all records and the offset")
