"""Measurements in the shape of an application: keyed records, so that a request has a small batch for each of many partitions."""

from . import measure, targets
from .measure import Arguments, Document, Window
from .report import Metrics
from .testbed import Subject
from .topics import RECORD_BYTES

# The defaults of the Java clients of Kafka 4.
PRODUCERS = ("--keyed", "--producers", 4, "--in-flight", 5, "--batch-bytes", "16KiB", "--linger", "5ms", "--idempotent")
CONSUMER = ("--consumers", 1, "--fetch-max-bytes", "50MiB")
APPLICATION_RECORD_BYTES = 500
# A batch has room for one record, and a request for 64 batches.
SMALL_BATCHES = ("--keyed", "--producers", 4, "--in-flight", 5, "--record-size", RECORD_BYTES, "--batch-bytes", 1100,
                 "--max-request-bytes", 70_000, "--idempotent")
ONE_BUSY_PARTITION = ("--keyed", "--distinct-keys", 1, "--producers", 1, "--linger", "0ms", "--rate", "1000/s", *CONSUMER)


def at_rate(subject: Subject, window: Window, record_bytes: int, arguments: Arguments) -> tuple[Document, Metrics]:
    """Latency counts from the time at which a record was due, so it includes the producer's linger."""
    rate = subject.rate * 1e6 / record_bytes
    result = measure.run(subject, window, (*arguments, "--record-size", record_bytes, "--rate", f"{rate:.0f}/s"))
    latency = result["latencies"]["latency"]
    return result, {
        targets.THROUGHPUT: result["bytes_per_second"] / 1e6,
        targets.RECORD_CPU: result["server_cpu_us_per_record"],
        targets.P50: latency["p50"] / 1000,
        targets.P99: latency["p99"] / 1000,
        targets.RATE_REACHED: result["records_per_second"] / rate,
        targets.LOAD_BUSY: max(result["worker_busy"]),
    }


def application(subject: Subject, window: Window) -> Metrics:
    return at_rate(subject, window, APPLICATION_RECORD_BYTES, (*PRODUCERS, *CONSUMER))[1]


def application_with_tls(subject: Subject, window: Window) -> Metrics:
    arguments = (*PRODUCERS, *CONSUMER, "--command-config", subject.bed.tls_client)
    return at_rate(subject, window, APPLICATION_RECORD_BYTES, arguments)[1]


def replicated_application(subject: Subject, window: Window) -> Metrics:
    """The CPU time is that of all three brokers, over the run-in and the window."""
    before = subject.server.cpu_seconds()
    result, metrics = at_rate(subject, window, APPLICATION_RECORD_BYTES, (*PRODUCERS, *CONSUMER))
    return {**metrics, targets.RECORD_CPU: (subject.server.cpu_seconds() - before) * 1e6 / result["acked_records"]}


def steady(subject: Subject, window: Window) -> Metrics:
    return at_rate(subject, window, RECORD_BYTES, PRODUCERS)[1]


def full_speed(subject: Subject, window: Window) -> Metrics:
    result = measure.run(subject, window, SMALL_BATCHES)
    batches = result["window_acked_records"] / result["batching"]["records_per_batch"]
    return {targets.BATCH_RATE: batches / result["window_seconds"] / 1000, targets.LOAD_BUSY: max(result["worker_busy"]),
            targets.RECORD_CPU: result["server_cpu_us_per_record"]}


def session(subject: Subject, window: Window) -> Metrics:
    """The subject's second topic against its first. One consumer reads all partitions, and only one of them gets records."""
    few, many = (measure.run(subject, window, ONE_BUSY_PARTITION, topic)["server_cpu_us_per_record"] for topic in (0, 1))
    return {targets.CPU_RATIO: many / few, targets.RECORD_CPU: many}
