//! Loads the metadata at startup: replays the embedded log, adopts Kafka's changes to the log directories,
//! creates and removes logs to match, and publishes the first image. It runs on the controller shard, before
//! any listener opens.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::format::metadata_record::MetadataRecord;
use thalweg_engine_core::id::{METADATA_TOPIC_ID, PartitionId, ShardId};
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::reactor::ShardGone;
use thalweg_lifecycle::bounds::TOPICS_PER_TURN;
use thalweg_lifecycle::{FatalError, Identity};
use thalweg_metadata::{ImageBuilder, MetadataImage, Topic, pending_deletion};
use thalweg_runtime::call_on;
use uuid::Uuid;

use crate::adoption::{DirectoryState, FoundLog, reconcile, withheld_names};
use crate::controller::{Controller, Shards, Source};
use crate::election::{self, elect, elect_all};
use crate::initial_users::{self, InitialUsersError};
use crate::logs::{LogService, MeshShards};
use crate::protection::UnprotectedError;
use crate::source::{EmbeddedLog, SourceError};
use crate::unseen_dir::{UnseenDir, UnseenDirError};

pub(crate) type EmbeddedController = Controller<EmbeddedLog, MeshShards>;

/// Why the metadata cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum MetadataStartError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("cannot adopt the changes that another broker process has made to log.dirs: {0}")]
    Adopt(String),
    #[error(
        "the metadata log is in none of the usable log.dirs, and {0} of the directories are offline. It may be in one of \
         those. Fix the errors logged above, and restart the broker"
    )]
    Degraded(usize),
    #[error(transparent)]
    Unseen(#[from] UnseenDirError),
    #[error(transparent)]
    Users(#[from] InitialUsersError),
    #[error(transparent)]
    Unprotected(#[from] UnprotectedError),
    #[error("shard {} stopped while the broker was starting", .0.0)]
    Shard(ShardId),
}

impl MetadataStartError {
    /// The event code of the log line that reports this error, if it has one.
    pub fn event(&self) -> Option<&'static str> {
        match self {
            Self::Unprotected(_) => Some("secured_data_refused"),
            Self::Source(SourceError::Corrupt(_) | SourceError::Damaged { .. }) => {
                Some("metadata_log_corrupt")
            }
            Self::Degraded(_) => Some("metadata_log_offline"),
            Self::Unseen(UnseenDirError::Unidentified { .. }) => Some("log_dir_not_mounted"),
            Self::Unseen(UnseenDirError::Unlisted { .. }) => Some("log_dir_not_listed"),
            _ => None,
        }
    }
}

impl From<MetadataStartError> for FatalError {
    fn from(error: MetadataStartError) -> FatalError {
        FatalError::new(&error).with_event(error.event())
    }
}

/// The counts that the `started` line reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetadataStart {
    pub topics: usize,
    pub partitions: usize,
    /// Partitions that had no log and got one.
    pub created: usize,
    /// Logs of deleted topics that were still there and were removed.
    pub removed: usize,
}

