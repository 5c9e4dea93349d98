"""Runs the maintenance procedures of docs/cluster.md under load, and verifies that no acknowledged record is lost.

    maintenance [--kind thalweg|kafka] [--store zookeeper|etcd] [--keep]

Starts ZooKeeper or etcd, and three brokers on loopback. While `thalweg-loadgen run --idempotent --verify` produces, it
    adds a fourth broker: `rebalance --execute` is killed and cancelled, then killed and resumed;
    restarts every broker, and replaces a disk;
    retires a running broker while the controller restarts and topics come and go, and later retires a dead one.
The commands are the `sh` blocks of the page; starting and stopping brokers is done here. An operator's own throttle must survive.

Data and logs are kept after a failure, and with --keep. Environment: THALWEG_SERVER, THALWEG, THALWEG_LOADGEN, TMPDIR.
"""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, Load, free_port, last_line, program
from system.harness.cluster import Cluster
from system.harness.etcd import Etcd
from system.harness.node import Broker, Client, ZooKeeper
from system.harness.shell import expect
from system.harness.store import Store, connection, members, parse_with_store
from system.harness.view import View, look

PAGE = ROOT / "docs/cluster.md"
DEADLINE_S = 180
PARTITIONS = 8
# Its partitions are larger than one fetch, so that no move of them completes at the lowest throttle.
ARCHIVE = "archive"
SLOWLY = "--execute --throttle 1KiB/s --max-concurrent-moves 2"
OPERATOR_RATE = "leader.replication.throttled.rate=900000000"
THROTTLE_SETTING = re.compile(r"^ +(\S*(?:throttled|thalweg\.rebalance)\S*=\S*)", re.MULTILINE)


def documented(heading: str) -> list[str]:
    """The `sh` blocks of a section of the page."""
    section = PAGE.read_text(encoding="utf-8").partition(f"\n### {heading}\n")[2].partition("\n#")[0]
    return re.findall(r"^ *```sh\n(.*?)^ *```$", section, re.MULTILINE | re.DOTALL)


class Maintained(Cluster[Broker]):
    def __init__(self, home: Path, kind: str, store: Store) -> None:
        self.store = store
        self.keeps_members = kind == "thalweg"
        settings = connection(store, 6000 if kind == "thalweg" else 10_000) | {
            "num.shards": 1, "auto.leader.rebalance.enable": "false",
            "controlled.shutdown.retry.backoff.ms": 200, "min.insync.replicas": 2, "replica.fetch.max.bytes": 256 << 10}
        self.by_id = {number: Broker(home, number, kind, free_port(), settings) for number in (1, 2, 3, 4)}
        super().__init__(home, list(self.by_id.values()), members(store))
        (home / "bin").mkdir()
        (home / "bin/thalweg").symlink_to(Path(program("thalweg")).resolve())

    @property
    def bootstrap(self) -> str:
        return ",".join(broker.address for broker in self.present())

    def await_all(self, what: str, met: Callable[[View], bool], topic: str | None = None) -> View:
        """Waits until every running broker's metadata meets the condition at the same time."""
        first, *others = self.present()
        return self.await_view(what, DEADLINE_S, lambda view: met(view) and all(
            (seen := look(broker, topic)) and met(seen) for broker in others), first, topic)

    def await_members(self) -> View:
        ids = {broker.id for broker in self.present()}
        return self.await_all(f"the brokers are {ids}", lambda view: view.brokers == ids and view.controller in ids)

    def start(self, number: int) -> None:
        self.by_id[number].start()
        self.await_members()

    def stop(self, number: int) -> None:
        self.by_id[number].stop()
        self.await_members()

    def shell(self, commands: str) -> list[str]:
        path = f"{ROOT / 'scripts'}:{self.home / 'bin'}:{os.environ['PATH']}"
        variables = [f"PATH={path}", f"THALWEG={self.home / 'bin/thalweg'}", f"BOOTSTRAP={self.bootstrap}"]
        return ["env", *variables, "bash", "-ec", commands]

    def run(self, commands: str, prints: str = "", code: int = 0) -> str:
        done = subprocess.run(self.shell(commands), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              timeout=DEADLINE_S, check=False)
        with (self.home / "commands.log").open("a", encoding="utf-8") as log:
            log.write(f"$ {commands.strip()}\n{done.stdout}")
        expect(f"`{commands.strip()}` exits with {code} and prints {prints!r}", done.returncode == code and prints in done.stdout,
               f"exit code {done.returncode}, {done.stdout}")
        return done.stdout

    def tool(self, line: str, prints: str = "", code: int = 0) -> str:
        return self.run(f"thalweg {line} --bootstrap-server $BOOTSTRAP", prints, code)

    def start_slow_moves(self, command: str) -> Client:
        """Returns once a partition is on its way."""
        words = self.shell(f"exec thalweg {command} {SLOWLY} --bootstrap-server $BOOTSTRAP")
        client = Client(command, words, self.home / "slow.log")
        self.servers.append(client)
        client.start()
        self.await_all("a move is in progress", lambda view: any(len(one.replicas) > 3 for one in view.partitions), ARCHIVE)
        return client

    def throttles(self) -> list[str]:
        described = self.tool("configs --describe --entity-type topics") + self.tool("configs --describe --entity-type brokers")
        return sorted(THROTTLE_SETTING.findall(described))

    def await_throttles(self, what: str, met: Callable[[list[str]], bool]) -> None:
        self.await_all(what, lambda _view: met(self.throttles()))


