//! What a follower's log accepts from its leader without validation, what it refuses, and what its high
//! watermark protects.

use std::ops::Range;

use thalweg_engine_core::error::{AppendError, Rejection};
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::batch::BatchBuilder;

use crate::batch::old;
use crate::harness::small_options;
use crate::replica::{Batch, Replica};

fn keeping() -> LogOptions {
    LogOptions { retention_ms: None, ..small_options() }
}

/// All records have the same key, and three fill a segment. Every batch has the same producer and sequence.
fn batch(offsets: Range<i64>) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(offsets.start).leader_epoch(1).producer(7, 0, 5);
    offsets.for_each(|_| batch.push(1_700_000_000_000, Some(b"key"), Some(&[7; 20_000]), &[]));
    batch.build()
}

#[test]
fn duplicate_sequences_and_batches_above_max_message_bytes_are_copied() {
    let follower = Replica::new(LogOptions { message_bytes_max: 100, ..keeping() });
    let batches = [batch(0..1), batch(1..2)];
    assert_eq!(follower.try_copy(batches.concat()).unwrap(), 2);
    assert_eq!(follower.stored(), batches);
}

#[test]
fn a_batch_that_the_log_has_is_skipped_and_one_that_overlaps_its_end_is_refused() {
    let follower = Replica::new(keeping());
    follower.try_copy(batch(0..2)).unwrap();
    assert_eq!(follower.try_copy([batch(0..2), batch(2..3)].concat()).unwrap(), 3);
    let overlapping = follower.try_copy(batch(2..4));
    assert!(matches!(overlapping, Err(AppendError::Rejected(Rejection::Unreadable { .. }))));
    assert_eq!(follower.stored(), [batch(0..2), batch(2..3)]);
}

#[test]
fn a_partial_batch_at_the_end_of_a_response_is_left_for_the_next_fetch() {
    let follower = Replica::new(keeping());
    assert_eq!(follower.try_copy([&batch(0..1)[..], &batch(1..2)[..500]].concat()).unwrap(), 1);
}

/// DeleteRecords has left the leader's log start offset inside a batch.
#[test]
fn an_empty_log_accepts_a_first_batch_that_begins_below_its_log_start_offset() {
    let follower = Replica::new(keeping());
    follower.run(async |log| log.truncate_fully_and_start_at(Offset::new(5)).await).unwrap();
    assert_eq!(follower.try_copy(batch(0..2)).unwrap(), 5, "it lies wholly below");
    assert_eq!(follower.try_copy(batch(4..7)).unwrap(), 7);
    assert_eq!((follower.log.log_start().get(), follower.stored()), (4, vec![batch(4..7)]));
}

#[test]
fn retention_deletes_no_segment_with_records_at_or_above_the_high_watermark() {
    let follower = Replica::new(LogOptions { retention_bytes: Some(1), ..keeping() });
    follower.try_copy((0..12).flat_map(|offset| batch(offset..offset + 1)).collect()).unwrap();
    for (high_watermark, log_start) in [(0, 0), (5, 3), (6, 6)] {
        follower.log.advance_high_watermark(Offset::new(high_watermark));
        follower.wait(10);
        assert_eq!(follower.log.log_start().get(), log_start, "high watermark {high_watermark}");
    }
}

/// A later value of a key may still be truncated, so it supersedes nothing.
#[test]
fn compaction_stops_at_the_high_watermark() {
    let follower = Replica::new(LogOptions { compact: true, ..keeping() });
    follower.try_copy((0..24).flat_map(|offset| batch(offset..offset + 1)).collect()).unwrap();
    follower.log.advance_high_watermark(Offset::new(7));
    follower.wait(30);
    let batches = follower.stored();
    assert!(!batches.contains(&batch(0..1)), "nothing was compacted");
    assert!((6..24).all(|offset| batches.contains(&batch(offset..offset + 1))));
}

/// No checksum covers a base offset. After one that is too high, the leader's next batches would be skipped
/// as duplicates.
#[test]
fn a_response_with_decreasing_offsets_is_refused_entirely() {
    let follower = Replica::new(keeping());
    let refused = follower.try_copy([0, 1, 66, 3, 4].map(|offset| Batch::Plain.at(offset, 1)).concat());
    assert!(matches!(refused, Err(AppendError::Rejected(Rejection::Unreadable { .. }))), "{refused:?}");
    assert_eq!(follower.log.end().get(), 0);
}

/// Such a message has no leader epoch, so the preceding epoch cannot prove that the log matches the next leader's.
#[test]
fn a_message_of_an_old_format_clears_the_leader_epochs() {
    let follower = Replica::with(&[Batch::Plain]);
    follower.try_copy(old(1, 1, 1, 10).into()).unwrap();
    assert_eq!(follower.log.last_epoch(), -1);
    let follower = follower.restart();
    assert_eq!(follower.log.last_epoch(), -1);
    follower.try_copy(Batch::Plain.at(2, 4)).unwrap();
    let follower = follower.restart();
    assert_eq!([0, 1, 2].map(|offset| follower.log.epoch_of(Offset::new(offset))), [-1, -1, 4]);
    assert_eq!(follower.stored().len(), 3);
}
