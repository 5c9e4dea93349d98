//! A remote part in Kafka's files and in Thalweg's, after damage, and under programs without tiered storage.

use std::fs;
use std::ops::Range;
use std::path::Path;

use thalweg_engine::{Engine, Error, Options};
use thalweg_engine_core::format::offset_checkpoint::{self, LOG_START_FILE_NAME, PartitionOffset};
use thalweg_engine_core::format::partition_metadata;
use thalweg_engine_core::remote_part;

use super::*;
use crate::verify::Exported;

const MARK: &str = "/data/thalweg.tiered";
const OLD_MARK: &str = "/data/thalweg.incomplete";
const KAFKAS_MARKER: &[u8] = br#"{"version":0,"brokerEpoch":29}"#;

fn log_starts(offset: i64) -> Vec<u8> {
    offset_checkpoint::encode(&[PartitionOffset { topic: "topic1".into(), partition: 0, offset }])
}

/// A directory in Kafka's files with the segments of [`history`] from offset 10 up to `end`.
fn kafkas(end: usize, log_start: Option<i64>, is_clean: bool) -> SimWorld {
    let world = SimWorld::new(SimOptions::new(1));
    let put = |path: String, content: &[u8]| world.put_file(path, content).unwrap();
    world.make_dirs(DIRECTORY).unwrap();
    put(format!("{DIRECTORY}/partition.metadata"), &partition_metadata::encode(partition(1).topic));
    let epochs: Vec<_> = EPOCHS.into_iter().filter(|(_, start)| *start < end as i64).collect();
    put(format!("{DIRECTORY}/leader-epoch-checkpoint"), &epoch_file(&epochs));
    for base in [10, 15].into_iter().filter(|base| *base <= end) {
        put(file(base as i64, "log"), &stored_history()[base..end.min(base + 5)].concat());
        put(file(base as i64, "snapshot"), &snapshot_at(base as i64));
    }
    log_start.inspect(|start| put(format!("/data/{LOG_START_FILE_NAME}"), &log_starts(*start)));
    if is_clean {
        put("/data/.kafka_cleanshutdown".to_owned(), KAFKAS_MARKER);
    }
    world
}

fn find(world: &SimWorld, was_tiered: bool) -> bool {
    remote_part::find(&Exported::of(world).path(""), was_tiered).is_some()
}

/// The directories have no indexes, so the aborted transaction is found by a scan that begins in its middle.
#[test]
fn kafkas_tiered_log_opens_with_its_remote_part() {
    for (log_start, is_clean) in [(Some(2), true), (Some(2), false), (None, false)] {
        let replica = after_power_loss(start(kafkas(17, log_start, is_clean)));
        let log_start = log_start.unwrap_or(0);
        assert_eq!((replica.starts(), replica.log.end().get()), ((log_start, 10), 17));
        assert_eq!(
            (replica.epochs(), replica.aborted_at(3)),
            (vec![(1, log_start), (3, 4), (4, 12)], vec![(3, 12)])
        );
        assert_eq!(replica.produce(idempotent(1, 0)), Ok(1), "a duplicate");
    }
}

#[test]
fn without_tiered_storage_the_outdated_start_of_a_crashed_kafka_is_raised() {
    let world = kafkas(17, Some(2), false);
    assert_eq!(
        (find(&world, false), find(&world, true), find(&kafkas(17, Some(2), true), false)),
        (false, true, true)
    );
    assert_eq!(Replica::start(world, keeping()).starts(), (10, 10));
}

/// A restore writes such a directory.
#[test]
fn a_standalone_broker_opens_an_empty_segment_after_a_remote_part() {
    let mut replica = start_with(kafkas(10, Some(0), true), &engine_options(1), keeping());
    for _ in 0..2 {
        assert_eq!(
            (replica.starts(), replica.log.end().get(), replica.log.last_stable_offset().get()),
            ((0, 10), 10, 3)
        );
        assert_eq!((replica.epochs(), replica.log.leader_epoch() >= 3), (EPOCHS[..2].to_vec(), true));
        replica = start_with(replica.world.power_loss(), &engine_options(1), keeping());
    }
    let duplicate = replica.run(async |log| log.append(idempotent(2, 1).bytes().into()).await).unwrap();
    assert_eq!(duplicate.base_offset, 6);
}

#[test]
fn a_standalone_broker_with_tiered_storage_has_a_new_leader_epoch_after_a_clean_stop() {
    let replica = start_with(SimWorld::new(SimOptions::new(1)), &engine_options(1), keeping());
    let before = replica.log.leader_epoch();
    let replica = start_with(after_clean_stop(replica), &engine_options(1), keeping());
    assert!(replica.log.leader_epoch() > before);
}

#[test]
fn a_clean_shutdown_leaves_kafka_the_log_start_and_the_epochs_of_both_tiers() {
    let replica = tiered(10);
    replica.delete_records(2);
    let world = after_clean_stop(replica);
    assert_eq!(world.read_file(format!("/data/{LOG_START_FILE_NAME}")), Some(log_starts(2)));
    let epochs = world.read_file(format!("{DIRECTORY}/leader-epoch-checkpoint"));
    assert_eq!(epochs, Some(epoch_file(&[(1, 2), (3, 4), (4, 12)])));
}

