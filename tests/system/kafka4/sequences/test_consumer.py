"""Consumer groups of KIP-848: heartbeats, reconciliation, static members, regular expressions and assignors."""

from system.kafka4.actors import LONG_MS, Member, commit, committed, describe, listed, settle
from system.kafka4.script import UNKNOWN_ID


def pair(s, partitions=4, **first):
    """A stable group of the members a and b."""
    t = s.topic("t", partitions)
    with s.quietly():
        a, b = Member(s, "a", **first).join(t), Member(s, "b").join(t)
    settle(a, b)
    s.observe("a stable group", {member.id: (member.epoch, member.partitions) for member in (a, b)})
    return t, a, b


def test_join_and_leave(s):
    t = s.topic("t", 3)
    a = Member(s, "a").join(t, RackId="r1")
    a.beat()
    a.confirm()
    s.note("a request with all fields gets the assignment again")
    a.beat(RebalanceTimeoutMs=LONG_MS, SubscribedTopicNames=[t], TopicPartitions=a.assigned)
    describe(s)
    s.ask("ConsumerGroupDescribe", 0, GroupIds=[s.group], IncludeAuthorizedOperations=True)
    listed(s)
    a.leave()
    describe(s)
    listed(s)
    a.beat(MemberEpoch=2)
    a.join(t)


def test_version_0_generates_the_member_id(s):
    t = s.topic("t", 2)
    request = {"GroupId": s.group, "RebalanceTimeoutMs": LONG_MS, "SubscribedTopicNames": [t], "TopicPartitions": []}
    response = s.call("ConsumerGroupHeartbeat", 0, **request)
    s.observe("length of the member id", len(response["MemberId"]))
    s.renderer.aliases[response["MemberId"]] = "generated"
    s.write("ConsumerGroupHeartbeat", 0, request, response)
    s.ask("ConsumerGroupHeartbeat", 0, GroupId=s.group, MemberId=response["MemberId"], MemberEpoch=2)
    s.ask("ConsumerGroupHeartbeat", 0, GroupId=s.group, MemberEpoch=2)
    s.ask("ConsumerGroupHeartbeat", 0, **request | {"MemberId": "own"})


def test_invalid_heartbeats(s):
    t = s.topic()
    a = Member(s, "a")
    for wrong in ({"GroupId": ""}, {"GroupId": "  "}, {"MemberId": ""}, {"InstanceId": ""}, {"RackId": ""},
                  {"RebalanceTimeoutMs": -1}, {"TopicPartitions": None}, {"SubscribedTopicNames": None},
                  {"TopicPartitions": [{"TopicId": s.ids[t], "Partitions": [0]}]}, {"ServerAssignor": "sticky"},
                  {"ServerAssignor": ""}, {"SubscribedTopicRegex": "("}):
        a.join(t, **wrong)
    for epoch in (-3, -2, -1, 1):
        a.beat(MemberEpoch=epoch)
    s.note("no failed join has created the group")
    describe(s)
    a.join(t)
    for epoch in (-1, 2):
        Member(s, "b").beat(MemberEpoch=epoch)
    Member(s, "b", InstanceId="i").beat(MemberEpoch=-2)
    a.beat(MemberEpoch=3)
    a.beat(MemberEpoch=1)
    a.beat(ServerAssignor="sticky")
    a.beat(TopicPartitions=[{"TopicId": UNKNOWN_ID, "Partitions": [7]}])


def test_reconciliation(s):
    t = s.topic("t", 4)
    a = Member(s, "a").join(t)
    everything = a.assigned
    b = Member(s, "b").join(t)
    describe(s)
    listed(s, StatesFilter=["reconciling"])
    s.note("a is told what it keeps, and stays in its epoch until it reports that it owns no more")
    a.beat()
    a.beat()
    a.beat(TopicPartitions=everything)
    b.beat()
    describe(s)
    a.confirm()
    b.beat()
    b.confirm()
    describe(s)
    b.leave()
    describe(s)
    a.beat()


def test_new_target_during_a_revocation(s):
    t = s.topic("t", 6)
    a, b = Member(s, "a").join(t), Member(s, "b").join(t)
    a.beat()
    c = Member(s, "c").join(t)
    a.beat()
    for member in (a, b, c, a, b, c):
        member.confirm()
    describe(s)


def test_revocation_that_is_no_longer_needed(s):
    t = s.topic("t", 2)
    a, b = Member(s, "a").join(t), Member(s, "b").join(t)
    a.beat()
    b.leave()
    a.beat()
    a.confirm()
    describe(s)


def test_previous_epoch_after_a_lost_response(s):
    t, a, b = pair(s)
    owned = a.assigned
    b.leave()
    a.beat()
    s.note("the previous epoch passes only with owned partitions that are within the assignment")
    a.beat(MemberEpoch=3)
    a.beat(MemberEpoch=3, TopicPartitions=[{"TopicId": s.ids[t], "Partitions": [0, 9]}])
    a.beat(MemberEpoch=2, TopicPartitions=owned)
    a.beat(MemberEpoch=3, TopicPartitions=owned)
    a.beat(MemberEpoch=3, TopicPartitions=owned, RebalanceTimeoutMs=LONG_MS, SubscribedTopicNames=[t])


