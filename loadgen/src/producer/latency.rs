//! Records the latency of acknowledgements, in the worker's exact histograms and in the live counters. Each
//! record's latency counts from its own scheduled send time.

use std::sync::atomic::Ordering;

use super::Assignment;
use super::flight::{BatchSpec, Sent};
use crate::pace::Schedule;
use crate::plan::Window;
use crate::stats::Stats;

/// Counts a batch that was acknowledged at `now`. Without a schedule the loop is closed.
pub fn record_ack(assignment: &Assignment, sent: &Sent, schedule: Option<&Schedule>, now: u64) {
    let mut stats = assignment.stats.borrow_mut();
    let count = u64::from(sent.batch.count);
    stats.acked_records += count;
    stats.acked_batches += 1;
    let live = assignment.progress();
    live.acked_records.fetch_add(count, Ordering::Relaxed);
    live.settled_batches.fetch_add(1, Ordering::Relaxed);
    live.acked_bytes.fetch_add(sent.bytes as u64, Ordering::Relaxed);
    live.latency_ns_max.fetch_max(now.saturating_sub(sent.batch.intended_ns), Ordering::Relaxed);
    each_intended(&sent.batch, schedule, |intended, records| {
        live.latency.add(now.saturating_sub(intended), records);
    });
    let Some(window) = assignment.plan.window.get() else { return };
    if window.contains(now) {
        stats.window_acked_records += count;
        stats.window_acked_batches += 1;
        stats.acked_bytes += sent.bytes as u64;
    }
    record_latency(window, &mut stats, sent, schedule, now);
}

/// Adds a batch's records within the measurement window to the histograms, with their age at `now`. Returns
/// their number.
pub fn record_latency(
    window: &Window,
    stats: &mut Stats,
    sent: &Sent,
    schedule: Option<&Schedule>,
    now: u64,
) -> u64 {
    let mut inside = 0;
    each_intended(&sent.batch, schedule, |intended, records| {
        if window.contains(intended) {
            stats.latency.record(now.saturating_sub(intended), records);
            inside += records;
        }
    });
    stats.service.record(now.saturating_sub(sent.sent_ns), inside);
    inside
}

/// Calls `each(intended time, records)`: in a closed loop all records of a batch have the same time.
fn each_intended(batch: &BatchSpec, schedule: Option<&Schedule>, mut each: impl FnMut(u64, u64)) {
    let count = u64::from(batch.count);
    match schedule {
        None => each(batch.intended_ns, count),
        Some(schedule) => {
            (batch.first_record..batch.first_record + count).for_each(|record| each(schedule.at(record), 1));
        }
    }
}
