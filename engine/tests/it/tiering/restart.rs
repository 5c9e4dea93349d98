//! A follower's truncations next to a remote part, and its restart after one.

use thalweg_engine_core::error::{AppendError, Rejection};
use thalweg_engine_core::unit::Offset;

use super::*;

fn restart(
    replica: &Replica,
    starts: (i64, i64),
    epochs: Vec<u8>,
    snapshot: Vec<u8>,
) -> Result<(), AppendError> {
    replica.run(async move |log| {
        log.restart_after_remote(Offset::new(starts.0), Offset::new(starts.1), &epochs, &snapshot).await
    })
}

#[test]
fn a_follower_keeps_the_downloaded_producer_snapshot() {
    // Its own log is empty, ends before the restart, or has a segment there.
    for own_batches in [0, 7, 13] {
        let mut replica = fresh();
        replica.copy(&vec![Batch::Plain; own_batches]);
        replica.log.set_uploaded_end(Offset::new(5));
        restart(&replica, (2, 10), epoch_file(&EPOCHS), snapshot_at(10)).unwrap();
        assert_eq!(replica.log.uploaded_end().map(Offset::get), None);
        for round in 0..3 {
            assert_eq!(
                (replica.starts(), replica.log.end().get(), replica.epochs()),
                ((2, 10), 10, vec![(1, 2), (3, 4)])
            );
            assert_eq!((replica.log.high_watermark().get(), replica.log.last_stable_offset().get()), (10, 3));
            assert_eq!(
                producers_in(&replica.world.read_file(file(10, "snapshot")).unwrap()),
                producers_at(10)
            );
            replica = if round == 1 { start(after_clean_stop(replica)) } else { after_power_loss(replica) };
        }
        replica.try_copy(stored_history()[10..].concat()).unwrap();
        replica.commit();
        assert_eq!((replica.aborted_at(3), replica.log.last_stable_offset().get()), (vec![(3, 12)], 17));
        assert_eq!(producers_in(&replica.export(10).1.producer_snapshot), producers_at(15));
        assert_eq!(replica.produce(idempotent(1, 0)), Ok(1), "a duplicate");
    }
}

#[test]
fn a_restart_needs_no_producer_snapshot() {
    let replica = tiered(5);
    restart(&replica, (0, 30), epoch_file(&EPOCHS), Vec::new()).unwrap();
    assert_eq!((replica.starts(), replica.log.active_producers()), ((0, 30), vec![]));
    assert_eq!(replica.aborted_at(3), []);
}

#[test]
fn invalid_offsets_or_files_leave_the_log_unchanged() {
    let replica = tiered(5);
    let (epochs, snapshot) = (|| epoch_file(&EPOCHS), || snapshot_at(10));
    let mut flipped = snapshot();
    flipped[20] ^= 1;
    let cases = [
        ((-1, 10), epochs(), snapshot()),
        ((11, 10), epochs(), snapshot()),
        ((0, 10), b"0\n2\n3 0\n1 4\n".to_vec(), snapshot()),
        ((0, 10), vec![0xff; 9], snapshot()),
        ((0, 10), epochs(), flipped),
        ((0, 10), epochs(), snapshot_at(15)),
        ((0, 10), epochs(), vec![0; thalweg_engine_core::bounds::RECEIVED_STATE_BYTES_MAX + 1]),
    ];
    let before = replica.world.read_file(file(10, "snapshot"));
    for (case, (starts, epochs, snapshot)) in cases.into_iter().enumerate() {
        let refused = restart(&replica, starts, epochs, snapshot);
        assert!(matches!(refused, Err(AppendError::Rejected(Rejection::Unreadable { .. }))), "case {case}");
        assert_eq!((replica.starts(), replica.log.end().get()), ((0, 5), 17));
    }
    assert_eq!(replica.world.read_file(file(10, "snapshot")), before);
}

#[test]
fn a_truncation_rebuilds_the_producers_whose_batches_have_left_the_disk() {
    for end in [10, 11] {
        let replica = after_power_loss(tiered(10));
        replica.log.set_uploaded_end(Offset::new(15));
        replica.truncate(end);
        assert_eq!((replica.starts(), replica.log.uploaded_end().map(Offset::get)), ((0, 10), None));
        let replica = after_power_loss(replica);
        assert_eq!(
            [3, 4].map(|id| replica.log.open_transaction_offset(id).map(Offset::get)),
            [Some(3), Some(7)]
        );
        assert_eq!((replica.log.last_stable_offset().get(), replica.aborted_at(3)), (3, vec![]));
        assert_eq!(replica.produce(idempotent(2, 1)), Ok(6), "a duplicate");
    }
}

#[test]
fn a_truncation_between_the_two_starts_keeps_the_remote_part_below_it() {
    let replica = tiered(10);
    replica.truncate(4);
    let replica = after_power_loss(replica);
    assert_eq!((replica.starts(), replica.log.end().get(), replica.epochs()), ((0, 4), 4, vec![(1, 0)]));
    assert_eq!([3, 4].map(|id| replica.log.open_transaction_offset(id).map(Offset::get)), [Some(3), None]);
    replica.try_copy(stored_history()[4..].concat()).unwrap();
    assert_eq!((replica.epochs(), replica.aborted_at(3)), (EPOCHS.to_vec(), vec![(3, 12)]));
}

#[test]
fn a_truncation_to_the_log_start_or_a_full_one_ends_the_remote_part() {
    let replica = tiered(10);
    replica.truncate(0);
    assert_eq!(after_power_loss(replica).starts(), (0, 0));
    let replica = tiered(10);
    replica.run(async |log| log.truncate_fully_and_start_at(Offset::new(40)).await).unwrap();
    assert_eq!(after_power_loss(replica).starts(), (40, 40));
}
