"""The rights that the new requests need. The user `al` has only what a sequence grants."""

from system.kafka4.actors import ACCEPT, Member, Session, ShareMember, commit, committed, listed, queue, share_offsets
from system.kafka4.script import GROUP_RESOURCE
from system.kafka4.single_broker import USER

TOPIC, GROUP = 2, 3
OPERATIONS = {"Read": 3, "Delete": 6, "Describe": 8, "DescribeConfigs": 10, "AlterConfigs": 11}
ALLOW = 3


def grant(s, operation, resource_type, name):
    """Kafka applies an ACL after its response, so this waits until the broker lists it."""
    s.note(f"{operation} on {name} is granted")
    s.prepare("CreateAcls", 3, Creations=[{"ResourceType": resource_type, "ResourceName": name, "Principal": f"User:{USER}",
                                           "Host": "*", "Operation": OPERATIONS[operation], "PermissionType": ALLOW}])
    s.prepare("DescribeAcls", 3, lambda found: found["Resources"], ResourceTypeFilter=resource_type, ResourceNameFilter=name,
              PrincipalFilter=None, HostFilter=None, Operation=OPERATIONS[operation], PermissionType=ALLOW)


def test_consumer_group(s):
    t, al = s.topic(), s.connect(as_user=True)
    Member(s, "admin").join(t)
    for right in (None, ("Describe", GROUP, s.group), ("Read", GROUP, s.group), ("Describe", TOPIC, t), ("Read", TOPIC, t)):
        if right:
            grant(s, *right)
        a = Member(s, "a", al).join(t)
        s.ask("ConsumerGroupDescribe", 1, al, GroupIds=[s.group], IncludeAuthorizedOperations=True)
        a.commit(t, {0: 1}, 10)
        listed(s, via=al)


def test_offsets_by_topic_id(s):
    t, al = s.topic(), s.connect(as_user=True)
    commit(s, t, {0: 1})
    for right in (None, ("Describe", GROUP, s.group), ("Describe", TOPIC, t)):
        if right:
            grant(s, *right)
        committed(s, 10, via=al)
        committed(s, 10, via=al, Topics=[{"TopicId": s.ids[t], "PartitionIndexes": [0]}])


def test_regex_resolves_to_topics_that_the_member_may_describe(s):
    visible, _ = s.topic("t1"), s.topic("t2", 2)
    grant(s, "Read", GROUP, s.group)
    grant(s, "Describe", TOPIC, visible)
    Member(s, "a", s.connect(as_user=True)).join(SubscribedTopicRegex=s.name("t.")).await_assignment(1)


def test_share_group(s):
    (t, _), al = queue(s, 2), s.connect(as_user=True)
    for right in (None, ("Read", GROUP, s.group), ("Describe", TOPIC, t), ("Read", TOPIC, t)):
        if right:
            grant(s, *right)
        s.ask("ShareGroupDescribe", 1, al, GroupIds=[s.group], IncludeAuthorizedOperations=True)
        share_offsets(s, via=al)
        s.ask("DescribeShareGroupOffsets", 1, al, Groups=[{"GroupId": s.group, "Topics": [{"TopicName": t, "Partitions": [0]}]}])
        ShareMember(s, "a", al).join(t)
        a = Session(s, "a", t, via=al)
        a.fetch()
        a.acknowledge((0, 1, ACCEPT))


def test_share_group_administration(s):
    (t, m), al = queue(s, 2), s.connect(as_user=True)
    m.leave()
    for right in (None, ("Read", GROUP, s.group), ("Delete", GROUP, s.group), ("Read", TOPIC, t)):
        if right:
            grant(s, *right)
        s.ask("AlterShareGroupOffsets", 0, al, GroupId=s.group,
              Topics=[{"TopicName": t, "Partitions": [{"PartitionIndex": 0, "StartOffset": 1}]}])
        s.ask("DeleteShareGroupOffsets", 0, al, GroupId=s.group, Topics=[{"TopicName": t}])
    s.ask("DeleteGroups", 3, al, GroupsNames=[s.group, s.name("other")])


def test_share_state_needs_cluster_action(s):
    t, al = s.topic(), s.connect(as_user=True)
    for api in ("InitializeShareGroupState", "ReadShareGroupState", "WriteShareGroupState", "DeleteShareGroupState",
                "ReadShareGroupStateSummary"):
        s.ask(api, 0, al, GroupId=s.group, Topics=[{"TopicId": s.ids[t], "Partitions": [{"Partition": 0}]}])
    s.ask("FindCoordinator", 6, al, KeyType=2, CoordinatorKeys=[f"{s.group}:AAAAAAAAAAAAAAAAAAAAAg:0"])


def test_group_settings(s):
    al, key = s.connect(as_user=True), "share.isolation.level"
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": s.group}
    for right in (None, "DescribeConfigs", "AlterConfigs"):
        if right:
            grant(s, right, GROUP, s.group)
        s.ask("DescribeConfigs", 4, al, Resources=[resource | {"ConfigurationKeys": [key]}])
        s.ask("IncrementalAlterConfigs", 1, al, Resources=[resource | {"Configs": [{"Name": key, "Value": "read_committed"}]}])


PROFILES = {function: "secured" for name, function in list(globals().items()) if name.startswith("test_")}
