"""Has a client library consume, transform and produce in transactions, and checks what it committed.

    transform.py BOOTSTRAP CLIENT       CLIENT: java:VERSION, aiokafka, franz, sarama, kafkajs

The program of a client, clients/*transform* or the command `transform` of franz and sarama, is called with BOOTSTRAP and NAME. It
reads the RECORDS records of the topic NAME-in as the group NAME. Each goes to NAME-out, record N to partition N % 2, in a
transaction of its own that also commits the group's offset. Beside every odd one it aborts a transaction with a record "aborted"
and an offset. In the end the program prints the first RECORDS records that a read_committed consumer of the same library
finds in NAME-out.
"""

import subprocess
import sys
import uuid
from pathlib import Path

from system.harness import wire

RECORDS = 10
DEADLINE_S = 60
HERE = Path(__file__).resolve().parent


def installed(words: str) -> list[str]:
    """Words as installed.sh expands them: where each client lies."""
    script = f'. ./installed.sh; printf "%s\\n" {words}'
    return subprocess.run(["bash", "-euc", script], cwd=HERE, check=True, capture_output=True, text=True).stdout.splitlines()


def command(client: str) -> list[str]:
    kind, _, version = client.partition(":")
    return {
        "java": lambda: ["clients/java_program.sh", version, "Transform.java"],
        "aiokafka": lambda: [sys.executable, "clients/aio_transform.py"],
        "kafkajs": lambda: ["env", *installed('"NODE_PATH=$kafkajs_modules"'), "KAFKAJS_NO_PARTITIONER_WARNING=1",
                            "node", "clients/kafkajs_transform.js"],
        "franz": lambda: [*installed('"$franz"'), "transform"],
        "sarama": lambda: [*installed('"$sarama"'), "transform"],
    }[kind]()


def create(connection: wire.Connection, topic: str, partitions: int) -> None:
    if error := wire.create_topic(connection, topic, partitions):
        sys.exit(f"creating {topic}: error {error}")


def transform(connection: wire.Connection, bootstrap: str, client: str, name: str) -> None:
    values = [str(number) for number in range(RECORDS)]
    error, _ = wire.produce(connection, f"{name}-in", wire.batch([value.encode() for value in values]))
    if error:
        sys.exit(f"the input could not be written: error {error}")
    options = ["-b", bootstrap, "-t", name] if client in ("franz", "sarama") else [bootstrap, name]
    done = subprocess.run(command(client) + options, cwd=HERE, stdout=subprocess.PIPE, text=True, timeout=DEADLINE_S, check=False)
    if done.returncode:
        sys.exit(f"{client} exited with code {done.returncode}")
    if (got := sorted(done.stdout.split())) != values:
        sys.exit(f"{client} read the committed records {got}, expected {values}")
    coordinator = wire.turned_to(connection, wire.group_coordinator(connection, name)[1])
    if (answer := wire.committed_offset(coordinator, name, f"{name}-in")) != (0, RECORDS):
        sys.exit(f"the group's committed offset is {answer} (error, offset), not {RECORDS}")


def main(bootstrap: str, client: str) -> None:
    name = f"interop-transform-{uuid.uuid4().hex[:8]}"
    with wire.Connection(bootstrap, timeout_s=DEADLINE_S) as connection:
        create(connection, f"{name}-in", 1)
        create(connection, f"{name}-out", 2)
        try:
            transform(connection, bootstrap, client, name)
        finally:
            for topic in (f"{name}-in", f"{name}-out"):
                wire.delete_topic(connection, topic)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
