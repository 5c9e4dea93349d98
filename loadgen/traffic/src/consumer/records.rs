//! Counts, times and verifies received records, for every kind of consumer.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::Share;
use super::processing::Completion;
use crate::log_reader::{BatchError, BatchView, Checks};
use crate::payload::{self, PayloadError};
use crate::plan::Window;

/// Decoding every record would slow consumers down. After this many batches, one in each interval is decoded.
const SAMPLE_ALL_BATCHES: u64 = 1000;
const SAMPLE_INTERVAL: u64 = 61;

impl Share {
    pub(super) fn checks(&self) -> Checks {
        if self.plan.traffic.verifiable { Checks::Crc } else { Checks::None }
    }

    pub(super) fn count_error(&self) {
        self.progress().errors.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_consumed(&self, count: u64, bytes: u64, now: u64, window: &Window) {
        let live = self.progress();
        live.consumed_records.fetch_add(count, Ordering::Relaxed);
        live.consumed_bytes.fetch_add(bytes, Ordering::Relaxed);
        let mut stats = self.stats.borrow_mut();
        stats.consumed_records += count;
        stats.consumed_bytes += bytes;
        if window.contains(now) {
            // Records that take time count when they are processed.
            stats.window_consumed_records +=
                if self.plan.traffic.processing_time.is_zero() { count } else { 0 };
            stats.window_consumed_bytes += bytes;
        }
    }

    pub(super) fn corrupt(&self, error: &BatchError) {
        let mut seen = self.seen.borrow_mut();
        seen.corrupt += 1;
        seen.example(|| error.to_string());
    }

    /// Processes a batch, and returns the number of its records that lie within `offsets`.
    pub(super) fn take_batch(
        &self,
        index: u32,
        batch: &BatchView<'_>,
        offsets: &Range<i64>,
        now: u64,
        window: &Window,
    ) -> u64 {
        if batch.is_control() {
            return 0;
        }
        let position =
            |offset: i64| offset.saturating_sub(batch.base_offset).clamp(0, batch.count.max(0).into()) as u64;
        let wanted = position(offsets.start)..position(offsets.end);
        if self.plan.traffic.producers == 0 {
            self.sample_sizes(batch);
        }
        let done = self.plan.processors.queue(self.consumer, wanted.end - wanted.start, now, window);
        if !done.is_instant() {
            self.stats.borrow_mut().window_consumed_records +=
                done.count_in(window, wanted.end - wanted.start);
        }
        if self.plan.traffic.verifiable {
            self.verify_records(index, batch, &wanted, done, window);
        } else if let Err(e) = self.time(batch, &wanted, done, window) {
            self.corrupt(&e);
        }
        wanted.end - wanted.start
    }

    /// Notes the size of values that the run has not written itself.
    fn sample_sizes(&self, batch: &BatchView<'_>) {
        let number = self.progress().read_batches.fetch_add(1, Ordering::Relaxed);
        if (number < SAMPLE_ALL_BATCHES || number.is_multiple_of(SAMPLE_INTERVAL))
            && let Ok(records) = batch.unpack()
        {
            let (count, bytes) = records
                .iter()
                .flatten()
                .fold((0, 0), |(count, bytes), r| (count + 1, bytes + r.value.len() as u64));
            self.progress().sampled_records.fetch_add(count, Ordering::Relaxed);
            self.progress().sampled_value_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Records the end-to-end latency of a batch whose first record carries the send times of all its records,
    /// or in which each record carries its own (`--keyed`).
    fn time(
        &self,
        batch: &BatchView<'_>,
        wanted: &Range<u64>,
        done: Completion,
        window: &Window,
    ) -> Result<(), BatchError> {
        let records = batch.unpack()?;
        let Some(first) = records.iter().next().transpose()? else { return Ok(()) };
        let Some(timed) = first.timed() else { return Ok(()) };
        // `--replay` reads a record repeatedly, so its age is meaningless.
        if !self.plan.can_time(timed.run) || self.plan.traffic.replay {
            return Ok(());
        }
        if timed.is_per_record {
            for (record, i) in records.iter().take(wanted.end as usize).skip(wanted.start as usize).zip(0..) {
                if let Some(timed) = record?.timed() {
                    self.time_record(timed.first_unix_us, done.of(i), window);
                }
            }
            return Ok(());
        }
        let start = self.plan.clock.from_unix_us(timed.first_unix_us);
        let mut stats = self.stats.borrow_mut();
        let live = &self.progress().end_to_end;
        if timed.step_ns == 0 && done.is_instant() {
            if start >= 0 && window.contains(start as u64) {
                let (count, now) = (wanted.end - wanted.start, done.of(0));
                stats.end_to_end.record(now.saturating_sub(start as u64), count);
                live.add(now.saturating_sub(start as u64), count);
            }
            return Ok(());
        }
        for i in wanted.clone() {
            let intended = start.saturating_add((u64::from(timed.step_ns) * i) as i64);
            let now = done.of(i - wanted.start);
            if intended >= 0 && window.contains(intended as u64) {
                stats.end_to_end.record(now.saturating_sub(intended as u64), 1);
                live.add(now.saturating_sub(intended as u64), 1);
            }
        }
        Ok(())
    }

    /// Verifies every byte of every record, and notes which records were received.
    fn verify_records(
        &self,
        index: u32,
        batch: &BatchView<'_>,
        wanted: &Range<u64>,
        done: Completion,
        window: &Window,
    ) {
        let mut seen = self.seen.borrow_mut();
        let placed = &self.plan.placed[index as usize];
        let place =
            |offset: i64| format!("{}-{} offset {offset}", self.plan.topics[placed.topic], placed.partition);
        if !batch.is_intact {
            seen.corrupt += batch.count.max(1) as u64;
            seen.example(|| format!("{}: batch CRC does not match", place(batch.base_offset)));
            return;
        }
        let records = match batch.unpack() {
            Ok(records) => records,
            Err(e) => {
                seen.corrupt += batch.count.max(1) as u64;
                return seen.example(|| e.to_string());
            }
        };
        for (i, record) in records.iter().enumerate() {
            let offset = batch.base_offset + i as i64;
            if !wanted.contains(&(i as u64)) {
                continue;
            }
            match record.map(|r| payload::read_verifiable(r.value)) {
                Ok(Ok(p)) if self.is_misplaced(&p, index) => {
                    seen.misplaced += 1;
                    seen.example(|| format!("{}: belongs to partition index {}", place(offset), p.partition));
                }
                Ok(Ok(p)) => {
                    seen.note(&p, index, offset);
                    if self.plan.can_time(p.run) {
                        self.time_record(p.unix_us, done.of(i as u64 - wanted.start), window);
                    }
                }
                Ok(Err(PayloadError::Foreign)) => seen.foreign += 1,
                Ok(Err(e)) => {
                    seen.corrupt += 1;
                    seen.example(|| format!("{}: {e:?}", place(offset)));
                }
                Err(e) => {
                    seen.corrupt += 1;
                    seen.example(|| format!("{}: {e}", place(offset)));
                }
            }
        }
    }

    /// Whether the record was written for another partition. Partition indices are comparable only within one run.
    fn is_misplaced(&self, p: &payload::Verifiable, index: u32) -> bool {
        p.run == self.plan.run && p.partition != index
    }

    fn time_record(&self, unix_us: i64, now: u64, window: &Window) {
        let intended = self.plan.clock.from_unix_us(unix_us);
        if intended >= 0 && window.contains(intended as u64) {
            self.stats.borrow_mut().end_to_end.record(now.saturating_sub(intended as u64), 1);
            self.progress().end_to_end.add(now.saturating_sub(intended as u64), 1);
        }
    }
}
