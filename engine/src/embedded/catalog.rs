//! The names of an engine's logs, and their topic ids. All threads share it.
//!
//! Invariant: the partitions of a name get one topic id, because a broker serves them only then.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

use thalweg_engine_core::error::Corruption;
use thalweg_engine_core::format::names::check_topic_name;
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::recovery::snapshot::missing::{self, MissingLogs};
use uuid::Uuid;

use super::Error;
use crate::embedded::bounds::EMBEDDED_PARTITIONS_MAX;

const METADATA_NAME: &str = "__cluster_metadata";
/// The logs in which a broker keeps its own state. It could not load them with other records.
const RESERVED_NAMES: [&str; 4] =
    [METADATA_NAME, "__consumer_offsets", "__transaction_state", "__share_group_state"];

#[derive(Default)]
pub(super) struct Catalog {
    logs: BTreeMap<TopicPartition, PartitionId>,
    /// The id of each name, also while its first log is being created.
    topics: HashMap<String, Uuid>,
    /// A held file whose topic has no log, so that its name is unknown.
    orphan: Option<PathBuf>,
    /// The logs whose directories are gone or incomplete, and the directory in which they were.
    missing: MissingLogs,
    dir: PathBuf,
}

impl Catalog {
    /// Adds a log that exists on disk.
    pub fn insert(&mut self, name: &TopicPartition, id: PartitionId) {
        self.topics.entry(name.topic.clone()).or_insert(id.topic);
        self.logs.insert(name.clone(), id);
    }

    /// Forgets a deleted log. Its name keeps the id, because another partition may be in creation.
    pub fn remove(&mut self, name: &TopicPartition) {
        self.logs.remove(name);
    }

    /// The identity of a log to delete. None if its name has had no log in this run.
    pub fn resolve_for_deletion(
        &mut self,
        topic: &str,
        partition: u32,
    ) -> Result<Option<(TopicPartition, PartitionId)>, Error> {
        if self.topics.contains_key(METADATA_NAME) {
            return Err(Error::Unusable(format!(
                "a broker has used this directory, and would miss {topic}-{partition}. Delete the topic through the broker, or \
                 empty the log with restart_at"
            )));
        }
        if !self.topics.contains_key(topic) {
            return self.check_is_not_held(topic).map(|()| None);
        }
        self.resolve(topic, partition).map(Some)
    }

    /// Notes the files in which recovery keeps the records of logs whose directories are missing.
    pub fn set_held(&mut self, mut held: impl Iterator<Item = (PartitionId, PathBuf)>) {
        let is_known = |topic| self.logs.values().any(|id| id.topic == topic);
        self.orphan = held.find(|(id, _)| !is_known(id.topic)).map(|(_, path)| path);
    }

    /// Notes the logs whose directories are gone, once all others are inserted. It skips those that were only renamed, and those
    /// that are `held`, for which `thalweg recover` decides. Returns whether it has skipped any.
    pub fn set_missing(
        &mut self,
        dir: &Path,
        mut missing: MissingLogs,
        held: &[(PartitionId, PathBuf)],
    ) -> bool {
        let served = self.logs.iter().filter(|(name, _)| !missing.contains_key(name)).map(|(_, id)| id);
        let known: HashSet<_> = served.chain(held.iter().map(|(id, _)| id)).collect();
        let before = missing.len();
        missing.retain(|name, log| {
            !RESERVED_NAMES.contains(&&*name.topic)
                && log
                    .topic
                    .is_none_or(|topic| !known.contains(&PartitionId { topic, index: name.partition }))
        });
        let has_skipped = missing.len() < before;
        for (name, id) in missing.iter().filter_map(|(name, log)| Some((name, log.topic?))) {
            if !self.topics.values().any(|taken| *taken == id) {
                self.topics.entry(name.topic.clone()).or_insert(id);
            }
        }
        (self.missing, self.dir) = (missing, dir.to_owned());
        has_skipped
    }

    pub fn missing(&self) -> &MissingLogs {
        &self.missing
    }

    pub fn id_of(&self, name: &TopicPartition) -> Option<PartitionId> {
        self.logs.get(name).copied()
    }

    pub fn forget_missing(&mut self, name: &TopicPartition) {
        self.missing.remove(name);
    }

    pub fn names(&self) -> Vec<(String, u32)> {
        let names: BTreeSet<_> = self.logs.keys().chain(self.missing.keys()).collect();
        let names = names.into_iter().filter(|name| !RESERVED_NAMES.contains(&&*name.topic));
        names.map(|name| (name.topic.clone(), name.partition.cast_unsigned())).collect()
    }

    /// The identity of an existing log, or the one with which to create it.
    pub fn resolve(&mut self, topic: &str, partition: u32) -> Result<(TopicPartition, PartitionId), Error> {
        let invalid = |why: &dyn std::fmt::Display| {
            Error::InvalidArgument(format!("{topic:?} is not a valid name for a log: {why}"))
        };
        check_topic_name(topic).map_err(|why| invalid(&why))?;
        if RESERVED_NAMES.contains(&topic) {
            return Err(invalid(&"it is reserved for the broker"));
        }
        let name = TopicPartition { topic: topic.to_owned(), partition: partition.cast_signed() };
        if self.missing.contains_key(&name) {
            return Err(Error::Corrupt(missing::damage(&self.dir, &name)));
        }
        if let Some(id) = self.logs.get(&name) {
            return Ok((name, *id));
        }
        if partition >= EMBEDDED_PARTITIONS_MAX {
            return Err(Error::InvalidArgument(format!(
                "the partition of a new log must be below {EMBEDDED_PARTITIONS_MAX}, but is {partition}"
            )));
        }
        let id = PartitionId { topic: self.topic_id(topic)?, index: name.partition };
        Ok((name, id))
    }

    /// For a name without a log. If a held file belongs to it, a new log would hide its records and reuse their offsets, and a deletion
    /// would leave them.
    fn check_is_not_held(&self, topic: &str) -> Result<(), Error> {
        let Some(path) = &self.orphan else { return Ok(()) };
        let what = format!(
            "this file has acknowledged records of a log whose directory is missing, which may be {topic}. Close the engine, and put \
             the directory back. If it is lost, run `thalweg recover` on the engine's directory to keep these records, or move this \
             file elsewhere to give them up"
        );
        Err(Error::Corrupt(Corruption::of_file(path.clone(), what)))
    }

    fn topic_id(&mut self, topic: &str) -> Result<Uuid, Error> {
        if let Some(id) = self.topics.get(topic) {
            return Ok(*id);
        }
        self.check_is_not_held(topic)?;
        // An id that is derived from the name could be that of a deleted topic, whose logs a broker removes at startup.
        loop {
            if let Some(id) = topic_id::from_random(Uuid::new_v4().into_bytes()) {
                self.topics.insert(topic.to_owned(), id);
                return Ok(id);
            }
        }
    }
}
