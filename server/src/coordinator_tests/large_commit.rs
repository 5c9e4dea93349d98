//! Commits, fetches and deletions of offsets that are prepared over many turns, and what may happen in between.

use bytes::BytesMut;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetCommitResponse, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable};
use thalweg_engine_core::format::metadata_record::RemoveTopicRecord;
use thalweg_engine_core::reactor::Task;

use super::*;
use crate::api::{Client, GroupServices, Handler, Reply, Request, k08_offset_commit};
use crate::authorizer::Authorizer;
use crate::security::{ActiveListener, ListenerSecurity, Session};

const OFFSETS: usize = 3000;

fn start(coordinator_bytes: usize) -> Rig {
    let (world, budget) = (SimWorld::new(SimOptions::new(1)), MemoryBudget::new(0, Some(coordinator_bytes)));
    let rig = Rig::with_settings(&world, budget, &[("message.max.bytes", "1000000")]);
    rig.run(async |shard| shard.groups.start());
    rig.runner.run_for(Duration::from_secs(1)).unwrap();
    rig.create_long_topic();
    rig.commit("g", 1);
    rig
}

fn spawn_commit(shard: &ShardServices, count: usize) -> Task<Result<(), GroupError>> {
    let offsets = (0..).take(count).map(|index| (long_topic(), index, committed(""))).collect();
    let (groups, image) = (Rc::clone(&shard.groups), shard.metadata.snapshot());
    let nobody = Identity { generation: -1, ..Identity::default() };
    shard
        .io
        .spawn("commit", async move { commit_in_turns(&groups, text("g"), nobody, offsets, 9, image).await })
}

/// A commit that has allocated some of its entries.
async fn begun_commit(shard: &ShardServices) -> Task<Result<(), GroupError>> {
    begun(shard, spawn_commit(shard, OFFSETS)).await
}

async fn begun<T: std::fmt::Debug + 'static>(shard: &ShardServices, commit: Task<T>) -> Task<T> {
    let before = testing::offset_bytes(&shard.groups);
    for _ in 0..100 {
        shard.io.yield_now().await;
        if testing::offset_bytes(&shard.groups) > before {
            return commit;
        }
    }
    panic!("the commit has not begun: {:?}", commit.await);
}

fn assert_leaves_nothing(rig: &Rig, attempt: impl AsyncFnOnce(Rc<ShardServices>) + 'static) {
    let before = testing::offset_bytes(&rig.shard.groups);
    rig.run(move |shard| async move { attempt(shard).await });
    rig.runner.run_for(Duration::from_millis(100)).unwrap();
    assert_eq!((rig.fetch("g").unwrap().len(), testing::offset_bytes(&rig.shard.groups)), (1, before));
}

#[test]
fn a_large_commit_becomes_visible_as_a_whole_and_can_be_deleted() {
    let rig = start(1 << 30);
    rig.run(async |shard| {
        let commit = begun_commit(&shard).await;
        for _ in 0..20 {
            let fetched = fetch(&shard.groups, text("g"), OffsetQuery::default()).await.unwrap();
            assert!([1, OFFSETS].contains(&fetched.len()));
            shard.io.yield_now().await;
        }
        assert_eq!(commit.await, Ok(()));
    });
    assert_eq!(rig.fetch("g").unwrap().len(), OFFSETS);
    let keys = (1..).take(OFFSETS).chain([1]).map(|index| (long_topic(), index)).collect();
    let deleted =
        rig.run(async |shard| delete_offsets(&shard.groups, text("g"), keys, Default::default()).await);
    assert_eq!((deleted, rig.fetch("g").unwrap().len()), (Ok(vec![Ok(()); OFFSETS + 1]), 1));
}

#[test]
fn a_large_commit_that_is_cancelled_leaves_nothing() {
    assert_leaves_nothing(&start(1 << 30), async |shard| drop(begun_commit(&shard).await));
}

#[test]
fn a_large_commit_is_held_to_the_limits_of_size_and_memory() {
    assert_leaves_nothing(&start(1 << 20), async |shard| {
        assert_eq!(spawn_commit(&shard, OFFSETS).await, Err(GroupError::NotAvailable));
        assert_eq!(spawn_commit(&shard, 2 * OFFSETS).await, Err(GroupError::RecordTooLarge));
    });
}

#[test]
fn a_large_commit_fails_if_a_member_joins_meanwhile() {
    assert_leaves_nothing(&start(1 << 30), async |shard| {
        let commit = begun_commit(&shard).await;
        assert_eq!(join(&shard.groups, text("g"), join_request(), &Latch::new()).await.error, None);
        assert_eq!(commit.await, Err(GroupError::UnknownMember));
    });
}