/// Loads the metadata, reconciles it with the log directories, and publishes the first image.
///
/// # Errors
/// [`MetadataStartError`]; nothing has been removed then.
pub(crate) async fn start(
    shard: &Rc<LogService>,
    identity: &Identity,
) -> Result<(EmbeddedController, MetadataStart), MetadataStartError> {
    let unseen = UnseenDir::of(identity);
    let unusable = unusable_dirs(shard).await?;
    if !EmbeddedLog::exists(&shard.storage) {
        if unusable > 0 {
            return Err(MetadataStartError::Degraded(unusable));
        }
        if let Some(unseen) = unseen {
            return Err(unseen.may_have_metadata().into());
        }
    }
    let source = EmbeddedLog::open(&shard.io, &shard.storage, shard.config.metadata_snapshot_bytes).await?;
    let found = found_logs(shard).await?;
    let read = source.replay((*shard.metadata.snapshot()).clone()).await?;
    if read.records == 0 && unusable > 0 && !found.is_empty() {
        return Err(MetadataStartError::Degraded(unusable));
    }
    let mut builder = read.builder;
    let is_complete = unusable == 0 && unseen.is_none() && !shard.storage.has_broken_links();
    let directories = DirectoryState {
        is_complete,
        foreign_start_ms: identity.foreign_start_ms,
        has_engine_run: identity.marks.has_engine_run,
    };
    let findings = reconcile(builder.image(), &found, directories);
    append(shard, &source, &mut builder, findings.records).await?;
    elect_all(&mut builder, &found);
    while builder.resolve(TOPICS_PER_TURN) {
        shard.io.yield_now().await;
    }
    warn_about_ignored_settings(builder.image());
    unseen.map_or(Ok(()), |unseen| unseen.check_logs(builder.image()))?;
    let removed = findings.remains.len();
    let left = remove(shard, findings.remains).await?;
    let image = builder.image();
    let is_settled = |id: &Uuid| {
        directories.is_complete && !left.contains(id) || !directories.may_finish_deletion(image, *id)
    };
    let settled = image.pending_deletions.ids().filter(is_settled).map(pending_deletion::gone).collect();
    append(shard, &source, &mut builder, settled).await?;
    create_initial_users(shard, &source, &mut builder).await?;
    let topics: Vec<Arc<Topic>> = builder.image().topics().cloned().collect();
    apply_options(shard, &topics).await?;
    let withheld = withheld_names(&findings.withheld);
    disable_cleanup(shard, findings.withheld).await?;
    let logs = MeshShards(Rc::clone(shard));
    let mut summary =
        MetadataStart { topics: topics.len(), partitions: 0, created: 0, removed: removed - left.len() };
    let mut unfinished = Vec::new();
    for topic in topics {
        summary.partitions += topic.partitions.len();
        let missing: Vec<PartitionId> = topic.missing_logs(0).collect();
        // A missing log may be in an offline directory that comes back later. Creating a second log would
        // split the partition.
        if missing.is_empty() || unusable > 0 {
            continue;
        }
        let created = logs.create(&topic, missing.clone()).await;
        summary.created += created.len();
        created.iter().for_each(|(id, _)| warn_about_missing_log(&topic.name, id.index));
        // A partition whose directory name is taken has no log until the operator resolves that and restarts the broker.
        if created.len() < missing.len() && !withheld.contains(&topic.name) {
            unfinished.push(topic.id);
        }
        let broker = builder.image().broker.id;
        let leaders: Vec<_> = created.into_iter().map(|(id, epoch)| elect(id, broker, Some(epoch))).collect();
        election::apply(&mut builder, &leaders);
    }
    let (mut image, _) = builder.finish();
    image.withheld = Arc::new(withheld);
    shard.metadata.publish(image);
    let controller = Controller::new(source, logs, Arc::clone(&shard.metadata));
    Ok((controller.with_unfinished(unfinished), summary))
}

/// Applies and stores the records that reconciliation has produced.
async fn append(
    shard: &LogService,
    source: &EmbeddedLog,
    builder: &mut ImageBuilder,
    records: Vec<MetadataRecord>,
) -> Result<(), MetadataStartError> {
    if records.is_empty() {
        return Ok(());
    }
    let failed = |error: &dyn std::error::Error| MetadataStartError::Adopt(error.to_string());
    builder.now_ms = shard.io.wall_clock_ms();
    // Apply the records before appending them, because an inconsistent log could not be replayed.
    builder.apply_all(&records).map_err(|error| failed(&error))?;
    source.append(records).await.map_err(|error| failed(&error))
}

/// Moves the users that `kafka-storage.sh` has left in the first log directory into the metadata log.
async fn create_initial_users(
    shard: &LogService,
    source: &EmbeddedLog,
    builder: &mut ImageBuilder,
) -> Result<(), MetadataStartError> {
    let volumes = shard.storage.volumes();
    let Some(first) = volumes.first().filter(|volume| volume.failure().is_none()) else { return Ok(()) };
    let Some(records) = initial_users::read(&shard.io, first.dir()).await? else { return Ok(()) };
    let credentials = records.len();
    append(shard, source, builder, records).await?;
    initial_users::remove(&shard.io, first.dir()).await?;
    tracing::info!(credentials, "Created the SCRAM users of kafka-storage.sh format --add-scram");
    Ok(())
}

fn warn_about_missing_log(topic: &str, index: i32) {
    tracing::warn!(
        event = "log_recreated",
        "Created an empty log for {topic}-{index}, which was not found in log.dirs. If you still have its directory, stop \
         the broker and put it in place of the new one."
    );
}

/// Warns about stored settings that another version wrote, or that `server.properties` contradicts.
fn warn_about_ignored_settings(image: &MetadataImage) {
    thalweg_metadata::tiering::warn_of_ignored_settings(&image.config, image.topics());
    for (key, error) in (*image.config).clone().retry_unusable().1 {
        tracing::warn!(key, %error, "Ignoring a stored broker config that is not valid in this version or with this server.properties. It stays \
             stored.");
    }
    for topic in image.topics().filter(|topic| !topic.config.unusable.is_empty()) {
        image.config.stored_topic_config(topic.config.stored(), |key, error| {
            tracing::warn!(topic = topic.name, key, %error, "Ignoring a stored topic config that is not valid in this version. It stays stored.");
        });
    }
}

