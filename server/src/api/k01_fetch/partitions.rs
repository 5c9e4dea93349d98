//! The partitions of one fetch session, and which of them a fetch has to probe.
//!
//! A partition is *due* from the time at which the client changes it or its log's watch reports a change, until its
//! reader has nothing to fetch or to learn. So a fetch costs what has changed, and not what the session holds. A consumer that only
//! moves on to the end of the records that it has just got changes nothing: the watch of that fetch is still armed. No watch reports a change of metadata or permissions, or a follower's need to show that it is alive. So all partitions are due
//! after each new image, and at an interval.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use foldhash::HashMap;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{LogWatch, WatchSet};
use thalweg_metadata::MetadataImage;

use super::entry::{Entry, TopicKey};
use super::found::{Bounds, Found, Reader};
use super::remote::Tier;

#[derive(Default)]
pub(super) struct SessionPartitions {
    /// By the key of their watch, which is never reused.
    by_key: HashMap<u64, Partition>,
    keys: HashMap<(TopicKey, i32), u64>,
    /// The keys of the due partitions, by position.
    due: BTreeMap<u64, u64>,
    /// The source of keys and positions.
    next_number: u64,
    weight: usize,
    watch_set: WatchSet,
    last_full_probe: Option<FullProbe>,
}

/// A partition, and the state that was last sent to the client.
struct Partition {
    entry: Entry,
    watch: LogWatch,
    /// Its place in the serving order. A partition that returned records moves to the end.
    position: u64,
    high_watermark: i64,
    log_start: i64,
    /// The end of the last response, if that has brought a consumer all the records that it may see. Only the next request can use it.
    served_end: Option<i64>,
}

impl Partition {
    fn has_sent(&self, bounds: &Bounds) -> bool {
        (self.high_watermark, self.log_start) == (bounds.high_watermark, bounds.log_start)
    }

    /// Whether `entry` only moves on to the end of the log, so that a probe would find nothing that the watch does not report.
    fn is_caught_up_by(&self, entry: &Entry) -> bool {
        let at = |end| Entry { fetch_offset: end, stored: end, ..self.entry.clone() };
        self.served_end.is_some_and(|end| *entry == at(end))
    }
}

/// Whether a reader at `offset` has nothing to fetch, and the armed watch will report when that changes.
fn is_at_end(offset: i64, found: &Found) -> bool {
    let is_at_end =
        |bounds: &Bounds| bounds.tier == Tier::Local && bounds.is_open && offset >= bounds.visible_end;
    found.bounds.as_ref().is_ok_and(is_at_end) && !found.is_update()
}

/// The circumstances in which all partitions were last made due.
struct FullProbe {
    at: Monotonic,
    image: Weak<MetadataImage>,
    reader: Reader,
}

/// A partition's weight against the shard's limit. The session may hold two copies of its topic's name.
pub(super) fn weight(topic: &TopicKey) -> usize {
    1 + topic.name_bytes() / 64
}

impl SessionPartitions {
    pub(super) fn count(&self) -> usize {
        self.by_key.len()
    }

    /// The total [`weight`] of the partitions.
    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    pub(super) fn watch_set(&self) -> &WatchSet {
        &self.watch_set
    }

    /// Adds or changes a partition, and returns its watch.
    pub(super) fn put(&mut self, entry: Entry) -> &LogWatch {
        let key = *self.keys.entry((entry.topic.clone(), entry.index)).or_insert(self.next_number);
        let partition = self.by_key.entry(key).or_insert_with(|| {
            self.next_number += 1;
            self.weight += weight(&entry.topic);
            let watch = self.watch_set.watch(key);
            let (high_watermark, log_start) = (-1, -1);
            Partition {
                entry: entry.clone(),
                watch,
                position: key,
                high_watermark,
                log_start,
                served_end: None,
            }
        });
        if partition.is_caught_up_by(&entry) {
            self.due.remove(&partition.position);
        } else {
            self.due.insert(partition.position, key);
        }
        (partition.entry, partition.served_end) = (entry, None);
        &partition.watch
    }

