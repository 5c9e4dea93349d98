"""The broker as one sequence sees it: its topic, group and transactional ids, and the transcript of its requests.

A response becomes a short text that is equal for two brokers that behave alike. `!45` is an error code, `p0/3` is the
sequence's first producer id with epoch 3, and `t1` is partition 1 of its topic. Each step waits until its background work
is done, so that no response depends on timing.
"""

import time
from dataclasses import dataclass
from enum import Enum

from system.harness.batches import Batch, read_batches
from system.harness.broker import HarnessError
from system.harness.schema import Message, succeeded, values_of
from system.kafka4.script import UNKNOWN_ID, Script

PARTITIONS = (0, 1)
# All sequences commit offsets for this topic too. It is never deleted.
SHARED_TOPIC = "shared"
LONG_TIMEOUT_MS = 600_000
ABORT_KEY = bytes(4)


class TooSlowError(Exception):
    """A transaction may have timed out before the sequence wanted it to."""


class StuckError(Exception):
    """A transaction does not complete."""


class Situation(Enum):
    """A circumstance of a step in which a listed difference may occur."""

    STRAY_BATCH = "a batch of a known producer, after one with a lower sequence that was not appended"
    STRAY_THEN_NON_TRANSACTIONAL = "such a batch that is not transactional, which an open transaction refuses anyway"
    ENDED_IN_VERSION_1 = "EndTxn 5 after a transaction of version 1"
    LAST_OFFSET_DELETED = "DeleteGroups after the deletion of a topic left the group no offset"
    WRONG_EPOCH_STORED = "any step after a non-transactional batch with a wrong epoch was appended"
    KNOWS_ABORTABLE = "a verification for a version with TRANSACTION_ABORTABLE"
    LACKS_ABORTABLE = "a verification for a version without TRANSACTION_ABORTABLE"


@dataclass(frozen=True)
class Step:
    request: str
    response: str
    situations: frozenset[Situation] = frozenset()


@dataclass
class Transaction:
    """A transactional id, as its coordinator last described it."""

    name: str
    is_ongoing: bool = False
    has_short_timeout: bool = False
    # It cannot time out before this monotonic time.
    safe_until: float = float("inf")
    # Its last change was an EndTxn of transaction version 1.
    ended_in_version_1: bool = False
    description: str = ""


def outcome(code: int, success: object = "ok") -> str:
    return f"!{code}" if code else str(success)


def outcomes(response: Message, field: str = "ErrorCode") -> str:
    """The code of each partition, in the order of topic and index. Kafka reorders them."""
    topics = response["Topics" if "Topics" in response else "ResultsByTopicV3AndBelow"]
    rows = [row for topic in topics for row in topic.get("Partitions", topic.get("ResultsByPartition", []))]
    return ",".join(outcome(row[field]) for row in sorted(rows, key=lambda row: row["PartitionIndex"]))


