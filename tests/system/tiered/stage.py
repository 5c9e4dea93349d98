"""What a scenario runs on: a directory, a store, and brokers. Everything that it starts ends with the scenario."""

import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from system.harness.broker import ROOT, free_port, program
from system.harness.expectation import DEADLINE_S, expect
from system.harness.node import write_properties
from system.kafka4.single_broker import Settings, Single
from system.kraft.deployment import Deployment, Layout
from system.tiered.deployment import StoreDeployment
from system.tiered.partition import TIERED, Partition, create
from system.tiered.stores import Bucket, Directory, SeaweedFs, Store, Unavailable, list_settings

# Nothing waits for a long interval, and a segment has several chunks.
QUICK: Settings = {"remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 200,
                   "log.initial.task.delay.ms": 200, "log.segment.delete.delay.ms": 0, "rsm.config.chunk.size": 256 << 10,
                   "remote.log.manager.task.retry.backoff.ms": 100, "remote.log.manager.task.retry.backoff.max.ms": 500}
# Kafka drops a download that takes longer than its Fetch, and a cold JVM is slow.
FOR_KAFKA: Settings = {"remote.fetch.max.wait.ms": 10_000}


class Broker(Single):
    """A single broker with a store."""

    def __init__(self, home: Path, kind: str, store: Store, more: Settings) -> None:
        self.store, self.config, self.metrics_address = store, home / "server.properties", f"127.0.0.1:{free_port()}"
        metrics: Settings = {"metrics.listener": self.metrics_address}
        own = FOR_KAFKA | list_settings(3, 1, 1) if kind == "kafka" else metrics
        super().__init__(home, kind, more=store.settings() | QUICK | own | more)
        lines = self.config.read_text(encoding="utf-8").splitlines()
        self.settings: Settings = {key: value for key, _, value in (line.partition("=") for line in lines)}

    def reconfigure(self, changes: Settings) -> None:
        """The next start has the original settings with these changes. None removes a setting."""
        write_properties(self.config, {key: value for key, value in (self.settings | changes).items() if value is not None})

    def create(self, topic: str, settings: Settings = TIERED) -> Partition:
        return create([self.address], topic, settings, [[0]])[0]

    def offloaded(self, topic: str, records: int = 3500) -> Partition:
        """A new tiered topic, of which only the last few hundred records are on the disk."""
        partition = self.create(topic)
        partition.write(records)
        partition.await_offloaded()
        return partition

    def tool(self, *arguments: str, code: int = 0) -> str:
        """The output of a `thalweg` command with this broker's settings, which must exit with `code`."""
        done = subprocess.run([program("thalweg"), *arguments, "--config", str(self.config)], stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=2 * DEADLINE_S, check=False)
        expect(done.returncode == code, f"thalweg {' '.join(arguments)} exited with {done.returncode}, not {code}: {done.stdout}")
        return done.stdout


def oldest_on_disk(folder: Path | None) -> int | None:
    """The base offset of the oldest segment in a partition's directory."""
    return min((int(path.stem) for path in folder.glob("*.log")), default=None) if folder else None


class Stage(ExitStack):
    def __init__(self, home: Path, kind: str, is_full: bool, s3: Callable[[], SeaweedFs]) -> None:
        """`kind` is the broker under test: thalweg, or kafka to try the checks on."""
        super().__init__()
        self.home, self.kind, self.is_full, self.s3, self.began = home, kind, is_full, s3, time.monotonic()
        home.mkdir()

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self.began:6.1f} s  {text}", flush=True)

    def bucket(self, name: str = "") -> Bucket:
        if self.kind == "kafka":
            raise Unavailable("Kafka's plugin is installed without its S3 back end")
        bucket = Bucket(self.s3(), name or self.home.name)
        self.callback(bucket.proxy.close)
        return bucket

    def directory(self) -> Directory:
        return Directory(self.home / "store")

    def store(self) -> Store:
        """S3, if the broker under test can use it."""
        return self.directory() if self.kind == "kafka" else self.bucket()

    def broker(self, store: Store, more: Settings | None = None) -> Broker:
        broker = Broker(self.home / "broker", self.kind, store, more or {})
        self.enter_context(broker.running())
        self.callback(broker.check)
        return broker

    def cluster(self, store: Store, kinds: list[str], more: Settings | None = None, as_printed: bool = False) -> Deployment:
        """Brokers with ids from 1 under a Kafka controller. Each has a replica of `__remote_log_metadata`.

        `as_printed` leaves out the tuning that the manual does not name."""
        tuning = QUICK | list_settings(3, len(kinds), max(len(kinds) - 1, 1))
        if as_printed:
            page = (ROOT / "docs/tiered-storage.md").read_text(encoding="utf-8")
            tuning = {key: value for key, value in tuning.items() if f"`{key}`" in page}
        settings = store.settings() | tuning | (more or {})
        controller: Settings = {"remote.log.storage.system.enable": "true", "auto.leader.rebalance.enable": "false"}
        cluster = Deployment(self.home, Layout(kinds=kinds, controller_settings=controller,
                                               broker_settings=settings | (FOR_KAFKA if "kafka" in kinds else {})))
        self.callback(cluster.discard)
        self.callback(cluster.check)
        cluster.began = self.began
        cluster.start()
        return cluster

    def on_store(self, metadata: str, store: Store, count: int, more: Settings | None = None) -> StoreDeployment:
        """A running etcd or ZooKeeper, and brokers with ids from 1 that have not started."""
        if self.kind == "kafka":
            raise Unavailable("Kafka 4 runs only under KRaft controllers")
        cluster = StoreDeployment(self.home, metadata, count, store.settings() | QUICK | (more or {}))
        self.callback(cluster.discard)
        self.callback(cluster.check)
        cluster.began = self.began
        cluster.store.serve()
        return cluster
