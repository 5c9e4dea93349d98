"""Scenarios of one broker whose store works."""

import hashlib
import random
import shutil
import time
from dataclasses import replace
from pathlib import Path

from system.harness.expectation import DEADLINE_S, await_true, expect
from system.tiered.load import ROLLING, Load
from system.tiered.partition import (
    EARLIEST,
    EARLIEST_LOCAL,
    EARLIEST_PENDING_UPLOAD,
    LATEST,
    LATEST_TIERED,
    MAX_TIMESTAMP,
    OFFSET_OUT_OF_RANGE,
    TIERED,
    Partition,
    Sequenced,
    create,
)
from system.tiered.stage import Broker, Stage, oldest_on_disk

STORE_THREAD = "remote-store"
# An aborted transaction has its marker two segments later, and the last one has it on the disk.
TRANSACTIONS = ((300, True), (2300, False), (200, True), (700, False), (50, True))


def expect_offsets(partition: Partition, local_start: int) -> None:
    """Every kind of ListOffsets, on a partition without transactions whose closed segments are only in the store."""
    records = partition.records
    answers = {EARLIEST: 0, EARLIEST_LOCAL: local_start, LATEST_TIERED: local_start - 1, EARLIEST_PENDING_UPLOAD: local_start,
               LATEST: len(records), MAX_TIMESTAMP: len(records) - 1, 0: 0, records[-1].timestamp_ms + 1: -1}
    answers |= {records[offset].timestamp_ms: offset for offset in (0, 1, 1234, local_start - 1, local_start, local_start + 1)}
    for timestamp, offset in answers.items():
        partition.expect_offset(timestamp, offset)


def reads(stage: Stage) -> None:
    broker = stage.broker(stage.store())
    events = broker.offloaded("events", 40_500 if stage.is_full else 3500)
    local_start, folder = events.offset(EARLIEST_LOCAL), broker.data / str(events)
    await_true("the uploaded segments' files are gone", lambda: oldest_on_disk(folder) == local_start,
               lambda: oldest_on_disk(folder))
    objects, segments = broker.store.objects("events"), broker.store.segments("events")
    expect(segments[0] == 0 and len(objects) == 3 * len(set(segments)), f"each segment must be in three objects: {objects}")
    expect_offsets(events, local_start)
    for start in (0, 1234, local_start - 1):
        events.verify(start)
    stage.say(f"{local_start} records are only in the store; a consumer reads them, and ListOffsets finds them")
    events.verify_share_group("queue")
    stage.say("a share group receives each record once")
    payments = broker.create("payments")
    payments.transact(*TRANSACTIONS)
    payments.await_offloaded()
    for end in (broker.stop, broker.kill, None):
        expect_offsets(events, local_start)
        events.verify()
        payments.verify()
        for start in (0, 1500, 2900):
            payments.verify(start, is_committed=True)
        if end:
            end()
            broker.serve()
            await_true("the broker knows its uploads", lambda: events.offset(LATEST_TIERED) >= 0)
    expect(broker.store.objects("events") == objects, "a restart has uploaded or deleted objects")
    stage.say("read_committed hides aborted records; all that also holds after a clean shutdown and after kill -9")


def await_log_start(broker: Broker, partition: Partition, log_start: int, first_segment: int) -> None:
    """The records before `log_start` must go, and so must the objects before `first_segment`, and nothing else."""
    await_true(f"{partition} starts at {log_start}", lambda: partition.offset(EARLIEST) >= log_start, partition.state)

    def objects() -> list[str]:
        return broker.store.objects(partition.topic)

    await_true(f"the objects of {partition} before {first_segment} are deleted",
               lambda: all(int(key.rpartition("/")[2][:20]) >= first_segment for key in objects()), objects)
    partition.expect_offset(EARLIEST, log_start)
    partition.expect_offset(0, log_start)
    error, _ = partition.fetch(log_start - 1)
    expect(error == OFFSET_OUT_OF_RANGE, f"a Fetch before the start of {partition} has the error code {error}")
    partition.verify(log_start)


