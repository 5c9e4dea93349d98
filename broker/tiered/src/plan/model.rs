//! Random appends, uploads, elections and retention, checked against a plain vector of the leader's records.

use std::collections::BTreeMap;

use thalweg_engine_core::log::{EpochHistory, LocalSegment};
use thalweg_runtime::testing::assert_coverage;
use uuid::Uuid;

use super::tests::tiering;
use super::{Limits, LogView, retention, uploads};
use crate::list::sample::{Listed, Random, history, seeds, segment};
use crate::segment::RemoteSegment;
use crate::segment::SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};

/// A record. No two have the same timestamp.
#[derive(Clone, Copy)]
struct Entry {
    epoch: i32,
    timestamp_ms: i64,
    bytes: u64,
    /// A finished segment has had it.
    was_uploaded: bool,
    /// A leader's log start offset has passed it.
    was_deleted: bool,
}

struct World {
    random: Random,
    limits: Limits,
    now_ms: i64,
    epoch: i32,
    /// The leader's history from offset 0.
    records: Vec<Entry>,
    log_start: i64,
    /// The base offsets of the local segments.
    bases: Vec<i64>,
    list: Listed,
    /// The timestamps of the records in each object.
    objects: BTreeMap<Uuid, Vec<i64>>,
    failed: Vec<Uuid>,
    /// Copies that an earlier leader may still finish.
    abandoned: Vec<RemoteSegment>,
    deletions: usize,
    remote_reads: usize,
    stale_starts: usize,
}

impl World {
    fn end(&self) -> i64 {
        self.records.len() as i64
    }

    fn local_start(&self) -> i64 {
        self.bases[0].max(self.log_start)
    }

    fn entries(&self, start: i64, end: i64) -> &[Entry] {
        &self.records[start as usize..end as usize]
    }

    fn history(&self, start: i64, end: i64) -> EpochHistory {
        let mut history = history(
            &(0..end).zip(&self.records).map(|(offset, one)| (one.epoch, offset)).collect::<Vec<_>>(),
        );
        history.truncate_from_start(start);
        history
    }

    fn local(&self) -> Vec<LocalSegment> {
        let ends = self.bases[1..].iter().copied().chain([self.end()]);
        let describe = |(index, (&base_offset, next_offset))| LocalSegment {
            base_offset,
            next_offset,
            bytes: self.entries(base_offset, next_offset).iter().map(|one| one.bytes).sum(),
            max_timestamp_ms: self
                .entries(base_offset, next_offset)
                .last()
                .map_or(self.now_ms, |one| one.timestamp_ms),
            is_active: index + 1 == self.bases.len(),
            is_uploadable: index + 1 < self.bases.len(),
        };
        self.bases.iter().zip(ends).enumerate().map(describe).collect()
    }

