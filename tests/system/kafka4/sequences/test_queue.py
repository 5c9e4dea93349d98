"""Share partitions: sessions, acquisition, acknowledgements, locks, delivery counts, isolation and dead letters."""

import time

from system.harness.batches import read_batches
from system.harness.expectation import DEADLINE_S
from system.harness.schema import succeeded, values_of
from system.kafka4.actors import (
    ACCEPT,
    GAP,
    REJECT,
    RELEASE,
    RENEW,
    Session,
    ShareMember,
    Transaction,
    acquired,
    queue,
    share_offsets,
)
from system.kafka4.script import UNKNOWN_ID

RECORD_LIMIT = 1
DEAD_LETTERS = {"errors.deadletterqueue.group.enable": "true"}


def test_fetch_and_accept(s):
    t, _ = queue(s, 3, 3)
    a = Session(s, "a", t)
    a.fetch()
    a.poll((0, 2, ACCEPT))
    a.acknowledge((3, 5, ACCEPT))
    s.produce(t, 2)
    s.note("the session remembers its partitions")
    a.fetch(Topics=[])
    a.poll(Topics=[])
    a.close((6, 7, ACCEPT))
    Session(s, "b", t).poll()
    share_offsets(s)


def test_version_1(s):
    t, _ = queue(s, 3)
    a = Session(s, "a", t)
    a.fetch(version=1)
    a.acknowledge((0, 0, RENEW), version=1)
    a.acknowledge((0, 2, ACCEPT), version=1)


def test_waiting_fetch_gets_new_and_released_records(s):
    t, _ = queue(s, 1)
    a, b = Session(s, "a", t), Session(s, "b", t)
    a.fetch()
    for epoch, event in enumerate((lambda: s.produce(t, 2), lambda: a.acknowledge((0, 0, RELEASE)))):
        b.channel.send("ShareFetch", 2, {"GroupId": s.group, "MemberId": "b", "ShareSessionEpoch": epoch, "MaxWaitMs": 20_000,
                                         "MinBytes": 1, "MaxRecords": 9, "BatchSize": 9, "Topics": b.topics()})
        time.sleep(0.3)
        event()
        began = time.monotonic()
        found = acquired(b.channel.receive("ShareFetch", 2))
        s.observe("the waiting fetch acquires", f"{found} {'before' if time.monotonic() - began < 18 else 'after'} MaxWaitMs")


def test_session_errors(s):
    t, _ = queue(s, 2)
    a = Session(s, "a", t)
    for epoch in (1, -1):
        a.poll(ShareSessionEpoch=epoch)
        a.acknowledge(ShareSessionEpoch=epoch)
    a.acknowledge(ShareSessionEpoch=0)
    a.poll((0, 1, ACCEPT))
    for wrong in ({"GroupId": None}, {"GroupId": ""}, {"MemberId": None}, {"MemberId": ""}, {"MemberId": "x" * 37}):
        a.poll(**wrong | {"ShareSessionEpoch": 5})
        a.acknowledge(**wrong | {"ShareSessionEpoch": 5})
    a.fetch()
    for epoch in (2, -2):
        a.poll(ShareSessionEpoch=epoch)
        a.acknowledge(ShareSessionEpoch=epoch)
    a.acknowledge((0, 0, ACCEPT))
    s.note("a new session keeps the member's records")
    a.poll(ShareSessionEpoch=0)
    a.poll((1, 1, ACCEPT), ShareSessionEpoch=-1)
    a.poll(ShareSessionEpoch=1)


def test_unknown_partitions(s):
    t, _ = queue(s, 2)
    a = Session(s, "a", t)
    a.topic_id = UNKNOWN_ID
    a.poll()
    a.acknowledge((0, 0, ACCEPT))
    b = Session(s, "b", t, partition=1)
    b.poll()
    b.acknowledge((0, 0, ACCEPT))
    s.note("the group has no state for u")
    c = Session(s, "c", s.topic("u"))
    c.poll(Topics=[])
    c.acknowledge((0, 0, ACCEPT))
    c.poll(MaxWaitMs=3000)


