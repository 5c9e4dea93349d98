//! The rules for files that operators modify, with one test for each.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine_core::error::StorageError;
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::handover::{Handover, PLAIN_GUARD_NAME};
use thalweg_engine_core::id::{METADATA_TOPIC_ID, PartitionId, TopicPartition};
use thalweg_engine_core::log::Durability;
use thalweg_engine_core::recovery::resolve::{accept_journal_loss, inspect, keep_directory, keep_journal};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{CrashPoint, SimOptions, SimWorld};
use thalweg_protocol::batch::stamp;

use super::events::Events;
use super::files::{Copy, batches_below, entries, exists, name_of, put};
use super::machine::{Machine, Stop, Topic};
use crate::faults::{append, ids, numbered, partition};
use crate::harness::{LIMIT, Server, engine_options, small_options};

pub(super) const DIRECTORY: &str = "/data/orders-0";
const SEGMENT: &str = "/data/orders-0/00000000000000000000.log";

pub(super) fn id() -> PartitionId {
    partition(1)
}

fn name() -> TopicPartition {
    TopicPartition { topic: "orders".into(), partition: 0 }
}

pub(super) fn machine() -> Machine {
    let topics = vec![Topic { id: id(), name: name(), durability: Durability::Disk, deleted_below: 0 }];
    Machine {
        world: SimWorld::new(SimOptions::new(1)),
        options: engine_options(1),
        handover: Handover::Plain,
        is_large: false,
        topics,
    }
}

/// One run of the broker, which acknowledges these batches.
pub(super) fn produce(machine: &mut Machine, numbers: &[u64], stop: Stop) {
    let server = machine.start().unwrap();
    for number in numbers {
        append(&server, id(), numbered(*number, 100)).unwrap();
    }
    machine.stop(server, stop);
}

/// Batches 1 and 2 are in the segment, and 3 and 4 only in the journal.
pub(super) fn crashed() -> Machine {
    let mut machine = machine();
    produce(&mut machine, &[1, 2], Stop::Clean);
    produce(&mut machine, &[3, 4], Stop::Kill);
    machine
}

/// Starts and stops the broker, and returns the batches that it served; `None` if the partition is offline.
pub(super) fn served(machine: &mut Machine) -> Option<Vec<u64>> {
    let server = machine.start().unwrap();
    let served = server.log(id()).filter(|log| log.corruption().is_none()).map(|_| ids(&server, id()));
    machine.stop(server, Stop::Clean);
    served
}

pub(super) fn files_named(machine: &Machine, prefix: &str) -> Vec<PathBuf> {
    let files = entries(&machine.world, Path::new("/data")).into_iter().map(|(path, _)| path);
    files.filter(|path| name_of(path).starts_with(prefix)).collect()
}

/// Gives the segment these batches, as another broker would.
pub(super) fn put_segment(machine: &Machine, numbers: &[u64]) {
    let stamped = |(offset, number): (i64, &u64)| {
        let mut batch = numbered(*number, 100).to_vec();
        stamp(&mut batch, offset, 0);
        batch
    };
    put(&machine.world, Path::new(SEGMENT), &(0..).zip(numbers).flat_map(stamped).collect::<Vec<u8>>());
}

fn keep(machine: &Machine, is_journal: bool) {
    machine.run(async move |io| {
        let inspection = inspect(&io, &["/data".into()]).await.unwrap();
        match is_journal {
            true => keep_journal(&io, &inspection.disputes[0], &name()).await.unwrap(),
            false => keep_directory(&io, &inspection.disputes[0]).await.unwrap(),
        };
    });
}

