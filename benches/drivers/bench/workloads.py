"""What is measured: each workload is a function from a bench and a column to its metrics.

A metric's unit is in its name. A request carries one batch, and a producer has as many in flight as `--in-flight` says; so
`x16` is 16 connections, with one request each unless it says more.
"""

import mmap
import os
import time
from statistics import median

from system.harness.broker import HarnessError

BATCHES = {
    "64k": ("--producers", 4, "--batch-bytes", "64KiB", "--record-size", 1000, "--partitions", 4),
    "64k-one-log": ("--producers", 4, "--batch-bytes", "64KiB", "--record-size", 1000, "--partitions", 1),
    "16k": ("--producers", 16, "--batch-bytes", "16KiB", "--record-size", 1000, "--partitions", 16),
    "1k": ("--producers", 64, "--batch-bytes", "1KiB", "--record-size", 900, "--partitions", 64),
    "1k-pipelined": ("--producers", 16, "--in-flight", 4, "--batch-bytes", "1KiB", "--record-size", 900, "--partitions", 16),
    "1m": ("--producers", 4, "--batch-bytes", 1_000_000, "--record-size", 1000, "--partitions", 4),
}
ONE = ("--producers", 1, "--in-flight", 1, "--batch-bytes", "1KiB", "--record-size", 900, "--partitions", 1)
PARTITIONS_FIRST_APPENDS_S = 8
# More of them, per partition: Kafka's first entry in an index has the kernel zero the 10 MiB that it maps of it.
FIRST_APPENDS_S = {"kafka": 0.05}
COLD_READERS = ("--producers", 0, "--consumers", 2, "--from", "earliest")
READING = {"tail", "cold", "cold-readers"}
# Has Kafka compile what these need.
WARM_READERS = (*BATCHES["16k"], "--consumers", 16)


def produced(result):
    """Throughput, CPU and latency of a produce measurement."""
    seconds, gigabytes = result["window_seconds"], result["bytes_per_second"] * result["window_seconds"] / 1e9
    requests = max(result["requests_per_second"] * seconds, 1)
    latency = result["latencies"]["latency"]
    return {
        "MB/s": result["bytes_per_second"] / 1e6,
        "requests/s": result["requests_per_second"],
        "CPU s/GB": result["server_cpu_seconds"] / max(gigabytes, 1e-9),
        "CPU us/request": result["server_cpu_seconds"] * 1e6 / requests,
        "CPU us/record": result["server_cpu_us_per_record"],
        "cores less load s/GB": others_cpu(result) / max(gigabytes, 1e-9),
        "p50 us": latency["p50"],
        "p99 us": latency["p99"],
        "p99.9 us": latency["p99_9"],
        "peak MiB": peak_mib(result),
        "device bytes/byte": result["device_bytes_per_byte"],
    }


def peak_mib(result):
    """Resident memory of the server, the most that a reading in the window showed."""
    return result["server_resident_bytes_peak"] / 1048576


def others_cpu(result):
    """Busy seconds of all cores that the load generator did not use: the server's, and the kernel's for it."""
    return sum(result["core_busy"]) * result["window_seconds"] - result["own_cpu_seconds"]


def batches(name):
    return lambda bench, column: produced(bench.measure(column, name, *BATCHES[name]))


def one_in_flight(bench, column):
    return {key: value for key, value in produced(bench.measure(column, "one", *ONE)).items() if key.endswith(" us")}


def fixed_rate(bench, column):
    """Open loop at half of what Kafka takes of 16 KiB batches: latency counts from when each record was due."""
    rate = bench.half_of_kafka()
    result = produced(bench.measure(column, "rate", *BATCHES["16k"], "--rate", f"{rate}/s", "--linger", "1ms"))
    return {key: result[key] for key in ("p50 us", "p99 us", "p99.9 us", "CPU s/GB")}


def many_partitions(bench, column):
    """The same batches over more partitions; the loss is against one partition in the same round. Not before every
    partition has been written to: a log's first appends make its files."""
    out = {}
    for partitions in (1, 256, 2000):
        load = ("--producers", 16, "--batch-bytes", "16KiB", "--record-size", 1000, "--partitions", partitions)
        first_s = PARTITIONS_FIRST_APPENDS_S + round(partitions * FIRST_APPENDS_S.get(column.broker, 0))
        made = bench.measure(column, f"p{partitions}", *load, first_appends_s=first_s, keep=partitions >= 2000)
        out[f"MB/s at {partitions}"] = produced(made)["MB/s"]
    out["loss % at 256"] = 100 * (1 - out["MB/s at 256"] / out["MB/s at 1"])
    out["loss % at 2000"] = 100 * (1 - out["MB/s at 2000"] / out["MB/s at 1"])
    return out


