//! What `thalweg backup` and `thalweg restore` share with the broker: file names, and the description of a
//! consistent cut (a point-in-time view of all partitions).
//!
//! ```text
//! tool: listens at SOCKET_NAME in a log directory      broker: connects, pins the segments, takes the cut, flushes
//!                                                 <-   one line of JSON: Result<Cut, String>
//! tool: opens the segment files, sends one byte   ->
//!                                                 <-   one byte, if the segments are still pinned; then it releases them
//! ```
//! The tool is the listening side, so only a user with write access to a log directory can start a backup,
//! and at other times the directory has no socket that would break a copy. If the tool dies, its socket
//! closes and the broker releases the segments.

mod cut;
mod exchange;
mod request;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use thalweg_config::{BrokerConfig, DynamicConfig, topic_key};
use thalweg_engine_core::checkpoint::BASE_NAME;
use thalweg_engine_core::format::names::PartitionDirectory;
use thalweg_engine_core::format::transaction_index::AbortedTransaction;
use thalweg_engine_core::format::{epoch_checkpoint, meta_properties, topic_id};
use thalweg_engine_core::handover::{GUARD_NAMES, KRAFT_MARK_NAME, MULTIPLE_DIRS_MARK_NAME};
pub use thalweg_engine_core::handover::{INCOMPLETE_NAME, MEMBER_BACKUP_MARK_NAME as MEMBER_MARK_NAME};
use thalweg_engine_core::log::{Log, LogCut};
use thalweg_metadata::METADATA_LOG;

use crate::identity::SESSION_FILE;

pub use cut::{CutHost, CutService};
pub use exchange::serve;
pub use request::BackupRequests;

/// The Unix socket in a log directory at which a backup waits for the broker.
pub const SOCKET_NAME: &str = "thalweg.backup.socket";

/// The file that lists the content of a backup.
pub const MANIFEST_NAME: &str = "thalweg.backup";

/// The file that a restore leaves in each log directory if the broker may have remote segments.
pub const UNCLAIMED_NAME: &str = "thalweg.store.unclaimed";

/// While a log directory has one of these files, it is a copy whose original may still use the object store, so its broker deletes
/// nothing there. `thalweg claim-store` removes them.
pub const COPY_MARKS: [&str; 2] = [MANIFEST_NAME, UNCLAIMED_NAME];

/// A consistent cut: the state of all partitions of a broker at one point in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The broker is a member of a cluster, which has the metadata and the other partitions.
    pub is_member: bool,
    /// The broker's metadata is current, so a partition that is neither in `partitions` nor `offline` was deleted or reassigned.
    #[serde(default)]
    pub has_metadata: bool,
    pub partitions: Vec<PartitionCut>,
    /// The offline partitions and log directories that the cut lacks, each with the reason.
    pub offline: Vec<String>,
    /// A partition of the cut's metadata log that is neither in `partitions` nor `offline` was created after the backup began.
    #[serde(default)]
    pub lists_all_older: bool,
    #[serde(default)]
    pub topic_defaults: TopicDefaults,
}

/// What a broker's `server.properties` gives the topic keys that decide which records are deleted. Empty if that is unknown.
pub type TopicDefaults = BTreeMap<String, String>;

/// The topic keys that limit how long or how many records are kept. -1 stands for no limit.
pub const RETENTION_KEYS: [&str; 4] =
    ["delete.retention.ms", "min.compaction.lag.ms", "retention.bytes", "retention.ms"];

/// The defaults of `config` without its dynamic settings, which are in the metadata log.
pub fn topic_defaults(config: &BrokerConfig) -> TopicDefaults {
    let Ok(file) = config.with_dynamic(DynamicConfig::default()) else { return TopicDefaults::new() };
    let value = |name: &str| Some((name.to_owned(), file.topic_defaults.value(topic_key(name)?)?));
    RETENTION_KEYS.into_iter().chain(["cleanup.policy"]).filter_map(value).collect()
}

