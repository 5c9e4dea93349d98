//! What the store remembers of each broker's log directories, so that a start can tell that a disk is older or missing.
//!
//! ```text
//! log directory: Stamp (id, counter)   <- compared at each start ->   store: DiskRecord (id and counter of each directory)
//! ```
//! Invariants: a counter reaches the store only after its directory has it durably, so no crash makes a directory look older.
//! The record is written with the registration, and then only by the registered process.

mod comparison;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thalweg_config::BrokerConfig;
use thalweg_engine_core::error::IoFailure;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::small_file::{read_file, replace_file};
use thalweg_lifecycle::Identity;
use thalweg_node_store::Session;

pub(crate) use self::comparison::Comparison;
use crate::address::StoreAddress;
use crate::bounds::ZOOKEEPER_CLOSE_MAX;
use crate::error::ClusterError;
use crate::node::{self, path};

pub(crate) const DISKS: &str = "/thalweg/disks";
const FILE_NAME: &str = "thalweg.disk";

/// The JSON in a broker's child of [`DISKS`]. The default is that of a broker whose directories are not known yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DiskRecord {
    /// A random number that identifies the process that has written the record.
    pub run: u32,
    /// Rises with every write. No directory's counter is greater.
    pub counter: u64,
    pub directories: Vec<Directory>,
    /// Directories that the broker has started without, until it has all its replicas again.
    pub missing: Vec<Directory>,
    /// A directory that the record did not know has taken the place of a missing one, and may have outdated logs.
    pub has_foreign_logs: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Directory {
    /// None if it went missing before it had a [`Stamp`].
    pub id: Option<String>,
    pub path: PathBuf,
    pub counter: u64,
}

/// The JSON in a log directory's [`FILE_NAME`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub id: String,
    pub counter: u64,
    /// The broker wrote it as it shut down, so it is not from a snapshot of a running broker.
    pub is_clean: bool,
    /// The counter of the latest record that the store is known to have had.
    #[serde(default)]
    pub stored: u64,
}

/// A usable log directory, as a start finds it.
pub(crate) struct FoundDirectory {
    pub path: PathBuf,
    pub stamp: Option<Stamp>,
    /// No broker has used it: it has neither a stamp nor `meta.properties`.
    pub is_new: bool,
}

pub(crate) fn record_path(broker: i32) -> String {
    format!("{DISKS}/{broker}")
}

impl DiskRecord {
    /// None if the node is empty.
    pub(crate) fn decode(broker: i32, data: &[u8]) -> Result<Option<DiskRecord>, ClusterError> {
        (!data.is_empty()).then(|| node::read(&record_path(broker), data)).transpose()
    }

    /// Whether the store has gone back since the stamp of one of these directories was written.
    pub(crate) fn is_older_than(&self, stamp: &Stamp) -> bool {
        let mut known = self.directories.iter().chain(&self.missing);
        stamp.stored > self.counter && known.any(|dir| dir.id.as_ref() == Some(&stamp.id))
    }

    /// None if the store has no sign that a broker with this id has had a disk.
    pub(crate) async fn read(store: &Session, broker: i32) -> Result<Option<DiskRecord>, ClusterError> {
        let (own, progress) = (record_path(broker), path::progress(broker));
        store.with_retries(|store| store.sync()).await?;
        let (data, _) = store.with_retries(|store| store.get(&own, false)).await?.unwrap_or_default();
        if let Some(record) = DiskRecord::decode(broker, &data)? {
            return Ok(Some(record));
        }
        // Version 0.3.0 leaves only this node.
        Ok(store.with_retries(|store| store.exists(&progress, false)).await?.map(|_| DiskRecord::default()))
    }
}

impl Stamp {
    pub(crate) async fn write(&self, io: &Io, dir: &Path) -> Result<(), IoFailure> {
        replace_file(io, &dir.join(FILE_NAME), Bytes::from(node::write(self))).await
    }
}

impl FoundDirectory {
    /// Reads the directories of `identity`, except for those that `is_offline`.
    pub(crate) async fn read_all(
        io: &Io,
        identity: &Identity,
        is_offline: impl Fn(&Path) -> bool,
    ) -> Result<Vec<FoundDirectory>, ClusterError> {
        let mut found: Vec<FoundDirectory> = Vec::new();
        for dir in identity.dirs.iter().filter(|dir| !is_offline(dir)) {
            let path = dir.join(FILE_NAME);
            let unusable = |why: String| ClusterError::UnusableStamp { path: path.clone(), why };
            let json = read_file(io, &path).await.map_err(|error| unusable(error.to_string()))?;
            let stamp = json.map(|json| serde_json::from_slice::<Stamp>(&json)).transpose();
            let stamp = stamp.map_err(|error| unusable(error.to_string()))?;
            let is_new = stamp.is_none() && identity.stored.iter().all(|(used, _)| used != dir);
            // A directory that was set up as a copy of another one needs an id of its own.
            let stamp = stamp.filter(|stamp| found.iter().all(|other| other.id() != Some(&stamp.id)));
            found.push(FoundDirectory { path: dir.clone(), stamp, is_new });
        }
        Ok(found)
    }

    pub(crate) fn id(&self) -> Option<&String> {
        self.stamp.as_ref().map(|stamp| &stamp.id)
    }
}

/// The warnings that a start of this broker would log about older and missing disks. It only reads, and waits for as long as the
/// store is unreachable.
///
/// # Errors
/// If the store's record or a directory's stamp cannot be read.
pub async fn disk_warnings(
    io: &Io,
    address: &StoreAddress,
    config: &BrokerConfig,
    identity: &Identity,
) -> Result<Vec<String>, ClusterError> {
    let store = address.start_read_only(io, &config.cluster, address.sasl_login()?)?;
    // The store comes first, because a running broker raises the counters in its directories first.
    let known = DiskRecord::read(&store, identity.broker_id).await;
    let _expires_otherwise = io.timeout(ZOOKEEPER_CLOSE_MAX, store.close()).await;
    let found = FoundDirectory::read_all(io, identity, |_| false).await?;
    let comparison = Comparison::of(known?.as_ref(), &found, &config.log_dirs);
    Ok(comparison.older_warnings(&found).chain(comparison.missing_warning(identity.broker_id)).collect())
}
