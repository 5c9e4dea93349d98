"""Kills brokers under load, and checks what share groups and consumer groups promise.

- Every produced record is delivered until a consumer accepts it.
- No ShareFetch that is sent after the response to an acceptance acquires that record, except from an earlier leader that
  does not know yet that it has been replaced.
- A member of either kind of group is never removed, keeps its partitions, and finds the offsets that it has committed.

The clients speak the protocol by hand, since a library hides when a request was sent and rejoins without a word.
"""

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

from system.harness.expectation import await_true, expect
from system.harness.schema import Message, succeeded, values_of
from system.kafka4.actors import ACCEPT, LONG_MS, RELEASE, acquired
from system.kafka4.router import Router, produce_request
from system.kafka4.script import TRANSIENT
from system.kafka4.single_broker import Settings, running
from system.kafka4.three_brokers import running_cluster

TOPIC, PARTITIONS, QUEUE, READERS = "work", 3, "queue", "readers"
BATCH = 10
# Snapshots and pruning happen many times between two kills. No record is archived for its delivery count.
SETTINGS: Settings = {"share.coordinator.snapshot.update.records.per.snapshot": 20, "group.share.delivery.count.limit": 10,
                      "group.share.record.lock.duration.ms": 20_000,
                      "share.coordinator.state.topic.prune.interval.ms": 1000,
                      "share.coordinator.cold.partition.snapshot.interval.ms": 1000}
# (partition, offset)
RecordId = tuple[int, int]


class Workload:
    def __init__(self, addresses: list[str], has_older_kafka: bool) -> None:
        self.addresses, self.router = addresses, Router(addresses)
        self.has_older_kafka = has_older_kafka
        self.topic_id = self.router.create_topic(TOPIC, PARTITIONS)
        self.router.configure(QUEUE, {"share.auto.offset.reset": "earliest"})
        self.produced: set[RecordId] = set()
        self.released: set[RecordId] = set()
        self.accept_sent: set[RecordId] = set()
        # When an acceptance was acknowledged, and in which leader epoch.
        self.accepted_at: dict[RecordId, tuple[float, int]] = {}
        # Successful steps of each client.
        self.steps: Counter[str] = Counter()
        self.clients: dict[str, Future[None]] = {}
        self.producers_end, self.end = threading.Event(), threading.Event()

    def produce(self, name: str, router: Router, partition: int) -> None:
        while not self.producers_end.wait(0.06):
            found = router.call(("leader", TOPIC, partition), "Produce", 9, **produce_request(TOPIC, partition, [b"job"] * BATCH))
            if found and succeeded(found):
                first = next(values_of("BaseOffset", found))
                self.produced.update((partition, offset) for offset in range(first, first + BATCH))
                self.steps[name] += 1

    def work(self, name: str, router: Router, partition: int) -> None:
        """After any error it disconnects, which releases its records, and opens a new session."""
        epoch, held = 0, list[RecordId]()
        while not self.end.is_set():
            decisions, sent_at = {record: self.decide(record) for record in held}, time.monotonic()
            found = self.exchange(name, router, partition, epoch, decisions)
            leader_epoch = router.leader_epochs.get(("leader", TOPIC, partition), -1)
            held = self.delivered(partition, found or {}, sent_at, leader_epoch)
            if found and succeeded(found) and not any(values_of("AcknowledgeErrorCode", found)):
                self.accepted_at.update(
                    (record, (time.monotonic(), leader_epoch)) for record, decision in decisions.items() if decision == ACCEPT
                )
                self.steps[f"acknowledgements of partition {partition}"] += bool(decisions)
                epoch += 1
            else:
                router.disconnect(("leader", TOPIC, partition))
                epoch, held = 0, []
                time.sleep(0.1)

    def exchange(self, name: str, router: Router, partition: int, epoch: int, decisions: dict[RecordId, int]) -> Message | None:
        """Acknowledges with the next ShareFetch, or every third time with a ShareAcknowledge."""
        batches = [{"FirstOffset": offset, "LastOffset": offset, "AcknowledgeTypes": [decision]}
                   for (_, offset), decision in decisions.items()]
        topics = [{"TopicId": self.topic_id, "Partitions": [{"PartitionIndex": partition, "AcknowledgementBatches": batches}]}]
        request = {"GroupId": QUEUE, "MemberId": name, "ShareSessionEpoch": epoch, "Topics": topics}
        if decisions and epoch % 3 == 0:
            return router.call(("leader", TOPIC, partition), "ShareAcknowledge", 2, **request)
        return router.call(("leader", TOPIC, partition), "ShareFetch", 2, MaxWaitMs=100, MinBytes=1, MaxRecords=3 * BATCH,
                           BatchSize=BATCH, **request)

    def decide(self, record: RecordId) -> int:
        """Releases some records once, which leaves holes in the stored state."""
        if record[1] % 7 == 0 and record not in self.released:
            self.released.add(record)
            return RELEASE
        self.accept_sent.add(record)
        return ACCEPT

    def delivered(self, partition: int, response: Message, sent_at: float, leader_epoch: int) -> list[RecordId]:
        records = sorted((partition, offset) for first, last, _ in acquired(response) for offset in range(first, last + 1))
        accepted = {record: self.accepted_at[record] for record in records if record in self.accepted_at}
        again = [record for record, (at, epoch) in accepted.items() if at < sent_at and epoch <= leader_epoch]
        if self.has_older_kafka:
            # Before 4.4, Kafka's share coordinator lets a late write move the start offset back, and the next leader
            # starts there (pull request 23074 of apache/kafka).
            again = [record for record in again if accepted[record][1] == leader_epoch]
        expect(not again, f"records were delivered again after their acceptance was acknowledged: {again[:10]}")
        return records

    def heartbeats(self, name: str, router: Router, api: str, group: str, joining: Message) -> Iterator[int]:
        """Stays a member, and yields the member epoch after each heartbeat while it has all partitions."""
        epoch, owned = 0, list[Message]()
        while not self.end.wait(0.1):
            fields = joining | ({"TopicPartitions": owned} if "TopicPartitions" in joining else {})
            found = router.call(("group", group), api, 1, GroupId=group, MemberId=name, MemberEpoch=epoch, **fields)
            if not found or found["ErrorCode"] in TRANSIENT:
                continue
            expect(succeeded(found), f"{name} in epoch {epoch} was refused: {found}")
            assigned = found["Assignment"]["TopicPartitions"] if found["Assignment"] else owned
            expect(found["MemberEpoch"] >= epoch and (assigned or not owned), f"{name} in epoch {epoch} was set back: {found}")
            epoch, owned = found["MemberEpoch"], assigned
            if owned:
                yield epoch

    def share_member(self, name: str, router: Router, _: int) -> None:
        for _epoch in self.heartbeats(name, router, "ShareGroupHeartbeat", QUEUE, {"SubscribedTopicNames": [TOPIC]}):
            self.steps[name] += 1

    def consumer_member(self, name: str, router: Router, number: int) -> None:
        """Commits rising offsets. A commit without a response may or may not be stored."""
        group, acknowledged, attempted = f"{READERS}-{number}", -1, -1
        joining = {"SubscribedTopicNames": [TOPIC], "RebalanceTimeoutMs": LONG_MS, "TopicPartitions": []}
        for epoch in self.heartbeats(name, router, "ConsumerGroupHeartbeat", group, joining):
            (stored,) = router.committed(group, TOPIC, 1)
            expect(acknowledged <= stored <= attempted, f"{group} has offset {stored} after {acknowledged} was acknowledged")
            attempted += 1
            found = router.call(
                ("group", group),
                "OffsetCommit",
                10,
                GroupId=group,
                MemberId=name,
                GenerationIdOrMemberEpoch=epoch,
                Topics=[{"TopicId": self.topic_id, "Partitions": [{"CommittedOffset": attempted}]}],
            )
            if found and succeeded(found):
                acknowledged = attempted
                self.steps[name] += 1

    def run_client(self, client: Callable[[str, Router, int], None], name: str, number: int) -> None:
        with closing(Router(self.addresses)) as router:
            client(name, router, number)

    def check_clients(self) -> None:
        for client in self.clients.values():
            if client.done():
                client.result()

    def await_progress(self, steps: int = 10) -> None:
        """Waits until every producer and member, and the workers of every partition, have made so many further steps."""
        names = [name for name in self.clients if not name.startswith("work")]
        names += [f"acknowledgements of partition {partition}" for partition in range(PARTITIONS)]
        before = self.steps.copy()

        def behind() -> list[str]:
            self.check_clients()
            return [name for name in names if self.steps[name] < before[name] + steps]

        await_true("all clients make progress", lambda: not behind(), behind)

    def drain(self) -> None:
        self.producers_end.set()
        await_true("the producers end", lambda: all(client.done() for name, client in self.clients.items() if "produce" in name))

        def missing() -> list[RecordId]:
            self.check_clients()
            return sorted(self.produced - self.accept_sent.copy())[:10]

        await_true("every record is delivered and accepted", lambda: not missing(), missing)
        self.router.await_no_lag(QUEUE, TOPIC, PARTITIONS)