#[test]
fn a_large_commit_fails_if_its_topic_is_deleted_meanwhile() {
    assert_leaves_nothing(&start(1 << 30), async |shard| {
        let commit = begun_commit(&shard).await;
        let topic_id = shard.metadata.image().topic(&long_topic()).unwrap().id;
        shard.metadata.apply(&[RemoveTopicRecord { topic_id }.into()]).unwrap();
        assert_eq!(commit.await, Err(GroupError::NotAvailable));
    });
}

fn client(shard: &ShardServices) -> Rc<Client> {
    let security =
        ListenerSecurity { settings: shard.config.listeners[0].clone(), tls: None, token_keys: None };
    Rc::new(Client {
        connection_id: 0,
        peer: "127.0.0.1:1".parse().unwrap(),
        listener: Arc::new(ActiveListener::new(Arc::new(security))),
        last_received: Default::default(),
        session: Session::new(false),
        dialect: Default::default(),
        quota_state: Default::default(),
        affinity: Default::default(),
        gone: Default::default(),
    })
}

/// Commits offset 8 for partition 0 of `topics` through the handler of large requests, and returns the error codes.
async fn request_commit(shard: Rc<ShardServices>, topics: Vec<StrBytes>) -> Vec<i16> {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(8);
    let topic = |name| {
        OffsetCommitRequestTopic::default()
            .with_name(TopicName(name))
            .with_partitions(vec![partition.clone()])
    };
    let body = OffsetCommitRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_topics(topics.into_iter().map(topic).collect());
    let (api, version, mut frame) = (&k08_offset_commit::LARGE, 7, BytesMut::new());
    body.encode(&mut frame, version).unwrap();
    let (frame, client_id, client, received) = (frame.freeze(), Bytes::new(), client(&shard), shard.io.now());
    let request = Request { api, version, correlation_id: 1, client_id, frame, body_at: 0, client, received };
    let services = GroupServices {
        io: shard.io.clone(),
        config: Arc::clone(&shard.config),
        metadata: Arc::clone(&shard.metadata),
        authorizer: Authorizer::new(None, Arc::clone(&shard.metadata)),
        groups: Rc::clone(&shard.groups),
    };
    let Handler::Group(handle) = api.handler else { panic!("not a group API") };
    let Reply::Frame(frame) = handle(Rc::new(services), request).await.unwrap() else {
        panic!("no response")
    };
    let response = OffsetCommitResponse::decode(&mut Bytes::from(frame.pieces.concat()).slice(8..), version);
    response.unwrap().topics.iter().map(|topic| topic.partitions[0].error_code).collect()
}

/// The first attempt fails as a whole, but Kafka commits the other topics.
#[test]
fn a_large_commit_is_retried_without_a_topic_that_is_deleted_meanwhile() {
    let rig = start(1 << 30);
    assert_leaves_nothing(&rig, async |shard| {
        let spec = thalweg_metadata::TopicSpec::with_defaults("deleted".to_owned());
        let topic_id = shard.control_plane.auto_create_topics(vec![spec]).await.remove(0).unwrap().id;
        let topics = [vec![text("deleted")], vec![long_topic(); OFFSETS]].concat();
        let commit = begun(&shard, shard.io.spawn("commit", request_commit(Rc::clone(&shard), topics))).await;
        shard.metadata.apply(&[RemoveTopicRecord { topic_id }.into()]).unwrap();
        assert_eq!(
            commit.await,
            [vec![ResponseError::UnknownTopicOrPartition.code()], vec![0; OFFSETS]].concat()
        );
    });
    assert!(matches!(&rig.fetch("g").unwrap()[0], (_, 0, Ok(Some(stored))) if stored.offset == 8));
}

#[test]
fn the_last_offset_of_a_partition_in_a_large_commit_wins() {
    let rig = start(1 << 30);
    let entry =
        |offset: i64| (text(&format!("a{}", offset % 3)), 0, CommittedOffset { offset, ..committed("") });
    let offsets = (0..3000).rev().map(entry).collect();
    rig.run(async move |shard| {
        let nobody = Identity { generation: -1, ..Identity::default() };
        commit_in_turns(&shard.groups, text("g"), nobody, offsets, 9, shard.metadata.snapshot())
            .await
            .unwrap();
    });
    let expected = [0, 1, 2].map(entry).map(|(topic, index, stored)| (topic, index, Ok(Some(stored))));
    assert_eq!(rig.fetch("g").unwrap()[..3], expected);
}

#[test]
fn a_large_commit_fails_if_its_group_is_deleted_meanwhile() {
    let rig = start(1 << 30);
    rig.run(async |shard| {
        let commit = begun_commit(&shard).await;
        assert_eq!(delete(&shard.groups, vec![text("g")]).await, [Ok(())]);
        assert_eq!(commit.await, Err(GroupError::NotAvailable));
    });
    assert_eq!((rig.fetch("g").unwrap().len(), testing::offset_bytes(&rig.shard.groups)), (0, 0));
}

