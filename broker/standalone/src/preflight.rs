//! Runs the checks of [`start`](crate::start) before recovery has written anything.
//!
//! It reads the metadata log through the engine's read-only preview. Checks that the preview cannot decide
//! are left to `start`.

use std::path::Path;

use thalweg_config::DynamicConfig;
use thalweg_engine_core::id::{METADATA_TOPIC_ID, PartitionId};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::recovery::preview::{self, FoundPartition, PreviewDepth};
use thalweg_lifecycle::Identity;
use thalweg_lifecycle::bounds::TOPICS_PER_TURN;
use thalweg_metadata::MetadataImage;

use crate::adoption::{DirectoryState, FoundLog, reconcile};
use crate::election::elect_all;
use crate::protection;
use crate::source::{SourceError, replay_preview};
use crate::start::MetadataStartError;
use crate::unseen_dir::UnseenDir;

const METADATA_PARTITION: PartitionId = PartitionId { topic: METADATA_TOPIC_ID, index: 0 };

/// The dynamic broker settings in the metadata log in `directory`; empty if only recovery can read the log.
///
/// # Errors
/// If the log is damaged.
pub(crate) async fn settings(
    io: &Io,
    directory: &Path,
    empty: MetadataImage,
) -> Result<DynamicConfig, MetadataStartError> {
    let log = preview::log(io, directory, METADATA_PARTITION, PreviewDepth::Journal).await;
    let Some(log) = log.map_err(SourceError::Corrupt)? else { return Ok(DynamicConfig::default()) };
    Ok(replay_preview(&log, directory, empty)?.builder.finish().0.config.stored())
}

/// Checks the metadata log in `directory`. `empty`: an image without topics.
///
/// # Errors
/// If the log is damaged, its [`protection`] would not apply, or a partition is missing that may be in an [unseen directory](UnseenDir).
pub(crate) async fn check(
    io: &Io,
    directory: &Path,
    empty: MetadataImage,
    identity: &Identity,
) -> Result<(), MetadataStartError> {
    let (usable, foreign_start_ms, unseen) =
        (&identity.dirs, identity.foreign_start_ms, UnseenDir::of(identity));
    let needs_all = unseen.is_some() || protection::applies(&empty.config, &identity.marks);
    let depth = if needs_all { PreviewDepth::Journal } else { PreviewDepth::Segments };
    let Some(log) =
        preview::log(io, directory, METADATA_PARTITION, depth).await.map_err(SourceError::Corrupt)?
    else {
        return Ok(());
    };
    let mut builder = replay_preview(&log, directory, empty)?.builder;
    if !needs_all || !log.is_complete {
        return Ok(());
    }
    let Some(unseen) = unseen else { return Ok(protection::check(&builder.finish().0, &identity.marks)?) };
    let shards = builder.image().config.shards;
    let as_log = |FoundPartition { id, topic, directory }| FoundLog {
        shard: id.owning_shard(shards),
        id,
        topic,
        directory,
        leader_epoch: 0,
    };
    let mut found: Vec<FoundLog> = preview::partitions(io, usable).await.into_iter().map(as_log).collect();
    found.retain(|log| log.id.topic != METADATA_TOPIC_ID);
    // Nothing is removed here, so `start` alone decides about the logs of deleted topics.
    let directories = DirectoryState { is_complete: false, foreign_start_ms, has_engine_run: false };
    let findings = reconcile(builder.image(), &found, directories);
    builder.apply_all(&findings.records).map_err(|error| MetadataStartError::Adopt(error.to_string()))?;
    elect_all(&mut builder, &found);
    while builder.resolve(TOPICS_PER_TURN) {}
    Ok(unseen.check_logs(builder.image())?)
}
