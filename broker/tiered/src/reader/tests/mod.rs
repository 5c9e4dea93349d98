//! Remote reads from a store that works, stalls or is down.

mod pace;
mod rig;
mod wrong_bytes;

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::log::{EpochHistory, EpochStart, Isolation, ReadRequest};
use thalweg_protocol::batch::{Codec, TimestampType};
use thalweg_protocol::message_set::{Message, push_message};
use thalweg_runtime::join_all;

pub(super) use self::rig::FakeLog;
use self::rig::{ID, Rig, abort, batches, marker, request, transactional};
use super::bounds::BLOCK_MEMORY_MIN;
use super::{Progress, RemoteError, Unavailable};
use crate::layout::BLOCK_BYTES;

const MIB: usize = 1 << 20;
const UNCOMMITTED: Isolation = Isolation::Uncommitted;

/// Uploads segments of `per_segment` offsets each, and returns their bytes.
fn fill(rig: &Rig, segments: i64, per_segment: i64, value_bytes: usize) -> Vec<u8> {
    let upload = |number: i64| {
        let offsets = number * per_segment..(number + 1) * per_segment;
        let batches = batches(offsets.clone(), value_bytes);
        rig.upload(offsets, &batches, &[]);
        batches.concat()
    };
    (0..segments).map(upload).collect::<Vec<_>>().concat()
}

fn poll(rig: &Rig, offset: i64) -> Progress {
    rig.reader.poll(&rig.log, &request(offset, MIB), UNCOMMITTED)
}

#[test]
fn a_read_starts_with_the_batch_that_has_the_offset() {
    for compression in [false, true] {
        let rig = Rig::with(|config| (config.compression, config.chunk_bytes) = (compression, 1000));
        fill(&rig, 3, 40, 50);
        for offset in (0..120).rev() {
            let first = offset - offset % 2;
            let records = rig.read(offset, 1).unwrap();
            assert_eq!(
                (records.bytes.concat(), records.next_offset),
                (batches(first..first + 2, 50).concat(), first + 2)
            );
        }
    }
}

#[test]
fn a_replay_downloads_each_block_once_and_no_index() {
    let rig = Rig::new();
    let all = fill(&rig, 3, 100, 100_000);
    assert!(rig.replay(0, MIB) == all);
    assert_eq!(rig.downloads(), 3 * (1 + 3));
    assert_eq!(rig.reader.statistics.borrow()[&ID.topic].0.bytes, all.len() as u64);
}

#[test]
fn read_ahead_crosses_segments_and_a_single_read_has_none() {
    for (prefetch_bytes, reads, is_ahead) in [(1 << 20, 1, false), (1 << 20, 4, true), (0, 4, false)] {
        let rig = Rig::with(|config| config.prefetch_bytes = prefetch_bytes);
        fill(&rig, 3, 10, 1000);
        (0..reads).for_each(|read| drop(rig.read(2 * read, 1).unwrap()));
        rig.pass_ms(1);
        rig.store.set_down(true);
        assert_eq!([10, 20].map(|offset| rig.read(offset, 1).is_ok()), [is_ahead; 2], "after {reads} reads");
    }
}

#[test]
fn remote_reads_obey_max_bytes_and_only_the_first_batch_may_exceed_it() {
    let rig = Rig::new();
    let batch_bytes = fill(&rig, 1, 20, 100).len() / 10;
    assert_eq!(rig.read(0, 3 * batch_bytes + 10).unwrap().total_bytes, 3 * batch_bytes);
    poll(&rig, 6);
    rig.pass_ms(1);
    let take = |max_bytes, at_least_one| {
        let request = ReadRequest { at_least_one, ..request(6, max_bytes) };
        rig.reader.take(&rig.log, &request, UNCOMMITTED).unwrap().total_bytes
    };
    assert_eq!([take(batch_bytes - 1, false), take(0, true)], [0, batch_bytes]);
}

#[test]
fn a_batch_that_is_larger_than_the_cache_is_served() {
    let rig = Rig::new();
    let all = fill(&rig, 1, 2, BLOCK_MEMORY_MIN);
    assert!(rig.replay(0, MIB) == all);
}

#[test]
fn messages_of_an_old_format_are_served_and_validated() {
    let (rig, mut all) = (Rig::without_checksums(), batches(0..2, 10).concat());
    let (batch_bytes, timestamp_type) = (all.len(), TimestampType::CreateTime);
    let message = Message {
        offset: 0,
        format: 1,
        codec: Some(Codec::None),
        timestamp_type,
        timestamp: 0,
        key: None,
        value: None,
    };
    all.clear();
    push_message(&mut all, &message);
    let value = vec![1; batch_bytes - 2 * all.len()];
    push_message(&mut all, &Message { offset: 1, value: Some(&value), ..message });
    rig.upload(0..2, &batches(0..2, 10), &[]);
    rig.damage(".log", |object| object.clone_from(&all));
    assert_eq!(rig.replay(0, 1), all);
    rig.damage(".log", |object| object[batch_bytes - 1] ^= 1);
    assert!(rig.read(1, 1).is_err());
}

