//! Consumer groups (KIP-848) in a whole broker: their members, offsets and timers.

use thalweg_engine_core::log::{Isolation, ReadRequest};

use super::member::{Consumer, SESSION_OVER, TOPIC, nobody};
use super::*;

const SHORT_RETENTION: [(&str, &str); 2] =
    [("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "20000")];

fn start() -> Rig {
    Rig::with_topic(&SimWorld::new(SimOptions::new(1)), &[])
}

#[test]
fn a_silent_member_loses_its_partitions_and_an_empty_group_has_no_member_memory() {
    let rig = start();
    let (mut alive, mut silent) = (Consumer::joined(&rig, "g", "a"), Consumer::joined(&rig, "g", "b"));
    rig.settle(&mut [&mut alive, &mut silent]);
    assert_eq!((alive.partitions().len(), silent.partitions().len()), (2, 2));
    (0..12).for_each(|_| rig.settle(&mut [&mut alive]));
    assert_eq!(alive.partitions(), [0, 1, 2, 3]);
    assert_eq!(silent.beat(&rig).unwrap_err().error, GroupError::UnknownMember);
    assert!(rig.shard.budget.members.used() > 0);
    rig.wait(SESSION_OVER);
    assert_eq!((rig.listed("g"), rig.shard.budget.members.used()), (Some((Kind::Consumer, "Empty")), 0));
}

#[test]
fn a_heartbeat_that_changes_nothing_writes_nothing_and_a_refused_one_creates_no_group() {
    let rig = start();
    let mut member = Consumer::joined(&rig, "g", "a");
    let written = rig.records("g");
    rig.create_topic("unrelated", 1);
    rig.settle(&mut [&mut member]);
    assert_eq!(rig.records("g"), written);
    let mut lost = Consumer { group: "other", ..member };
    assert_eq!(lost.beat(&rig), Err(GroupError::NotFound.with("Consumer group other not found.")));
    let mut invalid = Consumer { regex: Some("(a"), ..Consumer::new("other", "a") };
    let message = "SubscribedTopicRegex `(a` is not a valid regular expression: missing closing ).";
    assert_eq!(invalid.beat(&rig), Err(GroupError::InvalidRegex.with(message)));
    assert_eq!(testing::group_count(&rig.shard.groups), 1);
}

#[test]
fn a_burst_of_deferred_joins_is_stored_in_one_batch() {
    start().run(async |shard| {
        let join = |id| {
            let own = Rc::clone(&shard);
            shard.io.spawn("join", async move {
                own.io.defer().await;
                consumer_heartbeat(&own.groups, text("g"), Consumer::new("g", id).request(), None).await
            })
        };
        for joined in ["a", "b", "c", "d"].map(join) {
            joined.await.unwrap();
        }
        let log = testing::log_of(&shard.groups, "g").unwrap();
        let first_batch = ReadRequest { offset: 0, max_bytes: 1, at_least_one: true, once: true };
        assert_eq!(
            log.read_isolated(first_batch, Isolation::Replica).await.unwrap().next_offset,
            log.committed().get()
        );
    });
}

#[test]
fn members_follow_a_topic_that_is_deleted_and_created_again() {
    let rig = start();
    let mut member = Consumer::joined(&rig, "g", "a");
    rig.commit_as("g", member.identity(), 0).unwrap();
    let topic = TopicRef::Name(TOPIC.to_owned());
    rig.run(async |shard| {
        shard.control_plane.delete_topics(vec![topic], Duration::ZERO).await.remove(0).unwrap()
    });
    rig.settle(&mut [&mut member]);
    assert_eq!((member.partitions().len(), rig.fetch("g").unwrap().len()), (0, 0));
    rig.create_topic(TOPIC, 2);
    rig.settle(&mut [&mut member]);
    assert_eq!(member.owned, [(rig.shard.metadata.image().topic(TOPIC).unwrap().id, vec![0, 1])]);
}

#[test]
fn a_regular_expression_matches_whole_names_that_the_client_may_describe_and_finds_new_topics() {
    let rig = start();
    ["log-a", "log-secret", "old-log-b"].into_iter().for_each(|name| rig.create_topic(name, 1));
    let mut member = Consumer { regex: Some("log-.*"), ..Consumer::new("g", "a") };
    let mut topics_after = |seconds| {
        for _ in 0..seconds {
            member.beat_with(&rig, Some(Box::new(|topic| topic != "log-secret"))).unwrap();
            rig.wait(Duration::from_secs(1));
        }
        let image = rig.shard.metadata.image();
        let mut names =
            Vec::from_iter(member.owned.iter().map(|(id, _)| image.topic_by_id(*id).unwrap().name.clone()));
        names.sort();
        names
    };
    assert!(topics_after(1).is_empty(), "it is resolved outside the heartbeat");
    assert_eq!(topics_after(3), ["log-a"]);
    rig.create_topic("log-c", 1);
    assert_eq!(topics_after(3), ["log-a"], "at most every 10 s");
    assert_eq!(topics_after(8), ["log-a", "log-c"]);
}

/// See KIP-1251.
#[test]
fn an_older_epoch_commits_only_partitions_that_the_member_has_held_since() {
    let rig = start();
    let mut first = Consumer::joined(&rig, "g", "a");
    let old = first.identity();
    let mut second = Consumer::joined(&rig, "g", "b");
    rig.settle(&mut [&mut first, &mut second]);
    assert!(first.epoch > old.generation);
    assert_eq!(rig.commit_as("g", old.clone(), first.partitions()[0]), Ok(()));
    assert_eq!(rig.commit_as("g", old.clone(), second.partitions()[0]), Err(GroupError::StaleMemberEpoch));
    assert_eq!(rig.commit_as("g", nobody(), 0), Err(GroupError::UnknownMember));
    let fetch_as = |member: Identity| {
        let query = OffsetQuery {
            member: Some((Some(member.member_id), member.generation)),
            ..OffsetQuery::default()
        };
        rig.run(async |shard| fetch(&shard.groups, text("g"), query).await).map(|offsets| offsets.len())
    };
    assert_eq!([first.identity(), old].map(fetch_as), [Ok(1), Err(GroupError::StaleMemberEpoch)]);
}

#[test]
fn a_commit_to_a_missing_group_has_its_own_error_from_version_9() {
    let rig = start();
    let errors = [8, 9].map(|version| {
        let (member, offsets) = (Identity::default(), vec![(text(TOPIC), 0, committed(""))]);
        rig.run(async move |shard| commit(&shard.groups, text("g"), member, offsets, version).await)
    });
    assert_eq!(errors, [Err(GroupError::IllegalGeneration), Err(GroupError::NotFound)]);
}

#[test]
fn offsets_stay_while_their_topic_is_subscribed_and_the_group_expires_with_its_last_offset() {
    let rig = Rig::with_topic(&SimWorld::new(SimOptions::new(1)), &SHORT_RETENTION);
    let mut member = Consumer::joined(&rig, "g", "a");
    rig.commit_as("g", member.identity(), 0).unwrap();
    (0..25).for_each(|_| rig.settle(&mut [&mut member]));
    let deleted = rig.run(async |shard| {
        delete_offsets(&shard.groups, text("g"), vec![(text(TOPIC), 0)], Default::default()).await
    });
    assert_eq!((deleted, rig.fetch("g").unwrap().len()), (Ok(vec![Err(GroupError::Subscribed)]), 1));
    member.leave(&rig);
    rig.wait(Duration::from_secs(81));
    assert_eq!((rig.listed("g"), testing::offset_bytes(&rig.shard.groups)), (None, 0));
}

/// The members of a group on an idle topic restart, long after their last commit.
#[test]
fn the_offsets_of_an_empty_group_expire_counting_from_when_its_last_member_left() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::with_topic(&world, &SHORT_RETENTION);
    let mut member = Consumer::joined(&rig, "g", "a");
    rig.commit_as("g", member.identity(), 0).unwrap();
    (0..25).for_each(|_| rig.settle(&mut [&mut member]));
    member.leave(&rig);
    rig.wait(Duration::from_secs(21));
    assert_eq!(rig.fetch("g").unwrap().len(), 1);
    rig.stop();
    let rig = Rig::with_topic(&world, &SHORT_RETENTION);
    rig.wait(Duration::from_secs(25));
    assert_eq!(rig.fetch("g").unwrap().len(), 1);
    rig.wait(Duration::from_secs(25));
    assert_eq!(rig.listed("g"), None, "a restart of the broker does not postpone the expiry");
}

#[test]
fn at_the_memory_limit_new_members_are_refused_and_existing_ones_stay() {
    let rig = Rig::with_memory(&SimWorld::new(SimOptions::new(1)), 1 << 16);
    rig.create_topic(TOPIC, 4);
    let mut first = Consumer::joined(&rig, "g", "a");
    let refused =
        (0..1000).find_map(|number| Consumer::new("g", format!("m{number}").leak()).beat(&rig).err());
    assert_eq!(refused.map(|refusal| refusal.error), Some(GroupError::NotAvailable));
    assert_eq!(first.beat(&rig), Ok(()));
}

#[test]
fn group_metrics_count_groups_and_rebalances_by_kind() {
    let rig = start();
    Consumer::joined(&rig, "g", "a");
    rig.run(async |shard| join(&shard.groups, text("classic"), join_request(), &Latch::new()).await);
    let found = rig.run(async |shard| positions(&shard.groups).await);
    assert_eq!(
        found.kinds,
        [((Kind::Classic, "CompletingRebalance"), 1), ((Kind::Consumer, "Stable"), 1)].into()
    );
    assert_eq!(found.rebalances, [(Kind::Classic, 1), (Kind::Consumer, 1), (Kind::Share, 0)].into());
}
