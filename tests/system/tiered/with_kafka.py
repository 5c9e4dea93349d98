"""Scenarios in which Thalweg and Apache Kafka with Aiven's plugin share a store and `__remote_log_metadata`."""

import json
import subprocess
from pathlib import Path

from system.harness.broker import program
from system.harness.expectation import DEADLINE_S, await_true, expect
from system.harness.view import View
from system.kafka4.single_broker import Settings
from system.kraft import placement
from system.kraft.deployment import Deployment
from system.tiered.partition import EARLIEST, LATEST_TIERED, MONTH_S, TIERED, Partition, Sequenced, create
from system.tiered.stage import Stage, oldest_on_disk
from system.tiered.standalone import TRANSACTIONS
from system.tiered.stores import Store


def transformation(stage: Stage, is_compressed: bool, is_encrypted: bool) -> Settings:
    settings: Settings = {"compression.enabled": str(is_compressed).lower()}
    if is_encrypted:
        private, public = stage.home / "private.pem", stage.home / "public.pem"
        for command in (["genpkey", "-algorithm", "RSA", "-out", private], ["pkey", "-in", private, "-pubout", "-out", public]):
            subprocess.run(["openssl", *map(str, command)], capture_output=True, check=True, timeout=DEADLINE_S)
        settings |= {"encryption.enabled": "true", "encryption.key.pair.id": "first", "encryption.key.pairs": "first",
                     "encryption.key.pairs.first.private.key.file": private, "encryption.key.pairs.first.public.key.file": public,
                     "custom.metadata.fields.include": "REMOTE_SIZE,OBJECT_PREFIX,OBJECT_KEY"}
    return {f"rsm.config.{key}": value for key, value in settings.items()}


def expect_transformed(store: Store, topic: str, is_compressed: bool, is_encrypted: bool) -> None:
    """Both kinds would also read each other's objects if they ignored the settings."""
    for key in store.objects(topic):
        data = store.read(key)
        if key.endswith(".rsm-manifest"):
            manifest = json.loads(data)
            expect((manifest["compression"], "encryption" in manifest) == (is_compressed, is_encrypted), f"{key} is {manifest}")
        elif key.endswith(".log") and not is_compressed:
            expect((f"{topic}-0 record".encode() in data) != is_encrypted, f"{key} is not stored as its manifest says")


def expect_served(events: Partition, payments: Partition) -> None:
    events.verify()
    events.expect_offset(EARLIEST, 0)
    for record in events.records[234::1000]:
        events.expect_offset(record.timestamp_ms, record.offset)
    payments.verify(is_committed=True)


def expect_store_accepted(config: Path) -> None:
    """The first step of the manual."""
    said = subprocess.run([program("thalweg"), "doctor", "--config", str(config)], capture_output=True, text=True,
                          timeout=DEADLINE_S, check=False).stdout
    expect("tiered storage can write" in said and "FAULT" not in said, f"doctor does not accept Kafka's file: {said}")


def replace_in_place(stage: Stage, is_compressed: bool, is_encrypted: bool) -> None:
    store = stage.directory()
    cluster = stage.cluster(store, ["kafka"], transformation(stage, is_compressed, is_encrypted),
                            as_printed=not (is_compressed or is_encrypted))
    (broker,) = cluster.brokers
    events, payments, aged = (create(cluster.addresses, topic, TIERED, [[1]])[0] for topic in ("events", "payments", "aged"))
    early = Sequenced(events)
    early.write(age_s=3600)
    # In a topic of their own, because a producer with such records has expired.
    aged.write(1200, age_s=MONTH_S)
    for successor in [stage.kind, "kafka"] * (2 if stage.is_full else 1):
        events.write(2200)
        payments.transact(*TRANSACTIONS)
        for partition in (events, payments, aged):
            partition.await_offloaded()
        before, objects = broker.name, store.names()
        broker.stop()
        if successor != "kafka":
            expect_store_accepted(stage.home / f"broker-{broker.id}.properties")
        broker.become(successor)
        broker.start()
        cluster.await_in_sync()
        expect_served(events, payments)
        aged.verify()
        early.expect_remembered()
        expect(store.names() == objects, f"{broker.name} has uploaded segments again, or has deleted some")
        stage.say(f"{broker.name} serves what {before} has uploaded, by offset, by time and with read_committed")
    expect_transformed(store, "events", is_compressed, is_encrypted)
    local_start = events.await_offloaded()
    events.delete_before(local_start)
    await_true("Kafka deletes the objects of both kinds", lambda: not store.objects("events"), lambda: store.objects("events"))
    events.verify(local_start)


def replace(stage: Stage) -> None:
    replace_in_place(stage, is_compressed=False, is_encrypted=False)


def replace_transformed(stage: Stage) -> None:
    replace_in_place(stage, is_compressed=True, is_encrypted=True)


def replace_compressed(stage: Stage) -> None:
    replace_in_place(stage, is_compressed=True, is_encrypted=False)


def replace_encrypted(stage: Stage) -> None:
    replace_in_place(stage, is_compressed=False, is_encrypted=True)


def move(cluster: Deployment, partition: Partition, target: int) -> None:
    def has_moved(view: View) -> bool:
        return view.partitions[0].leader == target and view.partitions[0].replicas == {target}

    placement.reassign(cluster, {partition.topic: [[target]]})
    cluster.await_view(f"{partition} is on broker {target}", DEADLINE_S, has_moved, topic=partition.topic)


def hand_over(cluster: Deployment, source_id: int, target_id: int) -> None:
    """The new replica's own segments then need the epochs and producers that it has downloaded."""
    source, target = cluster.brokers[source_id - 1], cluster.brokers[target_id - 1]
    (events,) = create(cluster.addresses, f"from{source_id}", TIERED, [[source_id]])
    early = Sequenced(events)
    early.write(age_s=3600)
    events.transact(*TRANSACTIONS[:3], (700, True))
    local_start = events.await_offloaded()
    # Otherwise the new replica would delete at once whatever it has copied too much.
    events.configure({"local.retention.bytes": -1})
    move(cluster, events, target_id)
    await_true(f"{target.name} has {events} from {local_start} on",
               lambda: oldest_on_disk(target.log_of(str(events))) == local_start,
               lambda: oldest_on_disk(target.log_of(str(events))))
    events.verify(is_committed=True)
    # Kafka 4.4.0 deletes the producer snapshot that it has downloaded.
    if target.kind != "kafka":
        early.expect_remembered()
    events.configure({"local.retention.bytes": 1})
    events.write(2000)
    expect(events.await_offloaded() == events.offset(LATEST_TIERED) + 1, events.state())
    move(cluster, events, source_id)
    events.verify(is_committed=True)
    cluster.say(f"{target.name} started from the uploads of {source.name}, led, uploaded, and handed the partition back")


def followers(stage: Stage) -> None:
    cluster = stage.cluster(stage.directory(), [stage.kind, "kafka"])
    hand_over(cluster, 1, 2)
    hand_over(cluster, 2, 1)
