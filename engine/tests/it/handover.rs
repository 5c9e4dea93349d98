//! Log directories that pass between Thalweg and a Kafka broker in KRaft mode: the guard that stops Kafka
//! from starting, the broker epoch, stale state and stray logs.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::format::clean_shutdown::{self, FILE_NAME as MARKER};
use thalweg_engine_core::format::names::PartitionDirectory;
use thalweg_engine_core::format::{partition_metadata, topic_id};
use thalweg_engine_core::handover::{
    GUARD_NAME, Handover, KRAFT_MARK_NAME, forget_previous_broker_epoch, previous_broker_epoch,
};
use thalweg_engine_core::id::{METADATA_TOPIC_ID, PartitionId, TopicPartition};
use thalweg_engine_core::io::Driver;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::runtime::{EngineOptions, write_clean_stop};
use thalweg_engine_sim::{CrashPoint, Fault, OpKind, SimOptions, SimRunner, SimWorld};
use thalweg_protocol::batch::stamp;

use crate::faults::{append, create, ids, numbered, partition};
use crate::harness::{LIMIT, Server, engine_options, small_options};
use crate::kafka_in_between::{put_recovery_point, segment};

const DIRS: [&str; 2] = ["/data", "/other"];
const KAFKAS_MARKER: &[u8] = br#"{"version":0,"brokerEpoch":40}"#;

fn options() -> EngineOptions {
    EngineOptions { dirs: DIRS.map(Into::into).into(), ..engine_options(1) }
}

fn start(world: &SimWorld) -> Server {
    Server::try_start_with(world, &options(), Handover::KRaft).unwrap()
}

fn with_io<T: 'static>(server: &Server, work: impl AsyncFnOnce(Io) -> T + 'static) -> T {
    let io = server.runner.io(0).clone();
    server.runner.run(0, LIMIT, async move { work(io).await }).unwrap()
}

fn register(server: &Server, broker_epoch: i64) {
    server.storages[0].set_broker_epoch(broker_epoch);
    for dir in DIRS {
        with_io(server, async move |io| forget_previous_broker_epoch(&io, dir.as_ref()).await).unwrap();
    }
}

fn previous_epochs(server: &Server) -> [i64; 2] {
    DIRS.map(|dir| with_io(server, async move |io| previous_broker_epoch(&io, dir.as_ref()).await).unwrap())
}

fn stop(world: &SimWorld, server: Server) -> SimWorld {
    server.shutdown().unwrap();
    let shards = [server.storages[0].clean_shutdown_state().unwrap()];
    with_io(&server, async move |io| write_clean_stop(&io, &shards).await).unwrap();
    drop(server);
    world.power_loss()
}

fn kill(world: &SimWorld, server: Server) -> SimWorld {
    drop(server);
    world.power_loss()
}

/// A server registered with broker epoch 29, with the batches 1 to 3 in `/data/topic1-0`.
fn running() -> (SimWorld, Server) {
    let world = SimWorld::new(SimOptions::new(5));
    let server = start(&world);
    register(&server, 29);
    let id = create(&server, 1);
    for n in 1..=3 {
        append(&server, id, numbered(n, 1_000)).unwrap();
    }
    (world, server)
}

fn stopped() -> SimWorld {
    let (world, server) = running();
    stop(&world, server)
}

fn names(world: &SimWorld, dir: &str) -> Vec<String> {
    world.driver().list_dir(Path::new(dir)).unwrap().into_iter().map(|entry| entry.name).collect()
}

fn has(world: &SimWorld, dir: &str, name: &str) -> bool {
    names(world, dir).iter().any(|one| one == name)
}

fn stored_epochs(world: &SimWorld) -> [Option<i64>; 2] {
    DIRS.map(|dir| Some(clean_shutdown::decode(&world.read_file(format!("{dir}/{MARKER}"))?)?.broker_epoch))
}

/// Removes a path recursively, like `rm -r`.
fn remove(world: &SimWorld, path: String) {
    let runner = SimRunner::new(world, 1);
    let io = runner.io(0).clone();
    let removal = async move {
        let Ok(entries) = io.list_dir(path.as_ref()).await else { return io.unlink(&path).await };
        for entry in entries {
            io.unlink(format!("{path}/{}", entry.name)).await?;
        }
        io.remove_dir(&path).await
    };
    runner.run(0, LIMIT, removal).unwrap().unwrap();
    runner.io(0).shutdown();
}

