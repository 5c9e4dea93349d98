//! A log's state about producers and their coordinators: built from its own appends, from a leader's batches,
//! and after a restart.

use nix::errno::Errno;
use thalweg_engine_core::error::Rejection;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind};
use thalweg_protocol::batch::{
    BATCH_LENGTH_AT, BatchBuilder, BatchView, CRC_AT, HEADER_BYTES, LOG_OVERHEAD_BYTES,
};

use crate::replica::{Batch, NOW_MS, Replica, idempotent, keeping, marker, transactional};

#[test]
fn a_new_leader_validates_sequences_against_the_batches_it_has_replicated() {
    let abort = |epoch, coordinator_epoch| Batch::Marker { id: 4, epoch, coordinator_epoch, commits: false };
    let bumped = |sequence| Batch::Idempotent { id: 2, epoch: 3, sequence };
    let copied = [idempotent(1, 0), bumped(0), idempotent(1, 1), bumped(1), abort(5, 7)];
    let cases = [
        (idempotent(1, 0), Ok(0)),
        (bumped(1), Ok(3)),
        (idempotent(1, 3), Err(Rejection::OutOfOrderSequence { producer_id: 1, expected: 2, got: 3 })),
        (idempotent(2, 2), Err(Rejection::InvalidProducerEpoch { producer_id: 2, current: 3, got: 0 })),
        (abort(4, 7), Err(Rejection::InvalidProducerEpoch { producer_id: 4, current: 5, got: 4 })),
        (abort(5, 6), Err(Rejection::CoordinatorFenced { producer_id: 4, current: 7, got: 6 })),
        (abort(5, 8), Ok(5)),
        (abort(5, 8), Ok(6)),
        (abort(5, 7), Err(Rejection::CoordinatorFenced { producer_id: 4, current: 8, got: 7 })),
        (idempotent(1, 2), Ok(7)),
    ];
    // The first restart replays the journal, and the second one has only the checkpoint.
    for restarts in 0..3 {
        let replica = (0..restarts).fold(Replica::with(&copied), |replica, _| replica.restart());
        for (batch, expected) in &cases {
            assert_eq!(&replica.produce(*batch), expected, "{batch:?} after {restarts} restarts");
        }
    }
}

/// Reduces a batch to its header, as compaction does with a producer's last batch.
fn emptied(mut batch: Vec<u8>) -> Vec<u8> {
    batch.truncate(HEADER_BYTES);
    let length = (HEADER_BYTES - LOG_OVERHEAD_BYTES) as i32;
    batch[BATCH_LENGTH_AT..][..4].copy_from_slice(&length.to_be_bytes());
    batch[HEADER_BYTES - 4..].fill(0);
    let crc = BatchView::parse(&batch).unwrap().computed_crc();
    batch[CRC_AT..][..4].copy_from_slice(&crc.to_be_bytes());
    batch
}

#[test]
fn a_compacted_batch_keeps_its_original_sequence_range() {
    let mut thinned = BatchBuilder::new().base_offset(20).leader_epoch(1).producer(1, 0, 0);
    thinned.push_at(3, NOW_MS, Some(b"k"), None, &[]);
    let thinned = thinned.build();
    for batch in [emptied(thinned.clone()), thinned] {
        let replica = Replica::new(keeping());
        replica.try_copy(batch).unwrap();
        let expects_4 = Err(Rejection::OutOfOrderSequence { producer_id: 1, expected: 4, got: 1 });
        assert_eq!(replica.produce(idempotent(1, 1)), expects_4);
        // Append so many batches that the truncation has to read the compacted batch again.
        (4..10).for_each(|sequence| assert!(replica.produce(idempotent(1, sequence)).is_ok()));
        replica.truncate(24);
        assert_eq!(replica.restart().produce(idempotent(1, 1)), expects_4);
    }
}

#[test]
fn an_idle_producer_expires_unless_its_transaction_is_open() {
    let replica = Replica::new(LogOptions { producer_id_expiration_ms: 10_000, ..keeping() });
    replica.copy(&[idempotent(1, 0), transactional(2, 0), idempotent(3, 0)]);
    let active = || replica.log.active_producers().iter().map(|entry| entry.producer_id).collect::<Vec<_>>();
    replica.wait(8);
    assert_eq!(active(), [1, 2, 3]);
    replica.copy(&[idempotent(3, 1)]);
    replica.wait(4);
    assert_eq!(active(), [2, 3]);
}

#[test]
fn an_abort_is_not_lost_with_a_transaction_index_that_cannot_be_written() {
    let replica = Replica::new(keeping());
    replica.world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path(".txnindex"));
    replica.copy(&[transactional(1, 0), marker(1, false)]);
    replica.copy(&[Batch::Plain; 6]);
    assert_eq!(replica.files(".txnindex"), []);
    replica.world.clear_faults();
    let replica = replica.restart().restart();
    replica.commit();
    assert_eq!(
        (replica.log.last_stable_offset().get(), replica.log.aborted_in(Offset::range(0..1)).len()),
        (8, 1)
    );
}

#[test]
fn compaction_deletes_the_snapshots_of_the_segments_that_it_merges() {
    let replica = Replica::new(LogOptions { compact: true, ..keeping() });
    replica.copy(&[Batch::Plain; 17]);
    assert_eq!(replica.files(".snapshot"), [5, 10, 15]);
    replica
        .server
        .set_options(replica.log.id(), LogOptions { compact: true, segment_bytes: 9_000, ..keeping() });
    replica.commit();
    assert_eq!((replica.files(".log"), replica.files(".snapshot")), (vec![0, 15], vec![15]));
}
