"""Warms Kafka up, and finds its highest sustained rate."""

import contextlib
from collections.abc import Sequence

from bench.workloads import BATCHES

from . import measure
from .measure import Arguments, Window
from .targets import RATE_REACHED, THROUGHPUT
from .testbed import Subject
from .topics import Layout

Steps = Sequence[tuple[Arguments, float]]

LAYOUT = Layout(6, retention=True)
# Small batches come first: they are the most requests, and Kafka 3.2.0 deletes nothing in its first 30 s.
SINGLE: Steps = (
    (BATCHES["1k"], 22),
    ((*BATCHES["16k"], "--consumers", 3, "--rate", "60MB/s", "--linger", "0ms", "--idempotent"), 14),
    (BATCHES["16k"], 12),
    (BATCHES["64k"], 6),
    (BATCHES["1k"], 6),
)
CLUSTER: Steps = ((("--producers", 6, "--batch-bytes", "1KiB", "--record-size", 900), 25), (measure.REPLICATED, 20))

SUSTAINED_SHARE = 0.98
RATE_STEP = 0.9
PROBES_MAX = 5
PROBE = Window(0.5, 2.5)


def duration_s(steps: Steps) -> float:
    return sum(seconds for _, seconds in steps)


def warm(subjects: Sequence[Subject], steps: Steps, scale: float) -> None:
    """All at the same time, on all cores. A failure shows when the broker is measured, so it is ignored here."""
    with contextlib.ExitStack() as active:
        for subject in subjects:
            active.enter_context(subject.active())
        for arguments, seconds in steps:
            with contextlib.ExitStack() as stack:
                window, load = Window(0, seconds * scale), (*arguments, *measure.SHORT_DRAIN)
                for process, _ in [stack.enter_context(measure.running(subject, window, load)) for subject in subjects]:
                    process.wait(window.seconds + measure.LOAD_TIMEOUT_S)


def sustained_rate(kafkas: Sequence[Subject], maxima: dict[str, float | None], scale: float) -> float:
    """The highest fixed rate in MB/s that the faster Kafka keeps up with, in steps of 10 % down from its rate at full load.

    `maxima` has the rates at full load that are already known, by column."""
    window = Window(PROBE.run_in_s * scale, PROBE.seconds * scale)
    rates = [maxima.get(one.column) or measure.observed(one, window, measure.full_load("16k"))[THROUGHPUT] for one in kafkas]
    fastest = kafkas[rates.index(max(rates))]
    fastest.rate = round(max(rates))
    for _ in range(PROBES_MAX):
        if measure.observed(fastest, window, measure.fixed_rate)[RATE_REACHED] >= SUSTAINED_SHARE:
            break
        fastest.rate = round(fastest.rate * RATE_STEP)
    return fastest.rate