class Session:
    def __init__(self, script: Script, short_timeout_ms: int) -> None:
        self.script, self.short_timeout_ms = script, short_timeout_ms
        self.call, self.group, self.topic = script.call, script.group, script.name("t")
        self.topic_id, self.has_topic = UNKNOWN_ID, False
        self.transactions = {name: Transaction(script.name(name)) for name in "xy"}
        self.producer_ids: list[int] = []
        self.steps: list[Step] = []
        # Those that hold for all further steps.
        self.situations: set[Situation] = set()
        self.step_began = time.monotonic()

    def write(self, request: str, response: str, *situations: Situation, about: Transaction | None = None) -> None:
        """Ends a step. `about` is the transactional id that it may have changed; a change is added to the response."""
        safe_until = min(transaction.safe_until for transaction in self.transactions.values())
        if about is not None and (change := self.describe(about)):
            response += f" {change}"
            safe_until = min(safe_until, about.safe_until)
        if time.monotonic() > safe_until or self.may_have_missed_timeout(about):
            raise TooSlowError
        self.steps.append(Step(request, response, frozenset((*situations, *self.situations))))
        self.step_began = time.monotonic()

    def may_have_missed_timeout(self, about: Transaction | None) -> bool:
        """Whether a transaction could have begun and timed out within this step."""
        is_short = about is not None and about.has_short_timeout
        return is_short and time.monotonic() - self.step_began > self.short_timeout_ms / 1000

    def producer(self, producer_id: int, epoch: int) -> str:
        if producer_id < 0:
            return f"-/{epoch}"
        if producer_id not in self.producer_ids:
            self.producer_ids.append(producer_id)
        return f"p{self.producer_ids.index(producer_id)}/{epoch}"

    def partition(self, topic: str, index: int) -> str:
        return {self.topic: f"t{index}", SHARED_TOPIC: f"s{index}", "__consumer_offsets": "g"}[topic]

    def await_state(self, transaction: Transaction, *unfinished: str) -> Message:
        response = self.call("DescribeTransactions", 0, TransactionalIds=[transaction.name],
                             until=lambda found: found["TransactionStates"][0]["TransactionState"] not in unfinished)
        return dict(response["TransactionStates"][0])

    def describe(self, transaction: Transaction) -> str:
        """Waits for the markers. Returns the coordinator's state if it has changed."""
        try:
            state = self.await_state(transaction, "PrepareCommit", "PrepareAbort", "PrepareEpochFence")
        except HarnessError as error:
            raise StuckError from error
        if state["ErrorCode"]:
            return ""
        was_ongoing, transaction.is_ongoing = transaction.is_ongoing, state["TransactionState"] == "Ongoing"
        transaction.has_short_timeout = state["TransactionTimeoutMs"] == self.short_timeout_ms
        if not transaction.is_ongoing:
            transaction.safe_until = float("inf")
        elif not was_ongoing:
            transaction.safe_until = self.step_began + state["TransactionTimeoutMs"] / 1000
        added = sorted(self.partition(topic["Topic"], index) for topic in state["Topics"] for index in topic["Partitions"])
        words = [state["TransactionState"], self.producer(state["ProducerId"], state["ProducerEpoch"]), *added]
        before, transaction.description = transaction.description, f"[{' '.join(words)}]"
        if before == transaction.description:
            return ""
        transaction.ended_in_version_1 = False
        return transaction.description

    def await_timeouts(self) -> None:
        """Lets all ongoing transactions with a short timeout run into it."""
        due = {name: each for name, each in self.transactions.items() if each.is_ongoing and each.has_short_timeout}
        for transaction in due.values():
            time.sleep(max(0, transaction.safe_until - time.monotonic()))
            self.await_state(transaction, "Ongoing")
        changes = [self.describe(transaction) for transaction in due.values()]
        self.write(f"Timeout {' '.join(due)}", " ".join(changes))

    def create_topic(self) -> None:
        topic = {"Name": self.topic, "NumPartitions": len(PARTITIONS), "ReplicationFactor": 1}
        created = self.script.prepare("CreateTopics", 7, timeoutMs=60_000, Topics=[topic])
        self.topic_id, self.has_topic = created["Topics"][0]["TopicId"], True
        asked = [{"PartitionIndex": index, "Timestamp": -1} for index in PARTITIONS]
        self.call("ListOffsets", 7, until=succeeded, ReplicaId=-1, Topics=[{"Name": self.topic, "Partitions": asked}])
        self.write("CreateTopics", "ok")

    def delete_topic(self) -> None:
        """Waits until the topic and all of the group's offsets for it are gone, including pending ones."""
        self.script.prepare("DeleteTopics", 5, TopicNames=[self.topic], TimeoutMs=60_000)
        self.has_topic = False
        self.call("Metadata", 12, until=lambda found: not succeeded(found), Topics=[{"Name": self.topic}],
                  AllowAutoTopicCreation=False)
        for is_stable in (True, False):
            self.call("OffsetFetch", 7, GroupId=self.group, RequireStable=is_stable,
                      Topics=[{"Name": self.topic, "PartitionIndexes": PARTITIONS}],
                      until=lambda found: succeeded(found) and set(values_of("CommittedOffset", found)) == {-1})
        self.write("DeleteTopics", "ok")

    def fetch_offsets(self, is_stable: bool, names_partitions: bool) -> str:
        named = [{"Name": topic, "PartitionIndexes": PARTITIONS} for topic in (self.topic, SHARED_TOPIC)]
        response = self.call("OffsetFetch", 9, RequireStable=is_stable,
                             Groups=[{"GroupId": self.group, "Topics": named if names_partitions else None}])
        group = response["Groups"][0]
        rows = sorted(f"{self.partition(topic['Name'], row['PartitionIndex'])}={outcome(row['ErrorCode'], offset)}"
                      for topic in group["Topics"] for row in topic["Partitions"]
                      if (offset := row["CommittedOffset"]) >= 0 or row["ErrorCode"] or not names_partitions)
        found = outcome(group["ErrorCode"], ",".join(rows) or "none")
        self.write(f"OffsetFetch stable={is_stable} named={names_partitions}", found)
        return found

    def fetch(self, is_read_committed: bool) -> None:
        found = [self.consume(index, is_read_committed) for index in PARTITIONS]
        self.write(f"Fetch read_committed={is_read_committed}", " ".join(found))

    def consume(self, index: int, is_read_committed: bool) -> str:
        """Reads a partition to its end. A response need not have all of it."""
        records: list[str] = []
        offset = 0
        while True:
            asked = {"Partition": index, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}
            row = self.call("Fetch", 12, IsolationLevel=int(is_read_committed), MaxBytes=1 << 20,
                            Topics=[{"Topic": self.topic, "Partitions": [asked]}])["Responses"][0]["Partitions"][0]
            batches = read_batches(row["Records"] or b"")
            records += consumed(batches, row["AbortedTransactions"] or [])
            stable, high_watermark = row["LastStableOffset"], row["HighWatermark"]
            if not batches or (offset := batches[-1].last + 1) >= (stable if is_read_committed else high_watermark):
                return outcome(row["ErrorCode"], f"{stable}/{high_watermark}({','.join(records)})")

    def describe_producers(self) -> None:
        response = self.call("DescribeProducers", 0, Topics=[{"Name": self.topic, "PartitionIndexes": PARTITIONS}])
        rows = sorted(response["Topics"][0]["Partitions"], key=lambda row: row["PartitionIndex"])
        self.write("DescribeProducers", " ".join(outcome(row["ErrorCode"], ",".join(sorted(
            f"{self.producer(each['ProducerId'], each['ProducerEpoch'])}#{each['LastSequence']}@{each['CurrentTxnStartOffset']}"
            for each in row["ActiveProducers"])) or "none") for row in rows))


def consumed(batches: list[Batch], aborted: list[Message]) -> list[str]:
    """The records that a consumer returns, as offset=value. It drops those of the aborted transactions."""
    aborting: set[int] = set()
    records = []
    for batch in batches:
        aborting |= {each["ProducerId"] for each in aborted if each["FirstOffset"] <= batch.last}
        aborted = [each for each in aborted if each["FirstOffset"] > batch.last]
        if batch.is_control:
            if batch.records[0].key == ABORT_KEY:
                aborting.discard(batch.producer_id)
        elif not (batch.is_transactional and batch.producer_id in aborting):
            records += [f"{record.offset}={(record.value or b'').decode()}" for record in batch.records]
    return records
