"""The rows and columns of the table, and the performance targets."""

from dataclasses import dataclass

KAFKA_3, KAFKA_4, OS, DISK, FLOOR = "kafka 3.2.0", "kafka 4.4.0", "thalweg os", "thalweg disk", "floor"
KAFKAS = (KAFKA_3, KAFKA_4)
THALWEGS = (OS, DISK)
COLUMNS = (*KAFKAS, *THALWEGS, FLOOR)

THROUGHPUT, AGAIN, CPU = "MB/s", "MB/s, read again", "CPU s/GB"
P50, P99, P99_9, PAUSE = "p50 ms", "p99 ms", "p99.9 ms", "longest pause ms"
CONSUMED, PARTITION_RATIO = "consumed / produced", "throughput ratio"
# These have no line. They tell whether a measurement can be trusted.
DELETED, RATE_REACHED, LOAD_BUSY, JIT_SHARE = "segments deleted", "share of the rate", "load generator busy", "JIT share of CPU"
FROM_DISK, FROM_DISK_AGAIN = "share from the disk", "share from the disk, read again"

HIGHER_IS_BETTER = {THROUGHPUT, AGAIN, CONSUMED, PARTITION_RATIO}
# A result that only has to be kept may get worse by this share.
TOLERANCE = 0.05
# The least shares at which a fixed rate counts as held, and a consumer as keeping up.
RATE_HELD, KEPT_UP = 0.98, 0.95


@dataclass(frozen=True)
class Line:
    """One metric of a row. `os` and `disk` are the targets: ratios to the better Kafka, unless `absolute` is set."""

    metric: str
    os: float | None = None
    disk: float | None = None
    absolute: bool = False
    # The target is also met by a figure of at most this many times the floor's.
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


def speed(os: tuple[float, float], disk: tuple[float, float], of_floor: tuple[str, ...] = ()) -> tuple[Line, Line]:
    """Each target is a pair of throughput and CPU per GB. `of_floor` applies to the throughput."""
    return Line(THROUGHPUT, os[0], disk[0], of_floor=of_floor), Line(CPU, os[1], disk[1])


def keep(throughput: float, cpu: float) -> tuple[float, float]:
    return throughput * (1 - TOLERANCE), cpu * (1 + TOLERANCE)


SPEED = (Line(THROUGHPUT), Line(CPU))
NO_LONGER_PAUSE = Line(PAUSE, 1, 1, floor_factor=1)
KEEPS_UP = Line(CONSUMED, absolute=True)

ROWS = {
    "behind": Row("1 GB behind, disk reads 125 MB/s", (Line(THROUGHPUT, 0.9, 0.9), Line(AGAIN, 0.9, 0.9), Line(CPU))),
    "replay": Row("replay, 1 MiB fetches", speed((1, 1), (1, 1))),
    "replay-16k": Row("replay, 16 KiB fetches", speed((2, 0.5), (2, 0.5))),
    "replay-tls": Row("replay with TLS", speed((1.5, 0.67), (1.5, 0.67))),
    "cold-replay": Row("replay, page cache dropped", (Line(THROUGHPUT, 1, 1), Line(CPU, 1.1, 1.1, of_floor=THALWEGS))),
    "tail": Row("16 KB x16 at {rate} MB/s", (NO_LONGER_PAUSE, Line(P99_9))),
    "tail-64k": Row("64 KB x4 at {rate} MB/s", (NO_LONGER_PAUSE,)),
    "tail-1m": Row("1 MB x4 at {rate} MB/s", (NO_LONGER_PAUSE,)),
    "1m": Row("1 MB x4", speed((1.3, 0.6), (0.9, 0.45), of_floor=(DISK,))),
    "64k": Row("64 KB x4", speed((2, 0.4), (0.9, 0.45), of_floor=(DISK,))),
    "16k": Row("16 KB x16", speed((2.5, 0.33), (1.3, 0.45))),
    "1k": Row("1 KB x64", speed(keep(3.5, 0.22), keep(3, 0.24))),
    "steady": Row("steady {rate} MB/s", (Line(CPU, 0.67 * (1 + TOLERANCE), 0.65 * (1 + TOLERANCE)), Line(P50), Line(P99))),
    "java": Row("Java producer, {rate} MB/s", (Line(CPU),)),
    "one-group": Row("1 consumer group, {rate} MB/s", (Line(CPU), KEEPS_UP)),
    "three-groups": Row("3 consumer groups, {rate} MB/s", (Line(CPU), KEEPS_UP)),
    "partitions": Row("2,000 partitions against 256", (Line(PARTITION_RATIO, absolute=True),)),
    "cloud": Row("125 MB/s disk, 64 KB x4", (Line(THROUGHPUT, absolute=True),)),
    "replicated": Row("3 replicas, 16 KB", SPEED),
    "replicated-latency": Row("3 replicas, one 1 KB request", (Line(P50),)),
    "tls": Row("TLS, 64 KB x4, 1 consumer", (*SPEED, KEEPS_UP)),
}
# A run measures these unless it is told otherwise.
ROWS_WITH_TARGETS = [name for name, row in ROWS.items() if any(line.target(OS) for line in row.lines)]
