"""The rows and columns of the table, and the performance targets."""

from dataclasses import dataclass

KAFKA_3, KAFKA_4, OS, DISK, FLOOR = "kafka 3.2.0", "kafka 4.4.0", "thalweg os", "thalweg disk", "floor"
KAFKAS = (KAFKA_3, KAFKA_4)
THALWEGS = (OS, DISK)
COLUMNS = (*KAFKAS, *THALWEGS, FLOOR)

THROUGHPUT, CPU = "MB/s", "CPU s/GB"
P50, P99, P99_9, PAUSE = "p50 ms", "p99 ms", "p99.9 ms", "longest pause ms"
CONSUMED, PARTITION_RATIO = "consumed / produced", "throughput ratio"
# These have no line. They tell whether a measurement can be trusted.
DELETED, RATE_REACHED, LOAD_BUSY, JIT_SHARE = "segments deleted", "share of the rate", "load generator busy", "JIT share of CPU"

HIGHER_IS_BETTER = {THROUGHPUT, CONSUMED, PARTITION_RATIO}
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

    def target(self, column: str) -> float | None:
        return self.os if column == OS else self.disk


@dataclass(frozen=True)
class Row:
    """One workload. `{rate}` in the title stands for its fixed rate in MB/s."""

    title: str
    lines: tuple[Line, ...]


def speed(os: tuple[float, float], disk: tuple[float, float]) -> tuple[Line, Line]:
    """Each target is a pair of throughput and CPU per GB."""
    return Line(THROUGHPUT, os[0], disk[0]), Line(CPU, os[1], disk[1])


def keep(throughput: float, cpu: float) -> tuple[float, float]:
    return throughput * (1 - TOLERANCE), cpu * (1 + TOLERANCE)


KEEPS_UP = Line(CONSUMED, KEPT_UP, KEPT_UP, absolute=True)

ROWS = {
    "64k": Row("64 KB x4", speed((2.5, 1 / 3), (1.3, 0.45))),
    "16k": Row("16 KB x16", speed((4, 1 / 4), (2, 0.4))),
    "1k": Row("1 KB x64", speed((6, 0.15), (4, 0.2))),
    "1m": Row("1 MB x4", speed(keep(2.5, 0.32), keep(1.6, 0.32))),
    "tail": Row("16 KB x16 at {rate} MB/s", (Line(P99_9, 1, 1), Line(PAUSE, 50, 50, absolute=True, floor_factor=1))),
    "steady": Row("steady {rate} MB/s", (Line(CPU, 0.4, 0.4, floor_factor=1.25), Line(P50), Line(P99))),
    "java": Row("Java producer, {rate} MB/s", (Line(CPU, 0.4, 0.4),)),
    "one-group": Row("1 consumer group, {rate} MB/s", (Line(CPU), Line(CONSUMED, absolute=True))),
    "three-groups": Row("3 consumer groups, {rate} MB/s", (Line(CPU), Line(CONSUMED, absolute=True))),
    "replay": Row("replay of 1.2 GB, repeated", speed((1.5, 0.6), (1.5, 0.6))),
    "cold-replay": Row("replay, page cache dropped", speed((1.2, 0.7), (1.2, 0.7))),
    "partitions": Row("2,000 partitions against 256", (Line(PARTITION_RATIO, 0.9, 0.9, absolute=True),)),
    "cloud": Row("125 MB/s disk, 64 KB x4", (Line(THROUGHPUT, 112, 106, absolute=True),)),
    "replicated": Row("3 replicas, 16 KB", speed(keep(7.6, 0.13), keep(2.4, 0.29))),
    "replicated-latency": Row("3 replicas, one 1 KB request", (Line(P50, 0.6, 1.3),)),
    "tls": Row("TLS, 64 KB x4, 1 consumer", (*speed((2.5, 1 / 3), (2.5, 1 / 3)), KEEPS_UP)),
}
