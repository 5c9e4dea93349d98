"""An unfinished transaction and the states of all, so that two brokers on one directory can be compared.

    unfinished.py leave BOOTSTRAP TOPIC     writes "before", "open" in a transaction that stays open, and "behind"
    unfinished.py end BOOTSTRAP TOPIC       the producer of that transaction restarts, which aborts it
    unfinished.py print BOOTSTRAP           one line for each transactional id: producer id, epoch, state, partitions
"""

import sys
import time
from collections.abc import Callable

from system.harness import wire
from system.interop.administration import Broker
from system.interop.committed import patiently

# The longest that a broker allows by default: it must still be open when the next broker starts.
TIMEOUT_MS = 900_000
TRANSACTIONAL = 0x10


def begin(connection: wire.Connection, name: str) -> tuple[int, int]:
    """Id and epoch of the producer with this transactional id; what it had open is aborted."""
    patiently(f"no coordinator of {name}", lambda: wire.find_transaction_coordinator(connection, name))
    _, producer, epoch = patiently(f"{name} cannot begin", lambda: wire.init_producer(connection, name, TIMEOUT_MS))
    return producer, epoch


def leave(bootstrap: str, topic: str) -> None:
    # Retention would delete what is older.
    now = int(time.time() * 1000)
    with wire.Connection(bootstrap) as connection:
        producer = begin(connection, topic)
        patiently("before", lambda: wire.produce(connection, topic, wire.batch([b"before"], timestamp=now)))
        patiently("add", lambda: wire.add_partitions(connection, topic, producer, topic)[0])
        batch = wire.batch([b"open"], timestamp=now, attributes=TRANSACTIONAL, producer=(*producer, 0))
        patiently("open", lambda: wire.produce(connection, topic, batch, transactional_id=topic))
        patiently("behind", lambda: wire.produce(connection, topic, wire.batch([b"behind"], timestamp=now)))


def end(bootstrap: str, topic: str) -> None:
    with wire.Connection(bootstrap) as connection:
        begin(connection, topic)


def print_states(bootstrap: str) -> None:
    broker = Broker(bootstrap)

    def listed() -> tuple[int, list[str]]:
        answer = broker.ask("ListTransactions", 0, state_filters=[], producer_id_filters=[])
        return answer["error_code"], [one["transactional_id"] for one in answer["transaction_states"]]

    _, names = patiently("the transactions are not listed", listed)
    described = broker.ask("DescribeTransactions", transactional_ids=sorted(names))["transaction_states"]
    for one in described:
        partitions = [f"{topic['topic']}-{partition}" for topic in one["topics"] for partition in sorted(topic["partitions"])]
        print(one["transactional_id"], one["producer_id"], one["producer_epoch"], one["transaction_state"], *sorted(partitions))


if __name__ == "__main__":
    commands: dict[str, Callable[..., None]] = {"leave": leave, "end": end, "print": print_states}
    if len(sys.argv) < 3 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    commands[sys.argv[1]](*sys.argv[2:])
