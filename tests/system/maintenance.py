"""Runs the maintenance procedures of docs/cluster.md under load, and verifies that no acknowledged record is lost.

    maintenance [--kind thalweg|kafka] [--store zookeeper|etcd] [--keep]

Starts ZooKeeper or etcd, and three brokers on loopback. While `thalweg-loadgen run --idempotent --verify` produces, it
    adds a fourth broker: `rebalance --execute` is killed and cancelled, then killed and resumed;
    restarts every broker, and replaces a disk;
    retires a running broker while the controller restarts and topics come and go, and later retires a dead one.
The commands are the `sh` blocks of the page; starting and stopping brokers is done here. An operator's own throttle must survive.
Thalweg's controller carries out the moves, and with Kafka's brokers the command does.

Data and logs are kept after a failure, and with --keep. Environment: THALWEG_SERVER, THALWEG, THALWEG_LOADGEN, TMPDIR.
"""

import argparse
import re
import shutil
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from system.harness import shell
from system.harness.broker import ROOT, free_port
from system.harness.etcd import Etcd
from system.harness.node import Broker, Client, ZooKeeper
from system.harness.operation import OperatedCluster, is_even, is_replicated, is_settled, run_program
from system.harness.shell import expect
from system.harness.store import Store, connection, parse_with_store

PAGE = ROOT / "docs/cluster.md"
PARTITIONS = 8
# Its partitions are larger than one fetch, so that no move of them completes at the lowest throttle.
ARCHIVE = "archive"
SLOWLY = "--execute --throttle 1KiB/s --max-concurrent-moves 2"
OPERATOR_RATE = "leader.replication.throttled.rate=900000000"
THROTTLE_SETTING = re.compile(r"^ +(\S*(?:throttled|thalweg\.rebalance)\S*=\S*)", re.MULTILINE)


def documented(heading: str) -> list[str]:
    return shell.documented(PAGE, f"### {heading}")


class Maintained(OperatedCluster):
    def __init__(self, home: Path, kind: str, store: Store) -> None:
        self.keeps_members = self.takes_orders = kind == "thalweg"
        settings = connection(store, 6000 if kind == "thalweg" else 10_000) | {
            "num.shards": 1, "auto.leader.rebalance.enable": "false",
            "controlled.shutdown.retry.backoff.ms": 200, "min.insync.replicas": 2, "replica.fetch.max.bytes": 256 << 10}
        super().__init__(home, [Broker(home, number, kind, free_port(), settings) for number in (1, 2, 3, 4)], store)

    def start_slow_moves(self, command: str) -> Client:
        """Returns once a partition is on its way."""
        client = self.start_tool(f"{command} {SLOWLY}")
        self.await_all("a move is in progress", lambda view: any(len(one.replicas) > 3 for one in view.partitions), ARCHIVE)
        return client

    def throttles(self) -> list[str]:
        described = self.tool("configs --describe --entity-type topics") + self.tool("configs --describe --entity-type brokers")
        return sorted(THROTTLE_SETTING.findall(described))

    def await_throttles(self, what: str, met: Callable[[list[str]], bool]) -> None:
        self.await_all(what, lambda _view: met(self.throttles()))


def forget_traffic(cluster: Maintained) -> None:
    """The planner prefers even traffic to even counts, and the controller remembers a burst for a share of the settling time."""
    cluster.tool("configs --alter --broker-defaults --add-config balancer.settle.ms=1000")
    cluster.await_all("the controller has measured the archive, and sees no traffic", lambda _view: all(
        one["bytes"] and not one["traffic"] for one in cluster.balancer()["brokers"]))
    cluster.tool("configs --alter --broker-defaults --delete-config balancer.settle.ms")


def prepare(cluster: Maintained) -> None:
    cluster.store.serve()
    for number in (1, 2, 3):
        cluster.start(number)
    for topic in (ARCHIVE, "live"):
        cluster.tool(f"topics --create --topic {topic} --partitions {PARTITIONS} --replication-factor 3")
    cluster.await_all("the topics exist", lambda view: len(view.partitions) == 2 * PARTITIONS and is_settled({1, 2, 3})(view))
    cluster.run(f"kafka-producer-perf-test.sh --topic {ARCHIVE} --num-records {PARTITIONS * 25} --record-size 50000 "
                "--throughput -1 --producer-props bootstrap.servers=$BOOTSTRAP linger.ms=0")
    if cluster.takes_orders:
        forget_traffic(cluster)
    cluster.tool(f"configs --alter --topic {ARCHIVE} --add-config leader.replication.throttled.replicas=0:1")
    cluster.tool(f"configs --alter --broker 2 --add-config {OPERATOR_RATE}")


