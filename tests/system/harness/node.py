"""Starts and stops brokers of Thalweg and of Kafka, ZooKeeper, and clients. All exit with this process.

`broker.Server` is the shorter way to one Thalweg broker with the sample configuration.
"""

import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Self

from system.harness.broker import ROOT, HarnessError, answers, free_port, last_line, program, spawn
from system.harness.network import LOOPBACK, Place

START_DEADLINE_S = 180
STOP_DEADLINE_S = 60
# The shortest session that ZooKeeper grants is two ticks, the longest twenty.
TICK_MS = 500
# The release whose schemas and responses the tests compare with.
KAFKA_VERSION = "4.4.0"


def installed(words: str) -> list[str]:
    """Words as installed.sh expands them: where clients and jars lie."""
    script = f'. ./installed.sh; printf "%s\\n" {words}'
    done = subprocess.run(["bash", "-euc", script], cwd=ROOT / "tests/system/interop", check=True, capture_output=True, text=True)
    return done.stdout.splitlines()


# Quick to start rather than fast, since several share few cores.
QUICK_START = ("-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")
# As Kafka's own scripts start it.
AS_SHIPPED = ("-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
              "-XX:+ExplicitGCInvokesConcurrent")


@cache
def jars(version: str) -> Path:
    (found,) = installed(f'"$(kafka_jars {version})"')
    if not Path(found).is_dir():
        raise HarnessError(f"the jars of Kafka {version} are missing; run tests/system/install-clients kafka {version}")
    return Path(found)


def java(heap: str, how: tuple[str, ...] = QUICK_START, version: str = "3.2.0") -> list[str]:
    """How a class of Kafka or ZooKeeper is run."""
    return ["java", f"-Xms{heap}", f"-Xmx{heap}", *how, "-Djava.awt.headless=true",
            f"-Dlog4j.configuration=file:{ROOT}/config/log4j.properties", "-cp", f"{jars(version)}/*"]


def format_storage(jvm: Sequence[str], config: Path | str, cluster_id: str, *options: str) -> None:
    """Runs `kafka-storage.sh format` of the release that `jvm` runs."""
    command = [*jvm, "kafka.tools.StorageTool", "format", "-t", cluster_id, "-c", str(config), *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=START_DEADLINE_S)
    if done.returncode:
        raise HarnessError(f"the directories of {config} could not be formatted: {done.stdout[-1000:]}{done.stderr[-1000:]}")


def write_properties(path: Path, settings: dict[str, object]) -> Path:
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()), encoding="utf-8")
    return path


class Node:
    """A process on a port of its own, which may be killed and started again. All its starts log to one file."""

    def __init__(self, name: str, port: int, command: list[str], log: Path, place: Place = LOOPBACK) -> None:
        self.name, self.port, self.command, self.log, self.place = name, port, [*place.inside, *command], log, place
        self.process: subprocess.Popen[bytes] | None = None
        self.is_paused = False
        self.log_start = 0

    @property
    def address(self) -> str:
        return f"{self.place.host}:{self.port}"

    @property
    def runs(self) -> bool:
        return self.process is not None and self.process.poll() is None and not self.is_paused

    def start(self) -> None:
        """Starts it and does not wait."""
        self.log_start = self.log.stat().st_size if self.log.exists() else 0
        self.process = spawn(self.command, self.log)

    def logged(self) -> str:
        """Its log since the last start."""
        return self.log.read_bytes()[self.log_start:].decode(errors="replace")

    def serves(self) -> bool:
        """Whether it responds to ApiVersions on loopback."""
        return bool(answers(self.port))

    def serve(self) -> None:
        """Starts it and waits until it serves."""
        self.start()
        self.await_start(self.serves)

    @contextmanager
    def running(self) -> Iterator[Self]:
        """It serves within the block, and is killed after it."""
        try:
            self.serve()
            yield self
        finally:
            self.discard()

    def await_start(self, serves: Callable[[], bool]) -> None:
        deadline = time.monotonic() + START_DEADLINE_S
        while not serves():
            self.check()
            if time.monotonic() > deadline:
                raise HarnessError(f"{self.name} has not started after {START_DEADLINE_S} s, see {self.log}")
            time.sleep(0.05)

    def check(self) -> None:
        """It must still run, if it was started and not killed."""
        if self.process is not None and self.process.poll() is not None:
            raise HarnessError(f"{self.name} exited unexpectedly with code {self.process.returncode}, see {self.log}")

    def kill(self) -> None:
        """kill -9, as a crash does."""
        self.check()
        self.discard()
        self.process = None

    def pause(self) -> None:
        """SIGSTOP: to the others it looks dead, and it does not know."""
        self.check()
        assert self.process is not None
        self.process.send_signal(signal.SIGSTOP)
        self.is_paused = True

    def resume(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGCONT)
        self.is_paused = False

    def ask_to_stop(self) -> None:
        self.check()
        assert self.process is not None
        self.process.terminate()

    def await_stop(self) -> None:
        assert self.process is not None
        try:
            self.process.wait(STOP_DEADLINE_S)
        except subprocess.TimeoutExpired:
            raise HarnessError(f"{self.name} did not stop within {STOP_DEADLINE_S} s, see {self.log}") from None

    def stop(self) -> None:
        """A clean shutdown, after which it is not expected to run."""
        self.ask_to_stop()
        self.await_clean_stop()

    def await_clean_stop(self) -> None:
        self.await_stop()
        assert self.process is not None
        # A JVM ends with the code of the signal.
        if self.process.returncode not in (0, 128 + signal.SIGTERM):
            raise HarnessError(f"{self.name} stopped with code {self.process.returncode}, see {self.log}")
        self.process = None

    def discard(self) -> None:
        """Ends it in whatever way, if it still runs."""
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait()


