"""The errors of administrative requests, whose messages Kafka's tools print."""

from system.harness import wire
from system.kafka4.script import GROUP_RESOURCE, TOPIC_RESOURCE

BROKER_RESOURCE = 4
SET, APPEND, SUBTRACT = 0, 2, 3


def negotiate(s, via=None):
    """Like the tools of Kafka 4.4.0. Older clients get the messages of 3.2.0, which interop/administration.py checks."""
    s.call("ApiVersions", 5, via, ClientSoftwareName="test", ClientSoftwareVersion="1")


def create(s, name, partitions=-1, factor=-1, assignments=(), times=1):
    given = [{"PartitionIndex": index, "BrokerIds": brokers} for index, brokers in assignments]
    topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": factor, "Assignments": given}
    s.ask("CreateTopics", 7, timeoutMs=30_000, Topics=[topic] * times)


def test_topic_names(s):
    negotiate(s)
    for name in ("", ".", "..", "a/b", "a" * 250, "__cluster_metadata", s.topic("a.b"), s.name("a_b")):
        create(s, name)
    create(s, s.name("twice"), times=2)
    for name in ("a/b", s.name("none")):
        s.ask("DescribeConfigs", 4, Resources=[{"ResourceType": TOPIC_RESOURCE, "ResourceName": name, "ConfigurationKeys": None}])
        s.ask("DeleteTopics", 6, Topics=[{"Name": name}], TimeoutMs=30_000)


def test_create_topics(s):
    negotiate(s)
    name = s.name("new")
    for partitions, factor in ((0, 0), (0, 3), (-2, 1), (1, -2), (1, 3)):
        create(s, name, partitions, factor)
    for partitions, factor in ((1, 1), (1, -1)):
        create(s, name, partitions, factor, [(0, [0])])
    for brokers in ([], [0, 0], [9, 8, 8], [0, 0, 8], [-1]):
        create(s, name, assignments=[(0, brokers)])
    for second in ((0, [0]), (2, [0]), (1, []), (1, [0, 8])):
        create(s, name, assignments=[(0, [0]), second])


def test_create_partitions(s):
    negotiate(s)
    t = s.topic(partitions=2)

    def grow(name, count, assignments=None, times=1):
        topic = {"Name": name, "Count": count, "Assignments": assignments and [{"BrokerIds": ids} for ids in assignments]}
        s.ask("CreatePartitions", 3, TimeoutMs=30_000, Topics=[topic] * times)

    for count in (-1, 1, 2, 20_000):
        grow(t, count)
    for assignments in ([], [[0], [8]], [[8]], [[]], [[0, 0]]):
        grow(t, 3, assignments)
    grow(s.name("none"), 3)
    grow(t, 3, times=2)


def test_reassignments(s):
    negotiate(s)
    t, none = s.topic(), s.name("none")
    targets = [(t, 0, replicas) for replicas in ([0], [8], [9, 8], [0, 0], [8, 8], [-1], [], None)]
    targets += [(name, index, replicas) for name, index in ((t, 9), (none, 0)) for replicas in ([0], [8], [], None)]
    for name, index, replicas in targets:
        s.ask("AlterPartitionReassignments", 1, TimeoutMs=30_000, AllowReplicationFactorChange=True,
              Topics=[{"Name": name, "Partitions": [{"PartitionIndex": index, "Replicas": replicas}]}])


def test_elections(s):
    negotiate(s)
    t = s.topic()
    for kind in (0, 1):
        for name, index in ((t, 0), (t, 9), (s.name("none"), 0)):
            s.ask("ElectLeaders", 2, ElectionType=kind, TimeoutMs=30_000,
                  TopicPartitions=[{"Topic": name, "Partitions": [index]}])


def test_quotas(s):
    negotiate(s)

    def alter(key, value, *entity):
        parts = [{"EntityType": kind, "EntityName": name} for kind, name in entity]
        s.ask("AlterClientQuotas", 1, ValidateOnly=True, Entries=[{"Entity": parts, "Ops": [{"Key": key, "Value": value}]}])

    user, address = ("user", "u"), ("ip", "127.0.0.9")
    for key, entity in (("producer_byte_rate", user), ("connection_creation_rate", address)):
        for value in (1.0, 1.5, -1.0, 1e30):
            alter(key, value, entity)
        alter("mistyped", 1.0, entity)
    for entity in ((), (address,), (("mistyped", "x"),), (user, address), (("user", ""),)):
        alter("producer_byte_rate", 1.0, *entity)


