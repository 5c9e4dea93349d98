"""Backups under transactional load, while retention and compaction run."""

import shutil
import signal
import threading
from collections import Counter

from confluent_kafka import Producer, TopicPartition

from system.backup import rig
from system.backup.rig import Case
from system.harness.broker import events, free_port
from system.harness.node import Broker, ZooKeeper
from system.harness.registration import register_topics

WRITERS = 4
LEDGERS = 4
SMALL = {"segment.bytes": 16384}


class Writer(threading.Thread):
    """Transaction N writes N to each partition of `ledger`, `table` and `stream`, and commits offset N. Every third aborts."""

    def __init__(self, bootstrap, number):
        super().__init__(daemon=True)
        self.bootstrap, self.id = bootstrap, f"writer-{number}"
        self.committed, self.failure, self.stopping = 0, None, threading.Event()

    def run(self):
        try:
            self.write()
        except Exception as error:
            self.failure = error

    def write(self):
        producer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": self.id, "linger.ms": 0,
                             "transaction.timeout.ms": 900_000, "retry.backoff.ms": 5} | rig.QUIET)
        producer.init_transactions(rig.TIMEOUT_S)
        group = rig.consumer(self.bootstrap, self.id)
        metadata, number = group.consumer_group_metadata(), 0
        group.close()
        for topic in ("ledger", "table", "stream"):
            producer.list_topics(topic, rig.TIMEOUT_S)
        while not self.stopping.is_set():
            number += 1
            value = f"{self.id} {number} ".encode()
            producer.begin_transaction()
            for index in range(LEDGERS):
                producer.produce("ledger", value, partition=index)
            producer.produce("table", value.ljust(1000), self.id, partition=0)
            producer.produce("stream", value.ljust(2000), partition=0)
            producer.send_offsets_to_transaction([TopicPartition("ledger", 0, number)], metadata, rig.TIMEOUT_S)
            producer.flush(rig.TIMEOUT_S)
            if number % 3:
                producer.commit_transaction(rig.TIMEOUT_S)
                self.committed = number
            else:
                producer.abort_transaction(rig.TIMEOUT_S)


class Follower(Writer):
    """Produces to `plain`, and commits the offset after each record at once."""

    def write(self):
        producer = Producer({"bootstrap.servers": self.bootstrap, "linger.ms": 0} | rig.QUIET)
        group = rig.consumer(self.bootstrap, "follower")
        while not self.stopping.is_set():
            producer.produce("plain", b"x", partition=0)
            producer.flush(rig.TIMEOUT_S)
            group.commit(offsets=[TopicPartition("plain", 0, self.committed + 1)], asynchronous=False)
            self.committed += 1
        group.close()


def numbers(values, writer):
    return [int(value.split()[1]) for value in values if value.startswith(f"{writer} ".encode())]