def test_forgotten_partition(s):
    t, _ = queue(s, 1)
    a = Session(s, "a", t)
    a.fetch()
    s.produce(t, 1)
    a.poll(Topics=[], ForgottenTopicsData=[{"TopicId": s.ids[t], "Partitions": [0]}])
    a.poll(Topics=[])
    a.acknowledge((0, 0, ACCEPT))
    a.fetch()


def test_closed_session_releases_records(s):
    t, _ = queue(s, 3)
    a = Session(s, "a", t)
    a.fetch()
    a.close((1, 1, ACCEPT))
    Session(s, "b", t).fetch(MaxRecords=1, ShareAcquireMode=RECORD_LIMIT)


def test_closed_connection_releases_records(s):
    """b has a session already: without any, Kafka would forget the partition, and perhaps its delivery counts."""
    t, _ = queue(s, 3)
    a, b = Session(s, "a", t), Session(s, "b", t)
    a.fetch()
    b.poll(Topics=[])
    a.channel.close()
    b.fetch()
    a.channel = s.connect()
    a.acknowledge((0, 2, ACCEPT))


def test_max_records_is_rounded_up_to_batches(s):
    t, _ = queue(s, 4, 4, 4, 4, 4, 4, 4)
    a = Session(s, "a", t)
    a.fetch(MaxRecords=1, BatchSize=1)
    a.fetch(MaxRecords=5, BatchSize=500)
    a.fetch(MaxRecords=12, BatchSize=4)
    a.fetch(MaxBytes=1)


def test_record_limit_is_exact(s):
    t, _ = queue(s, 4, 4, 4)
    a, b = Session(s, "a", t), Session(s, "b", t)
    a.fetch(MaxRecords=1, ShareAcquireMode=RECORD_LIMIT)
    b.fetch(MaxRecords=5, ShareAcquireMode=RECORD_LIMIT)
    b.acknowledge((1, 5, RELEASE))
    a.fetch(MaxRecords=2, ShareAcquireMode=RECORD_LIMIT)
    b.fetch()


def test_fetch_of_no_records_only_acknowledges(s):
    t, _ = queue(s, 2, 2)
    a = Session(s, "a", t)
    a.fetch(MaxRecords=1)
    a.poll((0, 1, ACCEPT), MaxRecords=0)
    a.fetch()


def test_record_locks_are_limited(s):
    t, _ = queue(s, 60, 60, 60, 60, settings={"share.partition.max.record.locks": 100})
    a = Session(s, "a", t)
    a.fetch()
    a.poll()
    a.acknowledge((60, 119, ACCEPT))
    a.poll()
    a.acknowledge((0, 59, ACCEPT))
    a.fetch(ShareAcquireMode=RECORD_LIMIT)


def test_acknowledgement_types(s):
    t, _ = queue(s, 6, 2)
    a = Session(s, "a", t)
    a.fetch()
    a.acknowledge((0, 5, ACCEPT, RELEASE, REJECT, GAP, RELEASE, RELEASE), (6, 7, RELEASE))
    Session(s, "b", t).fetch()
    share_offsets(s)


def test_invalid_acknowledgements(s):
    t, _ = queue(s, 4, 4, 4)
    a, b = Session(s, "a", t), Session(s, "b", t)
    a.fetch(MaxRecords=8)
    b.fetch()
    for wrong in (
        [(1, 0, ACCEPT)],
        [(2, 3, ACCEPT), (0, 1, ACCEPT)],
        [(0, 1)],
        [(0, 2, ACCEPT, ACCEPT)],
        [(0, 0, 5)],
        [(0, 0, -1)],
        [(8, 11, ACCEPT)],
        [(8, 8, ACCEPT)],
        [(12, 12, ACCEPT)],
        [(0, 3, ACCEPT), (8, 11, ACCEPT)],
        [(0, 1, ACCEPT), (1, 2, ACCEPT)],
        [(0, 0, RENEW)],
    ):
        a.acknowledge(*wrong)
    b.acknowledge((8, 12, ACCEPT))
    a.poll((8, 11, ACCEPT))
    s.note("none of these has changed a record")
    a.acknowledge((4, 7, ACCEPT))
    a.acknowledge((4, 7, ACCEPT))
    a.acknowledge((4, 4, RELEASE))
    a.acknowledge((0, 3, ACCEPT))
    s.note("below the start offset")
    a.acknowledge((0, 3, RELEASE))
    b.acknowledge((6, 9, ACCEPT))


