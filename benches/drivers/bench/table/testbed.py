"""The running servers and their topics. One server is active at a time, and it finishes its disk work before the next."""

import contextlib
import enum
import itertools
import os
import shutil
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

from bench import disks
from system.harness.broker import HarnessError
from system.harness.keys import Keys

from . import servers, topics
from .servers import Server, wait_for
from .targets import DISK, FLOOR, KAFKA_4, KAFKA_SYNC, KAFKAS, OS, SHARDED, SHARDS
from .topics import Layout

DURABILITIES = {OS: {"durability": "os"}, DISK: {"durability": "disk"}, KAFKA_SYNC: {"flush.messages": "1"}}
FREE_BYTES_MIN = 4_000_000_000
DELETES_DEADLINE_S = 5
IDLE_DISK_DEADLINE_S = 0.5
IDLE_DISK_S = 0.1
SLOW_READS_DISK_GB = 6


class Deployment(enum.Enum):
    """What a row runs on."""

    SINGLE = "one broker on the server's cores"
    UNPINNED = "one broker that shares all cores with the client"
    CLUSTER = "three brokers that share all cores with the client"
    CLOUD = "a broker for each column, on a throttled disk"
    LARGE_CLOUD = "a broker with the default settings for each column, on a throttled disk that holds minutes of writes"
    SLOW_READS = "one broker on the server's cores, on a disk whose reads are throttled"
    MANY_FILES = "a broker for each column, with thousands of partitions"


@dataclass
class Subject:
    """A column that is ready to be measured."""

    bed: Testbed
    column: str
    server: Server
    layouts: tuple[Layout, ...]
    topics: list[str]
    # Where the server and the client run.
    server_cpus: str
    load_cpus: str
    rate: float = 0
    round: int = 0

    def on_topic(self, topic: str) -> Subject:
        return replace(self, topics=[topic])

    @contextlib.contextmanager
    def active(self) -> Iterator[None]:
        self.bed.check_space()
        self.server.set_suspended(False)
        try:
            self.server.pin(self.server_cpus)
            yield
            self.settle()
        finally:
            self.server.set_suspended(True)

    def settle(self) -> None:
        """Waits for this server's writeback and deletes, so that the next measurement does not pay for them."""
        self.bed.check_space()
        began = time.monotonic()
        os.sync()
        if self.server.has_topics and self.layouts[0].retention:
            time.sleep(max(0, began + servers.RETENTION_CHECK_S - time.monotonic()))
            wait_for(lambda: not topics.files(self.server, self.topics[0], ".deleted"), DELETES_DEADLINE_S)
            os.sync()
        wait_for(lambda: is_disk_idle(self.server.log_dirs[0]), IDLE_DISK_DEADLINE_S)


def is_disk_idle(directory: Path) -> bool:
    device = directory.stat().st_dev
    statistics = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if not statistics.exists():
        return True
    before = statistics.read_text(encoding="ascii")
    time.sleep(IDLE_DISK_S)
    return statistics.read_text(encoding="ascii") == before


