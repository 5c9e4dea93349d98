"""Moves the replicas of a topic between brokers, with Kafka's own kafka-reassign-partitions.sh, or Thalweg's."""

import json
import subprocess
from collections.abc import Callable
from pathlib import Path

from system.harness.broker import HarnessError, program
from system.harness.node import Broker, java

TOOL_DEADLINE_S = 60

Plan = dict[int, list[int]]


def rotated(partitions: int, brokers: list[int], replicas: int) -> Plan:
    """Each partition on some of the brokers, its leader another one than its neighbour's."""
    order = lambda partition: brokers[partition % len(brokers):] + brokers[:partition % len(brokers)]  # noqa: E731
    return {partition: order(partition)[:replicas] for partition in range(partitions)}


class Mover:
    """One plan after the other, which the tool carries out and checks."""

    def __init__(self, brokers: list[Broker], topic: str, home: Path, has_java: bool = True) -> None:
        self.has_java = has_java
        self.brokers, self.topic, self.file = brokers, topic, home / "moves.json"

    def begin(self, plan: Plan, throttle: int | None = None) -> None:
        moves = [{"topic": self.topic, "partition": partition, "replicas": replicas} for partition, replicas in plan.items()]
        self.file.write_text(json.dumps({"version": 1, "partitions": moves}), encoding="utf-8")
        said = self.run("--execute", *(["--throttle", str(throttle)] if throttle else []))
        if "Successfully started partition reassignment" not in said:
            raise HarnessError(f"kafka-reassign-partitions.sh --execute printed: {said}")

    def end(self) -> None:
        """The last plan is carried out; the tool sees that too, and takes its throttles back."""
        said = self.run("--verify")
        if "still in progress" in said or said.count("is complete") < 1 or "Clearing" not in said:
            raise HarnessError(f"kafka-reassign-partitions.sh --verify printed: {said}")

    def run(self, *words: str) -> str:
        bootstrap = ",".join(broker.address for broker in self.brokers if broker.runs)
        tool = ([*java("128m"), "kafka.admin.ReassignPartitionsCommand"] if self.has_java
                else [program("thalweg"), "reassign-partitions"])
        command = [*tool, "--bootstrap-server", bootstrap, "--reassignment-json-file", str(self.file), *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TOOL_DEADLINE_S, check=False)
        return done.stdout + done.stderr


def left_behind(brokers: list[Broker], topic: str, plan: Plan) -> list[str]:
    """Logs on brokers that the partition has left."""
    gone = ((broker, partition) for partition, replicas in plan.items() for broker in brokers if broker.id not in replicas)
    return [f"{broker.name} {topic}-{partition}" for broker, partition in gone if broker.log_of(f"{topic}-{partition}")]


def is_carried_out(plan: Plan) -> Callable[..., bool]:
    """Whether a view has every partition where the plan wants it, in sync and led."""
    return lambda found: len(found.partitions) == len(plan) and all(
        partition.replicas == set(plan[partition.number]) == partition.in_sync and partition.leader in partition.replicas
        for partition in found.partitions)
