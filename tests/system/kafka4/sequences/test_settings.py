"""Group settings: the resource type 32 of the configuration APIs."""

from system.harness.schema import values_of
from system.kafka4.actors import Member, ShareMember
from system.kafka4.script import GROUP_RESOURCE

SET, DELETE, APPEND = range(3)


def alter(s, key, value, operation=SET, group=None, **fields):
    s.ask("IncrementalAlterConfigs", 1, Resources=[{
        "ResourceType": GROUP_RESOURCE, "ResourceName": s.group if group is None else group,
        "Configs": [{"Name": key, "ConfigOperation": operation, "Value": value}]}], **fields)


def show(s, *keys, until=None, **fields):
    s.ask("DescribeConfigs", 4, until=until, Resources=[
        {"ResourceType": GROUP_RESOURCE, "ResourceName": s.group, "ConfigurationKeys": list(keys)}], **fields)


def test_defaults(s):
    """Streams groups are not supported, and their keys are not compared."""
    found = s.call("DescribeConfigs", 4, IncludeSynonyms=True, Resources=[
        {"ResourceType": GROUP_RESOURCE, "ResourceName": s.group, "ConfigurationKeys": None}])
    for key in sorted(item["Name"] for item in found["Results"][0]["Configs"] if not item["Name"].startswith("streams.")):
        show(s, key, IncludeSynonyms=True)
    s.ask("DescribeConfigs", 4, Resources=[{"ResourceType": GROUP_RESOURCE, "ResourceName": "", "ConfigurationKeys": None}])


def test_set_and_delete(s):
    key = "consumer.heartbeat.interval.ms"
    alter(s, key, "900", ValidateOnly=True)
    show(s, key)
    alter(s, key, "700")
    show(s, key, until=lambda found: "700" in values_of("Value", found), IncludeSynonyms=True)
    resources = s.call("ListConfigResources", 1, ResourceTypes=[GROUP_RESOURCE])["ConfigResources"]
    s.observe("ListConfigResources has the group", {"ResourceName": s.group, "ResourceType": GROUP_RESOURCE} in resources)
    alter(s, key, None, DELETE)
    show(s, key, until=lambda found: "700" not in values_of("Value", found))


def test_members_follow_the_settings(s):
    for kind, member in (("consumer", Member(s, "a")), ("share", ShareMember(s, "a"))):
        s.group = s.name(kind)
        s.configure({f"{kind}.heartbeat.interval.ms": 700})
        member.join(s.name("absent"))
        s.configure({f"{kind}.heartbeat.interval.ms": 900})
        member.beat()


def test_alter_configs_replaces_all(s):
    s.configure({"share.isolation.level": "read_committed"})
    s.ask("AlterConfigs", 2, Resources=[{"ResourceType": GROUP_RESOURCE, "ResourceName": s.group,
                                         "Configs": [{"Name": "share.auto.offset.reset", "Value": "earliest"}]}])
    show(s, "share.isolation.level", "share.auto.offset.reset", until=lambda found: "earliest" in values_of("Value", found))


def test_invalid_values(s):
    for key, values in {
        "consumer.session.timeout.ms": ("999", "120001", "0", "soon", None), "consumer.heartbeat.interval.ms": ("99", "15001"),
        "consumer.assignment.interval.ms": ("-1", "120001"), "share.session.timeout.ms": ("999", "120001"),
        "share.heartbeat.interval.ms": ("99", "15001"), "share.record.lock.duration.ms": ("999", "120001"),
        "share.delivery.count.limit": ("1", "11"), "share.partition.max.record.locks": ("99", "4001"),
        "share.auto.offset.reset": ("none", "EARLIEST", "by_duration", "by_duration:1h", "by_duration:-PT1H", "by_duration:P1D"),
        "share.isolation.level": ("READ_COMMITTED", "serializable"), "share.renew.acknowledge.enable": ("yes",),
        "errors.deadletterqueue.topic.name": ("__consumer_offsets", "letters", "dlq.a b"), "no.such.key": ("1",),
    }.items():
        for value in values:
            alter(s, key, value)
    alter(s, "share.isolation.level", "read_committed", group="")
    alter(s, "share.isolation.level", "read_committed", APPEND)
    s.configure({"consumer.session.timeout.ms": 2000})
    alter(s, "consumer.heartbeat.interval.ms", "2000")
