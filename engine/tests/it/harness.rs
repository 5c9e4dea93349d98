//! A server without networking: recovery, then one `Storage` per shard, on a simulated machine.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::clean::CleanerOptions;
use thalweg_engine_core::error::StartError;
use thalweg_engine_core::handover::Handover;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Log, LogOptions, ReadRequest};
use thalweg_engine_core::recovery::{RecoveryMode, RecoveryOptions, RecoveryReport, recover_as};
use thalweg_engine_core::runtime::{EngineOptions, seeds};
use thalweg_engine_core::storage::Storage;
use thalweg_engine_core::volume::SharedSyncs;
use thalweg_engine_sim::{RunError, SimRunner, SimWorld};

use crate::batch;

/// The limit on simulated time for any operation.
pub const LIMIT: Duration = Duration::from_secs(600);

/// Small files, so that segment rolls, checkpoints and journal wraparounds happen within a short run.
pub fn small_options() -> LogOptions {
    LogOptions {
        segment_bytes: 64 << 10,
        index_interval_bytes: 1024,
        file_delete_delay_ms: 20,
        ..LogOptions::default()
    }
}

/// Settings of a server in one log directory.
pub fn engine_options(shards: u16) -> EngineOptions {
    EngineOptions {
        dirs: vec![PathBuf::from("/data")],
        shards,
        journals: 1,
        journal_bytes_max: 16 << 20,
        // A cached journal that wraps around within a short run.
        write_behind_bytes: Some(1 << 20),
        direct_bytes_min: u64::MAX,
        shared_syncs: SharedSyncs::Never,
        cache_bytes: 2 << 20,
        cold_read_rate: Some(256 << 20),
        in_cluster: false,
        idle_poll: Duration::ZERO,
        default_log_options: small_options(),
        retention_check_interval: Duration::from_secs(1),
        cleaner: CleanerOptions { backoff: Duration::from_millis(50), ..CleanerOptions::default() },
    }
}

/// Why a server did not start.
#[derive(Debug)]
pub enum StartFailure {
    Run(RunError),
    Refused(StartError),
}

impl From<RunError> for StartFailure {
    fn from(error: RunError) -> StartFailure {
        StartFailure::Run(error)
    }
}

/// A running server.
pub struct Server {
    pub runner: SimRunner,
    pub storages: Vec<Rc<Storage>>,
    pub report: RecoveryReport,
}

impl Drop for Server {
    fn drop(&mut self) {
        (0..self.storages.len()).for_each(|shard| self.runner.io(shard).shutdown());
    }
}

impl Server {
    /// Runs recovery and opens the storage.
    pub fn try_start(world: &SimWorld, options: &EngineOptions) -> Result<Server, StartFailure> {
        Server::try_start_with(world, options, Handover::Plain)
    }

    pub fn try_start_with(
        world: &SimWorld,
        options: &EngineOptions,
        handover: Handover,
    ) -> Result<Server, StartFailure> {
        Server::try_start_as(world, options, handover, false)
    }

    pub fn try_start_as(
        world: &SimWorld,
        options: &EngineOptions,
        handover: Handover,
        is_tiered: bool,
    ) -> Result<Server, StartFailure> {
        options.dirs.iter().for_each(|dir| world.make_dirs(dir).unwrap());
        let starter = SimRunner::new(world, 1);
        let io = starter.io(0).clone();
        // Recovery's memory limit: almost none, so that everything is written at once; a chunk for some of
        // the logs; or more than enough.
        let memory_bytes_max = [1, 48 << 10, 2 << 20][io.random() as usize % 3];
        let recovery = RecoveryOptions {
            dirs: options.dirs.clone(),
            failed_dirs: Vec::new(),
            journals: options.journals,
            options: Arc::new(options.default_log_options.clone()),
            memory_bytes_max,
        };
        let mode = RecoveryMode { handover, is_tiered, in_cluster: options.in_cluster };
        let recovered = starter.run(0, LIMIT, async move { recover_as(&io, &recovery, mode).await });
        starter.io(0).shutdown();
        let recovered = recovered?.map_err(StartFailure::Refused)?;
        tracing::debug!("recovered: {:?}", recovered.report);
        let mut server = Server {
            runner: SimRunner::new(world, usize::from(options.shards)),
            storages: Vec::new(),
            report: recovered.report.clone(),
        };
        for (shard, seed) in seeds(options, &recovered).into_iter().enumerate() {
            let io = server.runner.io(shard).clone();
            let opened = server.runner.run(shard, LIMIT, async move { Storage::open(&io, seed).await });
            tracing::debug!("shard {shard} is open");
            let storage = opened?.map_err(|failure| StartFailure::Refused(failure.into()))?;
            storage.start_maintenance();
            server.storages.push(storage);
        }
        Ok(server)
    }

