//! Takes a consistent cut (a point-in-time view) of all partitions, while producers and consumers continue.
//!
//! Metadata changes and transaction completions are paused for the few milliseconds that this takes.
//! Transactions that have already been decided get their markers first. So each transaction has all of its
//! markers in the cut or none, and the cut is consistent without a coordinator. The logs are then captured in
//! the order of [`Stage`], each stage on all shards before the next.
//!
//! A topic's metadata is stored before its logs are created, and its removal before they are removed. The cut may fall in
//! between, so the tool compares it with its metadata log.
//!
//! A cluster member cannot pause its cluster, so its cut is consistent only within each partition.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::{METADATA_TOPIC_ID, PartitionId};
use thalweg_engine_core::log::{AppendLock, Log, SegmentPin};
use thalweg_engine_core::reactor::sync::OwnedPermit;
use thalweg_engine_core::unit::Offset;
use thalweg_metadata::{InternalTopic, Metadata, MetadataImage, Pending, REMOTE_LOG_METADATA_TOPIC};
use thalweg_runtime::{Shard, join_in_batches, on_all_shards};

use super::{Cut, PartitionCut, topic_defaults};
use crate::bounds::{BACKUP_FLUSHES_MAX, BACKUP_LOGS_PER_TURN, BACKUP_PAUSE_TIMEOUT};

/// What a cut needs from the layers above, on one shard.
pub trait CutHost {
    /// Whether the broker has started, and is not shutting down. Called on the controller shard.
    fn is_serving(&self) -> bool;

    /// False while the control plane reports the broker as [not ready](crate::NotReady). Called on the controller shard.
    fn is_ready(&self) -> bool;

    /// Waits for the markers of decided transactions, and completes no other transaction until the permit is dropped.
    fn pause_completions(&self) -> Pending<'_, OwnedPermit>;
}

/// The per-shard service that takes a backup's consistent cut.
pub struct CutService {
    shard: Rc<Shard>,
    host: Box<dyn CutHost>,
    metadata: Arc<Metadata>,
    pins: RefCell<HashMap<PartitionId, SegmentPin>>,
    pauses: RefCell<Option<(OwnedPermit, Option<AppendLock>)>>,
    cuts: RefCell<Vec<UnflushedCut>>,
}

/// A log with its part of the backup's cut, or with the error that prevented it.
type UnflushedCut = (Rc<Log>, Result<PartitionCut, AppendError>);

impl Deref for CutService {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

/// The order in which a backup captures the end offsets of the logs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Committed offsets and share state come first, so that they lie within the logs that they refer to.
    Offsets,
    Records,
    /// A partition is added to a transaction before it gets its records, so the coordinator knows every open transaction.
    /// Likewise, a segment is listed in `__remote_log_metadata` before it leaves the disk.
    Transactions,
}

impl Stage {
    fn of(log: &Log) -> Stage {
        match InternalTopic::named(&log.name().topic) {
            Some(InternalTopic::Transactions) => Stage::Transactions,
            Some(_) => Stage::Offsets,
            None if log.name().topic == REMOTE_LOG_METADATA_TOPIC => Stage::Transactions,
            None => Stage::Records,
        }
    }
}

/// Takes the cut and flushes it to the segments, which stay pinned until [`release`], also after an error.
///
/// # Errors
/// If no cut can be taken. The message is for the user of the backup tool.
pub(super) async fn take(service: &Rc<CutService>, is_member: bool) -> Result<Cut, String> {
    if !service.host.is_serving() {
        return Err("the broker is starting or shutting down. Try again later".to_owned());
    }
    // Read the metadata before the cut, because replicas that are assigned later may have no log in it.
    let has_metadata = service.host.is_ready();
    let image = service.metadata.snapshot();
    // Pin the segments before pausing anything, since pinning may wait for a disk.
    on_all_shards(service, |there| async move { there.pin_all().await }).await;
    let cut = cut_all(service, is_member).await;
    on_all_shards(service, |there| async move { drop(there.pauses.take()) }).await;
    cut?;
    let with_logs = on_all_shards(service, |there| async move { there.cut_partitions() }).await;
    let parts = on_all_shards(service, |there| async move { there.flush().await }).await;
    // A shard that has shut down returns no result, and one that is shutting down has refused to flush.
    if parts.len() < usize::from(service.shards) || !service.host.is_serving() {
        return Err("the broker is shutting down. Try again when it has stopped".to_owned());
    }
    let (partitions, offline): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
    let mut offline = offline.concat();
    let mut accounted: HashSet<PartitionId> = with_logs.into_iter().flatten().collect();
    let after = service.metadata.snapshot();
    if !is_member {
        for topic in after.topics() {
            accounted.extend(topic.missing_logs(0));
            offline.extend(topic.missing_logs(0).map(|id| {
                format!(
                    "partition {}-{}: it has no log. Stop the broker, and put its directory back, \
                     or run `thalweg recover` or `thalweg restore --topic`",
                    topic.name, id.index
                )
            }));
        }
    }
    offline.extend(replicas_without_logs(&image, &after, &accounted));
    offline.sort_unstable();
    offline.dedup();
    let (partitions, topic_defaults) =
        (partitions.into_iter().flatten().collect(), topic_defaults(&after.config));
    Ok(Cut { is_member, has_metadata, partitions, offline, lists_all_older: true, topic_defaults })
}

