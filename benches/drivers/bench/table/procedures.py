"""How each row is measured, and how long that takes."""

import os
from collections.abc import Callable
from dataclasses import dataclass, replace

from bench import disks

from . import even, groups, keyed, measure, reads, search
from .measure import Measure, Window
from .targets import FLOOR, KAFKA_3, KAFKA_4, KAFKA_SYNC, KAFKAS, KEYED_PARTITIONS, OURS, PLAIN_COLUMNS, SHARDED, THALWEGS
from .testbed import Deployment
from .topics import Layout

BROKERS = (*KAFKAS, *THALWEGS)
NEWEST = (KAFKA_4, *THALWEGS)
WRITERS = (*PLAIN_COLUMNS, KAFKA_SYNC, SHARDED)
REPLAY_BYTES = 1_200_000_000
WARM_UP_BYTES = 100_000_000


def churning(partitions: int) -> tuple[Layout]:
    return (Layout(partitions, retention=True, staggered=True),)


def cold_replay_lacks() -> str:
    return "" if measure.may_drop_caches() else "needs root"


def cloud_lacks() -> str:
    if os.geteuid() != 0:
        return "needs root"
    return "" if os.access(disks.BLOCK_GROUP / "blkio.throttle.write_bps_device", os.W_OK) else "needs cgroup v1"


@dataclass(frozen=True)
class Procedure:
    measure: Measure
    columns: tuple[str, ...]
    layouts: tuple[Layout, ...]
    window: Window
    # Estimates that do not scale: for each measurement beyond its window, and for each column before the first round.
    overhead_s: float
    setup_s: float = 0
    # Kafka first runs the row's load, or `warm_up`, until it is compiled or for this long.
    warm_s: float = 8
    warm_up: Measure | None = None
    deployment: Deployment = Deployment.SINGLE
    # Kafka's fetch path is warmed up too, once for each JVM.
    replays: bool = False
    # In MB/s. With `full_load_row` it applies only if Kafka is left out.
    rate: float = 0
    # The rate is the highest that Kafka sustains, up to its throughput in this row.
    full_load_row: str = ""
    floor_writes_once: bool = False
    lacks: Callable[[], str] = str
    # It has one long round, which a late run does not shorten.
    is_endurance: bool = False
    # It has this many times as many rounds as the other rows.
    rounds_factor: int = 1

    @property
    def is_sequential(self) -> bool:
        """Nothing is compared between the columns, so each runs all its rounds on a broker of its own."""
        return self.deployment in (Deployment.CLOUD, Deployment.LARGE_CLOUD, Deployment.MANY_FILES)

    @property
    def shares_cores(self) -> bool:
        return self.deployment in (Deployment.UNPINNED, Deployment.CLUSTER)


def longest_pause(full_load_row: str, *arguments: object) -> Procedure:
    """Follows the row with the same batches at full speed, so Kafka needs no further warm-up."""
    partitions = 16 if full_load_row == "16k" else 4
    return Procedure(measure.fixed_rate(full_load_row, *arguments), PLAIN_COLUMNS, churning(partitions), Window(0.3, 1.5), 1,
                     warm_s=0, rounds_factor=4, rate=300, full_load_row=full_load_row,
                     floor_writes_once=full_load_row != "16k")


def keyed_rows(partitions: int) -> dict[str, Procedure]:
    """Both share a topic."""
    columns, layouts, setup_s = (*NEWEST, SHARDED, FLOOR), (Layout(partitions, is_keyed=True),), 1 + partitions / 200
    return {
        f"app-{partitions}": Procedure(keyed.application, columns, layouts, Window(1, 5), 1, setup_s, warm_s=40, rate=5),
        f"keyed-{partitions}": Procedure(keyed.full_speed, (*columns, KAFKA_SYNC), layouts, Window(1, 3), 1.5, warm_s=16),
    }


def on_cloud_disk(rate: float, seconds: float) -> Procedure:
    return Procedure(keyed.steady, THALWEGS, (Layout(2000, is_keyed=True),), Window(5, seconds), 5, setup_s=20, rate=rate,
                     deployment=Deployment.LARGE_CLOUD, lacks=cloud_lacks, is_endurance=True)


def compressed(codec: str) -> Procedure:
    return Procedure(measure.compressed(codec), NEWEST, churning(16), FULL_LOAD, 1, warm_s=12)


FULL_LOAD = Window(0.5, 3)
REPLAYED = (Layout(4, fill_bytes=REPLAY_BYTES),)
# For a measurement that reads a fixed amount, however long that takes.
NO_WINDOW = Window(0, 0)
REPLAY = Window(0.3, 1.5)
# Large batches fill at a fixed rate only if they may wait.
FULL_BATCHES = ("--linger", "100ms")
FEW_AND_MANY = (Layout(256, is_unbounded=True), Layout(2000, is_unbounded=True))

