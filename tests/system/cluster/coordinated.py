"""Clients that use a coordinator and verify the cluster's guarantees. Requires confluent-kafka.

    coordinated.py work BOOTSTRAP TOPIC PARTITIONS [classic|consumer]
    coordinated.py transact BOOTSTRAP TOPIC PARTITIONS LEDGER [PAUSE_S]
    coordinated.py read BOOTSTRAP TOPIC PARTITIONS LEDGER

`work`: two members of a group share a topic and commit after each batch. No record may be skipped, and committed offsets never
decrease. `transact` writes number N to every partition in transaction N and commits offset N for a group; it aborts every fourth
transaction. LEDGER has a line per transaction: N and its outcome, `committed`, `aborted` or `unknown`. `read` concurrently reads
committed records: all or nothing of each transaction, as in the ledger. On SIGTERM each prints a summary and exits.
"""

import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from system.cluster.load import CLIENT, end_by_signal, place_of

MEMBERS = 2
SILENCE_S = int(os.environ.get("THALWEG_DEADLINE_S", 50))
ABORTED_EACH = 4
TRANSACTION_GROUP = "in-transactions"
# librdkafka waits for ever for a group's coordinator that has left the metadata (its issue 5511), until it has forgotten who that
# was and a connection changes.
FORGETS_COORDINATORS = {"metadata.max.age.ms": 1000, "connections.max.idle.ms": 3000}


class Ends:
    """Whether everything was read, once nobody writes any more."""

    def __init__(self, bootstrap: str, topic: str, partitions: int) -> None:
        self.partitions = [TopicPartition(topic, partition) for partition in range(partitions)]
        self.asking = Consumer({**CLIENT, "bootstrap.servers": bootstrap, "group.id": "ends"})
        self.reached = [0] * partitions
        self.deadline: float | None = None

    def note(self, end: Message) -> None:
        """Takes up that a consumer is told to have reached the end, which may not be the last one."""
        partition, offset = place_of(end)
        self.reached[partition] = max(self.reached[partition], offset)

    def are_reached(self) -> bool:
        """Only after nobody writes."""
        self.deadline = self.deadline or time.monotonic() + SILENCE_S
        ends = [self.asking.get_watermark_offsets(partition, timeout=SILENCE_S)[1] for partition in self.partitions]
        if time.monotonic() > self.deadline:
            sys.exit(f"consumed up to {self.reached}, but the end offsets are {ends}")
        return all(reached >= end for reached, end in zip(self.reached, ends, strict=True))


