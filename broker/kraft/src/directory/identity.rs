//! Reads from the log directories at startup: their ids, and the broker epoch of the last clean shutdown.

use std::path::{Path, PathBuf};

use thalweg_engine_core::error::IoFailure;
use thalweg_engine_core::format::clean_shutdown::NO_BROKER_EPOCH;
use thalweg_engine_core::format::meta_properties::{self, MetaProperties, MetaVersion};
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::handover::previous_broker_epoch;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::small_file::replace_file;
use thalweg_lifecycle::{FatalError, Identity};
use thalweg_runtime::Shard;
use uuid::Uuid;

use super::DirectoryIds;

/// The ids of the directories that recovery has accepted. A directory in which a new id cannot be stored is fenced.
pub(super) async fn identify(shard: &Shard, identity: &Identity) -> Result<DirectoryIds, FatalError> {
    let mut ids = Vec::new();
    for volume in shard.storage.volumes() {
        match directory_id(&shard.io, volume.dir(), identity).await {
            Ok(id) => ids.push((volume.dir().to_path_buf(), id)),
            Err(failure) => volume.fence(failure),
        }
    }
    if ids.is_empty() {
        return Err(FatalError::new("meta.properties cannot be written in any of log.dirs"));
    }
    Ok(ids.into())
}

/// Reads the directory's id, or adds a new one to `meta.properties`. As in Kafka, the file keeps its version.
async fn directory_id(io: &Io, dir: &Path, identity: &Identity) -> Result<Uuid, IoFailure> {
    let stored = identity.stored.iter().find(|(path, _)| path == dir).map(|(_, file)| file);
    if let Some(id) = stored.and_then(|file| file.directory_id) {
        return Ok(id);
    }
    let id = random_id(io);
    let file = MetaProperties {
        version: stored.map_or(MetaVersion::KRaft, |file| file.version),
        cluster_id: Some(identity.cluster_id.clone()),
        node_id: Some(identity.broker_id),
        directory_id: Some(id),
    };
    replace_file(io, &dir.join(meta_properties::FILE_NAME), meta_properties::encode(&file).into()).await?;
    tracing::info!("Log directory {} has the new directory id {}", dir.display(), topic_id::format(id));
    Ok(id)
}

/// Generates a version 4 UUID, which is never a reserved id.
fn random_id(io: &Io) -> Uuid {
    loop {
        let bytes = Uuid::from_u64_pair(io.random(), io.random()).into_bytes();
        if let Some(id) = topic_id::from_random(bytes) {
            return id;
        }
    }
}

/// The broker epoch of the last clean shutdown, or -1. `configured` is the number of `log.dirs`.
pub(super) async fn previous_epoch(io: &Io, ids: &[(PathBuf, Uuid)], configured: usize) -> i64 {
    let mut epochs = Vec::new();
    for (dir, _) in ids {
        let read = previous_broker_epoch(io, dir).await;
        let read =
            read.inspect_err(|failure| tracing::warn!("Failed to read the previous broker epoch: {failure}"));
        epochs.push(read.unwrap_or(NO_BROKER_EPOCH));
    }
    agreed_epoch(&epochs, configured)
}

/// The shutdown counts as clean only if every configured directory has a marker with the same epoch.
/// Otherwise one may have lost records.
fn agreed_epoch(epochs: &[i64], configured: usize) -> i64 {
    let agreed = epochs
        .first()
        .filter(|first| epochs.len() == configured && epochs.iter().all(|epoch| epoch == *first));
    agreed.copied().unwrap_or(NO_BROKER_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_epoch_counts_only_if_all_directories_agree() {
        assert_eq!(agreed_epoch(&[29, 29], 2), 29);
        assert_eq!(agreed_epoch(&[29, 7], 2), -1, "one disk is from an older backup");
        assert_eq!(agreed_epoch(&[-1, 29], 2), -1, "one disk is new");
        assert_eq!(agreed_epoch(&[29], 2), -1, "one disk is offline");
    }
}
