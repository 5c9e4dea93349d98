//! A broker with a few topics on a simulated machine, and what its clients do.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::handover::Handover;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::{
    AppendOptions, Durability, Log, LogOptions, Origin, ReadRequest, TransactionMarker,
};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::runtime::{EngineOptions, write_clean_stop};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Prng, SimOptions, SimRunner, SimWorld};
use thalweg_protocol::batch::BatchBuilder;
use uuid::Uuid;

use super::files::{Batch, exists, valid_prefix};
use crate::batch;
use crate::harness::{LIMIT, Server, StartFailure, engine_options, small_options};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Clean,
    Kill,
    PowerLoss,
}

#[derive(Clone)]
pub struct Topic {
    pub id: PartitionId,
    pub name: TopicPartition,
    pub durability: Durability,
    /// A client has requested the deletion of records below this offset.
    pub deleted_below: i64,
}

/// What a consumer can read from a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Served {
    pub batches: BTreeSet<Batch>,
    /// Offsets at which a read fails.
    pub failures: BTreeSet<i64>,
    /// The producer id, first offset and last offset of each aborted transaction.
    pub aborted: Vec<(i64, i64, i64)>,
    pub end: i64,
}

/// The readable records of each partition. Offline partitions are absent.
pub type Contents = BTreeMap<PartitionId, Served>;

#[derive(Clone)]
pub struct Machine {
    pub world: SimWorld,
    pub options: EngineOptions,
    pub handover: Handover,
    /// Whether segments are large enough to be deleted in steps.
    pub is_large: bool,
    pub topics: Vec<Topic>,
}

impl Machine {
    pub fn new(seed: u64, prng: &mut Prng) -> Machine {
        let dirs = (0..prng.pick(&[1, 1, 2])).map(|number| format!("/data{number}").into()).collect();
        let direct_bytes_min = prng.pick(&[1_500, u64::MAX, u64::MAX]);
        let options = EngineOptions { dirs, direct_bytes_min, ..engine_options(prng.pick(&[1, 1, 2])) };
        let handover = prng.pick(&[Handover::Plain, Handover::Plain, Handover::KRaft]);
        let topics =
            (0..prng.between(1, 3)).map(|number| new_topic(format!("topic{number}"), prng)).collect();
        Machine { world: SimWorld::new(SimOptions::new(seed)), options, handover, is_large: false, topics }
    }

    /// Another machine with the same files.
    pub fn fork(&self, prng: &mut Prng) -> Machine {
        Machine { world: self.world.fork(prng.bits()), ..self.clone() }
    }

    pub fn directory_of(&self, name: &str) -> Option<PathBuf> {
        self.options.dirs.iter().map(|dir| dir.join(name)).find(|path| exists(&self.world, path))
    }

    /// Starts like a standalone broker: if all log directories are online, it creates the missing logs.
    /// Returns `None` if the start is refused.
    pub fn start(&self) -> Option<Server> {
        let server = match Server::try_start_with(&self.world, &self.options, self.handover) {
            Ok(server) => server,
            Err(StartFailure::Refused(error)) => {
                tracing::debug!("the start is refused: {error}");
                return None;
            }
            Err(StartFailure::Run(error)) => panic!("the start does not end: {error:?}"),
        };
        let is_complete = server.report.failed_dirs.is_empty();
        for topic in self.topics.iter().filter(|topic| is_complete || server.log(topic.id).is_some()) {
            self.create(&server, topic);
        }
        Some(server)
    }

    /// Creates a topic's log. A failure is ignored here, and shows later as a missing partition.
    fn create(&self, server: &Server, topic: &Topic) {
        let (storage, Topic { id, name, durability, .. }) =
            (Rc::clone(server.storage_of(topic.id)), topic.clone());
        let options = Arc::new(LogOptions {
            durability,
            segment_bytes: if self.is_large { 2_500 << 10 } else { 24 << 10 },
            retention_ms: None,
            ..small_options()
        });
        if let Err(error) = server.run(id, async move { storage.create(&name, id, options).await }).unwrap() {
            tracing::debug!("{} is not created: {error}", topic.name);
        }
    }

    pub fn stop(&mut self, server: Server, stop: Stop) {
        let mut stopped = None;
        if stop == Stop::Clean {
            server.shutdown().unwrap();
            stopped = server
                .storages
                .iter()
                .map(|storage| storage.clean_shutdown_state())
                .collect::<Option<Vec<_>>>();
        }
        drop(server);
        if let Some(shards) = stopped {
            self.run(async move |io| write_clean_stop(&io, &shards).await.unwrap());
        }
        self.world =
            if stop == Stop::PowerLoss { self.world.power_loss() } else { self.world.process_kill() };
    }