#[test]
fn once_compacted_topics_are_read_on_in_the_next_segment_and_on_the_disk() {
    let rig = Rig::new();
    let kept = [batches(4..6, 10), batches(10..14, 10), batches(46..48, 10), batches(64..66, 10)];
    rig.upload(0..20, &kept[..2].concat(), &[]);
    rig.upload(20..40, &[], &[]);
    rig.upload(40..60, &kept[2], &[]);
    rig.log.local.replace(kept[3].clone());
    assert_eq!(rig.replay(0, MIB), kept.concat().concat());
    assert_eq!([7, 14, 25, 48].map(|offset| rig.read(offset, 1).unwrap().next_offset), [12, 48, 48, 66]);
}

#[test]
fn only_the_part_of_a_segment_that_belongs_to_the_history_is_served() {
    let rig = Rig::new();
    fill(&rig, 1, 20, 10);
    let starts = [(3, 0), (4, 12)].map(|(epoch, start_offset)| EpochStart { epoch, start_offset });
    rig.log.history.replace(EpochHistory::from_starts(starts));
    assert_eq!(rig.read(0, MIB).unwrap().next_offset, 12);
    assert!(matches!(rig.read(12, MIB), Err(RemoteError::NoSegment(12))));
}

#[test]
fn a_download_outlives_its_fetch_and_readers_share_it() {
    let rig = Rig::with(|config| config.prefetch_bytes = 0);
    fill(&rig, 1, 20, 10);
    rig.store.set_paused(true);
    assert!(matches!([poll(&rig, 0), poll(&rig, 0)], [Progress::Waiting { failure: None, .. }, _]));
    rig.pass_ms(60_000);
    rig.store.set_paused(false);
    rig.pass_ms(1);
    assert_eq!((poll(&rig, 0), rig.downloads()), (Progress::Ready, 2));
    rig.pass_ms(60_000);
    assert!(rig.reader.jobs.borrow().is_empty(), "nobody has taken it");
}

#[test]
fn a_failure_of_the_store_or_the_list_is_reported_and_not_remembered() {
    let rig = Rig::new();
    fill(&rig, 1, 20, 10);
    let after_a_while = || {
        poll(&rig, 0);
        rig.pass_ms(500);
        poll(&rig, 0)
    };
    let failed = |cause| Progress::Waiting { prompt_since: None, failure: Some(cause) };
    rig.log.is_list_down.set(true);
    rig.store.set_down(true);
    assert_eq!(after_a_while(), failed(Unavailable::List));
    rig.log.is_list_down.set(false);
    assert_eq!(after_a_while(), failed(Unavailable::Records));
    rig.store.set_down(false);
    assert_eq!(after_a_while(), Progress::Ready);
}

#[test]
fn a_hole_in_the_list_fails_the_read_and_skips_nothing() {
    let rig = Rig::new();
    fill(&rig, 3, 10, 10);
    rig.log.listed.borrow_mut().remove(1);
    assert!(matches!(rig.read(10, MIB), Err(RemoteError::NoSegment(10))));
    assert!(rig.look_up(250).is_err());
}

#[test]
fn the_fetch_quota_delays_reads_and_fails_none() {
    let rig = Rig::new();
    fill(&rig, 1, 20, 1000);
    rig.reader.quota.set_limit(100);
    rig.read(0, 5000).unwrap();
    poll(&rig, 10);
    rig.pass_ms(1000);
    assert_eq!(poll(&rig, 10), Progress::Waiting { prompt_since: None, failure: None });
    rig.read(10, 1).unwrap();
    assert!(rig.reader.statistics.borrow()[&ID.topic].0.throttled_ms > 0);
}

#[test]
fn cache_space_is_reserved_first_and_many_consumers_all_make_progress() {
    let rig = Rig::new();
    let segment_bytes = fill(&rig, 12, 12, 500_000).len() / 12;
    let consumers = (0..12).map(|number| {
        let (reader, log) = (Rc::clone(&rig.reader), Rc::clone(&rig.log));
        async move {
            let (mut offset, mut unsent) = (number * 12, Vec::new());
            while offset < (number + 1) * 12 {
                let records = reader.read(&log, &request(offset, MIB), UNCOMMITTED).await.unwrap();
                let one_read_bytes = 2 * BLOCK_BYTES as usize;
                assert!(
                    reader.downloads.blocks.borrow().bytes() <= BLOCK_MEMORY_MIN / 4 * 3 + one_read_bytes
                );
                assert!(reader.lender.lent.bytes() < BLOCK_MEMORY_MIN / 4 + BLOCK_BYTES as usize);
                offset = records.next_offset;
                unsent.push(records);
            }
            unsent
        }
    });
    let unsent = rig.run(join_all(consumers.collect()));
    assert!(
        unsent.iter().all(|reads| reads.iter().map(|read| read.total_bytes).sum::<usize>() == segment_bytes)
    );
    assert!(rig.reader.lender.lent.bytes() > 0);
    drop(unsent);
    assert_eq!(rig.reader.lender.lent.bytes(), 0);
}

