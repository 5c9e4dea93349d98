"""Producers of transactions in any state, also in one that no client library leaves behind."""

import time

from system.harness import wire

DEADLINE_S = 30
DESCRIBE_TRANSACTIONS = 65
COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, CONCURRENT_TRANSACTIONS = 15, 16, 51
PASSING = {wire.COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, CONCURRENT_TRANSACTIONS}
# The longest that a broker allows by default: none ends by itself while a table runs.
TIMEOUT_MS = 900_000
# Of all records: long ago, so that each open transaction has been open for long.
WRITTEN_MS = 1_600_000_000_000
TRANSACTIONAL = 0x10


class Producer:
    """A transactional id, made known to its coordinator."""

    def __init__(self, connection: wire.Connection, name: str) -> None:
        self.connection, self.name = connection, name
        deadline = time.monotonic() + DEADLINE_S
        while wire.find_transaction_coordinator(connection, name) in PASSING and time.monotonic() < deadline:
            time.sleep(0.1)
        error, number, epoch = wire.init_producer(connection, name, TIMEOUT_MS)
        while error in PASSING and time.monotonic() < deadline:
            time.sleep(0.1)
            error, number, epoch = wire.init_producer(connection, name, TIMEOUT_MS)
        if error:
            raise SystemExit(f"{name} got no producer id: error {error}")
        self.producer = (number, epoch)

    def join(self, places: list[tuple[str, int]]) -> None:
        """Takes partitions up into the transaction, which begins with the first."""
        for topic, partition in places:
            errors = wire.add_partitions(self.connection, self.name, self.producer, topic, (partition,))
            if any(errors.values()):
                raise SystemExit(f"{self.name} cannot write to {topic}-{partition}: {errors}")

    def write(self, topic: str, partition: int) -> int:
        """One record, which names its producer; the error code."""
        batch = wire.batch([self.name.encode()], timestamp=WRITTEN_MS, attributes=TRANSACTIONAL, producer=(*self.producer, 0))
        error, _ = wire.produce(self.connection, topic, batch, partition=partition, transactional_id=self.name)
        return int(error)

    def end(self, commit: bool) -> None:
        """Returns once every partition has its marker."""
        if error := wire.end_transaction(self.connection, self.name, self.producer, commit):
            raise SystemExit(f"{self.name} cannot end its transaction: error {error}")
        deadline = time.monotonic() + DEADLINE_S
        while not (state := self.state()).startswith("Complete"):
            if time.monotonic() > deadline:
                raise SystemExit(f"{self.name} is in state {state} after {DEADLINE_S} s")
            time.sleep(0.05)

    def state(self) -> str:
        """DescribeTransactions v0, in which short lengths are one byte and one too many."""
        name = self.name.encode()
        reader = self.connection.ask(DESCRIBE_TRANSACTIONS, 0, bytes([2, len(name) + 1]) + name + b"\0", flexible=True)
        reader.raw(1 + 4 + 1 + 2)  # no tags, the throttle time, one transaction, its error
        reader.raw(reader.i8() - 1)
        return bytes(reader.raw(reader.i8() - 1)).decode()


def places(words: tuple[str, ...]) -> list[tuple[str, int]]:
    """TOPIC:PARTITION..."""
    split = (word.rpartition(":") for word in words)
    return [(topic, int(partition)) for topic, _, partition in split]


def transact(bootstrap: str, name: str, ending: str, words: tuple[str, ...]) -> None:
    """A record in each place, and the ending: commit, abort, or open to leave it without one."""
    if ending not in ("commit", "abort", "open"):
        raise SystemExit(f"a transaction ends with commit, abort or open, and not with {ending}")
    with wire.Connection(bootstrap) as connection:
        producer = Producer(connection, name)
        producer.join(places(words))
        for topic, partition in places(words):
            if error := producer.write(topic, partition):
                raise SystemExit(f"{name} cannot write to {topic}-{partition}: error {error}")
        if words and ending != "open":
            producer.end(ending == "commit")


def hang(bootstrap: str, name: str, words: tuple[str, ...]) -> None:
    """A record of a transaction that no coordinator knows of. Newer brokers refuse it, and nothing hangs there."""
    with wire.Connection(bootstrap) as connection:
        producer = Producer(connection, name)
        for topic, partition in places(words):
            producer.write(topic, partition)
