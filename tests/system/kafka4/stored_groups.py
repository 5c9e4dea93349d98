"""The records of both kinds of groups go from Thalweg to Kafka 4.4.0 and back, before and after compaction."""

import json
import shutil
import struct
import time
from contextlib import closing
from pathlib import Path

from system.harness.batches import read_batches
from system.harness.expectation import await_true, expect
from system.harness.schema import Message, decode, succeeded, values_of
from system.kafka4.actors import ACCEPT, REJECT, RELEASE, Classic, Member, Session, ShareMember, Transaction, settle
from system.kafka4.rendering import Renderer, id_text
from system.kafka4.script import TOPIC_RESOURCE, Script
from system.kafka4.single_broker import Settings, Single, run_java, running

HERE = Path(__file__).resolve().parent
OFFSETS, SHARE_STATE = "__consumer_offsets", "__share_group_state"
METADATA_LOG = "__cluster_metadata-0"
SETTINGS: Settings = {"offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1,
                      "share.coordinator.snapshot.update.records.per.snapshot": 3, "log.cleaner.backoff.ms": 100}
# Every type that Kafka 4.4.0 writes for these groups: offsets, classic groups, consumer groups and share groups.
RECORD_TYPES = {OFFSETS: {1, 2, 3, 5, 6, 7, 8, 10, 11, 12, 13, 14, 15, 16}, SHARE_STATE: {0, 1}}
GROUP_ID_NOT_FOUND = 69
# Responses by API.
State = dict[str, Message]


def expect_no_write(s: Script, *members: Member) -> None:
    before = len(stored_keys(s))
    for member in members:
        expect(succeeded(member.beat()), f"a heartbeat failed: {s.lines[-1]}")
    expect(len(stored_keys(s)) == before, f"a heartbeat that changes nothing has written a record for {s.group}")


def consumer_groups(s: Script, topic: str) -> None:
    """Groups in every state. Members change after others, so that compaction reorders their records."""
    s.group = s.name("stable")
    a, b, c = Member(s, "a", InstanceId="i").join(topic, RackId="r"), Member(s, "b").join(topic), Member(s, "c").join(topic)
    settle(a, b, c)
    c.leave()
    settle(a, b)
    b.beat(RackId="late")
    expect_no_write(s, a, b)
    a.commit(topic, {0: 3})
    x = Transaction(s)
    x.commit_offsets(topic, {1: 4}, 4, MemberId="a", GenerationIdOrMemberEpoch=a.epoch)
    x.end(True)
    a.leave(-2)
    s.group = s.name("revoking")
    a = Member(s, "a").join(topic, ServerAssignor="range")
    Member(s, "b").join(topic)
    a.beat()
    s.group = s.name("regex")
    Member(s, "a").join(SubscribedTopicRegex=s.name("t.*")).await_assignment(4)
    s.group = s.name("deleted")
    Member(s, "a").join(topic).leave()
    s.prepare("DeleteGroups", 2, GroupsNames=[s.group])


def migrated_groups(s: Script, topic: str) -> None:
    for name in ("mixed", "downgraded"):
        s.group = s.name(name)
        classic = Classic(s, name, topic)
        classic.join()
        classic.sync({classic: [0, 1, 2, 3]})
        a = Member(s, "a").join(topic)
        classic.join()
        classic.sync()
        a.beat()
    a.leave()
    classic.join()
    classic.sync({classic: [0, 1, 2, 3]})


def share_groups(s: Script, topic: str) -> None:
    for name in ("queue", "deleted-queue"):
        s.group = s.name(name)
        s.configure({"share.auto.offset.reset": "earliest"})
        m = ShareMember(s, "m").join(topic, RackId="r")
        m.await_assignment(4)
        ShareMember(s, "gone").join(topic).leave()
        m.beat()
        expect_no_write(s, m)
        session = Session(s, "m", topic)
        session.fetch()
        for acknowledgement in (
            (0, 1, ACCEPT),
            (2, 2, RELEASE),
            (3, 4, REJECT),
            (5, 6, RELEASE),
            (7, 7, ACCEPT),
            (8, 9, RELEASE),
        ):
            expect(succeeded(session.acknowledge(acknowledgement)), f"an acknowledgement failed: {s.lines[-1]}")
        session.close()
    m.leave()
    s.prepare("DeleteGroups", 2, GroupsNames=[s.group])


