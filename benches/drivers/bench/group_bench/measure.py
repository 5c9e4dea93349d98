"""Single rounds of `bench-groups`, each with a new group."""

import argparse
import json
import os
import time
import uuid
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from bench.table import topics
from bench.table.servers import Server, wait_for
from system.harness import broker, wire
from system.harness.broker import HarnessError, Load
from system.interop.topic import is_served

from . import report
from .members import Group
from .report import Figures

QUEUE_PARTITIONS = 16
RECORDS = ("--record-size", topics.RECORD_BYTES, "--batch-bytes", "16KiB")
BATCH_RECORDS = 16
PRODUCER = ("--topic", "steady", "--rate", "1000/s", "--linger", "0ms", "--record-size", 100, "--warmup", "450ms")
SETTLE_TOPICS = 10
TIMEOUT_S = 240
# Time for the producer to connect and warm up. Its measurement begins with the first join.
START_S = 0.5


class Bench:
    """The rounds on one server."""

    def __init__(self, server: Server, options: argparse.Namespace, topic_settings: dict[str, str]) -> None:
        self.server, self.options, self.topic_settings = server, options, topic_settings
        self.result, self.log = server.home / "load.json", server.home / "load.log"
        self.wide = [f"wide{number}" for number in range(SETTLE_TOPICS)]

    def create(self, topic: str, partitions: int) -> None:
        self.server.create_topic(topic, partitions, self.topic_settings)
        with wire.Connection(self.server.bootstrap, TIMEOUT_S) as connection:
            if not wait_for(lambda: is_served(connection, topic, partitions), TIMEOUT_S):
                raise HarnessError(f"{topic} is not served {TIMEOUT_S} s after its creation")

    def load(self, *arguments: object) -> dict[str, Any]:
        arguments = ("--server-pid", self.server.pids[0], *arguments)
        document = broker.measure(self.server.bootstrap, self.log, self.result, *arguments, timeout_s=TIMEOUT_S)
        return dict(document["repeats"][0])

    def consume(self, *arguments: object) -> dict[str, Any]:
        return self.load("--share-group", uuid.uuid4().hex, "--consumers", 16, *RECORDS, *arguments)

    def prepare_queue(self) -> None:
        self.create("backlog", QUEUE_PARTITIONS)
        with wire.Connection(self.server.bootstrap, TIMEOUT_S) as connection:
            for partition in range(QUEUE_PARTITIONS):
                body = wire.produce_body("backlog", topics.batch(BATCH_RECORDS), partition=partition)
                topics.produce(connection, body, self.options.records // QUEUE_PARTITIONS // BATCH_RECORDS)

    def drain(self) -> Figures:
        """Counts only the intervals before the backlog runs low."""
        window = ("--warmup", "0s", "--duration", f"{self.options.seconds}s")
        result = self.consume("--topic", "backlog", "--producers", 0, "--from", "earliest", *window)
        intervals, records = [], 0
        for interval in result["over_time"]:
            records += interval["consumed_records"]
            if records > 0.9 * self.options.records:
                break
            intervals += [interval] if records else []
        # The load generator is idle once the backlog is gone, so its CPU time belongs to the records that it accepted.
        own_cpu_per_record = result["own_cpu_seconds"] / max(result["consumed_records"], 1)
        return queue_figures(report.DRAIN, intervals, own_cpu_per_record)

    def produce_and_consume(self) -> Figures:
        """The CPU time includes that of producing, also of records that the consumers have not reached yet."""
        self.create("queue", QUEUE_PARTITIONS)
        window = ("--warmup", "500ms", "--duration", f"{self.options.seconds}s", "--drain", "120s")
        result = self.consume("--topic", "queue", "--producers", 4, "--in-flight", 4, *window)
        topics.delete(self.server, "queue")
        records = sum(interval["consumed_records"] for interval in result["over_time"])
        figures = queue_figures(report.LIVE, result["over_time"], result["own_cpu_seconds"] / max(records, 1))
        return figures | {report.PRODUCED: result["records_per_second"]}

    def queue(self) -> Figures:
        return self.drain() | self.produce_and_consume()

    def prepare_settle(self) -> None:
        self.create("steady", 1)
        for topic in self.wide:
            self.create(topic, self.options.partitions // SETTLE_TOPICS)

    def settle(self) -> Figures:
        """The coordinator's CPU time is the broker's, less what the producer alone costs in that time."""
        quiet = self.load(*PRODUCER, "--duration", f"{self.options.seconds}s")
        seconds, cpu_seconds, busy = self.settle_beside_producer()
        quiet_p99, p99 = (result["latencies"]["latency"]["p99"] / 1000 for result in (quiet, busy))
        coordinator_cpu = cpu_seconds - seconds * quiet["server_cpu_seconds"] / quiet["window_seconds"]
        return {report.SETTLE: seconds, report.SETTLE_CPU: coordinator_cpu, report.QUIET_P99: quiet_p99,
                report.BUSY_P99: p99, report.P99_RATIO: p99 / quiet_p99}

    def settle_beside_producer(self) -> tuple[float, float, dict[str, Any]]:
        """Seconds until the group is stable, the broker's CPU seconds in that time, and the producer's result."""
        group = Group(self.server.bootstrap, uuid.uuid4().hex, self.wide, self.options.partitions, self.options.members,
                      self.options.connections)
        with group.stack:
            # With autogroup scheduling, the members' idle priority counts only within their session.
            producer = Load(self.server.bootstrap, self.log, *PRODUCER, "--duration", "1h", "--json", self.result,
                            own_session=False)
            group.stack.callback(producer.discard)
            time.sleep(START_S)
            began, cpu_before = time.monotonic(), self.server.cpu_seconds()
            at_idle_priority(lambda: group.settle(TIMEOUT_S))
            seconds, cpu_seconds = time.monotonic() - began, self.server.cpu_seconds() - cpu_before
            result = interrupted(producer, self.result)
            group.leave()
        return seconds, cpu_seconds, result


def at_idle_priority(work: Callable[[], None]) -> None:
    """The members share the producer's core, and must not add to its latency there. A thread cannot regain its priority."""
    with ThreadPoolExecutor(1, initializer=os.sched_setscheduler, initargs=(0, os.SCHED_IDLE, os.sched_param(0))) as pool:
        pool.submit(work).result()


def interrupted(load: Load, result: Path) -> dict[str, Any]:
    load.interrupt()
    if code := load.wait(TIMEOUT_S):
        raise HarnessError(f"the load generator ended with code {code}: {broker.last_line(load.log)}")
    return dict(json.loads(result.read_text(encoding="utf-8"))["repeats"][0])


def queue_figures(rows: report.QueueRows, intervals: Sequence[dict[str, Any]], own_cpu_per_record: float) -> Figures:
    records, seconds, cpu = (sum(one[key] for one in intervals) for key in ("consumed_records", "seconds", "server_cpu_seconds"))
    if not records:
        raise HarnessError(f"nothing to measure for '{rows.rate.name}'; raise --records or --seconds")
    rate = records / seconds
    return {rows.rate: rate, rows.cpu: cpu / records * 1e6, rows.load_busy: 100 * own_cpu_per_record * rate}
