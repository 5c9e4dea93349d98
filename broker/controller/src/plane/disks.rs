//! Registers the broker once its log directories have been compared with the store's [record](crate::disks), and keeps that record
//! current. Runs on the controller shard.
//!
//! ```text
//! compare -> mark the logs of older directories -> stamp the directories -> register, with the record
//! ```
//! The marks are durable before a stamp hides that a directory was older, and the record keeps the missing directories, so a
//! crash at any point loses no evidence.

use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::journal::standing::Standing;
use thalweg_engine_core::reactor::sync::{Latch, Semaphore};
use thalweg_lifecycle::bounds::LOG_CHANGES_MAX;
use thalweg_lifecycle::{FatalError, Identity};
use thalweg_node_store::StoreError;
use thalweg_replication::{DiskState, ReplicaManager};
use thalweg_runtime::{first_of, join_in_batches, on_all_shards};

use super::member::ClusterMember;
use super::reconciliation;
use crate::bounds::{DISK_STAMP_INTERVAL, LAST_DISK_STAMP_MAX, OLDER_LOG_MARK_BACKOFF};
use crate::cluster::Cluster;
use crate::disks::{Comparison, Directory, DiskRecord, FoundDirectory, Stamp};
use crate::error::ClusterError;
use crate::node::{self, BrokerNode, path};

/// This broker's usable log directories.
pub(super) struct Disks {
    member: Rc<ClusterMember>,
    cluster: Rc<Cluster>,
    replicas: Rc<ReplicaManager>,
    /// As they were at the start, each with its id, which is generated if it had none.
    found: Vec<FoundDirectory>,
    ids: Vec<String>,
    run: u32,
    /// The counter of the latest record that the store is known to have had.
    stored: Cell<u64>,
    /// Held while the stamps are written.
    lock: Semaphore,
}

impl Disks {
    /// Resolves when the broker is registered as `node`. `admitted` is set once the metadata is complete.
    pub(super) async fn register(
        member: &Rc<ClusterMember>,
        cluster: &Rc<Cluster>,
        identity: &Identity,
        node: BrokerNode,
        admitted: Latch,
    ) -> Result<Rc<Disks>, FatalError> {
        let io = &member.io;
        let found = FoundDirectory::read_all(io, identity, |dir| member.is_offline(dir)).await?;
        let new_id = || topic_id::format(node::new_topic_id(io));
        let disks = Rc::new(Disks {
            member: Rc::clone(member),
            cluster: Rc::clone(cluster),
            replicas: member.replicas().map_err(FatalError::new)?,
            ids: found.iter().map(|dir| dir.id().cloned().unwrap_or_else(new_id)).collect(),
            found,
            run: io.random() as u32,
            stored: Cell::new(0),
            lock: Semaphore::new(1),
        });
        disks.compare().await?;
        let mut compared = Ok(());
        let compare_again = async {
            while compared.is_ok() {
                cluster.disk_claim.lost().await;
                compared = disks.compare().await;
            }
        };
        first_of(cluster.register(node), compare_again).await;
        compared?;
        disks.stored.set(disks.counter());
        io.spawn("disk stamps", Rc::clone(&disks).keep_current(admitted)).detach();
        Ok(disks)
    }

    /// Resolves if another process has registered with this broker's id, whose replicas may have acknowledged records since.
    pub(super) async fn superseded(&self) -> FatalError {
        self.cluster.disk_claim.lost().await;
        ClusterError::IdUsed { id: self.cluster.id() }.into()
    }

    /// Stamps the directories for the last time, which makes every snapshot of this run an older one.
    pub(super) async fn close(&self) {
        let last = async {
            self.stamp(!self.replicas.has_unverified_logs().await, false).await;
            self.store().await
        };
        // Without it, the next start compares the logs as after a crash.
        let _is_stored = self.member.io.timeout(LAST_DISK_STAMP_MAX, last).await;
    }

    async fn compare(&self) -> Result<(), ClusterError> {
        let (member, broker) = (&self.member, self.cluster.id());
        let known = match DiskRecord::read(self.cluster.session(), broker).await {
            Err(ClusterError::Store(StoreError::NoAuth)) => {
                Cluster::warn_of_unrecorded_disks(StoreError::NoAuth);
                return Ok(());
            }
            known => known?,
        };
        if known.is_none() && self.found.iter().any(|dir| dir.stamp.is_some()) {
            reconciliation::set_aside_former_logs(member, &self.cluster, &self.replicas).await;
        }
        let comparison = Comparison::of(known.as_ref(), &self.found, &member.config.log_dirs);
        for warning in comparison.older_warnings(&self.found) {
            tracing::warn!(event = "log_dir_older", "{warning}.");
        }
        let missing_warning = comparison.missing_warning(broker);
        if let Some(warning) = &missing_warning {
            tracing::warn!(event = "log_dir_missing", "{warning}.");
        }
        let Comparison { older, has_crashed, mut record, .. } = comparison;
        self.mark_logs(older).await;
        // Kafka's controller holds no election for a replica that takes back its refusal.
        let may_refuse = !self.has_kafka_broker().await?;
        self.replicas.set_disk_state(DiskState {
            has_crashed: may_refuse && has_crashed,
            is_missing: may_refuse && !record.missing.is_empty(),
            has_foreign_logs: record.has_foreign_logs,
            has_returned: missing_warning.is_none(),
            is_refusal_final: !may_refuse,
        });
        let compared = record.counter;
        self.stored.set(compared);
        let counters = self.found.iter().filter_map(|dir| Some(dir.stamp.as_ref()?.counter));
        (record.run, record.counter) = (self.run, counters.fold(compared, u64::max));
        self.write_stamps(&mut record, false).await;
        self.cluster.disk_claim.begin(compared, record);
        Ok(())
    }

