"""Three brokers under each control plane, with a load that runs through kills, lost disks and outages of the store."""

import shutil

from system.harness import wire
from system.harness.expectation import await_true, expect
from system.kraft import placement
from system.kraft.deployment import Deployment, KraftBroker, RoutedCluster
from system.tiered.faults import SHORT_DEADLINE
from system.tiered.load import ROLLING, Load
from system.tiered.partition import EARLIEST_LOCAL, Sequenced, create
from system.tiered.proxy import DOWN, STALLED, Fault
from system.tiered.stage import Stage, oldest_on_disk
from system.tiered.stores import Store, list_settings

TOPIC = "events"
REPLICAS = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]


def deploy(stage: Stage, metadata: str, store: Store) -> RoutedCluster:
    if metadata == "kraft":
        return stage.cluster(store, ["thalweg"] * 3, SHORT_DEADLINE)
    deployment = stage.on_store(metadata, store, 3, SHORT_DEADLINE | list_settings(3, 3, 2))
    deployment.join(*deployment.brokers)
    return deployment


def create_offsets_topic(cluster: RoutedCluster) -> None:
    """Otherwise the first consumer creates it during the faults. If the controller is killed before it has announced a new
    partition, the other replicas wait for that broker, and do not fail over."""
    for broker in cluster.brokers:
        with wire.Connection(broker.address) as connection:
            await_true(f"{broker.name} knows a group coordinator", lambda: wire.find_coordinator(connection, "unused") == 0)


class Campaign:
    def __init__(self, stage: Stage, metadata: str) -> None:
        self.bucket, self.say = stage.bucket(), stage.say
        self.bucket.proxy.delay_s = 0.03
        self.cluster = deploy(stage, metadata, self.bucket)
        # On etcd its last partitions may follow, but they arrive before those of the next topic.
        create_offsets_topic(self.cluster)
        self.bucket.server.await_warm()
        self.partitions = create(self.cluster.addresses, TOPIC, ROLLING | {"min.insync.replicas": 2}, REPLICAS)
        # Their only batches are soon in the store alone.
        self.early = [Sequenced(partition) for partition in self.partitions]
        for producer in self.early:
            producer.write()
        self.load = Load(self.partitions)
        self.cluster.watchers.append(self.load.check)

    def fail_over(self, victim: KraftBroker) -> None:
        victim.kill()
        self.cluster.await_failover(victim)
        self.load.await_writes()

    def rejoin(self, victim: KraftBroker) -> None:
        victim.start()
        self.cluster.await_return(victim)

    def spread(self) -> None:
        placement.spread(self.cluster, {TOPIC: len(self.partitions)})
        self.load.await_uploads()

    def kill(self, victim: KraftBroker) -> None:
        self.fail_over(victim)
        self.load.await_uploads()
        self.rejoin(victim)
        self.spread()
        self.say(f"{victim.name} was killed; the others went on uploading, and it has caught up from behind their disks")

    def outage(self, victim: KraftBroker, fault: Fault) -> None:
        with self.bucket.proxy.failing(fault):
            await_true("an upload fails", lambda: self.bucket.proxy.harmed["PUT"])
            self.fail_over(victim)
            self.rejoin(victim)
        self.spread()
        self.say(f"{victim.name} was killed and came back while the store {fault}".replace(" is ", " was "))

    def empty_disk(self, victim: KraftBroker) -> None:
        # Otherwise the new replica would delete at once whatever it has copied too much.
        self.partitions[0].configure({"local.retention.bytes": -1})
        self.fail_over(victim)
        shutil.rmtree(victim.disks[0])
        if isinstance(self.cluster, Deployment):
            self.cluster.format(victim, victim.disks[0])
        local_starts = {partition: partition.offset(EARLIEST_LOCAL) for partition in self.partitions}
        self.rejoin(victim)
        placement.lead(self.cluster, {TOPIC: [victim] * len(self.partitions)})
        for partition, local_start in local_starts.items():
            oldest = oldest_on_disk(victim.log_of(str(partition))) or 0
            expect(0 < local_start <= oldest, f"{victim.name} has {partition} from {oldest} on, and its leader had {local_start}")
            partition.verify()
        for producer in self.early:
            producer.expect_remembered()
        self.partitions[0].configure({"local.retention.bytes": 1})
        self.spread()
        self.say(f"{victim.name} got an empty disk and copied only the local part; it serves offset 0 and knows old producers")


def cluster(stage: Stage, metadata: str = "kraft") -> None:
    campaign = Campaign(stage, metadata)
    brokers = campaign.cluster.brokers
    with campaign.load.running():
        campaign.load.await_uploads()
        for number in range(3 if stage.is_full else 1):
            first, second, third = (brokers[(number + step) % len(brokers)] for step in range(3))
            campaign.kill(first)
            campaign.outage(second, STALLED if number % 2 else DOWN)
            campaign.empty_disk(third)
    for broker in brokers:
        placement.lead(campaign.cluster, {TOPIC: [broker] * len(REPLICAS)})
        summary = campaign.load.verify()
    stage.say(f"on each broker as the leader, {summary}")
    campaign.partitions[0].delete_topic()
    campaign.bucket.await_deleted(TOPIC)
    campaign.cluster.stop_brokers()


def cluster_etcd(stage: Stage) -> None:
    cluster(stage, "etcd")


def cluster_zookeeper(stage: Stage) -> None:
    cluster(stage, "zookeeper")
