"""Moves leaders, and with them coordinators, to chosen brokers."""

from system.harness.expectation import await_true
from system.harness.node import Broker
from system.harness.view import look
from system.kafka4.router import ANY, CONTROLLER, Target
from system.kraft.deployment import Deployment, RoutedCluster

OFFSETS, SHARE_STATE, TRANSACTIONS = "__consumer_offsets", "__share_group_state", "__transaction_state"
TIMEOUT_MS = 30_000


def internal_topics(cluster: Deployment) -> list[str]:
    """Each has one partition in these tests, so that its leader is the only coordinator of its kind."""
    return [OFFSETS, TRANSACTIONS] + [SHARE_STATE] * ("share.version" in cluster.features)


def admin(cluster: RoutedCluster) -> Target:
    """Under KRaft, any broker forwards admin requests."""
    return ANY if isinstance(cluster, Deployment) else CONTROLLER


def reassign(cluster: RoutedCluster, replicas: dict[str, list[list[int]]]) -> None:
    """Requests these replicas for each topic's partitions, and does not wait."""
    with cluster.router() as router:
        router.insist(admin(cluster), "AlterPartitionReassignments", 0, TimeoutMs=TIMEOUT_MS, Topics=[
            {"Name": topic, "Partitions": [{"PartitionIndex": index, "Replicas": order} for index, order in enumerate(each)]}
            for topic, each in replicas.items()])


def lead(cluster: RoutedCluster, leaders: dict[str, list[Broker]]) -> None:
    """Makes these brokers the preferred replicas of each topic's partitions, and elects them."""
    everybody = [broker.id for broker in cluster.brokers]
    orders = {topic: [everybody[broker.id - 1:] + everybody[:broker.id - 1] for broker in brokers]
              for topic, brokers in leaders.items()}

    def misplaced() -> list[str]:
        views = {(broker.name, topic): look(broker, topic) for broker in cluster.present() for topic in leaders}
        return [f"{name} says of {topic}: {found}" for (name, topic), found in views.items()
                if not found or [each.leader for each in found.partitions] != [broker.id for broker in leaders[topic]]]

    def elect() -> bool:
        cluster.check()
        with cluster.router() as router:
            router.call(admin(cluster), "ElectLeaders", 2, TimeoutMs=TIMEOUT_MS, TopicPartitions=[
                {"Topic": topic, "Partitions": list(range(len(brokers)))} for topic, brokers in leaders.items()])
        return not misplaced()

    reassign(cluster, orders)
    await_true("the chosen brokers lead", elect, misplaced)


def coordinate(cluster: Deployment, broker: Broker) -> None:
    """Moves all coordinators to one broker."""
    lead(cluster, {topic: [broker] for topic in internal_topics(cluster)})


def spread(cluster: RoutedCluster, partitions: dict[str, int]) -> None:
    """Has every broker lead its part of each topic."""
    brokers = cluster.brokers
    lead(cluster, {topic: [brokers[index % len(brokers)] for index in range(count)] for topic, count in partitions.items()})