def test_renew(s):
    t, _ = queue(s, 2, 2)
    a = Session(s, "a", t)
    a.fetch(MaxRecords=1)
    a.acknowledge((0, 1, RENEW), IsRenewAck=True)
    a.poll((0, 1, RENEW), IsRenewAck=True)
    a.poll((0, 1, ACCEPT, RENEW), IsRenewAck=True, MaxWaitMs=0, MinBytes=0, MaxBytes=0, MaxRecords=0)
    a.acknowledge((2, 3, RENEW), IsRenewAck=True)
    a.acknowledge((1, 1, ACCEPT))


def test_renew_is_disabled(s):
    t, _ = queue(s, 2, settings={"share.renew.acknowledge.enable": "false"})
    a = Session(s, "a", t)
    a.fetch()
    a.acknowledge((0, 1, RENEW), IsRenewAck=True)


def test_renewed_lock_outlasts_the_other(s):
    t, _ = queue(s, 2, settings={"share.record.lock.duration.ms": 5000})
    a, b = Session(s, "a", t), Session(s, "b", t)
    a.fetch()
    found, deadline = [], time.monotonic() + DEADLINE_S
    with s.quietly():
        while not found and time.monotonic() < deadline:
            a.acknowledge((1, 1, RENEW), IsRenewAck=True)
            found = acquired(b.poll())
        accepted = succeeded(a.acknowledge((1, 1, ACCEPT)))
    s.observe("while a renews record 1, b acquires", found)
    s.observe("a can still accept record 1", accepted)


def test_lock_expires(s):
    t, _ = queue(s, 2, settings={"share.record.lock.duration.ms": 1000, "share.delivery.count.limit": 2})
    a, b = Session(s, "a", t), Session(s, "b", t)
    a.fetch(MaxRecords=1, ShareAcquireMode=RECORD_LIMIT)
    s.configure({"share.record.lock.duration.ms": 60_000})
    await_state(s, t)
    b.fetch(MaxRecords=1, ShareAcquireMode=RECORD_LIMIT)
    a.acknowledge((0, 0, ACCEPT))
    b.acknowledge((0, 0, ACCEPT))


def await_state(s, topic):
    """Waits until the share coordinator has a record's state, as it has once a lock has expired."""
    asked = [{"TopicId": s.ids[topic], "Partitions": [{"Partition": 0}]}]
    s.prepare("ReadShareGroupState", 0, lambda found: any(values_of("StateBatches", found)), GroupId=s.group, Topics=asked)


def test_expired_locks_use_up_the_deliveries(s):
    t, _ = queue(s, 1, settings={"share.record.lock.duration.ms": 1000, "share.delivery.count.limit": 2})
    a = Session(s, "a", t)
    a.fetch()
    a.fetch()
    share_offsets(s, lambda found: 0 in values_of("Lag", found))
    a.poll()


def test_deliveries_shrink_towards_the_limit(s):
    t, _ = queue(s, 8)
    a, history = Session(s, "a", t), []
    with s.quietly():
        for _ in range(9):
            history.append(acquired(a.fetch()))
            a.acknowledge(*((first, last, RELEASE) for first, last, _ in history[-1]))
    for ranges in history:
        s.observe("acquired, and then released", ranges)
    share_offsets(s)


def test_start_at_the_latest_offset(s):
    t = s.topic()
    s.produce(t, 5)
    ShareMember(s, "m").join(t).await_assignment(1)
    a, found, deadline = Session(s, "a", t), [], time.monotonic() + DEADLINE_S
    with s.quietly():
        while not (found := acquired(a.poll())) and time.monotonic() < deadline:
            s.produce(t, 1)
    s.observe("the first delivery skips the records from before the group", found[0][0] >= 5)


def test_start_by_duration(s):
    t = s.topic()
    s.produce(t, 2, age_s=7200)
    s.produce(t, 3)
    s.configure({"share.auto.offset.reset": "by_duration:PT1H"})
    ShareMember(s, "m").join(t).await_assignment(1)
    Session(s, "a", t).fetch()


