//! Writes the metrics of groups: their states and lag from the coordinators, and the deliveries of share groups from the leaders.

use std::collections::BTreeMap;

use thalweg_coordinator::group::Kind as GroupKind;
use thalweg_share::ShareStatistics;

use crate::exposition::{Exposition, Kind};
use crate::lag;
use crate::view::{HIDDEN, View};

pub(crate) fn write(out: &mut Exposition, view: &View<'_>) {
    states(out, view);
    rebalances(out, view);
    group_lag(out, view);
    deliveries(out, view);
    share_partitions(out, view);
}

fn states(out: &mut Exposition, view: &View<'_>) {
    let (mut states, mut kinds) = (BTreeMap::<&str, usize>::new(), BTreeMap::<_, usize>::new());
    let samples = view.current_samples().filter(|_| view.has_current_roles());
    for (&(kind, state), count) in samples.flat_map(|sample| &sample.groups.kinds) {
        *states.entry(state).or_default() += count;
        *kinds.entry((kind.name(), state)).or_default() += count;
    }
    let mut family = out.family(Kind::Gauge, "thalweg_groups", "Groups that this broker coordinates.");
    states.into_iter().for_each(|(state, count)| family.sample(&[("state", state)], count));
    let mut family = out.family(Kind::Gauge, "thalweg_groups_by_type", "The same groups, by type.");
    kinds
        .into_iter()
        .for_each(|((kind, state), count)| family.sample(&[("type", kind), ("state", state)], count));
    let help = "Groups that this broker stores but cannot serve, such as streams groups.";
    out.gauge("thalweg_groups_unsupported", help, view.sum(|sample| sample.groups.unsupported as u64));
}

fn rebalances(out: &mut Exposition, view: &View<'_>) {
    let help = "Generations of classic groups and epochs of other groups that have begun.";
    let mut family = out.family(Kind::Counter, "thalweg_group_rebalances_total", help);
    for kind in GroupKind::ALL {
        let count = view.sum(|sample| sample.groups.rebalances.get(&kind).copied().unwrap_or(0));
        family.sample(&[("type", kind.name())], count);
    }
}

fn group_lag(out: &mut Exposition, view: &View<'_>) {
    let lags = lag::of_groups(view, view.topics_max());
    let mut family = out.family(
        Kind::Gauge,
        "thalweg_group_lag_records",
        "Consumer lag: records between a group's committed offsets and the end of a topic.",
    );
    // Omit a lag with unknown partitions, because a partial sum would look like a group that is catching up.
    for lag in lags.lags.iter().filter(|lag| lag.unknown == 0) {
        family.sample(&[("group", lag.group), ("topic", lag.topic)], lag.records);
    }
    // An alert on the lag must still fire where names are hidden.
    if let Some(highest) = lags.highest.filter(|_| !view.image.config.shows_details()) {
        family.sample(&[("group", HIDDEN), ("topic", HIDDEN)], highest);
    }
    let mut family = out.family(
        Kind::Gauge,
        "thalweg_group_lag_unknown_partitions",
        "Partitions on which a group's lag is unknown. Reported in place of the lag of that group and topic.",
    );
    for lag in lags.lags.iter().filter(|lag| lag.unknown > 0) {
        family.sample(&[("group", lag.group), ("topic", lag.topic)], lag.unknown);
    }
    out.gauge(
        "thalweg_group_offsets_without_lag",
        "Committed offsets whose lag is unknown, for example because their partition's leader does not respond.",
        lags.unknown,
    );
    let omitted = view.sum(|sample| sample.groups.omitted as u64);
    out.gauge(
        "thalweg_groups_without_lag",
        "Groups left out of the lag because there are too many.",
        omitted,
    );
}

fn deliveries(out: &mut Exposition, view: &View<'_>) {
    let sum = |of: fn(&ShareStatistics) -> u64| view.sum(|sample| of(&sample.share));
    let help = "Records delivered to members of share groups, including redeliveries.";
    out.counter("thalweg_share_acquired_records_total", help, sum(|share| share.acquired));
    let help = "Records that members of share groups acknowledged.";
    let mut family = out.family(Kind::Counter, "thalweg_share_acknowledged_records_total", help);
    family.sample(&[("type", "accept")], sum(|share| share.accepted));
    family.sample(&[("type", "release")], sum(|share| share.released));
    family.sample(&[("type", "reject")], sum(|share| share.rejected));
    family.sample(&[("type", "renew")], sum(|share| share.renewed));
    let help = "Records whose acquisition lock expired.";
    out.counter("thalweg_share_lock_timeouts_total", help, sum(|share| share.lock_timeouts));
    let help = "Records that reached the delivery count limit.";
    out.counter(
        "thalweg_share_delivery_limit_records_total",
        help,
        sum(|share| share.delivery_limit_reached),
    );
    let help = "Records written to dead-letter topics.";
    out.counter("thalweg_share_dead_letters_total", help, sum(|share| share.dead_letters));
    let help = "Failed writes of share state and of dead letters.";
    let mut family = out.family(Kind::Counter, "thalweg_share_write_failures_total", help);
    family.sample(&[("target", "state")], sum(|share| share.write_failures));
    family.sample(&[("target", "dead_letters")], sum(|share| share.dead_letter_failures));
}

fn share_partitions(out: &mut Exposition, view: &View<'_>) {
    let partitions = view.sum(|sample| sample.share.partitions as u64);
    out.gauge("thalweg_share_partitions", "Pairs of share group and partition in memory.", partitions);
    let in_flight = view.sum(|sample| sample.share.in_flight_records as u64);
    let help = "Records that count against share.partition.max.record.locks.";
    out.gauge("thalweg_share_in_flight_records", help, in_flight);
    // All shards share one table of sessions.
    let sessions = view.samples().next().map_or(0, |sample| sample.share_sessions);
    out.gauge("thalweg_share_sessions", "Open share sessions.", sessions);
}
