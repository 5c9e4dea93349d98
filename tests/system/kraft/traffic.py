"""The load that runs through all faults. Each client checks its own guarantees.

    idempotent producer, and a consumer that reads from a follower    cluster/load.py
    classic group, transactions, read_committed with librdkafka       cluster/coordinated.py
    transactions, a group and a share group with the Java client      JavaClients.java
    share group and KIP-848 groups, request by request                kafka4/durability.py
    classic and KIP-848 groups that rebalance all the time            ownership.py
    idle partitions                                                   cluster/idle.py
"""

import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from system.cluster import idle
from system.harness.broker import ROOT, HarnessError
from system.harness.expectation import DEADLINE_S, await_true
from system.harness.node import Client, installed
from system.kafka4 import durability
from system.kafka4.single_broker import java
from system.kraft import placement
from system.kraft.deployment import Deployment
from system.kraft.ownership import Rebalancing

PLAIN, LIBRDKAFKA, JAVA = "replicated", "transactional", "transactional-java"
PARTITIONS, RECORD_BYTES, RECORDS_PER_S, TRANSACTION_PAUSE_S = 3, 1000, 120, 0.1
JAVA_SHARE_GROUP = "java-queue"
# Steps that each client has to make after a change.
STEPS = 3


class Traffic:
    def __init__(self, cluster: Deployment, idle_partitions: int) -> None:
        self.cluster, self.home = cluster, cluster.home
        self.idle = idle.IdleTopic(list(cluster.brokers), idle_partitions, cluster.await_view)
        self.has_consumer_groups, self.has_share_groups = (f"{name}.version" in cluster.features for name in ("group", "share"))
        self.partitions = dict.fromkeys((PLAIN, LIBRDKAFKA, JAVA), PARTITIONS) | {idle.TOPIC: idle_partitions}
        self.rebalancing = Rebalancing(cluster.addresses, idle.TOPIC, idle_partitions, self.has_consumer_groups)
        self.workload: durability.Workload | None = None
        self.clients: list[Client] = []

    def script(self, name: str, command: str, topic: str, *rest: object) -> list[str]:
        (python,) = installed('"$python"')
        if not Path(python).exists():
            raise HarnessError("the Python clients are missing; run tests/system/install-clients python")
        path = ROOT / "tests/system/cluster" / name
        return [python, str(path), command, ",".join(self.cluster.addresses), topic, str(PARTITIONS), *map(str, rest)]

    def commands(self) -> dict[str, list[str]]:
        """By the client's name, in the order in which they end. A topic's ledger has the topic's name."""
        groups = ["consumer" if self.has_consumer_groups else "classic"] + [JAVA_SHARE_GROUP] * self.has_share_groups
        return {
            "producer": self.script("load.py", "produce", PLAIN, self.home / PLAIN, RECORDS_PER_S, RECORD_BYTES, "idempotent"),
            "consumer": self.script("load.py", "follow", PLAIN, self.home / "seen"),
            "group": self.script("coordinated.py", "work", PLAIN),
            "transactions": self.script("coordinated.py", "transact", LIBRDKAFKA, self.home / LIBRDKAFKA, TRANSACTION_PAUSE_S),
            "reader": self.script("coordinated.py", "read", LIBRDKAFKA, self.home / LIBRDKAFKA),
            "java": [*java(), str(Path(__file__).with_name("JavaClients.java")), ",".join(self.cluster.addresses), JAVA,
                     str(PARTITIONS), str(self.home / JAVA), *groups],
            "java-reader": self.script("coordinated.py", "read", JAVA, self.home / JAVA),
        }

    def create_topics(self) -> None:
        for topic in (PLAIN, LIBRDKAFKA, JAVA):
            self.cluster.create_topic(topic, PARTITIONS)
        self.idle.create(self.cluster.brokers[0], {"min.insync.replicas": "2"})
        if self.has_share_groups:
            with self.cluster.router() as router:
                router.configure(JAVA_SHARE_GROUP, {"share.auto.offset.reset": "earliest"})

    @contextmanager
    def running(self) -> Iterator[None]:
        """At the end of the block the clients finish, and report."""
        self.create_topics()
        self.clients = [Client(f"the client {name}", command, self.home / f"{name}.log")
                        for name, command in self.commands().items()]
        with ExitStack() as stack:
            for client in self.clients:
                client.start()
                stack.callback(client.discard)
            self.rebalancing.start()
            stack.callback(self.rebalancing.end.set)
            if self.has_share_groups:
                has_older_kafka = self.cluster.layout.version < "4.4"
                self.workload = stack.enter_context(durability.under_load(self.cluster.addresses, has_older_kafka))
                self.partitions[durability.TOPIC] = durability.PARTITIONS
            self.cluster.watchers.append(self.check)
            self.await_progress()
            self.cluster.say("all clients make progress")
            yield
            self.finish()
        self.cluster.watchers.remove(self.check)
        if self.workload:
            self.cluster.say(f"a share group accepted {len(self.workload.produced)} records, and received none of them again")

    def check(self) -> None:
        for client in self.clients:
            client.check()
        self.rebalancing.check()
        if self.workload:
            self.workload.check_clients()

    def progress(self) -> Counter[str]:
        ledgers = {topic: (self.home / topic).read_bytes() if (self.home / topic).exists() else b"" for topic in self.partitions}
        steps = self.rebalancing.handovers()
        steps.update({f"commits to {topic}": ledgers[topic].count(b"committed") for topic in (LIBRDKAFKA, JAVA)})
        steps.update({f"writes to {PLAIN}-{index}": ledgers[PLAIN].count(b"\n%d " % index) for index in range(PARTITIONS)})
        return steps

    def await_progress(self) -> None:
        before = self.progress()

        def behind() -> list[str]:
            self.cluster.check()
            return [name for name, count in self.progress().items() if count < before[name] + STEPS]

        if self.workload:
            self.workload.await_progress(STEPS)
        await_true("all clients make progress", lambda: not behind(), behind)

    def spread(self) -> None:
        placement.spread(self.cluster, self.partitions)

    def finish(self) -> None:
        for client in self.clients:
            client.ask_to_stop()
            client.await_stop()
            client.check()
            self.cluster.say(client.said)
        self.rebalancing.check()
        counts = " and ".join(f"{count} {name}" for name, count in self.rebalancing.handovers().items())
        self.cluster.say(f"no partition had two owners during {counts}")

    def verify(self) -> list[tuple[int, ...]]:
        """Reads every acknowledged record. Returns the partition and both offsets of each that its client has sent twice."""
        repeated = self.home / "repeated"
        command = self.script("load.py", "verify", PLAIN, self.home / PLAIN, self.home / "seen", RECORD_BYTES, repeated)
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
        if done.returncode:
            raise HarnessError(f"verification of the acknowledged records failed: {done.stderr.strip()}")
        self.cluster.say(done.stdout.strip())
        records = self.idle.check_records()
        self.idle.write()
        self.idle.check_records()
        self.cluster.say(f"{self.partitions[idle.TOPIC]} idle partitions have their {records} records, and accept writes")
        return [tuple(map(int, line.split())) for line in repeated.read_text(encoding="ascii").splitlines()]