#[test]
fn many_offsets_are_fetched_and_deleted_in_parts() {
    let rig = start(1 << 30);
    rig.run(async |shard| {
        let keys: Vec<_> = (0..OFFSETS as i32).map(|at| (text(&format!("t{:04}", at / 7)), at % 7)).collect();
        let offsets = keys.iter().map(|(topic, index)| (topic.clone(), *index, committed(""))).collect();
        let nobody = Identity { generation: -1, ..Identity::default() };
        commit(&shard.groups, text("g"), nobody, offsets, 9).await.unwrap();
        let keys = [keys, vec![(long_topic(), 0)]].concat();
        let expected: Vec<Fetched> =
            keys.iter().map(|(topic, index)| (topic.clone(), *index, Ok(Some(committed(""))))).collect();
        for partitions in [None, Some(keys)] {
            let query = OffsetQuery { partitions, ..OffsetQuery::default() };
            assert!(fetch(&shard.groups, text("g"), query.clone()).await.unwrap() == expected);
            assert!(
                fetch_several(&shard.groups, vec![(text("g"), query)]).await.remove(0).unwrap() == expected
            );
        }
        assert_eq!(records_during_deletion(&shard).await, OFFSETS + 1);
    });
}

/// Deletes the group, and returns the number of records that its log has got meanwhile.
async fn records_during_deletion(shard: &ShardServices) -> usize {
    let log = testing::log_of(&shard.groups, "g").unwrap();
    let before = log.end().get();
    assert_eq!(delete(&shard.groups, vec![text("g")]).await, [Ok(())]);
    usize::try_from(log.end().get() - before).unwrap()
}

#[test]
fn an_offset_that_is_committed_while_its_group_is_being_deleted_gets_a_tombstone() {
    start(1 << 30).run(async |shard| {
        spawn_commit(&shard, OFFSETS).await.unwrap();
        let (groups, nobody) = (Rc::clone(&shard.groups), Identity { generation: -1, ..Identity::default() });
        // It runs in the deletion's first pause, and its topic sorts before those that are already encoded.
        let late = shard.io.spawn("commit", async move {
            commit(&groups, text("g"), nobody, vec![(text("a"), 0, committed(""))], 9).await
        });
        assert_eq!((records_during_deletion(&shard).await, late.await), (OFFSETS + 2, Ok(())));
    });
}

#[test]
fn the_offsets_of_many_deleted_topics_get_tombstones_also_if_one_is_committed_meanwhile() {
    for has_late_commit in [false, true] {
        assert_leaves_nothing(&start(1 << 30), async move |shard| {
            let names = || (0..OFFSETS).map(|number| format!("a{number:04}"));
            let nobody = Identity { generation: -1, ..Identity::default() };
            let offsets = names().map(|name| (text(&name), 0, committed(""))).collect();
            commit(&shard.groups, text("g"), nobody.clone(), offsets, 9).await.unwrap();
            let log = testing::log_of(&shard.groups, "g").unwrap();
            let (before, groups, deleted) = (log.end().get(), Rc::clone(&shard.groups), names().collect());
            let deletion = shard.io.spawn("deletion", async move { topics_deleted(&groups, deleted).await });
            if has_late_commit {
                shard.io.yield_now().await;
                shard.io.yield_now().await;
                assert_eq!(log.end().get(), before);
                // Its topic is among those that are already encoded.
                commit(&shard.groups, text("g"), nobody, vec![(text("a0000"), 1, committed(""))], 9)
                    .await
                    .unwrap();
            }
            deletion.await;
            assert_eq!(
                usize::try_from(log.end().get() - before),
                Ok(OFFSETS + 2 * usize::from(has_late_commit))
            );
        });
    }
}

/// In a cluster, the offsets of a deleted topic are removed in the background. That removed acknowledged commits of its successor.
#[test]
fn a_commit_for_a_recreated_topic_is_refused_until_the_old_offsets_have_tombstones() {
    let rig = start(1 << 30);
    rig.run(async |shard| {
        spawn_commit(&shard, OFFSETS).await.unwrap();
        let deleted =
            (0..OFFSETS).map(|number| number.to_string()).chain([long_topic().to_string()]).collect();
        let groups = Rc::clone(&shard.groups);
        let deletion = shard.io.spawn("deletion", async move { topics_deleted(&groups, deleted).await });
        shard.io.yield_now().await;
        let first_commit = || {
            let nobody = Identity { generation: -1, ..Identity::default() };
            commit(&shard.groups, text("g"), nobody, vec![(long_topic(), 0, committed(""))], 9)
        };
        assert_eq!(first_commit().await, Err(GroupError::Loading));
        deletion.await;
        assert_eq!(first_commit().await, Ok(()));
    });
    assert_eq!(rig.fetch("g").unwrap().len(), 1);
}