@dataclass
class Testbed:
    work: Path
    server_cpus: str
    load_cpus: str
    driver: str = "uring"
    running: dict[str, Server] = field(default_factory=dict)
    # Rows with the same layout share a topic.
    filled: dict[tuple[Server, str], dict[Layout, str]] = field(default_factory=dict)
    disk_bytes_peak: int = 0
    slow_disk: Path | None = None

    def __post_init__(self) -> None:
        self.numbers = itertools.count(1)
        self.mounts = contextlib.ExitStack()
        self.all_cpus = f"{self.server_cpus},{self.load_cpus}"
        self.free_bytes = shutil.disk_usage(self.work).free
        self.keys = self.work / "keys"
        Keys(self.keys, stores=False)
        self.tls_client = self.work / "tls.properties"
        trust = f"ssl.truststore.type=PEM\nssl.truststore.location={self.keys / 'ca.pem'}\n"
        self.tls_client.write_text(f"security.protocol=SSL\n{trust}", encoding="utf-8")

    def check_space(self) -> None:
        free = shutil.disk_usage(self.work).free
        self.disk_bytes_peak = max(self.disk_bytes_peak, self.free_bytes - free)
        if free < FREE_BYTES_MIN:
            raise HarnessError(f"only {free / 1e9:.1f} GB are left on the disk; free some, or choose another with --data")

    def server(self, column: str, deployment: Deployment, once: bool = False) -> Server:
        """Starts it unless it runs, and leaves a JVM suspended."""
        column = KAFKA_4 if column == KAFKA_SYNC else column
        if column in KAFKAS:
            key = f"{column} cluster" if deployment is Deployment.CLUSTER else column
        else:
            key = f"floor {once}" if column == FLOOR else f"thalweg {deployment.name} {column == SHARDED}"
        if key in self.running and not self.running[key].is_alive():
            self.running.pop(key).discard()
        if key not in self.running:
            made = self.running[key] = self.make(column, deployment, once)
            try:
                made.start()
            except Exception:
                self.keep_logs()
                self.running.pop(key).discard()
                raise
            made.set_suspended(True)
        return self.running[key]

    def make(self, column: str, deployment: Deployment, once: bool) -> Server:
        if deployment is Deployment.SLOW_READS and not self.slow_disk:
            self.slow_disk = self.mounts.enter_context(disks.mounted("cloud", SLOW_READS_DISK_GB, limits_writes=False))
        home = (self.slow_disk or self.work) / f"{column.replace(' ', '-')}-{next(self.numbers)}"
        if deployment is Deployment.CLUSTER:
            return servers.Cluster(home, self.all_cpus, None if column in KAFKAS else self.driver)
        if column in KAFKAS:
            return servers.Kafka(home, self.server_cpus, column.split()[1], self.keys)
        if column == FLOOR:
            return servers.Floor(home, self.server_cpus, once)
        kinds = {Deployment.CLOUD: servers.CloudThalweg, Deployment.LARGE_CLOUD: servers.LargeCloudThalweg,
                 Deployment.MANY_FILES: servers.ManyFilesThalweg}
        cpus = self.all_cpus if deployment is Deployment.UNPINNED or column == SHARDED else self.server_cpus
        made = kinds.get(deployment, servers.Thalweg)(home, cpus, self.driver, self.keys)
        made.settings |= {"num.shards": str(SHARDS)} if column == SHARDED else {}
        return made

    def subject(self, column: str, server: Server, layouts: tuple[Layout, ...], shares_cores: bool) -> Subject:
        """Creates and fills the topics that the column lacks, and deletes its others."""
        cpus = (self.all_cpus, self.all_cpus) if shares_cores or column == SHARDED else (self.server_cpus, self.load_cpus)
        filled = self.filled.setdefault((server, column), {})
        names = [filled.get(layout) or f"bench{next(self.numbers)}" for layout in layouts]
        if not server.has_topics:
            # The floor takes the number of partitions from the topic's name.
            names = [f"{name}.{layout.partitions}" if layout.is_keyed else name
                     for name, layout in zip(names, layouts, strict=True)]
        subject = Subject(self, column, server, layouts, names, *cpus)
        if server.has_topics and set(filled) != set(layouts):
            with subject.active():
                for layout in set(filled) - set(layouts):
                    topics.delete(server, filled.pop(layout))
                for layout, name in zip(layouts, names, strict=True):
                    if layout not in filled:
                        topics.create(server, name, layout, DURABILITIES.get(column, {}))
                        filled[layout] = name
        return subject

    def keep_logs(self) -> None:
        """Copies the logs of the servers to where `logs` finds them after the servers are gone."""
        for server in self.running.values():
            for log in filter(Path.exists, server.logs):
                shutil.copy(log, self.work / f"{server.home.name}-{log.name}")

    def logs(self) -> list[Path]:
        return list(self.work.glob("*.log"))

    def discard_servers(self) -> None:
        while self.running:
            # The JVMs go first, because only they would outlive this process.
            key = max(self.running, key=lambda key: self.running[key].is_jvm)
            try:
                self.running[key].discard()
            except (HarnessError, OSError) as error:
                print(f"bench-kafka: {error}", file=sys.stderr)
            del self.running[key]
        self.filled.clear()
        self.slow_disk = None
        self.mounts.close()
