//! Replays the groups and offsets of one partition.
//!
//! Records apply in log order, so the last one for each key wins, with or without compaction. A transactional
//! offset applies at its commit marker, unless a later offset has been applied by then or a tombstone has
//! removed it. A record that cannot be decoded is logged and skipped, so that the other offsets stay
//! available. Tombstones are written for the offsets of deleted topics.

use std::collections::HashMap;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::batch::{BatchView, Record, Records};
use thalweg_protocol::coordinator::RecordError;
use thalweg_protocol::coordinator::group::Key;
use thalweg_protocol::wire::Reader;
use thalweg_runtime::budget::Claimant;
use uuid::Uuid;

use super::coordinator::{GroupCoordinator, GroupPartition};
use super::expiry;
use super::machine::Output;
use super::record::{decode_group, decode_offset};
use super::slot::Group;
use super::stored::StoredGroup;
use super::{unsupported, write};
use crate::bounds::GROUPS_PER_YIELD;
use crate::offset::CommittedOffset;
use crate::runtime::TOPIC_ID_HEADER;

/// The groups and offsets that have been replayed so far.
#[derive(Default)]
pub struct Replay {
    groups: HashMap<String, StoredGroup>,
    /// The offsets of open transactions, by producer id.
    open: HashMap<i64, Vec<Pending>>,
    /// The base offset of the batch that last set each offset. It is tracked only while a transaction is open.
    applied_at: HashMap<OffsetKey, i64>,
    records: u64,
    skipped: u64,
}

/// Group, topic, partition.
type OffsetKey = (String, String, i32);

/// An offset that waits for the marker of its transaction.
struct Pending {
    key: OffsetKey,
    /// The base offset of the batch that holds the commit.
    base_offset: i64,
    committed: CommittedOffset,
}

/// Creates the slots and returns a summary for the log.
pub(super) async fn install(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    mut replay: Replay,
) -> String {
    let mut open = replay.take_open();
    let mut installed = 0;
    for (number, (name, stored)) in replay.groups.into_iter().enumerate() {
        if stored.has_newer_records() {
            groups.control_plane.note_new_group_records();
        }
        if number % GROUPS_PER_YIELD == 0 || stored.has_newer_records() {
            groups.io.yield_now().await;
            // Groups added to a partition that has been unloaded would never be removed.
            if !groups.is_current(partition) {
                break;
            }
        }
        let pending = open.remove(&name).unwrap_or_default();
        installed += usize::from(install_group(groups, partition, &name, stored, pending));
    }
    partition.state.pending.catch_up(groups);
    partition.state.deleted_topics.take();
    unsupported::warn(partition);
    format!("{installed} groups from {} records, {} skipped", replay.records, replay.skipped)
}

/// Creates the slot of one group. Returns false if only tombstones are left of the group.
fn install_group(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    name: &str,
    stored: StoredGroup,
    pending: Vec<(i64, Pending)>,
) -> bool {
    if let Some(unsupported) = stored.unsupported(groups.io.now()) {
        partition.state.unsupported.borrow_mut().insert(name.to_owned(), unsupported);
    }
    let (environment, mut repair) =
        (groups.environment(partition, name, Claimant::Established), Output::default());
    let changed_ms = stored.changed_ms;
    let Some((group, offsets)) = stored.finish(groups.limits(), &environment, &mut repair) else {
        return false;
    };
    if matches!(&group, Group::Share(group) if group.is_initializing()) {
        tracing::info!(
            event = "share_initialization_interrupted",
            group = name,
            "The initialization of share group state was interrupted. Its partitions are not assigned until it is retried in {:?} \
             (group.share.initialize.retry.interval.ms).",
            environment.share().settings.initialize_retry_interval
        );
    }
    let slot = groups.insert(partition, name, group, offsets);
    slot.changed_ms.set(changed_ms);
    for (producer_id, Pending { key: (_, topic, index), base_offset, committed }) in pending {
        let commit = (StrBytes::from_string(topic), index, committed);
        partition.state.pending.restore(groups, &slot, producer_id, commit, base_offset);
    }
    write::submit_change(groups, partition, &slot, &repair.records);
    expiry::remove_orphans(groups, partition, &slot);
    true
}

/// The batch and transaction that a record belongs to.
#[derive(Clone, Copy)]
struct Origin {
    /// The base offset of the record's batch.
    base_offset: i64,
    /// The latest timestamp in that batch.
    timestamp_ms: i64,
    /// The producer id, if the record is transactional and waits for a marker.
    transaction: Option<i64>,
}

