"""The servers under test: one broker of Thalweg or Kafka, a cluster of three, and the bare io_uring floor."""

import contextlib
import os
import shutil
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path

from bench import brokers, disks
from system.harness import broker, node, view, wire
from system.harness.broker import HarnessError, free_port

SEGMENT_BYTES = 128 << 20
RETENTION_CHECK_S = 0.25
SETTINGS = {
    "log.segment.bytes": str(SEGMENT_BYTES),
    "log.retention.check.interval.ms": str(round(RETENTION_CHECK_S * 1000)),
    "log.segment.delete.delay.ms": "500",
}
# A JVM is suspended while others are measured, and its session must outlast that.
SESSION_MS = "3600000"
TIMEOUTS = ("zookeeper.session.timeout.ms", "replica.lag.time.max.ms", "replica.socket.timeout.ms", "request.timeout.ms")
# As tests/system/interop/kafka sets them for Kafka.
GROUP_SETTINGS = {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "4"}
REQUEST_TIMED_OUT = 7
START_DEADLINE_S = 90
CLOUD_DISK_GB, LARGE_CLOUD_DISK_GB = 4, 10
# The default depends on the machine's memory, and would absorb the whole measurement on a slow disk.
CLOUD_WRITE_BEHIND_BYTES = 256 << 20