#[test]
fn a_journal_is_not_replayed_over_another_log() {
    for (is_journal, expected) in [(false, vec![11, 12, 13]), (true, vec![3, 4])] {
        let (mut machine, events) = (crashed(), Events::collect());
        put_segment(&machine, &[11, 12, 13]);
        let restored = machine.world.read_file(SEGMENT);
        assert_eq!([served(&mut machine), served(&mut machine)], [None, None]);
        assert!(events.has(&["partition_conflict"], "thalweg recover /data"));
        assert_eq!(machine.world.read_file(SEGMENT), restored);
        keep(&machine, is_journal);
        assert_eq!(served(&mut machine), Some(expected));
        assert!(events.has(&["offsets_reused"], "orders-0"));
        let in_segments = batches_below(&machine.world, Path::new("/data")).len();
        assert_eq!(
            (in_segments, files_named(&machine, "thalweg-held.").len()),
            if is_journal { (5, 0) } else { (3, 1) }
        );
    }
}

#[test]
fn keeping_the_journal_keeps_the_records_that_both_sides_share() {
    let mut machine = crashed();
    put_segment(&machine, &[1, 2, 13]);
    assert_eq!(served(&mut machine), None);
    keep(&machine, true);
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
    assert_eq!(batches_below(&machine.world, Path::new(DIRECTORY)).len(), 5);
}

/// The directory of the broker's only partition was lost, and the operator kept the journal. That replica had the last records, so it led,
/// and the others deleted all records before its new start.
#[test]
fn a_log_that_starts_with_the_journals_records_is_trimmed() {
    for (segment, trimmed_below) in [([11, 12, 13], Some(Offset::new(2))), ([1, 2, 13], None)] {
        let mut machine = crashed();
        put_segment(&machine, &segment);
        assert_eq!(served(&mut machine), None);
        keep(&machine, true);
        assert_eq!(machine.start().unwrap().storage_of(id()).standing(id()).trimmed_below, trimmed_below);
    }
}

/// The replica was moved to an empty disk without its first segment. It led, and the other replicas deleted that segment too.
#[test]
fn a_replica_on_a_new_disk_is_trimmed_unless_kafka_has_left_it_so() {
    let (moved, start) = (Path::new("/new/orders-0"), 2);
    let mut batch = numbered(3, 100).to_vec();
    stamp(&mut batch, start, 0);
    // The log directories, whether they are a cluster member's, and whether Kafka has a recovery point in the new one.
    for (dirs, in_cluster, is_kafkas, is_trimmed) in [
        (&["/data", "/new"][..], true, false, true),
        (&["/new"], true, false, true),
        (&["/new"], true, true, false),
        (&["/new"], false, false, false),
    ] {
        let mut machine = machine();
        produce(&mut machine, &[1, 2, 3], Stop::Clean);
        machine.options.in_cluster = in_cluster;
        produce(&mut machine, &[], Stop::Clean);
        machine.world.remove(SEGMENT).unwrap();
        machine.world.make_dirs("/new").unwrap();
        machine.world.rename(DIRECTORY, moved).unwrap();
        put(&machine.world, &moved.join(format!("{start:020}.log")), &batch);
        if is_kafkas {
            put(&machine.world, Path::new("/new/recovery-point-offset-checkpoint"), b"0\n1\norders 0 3\n");
        }
        machine.options.dirs = dirs.iter().map(PathBuf::from).collect();
        let server = Server::start(&machine.world, &machine.options);
        let log_start = server.log(id()).unwrap().log_start();
        assert_eq!(log_start, Offset::new(start));
        assert_eq!(server.storage_of(id()).standing(id()).is_trimmed(log_start), is_trimmed, "{dirs:?}");
    }
}

#[test]
fn choosing_the_directory_over_the_journal_can_be_reversed() {
    let mut machine = crashed();
    put_segment(&machine, &[1, 2, 13]);
    assert_eq!(served(&mut machine), None);
    keep(&machine, false);
    assert_eq!(served(&mut machine), Some(vec![1, 2, 13]));
    keep(&machine, true);
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
}

#[test]
fn a_directory_that_has_the_journals_records_and_more_is_served() {
    let mut machine = crashed();
    put_segment(&machine, &[1, 2, 3, 4, 5]);
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4, 5]));
}

