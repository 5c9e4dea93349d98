"""Measures uploads, replays of remote records, and what both do to a producer."""

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from bench.commits import cpu_seconds
from system.harness.broker import Load, measure
from system.harness.expectation import expect
from system.kafka4.single_broker import Settings
from system.tiered.stores import Bucket

from .subject import KAFKA, LATEST, LATEST_TIERED, Subject

# Each figure has a value for each round.
Figures = dict[str, list[float]]
REPLAY, REPLAY_CPU, FLOOR, BACKLOG, LAG, PRODUCED = "replay", "replay CPU", "floor", "backlog", "lag", "produced"
P99, P99_UPLOADING, P99_REPLAYING = "p99", "p99 uploading", "p99 replaying"
PLAIN, HISTORY, WARM_UP = "plain", "history", "warm-up"
RECORD_BYTES = 1000
FLOOR_REQUESTS, FLOOR_BYTES = 8, 4 << 20


@dataclass(frozen=True)
class Size:
    rounds: int
    seconds: float
    warmup_s: float
    rate_mb: int
    backlog_mb: int
    segment_mib: int


class Traffic:
    def __init__(self, subject: Subject, size: Size, figures: Figures) -> None:
        self.subject, self.size, self.figures = subject, size, figures
        self.local: Settings = {"segment.bytes": size.segment_mib << 20, "retention.ms": -1}
        # The active segment is rolled once it is idle, so that a replay reads only remote records.
        self.tiering: Settings = {"remote.storage.enable": "true", "local.retention.ms": 1000}

    def note(self, name: str, value: float) -> None:
        self.figures.setdefault(name, []).append(value)

    def load(self, seconds: float, *arguments: object) -> Any:
        home = self.subject.home
        return measure(self.subject.broker.address, home / "load.log", home / "result.json", *arguments, "--warmup", "0s",
                       "--duration", f"{seconds:.3f}s", timeout_s=seconds + 60)["result"]

    def produce(self, topic: str, seconds: float, rate_mb: int | None = None) -> Any:
        return self.load(seconds, "--topic", topic, "--partitions", 1, "--producers", 4, "--batch-bytes", "64KiB",
                         "--record-size", RECORD_BYTES, "--rate", f"{rate_mb or self.size.rate_mb}MB/s")

    @staticmethod
    def consumer(topic: str) -> tuple[object, ...]:
        return ("--topic", topic, "--partitions", 1, "--producers", 0, "--consumers", 1, "--from", "earliest", "--replay")

    def warm_up(self) -> None:
        seconds = self.size.warmup_s / 2 if self.subject.name == KAFKA else 1
        self.subject.create(PLAIN, self.local | {"retention.ms": 1000})
        self.subject.create(WARM_UP, self.local | self.tiering)
        self.produce(WARM_UP, seconds)
        self.subject.await_only_remote(WARM_UP)
        self.load(seconds, *self.consumer(WARM_UP))

    def upload_backlog(self) -> None:
        """Tiering is turned on for a topic that already has records. They are the history that is replayed later."""
        subject, rate_mb = self.subject, 3 * self.size.rate_mb
        subject.create(HISTORY, self.local)
        self.produce(HISTORY, self.size.backlog_mb / rate_mb, rate_mb)
        end, began = subject.offset(HISTORY, LATEST), time.monotonic()
        subject.configure(HISTORY, self.tiering)
        while subject.offset(HISTORY, LATEST_TIERED) < end - 1:
            time.sleep(0.05)
        self.note(BACKLOG, end * RECORD_BYTES / 1e6 / (time.monotonic() - began))

    def produce_while_uploading(self) -> Any:
        subject, lag = self.subject, 0
        with ThreadPoolExecutor(1) as pool:
            producing = pool.submit(self.produce, HISTORY, self.size.seconds)
            while not producing.done():
                lag = max(lag, subject.offset(HISTORY, LATEST) - subject.offset(HISTORY, LATEST_TIERED) - 1)
                time.sleep(0.2)
        self.note(LAG, lag * RECORD_BYTES / 1e6)
        self.note(PRODUCED, producing.result()["records_per_second"] * RECORD_BYTES / 1e6)
        return producing.result()

    def produce_while_replaying(self) -> Any:
        replay = Load(self.subject.broker.address, self.subject.home / "replay.log", *self.consumer(HISTORY), "--duration", "1h")
        try:
            result = self.produce(PLAIN, self.size.seconds)
            expect(replay.process.poll() is None, f"the replay has ended early, see {replay.log}")
            return result
        finally:
            replay.discard()

    def replay(self) -> None:
        """Counts record values, because Kafka's responses end with a partial batch that is sent again."""
        before = cpu_seconds(self.subject.pid)
        result = self.load(self.size.seconds, *self.consumer(HISTORY))
        used = cpu_seconds(self.subject.pid) - before
        expect(result["consumed_records"], f"{self.subject.name} has served no remote record")
        self.note(REPLAY, result["consumed_records_per_second"] * RECORD_BYTES / 1e6)
        self.note(REPLAY_CPU, used / (result["consumed_records"] * RECORD_BYTES / 1e9))

    def floor(self, bucket: Bucket) -> None:
        """Ranged GETs in parallel through the same proxy, without a broker."""
        key = next(key for key in bucket.objects(HISTORY) if key.endswith(".log"))
        began, size = time.monotonic(), self.size.segment_mib << 20

        def download(first: int) -> int:
            total, position = 0, first * FLOOR_BYTES
            while time.monotonic() - began < self.size.seconds / 2:
                start = position % max(size - FLOOR_BYTES, 1)
                total += len(bucket.server.request("GET", f"/{bucket.name}/{key}", port=bucket.proxy.port,
                                                   headers={"range": f"bytes={start}-{start + FLOOR_BYTES - 1}"}))
                position += FLOOR_REQUESTS * FLOOR_BYTES
            return total

        with ThreadPoolExecutor(FLOOR_REQUESTS) as pool:
            total = sum(pool.map(download, range(FLOOR_REQUESTS)))
        self.note(FLOOR, total / 1e6 / (time.monotonic() - began))

    def note_p99(self, name: str, result: Any) -> None:
        self.note(name, result["latencies"]["latency"]["p99"] / 1000)

    def round(self, rows: list[str]) -> None:
        if "latency" in rows:
            self.note_p99(P99, self.produce(PLAIN, self.size.seconds))
        if "latency" in rows or "upload" in rows:
            result = self.produce_while_uploading()
            if "latency" in rows:
                self.note_p99(P99_UPLOADING, result)
        self.subject.await_only_remote(HISTORY)
        if "replay" in rows:
            self.replay()
        if "latency" in rows:
            self.note_p99(P99_REPLAYING, self.produce_while_replaying())

    def run(self, rows: list[str], deadline: float) -> None:
        """After the first round, it starts only those that will end before `deadline`."""
        self.warm_up()
        self.upload_backlog()
        for _ in range(self.size.rounds):
            began = time.monotonic()
            self.round(rows)
            if 2 * time.monotonic() - began > deadline:
                break
        if "replay" in rows and isinstance(self.subject.store, Bucket):
            self.floor(self.subject.store)