def retention(stage: Stage) -> None:
    broker = stage.broker(stage.store())
    trimmed, sized, disabled = (broker.offloaded(topic, 4500) for topic in ("trimmed", "sized", "disabled"))
    starts = broker.store.segments("trimmed")
    trimmed.delete_before(starts[1] + 25)
    trimmed.expect_offset(EARLIEST, starts[1] + 25)
    await_log_start(broker, trimmed, starts[1] + 25, starts[1])
    stage.say("DeleteRecords moves the log start into a remote batch, and the segment before it leaves the store")

    # Four segments and a half are stored. The excess covers two of them, but not three.
    kept = broker.store.segments("sized")[2]
    sized.configure({"retention.bytes": 2_100_000})
    await_log_start(broker, sized, kept, kept)
    aged = broker.create("aged")
    aged.write(2500, age_s=7200)
    aged.write(2000)
    aged.await_offloaded()
    young = max(start for start in broker.store.segments("aged") if start <= 2500)
    aged.configure({"retention.ms": 3_600_000})
    await_log_start(broker, aged, young, young)
    stage.say("retention by size counts both tiers, and retention by time deletes remote segments")

    idle = broker.create("idle", TIERED | {"local.retention.ms": 1000})
    idle.write(30)
    await_true("the active segment of an idle partition leaves the disk", lambda: idle.offset(EARLIEST_LOCAL) == 30, idle.state)
    idle.verify()
    stage.say("an idle partition is rolled and uploaded")

    local_start = disabled.offset(EARLIEST_LOCAL)
    disabled.configure({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    await_log_start(broker, disabled, local_start, local_start)
    stage.say("turning tiering off deletes the objects, and keeps the local records")

    log_starts = {partition: partition.offset(EARLIEST) for partition in (trimmed, sized, aged, idle, disabled)}
    # Kafka stores a log start only at intervals.
    (broker.stop if stage.kind == "kafka" else broker.kill)()
    broker.serve()
    for partition, log_start in log_starts.items():
        partition.expect_offset(EARLIEST, log_start)
        partition.verify(log_start)
    stage.say("every log start survives kill -9")


def crash(stage: Stage) -> None:
    bucket = stage.bucket()
    # Most kills then interrupt an upload.
    bucket.proxy.delay_s = 0.05
    broker, rounds = stage.broker(bucket), 40 if stage.is_full else 4
    partitions = create([broker.address], "events", ROLLING, [[0]] * 2)
    early = Sequenced(partitions[0])
    early.write()
    load = Load(partitions)
    with load.running():
        for _ in range(rounds):
            load.await_uploads()
            time.sleep(random.random() / 2)
            broker.kill()
            broker.serve()
        load.await_uploads()
        early.expect_remembered()
    stage.say(f"after {rounds} kills, {load.verify()}")
    partitions[0].delete_topic()
    # Those of interrupted uploads too.
    bucket.await_deleted("events")


def thread_names(broker: Broker) -> set[str]:
    assert broker.process
    try:
        return {path.read_text(encoding="utf-8").strip() for path in Path(f"/proc/{broker.process.pid}/task").glob("*/comm")}
    except (FileNotFoundError, ProcessLookupError):
        # A thread has ended meanwhile.
        return thread_names(broker)


def contents(directory: Path) -> dict[Path, str]:
    return {path: hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else "" for path in directory.rglob("*")}


def unused(stage: Stage) -> None:
    bucket = stage.bucket()
    broker = stage.broker(bucket)
    plain = broker.create("plain", {"segment.bytes": 1 << 20})
    plain.write(2500)
    plain.verify()
    # Several task intervals.
    time.sleep(1)
    expect(STORE_THREAD not in thread_names(broker) and not bucket.names(), "a broker without tiered topics uses the store")
    events = broker.offloaded("events")
    expect(STORE_THREAD in thread_names(broker), f"a broker that uploads has no thread {STORE_THREAD}: {thread_names(broker)}")
    stage.say("the store's thread starts with the first tiered topic")
    for end in (broker.stop, broker.kill):
        end()
        before = contents(broker.data)
        broker.reconfigure(dict.fromkeys(bucket.settings()))
        broker.start()
        assert broker.process
        await_true("a start without tiered storage ends", lambda: broker.process and broker.process.poll() is not None)
        code, broker.process = broker.process.wait(DEADLINE_S), None
        expect(code > 0 and "remote.log.storage.system.enable" in broker.logged(),
               f"a start without tiered storage must fail and name the setting, but ended with {code}, see {broker.log}")
        changed = {str(path) for path, _ in before.items() ^ contents(broker.data).items()}
        expect(not changed, f"a refused start has changed {sorted(changed)}")
        broker.reconfigure({})
        broker.serve()
        events.verify()
    stage.say("a start without tiered storage is refused and changes nothing, after a clean shutdown and after kill -9")


def restore(stage: Stage) -> None:
    bucket = stage.bucket()
    broker = stage.broker(bucket)
    events, payments = create([broker.address], "events", TIERED, [[0]] * 2)
    events.write(3500)
    payments.transact(*TRANSACTIONS[:3], (700, True))
    damaged = broker.offloaded("damaged", 4500)
    ends = {partition: partition.await_offloaded() for partition in (events, payments, damaged)}
    broker.kill()
    shutil.rmtree(broker.data)
    _, lost, after_gap, _ = bucket.segments("damaged")
    bucket.remove(next(key for key in bucket.objects("damaged") if f"/{lost:020}-" in key and key.endswith(".log")))
    objects = bucket.names()

    broker.tool("restore", "--from-store", "--dry-run")
    expect(not broker.data.exists() or not contents(broker.data), "a dry run has written to the log directory")
    report = broker.tool("restore", "--from-store")
    expect(any(line.startswith("missing") and "damaged" in line and str(lost) in line for line in report.splitlines()),
           f"the report does not name the lost segment at offset {lost}: {report}")
    broker.tool("restore", "--from-store", code=1)
    expect(bucket.names() == objects, "the restore has changed the bucket")
    broker.serve()
    for partition, end in ends.items():
        partition.records = [record for record in partition.records if record.offset < end]
        # The restore adds an abort marker for the open transaction.
        partition.expect_offset(LATEST, end + (partition is payments))
    events.verify()
    events.expect_offset(events.records[1234].timestamp_ms, 1234)
    damaged.verify(after_gap)
    payments.verify()
    # The last transaction has lost its marker and some records with the disk, so the others must not become visible.
    ended = sum(count for count, _ in TRANSACTIONS[:3])
    payments.records[ended:] = [replace(record, is_aborted=True) for record in payments.records[ended:]]
    payments.write(10)
    payments.verify(is_committed=True)
    stage.say("after the loss of the disk, restore brings back what was uploaded, and names a segment that is missing")

    events.configure(TIERED)
    events.write(2500)
    events.await_offloaded()
    broker.kill()
    broker.serve()
    events.verify()
    stage.say("a restored partition takes records and uploads them")