def tail_fetch(bench, column):
    """Consumers that keep up with a fixed rate: what they cost is the difference to the same rate without them, in turns."""
    load = (*BATCHES["64k"], "--rate", f"{bench.half_of_kafka()}/s", "--linger", "1ms")
    with bench.topic(column, "tail") as topic:
        pairs = [(bench.turn(column, "tail-without", *load, topic=topic), bench.turn(column, "tail", *load, "--consumers", 4, topic=topic))
                 for _ in range(bench.options.seconds)]
    return {
        "consumed MB/s": median(read["consumed_bytes_per_second"] for _, read in pairs) / 1e6,
        "CPU s/GB": median(produced(read)["CPU s/GB"] for _, read in pairs),
        "extra CPU s/GB": median((read["server_cpu_seconds"] - alone["server_cpu_seconds"]) / consumed_gb(read) for alone, read in pairs),
        "end to end p99 us": median(read["latencies"]["end_to_end"]["p99"] for _, read in pairs),
    }


def consumed_gb(result: dict) -> float:
    return max(result["consumed_bytes_per_second"] * result["window_seconds"] / 1e9, 1e-9)


def cold_fetch(bench, column):
    """A log larger than any cache of ours, read once from its start; the page cache is dropped first if that is allowed. Then once
    more, which Kafka has from the page cache."""
    with bench.filled_topic(column) as topic:
        bench.drop_page_cache()
        cold = fetched(bench.from_the_start(column, "cold", *COLD_READERS, topic=topic))
        again = fetched(bench.from_the_start(column, "again", *COLD_READERS, topic=topic))
    return {**cold, **{f"{name}, again": value for name, value in again.items()}}


def fetched(intervals: list[dict]) -> dict[str, float]:
    """Throughput and CPU of the intervals that were all reading."""
    reading = [one for one in intervals if one["consumed_bytes"]][1:-1]
    if not reading:
        raise HarnessError("the log was read too quickly to be measured: raise --cold-gb")
    consumed, seconds, cpu = (sum(one[key] for one in reading) for key in ("consumed_bytes", "seconds", "server_cpu_seconds"))
    return {"MB/s": consumed / seconds / 1e6, "CPU s/GB": cpu * 1e9 / consumed,
            "peak MiB": max(one["server_resident_bytes"] for one in reading) / 1048576}


def cold_readers(bench, column):
    """Produce latency at a fixed rate, in turns without and with readers that replay at full speed. Kafka has what they read in
    the page cache: dropping that for each turn would be felt more than they are."""
    load = (*BATCHES["16k"], "--rate", f"{max(bench.half_of_kafka() // 2, 1)}/s", "--linger", "1ms")
    alone, beside, rates = [], [], []
    with bench.filled_topic(column) as old, bench.topic(column, "new") as topic:
        for _ in range(bench.options.seconds):
            alone.append(produced(bench.turn(column, "without-readers", *load, topic=topic))["p99 us"])
            with bench.beside(column, *COLD_READERS, "--replay", topic=old) as replay:
                result = bench.turn(column, "with-readers", *load, topic=topic)
            beside.append(produced(result)["p99 us"])
            rates.append(slowest_stretch(replay, result["window_seconds"]))
    return {"p99 us without": median(alone), "p99 us with": median(beside),
            "p99 with/without": median(read / without for without, read in zip(alone, beside)), "readers MB/s": median(rates) / 1e6}


def slowest_stretch(intervals: list[dict[str, float]], seconds: float) -> float:
    """Bytes consumed in a second, in the slowest stretch of that length: readers are there before the producers, and after them."""
    count = min(max(round(seconds / intervals[0]["seconds"]), 1), len(intervals))
    stretches = (intervals[first:first + count] for first in range(len(intervals) - count + 1))
    return min(sum(one["consumed_bytes"] for one in some) / sum(one["seconds"] for one in some) for some in stretches)


def bare_write_us(directory, seconds):
    """Median of a 4 KiB O_DIRECT|O_DSYNC write over written blocks: what the medium alone takes."""
    took = bare_writes_us(directory, seconds)
    return took[len(took) // 2]


def bare_writes_us(directory, seconds):
    """What each of these writes took, ascending."""
    page, path = mmap.mmap(-1, 4096), directory / "bare-write"
    file = os.open(path, os.O_CREAT | os.O_RDWR | os.O_DIRECT | os.O_DSYNC)
    try:
        for position in range(256):
            os.pwrite(file, page, position * 4096)
        took, deadline = [], time.monotonic() + seconds
        while time.monotonic() < deadline:
            began = time.perf_counter()
            os.pwrite(file, page, len(took) % 256 * 4096)
            took.append((time.perf_counter() - began) * 1e6)
        return sorted(took)
    finally:
        os.close(file)
        path.unlink()


WORKLOADS = {
    **{name: batches(name) for name in BATCHES},
    "one": one_in_flight,
    "rate": fixed_rate,
    "partitions": many_partitions,
    "tail": tail_fetch,
    "cold": cold_fetch,
    "cold-readers": cold_readers,
}
