//! Reads what a stopped broker or a backup has stored, for the tools that move its metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use thalweg_engine_core::checkpoint::{self, BASE_NAME};
use thalweg_engine_core::format::epoch_checkpoint;
use thalweg_metadata::internal_topic::OFFSETS_TOPIC;
use thalweg_metadata::{METADATA_TOPIC, MetadataImage};

use super::log_dir::{self, LogDirs};
use super::source::Partition;
use super::{Result, batches, files, stopped};
use crate::failure::Failure;

/// The last record type of `__consumer_offsets` that Kafka 3.2.0 knows.
const CLASSIC_RECORD_TYPE_MAX: i16 = 2;

/// What a broker has stored.
pub(crate) struct StoredBroker {
    pub cluster_id: String,
    /// A standalone broker's metadata, resolved without its file. Empty for a cluster member.
    pub image: MetadataImage,
    /// The topic id of each log.
    pub logs: BTreeMap<(String, i32), String>,
    /// The highest leader epoch that a log has, or that a standalone broker has told its clients.
    pub leader_epoch: i32,
    /// Whether `__consumer_offsets` has records of the consumer protocol or of share groups.
    pub has_group_records: bool,
    /// The topics whose oldest records are only in tiered storage.
    pub remote_topics: BTreeSet<String>,
    /// The partitions and log directories that cannot be read, each with the reason.
    pub offline: Vec<String>,
}

/// Whether the directories have the metadata log of a standalone broker.
pub(crate) fn is_in(dirs: &[PathBuf]) -> bool {
    log_dir::is_standalone(dirs)
}

pub(crate) fn read(paths: &[PathBuf]) -> Result<StoredBroker> {
    let dirs = LogDirs::open(paths)?;
    read_opened(&dirs, true)
}

pub(super) fn read_opened(dirs: &LogDirs, is_standalone: bool) -> Result<StoredBroker> {
    if dirs.is_running {
        return Err(Failure::message("The broker is running. Shut it down cleanly first."));
    }
    dirs.dirs.iter().try_for_each(|dir| log_dir::check_clean(dir, "Then run this command again."))?;
    let source = stopped::read(dirs, |_| true)?;
    let of = |topic: &'static str| source.partitions.iter().filter(move |one| one.cut.topic == topic);
    let log = of(METADATA_TOPIC).next();
    if is_standalone && log.is_none() {
        let why = source.offline.join("; ");
        return Err(Failure::message(format!("No metadata log of a standalone broker can be read. {why}")));
    }
    let image = batches::metadata(log, &source.identity)?;
    let mut has_group_records = false;
    for partition in of(OFFSETS_TOPIC) {
        has_group_records = has_group_records || has_newer_groups(partition)?;
    }
    let epoch =
        |Partition { cut, .. }: &Partition| Some(epoch_checkpoint::decode(&cut.epochs).ok()?.last()?.epoch);
    let mut leader_epoch = source.partitions.iter().filter_map(epoch).max().unwrap_or(0);
    for dir in &dirs.dirs {
        let base =
            checkpoint::decode_with_identities(&files::read(&dir.join(BASE_NAME))?.unwrap_or_default());
        leader_epoch = leader_epoch.max(base.map_or(0, |(base, _)| base.leader_epoch));
    }
    let logs =
        source.partitions.iter().map(|partition| &partition.cut).filter(|cut| cut.topic != METADATA_TOPIC);
    let remote = source.partitions.iter().filter(|partition| partition.cut.remote_start.is_some());
    Ok(StoredBroker {
        cluster_id: source.identity.cluster_id.clone().unwrap_or_default(),
        image,
        logs: logs.map(|cut| ((cut.topic.clone(), cut.partition), cut.topic_id.clone())).collect(),
        leader_epoch,
        has_group_records,
        remote_topics: remote.map(|partition| partition.cut.topic.clone()).collect(),
        offline: source.offline.clone(),
    })
}

fn has_newer_groups(partition: &Partition) -> Result<bool> {
    let mut is_found = false;
    batches::for_each(partition, |batch| {
        if batch.is_control() {
            return Ok(());
        }
        batches::for_each_record(batch, |record| {
            let kind = record.key.and_then(<[u8]>::first_chunk).copied().map(i16::from_be_bytes);
            is_found |= kind.is_some_and(|kind| kind > CLASSIC_RECORD_TYPE_MAX);
            Ok(())
        })
    })?;
    Ok(is_found)
}
