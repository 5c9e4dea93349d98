"""Classic groups that become consumer groups, classic members within those, and the way back."""

from system.kafka4.actors import Classic, Member, commit, committed, describe, listed


def classic_group(s, partitions=4, user_data=None, **options):
    """A stable classic group whose member c has all partitions."""
    t = s.topic("t", partitions)
    c = Classic(s, "c", t, **options)
    c.join()
    c.sync({c: list(range(partitions))}, user_data)
    return t, c


def mixed_group(s, **options):
    """A consumer group in which the classic member c and the member a have two partitions each."""
    with s.quietly():
        t, c = classic_group(s, **options)
        a = Member(s, "a").join(t)
        c.join()
        c.sync()
        a.beat()
    describe(s)
    return t, c, a


def describe_classic(s, until=None):
    s.ask("DescribeGroups", 6, until=until and (lambda found: until(found["Groups"][0])), Groups=[s.group])


def test_empty_group_changes_its_type(s):
    t, c = classic_group(s)
    commit(s, t, {0: 1}, MemberId=c.id, GenerationIdOrMemberEpoch=c.generation)
    c.leave()
    a = Member(s, "a").join(t)
    listed(s)
    committed(s)
    a.leave()
    Classic(s, "d", t).join()
    listed(s)
    committed(s)


def test_empty_group_changes_its_type_although_disabled(s):
    test_empty_group_changes_its_type(s)


def test_group_of_offsets_becomes_a_consumer_group(s):
    t = s.topic()
    commit(s, t, {0: 1})
    Member(s, "a").beat(MemberEpoch=1)
    Member(s, "a").join(t)
    committed(s)


def test_upgrade_with_an_eager_member(s):
    t, c = classic_group(s)
    a = Member(s, "a").join(t)
    describe(s)
    c.beat()
    commit(s, t, {0: 1}, 8, MemberId=c.id, GenerationIdOrMemberEpoch=c.generation)
    c.join()
    c.sync()
    c.beat()
    a.beat()
    describe(s)
    describe_classic(s)


def test_upgrade_with_a_cooperative_member(s):
    t, c = classic_group(s)
    a = Member(s, "a").join(t)
    c.beat()
    c.join(owned=[0, 1, 2, 3])
    c.sync()
    a.beat()
    c.beat()
    c.join(owned=[0, 1])
    c.sync()
    c.beat()
    a.beat()


def test_upgrade_between_join_and_sync(s):
    t = s.topic("t", 2)
    c = Classic(s, "c", t)
    c.join()
    with s.quietly():
        a = Member(s, "a").join(t)
    s.observe("epoch and partition count of a after its join", (a.epoch, len(a.partitions)))
    c.sync({c: [0, 1]})
    c.beat()
    listed(s)


def test_upgrade_ends_a_waiting_join(s):
    t, c = classic_group(s, 3)
    d = Classic(s, "d", t)
    d.send_join()
    d.joined()
    d.send_join()
    c.beat(until=lambda found: found["ErrorCode"])
    with s.quietly():
        a = Member(s, "a").join(t)
    d.joined()
    s.observe("epoch and partitions of a", (a.epoch, a.partitions))
    c.beat()


def test_user_data_prevents_the_upgrade(s):
    t, c = classic_group(s, user_data=b"custom")
    Member(s, "a").join(t)
    c.beat()


def test_other_protocols_prevent_the_upgrade(s):
    t = s.topic()
    for group, protocol_type in (("connect", "connect"), ("malformed", "consumer")):
        s.group = s.name(group)
        c = Classic(s, group, t)
        c.join(ProtocolType=protocol_type, Protocols=[{"Name": "range", "Metadata": b"\0\1\2"}])
        c.sync({c: [0]}, ProtocolType=protocol_type)
        Member(s, "a").join(t)
        c.beat()


def test_classic_member_joins_a_consumer_group(s):
    t = s.topic("t", 2)
    a, c = Member(s, "a").join(t), Classic(s, "c", t)
    c.join()
    c.sync()
    c.beat()
    a.beat()
    a.confirm()
    c.beat()
    c.join()
    c.sync()
    c.leave()
    a.beat()


def test_errors_of_classic_members(s):
    t, c, _ = mixed_group(s)
    c.beat(GenerationId=1)
    c.beat(MemberId="absent")
    c.beat(GroupInstanceId="absent")
    c.sync(GenerationId=1)
    c.sync(ProtocolName="other")
    c.sync(ProtocolType="other")
    for generation in (1, 2, 3):
        commit(s, t, {0: 1}, 8, MemberId=c.id, GenerationIdOrMemberEpoch=generation)
    for wrong in ({"ProtocolType": "connect"}, {"Protocols": [{"Name": "other", "Metadata": b""}]}, {"SessionTimeoutMs": 1},
                  {"Protocols": [{"Name": "range", "Metadata": b"\0\1\2"}]}):
        Classic(s, "d", t).join(**wrong)


def test_classic_member_times_out(s):
    _, c, a = mixed_group(s)
    c.join(SessionTimeoutMs=1000)
    describe(s, lambda group: len(group["Members"]) == 1)
    c.beat()
    a.beat()


def test_downgrade_when_the_last_member_leaves(s):
    t, c, a = mixed_group(s)
    a.commit(t, {0: 1})
    a.leave()
    describe(s)
    describe_classic(s)
    c.beat()
    c.join()
    c.sync({c: [0, 1, 2, 3]})
    describe_classic(s)
    committed(s)


def test_downgrade_when_the_last_member_times_out(s):
    _, c, a = mixed_group(s)
    s.configure({"consumer.session.timeout.ms": 1000})
    a.beat()
    describe_classic(s, lambda group: not group["ErrorCode"])
    c.beat()


def test_static_member_changes_its_protocol(s):
    t, c = classic_group(s, instance="i")
    a = Member(s, "a", InstanceId="i").join(t)
    describe(s)
    c.beat()
    a.leave(-2)
    d = Classic(s, "d", t, instance="i")
    d.join()
    d.sync()
    listed(s)
    describe_classic(s)


def test_policy_disabled(s):
    t, _ = classic_group(s)
    Member(s, "a").join(t)
    s.group = s.name("h")
    Member(s, "a").join(t)
    Classic(s, "d", t).join()


def test_policy_upgrade(s):
    t, c = classic_group(s)
    Member(s, "a").join(t).leave()
    listed(s)
    c.beat()
    c.join()
    c.sync()


def test_policy_downgrade(s):
    t, _ = classic_group(s)
    Member(s, "a").join(t)
    s.group = s.name("h")
    a = Member(s, "a").join(t)
    Classic(s, "d", t).join()
    a.leave()
    listed(s)


PROFILES = {test_empty_group_changes_its_type_although_disabled: "secured", test_policy_disabled: "secured",
            test_policy_upgrade: "upgrade", test_policy_downgrade: "downgrade"}