#[test]
fn an_older_copy_is_served_with_a_warning_if_it_hides_no_records() {
    let (mut machine, events) = (machine(), Events::collect());
    produce(&mut machine, &[1, 2, 3], Stop::Clean);
    put_segment(&machine, &[1]);
    let server = machine.start().unwrap();
    assert_eq!(ids(&server, id()), [1]);
    assert!(events.has(&["offsets_reused"], "orders-0"));
    assert!(server.log(id()).unwrap().leader_epoch() > 0, "consumers learn of the truncation from the epoch");
}

#[test]
fn a_cluster_member_remembers_an_older_copy_until_it_is_accepted() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2, 3], Stop::Clean);
    put_segment(&machine, &[1]);
    machine.options.in_cluster = true;
    for (is_incomplete, accepts) in [(true, false), (true, true), (false, false)] {
        let server = machine.start().unwrap();
        let storage = Rc::clone(server.storage_of(id()));
        assert_eq!(storage.standing(id()).is_incomplete, is_incomplete);
        if accepts {
            server
                .run(id(), async move { storage.raise_standing(id(), |_| Default::default()).await })
                .unwrap();
        }
        machine.stop(server, Stop::PowerLoss);
    }
}

#[test]
fn a_partition_with_a_segment_truncated_mid_batch_is_offline_until_it_is_restored() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2, 3], Stop::Clean);
    let whole = machine.world.read_file(SEGMENT).unwrap();
    put(&machine.world, Path::new(SEGMENT), &whole[..whole.len() - 20]);
    assert_eq!(served(&mut machine), None);
    let mut other = Machine { world: machine.world.fork(2), ..machine.clone() };
    put(&machine.world, Path::new(SEGMENT), &whole);
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3]));
    keep(&other, false);
    assert_eq!(served(&mut other), Some(vec![1, 2]));
}

#[test]
fn the_records_of_a_missing_directory_survive_a_power_loss_at_any_step_of_two_starts() {
    let away = crashed();
    away.world.rename(DIRECTORY, "/away").unwrap();
    let mut back = Machine { world: away.world.fork(1), ..away.clone() };
    assert_eq!(served(&mut back), None);
    back.world.rename("/away", DIRECTORY).unwrap();
    for start in [away, back] {
        for step in 1.. {
            let mut machine = Machine { world: start.world.fork(step), ..start.clone() };
            machine.world.crash_at(CrashPoint::OpIssued(machine.world.ops_issued() + step));
            let is_complete =
                Server::try_start(&machine.world, &machine.options).is_ok() && !machine.world.is_dead();
            machine.world = machine.world.power_loss();
            let _ = machine.world.rename("/away", DIRECTORY);
            assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]), "step {step}");
            assert_eq!(files_named(&machine, "thalweg-held."), [] as [PathBuf; 0], "step {step}");
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn held_records_prevent_creating_an_empty_log_and_are_deleted_with_their_topic() {
    let mut machine = crashed();
    machine.world.remove(DIRECTORY).unwrap();
    assert_eq!(served(&mut machine), None);
    let server = machine.start().unwrap();
    let storage = Rc::clone(server.storage_of(id()));
    let create_and_remove = async move {
        let created = storage.create(&name(), id(), small_options().into()).await.map(drop);
        assert!(matches!(created, Err(StorageError::Corrupt(_))), "{created:?}");
        storage.remove(id()).await.unwrap();
    };
    server.run(id(), create_and_remove).unwrap();
    assert_eq!(files_named(&machine, "thalweg-held."), [] as [PathBuf; 0]);
}