fn batches(numbers: &[u64]) -> Vec<u8> {
    let stamped = |(offset, number): (i64, &u64)| {
        let mut batch = numbered(*number, 1_000).to_vec();
        stamp(&mut batch, offset, i32::from(*number > 3));
        batch
    };
    (0..).zip(numbers).flat_map(stamped).collect()
}

#[test]
fn a_clean_shutdown_stores_the_broker_epoch_in_every_directory_and_lets_kafka_start() {
    let world = stopped();
    assert_eq!(stored_epochs(&world), [Some(29); 2], "also in the one without partitions");
    assert!(DIRS.iter().all(|dir| !has(&world, dir, GUARD_NAME) && has(&world, dir, KRAFT_MARK_NAME)));
    let server = start(&world);
    assert_eq!((previous_epochs(&server), server.report.clean), ([29; 2], true));
    assert_eq!(ids(&server, partition(1)), [1, 2, 3]);
}

#[test]
fn after_a_crash_there_is_no_epoch_and_kafka_cannot_start() {
    let world = stopped();
    let server = start(&world);
    register(&server, 30);
    append(&server, partition(1), numbered(4, 1_000)).unwrap();
    let world = kill(&world, server);
    assert_eq!(stored_epochs(&world), [None; 2]);
    assert!(
        DIRS.iter().all(|dir| has(&world, dir, GUARD_NAME))
            && PartitionDirectory::parse(GUARD_NAME).is_none()
    );
    // Kafka creates its checkpoint files before the guard stops its start.
    put_recovery_point(&world, 0);
    let server = start(&world);
    assert_eq!((previous_epochs(&server), ids(&server, partition(1))), ([-1; 2], vec![1, 2, 3, 4]));
}

/// The case of Kafka's bug KAFKA-15375.
#[test]
fn a_start_that_never_registers_neither_loses_nor_invents_a_broker_epoch() {
    let world = stopped();
    let world = kill(&world, start(&world));
    assert_eq!(stored_epochs(&stop(&world, start(&world))), [Some(29); 2]);

    let (world, server) = running();
    let world = kill(&world, server);
    assert_eq!(stored_epochs(&stop(&world, start(&world))), [Some(-1); 2]);
}

#[test]
fn a_failed_directory_prevents_the_clean_shutdown_marker_in_all_directories() {
    let (world, server) = running();
    world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path("journal").nth(1));
    assert!(append(&server, partition(1), numbered(4, 100)).is_err());
    let storage = Rc::clone(&server.storages[0]);
    assert!(with_io(&server, async move |_| storage.shutdown().await).is_err());
    assert!(server.storages[0].clean_shutdown_state().is_none());
}

/// Kafka truncates and refetches a follower's log after a leader change. Its size is then at most what the
/// checkpoint expects.
#[test]
fn a_log_that_kafka_truncated_and_refetched_overrides_the_checkpoint() {
    for (numbers, marker) in
        [(&[1, 2, 7][..], Some(KAFKAS_MARKER)), (&[1], Some(KAFKAS_MARKER)), (&[1, 7], None)]
    {
        let world = stopped();
        world.put_file(segment(0), &batches(numbers)).unwrap();
        match marker {
            Some(marker) => world.put_file(format!("/data/{MARKER}"), marker).unwrap(),
            None => remove(&world, format!("/data/{MARKER}")),
        }
        let server = start(&world);
        assert_eq!(ids(&server, partition(1)), numbers);
        assert_eq!(server.log(partition(1)).unwrap().last_epoch(), i32::from(numbers.contains(&7)));
        assert_eq!(previous_epochs(&server)[0], if marker.is_some() { 40 } else { -1 });
    }
}

/// The operator has removed the guards after a crash, and Kafka has truncated the log to one batch and crashed too.
fn forced() -> SimWorld {
    let (world, server) = running();
    let world = kill(&world, server);
    DIRS.iter().for_each(|dir| remove(&world, format!("{dir}/{GUARD_NAME}")));
    world.put_file(segment(0), &batches(&[7])).unwrap();
    put_recovery_point(&world, 0);
    world
}

#[test]
fn a_journal_made_stale_by_a_kafka_run_is_kept_but_not_replayed() {
    let world = forced();
    assert_eq!(ids(&start(&world), partition(1)), [7]);
    assert!(names(&world, "/data").iter().any(|name| name.ends_with(".stale")));
}