class Client(Node):
    """A program that talks to the cluster, and says in the end what came of it."""

    def __init__(self, name: str, command: list[str], log: Path) -> None:
        super().__init__(name, 0, command, log)

    @property
    def said(self) -> str:
        return str(last_line(self.log))

    def check(self) -> None:
        """It may have ended well, but not failed."""
        if self.process is not None and self.process.poll():
            raise HarnessError(f"{self.name} failed: {self.said}")


class ZooKeeper(Node):
    def __init__(self, home: Path, port: int, place: Place = LOOPBACK, tick_ms: int = TICK_MS,
                 more: dict[str, object] | None = None, java_options: Sequence[str] = ()) -> None:
        settings = {"dataDir": home / "zookeeper", "clientPort": port, "clientPortAddress": place.host, "maxClientCnxns": 0,
                    "tickTime": tick_ms, "admin.enableServer": "false"}
        config = write_properties(home / "zookeeper.properties", settings | (more or {}))
        command = [*java("128m", (*QUICK_START, *java_options)), "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(config)]
        super().__init__("ZooKeeper", port, command, home / "zookeeper.log", place)

    def serves(self) -> bool:
        """Whether it has sessions to give: it accepts connections before."""
        try:
            with socket.create_connection((self.place.host, self.port), timeout=2) as connection:
                connection.sendall(b"srvr")
                return connection.recv(64).startswith(b"Zookeeper version")
        except OSError:
            return False


class Standalone(Node):
    """A Thalweg broker with no other settings than these. `variables` are NAME=VALUE."""

    def __init__(self, home: Path, port: int, settings: dict[str, object], variables: Sequence[str] = ()) -> None:
        config = str(write_properties(home / "server.properties", settings))
        super().__init__("the server", port, ["env", *variables, program("thalweg-server"), config], home / "server.log")

    def serves(self) -> bool:
        """Its listeners may all be secured, so this looks for the line that Kafka also logs."""
        return "started: cluster" in self.logged()


class Broker(Node):
    """A broker with the same settings whichever kind it is, and with so many log directories.

    The kinds are thalweg (the program under test), kafka, and older: the Thalweg server that `older_server` names.
    """

    def __init__(self, home: Path, number: int, kind: str, port: int, settings: dict[str, object],
                 jvm: list[str] | None = None, disks: int = 1, place: Place = LOOPBACK, java_options: Sequence[str] = (),
                 older_server: str | None = None) -> None:
        self.id, self.kind = number, kind
        self.disks = [home / f"data-{number}-{disk}" for disk in range(disks)]
        self.metrics_address = str(settings.get("metrics.listener", f"{place.host}:{free_port()}"))
        # Each in a rack of its own: consumers that name one read from the replica there.
        own = {"node.id" if "process.roles" in settings else "broker.id": number,
               "listeners": f"PLAINTEXT://{place.host}:{port}", "log.dirs": ",".join(map(str, self.disks)),
               "broker.rack": f"rack-{number}", "metrics.listener": self.metrics_address,
               "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}
        self.config = config = str(write_properties(home / f"broker-{number}.properties", {**own, **settings}))
        # Both take them from KAFKA_OPTS, Kafka by its start script.
        self.commands = {
            "thalweg": ["env", f"KAFKA_OPTS={' '.join(java_options)}", program("thalweg-server"), config],
        }
        # Only a broker that runs as Kafka needs its jars.
        self.as_kafka = lambda: [*(jvm or java("384m")), *java_options, "kafka.Kafka", config]
        if older_server:
            self.commands["older"] = ["env", f"KAFKA_OPTS={' '.join(java_options)}", older_server, config]
        super().__init__(f"broker {number} ({kind})", port, self.command_of(kind), home / f"broker-{number}.log", place)

    def command_of(self, kind: str) -> list[str]:
        return self.as_kafka() if kind == "kafka" else self.commands[kind]

    def become(self, kind: str) -> None:
        """The next start is one of this kind, with the same settings and data."""
        self.kind, self.name = kind, f"broker {self.id} ({kind})"
        self.command = [*self.place.inside, *self.command_of(kind)]

    def log_of(self, partition: str) -> Path | None:
        """Where it has a partition, if it has it."""
        return next((disk / partition for disk in self.disks if (disk / partition).exists()), None)
