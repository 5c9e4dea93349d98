"""Both kinds of groups stay off while a broker of Kafka 3.2.0 could lead the internal topics, since it fails on their records."""

from contextlib import closing
from pathlib import Path

from system.harness.expectation import await_true, expect
from system.harness.node import Broker
from system.kafka4 import leader_hints
from system.kafka4.actors import LONG_MS
from system.kafka4.agent import Agent
from system.kafka4.router import ANY, Router
from system.kafka4.scenarios import Stage, rebalance, work_queue
from system.kafka4.three_brokers import MixedCluster, running_cluster

UNSUPPORTED_VERSION = 35
FEATURES = ("group.version", "share.version")
# What the Java client says of each missing feature.
JAVA_ERRORS = {
    "consumer": "does not support the new CONSUMER group protocol",
    "share": "does not support the share group protocol",
}


def enabled_features(broker: Broker) -> list[str]:
    with closing(Router([broker.address])) as router:
        found = router.insist(ANY, "ApiVersions", 4, ClientSoftwareName="test", ClientSoftwareVersion="1")
    return sorted(item["Name"] for item in found["FinalizedFeatures"] if item["Name"] in FEATURES and item["MaxVersionLevel"])


def expect_off(cluster: MixedCluster, when: str) -> None:
    joins = {"ConsumerGroupHeartbeat": {"RebalanceTimeoutMs": LONG_MS, "TopicPartitions": []}, "ShareGroupHeartbeat": {}}
    for broker in cluster.brokers:
        if broker.runs and broker.kind == "thalweg":
            expect(not enabled_features(broker), f"{broker.name} announces {enabled_features(broker)} {when}")
            with closing(Router([broker.address])) as router:
                for api, fields in joins.items():
                    found = router.call(ANY, api, 1, GroupId="g", MemberId="a", SubscribedTopicNames=["t"], **fields)
                    expect(found and found["ErrorCode"] == UNSUPPORTED_VERSION, f"{broker.name} answers {api} {when}: {found}")


def expect_java_errors(java: Agent, addresses: list[str]) -> None:
    stage = Stage(java, addresses, "refused")
    stage.allows_errors = True
    for role in JAVA_ERRORS:
        stage.start(role, role, "t", f"refused-{role}")
    stage.wait("the Java clients fail", lambda: len(stage.events("error")) >= len(JAVA_ERRORS))
    for role, _, *words in stage.events("error"):
        expect(JAVA_ERRORS[role] in " ".join(words), f"the Java client in the role {role} fails with: {' '.join(words)}")


def replace_kafka(home: Path, kinds: tuple[str, ...], java: Agent) -> None:
    # A member that leaves while its coordinator returns to the preferred broker would stay for its whole session.
    settings: dict[str, object] = {"auto.leader.rebalance.enable": "false"}
    with running_cluster(home, kinds, settings) as cluster, closing(Router(cluster.addresses)) as router:
        (kafka,) = (broker for broker in cluster.brokers if broker.kind == "kafka")
        others = [broker for broker in cluster.brokers if broker is not kafka]
        router.create_topic("t", 1)
        router.insist(
            ("group", "g"), "OffsetCommit", 8, GroupId="g", Topics=[{"Name": "t", "Partitions": [{"CommittedOffset": 7}]}]
        )
        expect_off(cluster, "while Kafka runs")
        kafka.stop()
        cluster.await_brokers()
        expect_java_errors(java, [broker.address for broker in others])
        expect_off(cluster, "while Kafka is stopped and holds replicas")
        others[0].stop()
        others[0].start()
        cluster.await_brokers()
        expect_off(cluster, "after a restart while Kafka is stopped")
        kafka.become("thalweg")
        kafka.start()
        cluster.await_brokers(in_sync=True)
        await_true(
            "all brokers announce the features", lambda: all(enabled_features(each) == [*FEATURES] for each in cluster.brokers)
        )
        expect(router.committed("g", "t", 1) == [7], "the committed offset has changed")
        for scenario in (rebalance, work_queue):
            scenario(Stage(java, cluster.addresses, f"{home.name}-{scenario.__name__}"))
        leader_hints.check(cluster.addresses)