impl Replay {
    /// Applies one batch. `body` is its decompressed records, if it is compressed.
    pub fn apply(&mut self, view: &BatchView<'_>, body: Option<&[u8]>) {
        let records = match body {
            Some(body) => Ok(Records::new(body, view.count())),
            None => view.records(),
        };
        let records = match records {
            Ok(records) => records,
            Err(error) => return self.skip(&error),
        };
        if view.is_control() {
            return self.end_transaction(view.producer_id(), records);
        }
        let transaction = view.is_transactional().then(|| view.producer_id());
        self.apply_records(
            records,
            Origin { base_offset: view.base_offset(), timestamp_ms: view.max_timestamp(), transaction },
        );
    }

    /// Takes the offsets that have no marker yet, by group and with their producer ids.
    fn take_open(&mut self) -> HashMap<String, Vec<(i64, Pending)>> {
        let mut open: HashMap<_, Vec<_>> = HashMap::new();
        for (producer_id, offsets) in std::mem::take(&mut self.open) {
            for mut pending in offsets {
                if self.applied_at.get(&pending.key).is_some_and(|at| *at > pending.base_offset) {
                    // A later commit has been applied, and wins whether this transaction commits or aborts.
                    pending.base_offset = i64::MIN;
                }
                self.groups.entry(pending.key.0.clone()).or_default().is_open = true;
                open.entry(pending.key.0.clone()).or_default().push((producer_id, pending));
            }
        }
        open
    }

    fn apply_records(&mut self, records: Records<'_>, origin: Origin) {
        for record in records {
            match record {
                Ok(record) => self.apply_record(&record, origin),
                Err(error) => return self.skip(&error),
            }
        }
    }

    fn skip(&mut self, cause: &dyn std::fmt::Display) {
        self.skipped += 1;
        tracing::warn!(
            event = "group_record_skipped",
            "Skipped an invalid record in __consumer_offsets: {cause}"
        );
    }

    fn apply_record(&mut self, record: &Record<'_>, origin: Origin) {
        self.records += 1;
        let Some(key) = record.key else { return self.skip(&"it has no key") };
        let applied = match Key::decode(key) {
            Ok(Key::Offset { group, topic, partition }) => {
                self.apply_offset((group, topic, partition), record, origin)
            }
            Ok(Key::Group { group }) => self.apply_group(group, record.value),
            Err(RecordError::KeyVersion(key_type)) => {
                return self.apply_newer(key_type, key, record.value, origin);
            }
            Err(error) => Err(error),
        };
        if let Err(error) = applied {
            self.skip(&error);
        }
    }

    /// Applies a record with a key type above 2. All such keys begin with the group id.
    fn apply_newer(&mut self, key_type: i16, key: &[u8], value: Option<&[u8]>, origin: Origin) {
        let group = Reader::new(&key[size_of::<i16>()..], false).string().map_err(|error| error.to_string());
        let applied = group.and_then(|group| {
            let stored = self.stored(group);
            stored.changed_ms = origin.timestamp_ms;
            stored.apply_newer(key_type, key, value)
        });
        if let Err(cause) = applied {
            self.skip(&format_args!("key type {key_type}: {cause}"));
        }
    }

    fn apply_offset(
        &mut self,
        (group, topic, partition): (&str, &str, i32),
        record: &Record<'_>,
        Origin { base_offset, transaction, .. }: Origin,
    ) -> Result<(), RecordError> {
        let key = || (group.to_owned(), topic.to_owned(), partition);
        let Some(value) = record.value else {
            if let Some(stored) = self.groups.get_mut(group) {
                stored.offsets.remove(topic, partition);
            }
            if !self.open.is_empty() {
                let key = key();
                self.applied_at.remove(&key);
                self.open.values_mut().for_each(|offsets| offsets.retain(|pending| pending.key != key));
            }
            return Ok(());
        };
        let header = record.headers.into_iter().find(|header| header.key == TOPIC_ID_HEADER);
        let topic_id = header.and_then(|header| Uuid::from_slice(header.value?).ok()).unwrap_or_default();
        let committed = CommittedOffset { topic_id, ..decode_offset(value)? };
        match transaction {
            Some(producer) => {
                self.open.entry(producer).or_default().push(Pending { key: key(), base_offset, committed });
            }
            None => {
                if !self.open.is_empty() {
                    self.applied_at.insert(key(), base_offset);
                }
                self.stored(group).offsets.load(topic, partition, committed);
            }
        }
        Ok(())
    }

    fn apply_group(&mut self, group: &str, value: Option<&[u8]>) -> Result<(), RecordError> {
        let metadata = value.map(decode_group).transpose()?;
        self.stored(group).apply_classic(metadata);
        Ok(())
    }