def test_invalid_settings(s):
    negotiate(s)
    topic, broker, defaults = (TOPIC_RESOURCE, s.topic()), (BROKER_RESOURCE, "0"), (BROKER_RESOURCE, "")

    def alter(resource, key, value, operation=SET):
        edit = {"Name": key, "Value": value, "ConfigOperation": operation}
        s.ask("IncrementalAlterConfigs", 1, ValidateOnly=True,
              Resources=[{"ResourceType": resource[0], "ResourceName": resource[1], "Configs": [edit]}])

    for operation in (SET, APPEND, SUBTRACT):
        alter(topic, "retention.ms", "1d", operation)
    for name in ("a/b", s.name("none")):
        alter((TOPIC_RESOURCE, name), "retention.ms", "1")
    alter(topic, "cleanup.policy", "compacted")
    alter(topic, "mistyped", "1")
    for resource in (topic, broker, (GROUP_RESOURCE, s.group)):
        alter(resource, "mistyped", "1", APPEND)
    for ms in ("0", "60000"):
        alter(defaults, "producer.id.expiration.ms", ms)
    alter(broker, "num.partitions", "3")
    alter(broker, "ssl.keystore.type", "JKS")
    alter(broker, "log.retention.ms", "1", APPEND)
    alter(defaults, "log.retention.ms", "7d")
    alter(defaults, "listeners", "PLAINTEXT://127.0.0.1:0")


def test_newer_topic_keys_are_described_by_default(s):
    negotiate(s)
    resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": s.topic(), "ConfigurationKeys": None}
    new = {"Name": s.name("new"), "NumPartitions": 1, "ReplicationFactor": 1}
    for topic in (s.call("DescribeConfigs", 4, Resources=[resource])["Results"][0],
                  s.call("CreateTopics", 7, validateOnly=True, Topics=[new])["Topics"][0]):
        s.observe("compression", sorted((key["Name"], key["Value"]) for key in topic["Configs"] if "compress" in key["Name"]))


def test_classic_group_outlives_its_last_offset(s):
    negotiate(s)
    t = s.topic()
    s.prepare("OffsetCommit", 9, GroupId=s.group, Topics=[{"Name": t, "Partitions": [{"CommittedOffset": 1}]}])
    s.ask("OffsetDelete", 0, GroupId=s.group, Topics=[{"Name": t, "Partitions": [{"PartitionIndex": 0}]}])
    s.ask("DescribeGroups", 6, Groups=[s.group])
    s.ask("DeleteGroups", 3, GroupsNames=[s.group])


def test_rejected_records(s):
    negotiate(s)
    compacted, small = s.topic(configs={"cleanup.policy": "compact"}), s.topic("small", configs={"max.message.bytes": "70"})
    for name, count in ((compacted, 1), (compacted, 5), (small, 5)):
        data = [{"Name": name, "PartitionData": [{"Index": 0, "Records": wire.batch([b"value"] * count)}]}]
        response = s.call("Produce", 12, Acks=1, TimeoutMs=30_000, TopicData=data)
        s.observe(f"{count} records without a key", response["Responses"][0]["PartitionResponses"])


def test_unauthorized_topic_changes(s):
    t, al = s.topic(), s.connect(as_user=True)
    negotiate(s, al)
    s.ask("CreateTopics", 7, al, Topics=[{"Name": s.name("new"), "NumPartitions": 1, "ReplicationFactor": 1}])
    s.ask("CreatePartitions", 3, al, TimeoutMs=30_000, Topics=[{"Name": t, "Count": 2, "Assignments": None}])
    s.ask("DeleteTopics", 6, al, Topics=[{"Name": t}], TimeoutMs=30_000)


def test_cordoned_broker(s):
    negotiate(s)
    t, edit = s.topic(), {"Name": "cordoned.log.dirs", "Value": "*", "ConfigOperation": SET}
    s.prepare("IncrementalAlterConfigs", 1, Resources=[{"ResourceType": BROKER_RESOURCE, "ResourceName": "0", "Configs": [edit]}])
    # Kafka's controller learns of it in the broker's next heartbeat.
    s.ask("CreateTopics", 7, until=lambda response: response["Topics"][0]["ErrorCode"], validateOnly=True,
          Topics=[{"Name": s.name("new"), "NumPartitions": 1, "ReplicationFactor": 1}])
    create(s, s.name("new"), assignments=[(0, [0])])
    for assignments in (None, [{"BrokerIds": [0]}]):
        s.ask("CreatePartitions", 3, TimeoutMs=30_000, Topics=[{"Name": t, "Count": 2, "Assignments": assignments}])


PROFILES = {test_unauthorized_topic_changes: "secured", test_cordoned_broker: "cordoned"}
