"""Share groups at their coordinators: members, assignments, offsets, deletion and the stored state."""

from system.kafka4.actors import (
    ACCEPT,
    REJECT,
    RELEASE,
    Classic,
    Member,
    Session,
    ShareMember,
    commit,
    committed,
    describe,
    listed,
    queue,
    share_offsets,
)
from system.kafka4.rendering import id_text
from system.kafka4.script import UNKNOWN_ID


def describe_share(s, until=None):
    return describe(s, until, "Share")


def alter(s, topic, offsets, **fields):
    partitions = [{"PartitionIndex": index, "StartOffset": offset} for index, offset in offsets.items()]
    s.ask(
        "AlterShareGroupOffsets", 0, **{"GroupId": s.group, "Topics": [{"TopicName": topic, "Partitions": partitions}]} | fields
    )


def delete_offsets(s, *topics, **fields):
    s.ask("DeleteShareGroupOffsets", 0, **{"GroupId": s.group, "Topics": [{"TopicName": topic} for topic in topics]} | fields)


def consume(s, topic, last):
    """Accepts the records up to `last`, and disconnects: only then does Kafka's leader forget the share partition."""
    a = Session(s, "a", topic)
    a.fetch()
    a.close((0, last, ACCEPT))
    a.channel.close()


def test_join_and_leave(s):
    t = s.topic("t", 2)
    a = ShareMember(s, "a").join(t, RackId="r1")
    a.await_assignment(2)
    a.beat()
    a.beat(SubscribedTopicNames=[t])
    describe_share(s)
    s.ask("ShareGroupDescribe", 1, GroupIds=[s.group, s.name("absent"), ""], IncludeAuthorizedOperations=True)
    listed(s)
    listed(s, TypesFilter=["share"], StatesFilter=["Stable"])
    listed(s, TypesFilter=["consumer"])
    a.leave()
    describe_share(s)
    a.beat(MemberEpoch=3)
    s.note("the partitions are initialized, so the next join gets them at once")
    a.join(t)


def test_invalid_heartbeats(s):
    t = s.topic()
    a = ShareMember(s, "a")
    for wrong in (
        {"GroupId": ""},
        {"MemberId": ""},
        {"RackId": ""},
        {"SubscribedTopicNames": None},
        {"SubscribedTopicNames": []},
    ):
        a.join(t, **wrong)
    for epoch in (-2, -1, 1):
        a.beat(MemberEpoch=epoch)
    describe_share(s)
    a.join(t).await_assignment(1)
    for epoch in (4, 1, 2):
        a.beat(MemberEpoch=epoch)
    for epoch in (-1, 3):
        ShareMember(s, "b").beat(MemberEpoch=epoch)
    a.join(t)


def test_simple_assignor(s):
    """Which member gets which partition is not specified, so this compares counts."""
    t, m = queue(s, partitions=3)
    members = [m]

    def counts():
        with s.quietly():
            for member in members:
                member.beat()
        sharers = sorted(sum(index in member.partitions for member in members) for index in range(3))
        return f"partitions per member {sorted(len(member.partitions) for member in members)}, members per partition {sharers}"

    for name in "abcdef":
        with s.quietly():
            members.append(ShareMember(s, name).join(t))
        s.observe(f"after {name} joined", counts())
    while len(members) > 1:
        with s.quietly():
            members.pop().leave()
        s.observe("after one left", counts())


def test_changed_subscription_and_topics(s):
    t, m = queue(s)
    u = s.topic("u", 2)
    m.beat(SubscribedTopicNames=[t, u])
    m.await_assignment(3)
    s.grow(u, 3)
    m.await_assignment(4)
    m.beat(SubscribedTopicNames=[u])
    share_offsets(s)
    s.delete_topic(u)
    m.await_assignment(0)
    share_offsets(s, lambda found: len(found["Groups"][0]["Topics"]) == 1)


def test_session_timeout(s):
    _, m = queue(s)
    s.configure({"share.session.timeout.ms": 1000})
    m.beat()
    describe_share(s, lambda group: not group["Members"])
    m.beat()


def test_all_groups_share_their_names(s):
    t, m = queue(s)
    for _ in ("with a member", "empty"):
        Member(s, "a").join(t)
        Classic(s, "c", t).join()
        commit(s, t, {0: 1})
        committed(s)
        describe(s)
        s.ask("DescribeGroups", 6, Groups=[s.group])
        s.ask("OffsetDelete", 0, GroupId=s.group, Topics=[{"Name": t, "Partitions": [{"PartitionIndex": 0}]}])
        s.ask("Heartbeat", 4, GroupId=s.group, GenerationId=3, MemberId="m")
        s.ask("LeaveGroup", 5, GroupId=s.group, Members=[{"MemberId": "m"}])
        m.leave()
    commit(s, t, {0: 1}, GroupId=s.name("classic"))
    s.group = s.name("consumer")
    Member(s, "a").join(t)
    for group in ("consumer", "classic"):
        s.group = s.name(group)
        ShareMember(s, "b").join(t)
        describe_share(s)
        share_offsets(s)
        alter(s, t, {0: 0})
        delete_offsets(s, t)


