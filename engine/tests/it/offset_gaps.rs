//! Gaps that compaction leaves in a long-lived log, wider than the 31 bits of offset that a segment's indexes have.

use nix::errno::Errno;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{CrashPoint, Fault, OpKind};

use crate::replica::{Batch, NOW_MS, Replica, keeping};

const WIDE: i64 = 1 << 31;

/// Later offsets have later timestamps.
fn batches(offsets: &[i64]) -> Vec<Vec<u8>> {
    offsets.iter().map(|offset| Batch::Timed(NOW_MS + offset / WIDE).at(*offset, 1)).collect()
}

#[test]
fn a_batch_after_a_wide_offset_gap_starts_a_segment_at_its_own_offset() {
    let cases: [(&[i64], &[i64]); 4] = [
        (&[0, WIDE - 1], &[0]),
        (&[0, WIDE + 1, WIDE + 2], &[0, WIDE + 1]),
        (&[0, 5 * WIDE, 9 * WIDE], &[0, 5 * WIDE, 9 * WIDE]),
        (&[5 * WIDE, 5 * WIDE + 1], &[0, 5 * WIDE]),
    ];
    for (durability, (offsets, segments)) in
        [Durability::Disk, Durability::Os].into_iter().flat_map(|one| cases.map(|case| (one, case)))
    {
        let replica = Replica::new(LogOptions { durability, ..keeping() });
        replica.try_copy(batches(offsets).concat()).unwrap();
        assert_eq!(replica.stored(), batches(offsets));
        let replica = Replica::start(replica.world.process_kill(), keeping()).restart();
        assert_eq!((replica.stored(), &replica.files(".log")[..]), (batches(offsets), segments));
        replica.commit();
        let greatest = replica.run(async |log| log.max_timestamp().await).unwrap().unwrap();
        assert_eq!(Some(&greatest.offset), segments.last());
    }
}

#[test]
fn a_log_that_is_truncated_in_a_wide_gap_crosses_it_again() {
    for (offsets, end) in [(&[0, 5 * WIDE][..], 1), (&[0, 1, 2, 3, 4, 5, 5 * WIDE], 5), (&[0, 5 * WIDE], 0)] {
        let replica = Replica::new(keeping());
        replica.try_copy(batches(offsets).concat()).unwrap();
        replica.truncate(end);
        replica.try_copy(batches(&[7 * WIDE]).concat()).unwrap();
        let kept: Vec<i64> = (0..end).chain([7 * WIDE]).collect();
        assert_eq!(replica.restart().restart().stored(), batches(&kept));
    }
}

#[test]
fn a_power_loss_while_a_wide_gap_is_crossed_loses_nothing() {
    let all = batches(&[0, 5 * WIDE]);
    for ops in 1.. {
        let replica = Replica::new(keeping());
        replica.try_copy(all[0].clone()).unwrap();
        replica.world.crash_at(CrashPoint::OpIssued(replica.world.ops_issued() + ops));
        let (log, response) = (replica.log.clone(), all[1].clone().into());
        let is_done = replica
            .server
            .run(log.id(), async move { log.append_as_follower(response).await.map(Offset::get) })
            .is_ok();
        let replica = replica.restart();
        if !is_done {
            replica.try_copy(all[1].clone()).unwrap();
        }
        assert_eq!(replica.restart().stored(), all, "after {ops} operations");
        if is_done {
            break;
        }
    }
}

#[test]
fn nothing_is_appended_after_a_wide_offset_gap_until_a_checkpoint_succeeds() {
    let all = batches(&[0, 5 * WIDE]);
    let replica = Replica::new(keeping());
    replica.try_copy(all[0].clone()).unwrap();
    replica.world.inject(Fault::error(Errno::EMFILE).on(OpKind::Rename).path("checkpoint").nth(1));
    replica.try_copy(all[1].clone()).unwrap();
    assert_eq!(replica.restart().stored(), all);
}