#[test]
fn a_damaged_checkpoint_does_not_raise_the_log_start() {
    for name in ["/data/thalweg-checkpoint.0", "/data/thalweg-checkpoint"] {
        let replica = tiered(10);
        let world = replica.world.power_loss();
        world.corrupt(name, 40, 1).unwrap();
        assert!(find(&world, false));
        let replica = start(world);
        assert_eq!((replica.starts(), replica.epochs()), ((0, 10), EPOCHS.to_vec()), "{name}");
        assert_eq!(
            (replica.aborted_at(3), replica.produce(idempotent(1, 0))),
            (vec![(3, 12)], Ok(1)),
            "{name}"
        );
    }
}

#[test]
fn either_name_of_the_mark_keeps_the_log_start_if_no_checkpoint_shows_the_remote_part() {
    for name in [MARK, OLD_MARK] {
        let world = tiered(10).world.power_loss();
        world.remove(MARK).unwrap();
        world.put_file("/data/thalweg-checkpoint.0", &[0; 512]).unwrap();
        assert!(!find(&world, false));
        world.put_file(name, b"").unwrap();
        assert!(find(&world, false), "{name}");
        let replica = start(world);
        assert_eq!(replica.starts(), (0, 10), "{name}");
        assert_eq!([MARK, OLD_MARK].map(|mark| replica.world.read_file(mark).is_some()), [true, false]);
    }
}

#[test]
fn a_lost_transaction_index_is_rebuilt_with_the_transactions_that_began_in_the_remote_part() {
    let world = after_clean_stop(tiered(10));
    world.remove(file(10, "txnindex")).unwrap();
    assert_eq!(start(world).aborted_at(3), [(3, 12)]);
}

#[test]
fn verify_tells_local_retention_from_a_lost_segment() {
    let replica = tiered(5);
    Exported::of(&replica.world).assert_healthy();
    let world = after_clean_stop(replica);
    Exported::of(&world).assert_healthy();
    world.remove(file(5, "log")).unwrap();
    assert!(Exported::of(&world).damaged().contains(&Some(5..=9)));
    assert_eq!(start(world).starts(), (0, 10), "so that no consumer skips the lost records");
}

/// An operator frees a full disk before local retention has deleted anything.
#[test]
fn removing_uploaded_segments_by_hand_does_not_raise_the_log_start() {
    for is_clean in [true, false] {
        let without_first_segment = || {
            let replica = tiered(0);
            replica.export(10);
            let world = if is_clean { after_clean_stop(replica) } else { replica.world.power_loss() };
            world.remove(file(0, "log")).unwrap();
            world
        };
        let replica = after_power_loss(start(without_first_segment()));
        assert_eq!((replica.starts(), replica.epochs()), ((0, 5), EPOCHS.to_vec()), "{is_clean}");
        assert_eq!(replica.aborted_at(3), [(3, 12)]);
        let untiered = Replica::start(without_first_segment(), keeping());
        assert_eq!(untiered.starts(), (5, 5), "without tiered storage");
    }
}

fn put_back(world: &SimWorld, offsets: Range<usize>) {
    let base_offset = offsets.start as i64;
    world.put_file(file(base_offset, "log"), &stored_history()[offsets].concat()).unwrap();
    let snapshot = if base_offset == 0 { snapshot::encode(&[]) } else { snapshot_at(base_offset) };
    world.put_file(file(base_offset, "snapshot"), &snapshot).unwrap();
}

#[test]
fn segments_that_are_put_back_hide_no_remote_records() {
    // What is put back below the local start of 15, and the local start that results.
    let cases: [(&[(usize, usize)], i64); 6] = [
        (&[(0, 5)], 15),
        (&[(0, 5), (5, 10)], 15),
        (&[(10, 13)], 15),
        (&[(10, 15)], 10),
        (&[(0, 5), (10, 15)], 10),
        (&[(0, 5), (5, 10), (10, 15)], 0),
    ];
    for ((segments, local_start), is_clean) in
        cases.into_iter().flat_map(|case| [(case, true), (case, false)])
    {
        let replica = tiered(15);
        let world = if is_clean { after_clean_stop(replica) } else { replica.world.power_loss() };
        segments.iter().for_each(|(start, end)| put_back(&world, *start..*end));
        let mut replica = start(world);
        for _ in 0..2 {
            assert_eq!(
                (replica.starts(), replica.log.end().get()),
                ((0, local_start), 17),
                "{segments:?} {is_clean}"
            );
            assert_eq!(replica.epochs(), EPOCHS, "{segments:?} {is_clean}");
            assert!(local_start == 15 || replica.aborted_at(3) == [(3, 12)], "{segments:?} {is_clean}");
            replica = after_power_loss(replica);
        }
        for (start, end) in segments.iter().filter(|(start, _)| (*start as i64) < local_start) {
            let kept = replica.world.read_file(file(*start as i64, "log.torn"));
            assert_eq!(kept, Some(stored_history()[*start..*end].concat()));
        }
    }
}