/// Describes the replicas that the broker was assigned both `before` and `after` the cut, and that are not among `with_logs`.
fn replicas_without_logs(
    before: &MetadataImage,
    after: &MetadataImage,
    with_logs: &HashSet<PartitionId>,
) -> Vec<String> {
    let is_assigned = |image: &MetadataImage, id: PartitionId| {
        let state = image.partition_state(id);
        state.is_some_and(|state| state.placement.replicas.contains(&image.broker.id))
    };
    let all = before.topics().flat_map(|topic| topic.partition_ids().map(move |id| (&topic.name, id)));
    let missing =
        all.filter(|(_, id)| !with_logs.contains(id) && is_assigned(before, *id) && is_assigned(after, *id));
    let describe = |(topic, id): (&String, PartitionId)| {
        format!(
            "partition {topic}-{}: this broker is one of its replicas, and has no log of it. The broker's log has the cause. Try again \
             when the replica is online",
            id.index
        )
    };
    missing.map(describe).collect()
}

pub(super) async fn release(service: &Rc<CutService>) {
    on_all_shards(service, |there| async move {
        there.pins.take();
        there.cuts.take();
    })
    .await;
}

async fn cut_all(service: &Rc<CutService>, is_member: bool) -> Result<(), String> {
    if !is_member {
        let paused = on_all_shards(service, |there| async move { there.pause().await }).await;
        if paused.contains(&false) {
            return Err(format!(
                "a transaction or a change of the metadata was not completed within {BACKUP_PAUSE_TIMEOUT:?}. Look for offline \
                 partitions in the broker's log, and try again"
            ));
        }
    }
    for stage in [Stage::Offsets, Stage::Records, Stage::Transactions] {
        on_all_shards(service, move |there| async move { there.cut(stage).await }).await;
    }
    Ok(())
}

impl CutService {
    pub fn new(shard: &Rc<Shard>, host: Box<dyn CutHost>, metadata: Arc<Metadata>) -> Rc<CutService> {
        let (pins, pauses, cuts) = Default::default();
        shard.register(CutService { shard: Rc::clone(shard), host, metadata, pins, pauses, cuts })
    }

    async fn pin_all(&self) {
        for logs in self.storage.logs().chunks(BACKUP_LOGS_PER_TURN) {
            for log in logs {
                self.pin(log).await;
            }
            self.io.yield_now().await;
        }
    }

    async fn pin(&self, log: &Log) {
        if !self.pins.borrow().contains_key(&log.id()) {
            let pin = log.pin_segments().await;
            self.pins.borrow_mut().insert(log.id(), pin);
        }
    }

    /// Pauses transaction completion and the metadata log. Returns false on a timeout.
    async fn pause(&self) -> bool {
        let pause = async {
            let completions = self.host.pause_completions().await;
            let appends = match self.storage.log(PartitionId { topic: METADATA_TOPIC_ID, index: 0 }) {
                Some(metadata) => Some(metadata.lock_appends_within(BACKUP_PAUSE_TIMEOUT).await?),
                None => None,
            };
            self.pauses.replace(Some((completions, appends)));
            Some(())
        };
        self.io.timeout(BACKUP_PAUSE_TIMEOUT, pause).await.is_ok_and(|paused| paused.is_some())
    }

    async fn cut(&self, stage: Stage) {
        let mut logs = self.storage.logs();
        logs.retain(|log| Stage::of(log) == stage);
        for logs in logs.chunks(BACKUP_LOGS_PER_TURN) {
            for log in logs {
                // The log may have been created after the others were pinned.
                self.pin(log).await;
                if let Some(cut) = log.cut_for_backup().transpose() {
                    self.cuts.borrow_mut().push((Rc::clone(log), cut.map(|cut| PartitionCut::new(log, cut))));
                }
            }
            self.io.yield_now().await;
        }
    }

    fn cut_partitions(&self) -> Vec<PartitionId> {
        self.cuts.borrow().iter().map(|(log, _)| log.id()).collect()
    }

    /// Flushes the captured logs to their segment files. Returns the flushed partitions, and descriptions of
    /// the offline ones.
    async fn flush(&self) -> (Vec<PartitionCut>, Vec<String>) {
        let flushes = self.cuts.take().into_iter().map(|(log, cut)| async move {
            let flushed = match cut {
                // If a partition was removed, the tool finds its directory missing and requests another cut.
                Ok(cut) => match log.flush_to(Offset::new(cut.log_end)).await {
                    Ok(()) | Err(AppendError::Removed) => Ok(cut),
                    Err(error) => Err(error),
                },
                Err(error) => Err(error),
            };
            flushed.map_err(|error| format!("partition {}: {error}", log.name()))
        });
        let (mut partitions, mut offline) = (Vec::new(), Vec::new());
        for flushed in join_in_batches(flushes, BACKUP_FLUSHES_MAX).await {
            match flushed {
                Ok(cut) => partitions.push(cut),
                Err(why) => offline.push(why),
            }
        }
        if self.storage.volumes().len() < self.metadata.image().config.log_dirs.len() {
            offline.push("a log directory is offline; the broker's log names it".to_owned());
        }
        if self.storage.has_broken_links() {
            offline
                .push("a partition is behind a broken symbolic link; the broker's log names it".to_owned());
        }
        (partitions, offline)
    }
}
