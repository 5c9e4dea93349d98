"""Conditions that must hold now, or before a deadline."""

import os
import time
from collections.abc import Callable

from system.harness.broker import HarnessError

# Ends a wait for something that never happens.
DEADLINE_S = int(os.environ.get("THALWEG_DEADLINE_S", 60))


def await_true[T](what: str, probe: Callable[[], T | None], state: Callable[[], object] = str) -> T:
    """Returns the first true result of `probe`. After the deadline, the error has what `state` returns."""
    deadline = time.monotonic() + DEADLINE_S
    while not (found := probe()):
        if time.monotonic() > deadline:
            raise HarnessError(f"timed out after {DEADLINE_S} s waiting until {what}: {state()}")
        time.sleep(0.1)
    return found


def expect(holds: object, failure: object) -> None:
    if not holds:
        raise HarnessError(failure)
