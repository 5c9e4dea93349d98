//! The metadata log and its latest snapshot, encoded as Kafka stores them.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{BrokerId, LeaderChangeMessage, SnapshotFooterRecord, SnapshotHeaderRecord};
use kafka_protocol::protocol::Encodable;
use thalweg_messages::metadata::Record;
use thalweg_protocol::batch::BatchBuilder;

use crate::state::State;

/// Types of control records.
const LEADER_CHANGE: u8 = 2;
const SNAPSHOT_HEADER: u8 = 3;
const SNAPSHOT_FOOTER: u8 = 4;

/// Small, so that every snapshot has several batches.
const SNAPSHOT_BATCH_RECORDS: usize = 8;

/// An offset, and the epoch of the record before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub offset: i64,
    pub epoch: i32,
}

#[derive(Clone)]
struct Batch {
    end: Position,
    records: Vec<Record>,
    bytes: Bytes,
}

/// The result of reading the log for a fetch.
pub(crate) enum Found {
    Records(Bytes),
    Diverging(Position),
    Snapshot(Position),
}

/// The metadata log and its latest snapshot.
#[derive(Clone, Default)]
pub(crate) struct Log {
    start: Position,
    batches: Vec<Batch>,
    /// How many of the batches are committed.
    committed: usize,
    snapshot: Option<(Position, Bytes)>,
    pub bytes_since_snapshot: usize,
    /// The offset of each broker's last committed registration.
    pub registrations: BTreeMap<i32, i64>,
}

impl Log {
    pub fn start(&self) -> i64 {
        self.start.offset
    }

    pub fn end(&self) -> i64 {
        self.after(self.batches.len()).offset
    }

    pub fn high_watermark(&self) -> i64 {
        self.after(self.committed).offset
    }

    pub fn uncommitted_batches(&self) -> usize {
        self.batches.len() - self.committed
    }

    fn after(&self, batches: usize) -> Position {
        self.batches[..batches].last().map_or(self.start, |batch| batch.end)
    }

    pub fn append(&mut self, epoch: i32, records: Vec<Record>) {
        let first = Position { offset: self.end(), epoch };
        let end = Position { offset: first.offset + records.len() as i64, epoch };
        self.batches.push(Batch { end, bytes: encode(first, &records).into(), records });
    }

    pub fn append_leader_change(&mut self, epoch: i32, leader: i32) {
        let (first, message) = (Position { offset: self.end(), epoch }, LeaderChangeMessage::default());
        let bytes = encode_control(first, LEADER_CHANGE, &message.with_leader_id(BrokerId(leader))).into();
        self.batches.push(Batch {
            end: Position { offset: first.offset + 1, epoch },
            records: Vec::new(),
            bytes,
        });
    }

    /// Commits one more batch, and replays it onto `state`.
    pub fn commit(&mut self, state: &mut State) {
        let batch = &self.batches[self.committed];
        for (offset, record) in (self.high_watermark()..).zip(&batch.records) {
            state.replay(record);
            if let Record::RegisterBroker(broker) = record {
                self.registrations.insert(broker.broker_id, offset);
            }
        }
        self.bytes_since_snapshot += batch.bytes.len();
        self.committed += 1;
    }

    /// Drops all but the first `kept` uncommitted batches.
    pub fn truncate(&mut self, kept: usize) {
        self.batches.truncate(self.committed.saturating_add(kept));
    }

    /// Takes a snapshot of `state`, which must be the result of all committed records.
    pub fn take_snapshot(&mut self, state: &State) {
        let id = self.after(self.committed);
        let at = |offset: usize| Position { offset: offset as i64, epoch: id.epoch };
        let (records, mut bytes) =
            (state.records(), encode_control(at(0), SNAPSHOT_HEADER, &SnapshotHeaderRecord::default()));
        for (number, chunk) in records.chunks(SNAPSHOT_BATCH_RECORDS).enumerate() {
            bytes.extend(encode(at(1 + number * SNAPSHOT_BATCH_RECORDS), chunk));
        }
        bytes.extend(encode_control(
            at(1 + records.len()),
            SNAPSHOT_FOOTER,
            &SnapshotFooterRecord::default(),
        ));
        self.snapshot = Some((id, bytes.into()));
        self.bytes_since_snapshot = 0;
    }

    /// Deletes the batches that the snapshot covers.
    pub fn delete_before_snapshot(&mut self) {
        let Some((id, _)) = self.snapshot else { return };
        let covered = self.batches.partition_point(|batch| batch.end.offset <= id.offset);
        self.batches.drain(..covered);
        (self.start, self.committed) = (id, self.committed - covered);
    }

    pub fn snapshot(&self, id: Position) -> Option<&Bytes> {
        self.snapshot.as_ref().filter(|(latest, _)| *latest == id).map(|(_, bytes)| bytes)
    }

    /// Reads batches for a fetch. The first is complete, and the last may be truncated. They may extend
    /// beyond the high watermark.
    pub fn read(&self, from: Position, bytes_max: usize) -> Found {
        let is_gone = from.offset < self.start.offset
            || from.epoch < self.start.epoch
            || from.offset == self.start.offset && from.epoch != self.start.epoch;
        if let Some((id, _)) = self.snapshot.as_ref().filter(|_| from.offset == 0 || is_gone) {
            return Found::Snapshot(*id);
        }
        let epoch_end = self.after(self.batches.partition_point(|batch| batch.end.epoch <= from.epoch));
        if from.offset > 0 && (epoch_end.epoch != from.epoch || epoch_end.offset < from.offset) {
            return Found::Diverging(epoch_end);
        }
        let batches = &self.batches[self.batches.partition_point(|batch| batch.end.offset <= from.offset)..];
        let length = batches.first().map_or(0, |first| first.bytes.len().max(bytes_max));
        let mut bytes = BytesMut::new();
        for batch in batches {
            bytes.extend_from_slice(&batch.bytes[..batch.bytes.len().min(length - bytes.len())]);
        }
        Found::Records(bytes.freeze())
    }
}

fn encode(first: Position, records: &[Record]) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(first.offset).leader_epoch(first.epoch);
    for record in records {
        let mut value = Vec::new();
        record.write_in(version(record), &mut value).expect("a record can be encoded");
        batch.push(0, None, Some(&value), &[]);
    }
    batch.build()
}

/// The version to write: the newest, except that a registration change uses the oldest that can express it.
fn version(record: &Record) -> i16 {
    match record {
        Record::BrokerRegistrationChange(change) if change.fenced != 0 => 0,
        Record::BrokerRegistrationChange(change) if change.in_controlled_shutdown != 0 => 1,
        Record::BrokerRegistrationChange(_) => 2,
        other => other.record_type().last_version,
    }
}

fn encode_control(at: Position, kind: u8, message: &impl Encodable) -> Vec<u8> {
    let mut value = BytesMut::new();
    message.encode(&mut value, 0).expect("a control record can be encoded");
    let batch = BatchBuilder::new().base_offset(at.offset).leader_epoch(at.epoch).control();
    batch.record(0, Some(&[0, 0, 0, kind]), Some(&value)).build()
}
