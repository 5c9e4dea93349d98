"""The metrics have a group's whole lag, once, although its coordinator has a replica of only one of the topic's partitions."""

import http.client
import time
from collections.abc import Callable
from functools import partial

from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.node import Broker
from system.harness.view import create_topic

TOPIC = "lagging"
GROUP = "lagging"
SERIES = f'thalweg_group_lag_records{{group="{GROUP}",topic="{TOPIC}"}} '
RECORDS, CONSUMED = 10, 3
DEADLINE_S = 60


def check(brokers: list[Broker], controller: Broker) -> str:
    """Returns a line for the log. The topic is deleted again, because it would not survive the faults."""
    create_topic(controller, TOPIC, len(brokers), 1, {"min.insync.replicas": "1"})
    for partition in range(len(brokers)):
        until(f"{TOPIC}-{partition} accepts records", 0, partial(produce, controller, partition))
    until(f"group {GROUP} accepts offsets", 0, partial(commit, controller, len(brokers)))
    with wire.Connection(controller.address) as connection:
        _, address = wire.group_coordinator(connection, GROUP)
    coordinator = next(broker for broker in brokers if broker.address == address)
    expected = [(RECORDS - CONSUMED) * len(brokers)] if coordinator.kind == "thalweg" else []
    until("the metrics have the whole lag", expected, partial(reported, brokers))
    with wire.Connection(controller.address, timeout_s=40) as connection:
        if error := wire.delete_topic(connection, TOPIC):
            raise HarnessError(f"failed to delete {TOPIC}: error {error}")
    until("the metrics have no lag of the deleted topic", [], partial(reported, brokers))
    if not expected:
        return f"the lag metric is not checked: {coordinator.name} coordinates the group"
    return f"{coordinator.name} reports a group's lag on the partitions of all brokers"


def produce(asked: Broker, partition: int) -> int | None:
    """The error code; None while the partition has no leader."""
    with wire.Connection(asked.address) as connection:
        leader = wire.leaders(connection, TOPIC).get(partition)
    if leader is None:
        return None
    with wire.Connection(leader) as connection:
        return int(wire.produce(connection, TOPIC, wire.batch([b"x"] * RECORDS), partition=partition)[0])


def commit(asked: Broker, partitions: int) -> int:
    """The error code."""
    with wire.Connection(asked.address) as connection:
        error, coordinator = wire.group_coordinator(connection, GROUP)
    if error:
        return int(error)
    with wire.Connection(coordinator) as connection:
        return int(wire.commit_offset(connection, GROUP, TOPIC, CONSUMED, range(partitions)))


def reported(brokers: list[Broker]) -> list[int]:
    """The lag from each broker that reports one."""
    lines = [line for broker in brokers if broker.kind == "thalweg" for line in scrape(broker).splitlines()]
    return [int(line.removeprefix(SERIES)) for line in lines if line.startswith(SERIES)]


def scrape(broker: Broker) -> str:
    connection = http.client.HTTPConnection(broker.metrics_address, timeout=10)
    try:
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode()
    finally:
        connection.close()


def until(what: str, expected: object, attempt: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while (found := attempt()) != expected:
        if time.monotonic() > deadline:
            raise HarnessError(f"timed out after {DEADLINE_S} s waiting until {what}: expected {expected}, got {found}")
        time.sleep(0.1)
