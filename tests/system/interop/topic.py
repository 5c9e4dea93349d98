"""Makes, removes or awaits topics, and returns only when the broker serves it or knows it no more.

topic.py create BOOTSTRAP TOPIC PARTITIONS [KEY=VALUE...]
topic.py grow BOOTSTRAP TOPIC PARTITIONS
topic.py delete BOOTSTRAP TOPIC
topic.py await BOOTSTRAP [TOPIC...]     until a broker is listed and each topic has all its leaders, as after a start
topic.py disposable BOOTSTRAP           fails if the broker has records that the suite did not write
"""

import struct
import sys
import time

from system.harness import wire

LEADER_DEADLINE_S = 15
# Kafka opens its port long before it answers, on a busy machine by a minute.
START_DEADLINE_S = 180


def create(bootstrap, topic, partitions, *configs):
    with wire.Connection(bootstrap) as connection:
        error = wire.create_topic(connection, topic, int(partitions), dict(pair.split("=", 1) for pair in configs))
        if error:
            sys.exit(f"creating {topic}: error {error}")
        await_leaders(connection, topic, int(partitions))


def await_leaders(connection, topic, partitions):
    """A broker may answer before its leaders are up; a client without retries would stumble over that."""
    deadline = time.monotonic() + LEADER_DEADLINE_S
    while not is_served(connection, topic, partitions):
        if time.monotonic() > deadline:
            sys.exit(f"{topic} is not served after {LEADER_DEADLINE_S} s")
        time.sleep(0.02)


def is_served(connection: wire.Connection, topic: str, partitions: int) -> bool:
    """Whether every partition has a leader that says so itself."""
    leaders = wire.leaders(connection, topic)
    if len(leaders) < partitions or None in leaders.values():
        return False
    for address in set(leaders.values()):
        with wire.Connection(address) as leader:
            led = [partition for partition, at in leaders.items() if at == address]
            if any(wire.list_offset(leader, topic, wire.LATEST, partition)[0] for partition in led):
                return False
    return True


def await_topics(bootstrap, *topics):
    deadline = time.monotonic() + START_DEADLINE_S
    with wire.Connection(bootstrap, timeout_s=START_DEADLINE_S) as connection:
        while True:
            brokers, known = wire.cluster(connection, topics)
            if brokers and not any(error for error, _ in known.values()):
                break
            if time.monotonic() > deadline:
                sys.exit(f"not served after {START_DEADLINE_S} s: brokers {brokers}, topics (error, partitions) {known}")
            time.sleep(0.1)
        for topic, (_, partitions) in known.items():
            await_leaders(connection, topic, partitions)


def grow(bootstrap: str, topic: str, partitions: str) -> None:
    with wire.Connection(bootstrap) as connection:
        if error := wire.grow_topic(connection, topic, int(partitions)):
            sys.exit(f"growing {topic}: error {error}")
        await_leaders(connection, topic, int(partitions))


def delete(bootstrap, topic):
    with wire.Connection(bootstrap) as connection:
        if error := wire.delete_topic(connection, topic):
            sys.exit(f"deleting {topic}: error {error}")


def all_topics(connection: wire.Connection) -> list[str]:
    """Metadata v1, in which a null list asks for all topics."""
    reader = connection.ask(wire.METADATA, 1, struct.pack(">i", -1))
    reader.array(lambda r: (r.i32(), r.string(), r.i32(), r.string()))
    reader.i32()
    partition = lambda r: (r.i16(), r.i32(), r.i32(), r.array(wire.Reader.i32), r.array(wire.Reader.i32))
    return [name for _, name, *_ in reader.array(lambda r: (r.i16(), r.string(), r.i8(), r.array(partition)))]


def may_have_records(connection: wire.Connection, topic: str) -> bool:
    for partition, address in wire.leaders(connection, topic).items():
        if address is None:
            return True
        with wire.Connection(address) as leader:
            if wire.list_offset(leader, topic, wire.LATEST, partition)[-1] != 0:
                return True
    return False


def require_disposable(bootstrap: str) -> None:
    """The suite changes settings of the whole cluster, among them log.retention.ms, which deletes older records of every topic."""
    with wire.Connection(bootstrap) as connection:
        for topic in all_topics(connection):
            if not topic.startswith(("__", "interop-")) and may_have_records(connection, topic):
                sys.exit(f"The topic {topic} has records, and these tests shorten the retention of the whole cluster at {bootstrap}. "
                         "Run them against a broker without data.")


if __name__ == "__main__":
    commands = {"create": create, "grow": grow, "delete": delete, "await": await_topics, "disposable": require_disposable}
    if len(sys.argv) < 3 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    commands[sys.argv[1]](*sys.argv[2:])
