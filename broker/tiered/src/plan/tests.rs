//! One test for each rule. A segment has one byte for each offset, and its end as its timestamp.

use std::ops::Range;

use thalweg_config::tiered::TopicTiering;
use thalweg_engine_core::log::{EpochHistory, LocalSegment};
use uuid::Uuid;

use super::{Limits, LogView, retention, uploads};
use crate::list::PartitionSegments;
use crate::list::sample::{Listed, history, in_state, segment};
use crate::segment::RemoteSegment;
use crate::segment::SegmentState::{CopyStarted, DeleteFinished, DeleteStarted};

const NOW_MS: i64 = 1000;
const NONE: [i64; 0] = [];
const KEEP: Limits = Limits { retention_ms: None, retention_bytes: None };

pub(super) fn tiering(copy_lag_ms: Option<u64>, copy_lag_bytes: Option<u64>) -> TopicTiering {
    TopicTiering { enabled: true, copy_lag_ms, copy_lag_bytes, ..TopicTiering::default() }
}

/// The limit that expires the records up to this timestamp.
fn until(timestamp_ms: i64) -> Limits {
    Limits { retention_ms: Some((NOW_MS - timestamp_ms) as u64), ..KEEP }
}

fn bytes(limit: u64) -> Limits {
    Limits { retention_bytes: Some(limit), ..KEEP }
}

/// A finished segment of epoch 0.
fn remote(offsets: Range<i64>) -> RemoteSegment {
    segment(offsets.clone(), &[(0, offsets.start)])
}

struct Log {
    log_start: i64,
    high_watermark: i64,
    history: EpochHistory,
    local: Vec<LocalSegment>,
    remote: PartitionSegments,
    failed: Vec<Uuid>,
}

/// `bounds` has the base offsets of the local segments, and then the log end.
fn log(remote: impl Into<Vec<RemoteSegment>>, bounds: &[i64]) -> Log {
    let end = bounds[bounds.len() - 1];
    let local = bounds.windows(2).enumerate().map(|(index, pair)| LocalSegment {
        base_offset: pair[0],
        next_offset: pair[1],
        bytes: (pair[1] - pair[0]) as u64,
        max_timestamp_ms: pair[1],
        is_active: index + 2 == bounds.len(),
        is_uploadable: index + 2 < bounds.len(),
    });
    let (local, remote) = (local.collect(), PartitionSegments::from_segments(remote.into()));
    Log { log_start: 0, high_watermark: end, history: history(&[(0, 0)]), local, remote, failed: Vec::new() }
}

impl Log {
    fn with_history(self, epochs: &[(i32, i64)]) -> Log {
        Log { log_start: epochs[0].1, history: history(epochs), ..self }
    }

    fn view(&self) -> LogView<'_> {
        let Log { log_start, high_watermark, ref history, ref local, ref remote, .. } = *self;
        let local_start = local[0].base_offset.max(log_start);
        LogView { now_ms: NOW_MS, log_start, local_start, high_watermark, history, local, remote }
    }

    fn uploads(&self) -> Vec<i64> {
        uploads(&self.view(), &tiering(Some(0), None))
    }

    /// The new log start, and the start offsets of the segments to delete.
    fn plan(&self, limits: Limits) -> (Option<i64>, Vec<i64>) {
        let plan = retention(&self.view(), limits, &self.failed);
        (plan.new_log_start, plan.delete.iter().map(|segment| segment.start_offset).collect())
    }
}

#[test]
fn closed_segments_are_uploaded_oldest_first_and_once() {
    assert_eq!(log([], &[0, 10, 20, 25]).uploads(), [0, 10]);
    assert_eq!(log([remote(0..10)], &[0, 10, 20, 25]).uploads(), [10]);
    assert_eq!(log([in_state(CopyStarted, remote(0..10))], &[0, 10, 15]).uploads(), [0]);
    assert_eq!(log([], &[0, 10, 20, 25]).with_history(&[(0, 12)]).uploads(), [10]);
}

#[test]
fn remote_records_whose_local_file_was_removed_do_not_expire_with_the_segment_before_them() {
    let mut log = log([remote(0..10), remote(10..20), remote(20..30)], &[0, 20, 30, 35]);
    log.local[0].max_timestamp_ms = 10;
    assert_eq!(log.plan(until(15)), (None, vec![]));
    assert_eq!(log.plan(until(20)), (Some(20), vec![0, 10]));
}

