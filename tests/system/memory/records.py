"""The memory that grows with records, partitions and segments."""

import gzip
import os
import struct
from concurrent.futures import ThreadPoolExecutor

from system.harness import wire
from system.harness.expectation import await_true, expect
from system.memory.manual import FULL_LOAD, MIB, Row
from system.memory.trial import TOPIC, Trial, batch, check

GZIP = 1


def evict_segments(trial: Trial) -> None:
    for path in trial.home.glob(f"data/{TOPIC}-*/*.log"):
        with path.open("rb") as segment:
            os.fdatasync(segment)
            os.posix_fadvise(segment.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@check("recent records", "reading old records")
def a_log_far_above_the_cache_is_written_and_read_again(trial: Trial, cache: Row, reading: Row) -> float:
    trial.start({"cache.bytes": 64 * MIB, "socket.zero.copy.enable": "false"})
    trial.create(1)
    trial.produce(batch(500_000), times=400)
    # A broker that kept what is read from the disk twice would grow.
    for batches in (40, 400):
        evict_segments(trial)
        for offset in range(batches):
            expect(wire.fetch(trial.client, TOPIC, offset, bytes_max=1)[2], f"offset {offset} was not returned")
    expect(trial.growth() > cache.factor() * cache.setting(trial.settings) * 3 / 4, "the cache did not fill")
    return trial.for_writing() + reading.size()


@check("unflushed records and latest batches")
def many_partitions_get_large_batches(trial: Trial, _: Row) -> float:
    """A log's last chunk stayed in memory whatever the limit, so these took 200 MiB."""
    partitions, large, small = range(400), batch(270_000), batch(100)
    trial.start()
    trial.create(len(partitions))
    trial.produce(large, partitions)
    trial.produce(small, partitions)
    allowed = trial.for_writing(len(partitions))
    trial.expect_within(allowed)
    # The second batch continues the last page of an evicted chunk.
    trial.restart()
    for partition in partitions[::10]:
        records = wire.fetch(trial.client, TOPIC, 0, partition=partition)[2]
        expect(len(records) == len(large) + len(small), f"partition {partition} returned {len(records)} bytes")
    return allowed


@check("write buffers and free memory")
def many_partitions_get_small_batches(trial: Trial, _: Row) -> float:
    """Their writes are deferred and merged."""
    trial.start()
    trial.create(300)
    trial.produce(batch(10_000), range(300), times=50)
    return trial.for_writing(300)


@check("partitions")
def thousands_of_partitions_get_one_record(trial: Trial, each: Row) -> float:
    partitions = 3000
    trial.start()
    trial.create(partitions)
    expect(trial.growth() <= partitions * each.size("_ each"), f"an empty partition takes {trial.growth() // partitions} bytes")
    trial.produce(batch(1000), range(partitions))
    return partitions * (each.size("_ each") + each.size("_ more"))


@check("partitions")
def more_partitions_than_fit_get_a_warning(trial: Trial, each: Row) -> float:
    memory_bytes = 32 * MIB
    partitions = int(each.factor() * memory_bytes) // each.size("_ each") + 1
    trial.start(memory_bytes=memory_bytes)
    expect("partitions of shard" not in trial.server.log.read_text(encoding="utf-8"), "an empty broker warns")
    trial.create(partitions)
    await_true("the broker warns", lambda: "partitions of shard" in trial.server.log.read_text(encoding="utf-8"))
    return partitions * each.size("_ each") + trial.for_buffers()


@check("partitions")
def tiny_segments_fill_quickly(trial: Trial, each: Row) -> float:
    trial.start()
    trial.create(1, {"segment.bytes": "1024"})
    trial.produce(batch(900), times=1000)
    return trial.for_writing() + 1000 * each.size("_ per segment")


@check("a produced batch")
def a_large_batch_is_produced(trial: Trial, produced: Row) -> float:
    large = batch(9 * MIB)
    trial.start({"message.max.bytes": len(large)})
    trial.create(1, {"durability": "disk"})
    trial.produce(large)
    return produced.factor() * len(large) + trial.for_buffers()


@check("validating compressed batches")
def many_producers_send_batches_that_are_compressed_again(trial: Trial, validating: Row) -> float:
    size, partitions = 16 * MIB, 16
    trial.start()
    trial.create(partitions, {"compression.type": "lz4"})
    trial.produce(wire.batch([bytes(size)], attributes=GZIP, pack=gzip.compress), range(partitions))
    expect("two at a time" in validating.limit, "the manual has another number of concurrent decompressions")
    return validating.size("up to _") + 2 * validating.factor() * size + trial.for_buffers()


def store_compressed(trial: Trial, partitions: int, records: int) -> None:
    """One small batch in each partition, which holds records of 1 MiB."""
    trial.start()
    trial.create(partitions)
    trial.produce(wire.batch([bytes(MIB)] * records, attributes=GZIP, pack=gzip.compress), range(partitions))
    trial.restart()


@check("decompressing a stored batch: lookups by time in both tiers, share groups, and loading internal topics")
def one_request_looks_up_a_time_in_many_compressed_batches(trial: Trial, decompressing: Row) -> float:
    partitions, records = 24, 16
    store_compressed(trial, partitions, records)
    times = wire.array([struct.pack(">iq", partition, 1) for partition in range(partitions)])
    reader = trial.client.ask(wire.LIST_OFFSETS, 1, struct.pack(">i", -1) + wire.array([wire.string(TOPIC) + times]))
    [(_, found)] = reader.array(lambda r: (r.string(), r.array(lambda p: (p.i32(), p.i16(), p.i64(), p.i64()))))
    expect([(error, offset) for _, error, _, offset in found] == [(0, 0)] * partitions, f"the lookup has returned {found}")
    return decompressing.factor() * records * MIB + trial.for_buffers()


@check("converting for clients before Kafka 0.11")
def many_old_clients_fetch_the_end_of_compressed_batches(trial: Trial, converting: Row) -> float:
    partitions, records = 24, 16
    store_compressed(trial, partitions, records)

    def fetch_last(partition: int) -> int:
        wanted = wire.array([wire.string(TOPIC) + wire.array([struct.pack(">iqi", partition, records - 1, 2 * MIB)])])
        reader = trial.connect().ask(wire.FETCH, 3, struct.pack(">iiii", -1, 0, 0, 2 * MIB) + wanted)
        reader.i32()
        [(_, answers)] = reader.array(lambda r: (r.string(), r.array(lambda p: (p.i32(), p.i16(), p.i64(), p.bytes()))))
        [(_, _, _, messages)] = answers
        return len(messages) // MIB

    with ThreadPoolExecutor(partitions) as pool:
        expect(list(pool.map(fetch_last, range(partitions))) == [1] * partitions, "a client did not get the last record")
    expect("two fetches at a time" in converting.limit, "the manual has another number of concurrent conversions")
    return 2 * converting.factor() * records * MIB + partitions * MIB + trial.for_buffers()


@check()
def the_defaults_fit_256_mib_under_full_load(trial: Trial) -> float:
    memory_bytes = 256 * MIB
    trial.settings.clear()
    trial.start(memory_bytes=memory_bytes)
    trial.load("--create-topics", "--partitions", 64, "--producers", 8, "--consumers", 4, "--batch-bytes", "256KiB",
               "--duration", "3s")
    return FULL_LOAD.size("about _ under full load") - trial.baseline