def respect_limits(cluster: Maintained) -> None:
    """Broker 4 is empty, and gets nothing while it is cordoned. Kafka 3.2.0 has no cordons."""
    def await_plan(what: str, prints: str) -> None:
        cluster.await_all(what, lambda _view: prints in cluster.tool("rebalance"))

    cluster.tool("configs --alter --broker 4 --add-config 'cordoned.log.dirs=*'")
    await_plan("broker 4 is cordoned", "% full: 4.")
    plan = cluster.tool("rebalance")
    expect("the plan copies nothing", not re.search("The plan copies [1-9]", plan), plan)
    cluster.tool("decommission 3 --execute", "No broker has room for a replica of archive-0", code=1)
    cluster.tool("configs --alter --broker 4 --delete-config cordoned.log.dirs")
    await_plan("broker 4 takes replicas", f"The plan copies {2 * PARTITIONS * 3 // 4} replicas")


def go_on_without_terminal(cluster: Maintained, throttles: list[str]) -> None:
    """The controller has the slow order of a killed command. A second command raises the throttle, and is killed too."""
    def archive_moves() -> list[dict[str, int]]:
        return [one for one in cluster.balancer()["moves"] if one["name"]["topic"] == ARCHIVE]

    cluster.await_all("a part of a partition is copied", lambda _view: any(one["copied_bytes"] for one in archive_moves()))
    cluster.tool("rebalance", "The controller is carrying out an earlier run")
    expect("the controller uses no throttle settings", cluster.throttles() == throttles, cluster.throttles())
    moves = archive_moves()
    expect("the throttle holds back the moves of a killed run, of which there are at most two",
           len(moves) in (1, 2) and all(one["copied_bytes"] < one["bytes"] for one in moves), moves)
    faster = cluster.start_tool("rebalance --execute --throttle 4MiB/s --max-concurrent-moves 2")
    cluster.await_all("the controller has the order", lambda _view: "The controller carries out" in faster.logged())
    faster.kill()
    cluster.await_all("the controller has evened out the four brokers", is_even({1, 2, 3, 4}))


def add_broker(cluster: Maintained) -> None:
    show, execute = documented("Add a broker")
    throttles = cluster.throttles()
    cluster.tool("decommission 3 --execute", "Add a broker first", code=1)
    cluster.tool("decommission 33 --execute", "Check the id", code=1)
    cluster.start(4)
    if cluster.keeps_members:
        respect_limits(cluster)
    cluster.run(show, f"The plan copies {2 * PARTITIONS * 3 // 4} replicas")
    cluster.start_slow_moves("rebalance").kill()
    cluster.tool("rebalance --cancel", "Completed moves stay in effect" if cluster.takes_orders else "The throttle is removed")
    cluster.await_all("no move is in progress", lambda view: all(len(one.replicas) == 3 for one in view.partitions))
    expect("--cancel leaves only the operator's throttle", cluster.throttles() == throttles, cluster.throttles())
    cluster.start_slow_moves("rebalance").kill()
    if cluster.takes_orders:
        go_on_without_terminal(cluster, throttles)
        cluster.run(execute, "The rebalance is complete")
    else:
        expect("the moves of a killed run stay throttled", len(cluster.throttles()) > len(throttles), cluster.throttles())
        cluster.run(execute, "An earlier run or the balancer has started")
    cluster.await_all("the four brokers are even", is_even({1, 2, 3, 4}))
    cluster.run(show, "No moves are needed")
    cluster.say("a fourth broker has its share, after a rebalance that was killed and resumed")


def return_leaders(cluster: Maintained) -> None:
    cluster.await_all("every replica is in sync", is_replicated({1, 2, 3, 4}))
    cluster.run("kafka-leader-election.sh --bootstrap-server $BOOTSTRAP --election-type preferred --all-topic-partitions")
    cluster.await_all("the preferred replicas lead", is_even({1, 2, 3, 4}))


def restart_all(cluster: Maintained) -> None:
    (wait,) = documented("Rolling restart")
    for number in cluster.by_id:
        cluster.run(wait.replace("may-stop 1", f"may-stop {number}{'' if cluster.takes_orders else ' --without-permit'}"), "Yes")
        cluster.stop(number)
        cluster.start(number)
    return_leaders(cluster)
    cluster.say("every broker has restarted")


def replace_disk(cluster: Maintained) -> None:
    cluster.tool(f"may-stop 2 --wait {'--for 2h' if cluster.takes_orders else '--without-permit'}", "Yes")
    cluster.stop(2)
    (disk,) = cluster.by_id[2].disks
    shutil.rmtree(disk)
    disk.mkdir()
    cluster.start(2)
    return_leaders(cluster)
    cluster.say("broker 2 has a new disk, and leads again")


