//! What only the counts of all workers together show: records that never arrived, a broker that has stopped responding, and a workload
//! that is not what its options suggest.

use std::time::Duration;

use crate::cli::RunOptions;
use crate::measured::{Measured, Warning};
use crate::plan::{Goal, Plan, Window};
use crate::stats::Latency;

/// A shorter silence may be one slow response, however short `--drain` is.
const SILENCE_MIN: Duration = Duration::from_secs(1);
/// The undelivered records are added to the histogram in at most this many groups of one age.
const AGES_MAX: u64 = 10_000;
/// No broker serves a load with less CPU time.
const SERVER_CPU_NS_MIN: u64 = 10_000;

pub(super) fn add(measured: &mut Measured, options: &RunOptions, plan: &Plan, window: &Window) {
    let (undelivered, expected) = undelivered(measured, options, plan);
    let stopped_ns = plan.clock.now().min(window.end_ns() + plan.traffic.drain.as_nanos() as u64);
    let (youngest_ns, length_ns) =
        (stopped_ns.saturating_sub(window.end_ns()), window.end_ns().saturating_sub(window.start_ns));
    add_ages(
        &mut measured.stats.end_to_end,
        undelivered,
        youngest_ns,
        length_ns as f64 / expected.max(1) as f64,
    );
    measured.stats.undelivered_records = undelivered;

    measured.errors.extend(plan.budget.failure().or_else(|| silence(measured, plan.traffic.drain)));
    let is_no_broker = measured.stats.window_acked_records > 0
        && measured.server_cpu_ns.is_some_and(|ns| ns < SERVER_CPU_NS_MIN);
    measured.server_cpu_ns.take_if(|_| is_no_broker);
    let (partitions, traffic) = (plan.placed.len(), &plan.traffic);
    let notes = [
        measured.batching().filter(|it| traffic.repeats_values_in(it.records_per_batch, partitions)).map(|_| {
            "--payload-file is so small that its values repeat within a batch, and compress better than real data; use a larger sample"
                .into()
        }),
        (traffic.consumers > partitions && plan.share_group.is_none()).then(|| {
            format!("{} of {} consumers were idle, because a partition has only one reader", traffic.consumers - partitions, traffic.consumers)
        }),
        (traffic.keys > 0 && partitions > 1)
            .then(|| "--keys writes every key to every partition; for keys that select them, use --keyed --distinct-keys".into()),
        is_no_broker.then(|| "the processes of --server-pid used no CPU time, so they are not the brokers under load".into()),
    ];
    measured.notes.extend(notes.into_iter().flatten().map(Warning::plain));
}

/// How many of the window's records did not reach a consumer, and how many should have, over all groups.
fn undelivered(measured: &Measured, options: &RunOptions, plan: &Plan) -> (u64, u64) {
    let (stats, traffic) = (&measured.stats, &plan.traffic);
    if traffic.consumers == 0 || traffic.replay || traffic.goal != Goal::None {
        return (0, 0);
    }
    let (groups, scheduled) = (traffic.groups as u64, stats.latency.histogram().len());
    let expected = (scheduled - scheduled.checked_div(traffic.abort_every).unwrap_or(0)) * groups;
    let missing = expected.saturating_sub(stats.end_to_end.histogram().len());
    // The members of other instances may have read what these consumers have not.
    let is_shared = traffic.shares_clock && (options.group.is_some() || options.share_group.is_some());
    match stats.unread_consumers > 0 && !is_shared {
        true => (missing, expected),
        false => (missing.min((stats.censored_records + stats.unsent_records) * groups), expected),
    }
}

/// Adds the ages of the window's last `records`, which were scheduled `step_ns` apart. Any others would be older.
fn add_ages(latency: &mut Latency, records: u64, youngest_ns: u64, step_ns: f64) {
    let alike = records.div_ceil(AGES_MAX).max(1);
    for younger in (0..records).step_by(alike as usize) {
        latency.record(youngest_ns + (younger as f64 * step_ns) as u64, alike.min(records - younger));
    }
}

/// An overloaded broker acknowledges records until the end of the drain. One that hangs does not.
fn silence(measured: &Measured, drain: Duration) -> Option<String> {
    let stats = &measured.stats;
    let waiting = stats.censored_records + stats.unsent_records;
    let intervals = measured.over_time.iter().chain(&measured.drain_over_time).rev();
    let seconds: f64 =
        intervals.take_while(|interval| interval.acked_records == 0).map(|interval| interval.seconds).sum();
    let seconds = seconds.min(stats.latency.percentile(100.0) as f64 / 1e6);
    (waiting > 0 && seconds >= SILENCE_MIN.max(drain / 2).as_secs_f64()).then(|| {
        format!("a broker has stopped responding: nothing was acknowledged in the last {seconds:.0} s, while {waiting} records waited")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undelivered_records_are_as_old_as_the_last_ones_of_the_window() {
        for records in [1000, 1_000_001] {
            let mut latency = Latency::default();
            add_ages(&mut latency, records, 2_000_000_000, 8e9 / records as f64);
            let seconds = [0.0, 50.0, 100.0]
                .map(|percentile| (latency.percentile(percentile) as f64 / 1e5).round() / 10.0);
            assert_eq!((latency.histogram().len(), seconds), (records, [2.0, 6.0, 10.0]));
        }
    }
}
