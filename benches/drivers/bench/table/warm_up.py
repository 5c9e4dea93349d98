"""Warms Kafka up, and finds its highest sustained rate."""

import contextlib
from collections.abc import Iterator, Sequence

from bench.workloads import BATCHES

from . import measure, reads
from .measure import Arguments, Measure, Window
from .targets import RATE_HELD, RATE_REACHED, THROUGHPUT
from .testbed import Deployment, Subject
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
CLUSTER: Steps = ((("--producers", 6, "--batch-bytes", "1KiB", "--record-size", 900), 30), (measure.REPLICATED, 25))
# Where only reads are measured, the compiler must not be busy with the code for writes.
BEFORE_READS: Steps = ((BATCHES["1k"], 12),)
STEPS = {Deployment.SINGLE: SINGLE, Deployment.UNPINNED: SINGLE, Deployment.CLUSTER: CLUSTER, Deployment.SLOW_READS: BEFORE_READS}
# The fetch path, on a filled topic. Small fetches come first, because they are the most requests.
FETCHES: Steps = (((*reads.READERS, "--replay", *reads.SMALL_FETCHES), 15), ((*reads.READERS, "--replay"), 7))

# Among a dozen busy threads, the compiler would get too little of a core to finish within minutes.
JIT_NICE = -15
# A row's warm-up ends early, after the first of its steps in which the compiler takes less than this share of the CPU time.
ROW_STEPS = 4
COMPILED_SHARE = 0.05

# The shares of the rate at full load that are probed, in this order.
PROBED_SHARES = (1, 0.9, 0.81, 0.73, 0.66, 0.55, 0.45, 0.33)
PROBE = Window(0.5, 2)


def duration_s(steps: Steps) -> float:
    return sum(seconds for _, seconds in steps)


@contextlib.contextmanager
def compiling(subject: Subject) -> Iterator[None]:
    """The JVM is active on all cores, and its compiler has priority."""
    with subject.active():
        subject.server.pin(subject.bed.all_cpus)
        subject.server.set_jit_nice(JIT_NICE)
        try:
            yield
        finally:
            subject.server.set_jit_nice(0)


def until_compiled(subject: Subject, load: Measure, seconds_max: float) -> None:
    server = subject.server
    with compiling(subject):
        for _ in range(ROW_STEPS):
            cpu, jit = server.cpu_seconds(), server.jit_seconds()
            load(subject, Window(0, max(seconds_max / ROW_STEPS, 0.5)))
            if server.jit_seconds() - jit < COMPILED_SHARE * (server.cpu_seconds() - cpu):
                return


def warm(subjects: Sequence[Subject], steps: Steps, scale: float) -> None:
    """All at the same time. A failure shows when the broker is measured, so it is ignored here."""
    with contextlib.ExitStack() as active:
        for subject in subjects:
            active.enter_context(compiling(subject))
        for arguments, seconds in steps:
            with contextlib.ExitStack() as stack:
                window, load = Window(0, seconds * scale), (*arguments, *measure.SHORT_DRAIN)
                for process, _ in [stack.enter_context(measure.running(subject, window, load)) for subject in subjects]:
                    process.wait(window.seconds + measure.LOAD_TIMEOUT_S)


def sustained_rate(kafkas: Sequence[Subject], maxima: dict[str, float | None], scale: float,
                   full_load: Measure, fixed_rate: Measure) -> tuple[float, bool]:
    """The highest probed rate in MB/s that the faster Kafka holds, and True. If it holds none, the lowest and False.

    `maxima` has the rates at full load that are already known, by column."""
    window = Window(PROBE.run_in_s * scale, PROBE.seconds * scale)
    rates = [maxima.get(one.column) or measure.observed(one, window, full_load)[THROUGHPUT] for one in kafkas]
    fastest = kafkas[rates.index(max(rates))]
    for share in PROBED_SHARES:
        fastest.rate = max(round(max(rates) * share), 1)
        if measure.observed(fastest, window, fixed_rate)[RATE_REACHED] >= RATE_HELD:
            return fastest.rate, True
    return fastest.rate, False
