"""A single broker goes from Kafka to Thalweg, back to Kafka, and to Thalweg again. Each changes topics and settings."""

import re

from system.harness.broker import ROOT, free_port
from system.harness.node import KAFKA_VERSION, ZooKeeper, format_storage, java
from system.harness.shell import documented, eventually, expect
from system.migration_recipes.machine import CANARY, DAY_MS, DEFAULT_RETENTION, Machine, recipe

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
STANDALONE: dict[str, object] = {"cluster.mode": "standalone"}


def add_user(machine: Machine) -> None:
    machine.tool("configs --alter --user alice --add-config producer_byte_rate=900000")
    machine.tool("configs --alter --user alice --add-config 'SCRAM-SHA-256=[iterations=5000,password=secret]'")


def start_with_zookeeper(machine: Machine, protocol: str | None = None) -> ZooKeeper:
    zookeeper = machine.keep(ZooKeeper(machine.home, free_port(), tick_ms=2000))
    zookeeper.serve()
    machine.edit({"zookeeper.connect": zookeeper.address, "inter.broker.protocol.version": protocol})
    machine.start("3.2.0")
    machine.fill()
    return zookeeper


def combined_node(machine: Machine, port: int) -> dict[str, object]:
    return {
        "broker.id": None, "node.id": 1, "process.roles": "broker,controller", "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": f"1@127.0.0.1:{port}",
        "listeners": f"PLAINTEXT://{machine.address},CONTROLLER://127.0.0.1:{port}"}


def start_combined_node(machine: Machine) -> int:
    """Returns the controller's port."""
    port: int = free_port()
    machine.edit(combined_node(machine, port))
    format_storage(java("128m", version=KAFKA_VERSION), machine.file, CLUSTER_ID)
    machine.start(KAFKA_VERSION)
    machine.fill()
    return port


def replace(machine: Machine) -> None:
    machine.write_new_file(STANDALONE)
    said = machine.run(recipe("## Move the metadata")[0])
    expect("the plan is shown beside Kafka", "once Kafka has stopped" in said, said)
    machine.stop()
    machine.migrate(STANDALONE)
    machine.run(recipe("## Before you replace Kafka")[0].splitlines()[0])
    machine.start()
    machine.verify("on a standalone Thalweg")


def use_thalweg(machine: Machine) -> None:
    """Makes changes that Kafka's old metadata lacks."""
    expect("orders has Kafka's default", f"={machine.settings('orders')['retention.ms']}" in DEFAULT_RETENTION, "another")
    expect("the canary has its setting", (found := machine.settings(CANARY)["retention.ms"]) == str(DAY_MS), found)
    machine.create("newer", "retention.ms=-1 durability=os compression.zstd.level=5 segment.bytes=4096")
    machine.tool("topics --alter --topic orders --partitions 2")
    machine.write("orders", 1)
    machine.tool("topics --delete --topic accounts")
    del machine.written["accounts", 0]
    machine.create("accounts", "cleanup.policy=compact")
    machine.tool("configs --alter --broker-defaults --add-config log.segment.bytes=2000000")
    machine.tool("configs --alter --broker 1 --add-config log.roll.ms=987654321")


def expect_carried_settings(machine: Machine) -> None:
    settings = machine.settings("accounts")
    found = [settings[key] for key in ("cleanup.policy", "segment.bytes", "segment.ms")]
    expect("Kafka has the topic's, the cluster's and the broker's settings", found == ["compact", "2000000", "987654321"], found)
    expect("the offsets are compacted", (policy := machine.settings("__consumer_offsets")["cleanup.policy"]) == "compact", policy)
    said = machine.tool("configs --describe --user alice")
    expect("Kafka has the quota and the user", "900000" in said and "iterations=5000" in said, said)
    machine.tool("configs --alter --topic newer --add-config retention.bytes=1000000")


