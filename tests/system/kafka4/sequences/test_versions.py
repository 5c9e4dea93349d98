"""The API versions that Kafka 4.4.0 has beyond those of the group protocols."""

from system.kafka4.actors import Transaction
from system.kafka4.script import UNKNOWN_ID

# Streams groups and the KRaft quorum, which Thalweg lacks; the APIs between brokers of a ZooKeeper cluster, which Kafka lacks.
NOT_COMPARED = {88, 89, 93, 55, 64, 80, 81, 94, 4, 5, 6, 7, 56, 67}
SOFTWARE = {"ClientSoftwareName": "test", "ClientSoftwareVersion": "1"}


def test_newest_versions(s):
    """Thalweg also serves the old versions that Kafka 4 has removed."""
    found = s.call("ApiVersions", 5, **SOFTWARE)
    newest = sorted((api["ApiKey"], api["MaxVersion"]) for api in found["ApiKeys"] if api["ApiKey"] not in NOT_COMPARED)
    s.observe("newest version of each API", " ".join(f"{key}:{version}" for key, version in newest))
    for kind in ("SupportedFeatures", "FinalizedFeatures"):
        features = [item for item in found[kind] if item["Name"] in ("group.version", "share.version")]
        s.observe(kind, sorted(tuple(item.values()) for item in features))


def test_api_versions_checks_cluster_and_node(s):
    cluster = s.call("Metadata", 12, Topics=[])["ClusterId"]
    for what, named in {"both": (cluster, 0), "another cluster": ("other", 0), "another node": (cluster, 7),
                        "only the cluster": (cluster, -1), "only the node": (None, 0)}.items():
        found = s.connect().call("ApiVersions", 5, ClusterId=named[0], NodeId=named[1], **SOFTWARE)
        s.observe(f"ApiVersions v5 names {what}", f"error {found['ErrorCode']}, lists APIs: {bool(found['ApiKeys'])}")


def test_list_offsets_of_tiered_storage(s):
    t = s.topic()
    s.produce(t, 3)
    for version, timestamp in ((11, -6), (11, -5), (11, -4), (11, -2), (11, -1), (11, -7), (10, -6)):
        s.ask("ListOffsets", version, ReplicaId=-1, TimeoutMs=30_000,
              Topics=[{"Name": t, "Partitions": [{"PartitionIndex": 0, "Timestamp": timestamp}]}])


def test_metadata_by_topic_id(s):
    """The Java client sends an empty name, and others send none."""
    topic_id = s.ids[s.topic()]
    s.renderer.aliases[s.call("Metadata", 12, Topics=[])["ClusterId"]] = "*"
    for topic in ({"TopicId": topic_id}, {"TopicId": topic_id, "Name": None}, {"TopicId": UNKNOWN_ID}):
        s.ask("Metadata", 13, Topics=[topic], AllowAutoTopicCreation=False)


def test_update_features(s):
    for version in (1, 2):
        s.ask("UpdateFeatures", version, FeatureUpdates=[{"Feature": "no.such.version", "MaxVersionLevel": 1}], ValidateOnly=True)


def test_describe_log_dirs(s):
    s.ask("DescribeLogDirs", 5, Topics=[{"Topic": s.topic(), "Partitions": [0]}])


def test_markers_with_a_transaction_version(s):
    t, x = s.topic(), Transaction(s)
    x.produce(t, 1)
    for transaction_version, epoch in ((2, 0), (2, 1), (1, 1), (1, 0)):
        s.ask("WriteTxnMarkers", 2, Markers=[{
            "ProducerId": x.own["ProducerId"], "ProducerEpoch": epoch, "Topics": [{"Name": t, "PartitionIndexes": [0]}],
            "TransactionVersion": transaction_version}])


def test_topic_keys(s):
    configs = {"message.timestamp.before.max.ms": "1000", "message.timestamp.after.max.ms": "1000", "compression.gzip.level": "5",
               "compression.lz4.level": "5", "compression.zstd.level": "5", "max.decompressed.message.bytes": "1000000",
               "errors.deadletterqueue.group.enable": "true"}
    t = s.topic(configs=configs)
    for key in configs:
        s.ask("DescribeConfigs", 4, Resources=[{"ResourceType": 2, "ResourceName": t, "ConfigurationKeys": [key]}])


def test_internal_topic_of_share_groups(s):
    name = "__share_group_state"
    (topic,) = s.call("Metadata", 12, Topics=[{"Name": name}])["Topics"]
    s.observe(name, f"internal: {topic['IsInternal']}, partitions: {len(topic['Partitions'])}")
    keys = ["cleanup.policy", "retention.ms", "segment.bytes", "min.insync.replicas", "compression.type"]
    s.ask("DescribeConfigs", 4, Resources=[{"ResourceType": 2, "ResourceName": name, "ConfigurationKeys": keys}])