class Group:
    """What the members of a group have read and committed, by partition."""

    def __init__(self, bootstrap: str, topic: str, partitions: int, protocol: str) -> None:
        self.bootstrap, self.topic, self.is_classic = bootstrap, topic, protocol == "classic"
        self.read, self.committed = [0] * partitions, [0] * partitions
        self.lock, self.done = threading.Lock(), threading.Event()
        self.faults: list[str] = []
        self.commits = 0
        self.ends = Ends(bootstrap, topic, partitions)

    def member(self) -> None:
        group: dict[str, object] = ({"group.id": "workers", "session.timeout.ms": 10_000} if self.is_classic
                                    else {"group.id": "newer-workers", "group.protocol": "consumer"})
        consumer = Consumer({**CLIENT, **group, "bootstrap.servers": self.bootstrap, "enable.auto.commit": False,
                             "auto.offset.reset": "earliest", "enable.partition.eof": True})
        consumer.subscribe([self.topic], on_assign=self.assigned)
        while not self.faults and not self.done.is_set():
            if messages := consumer.consume(500, timeout=0.2):
                self.take(messages)
                self.commit(consumer)
        consumer.close()

    def assigned(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        with self.lock:
            expected = {partition.partition: self.committed[partition.partition] for partition in partitions}
        while True:
            try:
                found = consumer.committed(partitions, timeout=SILENCE_S)
                break
            except KafkaException as error:
                if not error.args[0].retriable():
                    raise
        for partition in found:
            if max(partition.offset, 0) < expected[partition.partition]:
                self.faults.append(f"partition {partition.partition}: the group is at {partition.offset}, but had committed "
                                   f"{expected[partition.partition]}")
        (consumer.assign if self.is_classic else consumer.incremental_assign)(found)

    def take(self, messages: list[Message]) -> None:
        with self.lock:
            for message in messages:
                if (error := message.error()) is not None:
                    if error.code() == KafkaError._PARTITION_EOF:
                        self.ends.note(message)
                    continue
                partition, offset = place_of(message)
                if offset > self.read[partition]:
                    due = self.read[partition]
                    self.faults.append(f"partition {partition}: the group received offset {offset}, expected {due}")
                self.read[partition] = max(self.read[partition], offset + 1)

    def commit(self, consumer: Consumer) -> None:
        try:
            done = consumer.commit(asynchronous=False) or []
        except KafkaException:
            # The partitions are somebody else's now, or the coordinator is gone: the next one reads these again.
            return
        with self.lock:
            self.commits += 1
            for partition in done:
                if partition.error is None and partition.offset >= 0:
                    self.committed[partition.partition] = max(self.committed[partition.partition], partition.offset)


def work(bootstrap: str, topic: str, partitions: int, protocol: str = "classic") -> str:
    ended, group = end_by_signal(), Group(bootstrap, topic, partitions, protocol)
    members = [threading.Thread(target=group.member, daemon=True) for _ in range(MEMBERS)]
    for member in members:
        member.start()
    while not group.faults and not (ended.is_set() and group.ends.are_reached()):
        time.sleep(0.2)
    group.done.set()
    for member in members:
        member.join()
    if group.faults:
        sys.exit(group.faults[0])
    return f"a {protocol} group consumed {sum(group.read)} records without gaps; none of its {group.commits} commits was lost"


class Transactor:
    """A transactional producer, made anew when it is told that it can go on no longer."""

    def __init__(self, bootstrap: str, topic: str, partitions: int) -> None:
        self.bootstrap, self.topic, self.partitions = bootstrap, topic, partitions
        group = {"bootstrap.servers": bootstrap, "group.id": TRANSACTION_GROUP}
        self.group = Consumer({**CLIENT, **group}).consumer_group_metadata()
        self.renewed = -1
        self.renew()

    def renew(self) -> None:
        self.renewed += 1
        self.producer = Producer({**CLIENT, "bootstrap.servers": self.bootstrap, "transactional.id": "cluster", "linger.ms": 0,
                                  "transaction.timeout.ms": 60_000, **FORGETS_COORDINATORS})
        self.patiently(lambda: self.producer.init_transactions(SILENCE_S))

    @staticmethod
    def patiently(step: Callable[[], object]) -> None:
        deadline = time.monotonic() + SILENCE_S
        while True:
            try:
                step()
                return
            except KafkaException as error:
                if not error.args[0].retriable() or time.monotonic() > deadline:
                    raise

    def run(self, number: int) -> str:
        """What became of the transaction."""
        commits = number % ABORTED_EACH != 0
        is_ending = False
        try:
            self.producer.begin_transaction()
            for partition in range(self.partitions):
                self.producer.produce(self.topic, b"%d" % number, partition=partition)
            offsets = [TopicPartition(self.topic, 0, number)]
            self.patiently(lambda: self.producer.send_offsets_to_transaction(offsets, self.group, SILENCE_S))
            if commits:
                is_ending = True
                self.patiently(lambda: self.producer.commit_transaction(SILENCE_S))
                return "committed"
            self.producer.flush(SILENCE_S)
            self.patiently(lambda: self.producer.abort_transaction(SILENCE_S))
            return "aborted"
        except KafkaException as error:
            why = error.args[0]
            print(f"transaction {number}: {why}", file=sys.stderr)
            if why.txn_requires_abort():
                self.patiently(lambda: self.producer.abort_transaction(SILENCE_S))
                return "aborted"
            self.renew()
            return "unknown" if is_ending else "aborted"


def transact(bootstrap: str, topic: str, partitions: int, ledger: Path, pause_s: float = 0) -> str:
    ended, transactor = end_by_signal(), Transactor(bootstrap, topic, partitions)
    number, longest, last, outcomes = 0, 0.0, 0, []
    with ledger.open("w", buffering=1, encoding="ascii") as out:
        while not ended.wait(pause_s):
            number += 1
            began = time.monotonic()
            outcomes.append(transactor.run(number))
            out.write(f"{number} {outcomes[-1]}\n")
            longest = max(longest, time.monotonic() - began)
            last = number if outcomes[-1] == "committed" else last
    consumer = Consumer({**CLIENT, "bootstrap.servers": bootstrap, "group.id": TRANSACTION_GROUP})
    (found,) = consumer.committed([TopicPartition(topic, 0)], timeout=SILENCE_S)
    consumer.close()
    if found.offset != last and outcomes[-1] != "unknown":
        sys.exit(f"the transactional group is at offset {found.offset}, but the last commit was {last}")
    counts = ", ".join(f"{outcomes.count(outcome)} {outcome}" for outcome in ("committed", "aborted", "unknown"))
    return f"transactions: {counts}; the longest took {longest:.1f} s, {transactor.renewed} producers were recreated"


def read(bootstrap: str, topic: str, partitions: int, ledger: Path) -> str:
    ended = end_by_signal()
    consumer = Consumer({**CLIENT, "bootstrap.servers": bootstrap, "group.id": "reader", "enable.auto.commit": False,
                         "isolation.level": "read_committed", "auto.offset.reset": "error", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
    seen: list[list[int]] = [[] for _ in range(partitions)]
    ends = Ends(bootstrap, topic, partitions)
    while not (ended.is_set() and ends.are_reached()):
        for message in consumer.consume(500, timeout=0.2):
            if (error := message.error()) is not None:
                if error.code() == KafkaError._PARTITION_EOF:
                    ends.note(message)
                continue
            value = message.value()
            assert isinstance(value, bytes)
            seen[place_of(message)[0]].append(int(value))
    consumer.close()
    return judge(seen, ledger)


def judge(seen: list[list[int]], ledger: Path) -> str:
    outcomes = dict(line.split() for line in ledger.read_text(encoding="ascii").splitlines())
    for partition, numbers in enumerate(seen):
        if numbers != sorted(set(numbers)):
            sys.exit(f"partition {partition}: transactions were read twice, or out of order")
    everywhere = set(seen[0]).intersection(*seen[1:])
    if parts := set().union(*seen) - everywhere:
        sys.exit(f"transaction {min(parts)} ({outcomes.get(str(min(parts)))}) was read in some partitions only")
    for number, outcome in outcomes.items():
        if outcome != "unknown" and (int(number) in everywhere) != (outcome == "committed"):
            sys.exit(f"transaction {number} was {outcome}, but a read_committed consumer saw something else")
    return f"{len(everywhere)} transactions were read, all of them complete"


def main() -> None:
    match sys.argv[1:]:
        case ["work", bootstrap, topic, partitions, *protocol]:
            print(work(bootstrap, topic, int(partitions), *protocol))
        case ["transact", bootstrap, topic, partitions, ledger, *pause]:
            print(transact(bootstrap, topic, int(partitions), Path(ledger), *map(float, pause)))
        case ["read", bootstrap, topic, partitions, ledger]:
            print(read(bootstrap, topic, int(partitions), Path(ledger)))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main()
    except KafkaException as error:
        sys.exit(str(error))
