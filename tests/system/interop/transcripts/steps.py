"""What a table does between its command lines: records, commits and group members, by kafka-python, and transactions."""

import re
import subprocess
import threading
import time

from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.structs import OffsetAndMetadata

from system.interop.transcripts import transacting
from system.harness.broker import free_port, program
from system.harness.node import ZooKeeper

DEADLINE_S = 60


class Steps:
    """Runs the steps of one table against one broker, and ends what they left running."""

    def __init__(self, bootstrap, directory):
        self.bootstrap, self.directory = bootstrap, directory
        self.members, self.names, self.ensemble = {}, {}, None
        self.running: dict[str, subprocess.Popen] = {}

    def run(self, verb, arguments):
        getattr(self, verb.replace("-", "_"))(*arguments)

    def file(self, name, *lines):
        """A file in {dir}, one line each."""
        text = "\n".join(self.placed(line) for line in lines)
        (self.directory / name).write_text(text + "\n", encoding="utf-8")

    def placed(self, text):
        return text.replace("{dir}", str(self.directory)).replace("{broker}", self.bootstrap)

    def produce(self, topic, partition, count, first_ms="0"):
        """COUNT records whose timestamps are FIRST_MS, and one second more each; now without it."""
        producer = KafkaProducer(bootstrap_servers=self.bootstrap, acks="all", retries=5)
        for n in range(int(count)):
            when = int(first_ms) + 1000 * n if int(first_ms) else None
            producer.send(topic, value=b"value-%d" % n, partition=int(partition), timestamp_ms=when).get(DEADLINE_S)
        producer.close()

    def commit(self, group, *positions):
        """Commits TOPIC:PARTITION=OFFSET[@LEADER_EPOCH] for a group without members."""
        consumer = KafkaConsumer(bootstrap_servers=self.bootstrap, group_id=group, enable_auto_commit=False)
        parsed = {}
        for position in positions:
            place, _, offset = position.partition("=")
            offset, _, epoch = offset.partition("@")
            topic, _, partition = place.rpartition(":")
            parsed[TopicPartition(topic, int(partition))] = OffsetAndMetadata(int(offset), "", int(epoch or -1))
        consumer.assign(list(parsed))
        consumer.commit(parsed)
        consumer.close(autocommit=False)

    def join(self, group, client, *topics):
        """A member that polls until `leave`; returns once it has its partitions."""
        stop = threading.Event()
        consumer = KafkaConsumer(*topics, bootstrap_servers=self.bootstrap, group_id=group, client_id=client,
                                 enable_auto_commit=False, auto_offset_reset="earliest")
        ready = threading.Event()

        def poll():
            while not stop.is_set():
                # Not short: kafka-python 3.0.12 loses an assignment that comes after poll's time is up.
                consumer.poll(timeout_ms=1_000)
                if consumer.assignment():
                    ready.set()
            consumer.close(autocommit=False)

        thread = threading.Thread(target=poll, daemon=True)
        thread.start()
        self.members[client] = (stop, thread)
        if not ready.wait(DEADLINE_S):
            raise SystemExit(f"{client} has no partitions after {DEADLINE_S} s")

    def leave(self, client):
        stop, thread = self.members.pop(client)
        stop.set()
        thread.join(DEADLINE_S)

    def release(self, _version: str) -> None:
        """Nothing to do here: see table.release."""

    def command(self, words: tuple[str, ...]) -> list[str]:
        """Our tool with these arguments, for this broker."""
        return [str(program("thalweg")), *words, "--bootstrap-server", self.bootstrap]

    def start(self, name: str, *words: str) -> None:
        """Runs one of our tools in the background until `stop`, such as a member of a group that kafka-python cannot join."""
        self.running[name] = subprocess.Popen(self.command(words), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def stop(self, name: str) -> None:
        """Ends it with SIGTERM, after which it must have left its group."""
        process = self.running.pop(name)
        process.terminate()
        if process.wait(DEADLINE_S) != 143:
            raise SystemExit(f"{name} ended with {process.returncode}, not by the signal")

    def until(self, pattern: str, *words: str) -> None:
        """Repeats one of our tools until its output matches a regular expression."""
        command, deadline = self.command(words), time.monotonic() + DEADLINE_S
        while not re.search(pattern, said := subprocess.run(command, capture_output=True, text=True, check=False).stdout):
            if time.monotonic() > deadline:
                raise SystemExit(f"`{' '.join(words)}` does not match {pattern} after {DEADLINE_S} s:\n{said}")
            time.sleep(0.05)

    def transact(self, name, ending, *places):
        """A transaction with a record in each TOPIC:PARTITION; ENDING is commit, abort or open."""
        transacting.transact(self.bootstrap, name, ending, places)

    def hang(self, name, *places):
        """A transaction that no coordinator will end, where the broker lets that happen."""
        transacting.hang(self.bootstrap, name, places)

    def zookeeper(self):
        """An empty ZooKeeper at {zookeeper}, which the broker does not use."""
        self.ensemble = ZooKeeper(self.directory, free_port())
        self.ensemble.start()
        self.ensemble.await_start(self.ensemble.serves)
        self.names["{zookeeper}"] = self.ensemble.address

    def sleep(self, seconds):
        """For what a broker does in its own time and no request tells: use it with a reason in the table."""
        time.sleep(float(seconds))

    def close(self):
        if self.ensemble:
            self.ensemble.discard()
        for process in self.running.values():
            process.kill()
            process.wait()
        for client in list(self.members):
            self.leave(client)
