"""How long each kind of change keeps the shards of a cluster with many topics from their clients."""

import argparse
import multiprocessing
import re
import struct
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path

from bench.changes.cluster import ANY_DISK, BROKERS, DEADLINE_S, IdleCluster, on_store, under_kraft
from system.harness import wire
from system.harness.broker import HarnessError, events, free_port
from system.harness.etcd import Etcd
from system.harness.node import Broker, ZooKeeper
from system.harness.view import REQUEST_TIMED_OUT

PLANES = ("etcd", "zookeeper", "kraft")
TARGET_MS = 20
TOPICS_PER_CREATION = 500
FILLED_MAX = 1000
PING_INTERVAL_S = 0.001
CREATE_PARTITIONS, INCREMENTAL_ALTER_CONFIGS = 37, 44
TOPIC, BROKER = 2, 4
TIMEOUT = struct.pack(">i", 120_000)


@dataclass
class Change:
    title: str
    make: Callable[[], object]
    # The broker that stops or starts, and so has no client.
    victim: Broker | None = None


def shard_statistics(broker: Broker) -> Path:
    """The file whose first number is the CPU time of the broker's shard, in ns."""
    assert broker.process
    for thread in Path(f"/proc/{broker.process.pid}/task").iterdir():
        try:
            if (thread / "comm").read_text().strip() == "shard-0":
                return thread / "schedstat"
        except (FileNotFoundError, ProcessLookupError):
            continue
    raise HarnessError(f"{broker.name} has no thread named shard-0")


def ping(address: str, statistics: Path, parent: Connection) -> None:
    """Pings until the parent sends something. Returns the longest wait, and the shard's most CPU time during one, in ms."""
    def cpu_ms() -> float:
        return int(statistics.read_text().split()[0]) / 1e6

    wait_ms = held_ms = 0.0
    with wire.Connection(address, DEADLINE_S) as connection:
        parent.send(None)
        while not parent.poll(PING_INTERVAL_S):
            sent, used = time.perf_counter(), cpu_ms()
            connection.ask(wire.API_VERSIONS, 0, b"")
            held_ms, wait_ms = max(held_ms, cpu_ms() - used), max(wait_ms, (time.perf_counter() - sent) * 1000)
    parent.send((wait_ms, held_ms))


def longest_logged(logs: Sequence[str]) -> str:
    lines = (line for log in logs for line in events(log, "event=shard_stalled"))
    found = (re.search(r'name="([^"]*)".*?\bmillis=(\d+)', line) for line in lines)
    stalls = [(int(stall[2]), stall[1]) for stall in found if stall]
    return "{} ms in {}".format(*max(stalls)) if stalls else "none"


def observe(cluster: IdleCluster, change: Change, quiet_seconds: float) -> str:
    """Each client is a process, so that this one's work does not delay it."""
    brokers = [broker for broker in cluster.present() if broker is not change.victim]
    logged, pipes = [len(broker.logged()) for broker in brokers], []
    for broker in brokers:
        ours, theirs = multiprocessing.Pipe()
        multiprocessing.Process(target=ping, args=(broker.address, shard_statistics(broker), theirs), daemon=True).start()
        theirs.close()
        pipes.append(ours)
    try:
        for pipe in pipes:
            pipe.recv()
        change.make()
        time.sleep(quiet_seconds)
        for pipe in pipes:
            pipe.send(None)
        wait_ms, held_ms = map(max, zip(*(pipe.recv() for pipe in pipes), strict=True))
    except EOFError:
        raise HarnessError(f"a client has lost its connection during: {change.title}") from None
    stall = longest_logged([broker.logged()[start:] for broker, start in zip(brokers, logged, strict=True)])
    return f"| {change.title} | {wait_ms:.1f} | {held_ms:.1f} | {stall} | {'met' if held_ms <= TARGET_MS else '**missed**'} |"


def ask(broker: Broker, api: int, version: int, body: bytes, error_of: Callable[[wire.Reader], int]) -> None:
    """Sends an admin request whose response has a throttle time and a list of results."""
    with wire.Connection(broker.address, DEADLINE_S) as connection:
        reader = connection.ask(api, version, body)
    reader.i32()
    if errors := set(reader.array(error_of)) - {0, REQUEST_TIMED_OUT}:
        raise HarnessError(f"request {api} to {broker.name} failed with errors {sorted(errors)}")


def topic_error(reader: wire.Reader) -> int:
    return int((reader.string(), reader.i16(), reader.string())[1])


def create(broker: Broker, names: Sequence[str]) -> None:
    topics = wire.array([wire.string(name) + struct.pack(">ihii", 1, BROKERS, 0, 0) for name in names])
    ask(broker, wire.CREATE_TOPICS, 2, topics + TIMEOUT + b"\0", topic_error)


