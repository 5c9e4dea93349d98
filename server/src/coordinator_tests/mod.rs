//! Tests of the coordinators in a standalone broker with one shard, on a simulated disk.

mod compression;
mod consumer;
mod durability;
mod large_commit;
mod member;
mod memory;
mod migration;
mod share;
mod transaction;

use std::future::Future;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use nix::errno::Errno;
use thalweg_config::{Properties, resolve};
use thalweg_coordinator::group::testing::{self, GROUPS_RESPONSE_BYTES_MAX, LOAD_BACKOFF_MAX};
use thalweg_coordinator::group::*;
use thalweg_engine_core::bounds::DIRECT_BYTES_MIN;
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::log::Durability;
use thalweg_engine_core::reactor::MeshEnd;
use thalweg_engine_core::reactor::sync::Latch;
use thalweg_engine_core::recovery::{RecoveryOptions, recover};
use thalweg_engine_core::runtime::{EngineOptions, ShardContext, seeds};
use thalweg_engine_core::storage::Storage;
use thalweg_engine_core::volume::SharedSyncs;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimRunner, SimWorld};
use thalweg_metadata::OFFSETS_TOPIC;
use thalweg_metadata::{
    self, Alteration, BrokerInfo, ConfigEdit, ConfigResource, EditKind, Metadata, MetadataImage, TopicRef,
};
use thalweg_runtime::Shard;
use thalweg_runtime::budget::MemoryBudget;
use thalweg_standalone::testing::StandalonePlane;
use uuid::Uuid;

use crate::broker::{ShardServices, Shared};
use thalweg_net::Connector;

/// The timeout of a test, in virtual time.
const LIMIT: Duration = Duration::from_secs(600);

const SETTINGS: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "2"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("message.max.bytes", "20000"),
];

/// A server without its network.
pub(crate) struct Rig {
    pub(crate) runner: SimRunner,
    pub(crate) shard: Rc<ShardServices>,
    _host: Rc<dyn thalweg_lifecycle::Host>,
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.runner.io(0).shutdown();
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

impl Rig {
    pub(crate) fn start(world: &SimWorld) -> Rig {
        let rig = Rig::without_groups(world);
        rig.run(async |shard| shard.groups.start());
        rig
    }

    /// A broker with this `coordinator.memory.bytes`, and with its groups loaded.
    pub(crate) fn with_memory(world: &SimWorld, coordinator_bytes: usize) -> Rig {
        let rig = Rig::with_budget(world, MemoryBudget::new(0, Some(coordinator_bytes)));
        rig.run(async |shard| shard.groups.start());
        rig.runner.run_for(Duration::from_secs(1)).unwrap();
        rig
    }

    /// A started broker whose groups are not loaded yet.
    fn without_groups(world: &SimWorld) -> Rig {
        Rig::with_budget(world, MemoryBudget::new(u64::MAX, None))
    }

    fn with_budget(world: &SimWorld, budget: MemoryBudget) -> Rig {
        Rig::with_settings(world, budget, &[])
    }

    fn with_settings(
        world: &SimWorld,
        budget: MemoryBudget,
        settings: &[(&'static str, &'static str)],
    ) -> Rig {
        let properties = Properties::from_iter(SETTINGS.into_iter().chain(settings.iter().copied()));
        let config = Arc::new(resolve(properties, 1).unwrap().0);
        let options = EngineOptions {
            dirs: vec![Path::new("/data").to_owned()],
            shards: 1,
            journals: 1,
            journal_bytes_max: config.journal_bytes,
            write_behind_bytes: config.write_behind_bytes,
            direct_bytes_min: DIRECT_BYTES_MIN,
            shared_syncs: SharedSyncs::default(),
            cache_bytes: config.cache_bytes,
            cold_read_rate: config.cold_read_rate,
            in_cluster: false,
            idle_poll: config.idle_poll,
            default_log_options: (*config.topic_defaults.log).clone(),
            retention_check_interval: config.retention_check_interval,
            cleaner: config.cleaner.clone(),
        };
        world.make_dirs("/data").unwrap();
        let recovery = RecoveryOptions {
            dirs: options.dirs.clone(),
            failed_dirs: Vec::new(),
            journals: 1,
            options: Arc::new(options.default_log_options.clone()),
            memory_bytes_max: options.cache_bytes,
        };
        let runner = SimRunner::new(world, 1);
        let io = runner.io(0).clone();
        let opened = runner.run(0, LIMIT, async move {
            let recovered = recover(&io, &recovery).await.unwrap();
            Storage::open(&io, seeds(&options, &recovered).remove(0)).await.unwrap()
        });
        let context =
            ShardContext { id: ShardId(0), shards: 1, io: runner.io(0).clone(), storage: opened.unwrap() };
        let broker = BrokerInfo { id: 1, cluster_id: "c".to_owned(), rack: None };
        let metadata = Arc::new(Metadata::new(MetadataImage::new(broker, Arc::clone(&config))));
        let (metrics, meters) = (Arc::default(), Arc::default());
        let connector = Arc::new(Connector::plain("PLAINTEXT"));
        let shard = Shard::attached(context, MeshEnd::for_shards(1).remove(0));
        let plane = thalweg_standalone::testing::plane(&shard, &config, &metadata);
        let shared = Shared {
            config,
            metadata,
            membership: None,
            connector,
            metrics,
            meters,
            budget: Arc::new(budget),
            share_sessions: Arc::default(),
            tiered: None,
        };
        let shard = ShardServices::new(&shard, Rc::<StandalonePlane>::clone(&plane), shared);
        let host = crate::broker::host::new(&shard, Default::default(), Default::default());
        let rig = Rig { runner, shard, _host: Rc::clone(&host) };
        rig.run(async move |shard| {
            plane.load(&host).await.unwrap();
            shard.groups.ensure_topic().await.unwrap();
        });
        rig
    }