/// One partition of a [`Cut`]. See [`LogCut`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionCut {
    pub topic: String,
    pub partition: i32,
    /// The topic id in Kafka's notation.
    pub topic_id: String,
    /// The lowest offset on disk.
    pub log_start: i64,
    /// The log start offset, if the records from there up to `log_start` are only in remote storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_start: Option<i64>,
    pub log_end: i64,
    pub cleaned: i64,
    /// Base offset and bytes of each segment that is not empty.
    pub segments: Vec<(i64, u64)>,
    /// The content of `leader-epoch-checkpoint`.
    pub epochs: Vec<u8>,
    /// Producer id, first offset, last offset and last stable offset of each aborted transaction, in the order of the markers.
    pub aborted: Vec<[i64; 4]>,
    /// The content of the producer snapshot at `log_end`.
    pub producer_snapshot: Vec<u8>,
}

impl PartitionCut {
    pub fn new(log: &Log, cut: LogCut) -> PartitionCut {
        PartitionCut {
            topic: log.name().topic.clone(),
            partition: log.name().partition,
            topic_id: topic_id::format(log.id().topic),
            log_start: cut.log_start,
            remote_start: cut.remote_start,
            log_end: cut.log_end,
            cleaned: cut.first_dirty_offset,
            segments: cut.segments.iter().map(|segment| (segment.base_offset, segment.bytes)).collect(),
            epochs: epoch_checkpoint::encode(&cut.epochs),
            aborted: cut.aborted.iter().map(PartitionCut::aborted_entry).collect(),
            producer_snapshot: cut.producer_snapshot,
        }
    }

    /// Converts a transaction to an element of [`aborted`](Self::aborted).
    pub fn aborted_entry(aborted: &AbortedTransaction) -> [i64; 4] {
        [aborted.producer_id, aborted.first_offset, aborted.last_offset, aborted.last_stable_offset]
    }

    /// The name of the partition's directory.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }
}

/// Why a broker must not start on a directory that one of the tools or the engine library has written.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(
        "log directory {} is incomplete: a restore or a backup into it was interrupted ({INCOMPLETE_NAME} exists). Run the same \
         `thalweg restore` or `thalweg backup` again, or `thalweg restore --cancel`", _0.display()
    )]
    Incomplete(PathBuf),
    #[error(
        "log directory {} is the backup of a cluster member, whose outdated replicas could replace newer ones. Start the member \
         with empty log.dirs, so that it copies them from their leaders. To read the backup, set cluster.mode=standalone",
        _0.display()
    )]
    Member(PathBuf),
    #[error(
        "log directory {} belongs to a program that uses the engine library. Once a broker has started on it, that program cannot \
         take backups or snapshots of it, or delete its logs. Start the broker on a backup of it. To hand the directory over for \
         good, set library.adoption.enable=true",
        _0.display()
    )]
    Library(PathBuf),
}

/// Checks a log directory before a start. `is_member`: the broker is to join a cluster.
///
/// # Errors
/// [`BackupError`].
pub fn check_startable(dir: &Path, is_member: bool) -> Result<(), BackupError> {
    if dir.join(INCOMPLETE_NAME).is_dir() {
        return Err(BackupError::Incomplete(dir.to_owned()));
    }
    if is_member && dir.join(MEMBER_MARK_NAME).exists() {
        return Err(BackupError::Member(dir.to_owned()));
    }
    Ok(())
}

/// Refuses a directory in which only the engine library has written logs. Its backups have no checkpoint, so they pass.
///
/// # Errors
/// [`BackupError::Library`].
pub fn check_not_of_library(dir: &Path) -> Result<(), BackupError> {
    let has = |name: &str| dir.join(name).symlink_metadata().is_ok();
    let of_broker =
        [meta_properties::FILE_NAME, METADATA_LOG, MULTIPLE_DIRS_MARK_NAME, KRAFT_MARK_NAME, SESSION_FILE];
    let has_log = || {
        let mut entries = dir.read_dir().into_iter().flatten().flatten();
        entries.any(|entry| PartitionDirectory::parse(&entry.file_name().to_string_lossy()).is_some())
    };
    match has(BASE_NAME) && !of_broker.into_iter().chain(GUARD_NAMES).any(has) && has_log() {
        true => Err(BackupError::Library(dir.to_owned())),
        false => Ok(()),
    }
}