#[test]
fn a_replica_that_is_fetched_again_keeps_the_held_records_for_its_old_directory() {
    let mut machine = crashed();
    machine.world.rename(DIRECTORY, "/away").unwrap();
    let server = machine.start().unwrap();
    let storage = Rc::clone(server.storage_of(id()));
    server.run(id(), async move { storage.set_held_records_aside(id()).await }).unwrap().unwrap();
    machine.stop(server, Stop::Kill);
    produce(&mut machine, &[1, 2], Stop::Clean);
    assert_eq!(served(&mut machine), Some(vec![1, 2]), "the new log does not get them");
    produce(&mut machine, &[13], Stop::Clean);
    machine.world.remove(DIRECTORY).unwrap();
    machine.world.rename("/away", DIRECTORY).unwrap();
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
}

#[test]
fn no_flipped_bit_in_a_held_file_is_applied() {
    let mut machine = crashed();
    machine.world.rename(DIRECTORY, "/away").unwrap();
    assert_eq!(served(&mut machine), None);
    machine.world.rename("/away", DIRECTORY).unwrap();
    let held = files_named(&machine, "thalweg-held.").remove(0);
    let content = machine.world.read_file(&held).unwrap();
    for byte in (0..content.len()).filter(|byte| content[*byte] != 0).step_by(7) {
        let mut damaged = Machine { world: machine.world.fork(1), ..machine.clone() };
        damaged.world.corrupt(&held, byte as u64, 1 << (byte % 8)).unwrap();
        assert_eq!(served(&mut damaged), None, "byte {byte}");
    }
}

#[test]
fn the_journal_is_replayed_into_a_partition_moved_to_another_log_directory() {
    let mut machine = crashed();
    machine.options.dirs.insert(0, "/new".into());
    machine.world.make_dirs("/new").unwrap();
    machine.world.rename(DIRECTORY, "/new/orders-0").unwrap();
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
}

#[test]
fn the_journal_is_replayed_into_a_directory_that_lost_its_topic_id() {
    let mut machine = crashed();
    machine.world.remove("/data/orders-0/partition.metadata").unwrap();
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
}

/// The topic's configuration is stored under its id.
#[test]
fn a_directory_that_lost_its_topic_id_file_keeps_the_id_after_a_clean_shutdown() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2], Stop::Clean);
    machine.world.remove("/data/orders-0/partition.metadata").unwrap();
    assert_eq!(ids(&Server::start(&machine.world, &machine.options), id()), [1, 2]);
    assert!(exists(&machine.world, Path::new("/data/orders-0/partition.metadata")));
}

/// The old topic's retention must not apply to the new topic.
#[test]
fn a_topic_that_a_kafka_without_topic_ids_has_recreated_gets_another_id() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2], Stop::Clean);
    machine.world.remove("/data/orders-0/partition.metadata").unwrap();
    put_segment(&machine, &[11, 12]);
    let server = Server::start(&machine.world, &machine.options);
    assert!(server.log(id()).is_none());
    assert_eq!(ids(&server, PartitionId { topic: topic_id::from_name("orders"), index: 0 }), [11, 12]);
}

#[test]
fn the_metadata_log_keeps_its_id_without_any_file_that_has_it() {
    let (machine, id) = (machine(), PartitionId { topic: METADATA_TOPIC_ID, index: 0 });
    machine.world.make_dirs("/data/__cluster_metadata-0").unwrap();
    put(&machine.world, Path::new("/data/__cluster_metadata-0/00000000000000000000.log"), &numbered(1, 100));
    assert_eq!(ids(&Server::start(&machine.world, &machine.options), id), [1]);
}

/// The checkpoint still lists the removed topic. A new topic with its name has only a directory when the
/// broker is killed.
#[test]
fn an_unfinished_creation_does_not_bring_a_removed_topic_back() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2], Stop::Clean);
    let server = machine.start().unwrap();
    let storage = Rc::clone(server.storage_of(id()));
    server.run(id(), async move { storage.remove(id()).await }).unwrap().unwrap();
    machine.stop(server, Stop::Kill);
    machine.world.make_dirs(DIRECTORY).unwrap();
    assert!(Server::start(&machine.world, &machine.options).log(id()).is_none());
}