def unknown_groups(s: Script, broker_kind: str) -> None:
    """Heartbeats for groups that are missing or of another kind. Thalweg writes a tombstone for each, which Kafka must ignore."""
    for kind, name in ((Member, "missing"), (Member, "queue"), (ShareMember, "stable"), (ShareMember, "downgraded")):
        s.group = s.name(name)
        expect(kind(s, "late").beat(MemberEpoch=1)["ErrorCode"] == GROUP_ID_NOT_FOUND, f"the group was found: {s.lines[-1]}")
        # The key of an offset ends with the group, the topic and the partition.
        has_tombstone = any(key.endswith(s.group.encode() + struct.pack(">hi", 0, 0)) for key in stored_keys(s))
        expect(has_tombstone or broker_kind == "kafka", f"no leadership tombstone is stored for {s.group}")


def populate(single: Single, prefix: str) -> None:
    with closing(Script(single.endpoint, prefix)) as s:
        s.start_coordinators()
        topic = s.name("t")
        s.ids = topic_ids(s)
        if topic not in s.ids:
            s.topic("t", 4)
        s.produce(topic, 5, 5)
        for part in (consumer_groups, migrated_groups, share_groups):
            part(s, topic)
        unknown_groups(s, single.name)


def topic_ids(s: Script) -> dict[str, bytes]:
    return {
        topic["Name"]: topic["TopicId"] for topic in s.prepare("Metadata", 12, Topics=None)["Topics"] if not topic["IsInternal"]
    }


def state_of(single: Single) -> State:
    """All that the coordinators tell of their groups."""
    with closing(Script(single.endpoint, "")) as s:
        s.call("OffsetFetch", 9, Groups=[{"GroupId": "loaded"}])
        listed = s.call("ListGroups", 5)
        listed["Groups"] = [group for group in listed["Groups"] if group["GroupId"] != "filler"]
        consumers, shares = ([group["GroupId"] for group in listed["Groups"] if group["GroupType"] == kind]
                             for kind in ("consumer", "share"))
        state = {"ListGroups": listed, "ConsumerGroupDescribe": s.prepare("ConsumerGroupDescribe", 1, GroupIds=consumers),
                 "ShareGroupDescribe": s.prepare("ShareGroupDescribe", 1, GroupIds=shares),
                 "OffsetFetch": s.prepare("OffsetFetch", 9, Groups=[{"GroupId": name, "Topics": None} for name in consumers])}
        for group in shares:
            state[f"ReadShareGroupState {group}"] = share_state(s, group, topic_ids(s)[group.replace("queue", "t")])
        return state


def share_state(s: Script, group: str, topic_id: bytes) -> Message:
    """Reads partition 0 with its stored leader epoch, so that the read writes nothing."""
    partition: Message = {"Partition": 0}
    request = {"GroupId": group, "Topics": [{"TopicId": topic_id, "Partitions": [partition]}]}
    partition["LeaderEpoch"] = next(values_of("LeaderEpoch", s.prepare("ReadShareGroupStateSummary", 1, None, **request)))
    return s.prepare("ReadShareGroupState", 0, None, **request)


def version_of(api: str) -> int:
    return {"ListGroups": 5, "OffsetFetch": 9, "ReadShareGroupState": 0}.get(api, 1)


def expect_same(before: State, after: State, where: str) -> None:
    expect(before.keys() == after.keys(), f"{where} has {sorted(after)} instead of {sorted(before)}")
    for name, response in before.items():
        api = name.split()[0]
        expected, actual = (Renderer("").message(f"{api}Response", version_of(api), each) for each in (response, after[name]))
        expect(expected == actual, f"{name} differs {where}:\n- {expected}\n+ {actual}")


