//! The store's objects, and what they show of the brokers' work. It reads manifests without the brokers' code.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use serde_json::Value;
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::log::Log;
use thalweg_engine_sim::Prng;
use thalweg_tiered::store::StoreError;
use uuid::Uuid;

use super::{Operation, Response};
use crate::canary::Canary;

const LOG: &str = ".log";
const INDEXES: &str = ".indexes";
const MANIFEST: &str = ".rsm-manifest";

#[derive(Default)]
pub struct Bucket {
    pub counts: Counts,
    objects: BTreeMap<String, Bytes>,
    /// The segments that have a manifest, by their keys without suffix. So a partition's are in the order of their offsets.
    segments: BTreeMap<String, Segment>,
    /// Every key for which a deletion has arrived.
    deleted: BTreeSet<String>,
}

struct Segment {
    offsets: Range<i64>,
    /// The position of the leader epochs among the indexes.
    epochs_at: u64,
}

/// The work that a run has given the store.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub uploads: usize,
    pub reads: usize,
    /// The segments from which a follower has taken its state. Nobody else downloads leader epochs.
    pub follower_restarts: usize,
    pub deletions: usize,
}

impl fmt::Display for Counts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { uploads, reads, follower_restarts, deletions } = self;
        write!(
            out,
            "{uploads} uploads, {reads} remote reads, {follower_restarts} downloads for a follower's restart, \
             {deletions} remote segments deleted"
        )
    }
}

impl Bucket {
    pub(super) fn apply(&mut self, key: &str, operation: Operation) -> Response {
        let found = self.objects.get(key).cloned();
        let found = found.ok_or_else(|| StoreError::NotFound(format!("{key} does not exist")));
        let unfit = || StoreError::Failed(format!("{key} has another size"));
        match operation {
            Operation::Get(bytes_max) => Some(found?).filter(|all| all.len() <= bytes_max).ok_or_else(unfit),
            Operation::GetRange(range) => {
                let all = Some(found?).filter(|all| range.end <= all.len() as u64).ok_or_else(unfit)?;
                let segment = key.strip_suffix(INDEXES).and_then(|stem| self.segments.get(stem));
                let is_epochs = segment.is_some_and(|segment| segment.epochs_at == range.start);
                self.counts.follower_restarts += usize::from(is_epochs);
                self.counts.reads += usize::from(key.ends_with(LOG));
                Ok(all.slice(range.start as usize..range.end as usize))
            }
            Operation::Put(content) => {
                self.put(key, content);
                Ok(Bytes::new())
            }
            Operation::Delete => {
                self.objects.remove(key);
                self.deleted.insert(key.to_owned());
                let segment = key.strip_suffix(MANIFEST).and_then(|stem| self.segments.remove(stem));
                self.counts.deletions += usize::from(segment.is_some());
                Ok(Bytes::new())
            }
        }
    }

    fn put(&mut self, key: &str, mut content: Bytes) {
        if let Some(stem) = key.strip_suffix(MANIFEST) {
            let mut manifest: Value = serde_json::from_slice(&content).expect("a manifest is JSON");
            let number = |path| manifest.pointer(path).and_then(Value::as_i64).expect(path);
            let start = number("/remoteLogSegmentMetadata/startOffset");
            let offsets = start..number("/remoteLogSegmentMetadata/endOffset") + 1;
            let epochs_at = number("/segmentIndexes/leaderEpoch/position") as u64;
            self.segments.insert(stem.to_owned(), Segment { offsets, epochs_at });
            self.counts.uploads += 1;
            // Every other segment has no checksums, as if Kafka had uploaded it.
            if self.counts.uploads.is_multiple_of(2) {
                let description =
                    manifest["remoteLogSegmentMetadata"].as_object_mut().expect("a description");
                description.remove("thalwegChecksums").expect("checksums");
                content = manifest.to_string().into();
            }
        }
        if !(Canary::StoreLosesWrites.is_active() && key.ends_with(LOG)) {
            self.objects.insert(key.to_owned(), content);
        }
    }

    /// A random object with the suffix of `key`, which exists.
    pub(super) fn any_like(&self, key: &str, prng: &mut Prng) -> Bytes {
        let suffix = key.rsplit('.').next().unwrap_or_default();
        let like: Vec<_> = self.objects.iter().filter(|(key, _)| key.ends_with(suffix)).collect();
        prng.pick(&like).1.clone()
    }

    /// The first of these offsets of `log` that no segment with all three objects has.
    pub fn first_missing(&self, log: &Log, offsets: Range<i64>) -> Option<i64> {
        let prefix = format!("{}{}/", directory(&log.name().topic, log.id().topic), log.id().index);
        let segments = self.segments.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        let mut next = offsets.start;
        for (stem, segment) in segments {
            let exists = |suffix| self.objects.contains_key(&format!("{stem}{suffix}"));
            if segment.offsets.contains(&next) && exists(LOG) && exists(INDEXES) {
                next = segment.offsets.end;
            }
        }
        (next < offsets.end).then_some(next)
    }

    /// An object of the topic whose deletion never arrived. A late write may bring others back, which no broker can prevent.
    pub fn never_deleted(&self, topic: &str, id: Uuid) -> Option<String> {
        let prefix = directory(topic, id);
        self.objects.keys().find(|key| key.starts_with(&prefix) && !self.deleted.contains(*key)).cloned()
    }
}

fn directory(topic: &str, id: Uuid) -> String {
    format!("{topic}-{}/", topic_id::format(id))
}
