//! Records the latency of acknowledgements, in the worker's exact histograms and in the live counters. Each
//! record's latency counts from its own scheduled send time.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::Assignment;
use super::flight::Sent;
use crate::pace::Schedule;
use crate::plan::Window;
use crate::stats::Stats;

/// A sent batch, as far as the statistics need it.
pub struct Timing<N> {
    /// The numbers of its records in the schedule.
    pub numbers: N,
    pub count: u64,
    pub bytes: usize,
    pub value_bytes: u64,
    /// The intended send time of its first record.
    pub intended_ns: u64,
    pub sent_ns: u64,
    /// `None` in a closed loop.
    pub schedule: Option<Schedule>,
}

impl Sent {
    pub fn timing(&self, schedule: Option<Schedule>) -> Timing<Range<u64>> {
        let (first, count) = (self.batch.first_record, u64::from(self.batch.count));
        Timing {
            numbers: first..first + count,
            count,
            bytes: self.bytes,
            value_bytes: self.batch.value_bytes,
            intended_ns: self.batch.intended_ns,
            sent_ns: self.sent_ns,
            schedule,
        }
    }
}

impl<N: Iterator<Item = u64> + Clone> Timing<N> {
    /// Calls `each(intended time, records)`: in a closed loop all records of a batch have the same time.
    fn each_intended(&self, mut each: impl FnMut(u64, u64)) {
        match self.schedule {
            None => each(self.intended_ns, self.count),
            Some(schedule) => self.numbers.clone().for_each(|record| each(schedule.at(record), 1)),
        }
    }
}

/// Counts a request with one batch that was acknowledged at `now`. Without a schedule the loop is closed.
pub fn record_ack(assignment: &Assignment, sent: &Sent, schedule: Option<Schedule>, now: u64) {
    assignment.progress().settled_batches.fetch_add(1, Ordering::Relaxed);
    record_request_ack(assignment, now);
    record_batch_ack(assignment, &sent.timing(schedule), now);
}

/// Counts a request of which at least one batch was acknowledged at `now`.
pub fn record_request_ack(assignment: &Assignment, now: u64) {
    assignment.progress().acked_requests.fetch_add(1, Ordering::Relaxed);
    if assignment.plan.window.get().is_some_and(|window| window.contains(now)) {
        assignment.stats.borrow_mut().window_acked_requests += 1;
    }
}

/// Counts a batch that was acknowledged at `now`.
pub fn record_batch_ack(
    assignment: &Assignment,
    batch: &Timing<impl Iterator<Item = u64> + Clone>,
    now: u64,
) {
    let mut stats = assignment.stats.borrow_mut();
    stats.acked_records += batch.count;
    stats.acked_batches += 1;
    stats.service_ns_min =
        Some(now.saturating_sub(batch.sent_ns).min(stats.service_ns_min.unwrap_or(u64::MAX)));
    let live = assignment.progress();
    live.acked_records.fetch_add(batch.count, Ordering::Relaxed);
    live.acked_bytes.fetch_add(batch.bytes as u64, Ordering::Relaxed);
    live.acked_value_bytes.fetch_add(batch.value_bytes, Ordering::Relaxed);
    live.acked_batches.fetch_add(1, Ordering::Relaxed);
    live.latency_ns_max.fetch_max(now.saturating_sub(batch.intended_ns), Ordering::Relaxed);
    batch.each_intended(|intended, records| live.latency.add(now.saturating_sub(intended), records));
    let Some(window) = assignment.plan.window.get() else { return };
    if assignment.plan.budget.spend(batch.bytes as u64) {
        window.cut(now + 1);
    }
    if window.contains(now) {
        stats.window_acked_records += batch.count;
        if now >= window.start_ns.midpoint(window.end_ns()) {
            stats.late_acked_records += batch.count;
        }
        stats.window_acked_value_bytes += batch.value_bytes;
        stats.window_acked_batches += 1;
        stats.acked_bytes += batch.bytes as u64;
    }
    record_latency(window, &mut stats, batch, now);
}

/// Adds a batch's records within the measurement window to the histograms, with their age at `now`. Returns
/// their number.
pub fn record_latency(
    window: &Window,
    stats: &mut Stats,
    batch: &Timing<impl Iterator<Item = u64> + Clone>,
    now: u64,
) -> u64 {
    let mut inside = 0;
    batch.each_intended(|intended, records| {
        if window.contains(intended) {
            stats.latency.record(now.saturating_sub(intended), records);
            inside += records;
        }
    });
    stats.service.record(now.saturating_sub(batch.sent_ns), inside);
    inside
}