def stored_keys(s: Script) -> list[bytes]:
    keys, offset = list[bytes](), 0
    while True:
        asked = [{"Topic": OFFSETS, "Partitions": [{"FetchOffset": offset, "PartitionMaxBytes": 8 << 20}]}]
        batches = read_batches(next(values_of("Records", s.prepare("Fetch", 12, Topics=asked))) or b"")
        if not batches:
            return keys
        keys += [record.key for batch in batches if not batch.is_control for record in batch.records if record.key]
        offset = batches[-1].last + 1


def compact(single: Single, topic: str) -> None:
    """Commits for another group, so that segments roll, until no other key is stored twice."""
    with closing(Script(single.endpoint, "")) as s:
        settings = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"}
        s.prepare("IncrementalAlterConfigs", 1, Resources=[{"ResourceType": TOPIC_RESOURCE, "ResourceName": OFFSETS, "Configs": [
            {"Name": key, "Value": value} for key, value in settings.items()]}])

        def duplicates() -> int:
            s.prepare("OffsetCommit", 9, GroupId="filler", Topics=[{"Name": topic, "Partitions": [{"CommittedOffset": 1}]}])
            time.sleep(0.1)
            keys = [key for key in stored_keys(s) if b"filler" not in key]
            return len(keys) - len(set(keys))

        await_true("the log is compacted", lambda: not duplicates(), duplicates)


def through_the_parser(home: Path, kind: str) -> str:
    """Kafka's coordinators load the segments without a broker, and its serializers must write the same bytes again."""
    with running(home, kind, more=SETTINGS) as single:
        populate(single, "a-")
        state = state_of(single)
        with closing(Script(single.endpoint, "")) as s:
            ((topic, topic_id),) = topic_ids(s).items()
        copies = [home / "whole", home / "compacted"]
        for copy in copies:
            single.stop()
            for name in RECORD_TYPES:
                shutil.copytree(single.data / f"{name}-0", copy / f"{name}-0")
            single.serve()
            expect_same(state, state_of(single), f"after {kind} has loaded the {copy.name} log")
            compact(single, topic)
    counts = []
    lines = run_java(HERE / "Load.java", topic, id_text(topic_id), *copies).splitlines()
    for copy, line in zip(copies, lines, strict=True):
        found = json.loads(line)
        loaded = {name: decode(f"{name.split()[0]}Response", version_of(name.split()[0]), bytes.fromhex(data))
                  for name, data in found["responses"].items()}
        loaded["ListGroups"]["Groups"] = [group for group in loaded["ListGroups"]["Groups"] if group["GroupId"] != "filler"]
        expect_same(state, loaded, f"after Kafka has loaded the {copy.name} log")
        expect(all(types <= set(found["types"][name]) for name, types in RECORD_TYPES.items()), f"record types: {found['types']}")
        counts.append(f"{found['records']} records {copy.name}")
    return ", ".join(counts)


def through_the_broker(home: Path) -> None:
    """A directory of Kafka goes to Thalweg and back, twice. Each adds groups, and compacts the log."""
    kafka = Single(home / "kafka", "kafka", more=SETTINGS | {"metadata.log.dir": home / "kraft"})
    thalweg = Single(home / "thalweg", "thalweg", more=SETTINGS | {"log.dirs": kafka.data})
    try:
        kafka.serve()
        # Kafka's controller knows only the topics that it has created.
        with closing(Script(kafka.endpoint, "b-")) as s:
            s.topic("t", 4)
        populate(kafka, "a-")
        state = state_of(kafka)
        for step, (old, new) in enumerate([(kafka, thalweg), (thalweg, kafka)] * 2):
            old.stop()
            # Each has a metadata log of its own, and Kafka's is in another directory.
            if old is thalweg:
                (kafka.data / METADATA_LOG).rename(home / METADATA_LOG)
            elif step:
                (home / METADATA_LOG).rename(kafka.data / METADATA_LOG)
            new.serve()
            expect_same(state, state_of(new), f"after move {step + 1}, to {new.name}")
            if step == 0:
                populate(thalweg, "b-")
                state = state_of(thalweg)
            elif step < 3:
                compact(new, "a-t")
    finally:
        kafka.discard()
        thalweg.discard()
