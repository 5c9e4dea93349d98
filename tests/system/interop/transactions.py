"""Writes overlapping transactions of two producers to a topic of one partition: some are committed, some aborted.

transactions.py BOOTSTRAP TOPIC         (run with the suite's Python: it needs confluent-kafka)
"""

import sys

from confluent_kafka import Producer

ROUNDS = 12


def begin(bootstrap, name):
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name, "linger.ms": 0})
    producer.init_transactions()
    return producer


def main(bootstrap, topic):
    one, other = begin(bootstrap, "one"), begin(bootstrap, "other")
    for turn in range(ROUNDS):
        one.begin_transaction()
        other.begin_transaction()
        for record in range(4):
            for name, producer in (("one", one), ("other", other)):
                producer.produce(topic, f"{name} {turn}-{record} ".encode() * 20, partition=0)
                producer.flush()
        (one.abort_transaction if turn % 3 == 1 else one.commit_transaction)()
        (other.abort_transaction if turn % 4 == 2 else other.commit_transaction)()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
