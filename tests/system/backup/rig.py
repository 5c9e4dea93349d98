"""What the tests of backup and restore share: brokers in a temporary directory, the tools, and clients."""

import os
import shutil
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from system.harness import wire
from system.harness.batches import CONTROL
from system.harness.broker import Server, program

TIMEOUT_S = 60
SETTINGS = {"num.shards": 2, "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3,
            "log.retention.check.interval.ms": 100, "log.cleaner.backoff.ms": 100, "log.segment.delete.delay.ms": 0,
            "journal.bytes": 64 << 20, "auto.create.topics.enable": "false"}
QUIET = {"log_level": 0}
USAGE, BUSY, NO_SPACE, WOULD_LOSE, DAMAGE_REMAINS = range(2, 7)


class Case(unittest.TestCase):
    def run(self, result: unittest.TestResult | None = None) -> unittest.TestResult | None:
        """Keeps the files and logs of a test that fails."""
        result = result or self.defaultTestResult()
        self.home = Path(tempfile.mkdtemp(prefix="thalweg-backup."))
        self.to = self.home / "backup"
        failed_before = len(result.failures + result.errors)
        super().run(result)
        if len(result.failures + result.errors) == failed_before:
            shutil.rmtree(self.home)
        else:
            print(f"files and logs are in {self.home}", flush=True)
        return result

    def server(self, *dirs: str, settings: dict[str, object] | None = None) -> Server:
        """A broker on these log directories, not yet started. `directory` is their list."""
        paths = ",".join(str(self.home / name) for name in dirs)
        server = Server(paths, self.home / f"{Path(dirs[0]).name}.log", SETTINGS | (settings or {}))
        self.addCleanup(server.discard)
        return server

    def started(self, *dirs: str, settings: dict[str, object] | None = None) -> Server:
        server = self.server(*dirs, settings=settings)
        server.start()
        return server

    def tool(self, *arguments: object, refusal: str | None = None, status: int = 1) -> str:
        """Runs `thalweg`, which must succeed, or exit with `status` and have `refusal` in its output."""
        done = subprocess.run([program("thalweg"), *map(str, arguments)], capture_output=True, text=True, timeout=2 * TIMEOUT_S)
        output = done.stdout + done.stderr
        self.assertEqual(done.returncode, 0 if refusal is None else status, output)
        self.assertIn(refusal or "", output)
        return output

    def backup(self, server: Server, *options: object, refusal: str | None = None, status: int = 1) -> str:
        return self.tool("backup", "--log-dirs", server.directory, "--to", self.to, *options, refusal=refusal, status=status)

    def restore(self, server: Server, *options: object, refusal: str | None = None, status: int = 1) -> str:
        return self.tool("restore", "--log-dirs", server.directory, "--from", self.to, *options, refusal=refusal, status=status)

    def background(self, *arguments: object, first: str = "Copying") -> subprocess.Popen[str]:
        """Starts `thalweg`, and returns once it has printed a line with `first`."""
        command = [program("thalweg"), *map(str, arguments)]
        tool = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.enterContext(tool)
        self.addCleanup(tool.kill)
        assert tool.stdout is not None
        self.assertIn(first, tool.stdout.readline())
        return tool

    def assert_refuses_to_start(self, server: Server, event: str) -> None:
        server.launch()
        assert server.process is not None
        self.assertEqual(server.process.wait(TIMEOUT_S), 1)
        self.assertIn(event, server.log.read_text(encoding="utf-8").splitlines()[-1])


def wait_until(is_true: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not is_true():
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting until {what}")
        time.sleep(0.02)


def create(bootstrap: str, topic: str, partitions: int = 1, config: dict[str, object] | None = None) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap} | QUIET)
    settings = {key: str(value) for key, value in (config or {}).items()}
    admin.create_topics([NewTopic(topic, partitions, 1, config=settings)])[topic].result(TIMEOUT_S)


def delete(bootstrap: str, topic: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap} | QUIET)
    admin.delete_topics([topic])[topic].result(TIMEOUT_S)


def produce(bootstrap: str, topic: str, values: list[bytes], key: bytes | None = None) -> None:
    errors: list[object] = []
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "batch.size": 16384} | QUIET)
    for value in values:
        producer.produce(topic, value, key, partition=0, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT_S) == 0 and not any(errors), errors


def filler(count: int) -> list[bytes]:
    """Values of 1,000 bytes that all differ."""
    return [os.urandom(1000) for _ in range(count)]


def consumer(bootstrap: str, group: str = "reader") -> Consumer:
    return Consumer({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False, "enable.partition.eof": True,
                     "isolation.level": "read_committed", "fetch.wait.max.ms": 10, "check.crcs": True} | QUIET)


def consume(bootstrap: str, topic: str, partitions: int = 1) -> list[list[bytes]]:
    """The committed values of each partition."""
    reader = consumer(bootstrap)
    reader.assign([TopicPartition(topic, index, -2) for index in range(partitions)])
    values: list[list[bytes]] = [[] for _ in range(partitions)]
    ended: set[int] = set()
    while len(ended) < partitions:
        message = reader.poll(TIMEOUT_S)
        assert message is not None, f"no response for {topic}"
        error, index = message.error(), message.partition() or 0
        if error is None:
            values[index].append(message.value() or b"")
        else:
            assert error.code() == KafkaError._PARTITION_EOF, error
            ended.add(index)
    reader.close()
    return values


def commit(bootstrap: str, group: str, topic: str, offset: int) -> None:
    client = consumer(bootstrap, group)
    client.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
    client.close()


def committed(bootstrap: str, group: str, topic: str) -> int | None:
    """Of partition 0. It waits for open transactions that have one."""
    client = consumer(bootstrap, group)
    (found,) = client.committed([TopicPartition(topic, 0)], TIMEOUT_S)
    client.close()
    assert found.error is None, found.error
    return int(found.offset) if found.offset >= 0 else None


def batches(partition: Path) -> Iterator[tuple[int, int, bool]]:
    """The offset after each batch in a partition's directory, its producer id, and whether it is a marker."""
    for segment in sorted(partition.glob("*.log")):
        for header in wire.stored_batches(segment.read_bytes()):
            yield header.base_offset + header.last_delta + 1, header.producer_id, bool(header.attributes & CONTROL)


def contents(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}
