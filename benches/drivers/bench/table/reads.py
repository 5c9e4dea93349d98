"""Measurements of consumers that read old records. Each also tells how much of that the server read from the disk."""

import json
import subprocess
import time

from bench.workloads import BATCHES, COLD_READERS
from system.harness.broker import HarnessError

from . import measure, topics
from .measure import Arguments, Measure, Window
from .report import Metrics
from .servers import Floor, cpu_set
from .targets import AGAIN, CPU, FLOOR, FROM_DISK, FROM_DISK_AGAIN, LOAD_BUSY, THROUGHPUT
from .testbed import DURABILITIES, Subject
from .topics import RECORD_BYTES, Layout

READERS = (*COLD_READERS, "--record-size", RECORD_BYTES)
SMALL_FETCHES = ("--partition-fetch-bytes", "16KiB", "--fetch-max-bytes", "16KiB")
LAG = "1GB"
# A single read ends when the consumers have caught up, so this is only its limit.
SINGLE_READ = Window(0, 60)
# The load of `behind_load` ends after this much, so that a slow consumer cannot let it fill the disk.
LOAD_MB_MAX = 3500


def read(subject: Subject, window: Window, arguments: Arguments) -> Metrics:
    """Counts record values, because Kafka's responses end with a partial batch that is sent again."""
    before = subject.server.disk_read_bytes()
    result = measure.run(subject, window, arguments)
    # Read-ahead may take it above 1.
    share = (subject.server.disk_read_bytes() - before) / (result["consumed_records"] * RECORD_BYTES)
    return {THROUGHPUT: result["consumed_records_per_second"] * RECORD_BYTES / 1e6, CPU: result["server_cpu_seconds_per_gb"],
            FROM_DISK: min(share, 1), LOAD_BUSY: max(result["worker_busy"])}


def read_once(subject: Subject) -> Metrics:
    return read(subject, SINGLE_READ, (*READERS, "--lag", 0))


def from_memory(*arguments: object, tls: bool = False) -> Measure:
    """An unmeasured read comes first, because some virtual machines reclaim idle page cache within seconds."""

    def replay(subject: Subject, window: Window) -> Metrics:
        read_once(subject)
        client = ("--command-config", subject.bed.tls_client) if tls else ()
        return read(subject, window, (*READERS, "--replay", *arguments, *client))

    return replay


def from_disk(subject: Subject, _window: Window) -> Metrics:
    if subject.column == FLOOR:
        return bare_loop(subject)
    measure.DROP_CACHES.write_text("1\n", encoding="ascii")
    return read_once(subject)


def bare_loop(subject: Subject) -> Metrics:
    """The one of the floor's ways that takes the least CPU time."""
    command = [Floor.program(), "--dir", subject.server.home / "replay", "--replay-bytes", subject.layouts[0].fill_bytes,
               "--cpu", min(cpu_set(subject.server_cpus)), "--reader-cpu", min(cpu_set(subject.load_cpus))]
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=3 * SINGLE_READ.seconds, check=False)
    if done.returncode:
        raise HarnessError(f"the floor's replay failed; is it up to date (`{Floor.BUILD}`)? {' '.join(done.stderr.split())}")
    best = min(map(json.loads, done.stdout.splitlines()), key=lambda way: way["cpu_seconds"])
    return {THROUGHPUT: best["bytes"] / best["seconds"] / 1e6, CPU: best["cpu_seconds"] * 1e9 / best["bytes"]}


def behind(subject: Subject, _window: Window) -> Metrics:
    """One consumer falls behind on a new topic and catches up. Then another one reads the same records."""
    topic = f"bench{next(subject.bed.numbers)}"
    topics.create(subject.server, topic, Layout(4), DURABILITIES.get(subject.column, {}))
    own = subject.on_topic(topic)
    consumer = ("--producers", 0, "--consumers", 1, "--batch-bytes", "64KiB", "--record-size", RECORD_BYTES)
    first = read(own, SINGLE_READ, (*consumer, "--lag", LAG))
    again = read(own, SINGLE_READ, (*consumer, "--from", "earliest", "--lag", 0))
    topics.delete(subject.server, topic)
    return {**first, AGAIN: again[THROUGHPUT], FROM_DISK_AGAIN: again[FROM_DISK]}


def behind_load(subject: Subject, _window: Window) -> Metrics:
    """A new topic gets the subject's rate without any consumer. Once it has 1 GB, one reads that while the load goes on."""
    topic = f"bench{next(subject.bed.numbers)}"
    topics.create(subject.server, topic, Layout(4), DURABILITIES.get(subject.column, {}))
    own = subject.on_topic(topic)
    with measure.running(own, Window(0, LOAD_MB_MAX / subject.rate), (*BATCHES["64k"], "--rate", f"{subject.rate}MB/s")):
        time.sleep(1000 / subject.rate)
        metrics = read(own, SINGLE_READ, ("--producers", 0, "--consumers", 1, "--from", "earliest", "--lag", 0))
    topics.delete(subject.server, topic)
    return metrics
