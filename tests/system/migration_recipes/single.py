"""A single broker goes from Kafka to Thalweg, back to Kafka, and to Thalweg again. Each changes topics and settings."""

from system.harness.broker import ROOT, free_port
from system.harness.node import KAFKA_VERSION, Node, ZooKeeper, format_storage, java, write_properties
from system.harness.shell import eventually, expect
from system.migration_recipes.machine import CANARY, DAY_MS, DEFAULT_RETENTION, Machine, recipe

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"


def start_with_zookeeper(machine: Machine) -> ZooKeeper:
    zookeeper = machine.keep(ZooKeeper(machine.home, free_port(), tick_ms=2000))
    zookeeper.serve()
    machine.edit({"zookeeper.connect": zookeeper.address})
    machine.start("3.2.0")
    machine.fill()
    return zookeeper


def start_combined_node(machine: Machine) -> int:
    """Returns the controller's port."""
    port: int = free_port()
    machine.edit({
        "broker.id": None, "node.id": 1, "process.roles": "broker,controller", "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": f"1@127.0.0.1:{port}",
        "listeners": f"PLAINTEXT://{machine.address},CONTROLLER://127.0.0.1:{port}"})
    format_storage(java("128m", version=KAFKA_VERSION), machine.file, CLUSTER_ID)
    machine.start(KAFKA_VERSION)
    machine.fill()
    return port


def replace(machine: Machine) -> None:
    save, move, _ = recipe("## Replace a single broker")
    machine.run(save)
    saved = (machine.home / "topics.txt").read_text(encoding="utf-8")
    expect("the topic settings are saved", "cleanup.policy=compact" in saved, saved)
    machine.stop()
    if (machine.data / "__cluster_metadata-0").exists():
        machine.run(f"rm -rf kafka-metadata\n{move}")
    machine.edit({"cluster.mode": "standalone"})
    machine.run(recipe("## Before you start")[0].splitlines()[0])
    machine.start()
    machine.verify("once Thalweg has adopted the topics")


def use_thalweg(machine: Machine) -> None:
    """Restores the settings, and then makes changes that Kafka's old metadata lacks."""
    machine.run(recipe("## Replace a single broker")[2])
    machine.tool(f"configs --alter --topic {CANARY} --add-config retention.ms={DAY_MS}")
    expect("orders has Kafka's default", f"={machine.settings('orders')['retention.ms']}" in DEFAULT_RETENTION, "another")
    machine.verify("with the restored settings")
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
    machine.tool("configs --alter --topic newer --add-config retention.bytes=1000000")


def return_to_thalweg(machine: Machine) -> None:
    """A retention that Kafka has lifted must not apply again."""
    machine.tool(f"configs --alter --topic {CANARY} --add-config retention.ms=-1")
    machine.write("ledger")
    replace(machine)
    expect("Thalweg's old setting is gone", (found := machine.settings(CANARY)["retention.ms"]) == "-1", found)


def remove_newer_groups(machine: Machine) -> None:
    compact, roll, find, clean_up = recipe("## Remove the records of newer groups")
    machine.tool("console-consumer --topic ledger --group modern --from-beginning --max-messages 1 "
                 "--command-property group.protocol=consumer")
    machine.stop()
    said = machine.run("python3 scripts/zookeeper_topics.py $DATA 2>&1 >/dev/null")
    expect("the script warns of these records", "Remove the records of newer groups" in said, said)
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
    machine.run("".join(recipe("## Before you start")))
    replace(machine)
    use_thalweg(machine)
    remove_newer_groups(machine)
    machine.write(CANARY)
    machine.stop()
    machine.environment["ZOOKEEPER"] = zookeeper.address
    machine.provide("zookeeper-shell.sh", [*java("64m"), "org.apache.zookeeper.ZooKeeperMain", "-server"])
    register, move = recipe("## Go back to Kafka")
    said = machine.run(f"exec 2>&1\n{register}{move}")
    expect("the script names what it leaves out", "compression.zstd.level" in said and "newer groups" not in said, said)
    machine.switch_to_kafka("3.2.0")
    expect_carried_settings(machine)
    return_to_thalweg(machine)


def with_kraft(machine: Machine) -> None:
    start_combined_node(machine)
    replace(machine)
    use_thalweg(machine)
    machine.tool("configs --alter --user alice --add-config producer_byte_rate=900000")
    machine.write(CANARY)
    machine.stop()
    check, format_controller, execute, verify, _ = recipe("## Move a ZooKeeper cluster to KRaft")
    port = free_port()
    address = machine.environment["CONTROLLERS"] = f"127.0.0.1:{port}"
    file = write_properties(machine.home / "controller.properties", {
        "process.roles": "controller", "node.id": 1000, "listeners": f"CONTROLLER://{address}", "log.dirs": machine.home / "new",
        "controller.listener.names": "CONTROLLER", "controller.quorum.bootstrap.servers": address})
    expect("the check names the cluster id", f"CLUSTER_ID={CLUSTER_ID}" in (said := machine.run(check)), said)
    machine.environment["CLUSTER_ID"] = CLUSTER_ID
    machine.run(format_controller + execute)
    start = [str(ROOT / "scripts/kafka-controller-start.sh"), str(file)]
    machine.keep(Node("the controller", port, start, machine.home / "controller.log")).serve()
    machine.run(verify + recipe("## Go back to Kafka")[1])
    machine.edit({"cluster.mode": None, "process.roles": "broker", "controller.quorum.voters": None,
                  "controller.quorum.bootstrap.servers": address, "listeners": f"PLAINTEXT://{machine.address}"})
    machine.switch_to_kafka(KAFKA_VERSION)
    expect_carried_settings(machine)
    expect("Kafka has the quota", "900000" in (said := machine.tool("configs --describe --user alice")), said)
    return_to_thalweg(machine)