    fn stored(&mut self, group: &str) -> &mut StoredGroup {
        if !self.groups.contains_key(group) {
            self.groups.insert(group.to_owned(), StoredGroup::default());
        }
        match self.groups.get_mut(group) {
            Some(stored) => stored,
            None => unreachable!("it was just inserted"),
        }
    }

    /// Applies a transaction marker. Its key is a version (int16) and a type (int16): 0 aborts, 1 commits.
    fn end_transaction(&mut self, producer: i64, mut marker: Records<'_>) {
        let Some(offsets) = self.open.remove(&producer) else { return };
        let key = marker.next().and_then(Result::ok).and_then(|marker| marker.key);
        let commits = key.and_then(|key| key.get(2..4)) == Some(&[0, 1]);
        for Pending { key, base_offset, committed } in offsets.into_iter().filter(|_| commits) {
            // A later commit of this offset has already been applied, and wins.
            if self.applied_at.get(&key).is_some_and(|applied_at| *applied_at > base_offset) {
                continue;
            }
            self.stored(&key.0).offsets.load(&key.1, key.2, committed);
            self.applied_at.insert(key, base_offset);
        }
        if self.open.is_empty() {
            self.applied_at = HashMap::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use thalweg_protocol::batch::BatchBuilder;

    use super::super::record::encode_offset;
    use super::*;

    /// One batch of a log.
    enum Step {
        /// A commit of this offset, with the producer id if it is transactional.
        Commit(i64, Option<i64>),
        Tombstone,
        /// The end of a producer's transaction; true commits it.
        Marker(i64, bool),
    }

    use Step::{Commit, Marker, Tombstone};

    fn batch(step: &Step) -> BatchBuilder {
        let mut key = Vec::new();
        Key::Offset { group: "g", topic: "t", partition: 0 }.encode(&mut key);
        let mut value = Vec::new();
        let batch = BatchBuilder::new();
        match step {
            Commit(offset, producer) => {
                let metadata = StrBytes::new();
                let committed = CommittedOffset {
                    offset: *offset,
                    leader_epoch: -1,
                    metadata,
                    commit_ms: 0,
                    expire_ms: None,
                    topic_id: uuid::Uuid::nil(),
                };
                encode_offset(&mut value, &committed);
                let batch = match producer {
                    Some(producer) => batch.producer(*producer, 0, -1).transactional(),
                    None => batch,
                };
                batch.record(0, Some(&key), Some(&value))
            }
            Tombstone => batch.record(0, Some(&key), None),
            Marker(producer, commits) => {
                let marker = batch.producer(*producer, 0, -1).transactional().control();
                marker.record(0, Some(&[0, 0, 0, u8::from(*commits)]), Some(&[0; 6]))
            }
        }
    }

    fn loaded(log: &[Step]) -> Option<i64> {
        let mut replay = Replay::default();
        for (base_offset, step) in (0..).zip(log) {
            let bytes = batch(step).base_offset(base_offset).build();
            replay.apply(&BatchView::parse(&bytes).unwrap(), None);
        }
        assert_eq!(replay.skipped, 0);
        replay.groups.get("g").and_then(|stored| stored.offsets.get("t", 0)).map(|committed| committed.offset)
    }

    /// Applying transactional offsets at their marker regardless of later commits would move a group backwards.
    #[test]
    fn the_offset_written_last_wins_not_the_one_whose_marker_came_last() {
        assert_eq!(loaded(&[Commit(10, None), Commit(20, Some(1)), Marker(1, true)]), Some(20));
        assert_eq!(loaded(&[Commit(10, None), Commit(20, Some(1)), Marker(1, false)]), Some(10));
        assert_eq!(loaded(&[Commit(10, Some(1)), Commit(20, None), Marker(1, true)]), Some(20));
        let overlapping = [Commit(10, Some(1)), Commit(20, Some(2)), Marker(2, true), Marker(1, true)];
        assert_eq!(loaded(&overlapping), Some(20));
        let twice = [Commit(10, Some(1)), Commit(20, Some(1)), Marker(1, true)];
        assert_eq!(loaded(&twice), Some(20));
        let later =
            [Commit(10, Some(1)), Marker(1, true), Commit(20, Some(2)), Commit(30, Some(1)), Marker(2, true)];
        assert_eq!(loaded(&later), Some(20));
    }

    #[test]
    fn a_tombstone_also_removes_the_offsets_of_open_transactions() {
        assert_eq!(loaded(&[Commit(10, Some(1)), Commit(20, None), Tombstone, Marker(1, true)]), None);
        assert_eq!(loaded(&[Commit(10, Some(1)), Tombstone, Commit(20, Some(1)), Marker(1, true)]), Some(20));
        assert_eq!(loaded(&[Commit(10, Some(1)), Marker(1, true), Tombstone]), None);
    }
}
