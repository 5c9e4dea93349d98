//! Share groups and the share coordinator in a whole broker: durability, pruning and deletions.

use kafka_protocol::error::ResponseError;
use thalweg_coordinator::group::share;
use thalweg_coordinator::share_state::{ShareKey, StateBatch, StateError, StateUpdate};
use thalweg_engine_core::log::{Log, LogOptions};
use thalweg_metadata::SHARE_STATE_TOPIC;
use thalweg_protocol::batch::BatchBuilder;
use thalweg_runtime::join_all;

use super::member::TOPIC;
use super::*;

const SHARE_SETTINGS: [(&str, &str); 4] = [
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.snapshot.update.records.per.snapshot", "5"),
    ("share.coordinator.state.topic.prune.interval.ms", "10000"),
    ("share.coordinator.cold.partition.snapshot.interval.ms", "60000"),
];

fn start(world: &SimWorld) -> Rig {
    let rig = Rig::with_topic(world, &SHARE_SETTINGS);
    rig.run(async |shard| shard.share_state.start());
    rig
}

/// A broker on which the group `g` has one member, and state for all partitions of [`TOPIC`]. The first has 100 records.
fn joined(world: &SimWorld) -> Rig {
    let rig = start(world);
    let log = rig.shard.storage.log(rig.shard.metadata.image().partition(TOPIC, 0).unwrap()).unwrap();
    let batch =
        (0..100).fold(BatchBuilder::new(), |batch, _| batch.record(rig.shard.io.wall_clock_ms(), None, None));
    rig.run(async move |_| log.append(batch.build().into()).await.unwrap());
    assert_eq!(rig.share_beat(0).map(|response| response.assignment), Ok(Some(Vec::new())));
    rig.wait(Duration::from_secs(2));
    rig
}

fn world() -> SimWorld {
    SimWorld::new(SimOptions::new(1))
}

fn accepted(first_offset: i64, last_offset: i64) -> StateBatch {
    StateBatch { first_offset, last_offset, delivery_state: 2, delivery_count: 1 }
}

fn acceptance(offset: i64) -> StateUpdate {
    let batches = vec![accepted(offset, offset)];
    StateUpdate { state_epoch: 2, leader_epoch: 0, start_offset: 0, delivery_complete_count: 0, batches }
}

impl Rig {
    fn share_beat(&self, member_epoch: i32) -> Result<share::HeartbeatResponse, Refusal> {
        let topics = Some(vec![text(TOPIC)]);
        let request = share::Heartbeat { member_id: text("a"), member_epoch, topics, ..Default::default() };
        self.run(async |shard| share::heartbeat(&shard.groups, text("g"), request).await)
    }

    fn share_key(&self, partition: i32) -> ShareKey {
        ShareKey { group: text("g"), topic: self.shard.metadata.image().topic(TOPIC).unwrap().id, partition }
    }

    fn accept(&self, offset: i64) -> Result<(), StateError> {
        let key = self.share_key(0);
        self.run(async move |shard| shard.share_state.write(&key, acceptance(offset)).await)
    }

    fn share_batches(&self, partition: i32) -> Result<Vec<StateBatch>, ResponseError> {
        let key = self.share_key(partition);
        let read = self.run(async move |shard| shard.share_state.read(&key, 0).await);
        read.map(|state| state.batches).map_err(|error| error.error)
    }

    fn state_log(&self) -> Rc<Log> {
        let id = self.shard.metadata.image().partition(SHARE_STATE_TOPIC, 0).unwrap();
        self.shard.replicas.leader_log(id).unwrap()
    }
}

#[test]
fn a_power_loss_right_after_a_write_keeps_the_write_and_the_member() {
    for seed in 0..4 {
        let world = SimWorld::new(SimOptions::new(seed));
        let rig = joined(&world);
        let assigned = rig.share_beat(2).unwrap();
        (1..=8).for_each(|offset| rig.accept(offset).unwrap());
        let world = world.power_loss();
        drop(rig);
        let rig = start(&world);
        assert_eq!(rig.share_batches(0), Ok(vec![accepted(1, 8)]), "seed {seed}");
        assert_eq!(rig.share_beat(assigned.member_epoch), Ok(assigned), "seed {seed}");
    }
}

#[test]
fn concurrent_writes_wait_for_the_disk_once() {
    let world = world();
    let rig = joined(&world);
    world.inject(Fault::stall(Duration::from_secs(1)).on(OpKind::Write));
    let key = rig.share_key(0);
    let (results, waited) = rig.run(async move |shard| {
        let sent = shard.io.now();
        let writes = (1..=50).map(|offset| shard.share_state.write(&key, acceptance(offset)));
        (join_all(writes.collect()).await, shard.io.now().since(sent))
    });
    assert_eq!((results, waited.as_secs()), (vec![Ok(()); 50], 1));
}