    pub(crate) fn run<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        work: impl FnOnce(Rc<ShardServices>) -> F,
    ) -> T {
        self.runner.run(0, LIMIT, work(Rc::clone(&self.shard))).unwrap()
    }

    fn stop(self) {
        self.run(async |shard| shard.storage.shutdown().await.unwrap());
    }

    fn create_long_topic(&self) {
        let spec = thalweg_metadata::TopicSpec::with_defaults(long_topic().to_string());
        let created =
            self.run(async |shard| shard.control_plane.auto_create_topics(vec![spec]).await.remove(0));
        created.unwrap();
    }

    /// Commits offset 7 for `count` partitions of a topic with a long name.
    fn commit(&self, group: &'static str, count: i32) {
        self.run(async move |shard| {
            for first in (0..count).step_by(50) {
                let offsets =
                    (first..count.min(first + 50)).map(|index| (long_topic(), index, committed("")));
                let nobody = Identity { generation: -1, ..Identity::default() };
                commit(&shard.groups, text(group), nobody, offsets.collect(), 9).await.unwrap();
            }
        });
    }

    fn fetch(&self, group: &'static str) -> Result<Vec<Fetched>, GroupError> {
        self.run(async move |shard| fetch(&shard.groups, text(group), OffsetQuery::default()).await)
    }
}

fn long_topic() -> StrBytes {
    text(&"t".repeat(200))
}

fn committed(metadata: &str) -> CommittedOffset {
    CommittedOffset {
        offset: 7,
        leader_epoch: -1,
        metadata: text(metadata),
        commit_ms: 0,
        expire_ms: None,
        topic_id: uuid::Uuid::nil(),
    }
}

/// A batch of 500 tombstones can exceed the topic's size limit. If only the last, smaller batch were stored
/// and acknowledged, the offsets would come back at the next start.
#[test]
fn a_group_that_is_deleted_stays_deleted_however_large_its_tombstones_are() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::start(&world);
    rig.create_long_topic();
    rig.commit("g", 520);
    assert_eq!(rig.run(async |shard| delete(&shard.groups, vec![text("g")]).await), [Ok(())]);
    assert_eq!((rig.fetch("g").unwrap().len(), testing::offset_bytes(&rig.shard.groups)), (0, 0));
    rig.stop();
    let rig = Rig::start(&world);
    rig.runner.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(rig.fetch("g").unwrap().len(), 0);
}

#[test]
fn offsets_are_deleted_with_their_topic() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::start(&world);
    rig.create_long_topic();
    rig.commit("g", 60);
    let long = TopicRef::Name(long_topic().to_string());
    rig.run(async |shard| {
        shard.control_plane.delete_topics(vec![long], Duration::ZERO).await.remove(0).unwrap()
    });
    assert_eq!(rig.fetch("g").unwrap().len(), 0);
    // Simulate a crash between the removal of a topic and the tombstones of its offsets.
    rig.commit("g", 60);
    assert_eq!(rig.fetch("g").unwrap().len(), 60);
    rig.stop();
    let rig = Rig::start(&world);
    rig.runner.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(rig.fetch("g").unwrap().len(), 0);
    rig.create_long_topic();
    rig.stop();
    let rig = Rig::start(&world);
    rig.runner.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(rig.fetch("g").unwrap().len(), 0, "the tombstones were stored");
}

#[test]
fn a_group_without_members_is_deleted_with_its_last_offset() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::start(&world);
    rig.create_long_topic();
    rig.commit("g", 2);
    for (index, groups_left) in [(0, 1), (1, 0)] {
        let deleted = rig.run(async move |shard| {
            delete_offsets(&shard.groups, text("g"), vec![(long_topic(), index)], Default::default()).await
        });
        assert_eq!(deleted, Ok(vec![Ok(())]));
        assert_eq!(rig.run(async |shard| list(&shard.groups).await.unwrap().0).len(), groups_left);
    }
    rig.commit("g", 1);
    assert_eq!(rig.fetch("g").unwrap().len(), 1);
}