#[test]
fn the_journal_is_replayed_if_the_guard_is_gone_but_kafka_has_not_run() {
    let world = stopped();
    let server = start(&world);
    register(&server, 30);
    append(&server, partition(1), numbered(4, 1_000)).unwrap();
    let world = kill(&world, server);
    remove(&world, format!("/data/{GUARD_NAME}"));
    assert_eq!(ids(&start(&world), partition(1)), [1, 2, 3, 4]);
}

#[test]
fn a_power_loss_at_any_sync_of_a_takeover_changes_nothing() {
    let after_kafka = stopped();
    after_kafka.put_file(segment(0), &batches(&[7])).unwrap();
    after_kafka.put_file(format!("/data/{MARKER}"), KAFKAS_MARKER).unwrap();
    for (before, epoch) in [(after_kafka, 40), (forced(), -1)] {
        for sync in 1.. {
            let world = before.fork(sync);
            world.crash_at(CrashPoint::SyncIssued(world.syncs_issued() + sync));
            drop(Server::try_start_with(&world, &options(), Handover::KRaft));
            if !world.is_dead() {
                assert!(sync > 10);
                break;
            }
            let server = start(&world.power_loss());
            assert_eq!(
                (ids(&server, partition(1)), previous_epochs(&server)[0]),
                (vec![7], epoch),
                "sync {sync}"
            );
        }
    }
}

#[test]
fn the_journal_of_a_crashed_zookeeper_member_is_replayed() {
    let world = SimWorld::new(SimOptions::new(5));
    let server = Server::start(&world, &options());
    let id = create(&server, 1);
    let world = stop(&world, server);
    let server = Server::start(&world, &options());
    append(&server, id, numbered(1, 1_000)).unwrap();
    assert_eq!(ids(&start(&kill(&world, server)), id), [1]);
}

#[test]
fn a_first_start_that_never_registers_still_allows_a_rollback_to_zookeeper() {
    let world = SimWorld::new(SimOptions::new(5));
    let world = stop(&world, Server::start(&world, &options()));
    let world = stop(&world, start(&world));
    assert!(!has(&world, "/data", GUARD_NAME) && !has(&world, "/data", KRAFT_MARK_NAME));
    let world = stopped();
    assert!(has(&stop(&world, start(&world)), "/data", KRAFT_MARK_NAME));
}

#[test]
fn a_directory_that_leaves_its_cluster_keeps_its_records_and_loses_its_marker_files() {
    let (world, server) = running();
    let world = kill(&world, server);
    assert_eq!(ids(&Server::start(&world, &options()), partition(1)), [1, 2, 3]);
    assert!(!has(&world, "/data", GUARD_NAME) && !has(&world, "/data", KRAFT_MARK_NAME));
}

#[test]
fn kafkas_metadata_log_is_not_opened() {
    let (world, log) = (stopped(), "/data/__cluster_metadata-0");
    let files = [
        ("00000000000000000000.log", [batches(&[1]), vec![7; 30]].concat()),
        ("partition.metadata", partition_metadata::encode(METADATA_TOPIC_ID)),
    ];
    world.make_dirs(log).unwrap();
    files.iter().for_each(|(name, content)| world.put_file(format!("{log}/{name}"), content).unwrap());
    let server = start(&world);
    assert_eq!(server.report.partitions, 1);
    let world = stop(&world, server);
    assert_eq!(names(&world, log).len(), files.len());
    assert!(
        files
            .iter()
            .all(|(name, content)| world.read_file(format!("{log}/{name}")).as_ref() == Some(content))
    );
}

/// The case of Kafka's bug KAFKA-16814.
#[test]
fn a_log_without_a_topic_id_does_not_take_that_of_its_siblings() {
    let world = stopped();
    world.make_dirs("/data/topic1-1").unwrap();
    world.put_file("/data/topic1-1/00000000000000000000.log", &batches(&[1])).unwrap();
    let server = start(&world);
    assert!(server.log(PartitionId { index: 1, ..partition(1) }).is_none());
    assert_eq!(ids(&server, PartitionId { topic: topic_id::from_name("topic1"), index: 1 }), [1]);
}

#[test]
fn a_topic_id_that_comes_from_the_name_is_stored_for_kafka() {
    let (world, server) = running();
    let (id, storage) =
        (PartitionId { topic: topic_id::from_name("old"), index: 0 }, Rc::clone(&server.storages[0]));
    let name = TopicPartition { topic: "old".into(), partition: 0 };
    let log =
        with_io(&server, async move |_| storage.create(&name, id, small_options().into()).await).unwrap();
    let file = log.directory().join(partition_metadata::FILE_NAME);
    drop(log);
    let world = stop(&world, server);
    let world = stop(&world, start(&world));
    assert_eq!(world.read_file(file), Some(partition_metadata::encode(id.topic)));
}