    fn with_view<R>(&self, plan: impl FnOnce(&LogView<'_>) -> R) -> R {
        plan(&LogView {
            now_ms: self.now_ms,
            log_start: self.log_start,
            local_start: self.local_start(),
            high_watermark: self.end(),
            history: &self.history(self.log_start, self.end()),
            local: &self.local(),
            remote: &self.list.segments(),
        })
    }

    fn append(&mut self) {
        for _ in 0..=self.random.below(6) {
            self.now_ms += 1;
            let (epoch, timestamp_ms, bytes) = (self.epoch, self.now_ms, 1 << self.random.below(5));
            self.records.push(Entry { epoch, timestamp_ms, bytes, was_uploaded: false, was_deleted: false });
        }
        if self.random.below(3) > 0 {
            self.bases.push(self.end());
        }
    }

    fn upload(&mut self) {
        let local = self.local();
        for base in self.with_view(|log| uploads(log, &tiering(Some(0), None))) {
            let source = local.iter().find(|segment| segment.base_offset == base).unwrap();
            let copy = RemoteSegment {
                epochs: self.history(base, source.next_offset).starts().to_vec(),
                size_bytes: source.bytes as u32,
                max_timestamp_ms: source.max_timestamp_ms,
                ..segment(base..source.next_offset, &[])
            };
            self.list.write(&copy, &[CopyStarted]);
            let content = self.entries(base, source.next_offset).iter().map(|one| one.timestamp_ms).collect();
            self.objects.insert(copy.id.uuid, content);
            match self.random.below(12) {
                0 => return self.failed.push(copy.id.uuid),
                1 => return self.abandoned.push(copy),
                _ => self.list.write(&copy, &[CopyFinished]),
            }
            self.records[base as usize..source.next_offset as usize]
                .iter_mut()
                .for_each(|one| one.was_uploaded = true);
        }
    }

    fn delete_local_segments_below(&mut self, end: i64) {
        let deleted = self.bases[1..].iter().take_while(|next| **next <= end).count();
        self.bases.drain(..deleted);
    }

    fn apply_local_retention(&mut self) {
        let end = self.with_view(|log| log.remote.uploaded_end(log.log_start, log.local_start, log.history));
        let kept = self.random.below(10);
        self.delete_local_segments_below(end.unwrap_or(0).min(self.end()) - kept);
    }

    fn apply_retention(&mut self, may_fail: bool) {
        let plan = self.with_view(|log| retention(log, self.limits, &self.failed));
        if let Some(start) = plan.new_log_start {
            assert!(self.log_start < start && start <= self.bases[self.bases.len() - 1]);
            let last = self.records[start as usize - 1];
            let kept_bytes: u64 = self.entries(start, self.end()).iter().map(|one| one.bytes).sum();
            let is_due = self.limits.retention_bytes.is_some_and(|limit| kept_bytes >= limit)
                || self
                    .limits
                    .retention_ms
                    .is_some_and(|limit| self.now_ms - last.timestamp_ms >= limit as i64);
            assert!(is_due || last.was_deleted, "live records below {start} were deleted");
            self.stale_starts += usize::from(!is_due);
            self.move_start(start);
        }
        let is_readable = self.with_view(|log| {
            log.log_start == log.local_start || log.remote.find(log.log_start, log.history).is_some()
        });
        assert!(is_readable, "the log starts at a deleted record");
        for segment in plan.delete {
            self.list.write(&segment, &[DeleteStarted]);
            if may_fail && self.random.below(10) == 0 {
                return;
            }
            self.objects.remove(&segment.id.uuid);
            self.list.write(&segment, &[DeleteFinished]);
            self.deletions += 1;
        }
    }

    fn move_start(&mut self, start: i64) {
        self.records[..start as usize].iter_mut().for_each(|one| one.was_deleted = true);
        self.log_start = start;
        self.delete_local_segments_below(start);
    }

    /// The new leader has rolled at other offsets. It may have missed moves of the log start, and, if it is `unclean`, records.
    fn elect(&mut self, unclean: bool) {
        self.epoch += 1 + self.random.below(2) as i32;
        self.failed.clear();
        if self.random.below(2) == 0 {
            self.log_start = (self.log_start - self.random.below(30)).max(0);
        }
        if unclean {
            let end = (self.end() - self.random.below(25)).max(self.log_start);
            self.records.truncate(end as usize);
        }
        let uploaded =
            self.entries(self.log_start, self.end()).iter().take_while(|one| one.was_uploaded).count();
        let mut base = self.log_start + self.random.below(uploaded as i64 + 1);
        self.bases.clear();
        while base <= self.end() {
            self.bases.push(base);
            base += 1 + self.random.below(9);
        }
    }

    fn check(&mut self) {
        let (list, history) = (self.list.segments(), self.history(self.log_start, self.end()));
        for offset in self.log_start..self.local_start() {
            let record = self.records[offset as usize];
            let Some(segment) = list.find(offset, &history) else {
                assert!(record.was_deleted, "offset {offset} is lost");
                continue;
            };
            let end = list.valid_end(segment, &history).min(self.end());
            let object = &self.objects[&segment.id.uuid][..(end - segment.start_offset) as usize];
            let expected = self.entries(offset, end).iter().map(|one| one.timestamp_ms);
            assert!(
                expected.eq(object[(offset - segment.start_offset) as usize..].iter().copied()),
                "at {offset}"
            );
            self.remote_reads += 1;
        }
    }

    fn step(&mut self) {
        match self.random.below(24) {
            0..8 => self.append(),
            8..12 => self.upload(),
            12..15 => self.apply_local_retention(),
            15..19 => self.apply_retention(true),
            19 => self.elect(false),
            20 => self.elect(true),
            21 => {
                let start = (self.log_start + self.random.below(15)).min(self.end());
                self.move_start(start);
            }
            // A late write of an earlier leader, and a duplicate of its first.
            _ => {
                let Some(copy) = self.abandoned.pop() else { return };
                self.list.write(&copy, &[CopyStarted, CopyFinished]);
            }
        }
    }
}

#[test]
fn every_offset_from_the_log_start_is_in_the_right_segment_or_on_the_disk() {
    let counts = seeds("plan::model", 100).run(|seed| {
        let mut random = Random::new(seed);
        let mut limit = |most| (random.below(3) > 0).then(|| random.below(most) as u64);
        let limits = Limits { retention_ms: limit(150), retention_bytes: limit(900) };
        let (now_ms, epoch, records, log_start, list, objects, failed, abandoned) = Default::default();
        let (bases, deletions, remote_reads, stale_starts) = (vec![0], 0, 0, 0);
        let mut world = World {
            random,
            limits,
            now_ms,
            epoch,
            records,
            log_start,
            bases,
            list,
            objects,
            failed,
            abandoned,
            deletions,
            remote_reads,
            stale_starts,
        };
        for _ in 0..200 {
            world.step();
            world.check();
        }
        let counts = [world.deletions, world.remote_reads, world.stale_starts];
        // In the end, nothing keeps retention from emptying the store.
        world.elect(false);
        (0..30).for_each(|_| world.append());
        world.bases.push(world.end());
        world.limits = Limits { retention_ms: Some(0), retention_bytes: None };
        world.apply_retention(false);
        assert_eq!(world.log_start, world.end());
        assert!(
            world
                .list
                .segments()
                .iter()
                .all(|left| left.state == CopyStarted && left.end_offset >= world.end())
        );
        counts
    });
    for (index, (what, mean_min)) in
        [("deletions", 10.0), ("remote reads", 300.0), ("stale starts", 0.1)].into_iter().enumerate()
    {
        assert_coverage(what, mean_min, counts.iter().map(|counts| counts[index]));
    }
}