    /// Runs an offline tool on the machine's files.
    pub fn run<T: 'static>(&self, tool: impl AsyncFnOnce(Io) -> T + 'static) -> T {
        let runner = SimRunner::new(&self.world, 1);
        let io = runner.io(0).clone();
        let outcome = runner.run(0, LIMIT, async move { tool(io).await }).unwrap();
        runner.io(0).shutdown();
        outcome
    }

    pub fn contents(&self, server: &Server) -> Contents {
        let online = self
            .topics
            .iter()
            .filter_map(|topic| server.log(topic.id))
            .filter(|log| log.corruption().is_none());
        online.map(|log| (log.id(), server.run(log.id(), consume(log)).unwrap())).collect()
    }

    /// Performs one random client operation.
    pub fn step(&mut self, server: &Server, prng: &mut Prng) {
        let at = prng.below(self.topics.len() as u64) as usize;
        let id = self.topics[at].id;
        let Some(log) = server.log(id).filter(|log| log.corruption().is_none()) else { return };
        let storage = Rc::clone(server.storage_of(id));
        let pause = |ms| server.runner.run_for(Duration::from_millis(ms)).unwrap();
        match prng.below(20) {
            0 | 1 => pause(prng.pick(&[30, 5_200, 10_500])),
            2 | 3 => {
                let before =
                    prng.between(log.log_start().get() as u64, log.high_watermark().get() as u64) as i64;
                self.topics[at].deleted_below = self.topics[at].deleted_below.max(before);
                let delete = async move {
                    log.delete_records(Offset::new(before)).await.unwrap();
                    storage.checkpoint(&log.volume(), false).await.unwrap();
                };
                server.run(id, delete).unwrap();
                pause(300);
            }
            4 if prng.chance(0.4) => {
                server.run(id, async move { storage.remove(id).await }).unwrap().unwrap();
                self.topics[at] = new_topic(self.topics[at].name.topic.clone(), prng);
                self.create(server, &self.topics[at]);
            }
            5 => {
                let dir = self.options.dirs[prng.below(self.options.dirs.len() as u64) as usize].clone();
                let _ = server.run(id, async move { storage.relocate(id, &dir).await }).unwrap();
                server.runner.run_until(LIMIT, || log.relocation().is_none()).unwrap();
                pause(100);
            }
            6 | 7 => server.run(id, transaction(log, prng.fork())).unwrap(),
            8..14 if self.is_large => {
                let batch = |_| {
                    batch::build(prng.bits() >> 32, 1, 330_000, server.runner.io(0).wall_clock_ms(), None)
                };
                for batch in (0..5).map(batch) {
                    crate::faults::append(server, id, batch).unwrap();
                }
            }
            _ => {
                for _ in 0..prng.between(1, 4) {
                    append(server, id, prng);
                }
            }
        }
    }
}

fn new_topic(topic: String, prng: &mut Prng) -> Topic {
    let id = PartitionId { topic: Uuid::from_u64_pair(prng.bits(), prng.bits()), index: 0 };
    let durability = prng.pick(&[
        Durability::Disk,
        Durability::Disk,
        Durability::Disk,
        Durability::Os,
        Durability::Memory,
    ]);
    Topic { id, name: TopicPartition { topic, partition: 0 }, durability, deleted_below: 0 }
}

/// Returns the batch's offset.
pub fn append(server: &Server, id: PartitionId, prng: &mut Prng) -> i64 {
    let (records, bytes) = (prng.between(1, 3) as usize, prng.pick(&[20, 300, 4_000, 9_000]));
    let batch = batch::build(prng.bits() >> 32, records, bytes, server.runner.io(0).wall_clock_ms(), None);
    crate::faults::append(server, id, batch).unwrap().base_offset
}

async fn transaction(log: Rc<Log>, mut prng: Prng) {
    let producer_id = (prng.bits() >> 20) as i64;
    let batch = BatchBuilder::new().producer(producer_id, 0, 0).transactional();
    let batch = batch.record(1_700_000_000_000, None, Some(&prng.bits().to_le_bytes())).build();
    let origin = Origin::Producer(log.verification_guard(producer_id));
    log.append_with(origin, batch.into(), &AppendOptions::DEFAULT).await.unwrap();
    let marker = TransactionMarker { producer_id, epoch: 0, coordinator_epoch: 0, commits: prng.chance(0.3) };
    log.end_transaction(marker, false).await.unwrap();
}

/// Reads the whole log. After an error, the consumer continues at the next offset.
async fn consume(log: Rc<Log>) -> Served {
    let (mut offset, end) = (log.log_start().get(), log.high_watermark().get());
    let aborted =
        log.aborted_in(Offset::range(offset..end)).into_iter().filter(|it| it.last_offset >= offset);
    let aborted = Vec::from_iter(aborted.map(|it| (it.producer_id, it.first_offset, it.last_offset)));
    let mut served = Served { end, aborted, ..Served::default() };
    while offset < end {
        match log.read(ReadRequest { offset, max_bytes: 64 << 10, at_least_one: true, once: false }).await {
            Ok(slice) => {
                served.batches.extend(valid_prefix(&slice.bytes.concat()).0);
                offset = slice.next_offset.max(offset + 1);
            }
            Err(_) => {
                served.failures.insert(offset);
                offset += 1;
            }
        }
    }
    // An entry for a transaction whose segments were removed hides nothing, and cannot be rebuilt.
    let has_batch = |first, last| served.batches.iter().any(|batch| (first..=last).contains(&batch.offset));
    served.aborted.retain(|(_, first, last)| has_batch(*first, *last));
    served
}
