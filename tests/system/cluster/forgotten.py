"""A deleted topic leaves no files on any broker, whichever broker is the controller."""

import time
from collections.abc import Callable

from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.node import Broker
from system.harness.view import create_topic

TOPIC = "forgotten"
DEADLINE_S = 30


def check(brokers: list[Broker], controller: int) -> None:
    """Twice, since what is left behind is in the way of the next topic of the name."""
    for _ in range(2):
        until("can be created", lambda: is_created(brokers, controller))
        until("has a replica on each broker", lambda: all(broker.log_of(f"{TOPIC}-0") for broker in brokers))
        with wire.Connection(brokers[controller - 1].address, timeout_s=40) as connection:
            if error := wire.delete_topic(connection, TOPIC):
                raise HarnessError(f"failed to delete {TOPIC}: error {error}")
        until("has left all brokers", lambda: not any(broker.log_of(f"{TOPIC}-0") for broker in brokers))


def is_created(brokers: list[Broker], controller: int) -> bool:
    """Kafka refuses that as long as one of the name is being deleted."""
    try:
        create_topic(brokers[controller - 1], TOPIC, 1, len(brokers), {})
    except HarnessError:
        return False
    return True


def until(what: str, met: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not met():
        if time.monotonic() > deadline:
            raise HarnessError(f"timed out after {DEADLINE_S} s waiting until {TOPIC} {what}")
        time.sleep(0.02)