#[test]
fn a_missing_journal_prevents_the_start_until_its_loss_is_accepted() {
    for prefix in ["thalweg-journal.", "thalweg-"] {
        let (mut machine, events) = (crashed(), Events::collect());
        files_named(&machine, prefix).iter().for_each(|path| machine.world.remove(path).unwrap());
        let before = Copy::of(&machine.world, &[DIRECTORY.into()], true).0;
        assert!(machine.start().is_none() && events.has(&["journal_missing"], "thalweg-journal.0.d.0"));
        assert_eq!(Copy::of(&machine.world, &[DIRECTORY.into()], true).0, before);
        machine.run(async |io| accept_journal_loss(&io, Path::new("/data")).await.unwrap());
        assert_eq!(served(&mut machine), Some(vec![1, 2]));
        assert!(
            events.has(&["offsets_reused"], "/data") && files_named(&machine, "thalweg.accept").is_empty()
        );
    }
}

#[test]
fn missing_checkpoints_are_reported_and_lose_nothing() {
    let (mut machine, events) = (crashed(), Events::collect());
    files_named(&machine, "thalweg-checkpoint").iter().for_each(|path| machine.world.remove(path).unwrap());
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
    assert!(events.has(&["checkpoint_missing"], "/data"));
}

#[test]
fn a_restored_checkpoint_does_not_cause_a_generation_to_be_reused() {
    let generation = |machine: &Machine| {
        let expected = files_named(machine, "thalweg.expects.");
        name_of(&expected[0]).split('.').nth(2).unwrap().parse::<u64>().unwrap()
    };
    let mut machine = machine();
    produce(&mut machine, &[1], Stop::Clean);
    let (earlier, checkpoints) =
        (Copy::of(&machine.world, &["/data".into()], true), files_named(&machine, "thalweg-checkpoint"));
    produce(&mut machine, &[2], Stop::Kill);
    let used = generation(&machine);
    served(&mut machine);
    checkpoints.iter().for_each(|path| earlier.restore(&machine.world, path, path));
    produce(&mut machine, &[3], Stop::Kill);
    assert!(generation(&machine) > used);
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3]));
}

#[test]
fn kafka_is_kept_from_starting_until_a_clean_shutdown() {
    let mut machine = crashed();
    let guard = Path::new("/data").join(PLAIN_GUARD_NAME);
    assert!(exists(&machine.world, &guard));
    served(&mut machine);
    assert!(!exists(&machine.world, &guard));
    assert_eq!(files_named(&machine, "thalweg."), [] as [PathBuf; 0]);
}

/// Kafka has rolled the log, and was killed before it wrote its offset checkpoints.
#[test]
fn deleted_records_stay_deleted_after_a_short_run_of_kafka() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2], Stop::Clean);
    let server = machine.start().unwrap();
    let log = server.log(id()).unwrap();
    server
        .run(id(), async move { log.delete_records(Offset::new(1)).await.map(Offset::get) })
        .unwrap()
        .unwrap();
    machine.stop(server, Stop::Clean);
    machine.world.remove("/data/.kafka_cleanshutdown").unwrap();
    let mut third = numbered(3, 100).to_vec();
    stamp(&mut third, 2, 0);
    put(&machine.world, Path::new("/data/orders-0/00000000000000000002.log"), &third);
    assert_eq!(served(&mut machine), Some(vec![2, 3]));
}