def wait_for(condition: Callable[[], object], seconds: float) -> bool:
    """Whether the condition came true in time."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.05)
    return True


def cpu_set(cpus: str) -> set[int]:
    """Parses a list as taskset takes it: 0,2-3."""
    ranges = (part.split("-") for part in cpus.split(","))
    return {cpu for ends in ranges for cpu in range(int(ends[0]), int(ends[-1]) + 1)}


def tls_settings(keys: Path) -> dict[str, str]:
    return {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(keys / "server-both.pem")}


class Server(ABC):
    """Everything that it writes is below `home`."""

    is_jvm = False
    has_topics = True

    def __init__(self, home: Path, cpus: str) -> None:
        self.home, self.cpus = home, cpus
        self.bootstrap = self.tls_bootstrap = ""
        self.pids: list[int] = []
        self.log_dirs: list[Path] = []
        self.logs: list[Path] = []
        self.undo = contextlib.ExitStack()
        home.mkdir()

    @abstractmethod
    def start(self) -> None:
        """Waits until it serves. Registers in `undo` whatever has to be ended."""

    def discard(self) -> None:
        self.undo.close()
        shutil.rmtree(self.home, ignore_errors=True)

    def create_topic(self, topic: str, partitions: int, settings: dict[str, str]) -> None:
        """A creation that has timed out continues, so the caller waits until the topic is served."""
        with wire.Connection(self.bootstrap, 60) as connection:
            if (error := wire.create_topic(connection, topic, partitions, settings)) not in (0, REQUEST_TIMED_OUT):
                raise HarnessError(f"CreateTopics for {topic} failed with error {error}")

    def is_alive(self) -> bool:
        try:
            # A zombie has an empty command line.
            return all(Path(f"/proc/{pid}/cmdline").read_bytes() for pid in self.pids)
        except OSError:
            return False

    def set_suspended(self, suspended: bool) -> None:
        """Only JVMs are suspended: they compile and collect garbage while idle."""
        for pid in self.pids if self.is_jvm else ():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP if suspended else signal.SIGCONT)

    def threads(self) -> list[Path]:
        return [thread for pid in self.pids for thread in Path(f"/proc/{pid}/task").iterdir()]

    def pin(self, cpus: str) -> None:
        """Moves a running JVM. Thalweg places its threads when it starts."""
        for thread in self.threads() if self.is_jvm else ():
            with contextlib.suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread.name), cpu_set(cpus))

    def cpu_seconds(self) -> float:
        """Of all threads, including ended ones and io_uring workers. The clock id is that of clock_getcpuclockid(3)."""
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)

    def disk_read_bytes(self) -> int:
        """What it has read from block devices, with read-ahead and direct I/O. Hits in the page cache do not count."""
        lines = (line for pid in self.pids for line in Path(f"/proc/{pid}/io").read_text(encoding="ascii").splitlines())
        return sum(int(line.split()[1]) for line in lines if line.startswith("read_bytes:"))

    def jit_threads(self) -> list[Path]:
        found = []
        for thread in self.threads() if self.is_jvm else ():
            with contextlib.suppress(OSError):
                found += [thread] if "CompilerThre" in (thread / "comm").read_text() else []
        return found

    def jit_seconds(self) -> float:
        nanoseconds = 0
        for thread in self.jit_threads():
            with contextlib.suppress(OSError):
                nanoseconds += int((thread / "schedstat").read_text().split()[0])
        return nanoseconds / 1e9

    def set_jit_nice(self, nice: int) -> None:
        """A negative value takes effect only for root."""
        for thread in self.jit_threads():
            with contextlib.suppress(PermissionError, ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, int(thread.name), nice)


class Thalweg(Server):
    """One broker with a shard for each of its cores. It serves both durability modes, which are topic settings."""

    def __init__(self, home: Path, cpus: str, driver: str, keys: Path) -> None:
        super().__init__(home, cpus)
        self.settings = {**SETTINGS, **GROUP_SETTINGS, **tls_settings(keys), "io.driver": driver}
        self.log_dirs, self.logs = [home / "data"], [home / "thalweg.log"]

    def start(self) -> None:
        server = broker.Server(self.log_dirs[0], self.logs[0], self.settings, self.cpus)
        self.bootstrap, self.tls_bootstrap = server.bootstrap, f"127.0.0.1:{free_port()}"
        server.settings["listeners"] = f"PLAINTEXT://{self.bootstrap},SSL://{self.tls_bootstrap}"
        self.undo.callback(server.discard)
        server.start()
        self.pids = [server.pid]


class CloudThalweg(Thalweg):
    """On a disk of its own that is limited to 125 MB/s."""

    def start(self) -> None:
        self.log_dirs = [self.undo.enter_context(disks.mounted("cloud", CLOUD_DISK_GB)) / "data"]
        self.settings["write.behind.bytes"] = str(CLOUD_WRITE_BEHIND_BYTES)
        super().start()


class LargeCloudThalweg(Thalweg):
    def start(self) -> None:
        self.log_dirs = [self.undo.enter_context(disks.mounted("cloud", LARGE_CLOUD_DISK_GB)) / "data"]
        super().start()


class ManyFilesThalweg(Thalweg):
    """Leaves its files empty until the run ends: ext4 without a journal creates files slowly after thousands were deleted."""

    def discard(self) -> None:
        self.undo.close()
        for path in self.log_dirs[0].rglob("*"):
            if path.is_file():
                os.truncate(path, 0)
        os.sync()


class Kafka(Server):
    is_jvm = True

    def __init__(self, home: Path, cpus: str, version: str, keys: Path) -> None:
        super().__init__(home, cpus)
        self.kafka, self.keys = brokers.Kafka(home, cpus, version), keys
        self.settings = dict(SETTINGS)
        run = home / "kafka" / f"{version}-{self.kafka.port}"
        self.bootstrap, self.log_dirs, self.logs = self.kafka.bootstrap, [run / "data"], [run / "kafka.log"]

    def start(self) -> None:
        settings = {"zookeeper.session.timeout.ms": SESSION_MS} if self.kafka.version.startswith("3.") else self.kraft_settings()
        self.kafka.environment["KAFKA_CONFIG"] = "\n".join(f"{key}={value}" for key, value in (self.settings | settings).items())
        self.undo.callback(self.kafka.stop)
        self.kafka.start()
        self.pids = [self.kafka.pid]

    def kraft_settings(self) -> dict[str, str]:
        self.tls_bootstrap = f"127.0.0.1:{free_port()}"
        listeners = f"PLAINTEXT://{self.bootstrap},SSL://{self.tls_bootstrap}"
        return {
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{self.kafka.port + 1}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
            "broker.session.timeout.ms": SESSION_MS,
            "log.initial.task.delay.ms": "0",
            **tls_settings(self.keys),
        }


class Cluster(Server):
    """Three brokers of Kafka 3.2.0 or of Thalweg, and their ZooKeeper. Without `driver` they are Kafka's."""

    REPLICAS = 3

    def __init__(self, home: Path, cpus: str, driver: str | None) -> None:
        super().__init__(home, cpus)
        self.is_jvm = driver is None
        self.zookeeper = node.ZooKeeper(home, free_port(), more={"maxSessionTimeout": SESSION_MS})
        settings: dict[str, object] = {
            **SETTINGS, "zookeeper.connect": self.zookeeper.address, "zookeeper.connection.timeout.ms": 60_000,
            **({"io.driver": driver, "zookeeper.session.timeout.ms": 30_000} if driver else dict.fromkeys(TIMEOUTS, SESSION_MS)),
        }
        if driver:
            # As docs/performance.md advises for brokers that share their cores.
            settings["num.shards"] = max(len(cpu_set(cpus)) // self.REPLICAS, 1)
        kind, jvm = "thalweg" if driver else "kafka", node.java("1g", node.AS_SHIPPED)
        self.brokers = [node.Broker(home, number + 1, kind, free_port(), settings, jvm) for number in range(self.REPLICAS)]
        self.bootstrap = self.brokers[0].address
        self.log_dirs, self.logs = [one.disks[0] for one in self.brokers], [one.log for one in self.brokers]

    def start(self) -> None:
        self.launch(self.zookeeper)
        self.zookeeper.await_start(self.zookeeper.serves)
        self.pids = [self.launch(one) for one in self.brokers]
        if not wait_for(self.is_formed, START_DEADLINE_S):
            raise HarnessError(f"the brokers have not formed a cluster after {START_DEADLINE_S} s")

    def launch(self, process: node.Node) -> int:
        process.command = ["taskset", "-c", self.cpus, *process.command]
        self.undo.callback(process.discard)
        process.start()
        assert process.process
        return int(process.process.pid)

    def is_formed(self) -> bool:
        for one in self.brokers:
            one.check()
        views = (view.look(one, "none") for one in self.brokers)
        return all(found and len(found.brokers) == self.REPLICAS and found.controller > 0 for found in views)

    def create_topic(self, topic: str, partitions: int, settings: dict[str, str]) -> None:
        found = view.look(self.brokers[0], "none")
        if found is None:
            raise HarnessError(f"{self.brokers[0].name} does not respond")
        controller = self.brokers[found.controller - 1]
        view.create_topic(controller, topic, partitions, self.REPLICAS, {**settings, "min.insync.replicas": "2"})


class Floor(Server):
    """benches/src/bin/floor. With `once` it writes each byte once, as `durability=disk` does with large batches."""

    has_topics = False
    BUILD = "cargo build --release -p thalweg-benches --bin floor"

    def __init__(self, home: Path, cpus: str, once: bool) -> None:
        super().__init__(home, cpus)
        self.once, self.log_dirs, self.logs = once, [home / "data"], [home / "floor.log"]

    @staticmethod
    def program() -> Path:
        target = Path(os.environ.get("CARGO_TARGET_DIR") or broker.ROOT / "target")
        return Path(os.environ.get("THALWEG_FLOOR") or target / "release/floor")

    def start(self) -> None:
        port = free_port()
        command = [self.program(), "--dir", self.log_dirs[0], "--port", port, "--crc", "true", "--segment-bytes", SEGMENT_BYTES]
        process: subprocess.Popen[bytes] = broker.spawn([*map(str, command), *["--once"] * self.once], self.logs[0], self.cpus)
        self.undo.callback(process.wait)
        self.undo.callback(process.kill)
        self.bootstrap, self.pids = f"127.0.0.1:{port}", [process.pid]
        wait_for(lambda: process.poll() is not None or broker.answers(port), START_DEADLINE_S)
        if not broker.answers(port):
            raise HarnessError(f"the floor did not start: {broker.last_line(self.logs[0])}")
