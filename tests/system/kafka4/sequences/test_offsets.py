"""Offsets of consumer groups: commits by member epoch, topic ids, transactions and deletion."""

from system.kafka4.actors import Classic, Member, Transaction, commit, committed, describe, settle
from system.kafka4.script import UNKNOWN_ID

UNKNOWN_TOPIC = [{"TopicId": UNKNOWN_ID, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]


def grown(s):
    """The member a, which has held partition 0 since epoch 2, and partition 1 since epoch 3."""
    t = s.topic("t", 1)
    a = Member(s, "a").join(t)
    s.grow(t, 2)
    a.await_assignment(2)
    return t, a


def test_commit_by_member_epoch(s):
    t, a = grown(s)
    a.commit(t, {0: 1, 1: 1})
    s.note("an older epoch may commit only what the member has held since then")
    for epoch, offsets in ((2, {0: 2}), (2, {1: 3}), (2, {0: 4, 1: 4}), (1, {0: 5}), (4, {0: 6}), (-1, {0: 7})):
        a.commit(t, offsets, GenerationIdOrMemberEpoch=epoch)
    a.commit(t, {0: 8}, version=8)
    a.commit(t, {0: 9}, MemberId="b")
    commit(s, t, {0: 10})
    committed(s)
    s.note("the current epoch may commit any partition")
    u = s.topic("u")
    a.commit(u, {0: 11})
    a.commit(u, {0: 12}, GenerationIdOrMemberEpoch=2)
    a.commit(t, {0: 13, 5: 13}, version=10)
    a.leave()
    commit(s, t, {1: 14})
    commit(s, t, {0: 15}, version=2)
    committed(s)


def test_commit_during_and_after_a_revocation(s):
    t = s.topic("t", 2)
    a, b = Member(s, "a").join(t), Member(s, "b").join(t)
    a.beat()
    a.commit(t, {0: 1, 1: 1})
    settle(a, b)
    a.commit(t, {a.partitions[0]: 2}, GenerationIdOrMemberEpoch=2)
    a.commit(t, {b.partitions[0]: 3}, GenerationIdOrMemberEpoch=2)
    committed(s)


def test_fetch_checks_member_and_epoch(s):
    t, a = grown(s)
    a.commit(t, {0: 1})
    for member, epoch in (("a", 3), ("a", 2), ("a", 4), ("a", -1), ("b", 3), (None, -1), (None, 3), ("", -1)):
        committed(s, MemberId=member, MemberEpoch=epoch)
    committed(s, GroupId=s.name("absent"), MemberId="a", MemberEpoch=3)
    s.ask("OffsetFetch", 7, GroupId=s.group, Topics=[{"Name": t, "PartitionIndexes": [0, 1]}])


def test_commit_to_an_absent_group(s):
    t = s.topic()
    for version in (8, 9, 10):
        commit(s, t, {0: 1}, version, MemberId="a", GenerationIdOrMemberEpoch=2)


def test_topic_ids(s):
    t = s.topic("t", 2)
    commit(s, t, {0: 1, 2: 1}, 10)
    commit(s, t, {}, 10, Topics=UNKNOWN_TOPIC)
    commit(s, s.name("absent"), {0: 1}, 10)
    commit(s, s.name("absent"), {0: 1}, 9)
    commit(s, t, {1: 2}, 9)
    committed(s, 10)
    asked = [{"TopicId": topic_id, "PartitionIndexes": [0, 1, 2]} for topic_id in (s.ids[t], UNKNOWN_ID)]
    committed(s, 10, Topics=asked)
    committed(s, 10, Topics=asked, GroupId=s.name("absent"))
    s.delete_topic(t)
    committed(s, 9, until=lambda found: not found["Groups"][0]["Topics"])
    s.topic("t", 2)
    committed(s, 10, Topics=asked[:1])
    committed(s, 10)


def test_transactional_commit(s):
    t, a = grown(s)
    x = Transaction(s)
    x.commit_offsets(t, {0: 1}, 4, MemberId="a", GenerationIdOrMemberEpoch=a.epoch)
    committed(s, stable=True, Topics=[{"Name": t, "PartitionIndexes": [0, 1]}])
    committed(s)
    x.end(True)
    committed(s, stable=True)
    x.commit_offsets(t, {0: 2}, 4, MemberId="a", GenerationIdOrMemberEpoch=a.epoch)
    x.end(False)
    committed(s, stable=True)


def test_transactional_commit_errors(s):
    t, _ = grown(s)
    x = Transaction(s)
    for version in (4, 5, 6):
        for member, epoch, partition in (("a", 3, 1), ("a", 2, 0), ("a", 2, 1), ("a", 4, 0), ("b", 3, 0), ("", -1, 0)):
            x.commit_offsets(t, {partition: 1}, version, MemberId=member, GenerationIdOrMemberEpoch=epoch)
        x.commit_offsets(t, {0: 1}, version, GroupId=s.name("absent"), MemberId="a", GenerationIdOrMemberEpoch=2)
    x.commit_offsets(t, {}, 6, Topics=UNKNOWN_TOPIC)
    x.commit_offsets(t, {7: 1}, 6)


def test_transactional_commit_to_a_classic_group(s):
    t = s.topic()
    c, x = Classic(s, "c", t), Transaction(s)
    with s.quietly():
        c.join()
        c.sync({c: [0]})
    for generation in (1, 2):
        x.commit_offsets(t, {0: 1}, 6, MemberId=c.id, GenerationIdOrMemberEpoch=generation)


def test_delete_offsets_and_group(s):
    t, u = s.topic("t"), s.topic("u")
    a = Member(s, "a").join(t)
    a.commit(t, {0: 1})
    a.commit(u, {0: 2})
    both = [{"Name": name, "Partitions": [{"PartitionIndex": 0}]} for name in (t, u)]
    s.ask("OffsetDelete", 0, GroupId=s.group, Topics=both)
    committed(s)
    for version in (2, 3):
        s.ask("DeleteGroups", version, GroupsNames=[s.group, s.name("absent"), ""])
    a.leave()
    s.ask("DeleteGroups", 3, GroupsNames=[s.group])
    describe(s)
    committed(s)
    a.join(t)


def test_offsets_of_a_regex_subscription_are_in_use(s):
    t = s.topic()
    a = Member(s, "a").join(SubscribedTopicRegex=s.name("t.*"))
    a.await_assignment(1)
    a.commit(t, {0: 1})
    s.ask("OffsetDelete", 0, GroupId=s.group, Topics=[{"Name": t, "Partitions": [{"PartitionIndex": 0}]}])
