//! Logs with two starts. The test plays the service that uploads their segments.

mod crashes;
mod export;
mod files;
mod restart;
mod retention;

use thalweg_engine_core::format::{epoch_checkpoint, snapshot};
use thalweg_engine_core::handover::Handover;
use thalweg_engine_core::log::{LogOptions, SegmentIndexes, Tiering};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{SimOptions, SimWorld};

use crate::faults::{create, partition};
use crate::harness::{Server, engine_options};
use crate::replica::{Batch, Replica, idempotent, marker, transactional};

const DIRECTORY: &str = "/data/topic1-0";

/// Only the active segment stays on disk.
const SMALLEST: Tiering = Tiering { local_retention_ms: None, local_retention_bytes: Some(1) };

/// Every segment stays on disk.
const UNLIMITED: Tiering = Tiering { local_retention_ms: None, local_retention_bytes: None };

/// Options under which five batches fill a segment, also if one is a marker, and retention deletes nothing.
fn keeping() -> LogOptions {
    LogOptions { segment_bytes: 900, ..crate::replica::keeping() }
}

fn in_cluster() -> EngineOptions {
    EngineOptions { in_cluster: true, ..engine_options(1) }
}

/// Starts a follower on a broker with tiered storage. Its log is not told about its tiering yet.
fn start_with(world: SimWorld, engine: &EngineOptions, options: LogOptions) -> Replica {
    let server = Server::try_start_as(&world, engine, Handover::Plain, true).unwrap();
    assert_eq!(server.report.offline_partitions, []);
    let log = server.log(partition(1)).or_else(|| server.log(create(&server, 1))).unwrap();
    server.set_options(log.id(), options);
    if engine.in_cluster {
        log.begin_epoch(9, false);
    }
    Replica { world, server, log }
}

fn start(world: SimWorld) -> Replica {
    start_with(world, &in_cluster(), keeping())
}

fn fresh() -> Replica {
    start(SimWorld::new(SimOptions::new(1)))
}

fn after_power_loss(replica: Replica) -> Replica {
    let world = replica.world.power_loss();
    drop(replica);
    start(world)
}

fn after_clean_stop(replica: Replica) -> SimWorld {
    crate::verify::stop(replica.server);
    replica.world.process_kill()
}

/// Offsets 0 to 16, in the segments 0, 5, 10 and 15.
///
/// Producer 1 writes only in the first segment, and producer 2 in each. Producer 3 has a transaction from
/// offset 3 that aborts at 12, and producer 4 one from offset 7 that commits at 16.
fn history() -> [Batch; 17] {
    let mut batches = [Batch::Plain; 17];
    batches[1] = idempotent(1, 0);
    for (sequence, offset) in (0..).zip([2, 6, 11, 15]) {
        batches[offset] = idempotent(2, sequence);
    }
    (batches[3], batches[12]) = (transactional(3, 0), marker(3, false));
    (batches[7], batches[16]) = (transactional(4, 0), marker(4, true));
    batches
}

/// The leader epochs of [`history`], and their first offsets.
const EPOCHS: [(i32, i64); 3] = [(1, 0), (3, 4), (4, 12)];

fn stored_history() -> Vec<Vec<u8>> {
    let epoch_of = |offset| EPOCHS.iter().rfind(|(_, start)| *start <= offset).unwrap().0;
    history().iter().zip(0..).map(|(batch, offset)| batch.at(offset, epoch_of(offset))).collect()
}

impl Replica {
    /// Appends [`history`] in one go, so that every segment is closed only after the last batch.
    fn copy_history(&self) {
        self.try_copy(stored_history().concat()).unwrap();
        self.commit();
    }

    /// Lets local retention delete all closed segments below `end`.
    fn upload_to(&self, end: i64) {
        self.log.set_tiering(Some(SMALLEST));
        self.log.set_uploaded_end(Offset::new(end));
        self.wait(8);
    }

    fn starts(&self) -> (i64, i64) {
        (self.log.log_start().get(), self.log.local_start().get())
    }

    fn epochs(&self) -> Vec<(i32, i64)> {
        self.log.epoch_history().starts().iter().map(|start| (start.epoch, start.start_offset)).collect()
    }

    /// The first offset and the marker's offset of the aborted transactions that have a record at `offset`.
    fn aborted_at(&self, offset: i64) -> Vec<(i64, i64)> {
        self.log
            .aborted_in(Offset::range(offset..offset + 1))
            .iter()
            .map(|it| (it.first_offset, it.last_offset))
            .collect()
    }

    /// A segment's bytes and indexes.
    fn export(&self, base_offset: i64) -> (Vec<u8>, SegmentIndexes) {
        self.wait(1);
        self.run(async move |log| {
            log.local_segments().await.unwrap();
            let (mut export, mut bytes) =
                (log.export_segment(Offset::new(base_offset)).await.unwrap(), Vec::new());
            while let parts @ [_, ..] = &export.read(400).await.unwrap()[..] {
                bytes.extend(parts.concat());
            }
            assert_eq!(bytes.len() as u64, export.segment.bytes);
            (bytes, export.indexes)
        })
    }
}

/// A replica with [`history`], whose segments below `local_start` are only in remote storage.
fn tiered(local_start: i64) -> Replica {
    let replica = fresh();
    replica.log.set_tiering(Some(UNLIMITED));
    replica.copy_history();
    replica.upload_to(local_start);
    assert_eq!(replica.starts(), (0, local_start));
    replica
}

/// The id, last sequence, last offset and open transaction of each producer in a snapshot.
fn producers_in(bytes: &[u8]) -> Vec<(i64, i32, i64, i64)> {
    let entries = snapshot::decode(bytes).unwrap().into_iter();
    entries
        .map(|it| (it.producer_id, it.last_sequence, it.last_offset, it.current_txn_first_offset))
        .collect()
}

/// The producers of [`history`] at the end of a segment.
fn producers_at(end: i64) -> Vec<(i64, i32, i64, i64)> {
    match end {
        5 => vec![(1, 0, 1, -1), (2, 0, 2, -1), (3, 0, 3, 3)],
        10 => vec![(1, 0, 1, -1), (2, 1, 6, -1), (3, 0, 3, 3), (4, 0, 7, 7)],
        15 => vec![(1, 0, 1, -1), (2, 2, 11, -1), (3, 0, 3, -1), (4, 0, 7, 7)],
        _ => panic!("no segment ends at {end}"),
    }
}

fn epoch_file(epochs: &[(i32, i64)]) -> Vec<u8> {
    let start = |&(epoch, start_offset): &(i32, i64)| epoch_checkpoint::EpochStart { epoch, start_offset };
    epoch_checkpoint::encode(&epochs.iter().map(start).collect::<Vec<_>>())
}

/// The snapshot of [`history`] at the end of a segment, as Kafka would write it.
fn snapshot_at(end: i64) -> Vec<u8> {
    let entry =
        |(producer_id, last_sequence, last_offset, current_txn_first_offset)| snapshot::ProducerEntry {
            producer_id,
            producer_epoch: 0,
            last_sequence,
            last_offset,
            offset_delta: 0,
            timestamp: crate::replica::NOW_MS,
            coordinator_epoch: -1,
            current_txn_first_offset,
        };
    snapshot::encode(&producers_at(end).into_iter().map(entry).collect::<Vec<_>>())
}

fn file(base_offset: i64, extension: &str) -> String {
    format!("{DIRECTORY}/{base_offset:020}.{extension}")
}
