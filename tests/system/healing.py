"""A cluster on etcd heals and balances itself under load, without a command of repair, and loses no acknowledged record.

    healing [--keep] [PART...]

Three brokers in three racks grow to six, which is paused and resumed on the way. The parts follow in this order:
    steady    nothing moves any more
    top       `thalweg top` and the status page name the busiest client and partition and a lagging group, within the ACLs
    permit    of many callers, by HTTP or by command, one may stop its broker
    rack      a rack is lost, and returns
    disk      a disk fills, and is relieved; this needs root, for a tmpfs
    update    a broker dies for good, and all others ask at once to restart

It also runs the `sh` blocks of docs/balancing.md. Logs are kept after a failure, and with --keep.
Environment: THALWEG_SERVER, THALWEG, THALWEG_LOADGEN, TMPDIR.
"""

import argparse
import html
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Set
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from system.failing_disks import unmount
from system.harness import wire
from system.harness.broker import ROOT, free_port
from system.harness.etcd import Etcd
from system.harness.node import Broker, Client
from system.harness.operation import OperatedCluster, is_replicated, is_settled, run_program
from system.harness.shell import DEADLINE_S, documented, eventually, expect
from system.harness.store import connection
from system.harness.view import View

PAGE = ROOT / "docs/balancing.md"
RACKS = {1: "a", 2: "b", 3: "c", 4: "a", 5: "b", 6: "c"}
ALL = frozenset(RACKS)
PARTITIONS = 6
ARCHIVE, ARCHIVE_RECORDS, ARCHIVE_RECORD_BYTES = "archive", 100 * PARTITIONS, 50_000
HEAL_DELAY_MS, SETTLE_MS = 5000, 2000
MIN_ISR = 2
DISK_BYTES = 512 << 20
RELIEF_PERCENT = 80
CLIENT_ID = '<b id="injected">busy</b>\n\x1b[2J'
SETTINGS = {
    "num.shards": 1, "min.insync.replicas": MIN_ISR, "offsets.topic.num.partitions": 2,
    "controlled.shutdown.retry.backoff.ms": 200, "replica.fetch.max.bytes": 256 << 10,
    "journal.bytes": 64 << 20, "log.segment.delete.delay.ms": 500,
    "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer", "allow.everyone.if.no.acl.found": "true",
    "metrics.details.enable": "true", "balancer.heal.delay.ms": HEAL_DELAY_MS, "balancer.settle.ms": SETTLE_MS,
    "balancer.max.bytes.per.second": 1 << 20}
# For brokers on the machine's own disk, however full that is.
WITHOUT_RELIEF = {"balancer.disk.relief.percent": 98, "balancer.disk.limit.percent": 99}


def mount_disks(home: Path, cleanup: ExitStack) -> bool:
    """Gives each broker a small file system of its own, if it can."""
    for number in ALL:
        (disk := home / f"data-{number}-0").mkdir()
        if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", disk], capture_output=True,
                          check=False).returncode:
            return False
        cleanup.callback(unmount, disk)
    return True


def http(broker: Broker, method: str, path: str) -> tuple[int, str]:
    with closing(HTTPConnection(broker.metrics_address, timeout=DEADLINE_S)) as to:
        to.request(method, path)
        response = to.getresponse()
        return response.status, response.read().decode()


def run_documented(cluster: OperatedCluster, heading: str, prints: str = "") -> str:
    return cluster.run("".join(documented(PAGE, f"## {heading}")), prints)


def configure(cluster: OperatedCluster, setting: str) -> None:
    cluster.tool(f"configs --alter --broker-defaults --add-config {setting}")


def await_balancer(cluster: OperatedCluster, what: str, met: Callable[[Any], object]) -> Any:
    """Returns the first status that meets the condition."""
    deadline = time.monotonic() + DEADLINE_S
    while not met(status := cluster.balancer()):
        cluster.check()
        expect(what, time.monotonic() < deadline, status)
        time.sleep(0.2)
    return status


def await_steady(cluster: OperatedCluster, what: str, met: Callable[[View], bool]) -> View:
    cluster.await_all(what, met)
    await_balancer(cluster, f"the balancer is steady once {what}", lambda status: status["phase"] == "steady")
    return cluster.await_all(what, met)


def spans_racks(brokers: Set[int]) -> Callable[[View], bool]:
    return lambda view: is_replicated(brokers)(view) and all(
        len({RACKS[number] for number in one.replicas}) == 3 for one in view.partitions)


def is_filled(view: View) -> bool:
    replicas = Counter(number for one in view.partitions for number in one.replicas)
    return (spans_racks(ALL)(view) and is_settled(ALL)(view) and {one.leader for one in view.partitions} == ALL
            and max(replicas.values()) - min(replicas.values()) <= 1)


