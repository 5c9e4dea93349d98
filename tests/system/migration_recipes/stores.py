"""Thalweg brokers move from ZooKeeper to etcd, to KRaft controllers, and away from them."""

import re
import shutil
import time

from system.harness.broker import ROOT, free_port
from system.harness.node import KAFKA_VERSION, Node, ZooKeeper, write_properties
from system.harness.shell import expect
from system.migration_recipes.growth import SHARED, Workload
from system.migration_recipes.machine import Machine, recipe
from system.migration_recipes.mistakes import interrupt, refuse
from system.migration_recipes.single import STANDALONE, start_combined_node, start_with_zookeeper


def start_controller(machine: Machine, is_written: bool = True) -> Node:
    """Follows "Move to KRaft" up to the verification."""
    plan, write, *_ = recipe("## Move to KRaft")
    port = free_port()
    address = machine.environment["CONTROLLERS"] = f"127.0.0.1:{port}"
    # The other two controllers would be added later.
    servers = ",".join([address, *(f"127.0.0.1:{free_port()}" for _ in range(2))])
    quorum: dict[str, object] = {"controller.listener.names": "CONTROLLER", "controller.quorum.bootstrap.servers": servers}
    machine.write_new_file(quorum | {"process.roles": "broker", "broker.id": None, "node.id": 1})
    file = write_properties(machine.home / "controller.properties", SHARED | quorum | {
        "process.roles": "controller", "node.id": 1000, "listeners": f"CONTROLLER://{address}", "log.dirs": machine.home / "new"})
    machine.environment["CLUSTER_ID"] = re.findall(r"CLUSTER_ID=(\S+)", machine.run(plan))[0]
    machine.run(write if is_written else write.splitlines()[0])
    start = ["env", f"KAFKA_JVM_PERFORMANCE_OPTS={machine.environment['KAFKA_JVM_PERFORMANCE_OPTS']}",
             str(ROOT / "scripts/kafka-controller-start.sh"), str(file)]
    controller = machine.keep(Node("the controller", port, start, machine.home / "controller.log"))
    controller.serve()
    return controller


def finish_on_kraft(machine: Machine) -> None:
    machine.run(recipe("## Move to KRaft")[2] * 2)
    machine.use_new_file()
    machine.expect_refusal("old.properties", "metadata_migrated")
    machine.start()


def zookeeper_etcd_kraft(machine: Machine) -> None:
    workload, port, etcd = Workload(machine), free_port(), machine.start_etcd()
    zookeeper = machine.keep(ZooKeeper(machine.home, free_port(), tick_ms=2000))
    zookeeper.serve()
    machine.start()
    workload.fill()
    machine.stop()
    chroot: dict[str, object] = {"zookeeper.connect": f"{zookeeper.address}/new/chroot"}
    refuse(machine, chroot, "no tiered storage")
    machine.migrate(chroot | {"cluster.mode": "zookeeper"})
    machine.start()
    second = workload.join(2, port, {"broker.id": 2})
    machine.tool("replicate --replication-factor 2 --execute")
    workload.verify("on ZooKeeper")
    second.stop()
    machine.write("ledger")
    machine.stop()
    refuse(machine, STANDALONE, "other brokers have replicas")
    machine.write_new_file(etcd.settings())
    interrupt(machine, etcd, b"salt=")
    interrupt(machine, etcd, b'"arrived"')
    machine.migrate(etcd.settings())
    machine.expect_refusal("2.properties", "metadata_migrated")
    zookeeper.stop()
    machine.start()
    second = workload.join(2, port, {"broker.id": 2})
    workload.verify("on etcd")
    second.stop()
    machine.stop()
    empty = start_controller(machine, is_written=False)
    machine.expect_refusal("new.properties", "migration_unfinished")
    empty.kill()
    shutil.rmtree(machine.home / "new")
    start_controller(machine)
    finish_on_kraft(machine)
    workload.join(2, port, {"node.id": 2})
    workload.verify("under KRaft")
    workload.commit()


def standalone_and_controller(machine: Machine) -> None:
    workload = Workload(machine)
    machine.start()
    workload.fill()
    machine.stop()
    controller = start_controller(machine)
    machine.start()
    machine.create("later", "retention.ms=-1")
    workload.description = workload.describe()
    machine.stop()
    *_, finish, enable_elr = recipe("## Move to KRaft")
    expect("the outdated copy is noticed", "older state" in (said := machine.run(finish, 1)), said)
    controller.kill()
    shutil.rmtree(machine.home / "new")
    controller = start_controller(machine)
    finish_on_kraft(machine)
    workload.verify("under KRaft")
    machine.run(enable_elr)
    machine.write("history")
    machine.stop()
    option = "--controller-config controller.properties"
    said = machine.run(f"thalweg migrate --from server.properties --to old.properties {option} --execute", 1)
    expect("a running controller is refused", "in use" in said, said)
    controller.stop()
    machine.migrate(STANDALONE, option)
    machine.start()
    workload.verify("standalone again")
    workload.commit()


def kafka_to_etcd(machine: Machine) -> None:
    start_combined_node(machine)
    machine.stop()
    machine.migrate(machine.start_etcd().settings())
    identity = (machine.data / "meta.properties").read_text(encoding="utf-8")
    expect("Kafka could use the directory with ZooKeeper", "version=0" in identity and "broker.id=1" in identity, identity)
    machine.expect_kafkas_refusal(KAFKA_VERSION, "old.properties", "__cluster_metadata-0")
    machine.start()
    machine.verify("on etcd, after Kafka was started by mistake")
    machine.stop()
    machine.run("thalweg verify $DATA")
    machine.migrate(STANDALONE)
    machine.start()
    machine.verify("standalone")


def kafka_3_to_etcd(machine: Machine) -> None:
    zookeeper = start_with_zookeeper(machine)
    machine.stop()
    machine.migrate(machine.start_etcd().settings())
    zookeeper.stop()
    machine.expect_refusal("old.properties", "metadata_migrated")
    machine.start()
    machine.verify("on etcd, after the old file was started without ZooKeeper")


def many_partitions(machine: Machine) -> None:
    etcd = machine.start_etcd()
    machine.start()
    machine.fill()
    for number in range(10):
        machine.tool(f"topics --create --topic wide-{number} --partitions 1000")
    machine.stop()
    for name, target in (("etcd", etcd.settings()), ("standalone", STANDALONE), ("the retired etcd", etcd.settings())):
        began = time.monotonic()
        machine.migrate(target)
        print(f"ok  10,000 partitions were planned and moved to {name} in {time.monotonic() - began:.0f} s", flush=True)
    machine.start()
    machine.write("wide-9", 999)
    machine.verify("with 10,000 partitions")
