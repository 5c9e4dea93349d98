"""Tests fetches from the page cache on both I/O drivers, with two shards and with each durability.

    page-cache

A consumer that returns gets what it missed with sendfile. A slow reader gets the bytes that it fetched, although the topic is
deleted or the pages are evicted. Damage on the disk is not served once the cache was dropped.

The broker listens on loopback. Environment: THALWEG_SERVER, TMPDIR.
"""

import os
import socket
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, Server, free_port
from system.harness.expectation import expect
from system.harness.io_driver import has_io_uring

BATCH = wire.batch([bytes(range(250)) * 400])
# Twice `cache.bytes`, so the first half has left the broker's own memory.
BATCHES = 335
HALF = BATCHES // 2
CORRUPT_MESSAGE = 2
SENDFILE = "thalweg_sendfile_bytes_total"
VALIDATED = "thalweg_segment_validated_bytes_total"
FROM_DISK = 'thalweg_fetch_source_bytes_total{source="disk"}'
FROM_MEMORY = 'thalweg_fetch_source_bytes_total{source="memory"}'


def eventually(condition: Callable[[], bool], message: str) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        expect(time.monotonic() < deadline, message)
        time.sleep(0.05)


def fetched(metrics: dict[str, float]) -> float:
    return metrics[FROM_DISK] + metrics[FROM_MEMORY]


def is_intact(records: bytes) -> bool:
    """Whether these are the first batches of a log. The broker sets the leader epoch."""
    batches = (records[at:at + len(BATCH)] for at in range(0, len(records), len(BATCH)))
    return all(batch[:8] == offset.to_bytes(8) and batch[16:] == BATCH[16:] for offset, batch in enumerate(batches))


