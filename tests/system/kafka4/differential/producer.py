"""A producer that mostly follows its protocol, and sometimes sends what a retry, a zombie or a faulty client would."""

import time
from dataclasses import dataclass, field
from random import Random
from typing import Any

from system.harness import wire
from system.harness.batches import TRANSACTIONAL
from system.harness.schema import Message
from system.kafka4.differential.group import Group
from system.kafka4.differential.session import LONG_TIMEOUT_MS, PARTITIONS, Session, Situation, outcome, outcomes

# The request versions of each transaction version.
VERSIONS = {
    1: {"Produce": (3, 9, 10, 11), "EndTxn": (1, 3, 4), "TxnOffsetCommit": (2, 3, 4)},
    2: {"Produce": (12, 13), "EndTxn": (5,), "TxnOffsetCommit": (5, 6)},
}
Identity = tuple[int, int]


@dataclass(frozen=True)
class Produce:
    version: int
    identity: Identity
    is_transactional: bool
    # The base sequence, by partition.
    sequences: dict[int, int]
    values: list[bytes]


@dataclass
class Partition:
    """What the producers have sent to one partition, by producer id."""

    end_offset: int = 0
    # The epoch of the last appended batch, and the sequence after it.
    appended: dict[int, tuple[int, int]] = field(default_factory=dict)
    # The lowest sequence of the transactional batches that were not appended, since the last one that was.
    lowest_unappended: dict[int, int] = field(default_factory=dict)

    def follows_stray_batch(self, identity: Identity, sequence: int) -> bool:
        is_next = self.appended.get(identity[0]) == (identity[1], sequence)
        return is_next and self.lowest_unappended.get(identity[0], sequence) < sequence

    def note(self, request: Produce, sequence: int, base_offset: int) -> None:
        producer_id = request.identity[0]
        if base_offset >= self.end_offset:
            self.end_offset = base_offset + len(request.values)
            self.appended[producer_id] = (request.identity[1], sequence + len(request.values))
            if request.is_transactional:
                self.lowest_unappended.pop(producer_id, None)
        elif request.is_transactional:
            self.lowest_unappended[producer_id] = min(sequence, self.lowest_unappended.get(producer_id, sequence))


def verification(knows_abortable: bool) -> Situation:
    return Situation.KNOWS_ABORTABLE if knows_abortable else Situation.LACKS_ABORTABLE


