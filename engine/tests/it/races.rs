//! Reads, lookups, syncs and retention checks that wait for the disk while records are deleted or truncated.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::log::{Durability, Isolation, Log, LogOptions};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind};

use crate::replica::{Batch, NOW_MS, Replica, keeping, one_batch};

/// Offsets 0 to 11 in three segments, of which nothing is in memory.
fn cold_replica() -> Replica {
    let replica = Replica::with(&[Batch::Plain; 12]);
    assert_eq!(replica.files(".log"), [0, 5, 10]);
    let replica = replica.restart();
    replica.commit();
    replica
}

/// Runs `slow` on a cold replica whose first read of a file stalls, and `fast` meanwhile.
fn overtake<T: 'static>(
    slow: impl AsyncFnOnce(Rc<Log>) -> T + 'static,
    fast: impl AsyncFnOnce(Rc<Log>) + 'static,
) -> T {
    let replica = cold_replica();
    replica.world.inject(Fault::stall(Duration::from_secs(20)).on(OpKind::Read).path("topic1-0/0").nth(1));
    let io = replica.server.runner.io(0).clone();
    replica.run(async move |log| {
        let slow = io.spawn("slow", slow(Rc::clone(&log)));
        io.sleep(Duration::from_millis(100)).await;
        fast(log).await;
        slow.await
    })
}

/// The log drops the deleted records' aborted transactions at once, so the reader would treat those records
/// as committed.
#[test]
fn records_deleted_during_a_read_committed_fetch_are_not_returned() {
    let read = async |log: Rc<Log>| log.read_isolated(one_batch(0), Isolation::Committed).await;
    let read = overtake(read, async |log| assert!(log.delete_records(Offset::new(2)).await.is_ok()));
    assert!(matches!(read, Err(ReadError::OutOfRange { log_start: 2, .. })), "{read:?}");
}

/// The disk is healthy, and any other error would count as a failure of the disk or the replica.
#[test]
fn a_read_whose_segment_is_deleted_meanwhile_is_out_of_range() {
    let read = async |log: Rc<Log>| log.read(one_batch(0)).await;
    let read = overtake(read, async |log| assert!(log.delete_records(Offset::new(7)).await.is_ok()));
    assert!(matches!(read, Err(ReadError::OutOfRange { log_start: 7, .. })), "{read:?}");
}

/// The read is retried in the new segment, so it must not report corruption.
#[test]
fn a_read_that_races_with_a_full_truncation_is_out_of_range() {
    let read = async |log: Rc<Log>| log.read(one_batch(0)).await;
    let read = overtake(read, async |log| log.truncate_fully_and_start_at(Offset::new(23)).await.unwrap());
    assert!(matches!(read, Err(ReadError::OutOfRange { log_start: 23, .. })), "{read:?}");
}

#[test]
fn a_timestamp_lookup_that_races_with_a_deletion_finds_the_first_remaining_record() {
    for log_start in [2, 7] {
        let lookup = async |log: Rc<Log>| log.offset_for_timestamp(NOW_MS).await;
        let delete =
            async move |log: Rc<Log>| assert!(log.delete_records(Offset::new(log_start)).await.is_ok());
        assert_eq!(overtake(lookup, delete).unwrap().unwrap().offset, log_start);
    }
}

/// The first segment's time index shows it as expired, but it has a new record by the time the check ends.
#[test]
fn a_retention_check_that_races_with_a_truncation_deletes_nothing() {
    // The check stalls on the index of the first or of the second segment.
    for (stalled, new_records) in [(0, 5), (5, 1)] {
        let replica = cold_replica();
        let index = format!("{stalled:020}.timeindex");
        replica.world.inject(Fault::stall(Duration::from_secs(20)).on(OpKind::Read).path(&index).nth(1));
        replica.world.step_wall_clock(3_600_000);
        replica.server.set_options(replica.log.id(), LogOptions { retention_ms: Some(600_000), ..keeping() });
        replica.wait(3);
        replica.truncate(2);
        replica.copy(&vec![Batch::Timed(replica.server.runner.io(0).wall_clock_ms()); new_records]);
        replica.commit();
        replica.wait(30);
        assert_eq!((replica.log.log_start().get(), replica.stored().len()), (0, 2 + new_records));
    }
}

/// The periodic sync of `durability=os` runs concurrently with all other operations.
#[test]
fn a_sync_that_races_with_a_truncation_does_not_count_the_truncated_records() {
    let replica = Replica::new(LogOptions { durability: Durability::Os, ..keeping() });
    replica.copy(&[Batch::Plain; 3]);
    replica.world.inject(Fault::stall(Duration::from_secs(10)).on(OpKind::Sync).path(".log").nth(1));
    replica.wait(7);
    replica.truncate(1);
    replica.wait(30);
    assert_eq!(Replica::start(replica.world.process_kill(), keeping()).stored(), [Batch::Plain.at(0, 1)]);
}
