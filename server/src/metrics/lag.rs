//! Consumer lag by group and topic.
//!
//! It covers the groups that this broker coordinates. The end offset is unknown for partitions without a replica on
//! this broker.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::view::View;

/// A group and a topic that it has committed offsets of.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Lag<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub records: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Lags<'a> {
    /// By group and topic, those furthest behind if there are too many.
    pub lags: Vec<Lag<'a>>,
    /// Offsets of partitions whose end is not known here.
    pub unknown: usize,
}

/// At most `max` pairs of group and topic.
pub(super) fn of_groups<'a>(view: &'a View<'_>, max: usize) -> Lags<'a> {
    let ends = view.ends();
    let mut lags: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    let mut unknown = 0;
    for group in view.samples().flat_map(|sample| &sample.groups.groups) {
        for (topic, index, offset) in &group.offsets {
            // A topic that was deleted has no end any more; its offsets go soon.
            let Some(known) = view.image.topic(topic) else { continue };
            match known.partition(*index).and_then(|id| ends.get(&id)) {
                Some(end) => {
                    let behind = u64::try_from(end - offset).unwrap_or(0);
                    *lags.entry((&group.group, topic)).or_default() += behind;
                }
                None => unknown += 1,
            }
        }
    }
    let lags = lags.into_iter().map(|((group, topic), records)| Lag { group, topic, records });
    let mut lags: Vec<Lag<'a>> = lags.collect();
    lags.sort_by_key(|lag| Reverse(lag.records));
    lags.truncate(max);
    lags.sort_by_key(|lag| (lag.group, lag.topic));
    Lags { lags, unknown }
}