def alter(broker: Broker, kind: int, name: str, key: str, value: str = "86400000") -> None:
    resource = bytes([kind]) + wire.string(name) + wire.array([wire.string(key) + b"\0" + wire.string(value)])
    ask(broker, INCREMENTAL_ALTER_CONFIGS, 0, wire.array([resource]) + b"\0",
        lambda r: (r.i16(), r.string(), r.i8(), r.string())[0])


def changes(cluster: IdleCluster, topics: int, has_controller: bool) -> Iterator[Change]:
    controller, name = cluster.controller(), wire.string("another.topic")
    expansion = wire.array([name + struct.pack(">ii", 2, -1)]) + TIMEOUT + b"\0"
    yield Change("none (background work)", lambda: None)
    yield Change("create a topic", lambda: create(controller, ["another.topic"]))
    yield Change("add a partition", lambda: ask(controller, CREATE_PARTITIONS, 0, expansion, topic_error))
    yield Change("alter a topic's setting", lambda: alter(controller, TOPIC, "another.topic", "retention.ms"))
    yield Change("delete a topic",
                 lambda: ask(controller, wire.DELETE_TOPICS, 1, wire.array([name]) + TIMEOUT, lambda r: (r.string(), r.i16())[1]))
    yield Change("alter the default of all topics", lambda: alter(controller, BROKER, "", "log.retention.ms"))

    def then_settle(action: Callable[[], None]) -> Callable[[], object]:
        def make() -> None:
            action()
            cluster.await_isrs(topics)
        return make

    other = next(broker for broker in cluster.brokers if broker is not controller)
    yield Change("a broker stops", then_settle(other.stop), other)
    yield Change("it starts and joins every ISR", then_settle(other.start), other)
    title = "the controller is killed" if has_controller else "a broker is killed"
    yield Change(title, then_settle(controller.kill), controller)
    yield Change("it starts and joins every ISR", then_settle(controller.start), controller)
    if has_controller:
        yield from balancing(cluster)


def balancing(cluster: IdleCluster) -> Iterator[Change]:
    def look() -> None:
        for words in (["top"], ["balancer"], ["may-stop", "1", "--wait", "600"], ["may-stop", "1", "--cancel"]):
            cluster.tool(*words)

    def fill() -> None:
        spare.start()
        alter(cluster.controller(), BROKER, "", "balancer.settle.ms", "1000")
        cluster.wait("the fill is under way", lambda view: sum(spare.id in one.in_sync for one in view.partitions) >= filled)
        began = time.monotonic()
        cluster.tool("balancer", "pause")
        print(f"the pause took {time.monotonic() - began:.1f} s", file=sys.stderr, flush=True)

    spare, filled = cluster.brokers[-1], min(FILLED_MAX, len(cluster.wait("there is a view", lambda _: True).partitions) // 2)
    yield Change("`top`, `balancer` and `may-stop`", look)
    yield Change(f"the balancer moves {filled:,} replicas to a fourth broker", fill)


def cluster_of(options: argparse.Namespace, home: Path) -> AbstractContextManager[IdleCluster]:
    if options.plane == "kraft":
        return under_kraft(home)
    if options.plane == "etcd":
        return on_store(home, Etcd(home, 1, options.etcd_version), ANY_DISK, spares=1)
    return on_store(home, ZooKeeper(home, free_port(), tick_ms=2000, java_options=["-Xmx1g"]), ANY_DISK, spares=1)


def measure(options: argparse.Namespace, home: Path) -> str:
    rows = [f"| change among {options.topics:,} topics, {options.plane} | longest wait, ms | shard's CPU time in one wait, ms | "
            f"longest logged stall | at most {TARGET_MS} ms of CPU time |", "|---|--:|--:|---|---|"]
    with cluster_of(options, home) as cluster:
        controller, began = cluster.controller(), time.monotonic()
        # With a dot, a name can collide with others in metrics, which each creation checks.
        names = [f"topic.{number:05}" for number in range(options.topics)]
        for first in range(0, len(names), TOPICS_PER_CREATION):
            create(controller, names[first : first + TOPICS_PER_CREATION])
        cluster.await_isrs(options.topics)
        print(f"{options.topics} topics after {time.monotonic() - began:.0f} s", file=sys.stderr, flush=True)
        time.sleep(options.quiet_seconds)
        for change in changes(cluster, options.topics, options.plane != "kraft"):
            rows.append(observe(cluster, change, options.quiet_seconds))
            print(rows[-1], file=sys.stderr, flush=True)
    return "\n".join(rows)