/// The reload must also keep the earlier acceptance, although the topic was empty when its log was opened.
#[test]
fn a_failed_write_is_not_acknowledged_and_is_rolled_back_in_memory() {
    let rig = joined(&world());
    rig.accept(1).unwrap();
    let (key, log) = (rig.share_key(0), rig.state_log());
    // The batch passes the coordinator's check of its size, and fails in the log.
    let failed = rig.run(async move |shard| {
        let (options, mut writing) =
            (log.options(), std::pin::pin!(shard.share_state.write(&key, acceptance(2))));
        assert!(std::future::poll_fn(|cx| writing.as_mut().poll(cx).is_pending().into()).await);
        log.set_options(Arc::new(LogOptions { message_bytes_max: 70, ..(*options).clone() }));
        let failed = writing.await;
        log.set_options(options);
        failed
    });
    assert!(failed.is_err());
    assert_eq!(rig.share_batches(0), Ok(vec![accepted(1, 1)]));
}

#[test]
fn idle_partitions_hold_the_log_start_until_they_get_a_new_snapshot() {
    let world = world();
    let rig = joined(&world);
    (1..=20).for_each(|offset| rig.accept(offset).unwrap());
    rig.wait(Duration::from_secs(20));
    assert_eq!(rig.state_log().log_start().get(), 0);
    rig.wait(Duration::from_secs(120));
    let (first, end) = (rig.state_log().log_start().get(), rig.state_log().end().get());
    assert_eq!(end - first, 4, "one snapshot of each partition is left");
    rig.wait(Duration::from_secs(300));
    assert_eq!(rig.state_log().end().get(), end, "an idle coordinator writes nothing more");
    rig.stop();
    let rig = start(&world);
    assert_eq!([0, 3].map(|index| rig.share_batches(index)), [Ok(vec![accepted(1, 20)]), Ok(Vec::new())]);
}

#[test]
fn deleting_a_group_deletes_its_state_and_a_recreated_group_starts_empty() {
    let rig = joined(&world());
    rig.accept(1).unwrap();
    let delete_group = || rig.run(async |shard| delete(&shard.groups, vec![text("g")]).await.remove(0));
    assert_eq!((delete_group(), rig.share_batches(0)), (Err(GroupError::NonEmpty), Ok(vec![accepted(1, 1)])));
    rig.share_beat(-1).unwrap();
    assert_eq!((delete_group(), rig.share_batches(0)), (Ok(()), Err(ResponseError::InvalidRequest)));
    assert_eq!((rig.shard.budget.offsets.used(), rig.shard.budget.members.used()), (0, 0));
    assert_eq!(rig.share_beat(0).map(|response| response.member_epoch), Ok(2));
    rig.wait(Duration::from_secs(1));
    assert_eq!(rig.share_batches(0), Ok(Vec::new()));
}

/// A downgrade to Kafka 3.2.0 disables share groups first, and then deletes them.
#[test]
fn a_group_can_be_deleted_while_share_groups_are_disabled() {
    let world = world();
    let rig = joined(&world);
    rig.accept(1).unwrap();
    rig.stop();
    let rig = Rig::with_topic(&world, &[SHARE_SETTINGS[0], ("group.share.enable", "false")]);
    rig.run(async |shard| shard.share_state.start());
    let delete_group = || rig.run(async |shard| delete(&shard.groups, vec![text("g")]).await.remove(0));
    assert_eq!(delete_group(), Err(GroupError::NonEmpty));
    rig.wait(Duration::from_secs(50));
    assert_eq!((delete_group(), delete_group()), (Ok(()), Err(GroupError::NotFound)));
    rig.stop();
    let rig = start(&world);
    assert_eq!(rig.share_batches(0), Err(ResponseError::InvalidRequest));
    assert_eq!(rig.share_beat(0).map(|response| response.member_epoch), Ok(2));
}

#[test]
fn the_state_of_a_deleted_topic_is_removed_from_both_coordinators() {
    let rig = joined(&world());
    rig.share_beat(-1).unwrap();
    let topic = TopicRef::Name(TOPIC.to_owned());
    rig.run(async |shard| {
        shard.control_plane.delete_topics(vec![topic], Duration::ZERO).await.remove(0).unwrap()
    });
    rig.wait(Duration::from_secs(1));
    assert_eq!(rig.shard.budget.offsets.used(), testing::offset_bytes(&rig.shard.groups));
    assert_eq!(rig.shard.budget.members.used(), 0);
}

/// A slow initialization must not create state after the deletion, or a new group of that name would inherit it.
#[test]
fn a_deletion_waits_for_an_initialization_in_flight() {
    let world = world();
    let rig = start(&world);
    let stall = world.inject(Fault::stall(Duration::from_secs(3)).path(SHARE_STATE_TOPIC));
    rig.share_beat(0).unwrap();
    rig.share_beat(-1).unwrap();
    assert!(
        rig.shard.metadata.image().topic(SHARE_STATE_TOPIC).is_none()
            || rig.state_log().high_watermark().get() == 0
    );
    world.remove_fault(stall);
    assert_eq!(rig.run(async |shard| delete(&shard.groups, vec![text("g")]).await), [Ok(())]);
    rig.wait(Duration::from_secs(20));
    assert_eq!(rig.share_batches(0), Err(ResponseError::InvalidRequest));
}