def prepare(cluster: OperatedCluster) -> None:
    cluster.store.serve()
    cluster.start(1, 2, 3)
    for topic in (ARCHIVE, "live"):
        cluster.tool(f"topics --create --topic {topic} --partitions {PARTITIONS} --replication-factor 3")
    cluster.await_all("the topics exist", lambda view: len(view.partitions) == 2 * PARTITIONS and is_settled({1, 2, 3})(view))
    cluster.run(f"kafka-producer-perf-test.sh --topic {ARCHIVE} --num-records {ARCHIVE_RECORDS} --throughput 100 "
                f"--record-size {ARCHIVE_RECORD_BYTES} --producer-props bootstrap.servers=$BOOTSTRAP linger.ms=0")
    await_balancer(cluster, "a new cluster heals itself", lambda status: status["mode"] == "heal")


def expect_no_move(cluster: OperatedCluster, what: str) -> None:
    """Watches for longer than the balancer waits before any move."""
    def placement(view: View) -> list[object]:
        return [(one.order, one.leader) for one in view.partitions]

    before, until = placement(cluster.await_members()), time.monotonic() + (HEAL_DELAY_MS + SETTLE_MS) / 1000
    while time.monotonic() < until:
        moves, view = cluster.balancer()["moves"], cluster.await_members()
        expect(what, not moves and placement(view) == before, moves or view)
        time.sleep(0.5)


def grow(cluster: OperatedCluster) -> None:
    def early_moves(status: Any) -> list[Any]:
        return [one for one in status["moves"] if one["name"]["topic"] == ARCHIVE and one["copied_bytes"] < one["bytes"] / 4]

    cluster.start(4, 5, 6)
    moves = early_moves(await_balancer(cluster, "the new brokers are being filled", early_moves))
    cluster.tool("balancer pause", "is paused")
    expect("the moves name their reason", all(one["reason"] == "fill" for one in moves), moves)
    view = cluster.await_all("no move is in progress", is_replicated(ALL), ARCHIVE)
    expect("the pause has cancelled the moves, rather than let them end",
           all(view.partitions[one["name"]["partition"]].replicas == set(one["from"]) for one in moves), f"{view} after {moves}")
    cluster.await_all("no move is in progress", is_replicated(ALL))
    await_balancer(cluster, "the cancelled moves have left the status", lambda status: not status["moves"])
    configure(cluster, f"balancer.max.bytes.per.second={8 << 20}")
    expect_no_move(cluster, "a paused balancer moves nothing")
    cluster.tool("balancer resume")
    await_steady(cluster, "the six brokers have equal shares", is_filled)
    cluster.say("three new brokers are filled, after a pause")


def steady(cluster: OperatedCluster) -> None:
    run_documented(cluster, "Modes")
    run_documented(cluster, "See what the balancer does", "(mode heal) has nothing to do")
    expect_no_move(cluster, "a steady cluster makes no move")
    cluster.say("the steady cluster makes no move")


@contextmanager
def busy_client(leader: Broker, topic: str) -> Iterator[None]:
    """Writes several times as much as the load generator. The records have an old timestamp."""
    batch, is_over = wire.batch([bytes(400_000)]), threading.Event()

    def produce() -> None:
        with wire.Connection(leader.address, DEADLINE_S) as to:
            to.client_id = CLIENT_ID
            while not is_over.wait(0.25):
                error, _ = wire.produce(to, topic, batch, acks=1)
                expect("the busy client's records are accepted", not error, error)

    with ThreadPoolExecutor() as threads:
        producer = threads.submit(produce)
        try:
            yield
        finally:
            is_over.set()
            producer.result()


def commit_first_offset(cluster: OperatedCluster, group: str, topic: str) -> None:
    def commits() -> bool:
        with wire.Connection(cluster.present()[0].address) as to:
            error, coordinator = wire.group_coordinator(to, group)
        if error:
            return False
        with wire.Connection(coordinator) as to:
            return not wire.commit_offset(to, group, topic, 0)

    eventually(f"{group} commits an offset", commits)


def busiest_client(load: Any) -> str | None:
    """Replication has a row among the clients, which does not count."""
    return next((row["client_id"] for row in load["clients"] if row["client_id"] != "(other brokers)"), None)


