//! Checks the log directories before a KRaft broker opens them. Their cluster ids and node ids have already
//! been checked for consistency.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use thalweg_config::BrokerConfig;
use thalweg_engine_core::checkpoint::BASE_NAME;
use thalweg_engine_core::format::{partition_metadata, topic_id};
use thalweg_engine_core::handover::KRAFT_MARK_NAME;
use thalweg_lifecycle::Identity;
use thalweg_metadata::METADATA_LOG;

use super::QUORUM_STATE;
use crate::bounds::directory::RESERVED_DIRECTORY_IDS;

/// Why a log directory is not this broker's.
#[derive(Debug, thiserror::Error)]
pub(super) enum DirectoryError {
    #[error(
        "No meta.properties found in {}. If its disk is not mounted, mount it. If the directory is new, format it: \
         kafka-storage.sh format --cluster-id {cluster_id} --config FILE{}", dir.display(),
        if *has_others { " --ignore-formatted" } else { "" }
    )]
    Unformatted { dir: PathBuf, cluster_id: String, has_others: bool },
    #[error(
        "{}/meta.properties has no cluster.id. If the directory belongs to this cluster, add the cluster.id of the controllers' \
         meta.properties to that file", _0.display()
    )]
    NoClusterId(PathBuf),
    #[error(
        "Invalid reserved directory ID {id} found in {}. Remove directory.id from its meta.properties; the next start generates one",
        dir.display()
    )]
    ReservedId { dir: PathBuf, id: String },
    #[error(
        "Duplicate directory ID {id} found in {} and {}. If one meta.properties is a copy of the other, remove directory.id from \
         the copy; the next start generates one", one.display(), other.display()
    )]
    DuplicateId { id: String, one: PathBuf, other: PathBuf },
    #[error(
        "{} holds the metadata of a standalone broker, whose topics the controllers do not know. `thalweg migrate` hands them \
         over; any other new broker of a KRaft cluster needs empty, formatted log.dirs. To keep serving this data, set cluster.mode=standalone", _0.display()
    )]
    Standalone(PathBuf),
}

impl DirectoryError {
    /// The event code of the log line that reports this error.
    pub(super) fn event(&self) -> &'static str {
        match self {
            Self::Unformatted { .. } | Self::NoClusterId(_) => "log_dir_unformatted",
            Self::ReservedId { .. } | Self::DuplicateId { .. } => "directory_id_invalid",
            Self::Standalone(_) => "standalone_directory",
        }
    }
}

pub(super) fn check(config: &BrokerConfig, identity: &Identity) -> Result<(), DirectoryError> {
    if let Some(dir) = identity.dirs.iter().find(|dir| is_standalone(dir)) {
        return Err(DirectoryError::Standalone(dir.clone()));
    }
    check_formatted(config, identity)?;
    check_ids(identity)
}

/// Whether `dir` has the metadata log of a standalone Thalweg broker. Kafka's metadata log has a quorum state
/// file, and may be next to Thalweg's files too.
fn is_standalone(dir: &Path) -> bool {
    let log = dir.join(METADATA_LOG);
    let is_ours = log.join(partition_metadata::FILE_NAME).exists() && !log.join(QUORUM_STATE).exists();
    is_ours && dir.join(BASE_NAME).exists() && !dir.join(KRAFT_MARK_NAME).exists()
}

/// Requires formatted directories, because an empty one may be the mount point of a missing disk. Only a
/// container's first start formats them itself, as Kafka's Docker image does.
fn check_formatted(config: &BrokerConfig, identity: &Identity) -> Result<(), DirectoryError> {
    let are_all_new = identity.missing.len() == config.log_dirs.len();
    if are_all_new && identity.cluster_id_variable.is_some() {
        return Ok(());
    }
    if let Some(dir) = identity.missing.first().and_then(|(file, _)| file.parent()) {
        let is_known = !identity.is_new.cluster_id || identity.cluster_id_variable.is_some();
        return Err(DirectoryError::Unformatted {
            dir: dir.to_owned(),
            cluster_id: if is_known { identity.cluster_id.clone() } else { "CLUSTER_ID".to_owned() },
            has_others: !identity.stored.is_empty(),
        });
    }
    match identity.stored.iter().find(|(_, file)| file.cluster_id.is_none()) {
        Some((dir, _)) => Err(DirectoryError::NoClusterId(dir.clone())),
        None => Ok(()),
    }
}

fn check_ids(identity: &Identity) -> Result<(), DirectoryError> {
    let mut seen = HashMap::new();
    for (dir, id) in identity.stored.iter().filter_map(|(dir, file)| Some((dir, file.directory_id?))) {
        if id.as_u128() < RESERVED_DIRECTORY_IDS {
            return Err(DirectoryError::ReservedId { dir: dir.clone(), id: topic_id::format(id) });
        }
        if let Some(one) = seen.insert(id, dir) {
            return Err(DirectoryError::DuplicateId {
                id: topic_id::format(id),
                one: one.clone(),
                other: dir.clone(),
            });
        }
    }
    Ok(())
}
