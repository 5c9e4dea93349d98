//! What crosses from a shard to the HTTP threads: its counters, its samples and the broker's readiness.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use thalweg_engine_core::disk::Pulse;
use thalweg_engine_core::volume::Volume;
use thalweg_etcd::Health;
use thalweg_lifecycle::NotReady;
use thalweg_statistics::Counters;

use crate::demand::Demand;
use crate::sample_request::SampleRequest;
use crate::stop_request::StopRequests;

/// The state that a shard shares with the HTTP threads.
#[derive(Default)]
pub struct ShardMetrics {
    pub counters: Arc<Counters>,
    pub(crate) sample_request: SampleRequest,
    pub(crate) lag_demand: Demand,
    /// Signalled when the status page needs the reassignments. Only shard 0 uses it.
    pub(crate) reassignment_demand: Demand,
    /// Signalled when the status page needs the cluster's load and the balancer's status. Only shard 0 uses it.
    pub(crate) overview_demand: Demand,
    pub(crate) stop_requests: StopRequests,
    /// By log directory: the bytes that its file system keeps from users.
    reserved: OnceLock<Vec<(PathBuf, u64)>>,
    is_serving: AtomicBool,
    is_stopping: AtomicBool,
    /// See [`in_sync`](crate::in_sync). Only shard 0 has it.
    pub(crate) has_caught_up: AtomicBool,
    not_ready: Mutex<Option<NotReady>>,
    /// The log directories with their disks.
    pub(crate) disks: OnceLock<Vec<(PathBuf, Arc<Pulse>)>>,
    /// The last inspection of etcd. Only shard 0 has it.
    etcd: Mutex<Option<Arc<Health>>>,
}

impl ShardMetrics {
    /// Creates the metrics state of all shards, in shard order.
    pub fn of_shards(shards: u16) -> Vec<Arc<ShardMetrics>> {
        (0..shards).map(|_| Arc::default()).collect()
    }

    /// Notes what the file systems reserve, so that a disk counts as full as `df` shows it. It blocks, so call it before the shards start.
    pub fn measure_reserves(shards: &[Arc<ShardMetrics>], log_dirs: &[PathBuf]) {
        let reserve = |dir: &PathBuf| {
            let space = dir
                .ancestors()
                .chain([Path::new(".")])
                .find_map(|path| nix::sys::statvfs::statvfs(path).ok())?;
            Some((
                dir.clone(),
                space.blocks_free().saturating_sub(space.blocks_available()) * space.fragment_size(),
            ))
        };
        let reserved = Vec::from_iter(log_dirs.iter().filter_map(reserve));
        shards.iter().for_each(|shard| drop(shard.reserved.set(reserved.clone())));
    }

    /// The free and the total bytes of a volume's file system, without its reserve.
    pub(crate) fn space_of(&self, volume: &Volume) -> Option<(u64, u64)> {
        let (free, total) = volume.disk_space.space()?;
        let reserved = self.reserved.get().into_iter().flatten().find(|(path, _)| path == volume.dir());
        Some((free, total.saturating_sub(reserved.map_or(0, |(_, bytes)| *bytes)).max(free)))
    }

    /// Sets whether the broker serves clients; false begins its shutdown. Called on shard 0.
    pub fn set_serving(&self, is_serving: bool) {
        self.is_stopping.store(!is_serving, Ordering::Relaxed);
        self.is_serving.store(is_serving, Ordering::Relaxed);
    }

    /// Sets why a running cluster member is not ready, if it is not. Called on shard 0.
    pub fn set_not_ready(&self, why: Option<NotReady>) {
        *self.not_ready.lock().unwrap_or_else(PoisonError::into_inner) = why;
    }

    /// The last value passed to [`set_not_ready`](Self::set_not_ready).
    pub fn not_ready(&self) -> Option<NotReady> {
        *self.not_ready.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_etcd(&self, health: Health) {
        *self.etcd.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(health));
    }

    pub(crate) fn etcd(&self) -> Option<Arc<Health>> {
        self.etcd.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::Relaxed)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}