def check_status_page(cluster: OperatedCluster, broker: Broker) -> None:
    def names_client() -> bool:
        load = json.loads(http(broker, "GET", "/status.json")[1])["load"]
        return bool(load) and busiest_client(load) == CLIENT_ID

    eventually("the status page of another broker names the busiest client", names_client)
    if not shutil.which("chromium"):
        print("skipped healing-status-page: chromium is missing", flush=True)
        return
    command = ["chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking",
               "--disable-component-update", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
               f"--user-data-dir={cluster.home / 'chromium'}", "--virtual-time-budget=3000", "--dump-dom",
               f"http://{broker.metrics_address}/"]

    def shows_client() -> bool:
        page = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False).stdout
        expect("a client id adds no element to the page", '<b id="injected">' not in page, page)
        return html.escape(CLIENT_ID, quote=False) in page and "In mode heal" in page

    eventually("the rendered page shows the balancer, and the client id as text", shows_client)


def top(cluster: OperatedCluster) -> None:
    def measure() -> Any:
        return json.loads(cluster.tool("top --json --rows 100"))

    cluster.tool("topics --create --topic hot --partitions 1 --replication-factor 3")
    leader = cluster.by_id[cluster.await_all("the topic exists", is_settled(ALL), "hot").partitions[0].leader]
    commit_first_offset(cluster, "laggard", "hot")
    with busy_client(leader, "hot"):
        found = measure()
        expect("all brokers are counted", {row["id"] for row in found["brokers"]} == ALL, found)
        expect("the busiest client is first", busiest_client(found) == CLIENT_ID, found["clients"])
        first = [(row["name"]["topic"], row["broker"]) for row in found["partitions"][:1]]
        expect("the busiest partition is first, with its leader", first == [("hot", leader.id)], found["partitions"])
        lags = [row["lag"] for row in found["groups"] if (row["group"], row["topic"]) == ("laggard", "hot")]
        expect("the group lags in records and in seconds", any(lag and lag["records"] and lag["seconds"] for lag in lags), found)
        printed = run_documented(cluster, "See the load", r"busy</b>\n\u{1b}[2J")
        expect("no control character reaches the terminal", printed.replace("\n", "").isprintable(), repr(printed))
        check_status_page(cluster, next(broker for broker in cluster.present() if broker is not leader))
        cluster.tool("acls --add --topic hot --allow-principal User:ANONYMOUS --operation All")
        cluster.tool("acls --add --topic hot --deny-principal User:ANONYMOUS --operation Describe")
        cluster.await_all("the topic is hidden", lambda view: not view.partitions, "hot")
        found = measure()
        topics = {row["name"]["topic"] for row in found["partitions"]} | {row["topic"] for row in found["groups"]}
        expect("top hides only the topic that may not be described", "live" in topics and "hot" not in topics, found)
    cluster.tool("acls --remove --force --topic hot")
    cluster.await_all("the topic is visible", lambda view: bool(view.partitions), "hot")
    cluster.tool("topics --delete --topic hot")
    cluster.await_all("the topic is gone", lambda view: not view.partitions, "hot")
    cluster.say("top names the busiest client and partition and the lagging group, and obeys ACLs")


def permit(cluster: OperatedCluster) -> None:
    def by_http(number: int) -> bool:
        status, body = http(cluster.by_id[number], "POST", f"/may-stop?caller=hook-{number}")
        expect("the response is yes or no", (status, body[:3]) in {(200, "yes"), (503, "no:")}, (status, body))
        return status == 200

    def by_command(number: int) -> bool:
        line = f"thalweg may-stop {number} --caller script-{number} --bootstrap-server $BOOTSTRAP"
        return cluster.attempt(line).returncode == 0

    callers = [(ask, number) for number in sorted(ALL) for ask in (by_command, by_http)]
    await_steady(cluster, "every replica is in sync", is_replicated(ALL))
    run_documented(cluster, "May this broker stop?", "Yes, broker 1 may stop")
    cluster.tool("may-stop 1 --cancel", "no longer has")
    for _ in range(3):
        with ThreadPoolExecutor(len(callers)) as threads:
            answers = list(threads.map(lambda caller: caller[0](caller[1]), callers))
        expect("exactly one caller gets yes", sum(answers) == 1, answers)
        ask, number = callers[answers.index(True)]
        expect("the same caller gets yes again", ask(number), "no")
        cluster.tool(f"may-stop {number}", f"has the permit to stop broker {number}", code=1)
        cluster.tool(f"may-stop {number} --cancel", "no longer has")
    cluster.say(f"one of {len(callers)} callers gets the permit")


