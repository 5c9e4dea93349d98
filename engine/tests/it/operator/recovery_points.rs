//! Records that go missing between Kafka's stop and Thalweg's start, which only Kafka's recovery points reveal.

use std::path::Path;
use std::rc::Rc;

use thalweg_engine_core::checkpoint;
use thalweg_engine_core::format::offset_checkpoint::RECOVERY_POINT_FILE_NAME;
use thalweg_engine_core::handover::Handover;

use super::events::Events;
use super::files::{exists, put};
use super::machine::{Machine, Stop};
use super::rules::{DIRECTORY, crashed, files_named, id, machine, produce, put_segment, served};
use crate::faults::partition;

const LOSSES: [&str; 2] = ["partition_missing", "offsets_reused"];

fn put_recovery_points(machine: &Machine, entries: &[&str]) {
    let text = format!("0\n{}\n{}\n", entries.len(), entries.join("\n"));
    put(&machine.world, &Path::new("/data").join(RECOVERY_POINT_FILE_NAME), text.as_bytes());
}

/// Thalweg has written batches 1 and 2, and Kafka 3 and 4. It has then stopped or crashed, under ZooKeeper or KRaft.
fn after_kafka() -> impl Iterator<Item = Machine> {
    let markers: [(Handover, Option<&[u8]>); 4] = [
        (Handover::Plain, Some(b"")),
        (Handover::Plain, None),
        (Handover::KRaft, Some(br#"{"version":0,"brokerEpoch":7}"#)),
        (Handover::KRaft, None),
    ];
    markers.into_iter().map(|(handover, marker)| {
        let mut machine = Machine { handover, ..machine() };
        produce(&mut machine, &[1, 2], Stop::Clean);
        put_segment(&machine, &[1, 2, 3, 4]);
        put_recovery_points(&machine, &["orders 0 4"]);
        let path = Path::new("/data/.kafka_cleanshutdown");
        match marker {
            Some(marker) => put(&machine.world, path, marker),
            None => machine.world.remove(path).unwrap(),
        }
        machine
    })
}

#[test]
fn a_partition_that_was_removed_after_kafka_ran_is_reported() {
    for mut machine in after_kafka() {
        let events = Events::collect();
        machine.world.remove(DIRECTORY).unwrap();
        served(&mut machine);
        assert!(events.has(&["partition_missing"], "orders-0"));
    }
}

#[test]
fn a_missing_partition_that_only_kafka_knew_is_reported_once() {
    for mut machine in after_kafka() {
        let events = Events::collect();
        put_recovery_points(&machine, &["orders 0 4", "invoices 3 7"]);
        assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
        assert!(
            events
                .has(&["partition_missing"], "invoices-3 is missing in /data. It had records up to offset 7")
        );
        events.clear();
        served(&mut machine);
        assert!(!events.has(&LOSSES, ""));
    }
}

#[test]
fn a_log_that_ends_before_its_recovery_point_is_served_with_a_warning() {
    for kept in [vec![1], vec![1, 2], vec![1, 2, 3]] {
        for mut machine in after_kafka() {
            let events = Events::collect();
            put_segment(&machine, &kept);
            assert_eq!(served(&mut machine).as_ref(), Some(&kept));
            assert!(events.has(&["offsets_reused"], "orders-0"), "{kept:?}");
            // With one record, the warning can come from the checkpoint.
            assert!(
                kept.len() == 1 || events.has(&["offsets_reused"], "Its recovery point was 4"),
                "{kept:?}"
            );
        }
    }
}

#[test]
fn a_loss_is_reported_although_the_checkpoints_are_corrupt() {
    for mut machine in after_kafka() {
        let events = Events::collect();
        for path in files_named(&machine, checkpoint::BASE_NAME) {
            put(&machine.world, &path, b"corrupt");
        }
        put_segment(&machine, &[1, 2, 3]);
        assert_eq!(served(&mut machine), Some(vec![1, 2, 3]));
        assert!(events.has(&["offsets_reused"], "Its recovery point was 4"));
    }
}

#[test]
fn a_loss_is_reported_although_one_checkpoint_is_corrupt() {
    for name in [checkpoint::BASE_NAME.to_owned(), checkpoint::running_name(0)] {
        let (mut machine, events) = (machine(), Events::collect());
        produce(&mut machine, &[1, 2], Stop::Clean);
        served(&mut machine);
        put(&machine.world, &Path::new("/data").join(&name), b"corrupt");
        put_segment(&machine, &[1]);
        assert_eq!(served(&mut machine), Some(vec![1]));
        assert!(events.has(&["offsets_reused"], "Its recovery point was 2"), "{name}");
    }
}

#[test]
fn a_recovery_point_does_not_apply_to_a_recreated_topic_in_another_log_directory() {
    let (mut machine, events) = (machine(), Events::collect());
    produce(&mut machine, &[1, 2], Stop::Clean);
    machine.topics[0].id = partition(2);
    for dirs in [vec!["/second".into()], vec!["/data".into(), "/second".into()]] {
        machine.options.dirs = dirs;
        served(&mut machine);
    }
    assert!(exists(&machine.world, Path::new("/second/orders-0")));
    assert!(!events.has(&LOSSES, ""));
}

#[test]
fn a_missing_partition_that_kafka_recreated_is_reported() {
    let (mut machine, events) = (machine(), Events::collect());
    produce(&mut machine, &[1, 2], Stop::Clean);
    let server = machine.start().unwrap();
    let storage = Rc::clone(server.storage_of(id()));
    server.run(id(), async move { storage.remove(id()).await }).unwrap().unwrap();
    machine.stop(server, Stop::Clean);
    machine.topics.clear();
    // Kafka finishes the deletion.
    files_named(&machine, "orders-0.").iter().for_each(|path| machine.world.remove(path).unwrap());
    put_recovery_points(&machine, &["orders 0 1"]);
    served(&mut machine);
    assert!(
        events.has(&["partition_missing"], "orders-0 is missing in /data. It had records up to offset 1")
    );
}

#[test]
fn a_moved_partition_is_compared_with_the_recovery_point_in_its_former_log_directory() {
    for (kept, is_loss) in [(vec![1, 2, 3, 4], false), (vec![1, 2, 3], true)] {
        for mut machine in after_kafka() {
            let events = Events::collect();
            put_segment(&machine, &kept);
            machine.options.dirs.push("/second".into());
            machine.world.make_dirs("/second").unwrap();
            machine.world.rename(DIRECTORY, "/second/orders-0").unwrap();
            assert_eq!(served(&mut machine).as_ref(), Some(&kept));
            assert_eq!(events.has(&["offsets_reused"], "Its recovery point was 4"), is_loss);
            assert!(!events.has(&["partition_missing"], ""));
        }
    }
}

#[test]
fn malformed_recovery_points_do_not_prevent_the_start() {
    for mut machine in after_kafka() {
        let events = Events::collect();
        put_recovery_points(&machine, &["orders zero"]);
        assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
        assert!(!events.has(&LOSSES, ""));
    }
}

#[test]
fn complete_empty_and_deleted_logs_are_not_reported() {
    for mut machine in after_kafka() {
        let events = Events::collect();
        machine.world.make_dirs(format!("/data/deleted-0.{:032x}-delete", 1)).unwrap();
        put_recovery_points(&machine, &["orders 0 4", "empty 0 0", "deleted 0 9"]);
        assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
        assert!(!events.has(&LOSSES, ""));
    }
}

#[test]
fn a_future_log_whose_source_is_offline_is_not_reported() {
    for mut machine in after_kafka() {
        let events = Events::collect();
        machine.options.dirs.push("/second".into());
        machine.world.make_dirs("/second").unwrap();
        machine.world.symlink("/unmounted", "/second/thalweg-checkpoint").unwrap();
        machine.world.make_dirs(format!("/data/future-0.{:032x}-future", 2)).unwrap();
        put_recovery_points(&machine, &["orders 0 4", "future 0 3"]);
        assert_eq!(machine.start().unwrap().report.failed_dirs.len(), 1);
        assert!(!events.has(&LOSSES, ""));
    }
}

#[test]
fn recovery_points_that_were_restored_after_a_crash_are_ignored() {
    let (mut machine, events) = (crashed(), Events::collect());
    put_recovery_points(&machine, &["orders 0 2", "deleted 0 9"]);
    assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
    assert!(!events.has(&LOSSES, ""));
}