def test_deleted_records_are_skipped(s):
    t, _ = queue(s, 2, 4, 2)
    a = Session(s, "a", t)
    a.fetch(MaxRecords=1)
    a.acknowledge((0, 1, RELEASE))
    s.prepare("DeleteRecords", 2, Topics=[{"Name": t, "Partitions": [{"PartitionIndex": 0, "Offset": 4}]}], TimeoutMs=30_000)
    s.note("the records before 4 are deleted")
    with s.quietly():
        found = acquired(a.fetch()) or acquired(a.fetch())
        a.acknowledge((4, 7, ACCEPT))
    s.observe("acquired, and accepted from 4 on", found)
    share_offsets(s)


def transactions(s, isolation):
    """Committed 0-1, aborted 3-4 and open 6-7."""
    t, _ = queue(s, settings={"share.isolation.level": isolation})
    x = Transaction(s)
    for outcome in (True, False):
        x.produce(t, 2)
        x.end(outcome)
    x.produce(t, 2)
    return x, Session(s, "a", t)


def test_read_committed(s):
    x, a = transactions(s, "read_committed")
    a.fetch()
    a.poll()
    x.end(True)
    a.fetch()


def test_read_uncommitted(s):
    _, a = transactions(s, "read_uncommitted")
    a.fetch()
    a.acknowledge((0, 7, ACCEPT, ACCEPT, GAP, ACCEPT, ACCEPT, GAP, ACCEPT, ACCEPT))
    share_offsets(s)


def dead_letters(s, topic, count):
    """Writes the records of the dead-letter topic, once it has so many."""
    def records(found):
        return [record for data in values_of("Records", found) for batch in read_batches(data or b"") for record in batch.records]

    asked = [{"Topic": topic, "Partitions": [{"Partition": 0, "PartitionMaxBytes": 1 << 20}]}]
    for record in records(s.call("Fetch", 12, until=lambda found: len(records(found)) >= count, MaxBytes=1 << 20, Topics=asked)):
        headers = " ".join(f"{key.decode()}={value.decode()!r}" for key, value in record.headers)
        s.observe(f"dead letter {record.offset}", f"key={record.key} value={record.value} {headers}")


def test_rejected_records_become_dead_letters(s):
    dlq = s.topic("letters", configs=DEAD_LETTERS, lead="dlq.")
    t, _ = queue(s, 3, settings={"errors.deadletterqueue.topic.name": dlq})
    a = Session(s, "a", t)
    a.fetch()
    a.acknowledge((0, 0, ACCEPT), (1, 1, REJECT), (2, 2, GAP))
    dead_letters(s, dlq, 1)


def test_used_up_records_become_dead_letters_with_their_values(s):
    dlq = s.topic("letters", configs=DEAD_LETTERS, lead="dlq.")
    t, _ = queue(s, 2, settings={"errors.deadletterqueue.topic.name": dlq, "errors.deadletterqueue.copy.record.enable": "true",
                                 "share.delivery.count.limit": 2})
    a = Session(s, "a", t)
    for _ in range(2):
        a.fetch()
        a.acknowledge((0, 1, RELEASE))
    dead_letters(s, dlq, 2)
    share_offsets(s, lambda found: 0 in values_of("Lag", found))


def test_dead_letter_topic_is_created(s):
    dlq = f"dlq.{s.name('letters')}"
    t, _ = queue(s, 1, settings={"errors.deadletterqueue.topic.name": dlq})
    a = Session(s, "a", t)
    a.fetch()
    a.acknowledge((0, 0, REJECT))
    dead_letters(s, dlq, 1)
    s.ask("DescribeConfigs", 4, Resources=[{"ResourceType": 2, "ResourceName": dlq, "ConfigurationKeys": list(DEAD_LETTERS)}])


def test_session_limit(s):
    t, _ = queue(s)
    a, b, c = (Session(s, name, t) for name in "abc")
    for session in (a, b, c):
        session.poll(Topics=[])
    a.poll(Topics=[], ShareSessionEpoch=0)
    b.close()
    c.poll(Topics=[])


PROFILES = {test_dead_letter_topic_is_created: "upgrade", test_session_limit: "downgrade"}