#[test]
fn uploads_leave_no_gap() {
    let mut unstable = log([], &[0, 10, 20, 30, 35]);
    unstable.local[1].is_uploadable = false;
    assert_eq!(unstable.uploads(), [0]);
    let mut compacted = log([remote(0..10), remote(20..30)], &[0, 10, 20, 30, 40, 45]);
    compacted.local[1].bytes = 0;
    assert_eq!(compacted.uploads(), [10, 30]);
}

#[test]
fn a_new_leader_uploads_the_segment_in_which_the_uploads_of_its_history_end() {
    let log = log([remote(0..10), remote(10..20)], &[0, 7, 14, 21, 25]);
    assert_eq!(log.uploads(), [14]);
    assert_eq!(log.with_history(&[(0, 0), (1, 9)]).uploads(), [7, 14]);
}

#[test]
fn an_upload_waits_until_either_copy_lag_is_reached() {
    let mut log = log([], &[0, 10, 20, 30, 35]);
    let due = |log: &Log, ms, bytes| uploads(&log.view(), &tiering(ms, bytes));
    assert_eq!(due(&log, Some(980), None), [0, 10]);
    assert_eq!(due(&log, Some(981), Some(26)), [0]);
    assert_eq!(due(&log, Some(5000), Some(15)), [0, 10]);
    assert_eq!(due(&log, None, None), NONE);
    log.local[0].max_timestamp_ms = NOW_MS + 1;
    assert_eq!(due(&log, Some(5000), None), [0]);
}

#[test]
fn nothing_is_uploaded_while_copying_is_disabled() {
    let disabled = TopicTiering { copy_disabled: true, ..tiering(Some(0), None) };
    assert_eq!(uploads(&log([], &[0, 10, 15]).view(), &disabled), NONE);
}

#[test]
fn without_limits_everything_stays() {
    let plan = retention(&log([remote(0..10), remote(10..20)], &[10, 20, 25]).view(), KEEP, &[]);
    assert_eq!(
        (plan.new_log_start, plan.delete.len(), plan.remote_bytes, plan.remote_segments),
        (None, 0, 20, 2)
    );
}

#[test]
fn retention_by_time_stops_at_the_first_segment_that_has_not_expired() {
    let young = RemoteSegment { max_timestamp_ms: 500, ..remote(10..20) };
    let log = log([remote(0..10), young, remote(20..30)], &[30, 40, 45]);
    assert_eq!(log.plan(until(9)), (None, vec![]));
    assert_eq!(log.plan(until(499)), (Some(10), vec![0]));
    assert_eq!(log.plan(until(500)), (Some(40), vec![0, 10, 20]));
}

#[test]
fn a_segment_without_timestamps_is_as_old_as_its_upload() {
    let log =
        log([RemoteSegment { max_timestamp_ms: -1, event_timestamp_ms: 500, ..remote(0..10) }], &[10, 15]);
    assert_eq!([499, 500].map(|time| log.plan(until(time)).0), [None, Some(10)]);
}

#[test]
fn a_segment_goes_only_if_the_excess_covers_all_of_it() {
    let log = log([remote(0..10), remote(10..20)], &[20, 25]);
    assert_eq!(log.plan(bytes(16)), (None, vec![]));
    assert_eq!(log.plan(bytes(15)), (Some(10), vec![0]));
}

/// KAFKA-20732 and KAFKA-15479: Kafka counted records in both tiers, and a segment once for each of its epochs.
#[test]
fn a_segment_counts_once_also_just_after_an_election() {
    let segments =
        [remote(0..10), segment(10..20, &[(0, 10), (1, 12), (2, 14)]), segment(20..30, &[(2, 20)])];
    let log = log(segments, &[20, 30, 35]).with_history(&[(0, 0), (1, 12), (2, 14)]);
    assert_eq!([26, 25].map(|limit| log.plan(bytes(limit)).0), [None, Some(10)]);
}

#[test]
fn the_bytes_of_overlapping_segments_count_at_most_once() {
    let log = log([remote(0..10), remote(10..20), remote(10..20), remote(12..28)], &[20, 30]);
    assert_eq!([21, 20].map(|limit| log.plan(bytes(limit)).0), [None, Some(10)]);
}