    /// # Panics
    /// When it does not start.
    pub fn start(world: &SimWorld, options: &EngineOptions) -> Server {
        match Server::try_start(world, options) {
            Ok(server) => server,
            Err(error) => panic!("no start: {error:?}"),
        }
    }

    /// The shard of a partition.
    pub fn owning_shard(&self, id: PartitionId) -> usize {
        usize::from(id.owning_shard(self.storages.len() as u16).0)
    }

    pub fn storage_of(&self, id: PartitionId) -> &Rc<Storage> {
        &self.storages[self.owning_shard(id)]
    }

    pub fn log(&self, id: PartitionId) -> Option<Rc<Log>> {
        self.storage_of(id).log(id)
    }

    pub fn set_options(&self, id: PartitionId, options: LogOptions) {
        let storage = Rc::clone(self.storage_of(id));
        self.run(id, async move { storage.set_options(id, options.into()).await }).unwrap().unwrap();
    }

    /// Runs a future on the shard of a partition.
    pub fn run<T: 'static>(
        &self,
        id: PartitionId,
        future: impl Future<Output = T> + 'static,
    ) -> Result<T, RunError> {
        self.runner.run(self.owning_shard(id), LIMIT, future)
    }

    /// Stops every shard cleanly.
    pub fn shutdown(&self) -> Result<(), RunError> {
        for (shard, storage) in self.storages.iter().enumerate() {
            let storage = Rc::clone(storage);
            let stopped = self.runner.run(shard, LIMIT, async move { storage.shutdown().await })?;
            stopped.unwrap_or_else(|error| panic!("no clean stop: {error}"));
        }
        Ok(())
    }

    /// Reads all batches of the log, up to the first read error.
    pub fn read_all(&self, id: PartitionId) -> Result<Result<Vec<Vec<u8>>, String>, RunError> {
        let Some(log) = self.log(id) else { return Ok(Err("there is no such partition".into())) };
        tracing::debug!(
            "reading {} from {} to {}",
            log.name(),
            log.log_start().get(),
            log.high_watermark().get()
        );
        self.run(id, async move {
            let mut batches = Vec::new();
            let mut offset = log.log_start().get();
            while offset < log.high_watermark().get() {
                let request = ReadRequest { offset, max_bytes: 256 << 10, at_least_one: true, once: false };
                let slice = log.read(request).await.map_err(|error| error.to_string())?;
                assert!(slice.next_offset > offset, "a read at {offset} does not move on");
                batches.extend(split(&slice.bytes.concat()));
                offset = slice.next_offset;
            }
            Ok(batches)
        })
    }
}

/// Splits concatenated batches.
///
/// # Panics
/// If `bytes` does not consist of whole batches.
pub fn split(bytes: &[u8]) -> Vec<Vec<u8>> {
    let (mut batches, mut at) = (Vec::new(), 0);
    while at < bytes.len() {
        let (length, _) = batch::measure(&bytes[at..]);
        batches.push(bytes[at..at + length].to_vec());
        at += length;
    }
    batches
}