def is_even(brokers: set[int]) -> Callable[[View], bool]:
    """Three replicas each, all in sync, and equal shares of replicas and leaders."""
    def is_met(view: View) -> bool:
        replicas = Counter(broker for partition in view.partitions for broker in partition.replicas)
        leaders = Counter(partition.leader for partition in view.partitions)
        return is_settled(brokers)(view) and all(
            set(counts) == brokers and max(counts.values()) - min(counts.values()) <= 1 for counts in (replicas, leaders))
    return is_met


def is_settled(brokers: set[int]) -> Callable[[View], bool]:
    return lambda view: bool(view.partitions) and all(
        len(one.replicas) == 3 and one.in_sync == one.replicas <= brokers and one.leader == one.order[0]
        for one in view.partitions)


def prepare(cluster: Maintained) -> None:
    cluster.store.serve()
    for number in (1, 2, 3):
        cluster.start(number)
    for topic in (ARCHIVE, "live"):
        cluster.tool(f"topics --create --topic {topic} --partitions {PARTITIONS} --replication-factor 3")
    cluster.await_all("the topics exist", lambda view: len(view.partitions) == 2 * PARTITIONS and is_settled({1, 2, 3})(view))
    cluster.run(f"kafka-producer-perf-test.sh --topic {ARCHIVE} --num-records {PARTITIONS * 25} --record-size 50000 "
                "--throughput -1 --producer-props bootstrap.servers=$BOOTSTRAP linger.ms=0")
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
    cluster.tool("rebalance --cancel", "The throttle is removed")
    cluster.await_all("no move is in progress", lambda view: all(len(one.replicas) == 3 for one in view.partitions))
    expect("--cancel leaves only the operator's throttle", cluster.throttles() == throttles, cluster.throttles())
    cluster.start_slow_moves("rebalance").kill()
    expect("the moves of a killed run stay throttled", len(cluster.throttles()) > len(throttles), cluster.throttles())
    cluster.run(execute, "An earlier run has started")
    cluster.await_all("the four brokers are even", is_even({1, 2, 3, 4}))
    cluster.run(show, "No moves are needed")
    cluster.say("a fourth broker has its share, after a rebalance that was killed and resumed")


def restart_all(cluster: Maintained) -> None:
    wait, elect = documented("Rolling restart")
    for number in cluster.by_id:
        cluster.run(wait)
        cluster.stop(number)
        cluster.start(number)
    cluster.run(wait + elect)
    cluster.await_all("the preferred replicas lead", is_even({1, 2, 3, 4}))
    cluster.say("every broker has restarted")


def replace_disk(cluster: Maintained) -> None:
    (catch_up,) = documented("Replace a disk")
    cluster.stop(2)
    (disk,) = cluster.by_id[2].disks
    shutil.rmtree(disk)
    disk.mkdir()
    cluster.start(2)
    cluster.run(catch_up)
    cluster.await_all("the preferred replicas lead", is_even({1, 2, 3, 4}))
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
        cluster.run(execute, "no longer a member")
        cluster.run(execute, "nothing to decommission", code=1)
        cluster.start(3)
    cluster.by_id[1].kill()
    cluster.await_members()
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
    throttles, ledger = cluster.throttles(), cluster.home / "ledger"
    expect("the operator has a throttle", len(throttles) == 2, throttles)
    load = Load(cluster.bootstrap, cluster.home / "load.log", "--topic", "live", "--rate", "300/s", "--record-size", "200B",
                "--warmup", "0s", "--duration", "3600s", "--drain", "60s", "--idempotent", "--verify", "--ledger", ledger)
    try:
        for procedure in (add_broker, restart_all, replace_disk, retire_running_broker, retire_dead_broker):
            acknowledged = ledger.stat().st_size if ledger.exists() else 0
            procedure(cluster)
            expect("records are acknowledged meanwhile", ledger.stat().st_size > acknowledged, last_line(load.log))
            expect("only the operator's throttle is left", cluster.throttles() == throttles, cluster.throttles())
        load.interrupt()
        code = load.wait(DEADLINE_S)
    finally:
        load.discard()
    verified = re.search(r"^verified +ok: ([1-9].*)$", load.log.read_text(encoding="utf-8"), re.MULTILINE)
    if code or not verified:
        raise HarnessError(f"the load generator exited with code {code} or did not find every record, see {load.log}")
    cluster.say(verified[1])
    mix_tools(cluster)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", choices=["thalweg", "kafka"], default="thalweg", help="of the brokers; kafka is 3.2.0")
    parser.add_argument("--keep", action="store_true", help="keep data and logs")
    options = parse_with_store(parser)
    if (options.kind, options.store) == ("kafka", "etcd"):
        parser.error("Kafka does not run on etcd")
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    home, keep, cluster = Path(tempfile.mkdtemp(prefix="thalweg-maintenance.")), options.keep, None
    try:
        store = Etcd(home, version=options.etcd_version) if options.store == "etcd" else ZooKeeper(home, free_port())
        cluster = Maintained(home, options.kind, store)
        run(cluster)
        return 0
    except (HarnessError, subprocess.TimeoutExpired, OSError) as error:
        print(f"maintenance: {error}", file=sys.stderr)
        keep = True
        return 1
    finally:
        if cluster is not None:
            cluster.discard()
        if keep:
            print(f"data and logs are in {home}")
        else:
            shutil.rmtree(home)


if __name__ == "__main__":
    sys.exit(main())