#[test]
fn a_read_that_fails_once_does_not_make_groups_unavailable() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::start(&world);
    rig.create_long_topic();
    rig.commit("g", 60);
    rig.stop();
    let rig = Rig::without_groups(&world);
    let fault = world.inject(Fault::error(Errno::EIO).on(OpKind::Read).path(OFFSETS_TOPIC));
    rig.run(async |shard| shard.groups.start());
    rig.runner.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(rig.fetch("g"), Err(GroupError::Loading));
    assert_eq!(rig.run(async |shard| list(&shard.groups).await.unwrap().1), Some(GroupError::Loading));
    world.remove_fault(fault);
    rig.runner.run_for(LOAD_BACKOFF_MAX).unwrap();
    assert_eq!(rig.fetch("g").unwrap().len(), 60);
    assert_eq!(rig.run(async |shard| list(&shard.groups).await.unwrap().1), None);
}

#[test]
fn listing_groups_reports_a_partition_that_failed_to_load() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::start(&world);
    rig.commit("g", 1);
    testing::fail_partition(&rig.shard.groups, "g").unwrap();
    let (groups, missing) = rig.run(async |shard| list(&shard.groups).await.unwrap());
    assert_eq!((groups.len(), missing), (0, Some(GroupError::NotAvailable)));
}

#[test]
fn a_response_about_several_groups_is_bounded_and_the_rest_can_be_retried() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::start(&world);
    let metadata = "m".repeat(GROUPS_RESPONSE_BYTES_MAX);
    for name in ["a", "b"] {
        testing::insert_group(&rig.shard.groups, name, (text("t"), 0, committed(&metadata))).unwrap();
    }
    let fetch = |names: &'static [&'static str]| {
        let wanted = names.iter().map(|name| (text(name), OffsetQuery::default())).collect();
        let fetched = rig.run(async |shard| fetch_several(&shard.groups, wanted).await);
        fetched.into_iter().map(|fetched| fetched.map(|offsets| offsets.len())).collect::<Vec<_>>()
    };
    assert_eq!(fetch(&["none", "a", "b", "none"])[..3], [Ok(0), Ok(1), Err(GroupError::NotAvailable)]);
    assert_eq!(fetch(&["b"]), [Ok(1)]);
}

fn join_request() -> Join {
    Join {
        member_id: StrBytes::new(),
        instance_id: None,
        client_id: text("c"),
        client_host: text("/h"),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: text("consumer"),
        protocols: vec![(text("range"), Bytes::new())],
        requires_member_id: false,
        can_skip_assignment: false,
        random_id: Uuid::from_u128(1),
    }
}

/// Groups must not outlive the offsets topic until the next offset expiry check, or they would accept commits
/// that are stored nowhere.
#[test]
fn groups_are_unloaded_with_the_offsets_topic_and_waiting_requests_get_a_response() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::start(&world);
    rig.commit("other", 3);
    let first = rig.run(async |shard| join(&shard.groups, text("g"), join_request(), &Latch::new()).await);
    let request = Sync {
        member: Identity {
            member_id: first.member_id.clone(),
            generation: first.generation,
            ..Identity::default()
        },
        protocol_type: None,
        protocol: None,
        assignments: Vec::new(),
    };
    assert_eq!(
        rig.run(async |shard| sync(&shard.groups, text("g"), request, &Latch::new()).await).error,
        None
    );
    let shard = Rc::clone(&rig.shard);
    let second = Join { random_id: Uuid::from_u128(2), ..join_request() };
    let waits = rig
        .runner
        .io(0)
        .spawn("join", async move { join(&shard.groups, text("g"), second, &Latch::new()).await });
    rig.runner.run_for(Duration::from_millis(100)).unwrap();
    rig.run(async |shard| {
        let offsets_topic = TopicRef::Name(OFFSETS_TOPIC.to_owned());
        shard.control_plane.delete_topics(vec![offsets_topic], Duration::ZERO).await.remove(0).unwrap();
    });
    assert_eq!((testing::group_count(&rig.shard.groups), testing::offset_bytes(&rig.shard.groups)), (0, 0));
    assert_eq!(rig.run(async |_| waits.await).error, Some(GroupError::NotCoordinator));
}

#[test]
fn group_records_are_durable_regardless_of_the_topics_durability() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::start(&world);
    let durability = |rig: &Rig| testing::log_of(&rig.shard.groups, "g").unwrap().options().durability;
    let edit =
        ConfigEdit { name: "durability".to_owned(), kind: EditKind::Set, value: Some("memory".to_owned()) };
    let alteration = Alteration {
        resource: ConfigResource::Topic(OFFSETS_TOPIC.to_owned()),
        edits: vec![edit],
        replaces: false,
    };
    let altered = rig.run(async |shard| shard.control_plane.alter_configs(vec![alteration], false).await);
    assert_eq!(altered, [Ok(())]);
    assert_eq!(durability(&rig), Durability::Disk);
    rig.stop();
    let rig = Rig::start(&world);
    let configured = rig.shard.metadata.image().topic(OFFSETS_TOPIC).unwrap().config.log.durability;
    assert_eq!((configured, durability(&rig)), (Durability::Memory, Durability::Disk));
}
