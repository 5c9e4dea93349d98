//! The records of `__share_group_state`, in Kafka's format.

use thalweg_messages::record::{
    Record, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue, share_snapshot_value,
    share_update_value,
};

use super::batch::{StateBatch, convert};
use super::key::ShareKey;
use crate::runtime::RecordSet;

/// The whole state of a share partition.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub snapshot_epoch: i32,
    pub state_epoch: i32,
    pub leader_epoch: i32,
    pub start_offset: i64,
    pub delivery_complete_count: i32,
    /// When a request last caused a snapshot.
    pub created_ms: i64,
    /// When this snapshot was written. Differs from `created_ms` if it was rewritten because the share
    /// partition was idle.
    pub written_ms: i64,
    pub batches: Vec<StateBatch>,
}

/// Changes since the previous record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Update {
    pub snapshot_epoch: i32,
    pub leader_epoch: i32,
    pub start_offset: i64,
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
}

/// The value of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StateRecord {
    Snapshot(Snapshot),
    Update(Update),
    Tombstone,
}

impl StateRecord {
    pub(super) fn encode(&self, key: &ShareKey) -> RecordSet {
        let mut records = RecordSet::default();
        let write_key = |out: &mut Vec<u8>| self.write_key(key, out);
        match self {
            StateRecord::Tombstone => records.push_tombstone(write_key),
            _ => records.push(write_key, |out| self.write_value(out)),
        }
        records
    }

    pub(super) fn write_key(&self, key: &ShareKey, out: &mut Vec<u8>) {
        let ShareKey { group: group_id, topic: topic_id, partition } = key.clone();
        match self {
            StateRecord::Update(_) => ShareUpdateKey { group_id, topic_id, partition }.write(out),
            _ => ShareSnapshotKey { group_id, topic_id, partition }.write(out),
        }
    }

    /// Appends the record's value to `out`. Writes nothing for a tombstone.
    pub(super) fn write_value(&self, out: &mut Vec<u8>) {
        match self {
            StateRecord::Snapshot(snapshot) => ShareSnapshotValue::from(snapshot).write(out),
            StateRecord::Update(update) => ShareUpdateValue::from(update).write(out),
            StateRecord::Tombstone => (),
        }
    }

    /// Decodes a record of the state topic.
    ///
    /// # Errors
    /// If the record is malformed or of an unknown type. It is not skipped, because pruning would then delete it.
    pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<(ShareKey, StateRecord), String> {
        let (group, topic, partition, record) = match key.first_chunk().copied().map(i16::from_be_bytes) {
            Some(ShareSnapshotKey::TYPE) => {
                let key: ShareSnapshotKey = read(key)?;
                let value = value.map(read::<ShareSnapshotValue>).transpose()?;
                let record =
                    value.map_or(StateRecord::Tombstone, |value| StateRecord::Snapshot(value.into()));
                (key.group_id, key.topic_id, key.partition, record)
            }
            Some(ShareUpdateKey::TYPE) => {
                let key: ShareUpdateKey = read(key)?;
                let value: ShareUpdateValue = read(value.ok_or("an update record has no value")?)?;
                (key.group_id, key.topic_id, key.partition, StateRecord::Update(value.into()))
            }
            Some(unknown) => return Err(format!("a record has the unknown type {unknown}")),
            None => return Err("a record has no type".to_owned()),
        };
        if !record.batches().iter().all(StateBatch::is_valid) {
            return Err("a record has an invalid range of offsets".to_owned());
        }
        Ok((ShareKey { group, topic, partition }, record))
    }

    fn batches(&self) -> &[StateBatch] {
        match self {
            StateRecord::Snapshot(snapshot) => &snapshot.batches,
            StateRecord::Update(update) => &update.batches,
            StateRecord::Tombstone => &[],
        }
    }
}

fn read<R: Record>(bytes: &[u8]) -> Result<R, String> {
    R::read(bytes).map_err(|error| error.to_string())
}

impl From<&Snapshot> for ShareSnapshotValue {
    fn from(snapshot: &Snapshot) -> ShareSnapshotValue {
        ShareSnapshotValue {
            snapshot_epoch: snapshot.snapshot_epoch,
            state_epoch: snapshot.state_epoch,
            leader_epoch: snapshot.leader_epoch,
            start_offset: snapshot.start_offset,
            delivery_complete_count: snapshot.delivery_complete_count,
            create_timestamp: snapshot.created_ms,
            write_timestamp: snapshot.written_ms,
            state_batches: convert!(snapshot.batches => share_snapshot_value::StateBatch),
        }
    }
}

impl From<ShareSnapshotValue> for Snapshot {
    fn from(value: ShareSnapshotValue) -> Snapshot {
        Snapshot {
            snapshot_epoch: value.snapshot_epoch,
            state_epoch: value.state_epoch,
            leader_epoch: value.leader_epoch,
            start_offset: value.start_offset,
            delivery_complete_count: value.delivery_complete_count,
            created_ms: value.create_timestamp,
            written_ms: value.write_timestamp,
            batches: convert!(value.state_batches => StateBatch),
        }
    }
}

impl From<&Update> for ShareUpdateValue {
    fn from(update: &Update) -> ShareUpdateValue {
        ShareUpdateValue {
            snapshot_epoch: update.snapshot_epoch,
            leader_epoch: update.leader_epoch,
            start_offset: update.start_offset,
            delivery_complete_count: update.delivery_complete_count,
            state_batches: convert!(update.batches => share_update_value::StateBatch),
        }
    }
}

impl From<ShareUpdateValue> for Update {
    fn from(value: ShareUpdateValue) -> Update {
        Update {
            snapshot_epoch: value.snapshot_epoch,
            leader_epoch: value.leader_epoch,
            start_offset: value.start_offset,
            delivery_complete_count: value.delivery_complete_count,
            batches: convert!(value.state_batches => StateBatch),
        }
    }
}