/// Follows the restore procedure from the manual of an earlier release.
#[test]
fn a_restored_directory_marked_as_refused_gets_no_records_of_the_log_that_replaced_it() {
    for stop in [Stop::Clean, Stop::Kill] {
        let mut machine = machine();
        produce(&mut machine, &[1, 2, 3], Stop::Clean);
        machine.world.rename(DIRECTORY, "/old").unwrap();
        produce(&mut machine, &[4], stop);
        machine.world.remove(DIRECTORY).unwrap();
        machine.world.rename("/old", DIRECTORY).unwrap();
        machine.world.put_file("/data/orders-0/thalweg.refused", b"restored").unwrap();
        assert_eq!(served(&mut machine), None);
        machine.world.remove("/data/orders-0/thalweg.refused").unwrap();
        assert_eq!(served(&mut machine), Some(vec![1, 2, 3]), "{stop:?}");
    }
}

#[test]
fn a_restored_segment_hides_no_records() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2, 3, 4], Stop::Clean);
    let mut second = numbered(2, 100).to_vec();
    stamp(&mut second, 1, 0);
    put(&machine.world, Path::new("/data/orders-0/00000000000000000001.log"), &second);
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
    assert_eq!(machine.world.read_file("/data/orders-0/00000000000000000001.log.torn"), Some(second));
}

#[test]
fn a_torn_segment_does_not_replace_an_earlier_one_of_the_same_name() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2, 3, 4], Stop::Clean);
    for number in [12, 22, 32] {
        let mut batch = numbered(number, 100).to_vec();
        stamp(&mut batch, 1, 0);
        put(&machine.world, Path::new("/data/orders-0/00000000000000000001.log"), &batch);
        assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
    }
    assert_eq!(batches_below(&machine.world, Path::new(DIRECTORY)).len(), 7);
}

#[test]
fn truncated_bytes_are_saved_once_and_do_not_replace_others() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2], Stop::Clean);
    let whole = machine.world.read_file(SEGMENT).unwrap();
    for rest in [&b"first"[..], b"second", b"second", b"first"] {
        put(&machine.world, Path::new(SEGMENT), &[&whole[..], rest].concat());
        machine.world.remove("/data/.kafka_cleanshutdown").unwrap();
        assert_eq!(served(&mut machine), Some(vec![1, 2]));
    }
    let files = entries(&machine.world, Path::new(DIRECTORY)).into_iter().map(|(path, _)| path);
    let torn = files.filter(|path| name_of(path).ends_with(".torn"));
    let saved = Vec::from_iter(torn.filter_map(|path| machine.world.read_file(path)));
    assert_eq!(saved, [&b"second"[..], b"first"]);
}

#[test]
fn an_older_copy_of_a_replica_is_noticed_after_a_start_without_its_directory() {
    let mut machine = machine();
    produce(&mut machine, &[1, 2, 3], Stop::Clean);
    machine.options.in_cluster = true;
    produce(&mut machine, &[], Stop::Clean);
    put_segment(&machine, &[1]);
    machine.world.rename(DIRECTORY, "/away").unwrap();
    let server = Server::start(&machine.world, &machine.options);
    machine.stop(server, Stop::Clean);
    machine.world.rename("/away", DIRECTORY).unwrap();
    assert!(machine.start().unwrap().storage_of(id()).standing(id()).is_incomplete);
}

#[test]
fn an_older_copy_in_another_log_directory_is_noticed() {
    let (mut machine, events) = (machine(), Events::collect());
    produce(&mut machine, &[1, 2, 3], Stop::Clean);
    put_segment(&machine, &[1]);
    machine.options.dirs.push("/new".into());
    machine.world.make_dirs("/new").unwrap();
    machine.world.rename(DIRECTORY, "/new/orders-0").unwrap();
    assert_eq!(served(&mut machine), Some(vec![1]));
    assert!(events.has(&["offsets_reused"], "orders-0"));
}