@contextmanager
def under_load(addresses: list[str], has_older_kafka: bool = False) -> Iterator[Workload]:
    load = Workload(addresses, has_older_kafka)
    clients = [(load.produce, PARTITIONS), (load.work, 2 * PARTITIONS), (load.share_member, 1), (load.consumer_member, 3)]
    with ThreadPoolExecutor(sum(count for _, count in clients)) as pool:
        try:
            for client, count in clients:
                for number in range(count):
                    name = f"{client.__name__}-{number}"
                    load.clients[name] = pool.submit(load.run_client, client, name, number % PARTITIONS)
            load.await_progress()
            yield load
            load.drain()
        finally:
            load.producers_end.set()
            load.end.set()
    load.check_clients()


def standalone(home: Path, kind: str, rounds: int) -> str:
    with running(home, kind, more=SETTINGS) as single, under_load([single.address]) as load:
        for _ in range(rounds):
            single.kill()
            single.serve()
            load.await_progress()
    return f"{rounds} kills, {len(load.produced)} records"


def failover(home: Path, rounds: int) -> str:
    """Kills the brokers in turn. The clients must go on without the victim."""
    with running_cluster(home, more=SETTINGS) as cluster, under_load(cluster.addresses) as load:
        for number in range(rounds):
            cluster.await_brokers(in_sync=True)
            victim = cluster.brokers[number % len(cluster.brokers)]
            victim.kill()
            cluster.await_brokers()
            load.await_progress()
            victim.start()
    return f"{rounds} kills, {len(load.produced)} records"