class UnderLoad(Case):
    def test_a_backup_under_load_is_consistent_for_thalweg_and_kafka(self):
        server = self.started("one", "two")
        rig.create(server.bootstrap, "ledger", LEDGERS, SMALL)
        rig.create(server.bootstrap, "table", 1, SMALL | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01})
        rig.create(server.bootstrap, "stream", 1, SMALL | {"retention.bytes": 50_000, "durability": "os"})
        rig.create(server.bootstrap, "plain", 1, {"durability": "memory"})
        clients = [Writer(server.bootstrap, number) for number in range(WRITERS)] + [Follower(server.bootstrap, "plain")]
        for client in clients:
            client.start()
            self.addCleanup(client.stopping.set)

        def cleanups():
            log = server.log.read_text(encoding="utf-8")
            return [len(events(log, code)) for code in ("event=compaction_completed", "event=segments_deleted")]

        rig.wait_until(lambda: all(cleanups()) and all(client.committed for client in clients), "the load runs")
        for _ in range(10):
            self.backup(server)
            self.check_markers()
        # One is killed, and the last is held up until the broker has compacted and deleted what it copies.
        self.acknowledged = {client.id: client.committed for client in clients}
        tool = self.background("backup", "--log-dirs", server.directory, "--to", self.to, "--throttle", "1K")
        tool.kill()
        tool.wait()
        tool = self.background("backup", "--log-dirs", server.directory, "--to", self.to, "--throttle", "100K")
        tool.send_signal(signal.SIGSTOP)
        before = cleanups()
        rig.wait_until(lambda: all(now > then + 1 for now, then in zip(cleanups(), before, strict=True)), "segments are removed")
        tool.send_signal(signal.SIGCONT)
        self.assertEqual(tool.wait(rig.TIMEOUT_S), 0, tool.stdout.read())
        for client in clients:
            client.stopping.set()
            client.join(rig.TIMEOUT_S)
            self.assertIsNone(client.failure)
        server.kill()
        self.check_markers()
        self.tool("verify", self.to)

        restored = self.server("new-1", "new-2", "new-3", settings={"num.shards": 3})
        self.restore(restored)
        restored.start()
        self.check_served(restored.bootstrap)
        restored.stop()
        self.tool("verify", *str(restored.directory).split(","))

        chosen = self.server("chosen")
        self.restore(chosen, "--topic", "ledger,table", "--topic", "plain")
        chosen.start()
        self.check_served(chosen.bootstrap)
        chosen.stop()
        self.tool("verify", chosen.directory)

        shutil.copytree(self.to, self.home / "copy")
        direct = self.started("copy")
        self.fence_writers(direct.bootstrap)
        self.check_served(direct.bootstrap)
        direct.kill()

        kafka = self.kafka()
        self.fence_writers(kafka.address)
        self.check_served(kafka.address)

    def check_markers(self):
        """No coordinator is needed to read the backup: each producer has as many markers in all partitions."""
        markers = [Counter(producer for _, producer, is_marker in rig.batches(self.to / f"ledger-{index}") if is_marker)
                   for index in range(LEDGERS)]
        self.assertEqual(markers, markers[:1] * LEDGERS)

    def fence_writers(self, bootstrap):
        """Aborts the open transactions, as their timeout would."""
        producers = [Producer({"bootstrap.servers": bootstrap, "transactional.id": f"writer-{number}"} | rig.QUIET)
                     for number in range(WRITERS)]
        for producer in producers:
            producer.init_transactions(rig.TIMEOUT_S)

    def check_served(self, bootstrap):
        writers = [f"writer-{number}" for number in range(WRITERS)]
        offsets = {writer: rig.committed(bootstrap, writer, "ledger") for writer in writers}
        expected = {writer: [number for number in range(1, offsets[writer] + 1) if number % 3] for writer in writers}

        def ledgers():
            partitions = rig.consume(bootstrap, "ledger", LEDGERS)
            return [{writer: numbers(values, writer) for writer in writers} for values in partitions]

        # The markers of the open transactions may still be on their way.
        rig.wait_until(lambda: ledgers() == [expected] * LEDGERS, "each partition has exactly the committed transactions")
        (table,), (plain,) = rig.consume(bootstrap, "table"), rig.consume(bootstrap, "plain")
        for writer in writers:
            self.assertGreaterEqual(offsets[writer], self.acknowledged[writer])
            self.assertEqual(numbers(table, writer)[-1], offsets[writer])
            self.assertLessEqual(set(numbers(table, writer)), set(expected[writer]))
        self.assertTrue(self.acknowledged["writer-plain"] <= rig.committed(bootstrap, "follower", "plain") <= len(plain))

    def kafka(self):
        """Kafka 3.2.0 on a copy of the backup."""
        zookeeper = ZooKeeper(self.home, free_port())
        settings = {"zookeeper.connect": zookeeper.address, "offsets.topic.replication.factor": 1,
                    "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1}
        kafka = Broker(self.home, 0, "kafka", free_port(), settings)
        for node in (zookeeper, kafka):
            self.addCleanup(node.discard)
        shutil.copytree(self.to, kafka.disks[0])
        zookeeper.serve()
        register_topics(kafka, zookeeper)
        kafka.serve()
        return kafka