    pub(super) fn remove(&mut self, topic: &TopicKey, index: i32) {
        let key = self.keys.remove(&(topic.clone(), index));
        if let Some(partition) = key.and_then(|key| self.by_key.remove(&key)) {
            self.due.remove(&partition.position);
            self.weight -= weight(topic);
        }
        // The shard's limit counts only the partitions that are left.
        self.keys.shrink_to(self.keys.len() * 3 / 2);
        self.by_key.shrink_to(self.by_key.len() * 3 / 2);
    }

    /// Marks the partitions as due whose state may have changed since they were probed.
    pub(super) fn mark_due(&mut self, image: &Arc<MetadataImage>, reader: &Reader, now: Monotonic) {
        for key in self.watch_set.take_changed() {
            self.due.extend(self.by_key.get(&key).map(|partition| (partition.position, key)));
        }
        let is_current = |last: &FullProbe| {
            now.since(last.at) < reader.full_probe_interval
                && std::ptr::eq(last.image.as_ptr(), Arc::as_ptr(image))
                && last.reader == *reader
        };
        if self.last_full_probe.as_ref().is_some_and(is_current) {
            return;
        }
        let probe = FullProbe { at: now, image: Arc::downgrade(image), reader: reader.clone() };
        if self.last_full_probe.replace(probe).is_some_and(|last| last.reader.isolation != reader.isolation) {
            // A watch stays armed for the isolation level that it has.
            self.by_key.iter_mut().for_each(|(key, partition)| partition.watch = self.watch_set.watch(*key));
        }
        self.due = self.by_key.iter().map(|(key, partition)| (partition.position, *key)).collect();
    }

    /// The due partitions and their watches, in serving order. They are about to be probed.
    pub(super) fn due(&mut self) -> (Vec<Entry>, Vec<LogWatch>) {
        let due = self.due.values().filter_map(|key| {
            let partition = self.by_key.get_mut(key)?;
            // The report that its watch may have made is taken by now.
            partition.served_end = None;
            Some((partition.entry.clone(), partition.watch.clone()))
        });
        due.unzip()
    }

    /// All partitions, in serving order.
    pub(super) fn into_entries(self) -> Vec<Entry> {
        let mut all: Vec<Partition> = self.by_key.into_values().collect();
        all.sort_unstable_by_key(|partition| partition.position);
        all.into_iter().map(|partition| partition.entry).collect()
    }

    /// Takes a probe's result before a wait. A partition with nothing to report is not probed again until its watch lists it.
    pub(super) fn note_probe(&mut self, key: u64, found: &Found) {
        if let (Some(partition), Ok(bounds)) = (self.by_key.get(&key), &found.bounds)
            && partition.has_sent(bounds)
            && is_at_end(partition.entry.fetch_offset, found)
        {
            self.due.remove(&partition.position);
        }
    }

    /// Records a partition's result, and returns whether the response must include it.
    pub(super) fn note(&mut self, key: u64, found: &Found) -> bool {
        let Some(partition) = self.by_key.get_mut(&key) else { return true };
        let (Ok(bounds), None) = (&found.bounds, found.error()) else {
            // After an error, the next response must include the partition in any case.
            partition.high_watermark = -1;
            return true;
        };
        let has_records = found.record_bytes() > 0;
        let has_changed = !partition.has_sent(bounds);
        (partition.high_watermark, partition.log_start) = (bounds.high_watermark, bounds.log_start);
        if has_records {
            self.due.remove(&partition.position);
            partition.position = self.next_number;
            self.next_number += 1;
            self.due.insert(partition.position, key);
            // A follower's next fetch offset says what it has stored, and must reach the log.
            let is_consumer =
                self.last_full_probe.as_ref().is_some_and(|last| last.reader.follower.is_none());
            partition.served_end =
                Some(found.next_offset).filter(|end| is_consumer && is_at_end(*end, found));
        } else if is_at_end(partition.entry.fetch_offset, found) {
            self.due.remove(&partition.position);
        }
        has_records || has_changed || found.is_update()
    }
}