    async fn has_kafka_broker(&self) -> Result<bool, StoreError> {
        let store = self.cluster.session();
        if !store.kind().admits_kafka {
            return Ok(false);
        }
        let ids = store.with_retries(|store| store.children(path::BROKERS, false)).await?;
        let others = ids.iter().filter_map(|id| id.parse().ok()).filter(|id| *id != self.cluster.id());
        let registrations = store.get_all(&Vec::from_iter(others.map(path::broker)), false).await?;
        let is_thalweg =
            |data: &[u8]| node::read::<BrokerNode>(path::BROKERS, data).is_ok_and(|node| !node.is_kafka());
        Ok(registrations.iter().flatten().any(|(data, _)| !is_thalweg(data)))
    }

    /// Durably marks the logs in `dirs` as incomplete. The broker must not register before that.
    async fn mark_logs(&self, dirs: Vec<PathBuf>) {
        let dirs = Arc::new(dirs);
        while !dirs.is_empty() {
            let dirs = Arc::clone(&dirs);
            let failures = on_all_shards(&self.member, move |there: Rc<ClusterMember>| {
                let mut logs = there.storage.logs();
                logs.retain(|log| dirs.iter().any(|dir| dir == log.volume().dir()));
                async move {
                    let marks =
                        logs.iter().map(|log| there.storage.lower_standing(log.id(), Standing::INCOMPLETE));
                    let marked = join_in_batches(marks, LOG_CHANGES_MAX).await;
                    marked.into_iter().find_map(Result::err).map(|error| error.to_string())
                }
            });
            let Some(error) = failures.await.into_iter().flatten().next() else { return };
            tracing::warn!(
                "Failed to mark the logs of an older log directory as incomplete: {error}. The broker does not register until it \
                 can. Free disk space, or remove the directory from log.dirs."
            );
            self.member.io.sleep(OLDER_LOG_MARK_BACKOFF).await;
        }
    }

    /// Raises the counter in each directory that can be written, and notes that in `record`.
    async fn write_stamps(&self, record: &mut DiskRecord, is_clean: bool) {
        record.counter += 1;
        let (counter, stored) = (record.counter, self.stored.get());
        let online = self.found.iter().zip(&self.ids).filter(|(dir, _)| !self.member.is_offline(&dir.path));
        for (FoundDirectory { path, .. }, id) in online {
            match (Stamp { id: id.clone(), counter, is_clean, stored }).write(&self.member.io, path).await {
                Ok(()) => {
                    record.directories.retain(|known| known.id.as_ref() != Some(id));
                    record.directories.push(Directory { id: Some(id.clone()), path: path.clone(), counter });
                }
                // The disk watch reports a full or failed directory.
                Err(error) => tracing::debug!("Failed to stamp a log directory: {error}"),
            }
        }
    }

    /// `is_restored`: the broker has all its replicas, so no directory is missing any more.
    async fn stamp(&self, is_clean: bool, is_restored: bool) {
        let _lock = self.lock.acquire(1).await;
        let Some(mut record) = self.cluster.disk_claim.record() else { return };
        if is_restored {
            (record.missing, record.has_foreign_logs) = (Vec::new(), false);
        }
        self.write_stamps(&mut record, is_clean).await;
        self.cluster.disk_claim.update(record);
    }

    /// Returns whether the store has the record. The next registration writes it too.
    async fn store(&self) -> bool {
        let (cluster, state, counter) = (&self.cluster, self.cluster.connection_state(), self.counter());
        let is_stored = state.broker_epoch.is_some()
            && state.expires.is_none()
            && cluster.disk_claim.store(cluster.session(), cluster.id()).await.is_ok();
        if is_stored {
            self.stored.set(counter);
        }
        is_stored
    }

    fn counter(&self) -> u64 {
        self.cluster.disk_claim.record().map_or(0, |record| record.counter)
    }

    /// Stamps the directories at intervals, unless no log has changed, until the broker shuts down.
    async fn keep_current(self: Rc<Self>, admitted: Latch) {
        let (mut stamped, mut is_stored) = (None, true);
        loop {
            self.member.io.sleep(DISK_STAMP_INTERVAL).await;
            let is_restored = admitted.is_set()
                && self.cluster.disk_claim.record().is_some_and(|record| !record.missing.is_empty())
                && self.replicas.has_all_replicas().await;
            let digests = on_all_shards(&self.member, |there: Rc<ClusterMember>| async move {
                let logs = there.storage.logs();
                logs.iter()
                    .flat_map(|log| [log.log_start().get(), log.committed().get()])
                    .fold(0, i64::wrapping_add)
            });
            let digests = Some(digests.await);
            if self.replicas.membership().is_some_and(|membership| membership.is_stopping()) {
                return;
            }
            if is_restored {
                tracing::info!(event = "log_dir_rebuilt", "This broker has all its replicas again.");
                let state = self.replicas.disk_state();
                self.replicas.set_disk_state(DiskState { is_missing: false, ..state });
            }
            if is_restored || stamped != digests {
                self.stamp(false, is_restored).await;
                (stamped, is_stored) = (digests, false);
            }
            is_stored = is_stored || self.store().await;
        }
    }
}
