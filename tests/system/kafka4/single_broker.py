"""Single brokers of Thalweg and of Kafka 4.4.0 with equal settings. All exit with this process."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, free_port, program
from system.harness.node import KAFKA_VERSION, QUICK_START, Node, format_storage, jars, write_properties

USER, PASSWORD = "al", "al-secret"
Settings = dict[str, object]

# Nothing expires unless a test sets a short timeout for its group, and nothing waits for an interval.
GROUP_SETTINGS: Settings = {
    "group.initial.rebalance.delay.ms": 0,
    "group.min.session.timeout.ms": 1000,
    "group.share.min.record.lock.duration.ms": 1000,
    "group.share.record.lock.duration.ms": 120_000,
    "group.share.max.record.lock.duration.ms": 120_000,
} | {f"group.{kind}.{key}": value for kind in ("consumer", "share") for key, value in {
    "min.session.timeout.ms": 1000, "session.timeout.ms": 120_000, "max.session.timeout.ms": 120_000,
    "min.heartbeat.interval.ms": 100, "heartbeat.interval.ms": 300, "assignment.interval.ms": 0,
    "max.assignment.interval.ms": 120_000}.items()}

SINGLE: Settings = {
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": 4, "offsets.topic.replication.factor": 1,
    "transaction.state.log.num.partitions": 2, "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1,
    "share.coordinator.state.topic.num.partitions": 4, "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
}

# A sequence names the profile that it needs. `secured` also has an authorizer and a SASL listener.
PROFILES: dict[str, Settings] = {
    "plain": {},
    # For one sequence, which leaves the broker unable to create topics.
    "cordoned": {},
    "secured": {"group.consumer.migration.policy": "disabled", "group.consumer.max.size": 2, "group.share.max.size": 2},
    "upgrade": {"group.consumer.migration.policy": "upgrade", "group.consumer.assignors": "range", "group.consumer.max.size": 2,
                "errors.deadletterqueue.auto.create.topics.enable": "true"},
    "downgrade": {"group.consumer.migration.policy": "downgrade", "group.share.max.share.sessions": 2, "group.share.max.size": 2},
}
AUTHORIZERS = {"kafka": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
               "thalweg": "kafka.security.authorizer.AclAuthorizer"}


@dataclass(frozen=True)
class Endpoint:
    address: str
    sasl_address: str = ""


def java() -> list[str]:
    """The command that runs a class with Kafka 4.4.0's jars."""
    return ["java", "-Xmx512m", *QUICK_START, f"-Dlog4j.configuration=file:{ROOT}/tests/system/kafka4/log4j.properties",
            "-cp", f"{jars(KAFKA_VERSION)}/*"]


def run_java(*arguments: object) -> str:
    """Runs a class or a source file to its end, and returns its output."""
    done = subprocess.run([*java(), *map(str, arguments)], capture_output=True, text=True, check=False, timeout=300)
    if done.returncode:
        raise HarnessError(f"{arguments[0]} failed:\n{done.stdout[-2000:]}{done.stderr[-3000:]}")
    return done.stdout


class Single(Node):
    """One broker of the kind `kafka` or `thalweg`, with its data and log in `home`."""

    def __init__(self, home: Path, kind: str, profile: str = "plain", more: Settings | None = None) -> None:
        home.mkdir(parents=True)
        port, self.data = free_port(), home / "data"
        self.endpoint = Endpoint(f"127.0.0.1:{port}", f"127.0.0.1:{free_port()}" if profile == "secured" else "")
        settings = SINGLE | GROUP_SETTINGS | PROFILES[profile] | self.listeners(kind) | {"log.dirs": self.data}
        settings |= kraft(port + 1, settings) if kind == "kafka" else {"broker.id": 0, "num.shards": 2, "metrics.listener": ""}
        config = str(write_properties(home / "server.properties", settings | (more or {})))
        if kind == "kafka":
            format_storage(java(), config, "MkU3OEVBNTcwNTJENDM2Qg")
        command = [*java(), "kafka.Kafka", config] if kind == "kafka" else [program("thalweg-server"), config]
        super().__init__(kind, port, command, home / "broker.log")

    def listeners(self, kind: str) -> Settings:
        plain = f"PLAINTEXT://{self.endpoint.address}"
        if not self.endpoint.sasl_address:
            return {"listeners": plain}
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        return {"listeners": f"{plain},SASL_PLAINTEXT://{self.endpoint.sasl_address}", "sasl.enabled.mechanisms": "PLAIN",
                "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{module} required user_{USER}="{PASSWORD}";',
                "authorizer.class.name": AUTHORIZERS[kind], "super.users": "User:ANONYMOUS"}


def kraft(port: int, settings: Settings) -> Settings:
    return {"process.roles": "broker,controller", "node.id": 0, "controller.quorum.voters": f"0@127.0.0.1:{port}",
            "controller.listener.names": "CONTROLLER", "advertised.listeners": settings["listeners"],
            "listeners": f"{settings['listeners']},CONTROLLER://127.0.0.1:{port}", "broker.session.timeout.ms": 20_000,
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT"}


@contextmanager
def running(home: Path, kind: str, profile: str = "plain", more: Settings | None = None) -> Iterator[Single]:
    """A broker that serves, and that must still run at the end of the block."""
    with Single(home, kind, profile, more).running() as single:
        yield single
        single.check()