/// KAFKA-17062 and KAFKA-17428.
#[test]
fn failed_uploads_and_other_histories_never_count_towards_the_size() {
    let others = [in_state(CopyStarted, remote(10..20)), segment(20..30, &[(7, 20)])];
    let log = log([&[remote(0..10)], &others[..]].concat(), &[30, 35]);
    assert_eq!(log.plan(bytes(15)), (None, vec![]));
}

/// KAFKA-16511 and KAFKA-16890.
#[test]
fn overlapping_segments_neither_stop_retention_nor_lower_the_start() {
    let segments = [
        segment(0..20, &[(0, 0), (1, 18)]),
        remote(5..10),
        segment(14..30, &[(0, 14), (1, 18)]),
        segment(30..40, &[(1, 30)]),
    ];
    assert_eq!(
        log(segments.clone(), &[40, 45]).with_history(&[(0, 0), (1, 18)]).plan(until(20)),
        (Some(20), vec![0, 5])
    );
    let log = log(segments, &[40, 45]).with_history(&[(1, 20)]);
    assert_eq!(log.plan(until(10)), (None, vec![0, 5]));
    assert_eq!(log.plan(until(30)), (Some(30), vec![0, 5, 14]));
    assert_eq!(log.plan(bytes(15)), (Some(30), vec![0, 5, 14]));
    assert_eq!(log.plan(bytes(16)), (None, vec![0, 5]));
}

#[test]
fn only_whole_segments_below_the_log_start_are_deleted() {
    let log = |start| log([remote(0..10), remote(10..20)], &[20, 25]).with_history(&[(0, start)]);
    assert_eq!([19, 20].map(|start| log(start).plan(KEEP)), [(None, vec![0]), (None, vec![0, 10])]);
}

#[test]
fn a_stale_leader_does_not_delete_the_segments_of_a_later_epoch() {
    let later = segment(0..10, &[(0, 0), (3, 5)]);
    let log =
        log([in_state(CopyStarted, segment(0..10, &[(3, 0)])), later], &[20, 25]).with_history(&[(2, 20)]);
    assert_eq!(log.plan(KEEP), (None, vec![]));
}

#[test]
fn another_history_goes_once_it_has_expired_and_all_its_epochs_are_below_the_leaders_first() {
    let segments = [remote(0..10), segment(10..90, &[(1, 10)]), segment(10..20, &[(2, 10)])];
    let log = log(segments, &[20, 25]).with_history(&[(0, 0), (2, 10)]);
    assert_eq!(log.plan(KEEP), (None, vec![]));
    assert_eq!(log.plan(until(10)), (Some(10), vec![0]));
    assert!(retention(&log.view(), until(90), &[]).delete.iter().any(|segment| segment.end_offset == 89));
}

#[test]
fn an_expired_older_copy_of_the_log_does_not_take_the_live_remote_segments_with_it() {
    let log = log([remote(50..70), remote(70..90)], &[10, 11]).with_history(&[(1, 10)]);
    assert_eq!(log.plan(until(60)), (None, vec![]));
    assert_eq!(log.plan(until(70)), (None, vec![50]));
}

/// The only replica has lost its disk. Its operator may yet put the log back, or restore it from the store.
#[test]
fn a_log_that_was_lost_and_begun_again_keeps_the_former_history_until_it_expires() {
    let log = log([remote(0..50), remote(50..90)], &[0, 10, 15]).with_history(&[(1, 0)]);
    assert_eq!((log.plan(KEEP), log.uploads()), ((None, vec![]), vec![0]));
    assert_eq!(log.plan(until(10)), (Some(10), vec![]));
    assert_eq!(log.plan(until(90)), (Some(10), vec![0, 50]));
}

/// A message of an old format clears the epoch cache, and so does the loss of its file.
#[test]
fn an_epoch_cache_that_does_not_reach_the_log_start_deletes_nothing_live() {
    for epochs in [&[(7, 22)][..], &[]] {
        let log = Log { history: history(epochs), ..log([remote(0..10), segment(10..20, &[])], &[20, 25]) };
        assert_eq!(log.plan(KEEP), (None, vec![]));
        assert_eq!(log.plan(until(10)), (Some(10), vec![0]));
    }
    assert_eq!(log([segment(0..10, &[])], &[10, 15]).with_history(&[(4, 0)]).plan(KEEP), (None, vec![]));
}

