//! Applies random operations to one log and to a plain list of batches, and checks that all results match.

use bytes::Bytes;
use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::ReadRequest;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Prng, SimOptions, SimWorld};
use thalweg_protocol::batch::{BatchView, Records};
use uuid::Uuid;

use crate::batch::{self, BatchId, unstamped};
use crate::harness::{Server, engine_options, small_options, split};
use crate::seeds;

const OPERATIONS: usize = 250;
const ID: PartitionId = PartitionId { topic: Uuid::from_u128(5), index: 0 };

struct Stored {
    base_offset: i64,
    last_offset: i64,
    bytes: Bytes,
}

struct Model {
    world: SimWorld,
    server: Server,
    prng: Prng,
    batches: Vec<Stored>,
    log_start: i64,
    end: i64,
    next_id: BatchId,
}

impl Model {
    fn new(seed: u64) -> Model {
        let world = SimWorld::new(SimOptions::varied(seed));
        let server = Server::start(&world, &engine_options(1));
        let storage = server.storage_of(ID).clone();
        let name = TopicPartition { topic: "model".into(), partition: 0 };
        let create = async move { storage.create(&name, ID, small_options().into()).await.map(drop) };
        server.run(ID, create).unwrap().unwrap();
        Model { world, server, prng: Prng::new(seed), batches: Vec::new(), log_start: 0, end: 0, next_id: 0 }
    }

    fn step(&mut self) {
        match self.prng.below(100) {
            0..45 => self.append(),
            45..80 => self.read(),
            80..88 => self.look_up_time(),
            88..92 => self.end_of_epoch(),
            92..95 => self.checkpoint(),
            95..98 => self.delete(),
            _ => self.restart(),
        }
        let log = self.server.log(ID).unwrap();
        assert_eq!(
            (log.log_start().get(), log.high_watermark().get(), log.end().get()),
            (self.log_start, self.end, self.end)
        );
    }

    fn append(&mut self) {
        let id = self.next_id;
        self.next_id += 1;
        let records = self.prng.between(1, 5) as usize;
        // Timestamps are out of order: a lower offset may have a later timestamp.
        let time_ms = 1_700_000_000_000 + id as i64 * 10 + self.prng.below(200) as i64;
        let bytes = batch::build(id, records, batch::value_bytes(&mut self.prng).min(20_000), time_ms, None);
        let log = self.server.log(ID).unwrap();
        let sent = bytes.clone();
        let appended = self.server.run(ID, async move { log.append(sent).await }).unwrap().unwrap();
        assert_eq!(appended.base_offset, self.end);
        assert_eq!(appended.last_offset, self.end + records as i64 - 1);
        self.end = appended.last_offset + 1;
        self.batches.push(Stored {
            base_offset: appended.base_offset,
            last_offset: appended.last_offset,
            bytes,
        });
    }

    fn read(&mut self) {
        let offset = self.prng.below(self.end as u64 + 3) as i64;
        let max_bytes = self.prng.pick(&[0, 100, 5_000, 100_000]);
        let request = ReadRequest { offset, max_bytes, at_least_one: true, once: self.prng.below(2) == 0 };
        let log = self.server.log(ID).unwrap();
        let read = self.server.run(ID, async move { log.read(request).await }).unwrap();
        if offset < self.log_start || offset > self.end {
            assert!(matches!(read, Err(ReadError::OutOfRange { .. })), "{read:?}");
            return;
        }
        let slice = read.unwrap();
        let found = split(&slice.bytes.concat());
        let expected = self.batches.iter().filter(|stored| stored.last_offset >= offset);
        assert!(
            found.len() == 1 || slice.total_bytes <= max_bytes,
            "{} of {max_bytes} bytes",
            slice.total_bytes
        );
        assert_eq!(found.is_empty(), offset == self.end);
        let mut next_offset = offset;
        for (found, stored) in found.iter().zip(expected) {
            assert_eq!(BatchView::parse(found).unwrap().base_offset(), stored.base_offset);
            assert!(unstamped(found) == unstamped(&stored.bytes), "{} was changed", stored.base_offset);
            next_offset = stored.last_offset + 1;
        }
        assert_eq!(slice.next_offset, next_offset);
    }