/// The copy has `thalweg.arrival`, and the move by hand has reset the count of moves that would show its age.
#[test]
fn an_older_copy_from_the_time_of_a_move_is_noticed() {
    let (mut machine, moved) = (machine(), Path::new("/new/orders-0"));
    produce(&mut machine, &[1], Stop::Clean);
    machine.options.dirs.push("/new".into());
    let server = machine.start().unwrap();
    let (storage, log) = (Rc::clone(server.storage_of(id())), server.log(id()).unwrap());
    server.run(id(), async move { storage.relocate(id(), Path::new("/new")).await }).unwrap().unwrap();
    server.runner.run_until(LIMIT, || log.relocation().is_none()).unwrap();
    let copy = Copy::of(&machine.world, &[moved.into()], true);
    assert!(copy.0.contains_key(&moved.join("thalweg.arrival")));
    machine.stop(server, Stop::Clean);
    produce(&mut machine, &[2], Stop::Clean);
    machine.world.rename(moved, DIRECTORY).unwrap();
    produce(&mut machine, &[3], Stop::Clean);

    machine.world.remove(DIRECTORY).unwrap();
    copy.restore(&machine.world, moved, Path::new(DIRECTORY));
    let events = Events::collect();
    assert_eq!(served(&mut machine), Some(vec![1]));
    assert!(events.has(&["offsets_reused"], "orders-0"));
}

#[test]
fn an_older_copy_from_the_time_of_a_move_does_not_hide_the_journals_records() {
    let (mut machine, moved) = (machine(), Path::new("/new/orders-0"));
    produce(&mut machine, &[1, 2, 3], Stop::Clean);
    machine.options.dirs.push("/new".into());
    let server = machine.start().unwrap();
    let (storage, log) = (Rc::clone(server.storage_of(id())), server.log(id()).unwrap());
    server.run(id(), async move { storage.relocate(id(), Path::new("/new")).await }).unwrap().unwrap();
    server.runner.run_until(LIMIT, || log.relocation().is_none()).unwrap();
    let copy = Copy::of(&machine.world, &[moved.into()], true);
    machine.stop(server, Stop::Clean);
    // The log that replaces the removed one has never been moved.
    machine.world.remove(moved).unwrap();
    produce(&mut machine, &[11], Stop::Clean);
    produce(&mut machine, &[12], Stop::Kill);

    let place = machine.directory_of("orders-0").unwrap();
    machine.world.remove(&place).unwrap();
    copy.restore(&machine.world, moved, &place);
    assert_eq!(served(&mut machine), None);
}

/// The other segment has batches of an earlier leader epoch, which the checkpoint then records for those offsets.
#[test]
fn a_segment_is_readable_again_after_a_start_has_served_one_of_an_earlier_log_in_its_place() {
    let mut machine = machine();
    machine.topics[0].durability = Durability::Os;
    produce(&mut machine, &[], Stop::Kill);
    produce(&mut machine, &[], Stop::Kill);
    let server = machine.start().unwrap();
    let numbers = Vec::from_iter(1..=400);
    for number in &numbers {
        append(&server, id(), numbered(*number, 100)).unwrap();
    }
    server.runner.run_for(std::time::Duration::from_secs(1)).unwrap();
    machine.stop(server, Stop::Kill);
    let original = machine.world.read_file(SEGMENT).unwrap();
    let count = super::files::valid_prefix(&original).0.len();
    assert!(count < numbers.len(), "the segment is closed");
    put_segment(&machine, &numbers[..count]);
    assert_eq!(served(&mut machine).as_ref(), Some(&numbers));
    put(&machine.world, Path::new(SEGMENT), &original);
    assert_eq!(served(&mut machine), Some(numbers));
}

#[test]
fn held_records_cannot_be_chosen_while_the_journal_has_newer_ones() {
    let mut machine = crashed();
    put_segment(&machine, &[11]);
    assert_eq!(served(&mut machine), None);
    keep(&machine, false);
    produce(&mut machine, &[12], Stop::Kill);
    let is_refused = machine.run(async |io| {
        keep_journal(&io, &inspect(&io, &["/data".into()]).await.unwrap().disputes[0], &name()).await.is_err()
    });
    assert!(is_refused);
    assert_eq!(served(&mut machine), Some(vec![11, 12]));
}