#[test]
fn an_unfinished_deletion_is_repeated() {
    assert_eq!(log([in_state(DeleteStarted, remote(0..10))], &[0, 10, 15]).plan(KEEP), (None, vec![0]));
}

#[test]
fn an_unfinished_copy_stays_while_its_leader_may_finish_it() {
    let copy = in_state(CopyStarted, remote(10..20));
    let with =
        |others: &[RemoteSegment]| log([std::slice::from_ref(&copy), others].concat(), &[0, 10, 20, 25]);
    assert_eq!(with(&[]).plan(KEEP).1, NONE);
    assert_eq!(with(&[remote(0..19)]).plan(KEEP).1, NONE);
    assert_eq!(with(&[segment(0..20, &[(1, 0)])]).plan(KEEP).1, NONE);
    assert_eq!(with(&[segment(0..20, &[(1, 0)])]).with_history(&[(1, 0)]).plan(KEEP).1, NONE);
}

#[test]
fn an_unfinished_copy_goes_if_it_has_failed_here_or_its_offsets_are_safe_or_deleted() {
    let copy = in_state(CopyStarted, remote(10..20));
    let with =
        |others: &[RemoteSegment]| log([std::slice::from_ref(&copy), others].concat(), &[0, 10, 20, 25]);
    assert_eq!(Log { failed: vec![copy.id.uuid], ..with(&[]) }.plan(KEEP).1, [10]);
    assert_eq!(with(&[remote(0..15), remote(15..20)]).plan(KEEP).1, [10]);
    assert_eq!(with(&[]).with_history(&[(0, 20)]).plan(KEEP).1, [10]);
    let finished = remote(0..10);
    assert_eq!(Log { failed: vec![finished.id.uuid], ..log([finished], &[10, 15]) }.plan(KEEP).1, NONE);
}

/// KAFKA-19952.
#[test]
fn total_retention_holds_while_the_store_is_down() {
    let log = log([remote(0..10)], &[10, 20, 30, 35]);
    assert_eq!(
        [until(20), bytes(15)].map(|limits| log.plan(limits)),
        [(Some(20), vec![0]), (Some(20), vec![0])]
    );
}

#[test]
fn the_start_passes_neither_the_high_watermark_nor_the_base_of_the_active_segment() {
    for limits in [until(NOW_MS), bytes(0)] {
        let log = log([remote(0..90)], &[10, 20, 30, 35]);
        assert_eq!(log.plan(limits), (Some(30), vec![]));
        assert_eq!(Log { high_watermark: 29, ..log }.plan(limits), (Some(20), vec![]));
    }
}

#[test]
fn a_hole_goes_only_with_the_expired_segment_behind_it() {
    let log = log([remote(0..10), remote(20..30)], &[40, 50, 55]);
    assert_eq!([29, 49, 50].map(|time| log.plan(until(time)).0), [Some(10), Some(30), Some(50)]);
}

#[test]
fn a_new_leader_raises_a_stale_start_over_deleted_segments() {
    let deleted = [
        in_state(DeleteFinished, remote(0..10)),
        in_state(DeleteStarted, segment(10..20, &[(0, 10), (1, 15)])),
    ];
    let start = |others: &[RemoteSegment], local_start| {
        log([&deleted, others].concat(), &[local_start, 50]).with_history(&[(0, 0), (1, 15)]).plan(KEEP).0
    };
    assert_eq!(start(&[], 30), Some(20));
    assert_eq!(start(&[], 12), Some(12));
    assert_eq!(start(&[remote(8..15)], 30), Some(8));
    assert_eq!(start(&[remote(0..5)], 30), None);
}

/// KAFKA-15351 and KAFKA-16146.
#[test]
fn a_restart_or_election_never_raises_the_start_without_evidence() {
    assert_eq!(log([], &[20, 25]).plan(KEEP).0, None);
    assert_eq!(log([remote(10..20)], &[20, 25]).plan(KEEP).0, None);
    assert_eq!(log([in_state(DeleteFinished, segment(0..20, &[(1, 0)]))], &[20, 25]).plan(KEEP).0, None);
    let mut list = Listed::default();
    list.write(&remote(0..20), &[CopyStarted, DeleteStarted, DeleteFinished]);
    assert_eq!(Log { remote: (*list.segments()).clone(), ..log([], &[20, 25]) }.plan(KEEP).0, None);
}
