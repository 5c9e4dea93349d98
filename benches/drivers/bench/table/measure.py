"""Single measurements. Each takes an active subject and the length of the window, and returns metrics."""

import contextlib
import json
import os
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench import brokers
from bench.workloads import BATCHES, ONE, others_cpu
from system.harness import broker, wire
from system.harness.broker import HarnessError, Load

from . import groups, targets, topics
from .report import Metrics
from .servers import wait_for
from .targets import CPU, THROUGHPUT
from .testbed import Subject
from .topics import RECORD_BYTES

Arguments = Sequence[object]
Document = dict[str, Any]
DROP_CACHES = Path("/proc/sys/vm/drop_caches")
# Beyond the window, for the start and the drain.
LOAD_TIMEOUT_S = 40
# Requests per connection.
IN_FLIGHT = 4
JAVA_VERSION = "4.4.0"
# A consumer that falls behind retention never reaches the end.
SHORT_DRAIN = ("--drain", "2s")


@dataclass(frozen=True)
class Window:
    run_in_s: float
    seconds: float


Measure = Callable[[Subject, Window], Metrics]


@contextlib.contextmanager
def running(subject: Subject, window: Window, arguments: Arguments, topic: int = 0) -> Iterator[tuple[Load, Path]]:
    """A load generator, and the file that will hold its result."""
    server, bed = subject.server, subject.bed
    result = bed.work / f"load-{next(bed.numbers)}.json"
    address = server.tls_bootstrap if "--command-config" in arguments else server.bootstrap
    in_flight = () if "--in-flight" in arguments else ("--in-flight", IN_FLIGHT)
    load = Load(address, bed.work / "load.log", "--topic", subject.topics[topic], *in_flight, "--server-pid", server.pids[0],
                "--warmup", f"{window.run_in_s * 1000:.0f}ms", "--duration", f"{window.seconds * 1000:.0f}ms", "--json", result,
                *arguments, cpus=subject.load_cpus)
    try:
        yield load, result
    finally:
        load.discard()
        result.unlink(missing_ok=True)


def finish(load: Load, result: Path, timeout_s: float, may_lag: bool = False) -> Document:
    """The result, with `over_time`. With `may_lag`, a consumer that falls behind is a result and not a failure."""
    code = load.wait(timeout_s + LOAD_TIMEOUT_S)
    found: Document = json.loads(result.read_text(encoding="utf-8"))["repeats"][0] if result.exists() else {}
    lagged = may_lag and found and found["unread_consumers"] and not found["produce_errors"]
    if not found or (code != 0 and not lagged):
        raise HarnessError(f"the load generator ended with code {code}: {' '.join(broker.last_line(load.log).split())}")
    return found


def watch_space(subject: Subject, load: Load, seconds: float) -> None:
    """Until the load ends. Fails before it has filled the disk."""

    def has_ended() -> bool:
        subject.bed.check_space()
        return load.process.poll() is not None

    wait_for(has_ended, seconds + LOAD_TIMEOUT_S)


def run(subject: Subject, window: Window, arguments: Arguments, topic: int = 0, may_lag: bool = False) -> Document:
    with running(subject, window, arguments, topic) as (load, result):
        if subject.layouts[topic].is_unbounded:
            watch_space(subject, load, window.run_in_s + window.seconds)
        found = finish(load, result, window.run_in_s + window.seconds, may_lag)
    if not found["window_acked_records"] and not found["consumed_records_per_second"]:
        raise HarnessError("no record was acknowledged or consumed within the measurement")
    return found


def produced(result: Document) -> Metrics:
    gigabytes = result["window_acked_records"] * result["bytes_per_second"] / max(result["records_per_second"], 1e-9) / 1e9
    service = result["latencies"]["service"]
    return {
        THROUGHPUT: result["bytes_per_second"] / 1e6,
        CPU: result["server_cpu_seconds_per_gb"],
        "cores less load s/GB": others_cpu(result) / max(gigabytes, 1e-9),
        targets.P50: service["p50"] / 1000,
        targets.P99: service["p99"] / 1000,
        # At a fixed rate this counts from the time at which a record was due, so a stall delays all records behind it.
        targets.P99_9: result["latencies"]["latency"]["p99_9"] / 1000,
        targets.PAUSE: service["max"] / 1000,
        targets.LOAD_BUSY: max(result["worker_busy"]),
    }


def full_load(batches: str, in_flight: int = IN_FLIGHT) -> Measure:
    return lambda subject, window: produced(run(subject, window, (*BATCHES[batches], "--in-flight", in_flight)))


def compressed(codec: str) -> Measure:
    """The values compress to about half. Throughput counts them uncompressed."""
    arguments = (*BATCHES["16k"], "--compression", codec, "--compressible", 50)
    return lambda subject, window: produced(run(subject, window, arguments))


def at_rate(subject: Subject, window: Window, arguments: Arguments) -> Metrics:
    result = run(subject, window, (*arguments, "--rate", f"{subject.rate * 1e6 / RECORD_BYTES:.0f}/s"))
    metrics = produced(result)
    return {**metrics, targets.RATE_REACHED: metrics[THROUGHPUT] / subject.rate}


def fixed_rate(batches: str, *arguments: object) -> Measure:
    return lambda subject, window: at_rate(subject, window, (*BATCHES[batches], *arguments))