def rack(cluster: OperatedCluster) -> None:
    lost = {number for number in ALL if RACKS[number] == "c"}
    cluster.kill(*lost)
    cluster.await_all("the partitions, which have no replica to spare, are restored in two racks", is_replicated(ALL - lost))
    cluster.say("a rack is lost, and its replicas are restored")
    cluster.start(*lost)
    await_steady(cluster, "each partition is in three racks again, and both brokers are used", lambda view: spans_racks(ALL)(
        view) and {number for one in view.partitions for number in one.replicas} == ALL)
    cluster.say("the rack has returned, and has a replica of each partition")


def disk(cluster: OperatedCluster) -> None:
    if not all(broker.disks[0].is_mount() for broker in cluster.brokers):
        print("skipped healing-disk: mounting a small file system needs root", flush=True)
        return
    view = cluster.await_all("the archive is in sync", is_replicated(ALL), ARCHIVE)
    ((number, held),) = Counter(number for one in view.partitions for number in one.replicas).most_common(1)
    (directory,) = cluster.by_id[number].disks
    with (filler := directory / "filler").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, DISK_BYTES * (RELIEF_PERCENT + 1) // 100 - shutil.disk_usage(directory).used)
    cluster.await_all(f"replicas leave broker {number}", lambda view: spans_racks(ALL)(view) and held > sum(
        number in one.replicas for one in view.partitions), ARCHIVE)
    eventually("the disk is below the mark", lambda: shutil.disk_usage(directory).used < DISK_BYTES * RELIEF_PERCENT // 100)
    filler.unlink()
    await_steady(cluster, "each partition is in three racks", spans_racks(ALL))
    cluster.say(f"the disk of broker {number} has filled, and is relieved")


def restart_in_turn(cluster: OperatedCluster, waiting: dict[int, Client]) -> None:
    """Restarts each broker once its `may-stop --wait` has said yes."""
    def permitted() -> list[int]:
        return [number for number, client in waiting.items() if not client.runs]

    while waiting:
        cluster.await_all(f"one of {sorted(waiting)} may stop", lambda _view: bool(permitted()))
        cluster.check()
        number = permitted()[0]
        view = cluster.await_members()
        expect(f"every partition keeps its minimum without broker {number}",
               all(len(one.in_sync & view.brokers - {number}) >= MIN_ISR for one in view.partitions), view)
        cluster.stop(number)
        expect("nobody else gets yes before the broker is back", permitted() == [number], permitted())
        del waiting[number]
        cluster.start(number)


def update(cluster: OperatedCluster) -> None:
    """The controller dies. The heal delay is long at first, so that the refusals do not race with the repair."""
    view = await_steady(cluster, "each partition is in three racks", spans_racks(ALL))
    dead = view.controller
    partner = min(number for one in view.partitions if dead in one.replicas for number in one.replicas - {dead})
    configure(cluster, "balancer.heal.delay.ms=3600000")
    cluster.kill(dead)
    cluster.await_failover(cluster.by_id[dead])
    cluster.tool(f"may-stop {partner} --wait 2", "would fall below min.insync.replicas", code=1)
    status, body = http(cluster.by_id[partner], "POST", "/may-stop?caller=hook")
    expect("HTTP says no, and why", status == 503 and f"wait for broker {dead}" in body, (status, body))
    waiting = {number: cluster.start_tool(f"may-stop {number} --wait") for number in ALL - {dead}}
    configure(cluster, f"balancer.heal.delay.ms={HEAL_DELAY_MS}")
    restart_in_turn(cluster, waiting)
    await_steady(cluster, f"the replicas of broker {dead} are restored in its rack", spans_racks(ALL - {dead}))
    cluster.say(f"broker {dead} has died for good, its replicas are restored, and the others have restarted in turn")


PARTS = {part.__name__: part for part in (steady, top, permit, rack, disk, update)}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keep", action="store_true", help="keep the logs, and data that is not on a tmpfs")
    parser.add_argument("parts", nargs="*", choices=PARTS, metavar="PART", help="what follows the growth (all)")
    options = parser.parse_args()

    def test(home: Path, cleanup: ExitStack) -> None:
        etcd = Etcd(home)
        settings = connection(etcd) | SETTINGS | ({} if mount_disks(home, cleanup) else WITHOUT_RELIEF)
        brokers = [Broker(home, number, "thalweg", free_port(), settings | {"broker.rack": RACKS[number]}) for number in RACKS]
        cluster = OperatedCluster(home, brokers, etcd)
        cleanup.callback(cluster.discard)
        prepare(cluster)
        with cluster.under_load("live") as await_progress:
            for part in (grow, *(part for name, part in PARTS.items() if name in (options.parts or PARTS))):
                part(cluster)
                await_progress()

    return run_program("healing", test, keep=options.keep)


if __name__ == "__main__":
    sys.exit(main())
