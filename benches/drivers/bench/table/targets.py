"""The rows and columns of the table, and the performance targets."""

from dataclasses import dataclass

KAFKA_3, KAFKA_4, OS, DISK, FLOOR = "kafka 3.2.0", "kafka 4.4.0", "thalweg os", "thalweg disk", "floor"
KAFKAS = (KAFKA_3, KAFKA_4)
THALWEGS = (OS, DISK)
PLAIN_COLUMNS = (*KAFKAS, *THALWEGS, FLOOR)
# Some rows also have Kafka with flush.messages=1, and `disk` with many shards, which share all cores with the load.
SHARDS = 16
KAFKA_SYNC, SHARDED = "kafka 4.4.0 sync", f"thalweg disk {SHARDS} shards"
OURS = (*THALWEGS, SHARDED)
COLUMNS = (*KAFKAS, KAFKA_SYNC, *OURS, FLOOR)

THROUGHPUT, AGAIN, CPU = "MB/s", "MB/s, read again", "CPU s/GB"
P50, P99, P99_9, PAUSE = "p50 ms", "p99 ms", "p99.9 ms", "longest pause ms"
CONSUMED, PARTITION_RATIO = "consumed / produced", "throughput ratio"
RECORD_CPU, BATCH_RATE, CPU_RATIO = "CPU µs/record", "1,000 batches/s", "CPU ratio"
RECORD_RATE = "1,000 records/s"
# These have no line. They tell whether a measurement can be trusted.
DELETED, RATE_REACHED, LOAD_BUSY, JIT_SHARE = "segments deleted", "share of the rate", "load generator busy", "JIT share of CPU"
FROM_DISK, FROM_DISK_AGAIN = "share from the disk", "share from the disk, read again"

HIGHER_IS_BETTER = {THROUGHPUT, AGAIN, CONSUMED, PARTITION_RATIO, BATCH_RATE, RECORD_RATE}
# The least shares at which a fixed rate counts as held, and a consumer as keeping up.
RATE_HELD, KEPT_UP = 0.98, 0.95


@dataclass(frozen=True)
class Line:
    """One metric of a row. `os` and `disk` are the targets: ratios to the better Kafka, unless `absolute` is set."""

    metric: str
    os: float | None = None
    disk: float | None = None
    absolute: bool = False
    # The target is also met by a figure that is as good as this many times the floor's.
    floor_factor: float | None = None
    # The columns whose target is a ratio to the floor instead.
    of_floor: tuple[str, ...] = ()

    def target(self, column: str) -> float | None:
        return self.os if column == OS else self.disk


@dataclass(frozen=True)
class Row:
    """One workload. `{rate}` in the title stands for its fixed rate in MB/s."""

    title: str
    lines: tuple[Line, ...]
    # A run leaves it out unless it is asked for.
    is_optional: bool = False


def speed(throughput: float, cpu: float) -> tuple[Line, Line]:
    return Line(THROUGHPUT, throughput, throughput), Line(CPU, cpu, cpu)


SPEED = (Line(THROUGHPUT), Line(CPU))
# Kafka does not sync, so where it outruns the disk, `disk` is judged against the durable floor.
DURABLE_SPEED = (Line(THROUGHPUT, disk=0.9, of_floor=(DISK,)), Line(CPU))
KEEPS_UP = Line(CONSUMED, absolute=True)
KEYED_PARTITIONS = (16, 256, 2000)

ROWS = {
    **{f"app-{count}": Row(f"application, {count:,} partitions", (Line(RECORD_CPU, 0.3, 0.3, floor_factor=1.3),))
       for count in KEYED_PARTITIONS},
    "app-tls": Row("application, 256 partitions, TLS", (Line(RECORD_CPU, 1, 1),)),
    "replicated-rate": Row("3 replicas, end-to-end p99 under 50 ms", (Line(RECORD_RATE, absolute=True),)),
    "app-replicated": Row("application, 3 replicas", (Line(RECORD_CPU), Line(P50, 10, 10, absolute=True)), is_optional=True),
    **{f"keyed-{count}": Row(f"keyed 1 KB, {count:,} partitions", (Line(BATCH_RATE, 5, 5, floor_factor=0.9),))
       for count in KEYED_PARTITIONS},
    "cloud-keyed": Row("cloud disk, 2,000 partitions, {rate} MB/s", (Line(P99, 50, 50, absolute=True),)),
    "cloud-keyed-40": Row("the same at {rate} MB/s", (Line(THROUGHPUT, 40 * RATE_HELD, 40 * RATE_HELD, absolute=True),)),
    "cloud-even": Row("cloud disk, 2,000 even partitions, {rate} MB/s",
                      (Line(P99, 50, 50, absolute=True), Line(PAUSE, 50, 50, absolute=True))),
    "session": Row("1 busy partition of 2,000 against 16", (Line(CPU_RATIO, 2, 2, absolute=True),)),
    **{codec: Row(f"{codec}, 16 KB x16", (Line(THROUGHPUT, 2, 2),)) for codec in ("lz4", "zstd")},
    "behind-load": Row("1 GB behind a load of {rate} MB/s", (Line(THROUGHPUT, 0.9, 0.9),)),
    "behind": Row("1 GB behind, 125 MB/s disk", (Line(THROUGHPUT, 0.9, 0.9), Line(AGAIN, 0.9, 0.9), Line(CPU))),
    "replay": Row("replay, 1 MiB fetches", speed(1, 1)),
    "replay-16k": Row("replay, 16 KiB fetches", speed(2, 0.5)),
    "replay-tls": Row("replay with TLS", speed(1.3, 1)),
    "cold-replay": Row("replay, page cache dropped", speed(1, 1)),
    "tail": Row("16 KB x16 at {rate} MB/s", (Line(PAUSE, 1, 1.2, of_floor=(DISK,)), Line(P99_9))),
    "tail-64k": Row("64 KB x4 at {rate} MB/s", (Line(PAUSE),), is_optional=True),
    "tail-1m": Row("1 MB x4 at {rate} MB/s", (Line(PAUSE),), is_optional=True),
    "1m": Row("1 MB x4", (Line(THROUGHPUT, 1.3, 0.9, of_floor=(DISK,)), Line(CPU))),
    "64k": Row("64 KB x4", DURABLE_SPEED),
    "16k": Row("16 KB x16", SPEED),
    "1k": Row("1 KB x64", SPEED),
    "steady": Row("steady {rate} MB/s", (Line(CPU), Line(P50), Line(P99))),
    "java": Row("Java producer, {rate} MB/s", (Line(CPU),), is_optional=True),
    "one-group": Row("1 consumer group, {rate} MB/s", (Line(CPU), KEEPS_UP), is_optional=True),
    "three-groups": Row("3 consumer groups, {rate} MB/s", (Line(CPU), KEEPS_UP), is_optional=True),
    "partitions": Row("2,000 partitions against 256", (Line(PARTITION_RATIO, absolute=True),), is_optional=True),
    "cloud": Row("125 MB/s disk, 64 KB x4", (Line(THROUGHPUT, absolute=True),), is_optional=True),
    "replicated": Row("3 replicas, 16 KB", SPEED, is_optional=True),
    "replicated-latency": Row("3 replicas, one 1 KB request", (Line(P50),), is_optional=True),
    "tls": Row("TLS, 64 KB x4, 1 consumer", (*SPEED, KEEPS_UP), is_optional=True),
}
DEFAULT_ROWS = [name for name, row in ROWS.items() if not row.is_optional]