def return_to_thalweg(machine: Machine) -> None:
    """A retention that Kafka has lifted must not apply again."""
    machine.tool(f"configs --alter --topic {CANARY} --add-config retention.ms=-1")
    machine.write("ledger")
    replace(machine)
    expect("Thalweg's old setting is gone", (found := machine.settings(CANARY)["retention.ms"]) == "-1", found)


def remove_newer_groups(machine: Machine) -> None:
    compact, roll, find, clean_up = documented(ROOT / "docs/zookeeper.md", "### Remove the records of newer groups")
    machine.tool("console-consumer --topic ledger --group modern --from-beginning --max-messages 1 "
                 "--command-property group.protocol=consumer")
    machine.stop()
    said = machine.run("thalweg migrate --from server.properties --to old.properties --execute", 1)
    expect("the tool refuses these records", "Remove the records of newer groups" in said, said)
    machine.edit({"group.coordinator.rebalance.protocols": "classic", "group.share.enable": "false"})
    machine.start()
    machine.verify("without the consumer protocol")
    machine.tool("consumer-groups --delete --group modern")
    expect("the records are found", bool(machine.run(find)), "nothing")
    machine.run(compact)
    eventually("the records are gone", lambda: not machine.run(f"{{\n{roll}}} >/dev/null\nsleep 5\n{find.rstrip()} || :"))
    machine.run(clean_up)


def with_zookeeper(machine: Machine) -> None:
    zookeeper = start_with_zookeeper(machine)
    add_user(machine)
    machine.run("".join(recipe("## Before you replace Kafka")))
    replace(machine)
    use_thalweg(machine)
    remove_newer_groups(machine)
    machine.write(CANARY)
    machine.stop()
    machine.expect_kafkas_refusal("3.2.0", "old.properties", "ClusterIdZNode")
    said = machine.migrate({"zookeeper.connect": zookeeper.address})
    expect("the plan names what it leaves out", "compression.zstd.level" in said, said)
    machine.switch_to_kafka("3.2.0")
    expect_carried_settings(machine)
    return_to_thalweg(machine)


def with_old_protocol(machine: Machine) -> None:
    """This Kafka gives its topics no ids."""
    start_with_zookeeper(machine, protocol="2.7")
    replace(machine)


def with_kraft(machine: Machine) -> None:
    port = start_combined_node(machine)
    add_user(machine)
    machine.stop()
    plan, execute = recipe("## Move the metadata")
    # The tool first reads this file when Kafka's metadata log is already gone.
    checkpoint = machine.data / "recovery-point-offset-checkpoint"
    intact = checkpoint.read_bytes()
    checkpoint.write_text("damaged", encoding="utf-8")
    machine.write_new_file(STANDALONE)
    machine.run(execute, 1)
    machine.expect_refusal("new.properties", "migration_unfinished")
    checkpoint.write_bytes(intact)
    machine.migrate(STANDALONE)
    machine.start()
    use_thalweg(machine)
    machine.stop()
    machine.expect_kafkas_refusal(KAFKA_VERSION, "old.properties", "run.thalweg.migrate")
    machine.start()
    machine.verify("on Thalweg, after Kafka was started by mistake")
    machine.write(CANARY)
    machine.stop()
    # The way back to Thalweg then reads a snapshot.
    combined = combined_node(machine, port) | {
        "controller.quorum.voters": None, "controller.quorum.bootstrap.servers": f"127.0.0.1:{port}",
        "metadata.log.dir": machine.home / "metadata", "metadata.log.max.record.bytes.between.snapshots": 1000}
    machine.write_new_file(combined)
    machine.provide("kafka-storage.sh", [*java("128m", version=KAFKA_VERSION), "kafka.tools.StorageTool"])
    machine.run(re.findall(r"kafka-storage\.sh format .*", machine.run(plan))[0])
    machine.migrate(combined)
    machine.switch_to_kafka(KAFKA_VERSION)
    expect_carried_settings(machine)
    return_to_thalweg(machine)