#[test]
fn a_stray_log_keeps_its_records_and_frees_its_name_and_id() {
    let (world, server) = running();
    let world = kill(&world, server);
    let (server, id) = (start(&world), partition(1));
    let storage = Rc::clone(&server.storages[0]);
    let stray = with_io(&server, async move |_| storage.mark_stray(id).await).unwrap().unwrap();
    assert!(server.log(id).is_none() && stray.to_str().unwrap().ends_with("-stray"));
    append(&server, create(&server, 1), numbered(9, 1_000)).unwrap();
    server.runner.run_for(Duration::from_secs(60)).unwrap();
    let world = kill(&world, server);
    assert_eq!(ids(&start(&world), id), [9]);
    let kept = world.read_file(stray.join("00000000000000000000.log")).unwrap();
    assert_eq!(crate::faults::ids_of(&crate::harness::split(&kept)), [1, 2, 3]);
}

#[test]
fn a_stray_log_that_cannot_be_renamed_is_left_unchanged() {
    let world = stopped();
    let (server, id) = (start(&world), partition(1));
    world.inject(Fault::error(Errno::EACCES).on(OpKind::Rename).path("topic1-0"));
    let storage = Rc::clone(&server.storages[0]);
    assert!(with_io(&server, async move |_| storage.mark_stray(id).await).is_err());
    assert_eq!(ids(&server, id), [1, 2, 3]);
}

#[test]
fn a_future_log_without_its_original_becomes_a_stray() {
    let (world, future) = (stopped(), "/other/gone-0.00000000000000000000000000000007");
    world.make_dirs(format!("{future}-future")).unwrap();
    world.put_file(format!("{future}-future/00000000000000000000.log"), &batches(&[1])).unwrap();
    assert_eq!(start(&world).report.partitions, 1);
    assert_eq!(world.read_file(format!("{future}-stray/00000000000000000000.log")), Some(batches(&[1])));
}

/// A server that is moving a log to another directory. The future log has caught up, and waits for approval.
fn moving() -> (SimWorld, Server) {
    let (world, server) = running();
    let storage = Rc::clone(&server.storages[0]);
    storage.require_move_approval();
    let version = storage.placement_version();
    with_io(&server, async move |_| storage.relocate(partition(1), "/other".as_ref()).await).unwrap();
    server.runner.run_for(Duration::from_secs(5)).unwrap();
    assert!(server.storages[0].placement_version() > version);
    (world, server)
}

#[test]
fn a_future_log_replaces_the_current_log_only_after_approval() {
    let (_world, server) = moving();
    let log = server.log(partition(1)).unwrap();
    append(&server, log.id(), numbered(4, 1_000)).unwrap();
    assert!(log.directory().starts_with("/data") && log.relocation().unwrap().has_requested_approval());
    log.relocation().unwrap().approve();
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    assert!(log.directory().starts_with("/other"));
    assert_eq!(ids(&server, log.id()), [1, 2, 3, 4]);
}

/// Kafka replaces a log with its future log if the controller has assigned the replica to the future log's directory.
#[test]
fn a_shutdown_leaves_no_future_log_that_the_controller_may_know_of() {
    let (world, server) = moving();
    let world = stop(&world, server);
    assert!(!names(&world, "/other").iter().any(|name| name.ends_with("-future")));
    assert_eq!(ids(&start(&world), partition(1)), [1, 2, 3]);
}

#[test]
fn a_move_survives_a_shutdown_only_if_the_controller_has_the_old_directory() {
    for is_confirmed in [false, true] {
        let (world, server) = running();
        let storage = Rc::clone(&server.storages[0]);
        storage.require_move_approval();
        let interrupted = async move |_| {
            storage.relocate(partition(1), "/other".as_ref()).await.unwrap();
            let moving = storage.log(partition(1)).unwrap().relocation().unwrap();
            is_confirmed.then(|| moving.confirm_origin());
            storage.shutdown().await
        };
        with_io(&server, interrupted).unwrap();
        assert_eq!(names(&world, "/other").iter().any(|name| name.ends_with("-future")), is_confirmed);
    }
}
