"""A follower serves no Produce and no ShareFetch, and its NOT_LEADER_OR_FOLLOWER names the leader (KIP-951)."""

from contextlib import closing

from system.harness.expectation import expect
from system.harness.schema import Channel, Message, values_of
from system.kafka4.router import ANY, Router, produce_request

NOT_LEADER_OR_FOLLOWER = 6
TOPIC = "hinted"


def requests(topic_id: bytes) -> dict[tuple[str, int], Message]:
    fetch = [{"TopicId": topic_id, "Partitions": [{"CurrentLeaderEpoch": -1, "PartitionMaxBytes": 1000}]}]
    return {
        ("Produce", 12): produce_request(TOPIC, 0, [b"value"]),
        # Only a fetch from a replica needs the leader.
        ("Fetch", 16): {"ReplicaState": {"ReplicaId": 99}, "Topics": fetch},
        ("ShareFetch", 2): {"GroupId": TOPIC, "MemberId": "a", "MaxRecords": 1, "BatchSize": 1,
                            "Topics": [{"TopicId": topic_id, "Partitions": [{}]}]},
    }


def check(addresses: list[str]) -> None:
    with closing(Router(addresses)) as router:
        topic_id = router.create_topic(TOPIC, 1)
        leader = router.address_of(("leader", TOPIC, 0))
    follower = next(address for address in addresses if address != leader)
    with closing(Router([follower])) as router, closing(Channel(follower)) as channel:
        (partition,) = router.insist(ANY, "Metadata", 12, Topics=[{"Name": TOPIC}])["Topics"][0]["Partitions"]
        for (api, version), request in requests(topic_id).items():
            found = channel.call(api, version, **request)
            named = {node["NodeId"]: f"{node['Host']}:{node['Port']}" for node in found["NodeEndpoints"]}
            expect(NOT_LEADER_OR_FOLLOWER in values_of("ErrorCode", found) and named == {partition["LeaderId"]: leader}
                   and list(values_of("CurrentLeader", found)) == [{key: partition[key] for key in ("LeaderId", "LeaderEpoch")}],
                   f"a follower responds to {api} with {found}, while the leader is {leader}")
