"""The load that runs through faults: on each partition an idempotent producer, and a consumer that starts at offset 0 again and
again."""

import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from system.harness.expectation import await_true, expect
from system.tiered.partition import EARLIEST, EARLIEST_LOCAL, LATEST, TIERED, Partition, Sequenced

# Segments roll by time, so that a light load causes many uploads.
ROLLING = TIERED | {"segment.ms": 400}
WRITE_PAUSE_S, READ_PAUSE_S = 0.05, 1.5


class Task(threading.Thread):
    """Unlike an executor's thread, it does not keep a failed test from ending."""

    def __init__(self, work: Callable[[], None]) -> None:
        super().__init__(daemon=True)
        self.work = work
        self.failure: Exception | None = None
        self.start()

    def run(self) -> None:
        try:
            self.work()
        except Exception as error:
            self.failure = error

    def check(self) -> None:
        if self.failure:
            raise self.failure

    def finish(self) -> None:
        self.join()
        self.check()


class Load:
    def __init__(self, partitions: list[Partition]) -> None:
        self.partitions, self.end = partitions, threading.Event()
        self.replays: Counter[str] = Counter()
        self.tasks: list[Task] = []

    def write(self, partition: Partition) -> None:
        producer = Sequenced(partition)
        while not self.end.wait(WRITE_PAUSE_S):
            producer.write()

    def read(self, partition: Partition) -> None:
        while not self.end.wait(READ_PAUSE_S):
            if partition.records:
                partition.verify()
                self.replays[str(partition)] += 1

    def check(self) -> None:
        for task in self.tasks:
            task.check()

    def state(self) -> str:
        return "; ".join(partition.state() for partition in self.partitions)

    def await_writes(self, batches: int = 20) -> None:
        wanted = {partition: len(partition.records) + batches * Sequenced.RECORDS for partition in self.partitions}
        self.await_each("every partition takes records", lambda partition: len(partition.records) >= wanted[partition])

    def await_uploads(self) -> None:
        """Waits until all that the partitions have now is only in the store."""
        ends = {partition: max(partition.offset(LATEST), 1) for partition in self.partitions}
        self.await_each("records leave the disks", lambda partition: partition.offset(EARLIEST_LOCAL) >= ends[partition])

    def await_each(self, what: str, is_met: Callable[[Partition], bool]) -> None:
        def probe() -> bool:
            self.check()
            return all(map(is_met, self.partitions))

        await_true(what, probe, self.state)

    def verify(self) -> str:
        """Every batch was repeated until it was acknowledged, so a partition has these records and no others."""
        for partition in self.partitions:
            expect([record.offset for record in partition.records] == list(range(len(partition.records))),
                   f"the acknowledged offsets of {partition} have gaps or repeats, so a batch is duplicated or lost")
            partition.expect_offset(EARLIEST, 0)
            partition.expect_offset(LATEST, len(partition.records))
            partition.verify()
        count = sum(len(partition.records) for partition in self.partitions)
        return f"{count} records are present once and in order, and were replayed {self.replays.total()} times meanwhile"

    @contextmanager
    def running(self) -> Iterator[None]:
        self.tasks = [Task(partial(work, partition)) for partition in self.partitions for work in (self.write, self.read)]
        try:
            yield
        finally:
            self.end.set()
        for task in self.tasks:
            task.finish()