def test_known_member_joins_again(s):
    t, a, _ = pair(s)
    a.join(t)
    describe(s)


def test_changed_subscription(s):
    t, u = s.topic("t", 2), s.topic("u", 1)
    a = Member(s, "a").join(t)
    a.beat(SubscribedTopicNames=[t, u])
    a.beat(SubscribedTopicNames=[u, t])
    a.beat(SubscribedTopicNames=[u])
    a.confirm()
    a.beat(RackId="r2")
    a.beat(RebalanceTimeoutMs=60_000)
    a.beat(ServerAssignor="range")
    a.beat(SubscribedTopicNames=[])
    a.confirm()
    describe(s)


def test_join_without_topics(s):
    Member(s, "a").join()
    describe(s)
    Member(s, "b").join(s.name("absent"))
    describe(s)


def test_topic_is_created_grows_and_is_deleted(s):
    a = Member(s, "a").join(s.name("t"))
    t = s.topic("t", 1)
    a.await_assignment(1)
    s.grow(t, 3)
    a.await_assignment(3)
    a.commit(t, {0: 5})
    s.delete_topic(t)
    a.await_assignment(0)
    a.confirm()
    describe(s)
    committed(s, until=lambda found: not found["Groups"][0]["Topics"])


def test_idle_heartbeats_change_nothing(s):
    _, a, b = pair(s)
    s.topic("unrelated")
    a.beat()
    b.confirm()
    describe(s)


def test_session_timeout(s):
    _, a, b = pair(s)
    s.configure({"consumer.session.timeout.ms": 1000})
    b.beat()
    describe(s, lambda group: len(group["Members"]) == 1)
    s.configure({"consumer.session.timeout.ms": LONG_MS})
    b.beat()
    a.beat()


def test_rebalance_timeout(s):
    t = s.topic("t", 2)
    a, b = Member(s, "a").join(t, RebalanceTimeoutMs=500), Member(s, "b").join(t)
    a.beat()
    describe(s, lambda group: len(group["Members"]) == 1)
    a.confirm()
    b.beat()


def test_assignment_interval(s):
    t = s.topic("t", 2)
    s.configure({"consumer.assignment.interval.ms": LONG_MS})
    a, b = Member(s, "a").join(t), Member(s, "b").join(t)
    a.beat()
    describe(s)
    listed(s)
    s.configure({"consumer.assignment.interval.ms": 0})
    b.beat()
    a.beat()


def test_static_member_returns(s):
    t, a, b = pair(s, InstanceId="i")
    Member(s, "a2", InstanceId="i").join(t)
    Member(s, "a2", InstanceId="i").beat(MemberEpoch=a.epoch)
    Member(s, "a2", InstanceId="i").leave(-2)
    Member(s, "a", InstanceId="other").beat(MemberEpoch=a.epoch)
    a.leave(-2)
    describe(s)
    b.beat()
    a.commit(t, {0: 1}, GenerationIdOrMemberEpoch=3)
    again = Member(s, "a2", InstanceId="i").join(t)
    describe(s)
    a.beat(MemberEpoch=3)
    again.leave()
    b.beat()


def test_static_member_returns_with_its_id_or_another_subscription(s):
    t, a, _ = pair(s, InstanceId="i")
    a.leave(-2)
    a.join(t)
    a.leave(-2)
    Member(s, "a2", InstanceId="i").join(t, s.name("absent"))
    describe(s)


def test_static_member_leaves_during_a_revocation(s):
    t = s.topic("t", 2)
    a, b = Member(s, "a", InstanceId="i").join(t), Member(s, "b").join(t)
    a.beat()
    a.leave(-2)
    b.beat()
    Member(s, "a2", InstanceId="i").join(t)
    describe(s)


def test_static_member_does_not_return(s):
    _, a, b = pair(s, InstanceId="i")
    s.configure({"consumer.session.timeout.ms": 4000})
    a.beat()
    a.leave(-2)
    describe(s, lambda group: len(group["Members"]) == 1)
    b.beat()


def test_administrator_removes_members(s):
    _, a, b = pair(s, InstanceId="i")
    s.ask("LeaveGroup", 5, GroupId=s.group, Members=[
        {"GroupInstanceId": "absent"}, {"MemberId": "absent"}, {"MemberId": "b", "GroupInstanceId": "i"}])
    s.ask("LeaveGroup", 5, GroupId=s.group, Members=[{"GroupInstanceId": "i"}])
    a.beat()
    b.beat()
    s.ask("LeaveGroup", 5, GroupId=s.group, Members=[{"MemberId": "b"}])
    describe(s)


def test_regex_matches_whole_names(s):
    for short in ("ab", "abc", "xab"):
        s.topic(short)
    a = Member(s, "a").join(SubscribedTopicNames=None, SubscribedTopicRegex=s.name("a."))
    describe(s, lambda group: group["GroupEpoch"] > a.epoch)
    a.beat()
    describe(s)
    s.topic("ad")
    a.await_assignment(2)
    a.beat(SubscribedTopicRegex="")
    a.confirm()
    describe(s)


