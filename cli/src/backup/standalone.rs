//! Reads what a broker or a backup has stored, for the tools that move its metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use thalweg_engine_core::checkpoint::{self, BASE_NAME};
use thalweg_engine_core::format::epoch_checkpoint;
use thalweg_metadata::internal_topic::OFFSETS_TOPIC;
use thalweg_metadata::{METADATA_TOPIC, MetadataImage, TRANSACTIONS_TOPIC};

use super::log_dir::{self, LogDirs};
use super::source::{Partition, Source};
use super::{Result, batches, files, running, stopped};
use crate::failure::Failure;

/// The last record type of `__consumer_offsets` that Kafka 3.2.0 knows.
const CLASSIC_RECORD_TYPE_MAX: i16 = 2;
/// The last versions of their values, and of those in `__transaction_state`, that it can read.
const CLASSIC_VALUE_VERSION_MAX: i16 = 3;
const TRANSACTION_VALUE_VERSION_MAX: i16 = 0;

/// The broker that has the log directories.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Runner {
    Thalweg,
    /// It hands out no cut, so nothing is known about its logs.
    Kafka,
}

/// What a broker has stored.
pub(crate) struct StoredBroker {
    pub cluster_id: String,
    /// None if the broker is stopped.
    pub runner: Option<Runner>,
    /// A standalone broker's metadata, resolved without its file. Empty for a cluster member.
    pub image: MetadataImage,
    /// The topic id of each log.
    pub logs: BTreeMap<(String, i32), String>,
    /// The highest leader epoch that a log has, or that a standalone broker has told its clients.
    pub leader_epoch: i32,
    /// Whether `__consumer_offsets` has records of the consumer protocol or of share groups.
    pub has_group_records: bool,
    /// Whether an offset, a classic group or a transaction is stored in a version that Kafka 3.2.0 cannot read.
    pub has_newer_values: bool,
    /// The topics whose oldest records are only in tiered storage.
    pub remote_topics: BTreeSet<String>,
    /// The partitions and log directories that cannot be read, each with the reason.
    pub offline: Vec<String>,
}

/// Whether the directories have the metadata log of a standalone broker.
pub(crate) fn is_in(dirs: &[PathBuf]) -> bool {
    log_dir::is_standalone(dirs)
}

/// The metadata of a standalone broker that has shut down cleanly or was restored. None for any other, and if it cannot be read.
pub(crate) fn stopped_metadata(dirs: &[PathBuf]) -> Option<MetadataImage> {
    let (log, identity) = stopped::metadata_log(dirs)?;
    batches::metadata(Some(&log), &identity).ok()
}

pub(super) fn read(dirs: &LogDirs, is_standalone: bool) -> Result<StoredBroker> {
    if !dirs.is_running {
        dirs.dirs.iter().try_for_each(|dir| log_dir::check_clean(dir, "Then run this command again."))?;
        return of_source(dirs, &stopped::read(dirs, |_| true)?, is_standalone);
    }
    dirs.check_no_tool()?;
    if is_standalone || log_dir::is_guarded(&dirs.dirs[0]) {
        let stored = of_source(dirs, &running::read(dirs)?, is_standalone)?;
        return Ok(StoredBroker { runner: Some(Runner::Thalweg), ..stored });
    }
    Ok(StoredBroker {
        cluster_id: dirs.identity.cluster_id.clone().unwrap_or_default(),
        runner: Some(Runner::Kafka),
        image: batches::metadata(None, &dirs.identity)?,
        logs: BTreeMap::new(),
        leader_epoch: 0,
        has_group_records: false,
        has_newer_values: false,
        remote_topics: BTreeSet::new(),
        offline: Vec::new(),
    })
}

fn of_source(dirs: &LogDirs, source: &Source, is_standalone: bool) -> Result<StoredBroker> {
    let of = |topic: &'static str| source.partitions.iter().filter(move |one| one.cut.topic == topic);
    let log = of(METADATA_TOPIC).next();
    if is_standalone && log.is_none() {
        let why = source.offline.join("; ");
        return Err(Failure::message(format!("No metadata log of a standalone broker can be read. {why}")));
    }
    let image = batches::metadata(log, &source.identity)?;
    let (groups, transactions) = (formats(of(OFFSETS_TOPIC))?, formats(of(TRANSACTIONS_TOPIC))?);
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
        runner: None,
        image,
        logs: logs.map(|cut| ((cut.topic.clone(), cut.partition), cut.topic_id.clone())).collect(),
        leader_epoch,
        has_group_records: groups.keys().any(|kind| *kind > CLASSIC_RECORD_TYPE_MAX),
        has_newer_values: has_newer_values(&groups, &transactions),
        remote_topics: remote.map(|partition| partition.cut.topic.clone()).collect(),
        offline: source.offline.clone(),
    })
}

/// The record types in a coordinator's topic, each with the highest version of its values.
type Formats = BTreeMap<i16, i16>;

fn formats<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Result<Formats> {
    let prefix = |bytes: Option<&[u8]>| bytes?.first_chunk().copied().map(i16::from_be_bytes);
    let mut formats = Formats::new();
    for partition in partitions {
        batches::for_each(partition, |batch| {
            if batch.is_control() {
                return Ok(());
            }
            batches::for_each_record(batch, |record| {
                let highest = formats.entry(prefix(record.key).unwrap_or(0)).or_default();
                *highest = prefix(record.value).unwrap_or(0).max(*highest);
                Ok(())
            })
        })?;
    }
    Ok(formats)
}

fn has_newer_values(groups: &Formats, transactions: &Formats) -> bool {
    groups.range(..=CLASSIC_RECORD_TYPE_MAX).any(|(_, version)| *version > CLASSIC_VALUE_VERSION_MAX)
        || transactions.values().any(|version| *version > TRANSACTION_VALUE_VERSION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migration_notices_the_flexible_versions_of_values() {
        let is_newer = |(offset, group, transaction)| {
            has_newer_values(&[(1, offset), (2, group)].into(), &[(0, transaction)].into())
        };
        assert_eq!([(3, 3, 0), (4, 3, 0), (3, 4, 0), (3, 3, 1)].map(is_newer), [false, true, true, true]);
    }
}