#[test]
fn a_segment_without_its_snapshot_is_served_only_where_it_cannot_reveal_aborted_records() {
    let world = after_clean_stop(tiered(15));
    put_back(&world, 10..15);
    world.remove(file(10, "snapshot")).unwrap();
    assert_eq!(start(world).starts(), (0, 15));

    let (replica, batches) = (fresh(), (0..17).map(|offset| Batch::Plain.at(offset, 1)).collect::<Vec<_>>());
    replica.log.set_tiering(Some(UNLIMITED));
    replica.try_copy(batches.concat()).unwrap();
    replica.commit();
    replica.wait(1);
    let segments = replica.run(async |log| log.local_segments().await.unwrap());
    let [previous, last] = [2, 1].map(|back| segments[segments.len() - back].base_offset);
    replica.upload_to(last);
    let world = after_clean_stop(replica);
    world.put_file(file(previous, "log"), &batches[previous as usize..last as usize].concat()).unwrap();
    assert!(previous > 0 && world.read_file(file(previous, "snapshot")).is_none());
    assert_eq!(start(world).starts(), (0, previous));
}

/// The segment was never uploaded. The starts without it must keep the snapshot that it needs.
#[test]
fn a_missing_segment_of_a_transactional_log_is_served_when_it_is_put_back() {
    let mut world = after_clean_stop(tiered(10));
    world.rename(file(10, "log"), "/away").unwrap();
    for _ in 0..2 {
        let replica = start(world);
        assert_eq!(replica.starts(), (0, 15));
        world = after_clean_stop(replica);
    }
    world.rename("/away", file(10, "log")).unwrap();
    let replica = start(world);
    assert_eq!((replica.starts(), replica.aborted_at(3)), ((0, 10), vec![(3, 12)]));
    assert_eq!(replica.export(10).0, stored_history()[10..15].concat());
}

#[test]
fn a_deleted_segment_that_is_put_back_does_not_replace_the_remote_part() {
    let replica = tiered(15);
    replica.delete_records(5);
    let world = after_clean_stop(replica);
    put_back(&world, 0..5);
    let replica = start(world);
    assert_eq!(replica.starts(), (5, 15));
    assert_eq!(replica.world.read_file(file(0, "snapshot.torn")), Some(snapshot::encode(&[])));
}

#[test]
fn an_older_copy_of_a_tiered_directory_is_served() {
    let world = after_clean_stop(tiered(15));
    world.remove(file(15, "log")).unwrap();
    put_back(&world, 0..5);
    let replica = start(world);
    assert_eq!((replica.starts(), replica.log.end().get()), ((0, 0), 5));
}

#[test]
fn only_a_directory_with_a_remote_part_is_refused_without_tiered_storage() {
    let is_refused = |world: &SimWorld| {
        let version = world.read_file("/data/thalweg-checkpoint.0").unwrap()[12];
        (find(world, false), version)
    };
    let replica = tiered(0);
    assert_eq!((is_refused(&replica.world), replica.world.read_file(MARK)), ((false, 8), None));
    replica.upload_to(10);
    assert_eq!(is_refused(&replica.world), (true, 9));
    let world = after_clean_stop(replica);
    assert!(is_refused(&world) == (true, 9) && world.read_file(MARK).is_some());
    let exported = Exported::of(&world);
    assert!(matches!(Engine::open(exported.path(""), Options::default()), Err(Error::Unusable(_))));

    let replica = start(world);
    replica.delete_records(10);
    let world = after_clean_stop(replica);
    assert_eq!((is_refused(&world), world.read_file(MARK)), ((false, 8), None));
}

/// The release that introduced version 9 wrote this directory: `tiered(10)`, shut down cleanly, without its journal.
#[test]
fn a_stored_directory_of_version_9_opens() {
    fn load(world: &SimWorld, from: &Path, to: &Path) {
        world.make_dirs(to).unwrap();
        for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
            match entry.path().is_dir() {
                true => load(world, &entry.path(), &to.join(entry.file_name())),
                false => {
                    world.put_file(to.join(entry.file_name()), &fs::read(entry.path()).unwrap()).unwrap()
                }
            }
        }
    }
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/tiering/version-9");
    assert_eq!(remote_part::find(&stored, false), Some(stored.join("topic1-0")));
    let world = SimWorld::new(SimOptions::new(1));
    load(&world, &stored, Path::new("/data"));
    // A recovery without tiered storage ignores Kafka's files, so the remote part is the checkpoint's.
    let replica = Replica::start(world, keeping());
    assert_eq!((replica.starts(), replica.epochs()), ((0, 10), EPOCHS.to_vec()));
    assert_eq!(producers_in(&replica.export(10).1.producer_snapshot), producers_at(15));
}
