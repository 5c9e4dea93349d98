"""A broker under measurement, on a store that delays each request."""

import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from system.harness.broker import free_port
from system.harness.expectation import expect
from system.harness.node import AS_SHIPPED, KAFKA_VERSION, java
from system.harness.schema import values_of
from system.kafka4.router import CONTROLLER, Router
from system.kafka4.script import TOPIC_RESOURCE
from system.kafka4.single_broker import Settings, Single
from system.tiered.stores import PACKAGE, Bucket, Directory, SeaweedFs, Store, list_settings

KAFKA, THALWEG, THALWEG_S3 = NAMES = ("kafka", "thalweg", "thalweg-s3")
LATEST, EARLIEST_LOCAL, LATEST_TIERED = -1, -4, -5
CACHE = "rsm.config.fetch.chunk.cache"
BOTH: Settings = {"remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 500,
                  "log.initial.task.delay.ms": 500, "log.segment.delete.delay.ms": 0}
# The plugin's cache and prefetch are off by default. Its two download threads, one for each core, would limit the prefetch.
FOR_KAFKA: Settings = list_settings(3, 1, 1) | {
    f"{CACHE}.class": f"{PACKAGE}.fetch.cache.MemoryChunkCache", f"{CACHE}.size": 256 << 20,
    f"{CACHE}.prefetch.max.size": 32 << 20, f"{CACHE}.thread.pool.size": 16, "remote.fetch.max.wait.ms": 10_000}


@dataclass(frozen=True)
class Setup:
    home: Path
    # The parent directory of the stores.
    stores: Path
    delay_ms: float
    thalweg_settings: Settings


class Subject:
    def __init__(self, name: str, home: Path, broker: Single, store: Store, router: Router, metrics_address: str) -> None:
        self.name, self.home, self.broker, self.store, self.router = name, home, broker, store, router
        self.metrics_address = metrics_address

    @property
    def pid(self) -> int:
        assert self.broker.process
        return self.broker.process.pid

    def create(self, topic: str, settings: Settings) -> None:
        configs = [{"Name": key, "Value": str(value)} for key, value in settings.items()]
        self.router.insist(CONTROLLER, "CreateTopics", 7, timeoutMs=30_000,
                           Topics=[{"Name": topic, "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}])
        self.offset(topic, LATEST)

    def configure(self, topic: str, settings: Settings) -> None:
        configs = [{"Name": key, "Value": str(value)} for key, value in settings.items()]
        self.router.insist(CONTROLLER, "IncrementalAlterConfigs", 1,
                           Resources=[{"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "Configs": configs}])

    def offset(self, topic: str, which: int, field: str = "Offset") -> int:
        found = self.router.insist(("leader", topic, 0), "ListOffsets", 11, ReplicaId=-1, TimeoutMs=30_000,
                                   Topics=[{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Timestamp": which}]}])
        return int(next(values_of(field, found)))

    def await_only_remote(self, topic: str) -> None:
        end = self.offset(topic, LATEST)
        while self.offset(topic, EARLIEST_LOCAL) < end:
            self.broker.check()
            time.sleep(0.05)


def slow_files(home: Path, root: Path, delay_ms: float) -> list[str]:
    """The start of a command whose requests to the directory store `root` are delayed."""
    library = home / "slow_files.so"
    source = Path(__file__).with_name("slow_files.c")
    subprocess.run(["cc", "-std=gnu23", "-O2", "-shared", "-fPIC", "-o", library, source], check=True)
    return ["env", f"LD_PRELOAD={library}", f"SLOW_ROOT={root}/", f"SLOW_US={delay_ms * 1000:.0f}", f"SLOW_COUNT={home}/delayed"]


@contextmanager
def running(name: str, setup: Setup) -> Iterator[Subject]:
    """Its data and its store are removed afterwards, and its logs are not."""
    home, metrics_address = Path(tempfile.mkdtemp(prefix=f"{name}.", dir=setup.home)), f"127.0.0.1:{free_port()}"
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="thalweg-store.", dir=setup.stores))) / "store"
        store: Store
        if name == THALWEG_S3:
            server = SeaweedFs(root)
            server.log = home / "weed.log"
            store, prefix = Bucket(stack.enter_context(server.running()), "bench"), []
            store.proxy.delay_s = setup.delay_ms / 1000
            stack.callback(store.proxy.close)
        else:
            store, prefix = Directory(root), slow_files(home, root, setup.delay_ms)
        own = FOR_KAFKA if name == KAFKA else {"metrics.listener": metrics_address} | setup.thalweg_settings
        broker = Single(home / "broker", name.partition("-")[0], more=store.settings() | BOTH | own)
        if name == KAFKA:
            broker.command = [*java("2g", AS_SHIPPED, KAFKA_VERSION), *broker.command[-2:]]
        broker.command = [*prefix, *broker.command]
        stack.callback(shutil.rmtree, broker.data, ignore_errors=True)
        stack.enter_context(broker.running())
        yield Subject(name, home, broker, store, stack.enter_context(closing(Router([broker.address]))), metrics_address)
        broker.check()
        expect(not prefix or (home / "delayed").stat().st_size, f"no request of {name} was delayed; is it linked statically?")
