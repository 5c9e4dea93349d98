"""Compares the replicas of every partition on disk, those of the internal topics too."""

import itertools
from pathlib import Path

from system.cluster import segments
from system.harness.batches import Batch, Record, read_batches
from system.harness.expectation import expect
from system.kafka4.router import ANY
from system.kraft.deployment import Deployment


def high_watermarks(cluster: Deployment) -> dict[tuple[str, int], int]:
    with cluster.router() as router:
        topics = router.insist(ANY, "Metadata", 12, Topics=None)["Topics"]
        partitions = [(topic["Name"], each["PartitionIndex"]) for topic in topics for each in topic["Partitions"]]
        return {partition: router.end_offset(*partition) for partition in partitions}


def logs_of(cluster: Deployment, name: str) -> list[Path]:
    return [broker.log_of(name) or broker.disks[0] / name for broker in cluster.brokers]


def batches_of(folder: Path) -> list[Batch]:
    return [batch for each in segments.batches(folder) for batch in read_batches(each.content)]


def compare_records(name: str, folders: list[Path], end: int) -> int:
    """Each replica compacts and prunes by itself. So all must reach the end, and agree on the records that they still have."""
    replicas: list[dict[int, Record]] = []
    for folder in folders:
        stored = batches_of(folder)
        expect(stored and stored[-1].last + 1 >= end, f"{folder} ends before the high watermark {end}")
        replicas.append({record.offset: record for batch in stored for record in batch.records if record.offset < end})
    for (left, ones), (right, others) in itertools.combinations(zip(folders, replicas, strict=True), 2):
        differing = [offset for offset in ones.keys() & others.keys() if ones[offset] != others[offset]]
        expect(not differing, f"{name} differs between {left} and {right} at offsets {sorted(differing)[:10]}")
    return len(set(replicas[0]).intersection(*replicas[1:]))


def is_complete(folder: Path) -> bool:
    """Whether the log has every offset from 0 to its end."""
    stored = [record.offset for batch in batches_of(folder) for record in batch.records]
    return stored == list(range(len(stored)))


def stop_and_compare(cluster: Deployment) -> None:
    cluster.await_in_sync()
    ends = high_watermarks(cluster)
    cluster.stop_brokers()
    same_bytes = same_records = whole = 0
    for (topic, index), end in ends.items():
        name = f"{topic}-{index}"
        if topic.startswith("__") and not all(map(is_complete, logs_of(cluster, name))):
            same_records += compare_records(name, logs_of(cluster, name), end)
        else:
            same_bytes, whole = same_bytes + segments.compare(name, logs_of(cluster, name), end), whole + 1
    cluster.say(f"{whole} partitions with {same_bytes / 1e6:.1f} MB are identical on all brokers"
                + f", and so are {same_records} records of {len(ends) - whole} compacted or pruned ones" * (whole < len(ends)))