# In the order of the run: rows that share topics or servers are neighbours. The Java client and TLS come after the rows
# whose compiled code they would invalidate in Kafka.
PROCEDURES = {
    "1k": Procedure(measure.full_load("1k"), WRITERS, churning(64), FULL_LOAD, 0.8, setup_s=4),
    "16k": Procedure(measure.full_load("16k"), WRITERS, churning(16), FULL_LOAD, 1, setup_s=4),
    "tail": longest_pause("16k"),
    "steady": Procedure(measure.fixed_rate("16k"), WRITERS, churning(16), Window(0.5, 2), 0.7, rate=40),
    "lz4": compressed("lz4"),
    "zstd": compressed("zstd"),
    "64k": Procedure(measure.full_load("64k"), WRITERS, churning(4), FULL_LOAD, 1, setup_s=3, floor_writes_once=True),
    "tail-64k": longest_pause("64k", *FULL_BATCHES),
    "1m": Procedure(measure.full_load("1m", in_flight=1), WRITERS, churning(4), FULL_LOAD, 1, floor_writes_once=True),
    "tail-1m": longest_pause("1m", *FULL_BATCHES, "--in-flight", 1),
    **{name: procedure for count in KEYED_PARTITIONS for name, procedure in keyed_rows(count).items()},
    "session": Procedure(keyed.session, THALWEGS, (Layout(16, is_keyed=True), Layout(2000, is_keyed=True)), Window(0.5, 2), 4,
                         setup_s=1),
    "one-group": Procedure(measure.with_groups(1), BROKERS, churning(4), Window(0.5, 2), 1.3, rate=100, lacks=groups.lacks),
    "three-groups": Procedure(measure.with_groups(3), BROKERS, churning(4), Window(0.5, 2), 1.3, rate=100, lacks=groups.lacks),
    "tls": Procedure(measure.tls, NEWEST, churning(4), FULL_LOAD, 1, warm_s=28),
    "java": Procedure(measure.java, BROKERS, churning(4), Window(1.5, 3), 2, setup_s=1.5, warm_s=16,
                      warm_up=measure.java_warm_up, deployment=Deployment.UNPINNED, rate=10),
    "replay": Procedure(reads.from_memory(), (*BROKERS, SHARDED), REPLAYED, REPLAY, 1.3, setup_s=6, warm_s=0,
                        replays=True),
    "replay-16k": Procedure(reads.from_memory(*reads.SMALL_FETCHES), BROKERS, REPLAYED, REPLAY, 1.3, warm_s=0, replays=True),
    "cold-replay": Procedure(reads.from_disk, PLAIN_COLUMNS, REPLAYED, NO_WINDOW, 2.2, warm_s=0, replays=True,
                             lacks=cold_replay_lacks),
    "replay-tls": Procedure(reads.from_memory(tls=True), NEWEST, REPLAYED, REPLAY, 1.3, warm_s=24, replays=True),
    "app-tls": Procedure(keyed.application_with_tls, NEWEST, (Layout(256, is_keyed=True),), Window(1, 5), 1, setup_s=2, warm_s=40,
                         rate=5),
    "behind": Procedure(reads.behind, BROKERS, (Layout(4, fill_bytes=WARM_UP_BYTES),), NO_WINDOW, 7, setup_s=3, warm_s=0,
                        replays=True, deployment=Deployment.SLOW_READS, lacks=cloud_lacks),
    "behind-load": Procedure(reads.behind_load, NEWEST, (Layout(4, fill_bytes=WARM_UP_BYTES),), NO_WINDOW, 12, warm_s=0, rate=190,
                             replays=True, deployment=Deployment.SLOW_READS, lacks=cloud_lacks),
    "replicated-rate": Procedure(search.replicated_rate, THALWEGS, (Layout(256, is_keyed=True),), Window(1, 2), 70, setup_s=7,
                                 deployment=Deployment.CLUSTER, is_endurance=True),
    "app-replicated": Procedure(keyed.replicated_application, (KAFKA_3, *THALWEGS), (Layout(256, is_keyed=True),), Window(1, 5),
                                1.5, setup_s=7, warm_s=320, rate=1, deployment=Deployment.CLUSTER),
    "replicated": Procedure(measure.replicated, (KAFKA_3, *THALWEGS), churning(6), Window(0.5, 3), 1.5, setup_s=7,
                            warm_s=16, deployment=Deployment.CLUSTER),
    "replicated-latency": Procedure(measure.one_request, (KAFKA_3, *THALWEGS), (Layout(1),), Window(0.5, 1.5), 0.4, setup_s=2,
                                    warm_s=12, deployment=Deployment.CLUSTER),
    "cloud": Procedure(measure.full_load("64k"), THALWEGS, churning(4), Window(2, 6), 3, setup_s=14,
                       deployment=Deployment.CLOUD, lacks=cloud_lacks),
    "cloud-keyed": on_cloud_disk(20, 300),
    "cloud-keyed-40": on_cloud_disk(40, 60),
    "cloud-even": replace(on_cloud_disk(20, 60), measure=even.steady, columns=OURS, window=Window(15, 60)),
    "partitions": Procedure(measure.partitions, THALWEGS, FEW_AND_MANY, Window(1, 2.5), 5, setup_s=8,
                            deployment=Deployment.MANY_FILES),
}
