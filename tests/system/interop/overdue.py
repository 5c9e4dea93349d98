"""A transaction that exceeds its timeout is aborted, and its producer is fenced: overdue.py BOOTSTRAP

Kafka checks for such transactions every ten seconds.
"""

import sys
import time

from system.harness import wire
from system.interop.edges import INVALID_PRODUCER_EPOCH, Topic, Transactional, expect

TIMEOUT_MS = 1000
PATIENCE_S = 45


def main(bootstrap: str) -> None:
    with Topic(bootstrap) as topic, wire.Connection(bootstrap) as connection:
        slow = Transactional(connection, TIMEOUT_MS)
        expect("producer", slow.error, 0)
        expect("a partition", slow.add(topic), (0,))
        expect("a record", slow.produce(topic, 0), (0, 0))
        begun = time.monotonic()
        while wire.list_offset(connection, topic, wire.LATEST)[2] == 1:
            if time.monotonic() > begun + PATIENCE_S:
                sys.exit(f"the transaction is still open after {PATIENCE_S} s")
            time.sleep(0.1)
        if time.monotonic() < begun + TIMEOUT_MS / 1000:
            sys.exit("the transaction was aborted before its timeout")
        expect("another record", slow.produce(topic, 1)[0], INVALID_PRODUCER_EPOCH)
        expect("the end", slow.patiently(lambda: slow.end(commit=True)), INVALID_PRODUCER_EPOCH)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