def test_offsets_and_lag(s):
    t, _ = queue(s, 2, 2, 2, 4)
    share_offsets(s)
    a = Session(s, "a", t)
    a.fetch(MaxRecords=6)
    for acknowledgement in ((2, 3, ACCEPT), (0, 1, ACCEPT), (4, 5, RELEASE, REJECT)):
        a.acknowledge(acknowledgement)
        share_offsets(s)
    share_offsets(s, version=0)
    share_offsets(s, Topics=[{"TopicName": t, "Partitions": [0, 1]}, {"TopicName": s.name("absent"), "Partitions": [0]}])
    share_offsets(s, Topics=[])
    for group in (s.name("absent"), ""):
        share_offsets(s, GroupId=group)
        share_offsets(s, GroupId=group, Topics=[{"TopicName": t, "Partitions": [0]}])


def test_alter_offsets(s):
    t, m = queue(s, 2, 2, 2)
    consume(s, t, 5)
    alter(s, t, {0: 2})
    m.leave()
    alter(s, t, {0: 2, 1: 0})
    alter(s, s.name("absent"), {0: 2})
    alter(s, t, {0: 2}, GroupId="")
    share_offsets(s)
    m.join(t)
    Session(s, "b", t).fetch()


def test_alter_offsets_creates_the_group(s):
    t = s.topic()
    s.produce(t, 4)
    alter(s, t, {0: 3})
    describe_share(s)
    share_offsets(s)
    ShareMember(s, "m").join(t)
    Session(s, "a", t).fetch()


def test_delete_offsets(s):
    t, m = queue(s, 2)
    u = s.topic("u")
    consume(s, t, 1)
    delete_offsets(s, t)
    m.leave()
    delete_offsets(s, t, u, s.name("absent"))
    delete_offsets(s, t)
    delete_offsets(s)
    for group in (s.name("absent"), ""):
        delete_offsets(s, t, GroupId=group)
    share_offsets(s)
    m.assigned = []
    m.join(t).await_assignment(1)
    Session(s, "b", t).fetch()


def test_delete_group(s):
    t, m = queue(s, 2)
    consume(s, t, 1)
    s.ask("DeleteGroups", 3, GroupsNames=[s.group])
    m.leave()
    s.ask("DeleteGroups", 3, GroupsNames=[s.group])
    describe_share(s)
    share_offsets(s, Topics=[{"TopicName": t, "Partitions": [0]}])
    m.assigned = []
    m.join(t).await_assignment(1)
    Session(s, "b", t).fetch()


def test_find_the_share_coordinator(s):
    key = f"{s.group}:{id_text(s.ids[s.topic()])}"
    s.ask("FindCoordinator", 6, KeyType=2, CoordinatorKeys=[f"{key}:0", f"a:b:{key}:7", key, f"{key}:x", "g:id:0", ""])
    s.ask("FindCoordinator", 5, KeyType=2, CoordinatorKeys=[f"{key}:0"])


def test_state_apis(s):
    t = s.topic()

    def ask(api, version=0, topic_id=s.ids[t], **partition):
        topics = [{"TopicId": topic_id, "Partitions": [{"Partition": 0} | partition]}]
        s.ask(f"{api}ShareGroupState" if api != "Summary" else "ReadShareGroupStateSummary", version, GroupId=s.group,
              Topics=topics)

    def write(*batches, **fields):
        names = ("FirstOffset", "LastOffset", "DeliveryState", "DeliveryCount")
        ask("Write", 1, StateBatches=[dict(zip(names, batch, strict=True)) for batch in batches],
            **{"StateEpoch": 5, "LeaderEpoch": 3, "StartOffset": 10, "DeliveryCompleteCount": 0} | fields)

    ask("Read")
    ask("Summary", 1)
    write()
    ask("Initialize", StateEpoch=5, StartOffset=10)
    ask("Initialize", StateEpoch=4, StartOffset=0)
    ask("Initialize", topic_id=UNKNOWN_ID)
    ask("Initialize", Partition=1)
    ask("Read", Partition=-1)
    ask("Read", LeaderEpoch=3)
    write((10, 19, 0, 1))
    write((12, 13, 2, 1), (18, 21, 0, 2), DeliveryCompleteCount=2)
    ask("Read", LeaderEpoch=3)
    write(StartOffset=13, DeliveryCompleteCount=1)
    write(LeaderEpoch=2)
    write(StateEpoch=4)
    ask("Read", LeaderEpoch=2)
    ask("Read", LeaderEpoch=4)
    ask("Summary", 1)
    ask("Summary", 0)
    ask("Delete")
    ask("Delete")
    ask("Summary", 1)


def test_group_size_limit(s):
    t, m = queue(s)
    ShareMember(s, "a").join(t)
    ShareMember(s, "b").join(t)
    m.join(t)


PROFILES = {test_group_size_limit: "secured"}