    /// The first record at or above the log start with at least this time.
    fn first_at(&self, timestamp_ms: i64) -> Option<(i64, i64)> {
        let batches = self.batches.iter().filter(|stored| stored.last_offset >= self.log_start);
        let mut records = batches.flat_map(|stored| {
            let view = BatchView::parse(&stored.bytes).unwrap();
            let record = |record: thalweg_protocol::batch::Record<'_>| {
                let offset = stored.base_offset + i64::from(record.offset_delta);
                (offset, view.base_timestamp() + record.timestamp_delta)
            };
            Records::new(view.body(), view.count()).map(|it| record(it.unwrap())).collect::<Vec<_>>()
        });
        records.find(|(offset, time_ms)| *offset >= self.log_start && *time_ms >= timestamp_ms)
    }

    /// Checks a timestamp lookup, also after restarts. A segment that is reopened in its middle and then
    /// rolled must keep the maximum timestamp of its earlier part (seed 5 covers this).
    fn look_up_time(&mut self) {
        let timestamp_ms = 1_700_000_000_000 + self.prng.below(self.next_id * 10 + 300) as i64;
        let log = self.server.log(ID).unwrap();
        let found = self.server.run(ID, async move { log.offset_for_timestamp(timestamp_ms).await }).unwrap();
        let found = found.unwrap().map(|found| (found.offset, found.timestamp_ms));
        assert_eq!(
            found,
            self.first_at(timestamp_ms),
            "at {timestamp_ms}, log {}..{}",
            self.log_start,
            self.end
        );
    }

    /// A clean shutdown keeps the leader epoch, so the whole log has the same epoch.
    fn end_of_epoch(&mut self) {
        let log = self.server.log(ID).unwrap();
        let epoch = log.leader_epoch();
        assert_eq!(log.epoch_end(epoch).end_offset, self.end);
        assert_eq!(log.epoch_end(epoch + 1).end_offset, -1);
    }

    fn checkpoint(&mut self) {
        let storage = self.server.storage_of(ID).clone();
        let volume = storage.volumes()[0].clone();
        self.server.run(ID, async move { storage.checkpoint(&volume, false).await }).unwrap().unwrap();
    }

    fn delete(&mut self) {
        let before = self.prng.between(self.log_start as u64, self.end as u64) as i64;
        let before = if self.prng.chance(0.7) { (self.log_start + before) / 2 } else { before };
        let log = self.server.log(ID).unwrap();
        let start = self
            .server
            .run(ID, async move { log.delete_records(Offset::new(before)).await.map(Offset::get) })
            .unwrap()
            .unwrap();
        assert_eq!(start, before);
        self.log_start = before;
        self.checkpoint();
    }

    fn restart(&mut self) {
        self.server.shutdown().unwrap();
        self.server = Server::start(&self.world.process_kill(), &engine_options(1));
        self.world = self.server.runner.world().clone();
        assert!(self.server.report.clean, "{:?}", self.server.report);
    }
}

#[test]
fn a_log_behaves_like_a_list_of_batches() {
    seeds::run("model::a_log_behaves_like_a_list_of_batches", 1_000, |seed| {
        let mut model = Model::new(seed);
        (0..OPERATIONS).for_each(|_| model.step());
    });
}

/// In this seed, a small fetch copies ahead while a trusted batch ends in a page that the next chunk has yet to write.
#[test]
fn a_copy_for_small_fetches_ends_with_the_written_bytes() {
    let mut model = Model::new(1_187_200_619);
    (0..OPERATIONS).for_each(|_| model.step());
}
