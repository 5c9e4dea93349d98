//! One replica's log on a simulated machine. The test plays its leader, its followers and its clients.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::error::{AppendError, Rejection};
use thalweg_engine_core::log::{
    AppendOptions, Isolation, Log, LogOptions, Origin, ReadRequest, TransactionMarker,
};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::batch::{BatchBuilder, stamp};

use crate::batch::measure;
use crate::faults::{create, partition};
use crate::harness::{Server, engine_options, small_options, split};
use crate::replication::all_of;

pub const NOW_MS: i64 = 1_700_000_000_000;

/// A batch with one record. Producers have epoch 0 unless another is given.
#[derive(Clone, Copy, Debug)]
pub enum Batch {
    Plain,
    Timed(i64),
    Idempotent { id: i64, epoch: i16, sequence: i32 },
    Transactional { id: i64, sequence: i32 },
    Marker { id: i64, epoch: i16, coordinator_epoch: i32, commits: bool },
}

pub fn idempotent(id: i64, sequence: i32) -> Batch {
    Batch::Idempotent { id, epoch: 0, sequence }
}

pub fn transactional(id: i64, sequence: i32) -> Batch {
    Batch::Transactional { id, sequence }
}

pub fn marker(id: i64, commits: bool) -> Batch {
    Batch::Marker { id, epoch: 0, coordinator_epoch: 0, commits }
}

impl Batch {
    pub fn bytes(self) -> Vec<u8> {
        let builder = match self {
            Batch::Plain | Batch::Timed(_) => BatchBuilder::new(),
            Batch::Idempotent { id, epoch, sequence } => BatchBuilder::new().producer(id, epoch, sequence),
            Batch::Transactional { id, sequence } => {
                BatchBuilder::new().producer(id, 0, sequence).transactional()
            }
            Batch::Marker { id, epoch, coordinator_epoch, commits } => {
                return TransactionMarker { producer_id: id, epoch, coordinator_epoch, commits }
                    .batch(NOW_MS);
            }
        };
        let time_ms = if let Batch::Timed(time_ms) = self { time_ms } else { NOW_MS };
        builder.record(time_ms, None, Some(&[7; 100])).build()
    }

    /// The batch's bytes as a leader has stored them.
    pub fn at(self, offset: i64, leader_epoch: i32) -> Vec<u8> {
        let mut bytes = self.bytes();
        stamp(&mut bytes, offset, leader_epoch);
        bytes
    }
}

/// Options under which five batches fill a segment, and retention deletes nothing.
pub fn keeping() -> LogOptions {
    LogOptions { retention_ms: None, segment_bytes: 1_000, ..small_options() }
}

pub struct Replica {
    pub world: SimWorld,
    pub server: Server,
    pub log: Rc<Log>,
}

impl Replica {
    pub fn start(world: SimWorld, options: LogOptions) -> Replica {
        let server = Server::start(&world, &EngineOptions { in_cluster: true, ..engine_options(1) });
        let log = server.log(partition(1)).or_else(|| server.log(create(&server, 1))).unwrap();
        server.set_options(log.id(), options);
        Replica { world, server, log }
    }

    pub fn new(options: LogOptions) -> Replica {
        Replica::start(SimWorld::new(SimOptions::new(1)), options)
    }

    pub fn with(batches: &[Batch]) -> Replica {
        let replica = Replica::new(keeping());
        replica.copy(batches);
        replica
    }

    /// Restarts the replica after a power loss. All records are then read from segments.
    pub fn restart(self) -> Replica {
        let (world, options) = (self.world.power_loss(), LogOptions::clone(&self.log.options()));
        drop(self);
        Replica::start(world, options)
    }

    pub fn run<T: 'static>(&self, work: impl AsyncFnOnce(Rc<Log>) -> T + 'static) -> T {
        self.server.run(self.log.id(), work(Rc::clone(&self.log))).unwrap()
    }

    pub fn wait(&self, seconds: u64) {
        self.server.runner.run_for(Duration::from_secs(seconds)).unwrap();
    }

    /// Appends a fetch response. Returns the log end offset.
    pub fn try_copy(&self, response: Vec<u8>) -> Result<i64, AppendError> {
        self.run(async |log| log.append_as_follower(response.into()).await.map(Offset::get))
    }

    /// Appends batches as a follower of a leader with epoch 1.
    pub fn copy(&self, batches: &[Batch]) {
        let stamped =
            batches.iter().zip(self.log.end().get()..).flat_map(|(batch, offset)| batch.at(offset, 1));
        self.try_copy(stamped.collect()).unwrap();
    }

    /// Raises the high watermark to the log end offset.
    pub fn commit(&self) {
        self.log.advance_high_watermark(self.log.end());
    }

    pub fn truncate(&self, end: i64) {
        assert_eq!(
            self.run(async move |log| log.truncate_to(Offset::new(end)).await.map(Offset::get)).unwrap(),
            end
        );
    }

    pub fn delete_records(&self, before: i64) {
        assert_eq!(
            self.run(async move |log| log.delete_records(Offset::new(before)).await.map(Offset::get))
                .unwrap(),
            before
        );
    }

    /// Appends a producer's batch as the next leader, and returns its offset.
    pub fn produce(&self, batch: Batch) -> Result<i64, Rejection> {
        self.log.begin_epoch(2, true);
        let origin = match batch {
            Batch::Marker { .. } => Origin::Transaction,
            _ => Origin::Producer(None),
        };
        match self
            .run(async move |log| {
                log.append_with(origin, batch.bytes().into(), &AppendOptions::DEFAULT).await
            })
            .map_err(|failure| failure.error)
        {
            Ok(appended) => Ok(appended.base_offset),
            Err(AppendError::Rejected(rejection)) => Err(rejection),
            Err(error) => panic!("{error}"),
        }
    }

    pub fn stored(&self) -> Vec<Vec<u8>> {
        self.run(async |log| all_of(&log).await)
    }

    /// The last offset of each batch that one read returns.
    pub fn read(&self, request: ReadRequest, isolation: Isolation) -> Vec<i64> {
        let slice = self.run(async move |log| log.read_isolated(request, isolation).await).unwrap();
        split(&slice.bytes.concat()).iter().map(|batch| measure(batch).1).collect()
    }

    /// The base offsets of the files with this extension, once background work has caught up.
    pub fn files(&self, extension: &str) -> Vec<i64> {
        self.wait(8);
        let entries = self.server.runner.io(0).driver().list_dir(&self.log.directory()).unwrap();
        let names = entries.iter().filter_map(|entry| entry.name.strip_suffix(extension));
        let mut bases: Vec<i64> = names.map(|name| name.parse().unwrap()).collect();
        bases.sort_unstable();
        bases
    }
}

/// A read of the one batch with `offset`.
pub fn one_batch(offset: i64) -> ReadRequest {
    ReadRequest { offset, max_bytes: 1, at_least_one: true, once: true }
}