#[test]
fn reads_that_nobody_takes_give_way_to_others() {
    let rig = Rig::new();
    fill(&rig, 3, 12, 500_000);
    [0, 12].into_iter().for_each(|offset| assert_ne!(poll(&rig, offset), Progress::Ready));
    rig.pass_ms(1);
    rig.read(24, MIB).unwrap();
    assert!(rig.reader.jobs.borrow().len() < 2);
}

#[test]
fn idle_entries_are_evicted_in_the_background() {
    let minute = Some(Duration::from_secs(60));
    let rig = Rig::with(|config| (config.chunk_cache_ttl, config.index_cache_ttl) = (minute, minute));
    fill(&rig, 1, 20, 10);
    rig.read(11, 1).unwrap();
    let cached_after = |ms| {
        rig.pass_ms(ms);
        rig.reader.sweep();
        rig.pass_ms(1);
        let caches = &rig.reader.downloads;
        [&caches.blocks, &caches.indexes].map(|cache| cache.borrow().bytes() > 0)
    };
    assert_eq!([cached_after(50_000), cached_after(20_000)], [[true; 2], [false; 2]]);
}

#[test]
fn aborted_transactions_come_from_later_segments_and_then_from_the_disk() {
    let rig = Rig::with(|config| config.prefetch_bytes = 0);
    let remote = super::AbortedTransaction { last_stable_offset: 2, ..abort(1, 0, 20) };
    rig.upload(0..4, &[transactional(0, 1), transactional(2, 2)], &[]);
    rig.upload(4..20, &batches(4..20, 10), &[]);
    rig.upload(20..21, &[marker(20, 1, false)], &[remote]);
    rig.log.aborted.replace(vec![abort(2, 2, 30)]);
    assert_eq!(rig.read_as(0, MIB, Isolation::Committed).unwrap().aborted, [remote, abort(2, 2, 30)]);
    assert_eq!(rig.downloads(), 2 + 4, "nothing of the segment without abort markers");
    assert_eq!(rig.read_as(0, 1, Isolation::Committed).unwrap().aborted, [remote]);
    assert_eq!(rig.read(0, MIB).unwrap().aborted, []);
}

#[test]
fn records_and_aborted_transactions_come_from_the_same_view_of_the_tiers() {
    let rig = Rig::new();
    let remote = super::AbortedTransaction { last_stable_offset: 0, ..abort(2, 2, 4) };
    rig.upload(0..2, &[transactional(0, 1)], &[]);
    rig.upload(2..5, &[transactional(2, 2), marker(4, 2, false)], &[remote]);
    rig.upload(5..6, &[marker(5, 1, false)], &[abort(1, 0, 5)]);
    rig.log.aborted.replace(vec![abort(1, 0, 5)]);
    rig.log.local_start.set(5);
    rig.read(0, MIB).unwrap();
    // The search waits for the second segment's index while the marker leaves the disk.
    rig.store.set_paused(true);
    rig.reader.poll(&rig.log, &request(0, MIB), Isolation::Committed);
    rig.pass_ms(1);
    rig.log.local_start.set(6);
    rig.store.set_paused(false);
    assert_eq!(rig.read_as(0, MIB, Isolation::Committed).unwrap().aborted, [abort(1, 0, 5)]);
}

#[test]
fn a_transaction_that_is_aborted_after_the_read_was_prepared_is_not_served_as_committed() {
    let rig = Rig::new();
    rig.upload(0..4, &[batches(0..2, 10).concat(), transactional(2, 1)], &[]);
    rig.log.visible_end.set(Some(2));
    rig.reader.poll(&rig.log, &request(0, MIB), Isolation::Committed);
    rig.pass_ms(1);
    rig.log.aborted.replace(vec![abort(1, 2, 9)]);
    rig.log.visible_end.set(None);
    assert_eq!(rig.read_as(0, MIB, Isolation::Committed).unwrap().next_offset, 2);
    assert_eq!(rig.read_as(2, MIB, Isolation::Committed).unwrap().aborted, [abort(1, 2, 9)]);
}

#[test]
fn time_lookups_respect_the_log_start_and_the_seam_of_the_tiers() {
    let rig = Rig::new();
    fill(&rig, 3, 40, 10);
    for timestamp_ms in (0..1300).step_by(7) {
        assert_eq!(rig.look_up(timestamp_ms).unwrap(), Some((timestamp_ms + 9) / 10));
    }
    rig.log.log_start.set(45);
    assert_eq!(rig.look_up(0).unwrap(), Some(45), "inside a batch");
    rig.log.local_start.set(80);
    rig.log.retained_from.set(Some(120));
    assert_eq!(rig.look_up(900).unwrap(), Some(90), "the match has left the disk during the lookup");
}
