"""Tests that consumers of the same old records share one disk read and one checksum pass, whichever shard has their connection.
Also tests that `socket.zero.copy.enable` decides whether their responses are sent zero-copy.

    shared-reads

The broker listens on loopback. Environment: THALWEG_SERVER, TMPDIR.
"""

import contextlib
import http.client
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, Server, free_port

TOPIC = "old"
BATCHES = 100
# Shard 0 hands each connection to the shard that has the fewest, so these consumers are spread over both.
FIRST_OFFSETS = (0, 0, 17, 60)
TOTALS = ("thalweg_segment_read_bytes_total", "thalweg_segment_validated_bytes_total", "thalweg_fetched_bytes_total")


def scrape(port: int) -> list[str]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode().splitlines()


def totals(port: int) -> list[float]:
    samples = dict(line.rsplit(" ", 1) for line in scrape(port) if line.startswith(TOTALS))
    return [float(samples[name]) for name in TOTALS]


def consume(connection: wire.Connection, offset: int, batch_bytes: int) -> bytes:
    """The log from `offset` on. Each batch has one record."""
    records = b""
    while (next_offset := offset + len(records) // batch_bytes) < BATCHES:
        error, _, more = wire.fetch(connection, TOPIC, next_offset, bytes_max=500_000)
        if error:
            raise HarnessError(f"the fetch at offset {next_offset} failed with error {error}")
        records += more
    return records


def fill(server: Server, batch: bytes) -> None:
    """Restarts the broker afterwards, so that the records are only on disk."""
    with wire.Connection(server.bootstrap) as connection:
        wire.create_topic(connection, TOPIC, configs={"retention.ms": "-1"})
        for _ in range(BATCHES):
            wire.produce(connection, TOPIC, batch)
    server.stop()
    server.start()


def check(server: Server, metrics_port: int, has_sendfile: bool) -> None:
    batch = wire.batch([bytes(range(250)) * 200])
    fill(server, batch)
    before = totals(metrics_port)
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(len(FIRST_OFFSETS)) as threads:
        connections = [stack.enter_context(wire.Connection(server.bootstrap)) for _ in FIRST_OFFSETS]
        logs = list(threads.map(consume, connections, FIRST_OFFSETS, [len(batch)] * len(connections)))
    if logs[0].count(batch[16:]) != BATCHES or logs != [logs[0][first * len(batch):] for first in FIRST_OFFSETS]:
        raise HarnessError("a consumer got other records than were produced")
    # A scrape may be answered from a recent sample.
    deadline = time.monotonic() + 60
    while (after := totals(metrics_port))[2] < sum(map(len, logs)) and time.monotonic() < deadline:
        time.sleep(0.1)
    read, validated, fetched = (int(now - then) for now, then in zip(after, before, strict=True))
    summary = f"{fetched} bytes fetched from a log of {len(logs[0])}: {read} read and {validated} validated"
    # Without sendfile, each consumer also copies its own bytes. Without sharing, `validated` would be `fetched`.
    copied = 0 if has_sendfile else fetched
    if not len(logs[0]) <= validated < 1.2 * len(logs[0]) or not validated <= read < copied + 2 * len(logs[0]):
        raise HarnessError(summary)
    print(f"ok   {summary}")


def check_zero_copy(server: Server, metrics_port: int, is_enabled: bool) -> None:
    """On loopback, an attempt ends as a fallback, which is counted. The batch is too small for sendfile."""
    with wire.Connection(server.bootstrap) as connection:
        before = totals(metrics_port)[2]
        fetched = sum(len(wire.fetch(connection, TOPIC, BATCHES - 1)[2]) for _ in range(3))
        deadline = time.monotonic() + 60
        while totals(metrics_port)[2] < before + fetched and time.monotonic() < deadline:
            time.sleep(0.1)
    lines = scrape(metrics_port)
    has_uring = any(line.startswith("thalweg_io_driver_info") and '"uring"' in line for line in lines)
    samples = [line for line in lines if line.startswith("thalweg_zero_copy_")]
    was_attempted = any(float(line.rsplit(" ", 1)[1]) for line in samples)
    if not samples or was_attempted != (is_enabled and has_uring):
        raise HarnessError(f"socket.zero.copy.enable is {is_enabled}, but the metrics are {samples}")


def run(*, zero_copy: bool) -> int:
    with tempfile.TemporaryDirectory() as home:
        metrics_port = free_port()
        settings = {"num.shards": 2, "metrics.listener": f"127.0.0.1:{metrics_port}"}
        settings["socket.zero.copy.enable"] = str(zero_copy).lower()
        server = Server(Path(home, "data"), Path(home, "server.log"), settings)
        try:
            server.start()
            check(server, metrics_port, has_sendfile=zero_copy)
            check_zero_copy(server, metrics_port, zero_copy)
        except HarnessError as error:
            print(f"FAIL {error}\n{server.log.read_text(encoding='utf-8')}")
            return 1
        finally:
            server.discard()
    return 0


if __name__ == "__main__":
    sys.exit(run(zero_copy=True) or run(zero_copy=False))