def retire_running_broker(cluster: Maintained) -> None:
    show, execute = documented("Retire a broker")
    cluster.tool("topics --create --topic withdrawn --replica-assignment 3:1:2")
    cluster.await_all("the topic exists", is_settled({1, 2, 3}), "withdrawn")
    cluster.run(show, "Add --execute")
    slow = cluster.start_slow_moves("decommission 3")
    cluster.tool("topics --delete --topic withdrawn")
    cluster.tool("topics --create --topic latecomer --replica-assignment 3:1:2")
    controller = cluster.await_members().controller
    cluster.stop(controller)
    cluster.start(controller)
    if cluster.takes_orders:
        cluster.run(execute, "safe to stop")
    else:
        rates = f"{OPERATOR_RATE},{OPERATOR_RATE.replace('leader', 'follower')}"
        for number in cluster.by_id:
            cluster.tool(f"configs --alter --broker {number} --add-config {rates}")
    slow.await_stop()
    expect("the slow run ends once its rate is raised", "safe to stop" in slow.said, slow.said)
    cluster.run(execute, "safe to stop")
    if cluster.keeps_members:
        cluster.tool("topics --create --topic wide --replication-factor 4", "larger than available brokers: 3", code=1)
    cluster.stop(3)
    cluster.await_all("broker 3 has nothing", is_settled({1, 2, 4}))
    cluster.run(execute, "nothing to decommission", code=1)
    cluster.say("broker 3 is retired, although the controller restarted and a topic was created on it meanwhile")


def retire_dead_broker(cluster: Maintained) -> None:
    _, execute = documented("Retire a broker")
    cluster.start(3)
    if cluster.keeps_members:
        cluster.stop(3)
        # A broker that is down stands in the way of a plan, which an empty one does not need.
        cluster.stop(1)
        cluster.run(execute, "no longer a member")
        cluster.start(1)
        cluster.run(execute, "nothing to decommission", code=1)
        cluster.start(3)
    cluster.kill(1)
    cluster.tool("rebalance --execute", "thalweg decommission 1", code=1)
    cluster.run(execute.replace("decommission 3", "decommission 1"), "Broker 1 is not running and holds no replicas")
    cluster.await_all("broker 1 has nothing", is_settled({2, 3, 4}))
    cluster.say("broker 1 was killed, and its replicas are restored on the others")


def mix_tools(cluster: Maintained) -> None:
    """A rate that the reassignment tool sets is the operator's, and a mistyped id fails although a run has left its throttle."""
    plan, throttles = cluster.home / "plan.json", cluster.throttles()
    marker = "configs --alter --broker 4 --add-config thalweg.rebalance.leader.rate=1,leader.replication.throttled.rate=1"
    cluster.tool(marker)
    cluster.await_throttles("the rate is marked", lambda found: len(found) == len(throttles) + 2)
    cluster.tool("decommission 33 --execute", "Check the id", code=1)
    cluster.await_throttles("the leftover throttle is removed", lambda found: found == throttles)
    cluster.tool(marker)
    cluster.tool("topics --create --topic single --replica-assignment 4")
    cluster.await_all("the topic exists", lambda view: bool(view.partitions), "single")
    plan.write_text('{"partitions": [{"topic": "single", "partition": 0, "replicas": [4]}]}', encoding="utf-8")
    cluster.tool(f"reassign-partitions --reassignment-json-file {plan} --execute --throttle 5000")
    cluster.await_throttles("the marker is removed", lambda found: not any("thalweg" in one for one in found))
    cluster.tool(f"reassign-partitions --reassignment-json-file {plan} --verify", "Clearing")


def run(cluster: Maintained) -> None:
    prepare(cluster)
    throttles = cluster.throttles()
    expect("the operator has a throttle", len(throttles) == 2, throttles)
    with cluster.under_load("live") as await_progress:
        for procedure in (add_broker, restart_all, replace_disk, retire_running_broker, retire_dead_broker):
            procedure(cluster)
            await_progress()
            expect("only the operator's throttle is left", cluster.throttles() == throttles, cluster.throttles())
    mix_tools(cluster)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", choices=["thalweg", "kafka"], default="thalweg", help="of the brokers; kafka is 3.2.0")
    parser.add_argument("--keep", action="store_true", help="keep data and logs")
    options = parse_with_store(parser)
    if (options.kind, options.store) == ("kafka", "etcd"):
        parser.error("Kafka does not run on etcd")

    def test(home: Path, cleanup: ExitStack) -> None:
        store = Etcd(home, version=options.etcd_version) if options.store == "etcd" else ZooKeeper(home, free_port())
        cluster = Maintained(home, options.kind, store)
        cleanup.callback(cluster.discard)
        run(cluster)

    return run_program("maintenance", test, keep=options.keep)


if __name__ == "__main__":
    sys.exit(main())