def with_groups(count: int) -> Measure:
    """Consumed is what the slowest group has committed when it is stopped, right after the producers."""

    def measure(subject: Subject, window: Window) -> Metrics:
        topic, partition_count = subject.topics[0], subject.layouts[0].partitions
        with wire.Connection(subject.server.bootstrap, 30) as connection, contextlib.ExitStack() as stack:
            members = [stack.enter_context(groups.started(subject)) for _ in range(count)]
            groups.await_end(members, partition_count)
            first = topics.end_offsets(connection, topic, partition_count)
            metrics = at_rate(subject, window, BATCHES["64k"])
            groups.leave(members)
            last = topics.end_offsets(connection, topic, partition_count)
            shares = [groups.committed_share(connection, member.group, topic, first, last) for member in members]
        return {**metrics, targets.CONSUMED: min(shares)}

    return measure


def tls(subject: Subject, window: Window) -> Metrics:
    arguments = (*BATCHES["64k"], "--consumers", 1, *SHORT_DRAIN, "--command-config", subject.bed.tls_client)
    result = run(subject, window, arguments, may_lag=True)
    consumed = result["consumed_records_per_second"] * result["window_seconds"]
    return {**produced(result), targets.CONSUMED: consumed / max(result["window_acked_records"], 1)}


def partitions(subject: Subject, window: Window) -> Metrics:
    """The subject's second topic against its first, in an order that alternates by round."""
    rates: dict[int, float] = {}
    for topic in (1, 0) if subject.round % 2 else (0, 1):
        if rates:
            subject.settle()
        result = run(subject, window, BATCHES["16k"], topic)
        # From acknowledgements, because reading thousands of end offsets under load may outlast the window.
        rates[topic] = result["window_acked_records"] * RECORD_BYTES / result["window_seconds"] / 1e6
    return {targets.PARTITION_RATIO: rates[1] / rates[0],
            **{f"MB/s at {subject.layouts[topic].partitions}": rate for topic, rate in sorted(rates.items())}}


REPLICATED = ("--producers", 12, "--in-flight", 5, "--batch-bytes", "16KiB", "--record-size", RECORD_BYTES)


def replicated(subject: Subject, window: Window) -> Metrics:
    """The CPU time is that of all three brokers, over the run-in and the window."""
    before = subject.server.cpu_seconds()
    result = run(subject, window, REPLICATED)
    cpu = subject.server.cpu_seconds() - before
    return {**produced(result), CPU: cpu * 1e9 / (result["acked_records"] * RECORD_BYTES)}


def one_request(subject: Subject, window: Window) -> Metrics:
    metrics = produced(run(subject, window, ONE))
    return {key: metrics[key] for key in (targets.P50, targets.P99)}


def java_producer(subject: Subject, window: Window, records_per_second: int, *settings: str) -> Metrics:
    """Runs kafka-producer-perf-test. The run-in begins with its first record."""
    server, topic, log = subject.server, subject.topics[0], subject.bed.work / "producer-perf-test.log"
    command = [brokers.KAFKA, "tool", JAVA_VERSION, "producer-perf-test", "--bootstrap-server", server.bootstrap,
               "--topic", topic, "--num-records", 10**9, "--record-size", RECORD_BYTES, "--throughput", records_per_second,
               *settings]
    with wire.Connection(server.bootstrap, 30) as connection, contextlib.ExitStack() as stack:

        def records() -> int:
            return sum(topics.end_offsets(connection, topic, subject.layouts[0].partitions))

        initial = records()
        producer = broker.spawn(list(map(str, command)), log, subject.load_cpus)
        stack.callback(producer.wait)
        stack.callback(producer.kill)
        wait_for(lambda: records() > initial or producer.poll() is not None, LOAD_TIMEOUT_S)
        time.sleep(window.run_in_s)
        first, began, cpu = records(), time.monotonic(), server.cpu_seconds()
        time.sleep(window.seconds)
        cpu, seconds, count = server.cpu_seconds() - cpu, time.monotonic() - began, records() - first
        if producer.poll() is not None or count <= 0:
            raise HarnessError(f"kafka-producer-perf-test does not produce: {broker.last_line(log)}")
    return {THROUGHPUT: count * RECORD_BYTES / seconds / 1e6, CPU: cpu * 1e9 / (count * RECORD_BYTES)}


def java(subject: Subject, window: Window) -> Metrics:
    metrics = java_producer(subject, window, round(subject.rate * 1e6 / RECORD_BYTES))
    return {**metrics, targets.RATE_REACHED: metrics[THROUGHPUT] / subject.rate}


def java_warm_up(subject: Subject, window: Window) -> Metrics:
    """Many small requests, so that Kafka compiles the request versions of the Java client."""
    return java_producer(subject, window, -1, "--command-property", "linger.ms=0", "batch.size=2048")


def may_drop_caches() -> bool:
    return os.access(DROP_CACHES, os.W_OK)


def observed(subject: Subject, window: Window, measure: Measure) -> Metrics:
    """Adds what retention and the JIT compiler did meanwhile. A segment that is both created and deleted meanwhile is missed."""
    server = subject.server
    with subject.active():
        has_retention = server.has_topics and subject.layouts[0].retention
        segments = topics.files(server, subject.topics[0], ".log") if has_retention else set()
        cpu, jit = server.cpu_seconds(), server.jit_seconds()
        metrics = measure(subject, window)
        if server.is_jvm:
            metrics[targets.JIT_SHARE] = max(server.jit_seconds() - jit, 0) / max(server.cpu_seconds() - cpu, 1e-9)
        if has_retention:
            metrics[targets.DELETED] = len(segments - topics.files(server, subject.topics[0], ".log"))
    return metrics