class Topic:
    """One partition that was written while its consumer was away."""

    def __init__(self, server: Server, name: str, durability: str) -> None:
        self.server, self.name = server, name
        self.segment = server.directory / f"{name}-0/00000000000000000000.log"
        with wire.Connection(server.bootstrap, timeout_s=60) as connection:
            configs = {"retention.ms": "-1", "durability": durability, "file.delete.delay.ms": "0"}
            wire.create_topic(connection, name, configs=configs)
            wire.fetch(connection, name, 0)
            time.sleep(0.2)
            for _ in range(BATCHES):
                expect(wire.produce(connection, name, BATCH)[0] == 0, "a batch was refused")

    def metrics(self) -> dict[str, float]:
        with urllib.request.urlopen(f"http://{self.server.settings['metrics.listener']}/metrics", timeout=30) as response:
            samples = (line.rsplit(" ", 1) for line in response.read().decode().splitlines() if line.startswith("thalweg_"))
            return {name: float(value) for name, value in samples}

    def consume(self, fetch_bytes: int = 1 << 20) -> tuple[int, int, dict[str, float]]:
        """Reads the first half. Returns the last error code, the number of batches, and what the metrics have gained."""
        before, records, error = self.metrics(), b"", 0
        with wire.Connection(self.server.bootstrap, timeout_s=60) as connection:
            while not error and len(records) < HALF * len(BATCH):
                error, _, more = wire.fetch(connection, self.name, len(records) // len(BATCH), bytes_max=fetch_bytes)
                records += more
        expect(is_intact(records), "a consumer got other records than were produced")
        # A scrape may be answered from a recent sample.
        eventually(lambda: fetched(self.metrics()) >= fetched(before) + len(records), "fetched bytes are not counted")
        gained = {name: value - before.get(name, 0) for name, value in self.metrics().items()}
        return error, len(records) // len(BATCH), gained

    def drop_cache(self) -> None:
        with self.segment.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def stalled_fetch(self) -> wire.Connection:
        """A response with sendfile that does not fit the socket, and of which the client has read nothing."""
        # Records are copied while they are not flushed yet, or if the kernel has evicted their pages.
        for _ in range(20):
            before, connection = self.metrics()[SENDFILE], wire.Connection(self.server.bootstrap, timeout_s=60)
            connection.send(wire.FETCH, 4, wire.fetch_body(self.name, 0, bytes_max=7 << 20))
            connection.socket.recv(1, socket.MSG_PEEK)
            for _ in range(60):
                if self.metrics()[SENDFILE] > before:
                    return connection
                time.sleep(0.05)
            with connection:
                expect(is_intact(wire.fetched(connection.receive()[1])[2]), "a copied response has other records")
        raise HarnessError("a large response was not sent with sendfile")


def finish_fetch(connection: wire.Connection) -> None:
    with connection:
        error, _, records = wire.fetched(connection.receive()[1])
    expect(not error and len(records) > 4 << 20 and is_intact(records), "a slow reader got other records than it fetched")


def a_returning_consumer_is_served_with_sendfile(topic: Topic) -> None:
    error, batches, gained = topic.consume()
    sent, sendfile = batches * len(BATCH), gained[SENDFILE]
    # The kernel may evict pages at any time, so only the simulation can test that nothing is read or validated.
    expect(not error and sendfile > sent / 2, f"{error=}, {sent=}, {sendfile=}")


def a_slow_reader_survives_an_eviction(topic: Topic) -> None:
    connection = topic.stalled_fetch()
    topic.drop_cache()
    finish_fetch(connection)


def a_client_that_has_stopped_sending_gets_its_response(topic: Topic) -> None:
    connection = topic.stalled_fetch()
    connection.socket.shutdown(socket.SHUT_WR)
    finish_fetch(connection)


def damage_is_not_served_after_the_cache_was_dropped(topic: Topic, fetch_bytes: int) -> None:
    damaged = HALF - 20
    with topic.segment.open("r+b") as file:
        file.seek(damaged * len(BATCH) + 5_000)
        file.write(b"damage")
    topic.drop_cache()
    # This leaves a readahead mark. From there the broker's own use of cached pages brings the rest back, ahead of its fetches.
    with topic.segment.open("rb", buffering=0) as file:
        for _ in range(128):
            file.read(8192)
    for _ in range(2):
        error, batches, _ = topic.consume(fetch_bytes)
        expect((error, batches) == (CORRUPT_MESSAGE, damaged), f"{error=} after {batches} batches, {damaged=}")


def a_slow_reader_survives_a_deletion(topic: Topic) -> None:
    connection = topic.stalled_fetch()
    with wire.Connection(topic.server.bootstrap, timeout_s=60) as other:
        wire.delete_topic(other, topic.name)
    eventually(lambda: not list(topic.server.directory.glob(f"{topic.name}-0*")), "the topic's directory was not removed")
    finish_fetch(connection)


def run(driver: str, durability: str) -> bool:
    with tempfile.TemporaryDirectory() as home:
        settings = {"num.shards": 2, "io.driver": driver, "cache.bytes": 16 << 20, "metrics.listener": f"127.0.0.1:{free_port()}"}
        server = Server(Path(home, "data"), Path(home, "server.log"), settings | {"log.segment.delete.delay.ms": 0})
        try:
            server.start()
            for test in (a_returning_consumer_is_served_with_sendfile, a_client_that_has_stopped_sending_gets_its_response,
                         a_slow_reader_survives_an_eviction, a_slow_reader_survives_a_deletion):
                test(Topic(server, test.__name__, durability))
            # Only the larger fetches use sendfile.
            for fetch_bytes in (32 << 10, 128 << 10):
                topic = Topic(server, f"damaged-{fetch_bytes}", durability)
                damage_is_not_served_after_the_cache_was_dropped(topic, fetch_bytes)
        except HarnessError as error:
            print(f"FAIL {driver}, durability={durability}: {error}\n{server.log.read_text(encoding='utf-8')}")
            return False
        finally:
            server.discard()
    print(f"ok   {driver}, durability={durability}")
    return True


def main() -> int:
    drivers = ["uring", "epoll"] if has_io_uring() else ["epoll"]
    if "uring" not in drivers:
        print("skipped page-cache-on-uring: io_uring is not available")
    with ProcessPoolExecutor(4) as processes:
        runs = [processes.submit(run, driver, durability) for driver in drivers for durability in ("disk", "os")]
    results = [finished.result() for finished in runs]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