def test_regex_beside_names(s):
    t, _ = s.topic("t", 2), s.topic("u", 2)
    a = Member(s, "a").join(t, SubscribedTopicRegex=s.name("u"))
    a.await_assignment(4)
    s.note("the next member with this expression has its target at once")
    Member(s, "b").join(SubscribedTopicRegex=s.name("u"))
    a.leave()
    describe(s)


def test_regex_syntax(s):
    for number, regex in enumerate(("[", "a**", r"(a)\1", "(?=a)", "(?<!a)b", "a{1001}", "a{2,1}", "*", "\\", "a++", r"\p{Nope}",
                                    r"\Qa.b\E", "(?i)none", "(?P<n>none)", r"[[:alpha:]]\pL\d{70}", "none{", "none{,2}")):
        Member(s, "a").join(GroupId=s.name(f"g{number}"), SubscribedTopicRegex=regex)


def test_range_assignor(s):
    t, u = s.topic("t", 5), s.topic("u", 5)
    with s.quietly():
        members = [Member(s, name).join(t, u, ServerAssignor="range") for name in "cab"]
    settle(*members)
    describe(s)


def test_range_assignor_orders_static_members_by_instance(s):
    t, u = s.topic("t", 3), s.topic("u", 2)
    with s.quietly():
        members = [Member(s, name, InstanceId=instance).join(*topics, ServerAssignor="range")
                   for name, instance, topics in (("a", "z", (t, u)), ("b", "y", (t,)), ("c", None, (t, u)))]
    settle(*members)
    describe(s)


def test_majority_chooses_the_assignor(s):
    t = s.topic()
    members = []
    for name, assignor in (("a", None), ("b", "range"), ("c", "range"), ("d", "uniform")):
        with s.quietly():
            members.append(Member(s, name).join(t, ServerAssignor=assignor))
            group = describe(s)
        s.observe(f"assignor after {name} asked for {assignor}", group["AssignorName"])


def test_uniform_assignor_with_one_topic(s):
    t, members = s.topic("t", 7), []
    for name in "abcd":
        with s.quietly():
            members.append(Member(s, name).join(t))
        settle(*members)
        s.observe(f"after {name} joined", {member.id: member.partitions for member in members})
    members.pop(0).leave()
    settle(*members)
    s.observe("after a left", {member.id: member.partitions for member in members})


def test_uniform_assignor_moves_little(s):
    """Who gets what depends on the random topic ids, so this compares counts."""
    topics, members = [s.topic(short, count) for short, count in (("t", 5), ("u", 4), ("v", 3))], []

    def owners():
        return {(topic, index): each.id for each in members for topic, held in each.holdings().items() for index in held}

    for name in "abcde":
        before = owners()
        with s.quietly():
            members.append(Member(s, name).join(*topics))
        settle(*members)
        moved = sum(before.get(partition) != owner for partition, owner in owners().items())
        s.observe(f"counts and moves after {name} joined", (sorted(len(member.partitions) for member in members), moved))


def test_uniform_assignor_with_different_subscriptions(s):
    t, u = s.topic("t", 4), s.topic("u", 2)
    with s.quietly():
        members = [Member(s, "a").join(t, u), Member(s, "b").join(t), Member(s, "c").join(u)]
    settle(*members)
    s.observe("counts", {each.id: {topic: len(held) for topic, held in each.holdings().items()} for each in members})


def test_classic_apis_on_a_consumer_group(s):
    t, a, _ = pair(s)
    for version in (5, 6):
        s.ask("DescribeGroups", version, Groups=[s.group, s.name("absent")])
    s.ask("Heartbeat", 4, GroupId=s.group, GenerationId=a.epoch, MemberId="a")
    s.ask("SyncGroup", 5, GroupId=s.group, GenerationId=a.epoch, MemberId="a")
    commit(s, t, {0: 1}, GroupId=s.name("simple"))
    s.ask("ConsumerGroupDescribe", 1, GroupIds=[s.name("simple"), s.name("absent"), ""])
    for filters in ({"TypesFilter": ["Consumer"]}, {"TypesFilter": ["classic", "nonsense"]}, {"TypesFilter": ["nonsense"]},
                    {"StatesFilter": [" STABLE "]}, {"StatesFilter": ["Empty"], "TypesFilter": ["consumer"]}):
        listed(s, **filters)
    listed(s, 3)


def test_group_size_limit(s):
    t, a, _ = pair(s, InstanceId="i")
    Member(s, "c").join(t)
    a.join(t)
    a.leave(-2)
    Member(s, "a2", InstanceId="i").join(t)


def test_configured_assignors(s):
    t = s.topic("t", 2)
    Member(s, "a").join(t, ServerAssignor="uniform").join(t)
    describe(s)


PROFILES = {test_group_size_limit: "secured", test_configured_assignors: "upgrade"}
