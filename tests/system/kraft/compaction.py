"""Has the leaders of the internal topics compact or prune them."""

from system.harness.batches import Record, read_batches
from system.harness.expectation import await_true, expect
from system.harness.schema import values_of
from system.kafka4.router import ANY, Router
from system.kafka4.script import TOPIC_RESOURCE
from system.kraft.deployment import Deployment
from system.kraft.placement import OFFSETS, SHARE_STATE, TRANSACTIONS
from system.kraft.streams_group import GROUP

EAGER = {"segment.ms": "500", "min.cleanable.dirty.ratio": "0"}
SET, DELETE = 0, 1
EARLIEST = -2


def configure(router: Router, operation: int) -> None:
    configs = [{"Name": key, "ConfigOperation": operation, "Value": value} for key, value in EAGER.items()]
    router.insist(ANY, "IncrementalAlterConfigs", 1, Resources=[
        {"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "Configs": configs} for topic in (OFFSETS, TRANSACTIONS)])


def log_start(router: Router, topic: str) -> int:
    found = router.insist(("leader", topic, 0), "ListOffsets", 7, ReplicaId=-1,
                          Topics=[{"Name": topic, "Partitions": [{"Timestamp": EARLIEST}]}])
    return int(next(values_of("Offset", found)))


def stored(router: Router, topic: str, end: int) -> list[Record]:
    """The leader's records below `end`, without markers."""
    records, offset = list[Record](), log_start(router, topic)
    while offset < end:
        asked = [{"Topic": topic, "Partitions": [{"FetchOffset": offset, "PartitionMaxBytes": 1 << 20}]}]
        fetched = router.insist(("leader", topic, 0), "Fetch", 12, Topics=asked)
        for batch in read_batches(next(values_of("Records", fetched)) or b""):
            records += [record for record in batch.records if record.offset < end and not batch.is_control]
            offset = batch.last + 1
    return records


class OpenTransaction:
    """A transaction that stays open during the compaction, so that its only record is in a compacted segment."""

    ID, COORDINATOR = "dormant", ("leader", TRANSACTIONS, 0)

    def __init__(self, cluster: Deployment, topic: str) -> None:
        self.cluster = cluster
        with cluster.router() as router:
            found = router.insist(self.COORDINATOR, "InitProducerId", 4, TransactionalId=self.ID, TransactionTimeoutMs=900_000)
            self.own = {"TransactionalId": self.ID, "ProducerId": found["ProducerId"], "ProducerEpoch": found["ProducerEpoch"]}
            router.insist(self.COORDINATOR, "AddPartitionsToTxn", 3,
                          lambda added: not any(values_of("PartitionErrorCode", added)),
                          V3AndBelowTopics=[{"Name": topic, "Partitions": [0]}],
                          **{f"V3AndBelow{key}": value for key, value in self.own.items()})
            self.description = self.describe(router)

    def describe(self, router: Router) -> object:
        return router.insist(self.COORDINATOR, "DescribeTransactions", 0, TransactionalIds=[self.ID])["TransactionStates"]

    def commit(self) -> None:
        """The present coordinator must know all of the transaction."""
        with self.cluster.router() as router:
            found = self.describe(router)
            expect(found == self.description, f"an open transaction has changed:\n- {self.description}\n+ {found}")
            router.insist(self.COORDINATOR, "EndTxn", 3, Committed=True, **self.own)
            await_true("the transaction is complete",
                       lambda: "CompleteCommit" in values_of("TransactionState", self.describe(router)))


def compact(cluster: Deployment) -> str:
    """Waits until no key that was written so far is stored twice, and the share state has lost its beginning."""
    told = []
    with cluster.router() as router:
        ends = {topic: router.end_offset(topic, 0) for topic in (OFFSETS, TRANSACTIONS)}
        configure(router, SET)
        for topic, end in ends.items():
            keys = await_compaction(cluster, router, topic, end)
            of_streams = sum(GROUP.encode() in key for key in keys)
            told.append(f"{topic} from {end} offsets to {len(keys)} records"
                        + f", {of_streams} of the streams group" * bool(of_streams))
        configure(router, DELETE)
        if "share.version" in cluster.features:
            start = await_true(f"{SHARE_STATE} is pruned", lambda: log_start(router, SHARE_STATE))
            told.append(f"{SHARE_STATE} to offset {start}")
    return "; ".join(told)


def await_compaction(cluster: Deployment, router: Router, topic: str, end: int) -> list[bytes]:
    keys: list[bytes] = []

    def is_compacted() -> bool:
        cluster.check()
        keys[:] = [record.key for record in stored(router, topic, end) if record.key]
        return len(keys) == len(set(keys))

    await_true(f"{topic} is compacted", is_compacted, lambda: f"{len(keys)} records have {len(set(keys))} keys")
    return keys
