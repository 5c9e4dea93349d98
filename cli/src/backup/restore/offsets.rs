//! The committed offsets of restored topics. The backup's offsets replace the broker's, which may be beyond
//! the end of the restored logs.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use thalweg_coordinator::partition_of;
use thalweg_protocol::batch::{BatchBuilder, BatchView};
use thalweg_protocol::coordinator::RecordError;
use thalweg_protocol::coordinator::group::{Key, OffsetValue};

use crate::backup::Result;
use crate::backup::batches::{self, Applied};
use crate::backup::source::Partition;

/// The key of a commit marker's record: version 0, type 1.
const COMMIT_KEY: &[u8] = &[0, 0, 0, 1];

/// Group, topic and partition.
type OffsetKey = (String, String, i32);

/// A record's offset in `__consumer_offsets`, and the committed offset with its leader epoch and metadata. None is a tombstone.
type Commit = (i64, Option<(i64, i32, String)>);

/// The committed offsets of the selected topics.
#[derive(Default)]
pub(super) struct Offsets {
    committed: BTreeMap<OffsetKey, Commit>,
    /// The offset commits of open transactions, by producer id.
    pending: HashMap<i64, Vec<(OffsetKey, Commit)>>,
}

impl Offsets {
    /// Replays partitions of `__consumer_offsets`. The open transactions of the producers in `committing` count as committed.
    pub fn read<'a>(
        partitions: impl Iterator<Item = &'a Partition>,
        topics: &BTreeSet<String>,
        committing: &HashSet<i64>,
    ) -> Result<Offsets> {
        let mut offsets = Offsets::default();
        for partition in partitions {
            batches::for_each(partition, |batch| offsets.apply(batch, topics))?;
            committing.iter().for_each(|producer_id| offsets.end_transaction(*producer_id, true));
            offsets.pending.clear();
        }
        offsets.committed.retain(|_, (_, value)| value.is_some());
        Ok(offsets)
    }

    fn apply(&mut self, batch: &BatchView<'_>, topics: &BTreeSet<String>) -> Applied {
        batches::for_each_record(batch, |record| {
            if batch.is_control() {
                self.end_transaction(batch.producer_id(), record.key == Some(COMMIT_KEY));
                return Ok(());
            }
            let key = match Key::decode(record.key.ok_or("a record has no key")?) {
                Ok(Key::Offset { group, topic, partition }) if topics.contains(topic) => {
                    (group.to_owned(), topic.to_owned(), partition)
                }
                Ok(_) | Err(RecordError::KeyVersion(_)) => return Ok(()),
                Err(error) => return Err(error.to_string()),
            };
            let value =
                record.value.map(OffsetValue::decode).transpose().map_err(|error| error.to_string())?;
            let value = value.map(|value| (value.offset, value.leader_epoch, value.metadata.to_owned()));
            let commit = (batch.base_offset().saturating_add(record.offset_delta.into()), value);
            if batch.is_transactional() {
                self.pending.entry(batch.producer_id()).or_default().push((key, commit));
            } else {
                self.committed.insert(key, commit);
            }
            Ok(())
        })
    }

    /// Commits or aborts a producer's pending offsets. As in the coordinator, the later record wins, not the
    /// later marker.
    fn end_transaction(&mut self, producer_id: i64, commits: bool) {
        for (key, commit) in self.pending.remove(&producer_id).filter(|_| commits).unwrap_or_default() {
            if self.committed.get(&key).is_none_or(|(position, _)| *position < commit.0) {
                self.committed.insert(key, commit);
            }
        }
    }

    /// Clamps each offset to the log end offset of its partition in `restored`, and drops those of other
    /// partitions. A cluster member's replica may lag behind the committed offsets.
    pub fn limit_to(&mut self, restored: &[Partition]) {
        let ends: HashMap<_, _> =
            restored.iter().map(|it| ((it.cut.topic.as_str(), it.cut.partition), it.cut.log_end)).collect();
        self.committed.retain(|(_, topic, partition), (_, value)| {
            match (ends.get(&(topic.as_str(), *partition)), value) {
                (Some(end), Some((offset, ..))) => {
                    *offset = (*offset).min(*end);
                    true
                }
                _ => false,
            }
        });
    }

    pub fn is_empty(&self) -> bool {
        self.committed.is_empty()
    }

    /// Appends the records that turn `current` into these offsets. `logs`: all partitions of `__consumer_offsets`, in order.
    pub fn replace(&self, current: &Offsets, logs: &mut [Partition], now_ms: i64) {
        let dropped =
            current.committed.keys().filter(|key| !self.committed.contains_key(*key)).map(|key| (key, &None));
        for ((group, topic, partition), committed) in
            dropped.chain(self.committed.iter().map(|(key, (_, value))| (key, value)))
        {
            let mut key = Vec::new();
            Key::Offset { group, topic, partition: *partition }.encode(&mut key);
            // Use the current time as the commit time, so that the offset does not expire before its consumers return.
            let value = committed.as_ref().map(|&(offset, leader_epoch, ref metadata)| {
                let mut value = Vec::new();
                OffsetValue { offset, leader_epoch, metadata, commit_ms: now_ms, expire_ms: None }
                    .encode(&mut value);
                value
            });
            let log = &mut logs[partition_of(group, logs.len()).unsigned_abs() as usize];
            batches::append(log, BatchBuilder::new().record(now_ms, Some(&key), value.as_deref()).build());
        }
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_core::log::FileKind;
    use thalweg_lifecycle::backup::PartitionCut;
    use thalweg_protocol::batch::{Codec, TimestampType};
    use thalweg_protocol::message_set::{Message, push_message};

    use super::*;

    fn message(format: i8, offset: i64, codec: Codec, key: Option<&[u8]>, value: Option<&[u8]>) -> Vec<u8> {
        let (codec, timestamp_type, mut stored) = (Some(codec), TimestampType::CreateTime, Vec::new());
        push_message(
            &mut stored,
            &Message { offset, format, codec, timestamp_type, timestamp: 1, key, value },
        );
        stored
    }

    /// An offset commit message with a version 1 value, as Kafka 0.10 wrote it. None gives a tombstone.
    fn commit(format: i8, offset: i64, partition: i32, committed: Option<i64>) -> Vec<u8> {
        let mut key = Vec::new();
        Key::Offset { group: "g", topic: "t", partition }.encode(&mut key);
        let value = committed.map(|committed| [&[0, 1][..], &committed.to_be_bytes(), &[0; 18]].concat());
        message(format, offset, Codec::None, Some(&key), value.as_deref())
    }

    fn read(segment: &[u8]) -> Result<Vec<(i32, Commit)>> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(FileKind::Log.path(dir.path(), 0), segment).unwrap();
        let cut =
            PartitionCut { log_end: 6, segments: vec![(0, segment.len() as u64)], ..Default::default() };
        let (partition, topics) = (Partition::open(cut, dir.path())?, BTreeSet::from(["t".to_owned()]));
        let offsets = Offsets::read(std::iter::once(&partition), &topics, &HashSet::new())?;
        Ok(offsets.committed.into_iter().map(|((_, _, index), commit)| (index, commit)).collect())
    }

    #[test]
    fn offsets_in_record_formats_0_and_1_are_read_and_checked() {
        let inside = [commit(1, 0, 1, Some(21)), commit(1, 1, 2, None)].concat();
        let compressed = snap::raw::Encoder::new().compress_vec(&inside).unwrap();
        let mut segment = [
            commit(0, 0, 0, Some(10)),
            commit(0, 1, 1, Some(20)),
            commit(1, 2, 2, Some(30)),
            message(1, 4, Codec::Snappy, None, Some(&compressed)),
            commit(1, 5, 3, Some(40)),
        ]
        .concat();
        let expected = [(0, 0, 10), (1, 3, 21), (3, 5, 40)]
            .map(|(index, at, offset)| (index, (at, Some((offset, -1, String::new())))));
        assert_eq!(read(&segment).unwrap(), expected);
        *segment.last_mut().unwrap() ^= 1;
        assert!(format!("{:?}", read(&segment).unwrap_err()).contains("wrong CRC"));
    }
}