class Producer:
    """`transactional_id` is x, y, or None for an idempotent producer. It uses one of `protocols` until its next epoch."""

    def __init__(self, session: Session, random: Random, transactional_id: str | None, protocols: tuple[int, ...]) -> None:
        self.session, self.random, self.protocols = session, random, protocols
        self.label = transactional_id or "idempotent"
        self.transaction = session.transactions[transactional_id] if transactional_id else None
        self.name = self.transaction.name if self.transaction else None
        self.protocol = random.choice(protocols)
        self.identity: Identity = (-1, -1)
        self.sequences = dict.fromkeys(PARTITIONS, 0)
        self.added: set[object] = set()
        self.sent: list[Produce] = []
        self.last_end: tuple[Identity, bool] | None = None
        self.was_refused = False

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def version(self, api: str) -> int:
        protocol = self.random.choice(self.protocols) if self.chance(0.05) else self.protocol
        return self.random.choice(VERSIONS[protocol][api])

    def claimed(self) -> Identity:
        """Its id and epoch, or rarely wrong ones."""
        producer_id, epoch = self.identity
        if self.chance(0.93):
            return self.identity
        other_id = self.random.choice(self.session.producer_ids)
        return self.random.choice([(producer_id, max(epoch - 1, 0)), (producer_id, epoch + 1), (other_id, epoch)])

    def adopt(self, identity: Identity) -> None:
        if identity != self.identity:
            self.identity, self.sequences = identity, dict.fromkeys(PARTITIONS, 0)
        self.added.clear()

    def call(self, api: str, version: int, identity: Identity, **fields: Any) -> Message:
        request: Message = {"TransactionalId": self.name, "ProducerId": identity[0], "ProducerEpoch": identity[1]}
        return self.session.call(api, version, **request | fields)

    def write(self, api: str, identity: Identity, details: object, response: str, *situations: Situation) -> None:
        self.was_refused = "!" in response
        request = f"{api} {self.label} {self.session.producer(*identity)} {details}"
        self.session.write(request, response, *situations, about=self.transaction)

    def initialize(self) -> None:
        """As a new instance, or as one that asks for a new epoch (KIP-360)."""
        previous = self.claimed() if self.identity[0] >= 0 and self.chance(0.5) else (-1, -1)
        timeouts = {"long": LONG_TIMEOUT_MS, "short": self.session.short_timeout_ms, "zero": 0, "excessive": 900_001}
        (timeout,) = self.random.choices(list(timeouts), (70, 26, 2, 2))
        version = self.random.choice((3, 4, 5))
        response = self.call("InitProducerId", version, previous, TransactionTimeoutMs=timeouts[timeout])
        identity = (response["ProducerId"], response["ProducerEpoch"])
        if not response["ErrorCode"] and self.chance(0.9 if previous[0] >= 0 else 1):
            self.adopt(identity)
            self.protocol = self.random.choice(self.protocols)
        self.write(f"InitProducerId v{version}", previous, f"timeout={timeout}",
                   outcome(response["ErrorCode"], self.session.producer(*identity)))

    def must_add(self, target: object) -> bool:
        return self.transaction is not None and self.protocol == 1 and target not in self.added and self.chance(0.85)

    def add_partitions(self, indexes: list[int]) -> None:
        identity, version = self.claimed(), self.random.choice((1, 3))
        indexes = indexes + [len(PARTITIONS)] * self.chance(0.03)
        response = outcomes(self.session.call(
            "AddPartitionsToTxn", version, V3AndBelowTransactionalId=self.name, V3AndBelowProducerId=identity[0],
            V3AndBelowProducerEpoch=identity[1], V3AndBelowTopics=[{"Name": self.session.topic, "Partitions": indexes}],
        ), "PartitionErrorCode")
        if "!" not in response:
            self.added.update(indexes)
        self.write(f"AddPartitionsToTxn v{version}", identity, indexes, response)

    def produce(self, partitions: list[Partition]) -> None:
        indexes = list(PARTITIONS) if self.chance(0.25) else [self.random.choice(PARTITIONS)]
        if missing := [index for index in indexes if self.must_add(index)]:
            self.add_partitions(missing)
        gap = self.random.choice((1, 2)) if self.chance(0.15) else 0
        request = Produce(self.version("Produce"), self.claimed(), self.transaction is not None and self.chance(0.96),
                          {index: self.sequences[index] + gap for index in indexes},
                          [b"%d" % len(self.session.steps)] * self.random.choice((1, 1, 2)))
        self.sent.append(request)
        # A batch that is held back arrives later, or never.
        if self.chance(0.95):
            self.send(request, partitions)

    def repeat(self, partitions: list[Partition]) -> None:
        if self.sent:
            self.send(self.random.choice(self.sent[-8:] if self.chance(0.5) else self.sent[-1:]), partitions)

    def send(self, request: Produce, partitions: list[Partition]) -> None:
        session, now_ms = self.session, int(time.time() * 1000)
        data = [{"Index": index, "Records": wire.batch(request.values, timestamp=now_ms, producer=(*request.identity, sequence),
                                                       attributes=TRANSACTIONAL * request.is_transactional)}
                for index, sequence in request.sequences.items()]
        response = session.call("Produce", request.version, TransactionalId=self.name, Acks=-1, TimeoutMs=60_000,
                                TopicData=[{"Name": session.topic, "TopicId": session.topic_id, "PartitionData": data}])
        rows = sorted(response["Responses"][0]["PartitionResponses"], key=lambda row: row["Index"])
        situations = [verification(request.version >= 11)] if request.is_transactional else []
        for row in rows:
            index, sequence = row["Index"], request.sequences[row["Index"]]
            if partitions[index].follows_stray_batch(request.identity, sequence):
                situations.append(Situation.STRAY_BATCH)
                if not request.is_transactional and self.transaction and self.transaction.is_ongoing:
                    situations.append(Situation.STRAY_THEN_NON_TRANSACTIONAL)
            partitions[index].note(request, sequence, row["BaseOffset"])
            if not row["ErrorCode"] and request.identity == self.identity:
                self.sequences[index] = max(self.sequences[index], sequence + len(request.values))
            elif not row["ErrorCode"] and not request.is_transactional:
                session.situations.add(Situation.WRONG_EPOCH_STORED)
        details = f"sequences={request.sequences} records={len(request.values)} transactional={request.is_transactional}"
        self.write(f"Produce v{request.version}", request.identity, details,
                   ",".join(outcome(row["ErrorCode"], row["BaseOffset"]) for row in rows), *situations)

    def commit_offsets(self, group: Group) -> None:
        if self.must_add(group):
            identity, version = self.claimed(), self.random.choice((1, 3, 4))
            code = self.call("AddOffsetsToTxn", version, identity, GroupId=self.session.group)["ErrorCode"]
            if not code:
                self.added.add(group)
            self.write(f"AddOffsetsToTxn v{version}", identity, "", outcome(code))
        identity, version = self.claimed(), self.version("TxnOffsetCommit")
        fields, details = group.commit_fields()
        response = self.call("TxnOffsetCommit", version, identity, **fields)
        self.write(f"TxnOffsetCommit v{version}", identity, details, outcomes(response), verification(version >= 4))

    def end(self) -> None:
        assert self.transaction is not None
        if self.last_end is None or self.chance(0.8):
            self.last_end = (self.claimed(), self.chance(0.25 if self.was_refused else 0.7))
        (identity, commits), version = self.last_end, self.version("EndTxn")
        response = self.call("EndTxn", version, identity, Committed=commits)
        code, successor = response["ErrorCode"], (response.get("ProducerId", -1), response.get("ProducerEpoch", -1))
        # The response may get lost.
        if not code and self.chance(0.9):
            self.adopt(successor if version >= 5 else self.identity)
        situations = [Situation.ENDED_IN_VERSION_1] * (version >= 5 and self.transaction.ended_in_version_1)
        was_ongoing = self.transaction.is_ongoing
        self.write(f"EndTxn v{version}", identity, "commit" if commits else "abort",
                   outcome(code, self.session.producer(*successor) if version >= 5 else "ok"), *situations)
        self.transaction.ended_in_version_1 |= was_ongoing and not code and version < 5