fn all_shards(shard: &LogService) -> impl Iterator<Item = ShardId> + use<> {
    (0..shard.shards).map(ShardId)
}

/// The logs of all shards, except the metadata log.
async fn found_logs(shard: &Rc<LogService>) -> Result<Vec<FoundLog>, MetadataStartError> {
    let mut found = Vec::new();
    for owner in all_shards(shard) {
        let look = |there: Rc<LogService>| async move {
            let described = there.storage.logs().into_iter().map(|log| FoundLog {
                shard: there.id,
                id: log.id(),
                topic: log.name().topic.clone(),
                directory: log.directory(),
                leader_epoch: log.leader_epoch(),
            });
            described.collect::<Vec<_>>()
        };
        let logs = call_on(shard, owner, look).await.map_err(|ShardGone| MetadataStartError::Shard(owner))?;
        found.extend(logs);
    }
    found.retain(|log| log.id.topic != METADATA_TOPIC_ID);
    Ok(found)
}

/// The number of log directories that did not open or have failed, as the maximum over all shards.
async fn unusable_dirs(shard: &Rc<LogService>) -> Result<usize, MetadataStartError> {
    let mut most = 0;
    for owner in all_shards(shard) {
        let count = |there: Rc<LogService>| async move {
            let working = there.storage.volumes().iter().filter(|volume| volume.failure().is_none()).count();
            there.config.log_dirs.len().saturating_sub(working)
        };
        let unusable =
            call_on(shard, owner, count).await.map_err(|ShardGone| MetadataStartError::Shard(owner))?;
        most = most.max(unusable);
    }
    Ok(most)
}

/// Removes logs, and returns the topics of those that could not be removed.
async fn remove(shard: &Rc<LogService>, remains: Vec<FoundLog>) -> Result<Vec<Uuid>, MetadataStartError> {
    let mut left = Vec::new();
    for log in remains {
        tracing::warn!(topic = log.topic, partition = %log.id, "Removing the log of a deleted topic");
        let id = log.id;
        let remove = move |there: Rc<LogService>| async move { there.storage.remove(id).await };
        match call_on(shard, log.shard, remove).await {
            Ok(Ok(())) => (),
            Ok(Err(error)) => {
                tracing::error!(event = "log_deletion_failed", partition = %id, %error, "Failed to remove the log of a deleted topic. The next start retries.");
                left.push(id.topic);
            }
            Err(ShardGone) => return Err(MetadataStartError::Shard(log.shard)),
        }
    }
    Ok(left)
}

/// Disables retention and compaction for logs that are not served.
async fn disable_cleanup(shard: &Rc<LogService>, withheld: Vec<FoundLog>) -> Result<(), MetadataStartError> {
    let keep =
        LogOptions { retention_ms: None, retention_bytes: None, compact: false, ..LogOptions::default() };
    let keep = Arc::new(keep);
    let mut options: BTreeMap<ShardId, Vec<(PartitionId, Arc<LogOptions>)>> = BTreeMap::new();
    for log in withheld {
        options.entry(log.shard).or_default().push((log.id, Arc::clone(&keep)));
    }
    set_options(shard, options).await
}

/// Gives each log the options of its topic. Recovery has opened the logs with the broker's defaults.
async fn apply_options(shard: &Rc<LogService>, topics: &[Arc<Topic>]) -> Result<(), MetadataStartError> {
    let mut options: BTreeMap<ShardId, Vec<(PartitionId, Arc<LogOptions>)>> = BTreeMap::new();
    for topic in topics {
        let of_logs = thalweg_metadata::log_options(&topic.name, &topic.config.log);
        for id in topic.partition_ids() {
            options.entry(shard.owning_shard(id)).or_default().push((id, Arc::clone(&of_logs)));
        }
    }
    set_options(shard, options).await
}

async fn set_options(
    shard: &Rc<LogService>,
    options: BTreeMap<ShardId, Vec<(PartitionId, Arc<LogOptions>)>>,
) -> Result<(), MetadataStartError> {
    for (owner, options) in options {
        let apply = move |there: Rc<LogService>| async move {
            for (id, options) in options {
                if let Err(error) = there.storage.set_options(id, options).await {
                    tracing::error!(event = "log_config_failed", partition = %id, %error, "Failed to apply the topic's configuration to a partition");
                }
            }
        };
        call_on(shard, owner, apply).await.map_err(|ShardGone| MetadataStartError::Shard(owner))?;
    }
    Ok(())
}
