//! The batches of the metadata log. A change is one batch, and a snapshot is one or several.
//!
//! The key of a batch's first record gives its type: no key for a change, `snapshot` for a whole snapshot, and `snapshot.first`,
//! `snapshot.more` and `snapshot.last` for consecutive parts of one. Parts take effect with the last one. After a crash before
//! that they are skipped, and the earlier records still hold.

use bytes::Bytes;
use thalweg_engine_core::format::metadata_record::{DecodeError, MetadataRecord};
use thalweg_metadata::{ChangeError, Contradiction, ImageBuilder, MetadataImage};
use thalweg_protocol::batch::{BatchBuilder, BatchView, RecordError};
use thalweg_runtime::{EventLoop, InTurns, Turns};

use crate::bounds::METADATA_SNAPSHOT_BATCH_BYTES;
use crate::group_setting;

const WHOLE: &[u8] = b"snapshot";
const FIRST: &[u8] = b"snapshot.first";
const MORE: &[u8] = b"snapshot.more";
const LAST: &[u8] = b"snapshot.last";

/// Why a batch with a valid checksum cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BatchFault {
    #[error("compressed metadata batches are not supported")]
    Compressed,
    #[error("a record has no value")]
    NoValue,
    #[error("the batch continues a snapshot whose first batch is missing")]
    NoFirst,
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Contradiction(#[from] Contradiction),
}

/// Encodes a change as one batch.
///
/// # Errors
/// If a record cannot be encoded.
pub(crate) fn encode(records: &[MetadataRecord], timestamp_ms: i64) -> Result<Bytes, ChangeError> {
    let mut batch = BatchBuilder::new();
    let mut value = Vec::new();
    for record in records {
        encode_record(record, &mut value)?;
        batch.push(timestamp_ms, None, Some(&value), &[]);
    }
    Ok(Bytes::from(batch.build()))
}

/// Like [`encode`], for a broker that serves clients meanwhile.
///
/// # Errors
/// If a record cannot be encoded.
pub(crate) async fn encode_in_turns(
    event_loop: &impl EventLoop,
    records: Vec<MetadataRecord>,
    timestamp_ms: i64,
) -> Result<Bytes, ChangeError> {
    let (mut batch, mut value, mut turns) = (BatchBuilder::new(), Vec::new(), Turns::new(event_loop));
    for record in records {
        encode_record(&record, &mut value)?;
        batch.push(timestamp_ms, None, Some(&value), &[]);
        turns.step().await;
    }
    Ok(Bytes::from(batch.build()))
}

/// The batches of a snapshot, each of about [`METADATA_SNAPSHOT_BATCH_BYTES`] at most.
///
/// # Errors
/// If a record cannot be encoded.
pub(crate) async fn encode_snapshot(
    event_loop: &impl EventLoop,
    records: impl IntoIterator<Item = MetadataRecord>,
    timestamp_ms: i64,
) -> Result<Vec<Bytes>, ChangeError> {
    // Split the records first, because a batch's key depends on whether the snapshot has several batches.
    let mut parts: Vec<Vec<Vec<u8>>> = Vec::new();
    let (mut part_bytes, mut turns) = (0, Turns::new(event_loop));
    for record in records {
        turns.step().await;
        let mut value = Vec::new();
        encode_record(&record, &mut value)?;
        part_bytes += value.len();
        match parts.last_mut() {
            Some(part) if part_bytes <= METADATA_SNAPSHOT_BATCH_BYTES => part.push(value),
            _ => {
                part_bytes = value.len();
                parts.push(vec![value]);
            }
        }
    }
    let last = parts.len().saturating_sub(1);
    let key = |place| match place {
        0 if last == 0 => WHOLE,
        0 => FIRST,
        place if place == last => LAST,
        _ => MORE,
    };
    let mut batches = Vec::new();
    for (place, values) in parts.into_iter().enumerate() {
        let (mut batch, mut key) = (BatchBuilder::new(), Some(key(place)));
        let push = |value: Vec<u8>| batch.push(timestamp_ms, key.take(), Some(&value), &[]);
        values.into_iter().for_each_in_turns(event_loop, push).await;
        batches.push(Bytes::from(batch.build()));
    }
    Ok(batches)
}

fn encode_record(record: &MetadataRecord, value: &mut Vec<u8>) -> Result<(), ChangeError> {
    value.clear();
    group_setting::stored(record).encode(value).map_err(|error| ChangeError::Storage(error.to_string()))
}

/// The result of replaying batches.
pub(crate) struct Replay {
    pub builder: ImageBuilder,
    /// The number of records applied.
    pub records: u64,
    /// Whether the replay began with a snapshot.
    is_from_snapshot: bool,
}

/// Replays the batches of the metadata log in order.
pub(crate) struct Reader {
    /// The empty image that the first record, and the first of each snapshot, is applied to.
    empty: MetadataImage,
    replay: Replay,
    /// The result of a snapshot whose last part has not been read.
    partial: Option<Replay>,
}

impl Reader {
    pub(crate) fn new(empty: MetadataImage) -> Reader {
        let builder = ImageBuilder::new(empty.clone());
        Reader { empty, replay: Replay { builder, records: 0, is_from_snapshot: false }, partial: None }
    }

    /// Applies one batch. Returns true if it completes a snapshot, which supersedes all earlier batches.
    pub(crate) fn apply(&mut self, view: &BatchView<'_>) -> Result<bool, BatchFault> {
        // The control records of a KRaft controller (KIP-595).
        if view.is_control() {
            return Ok(false);
        }
        if view.attributes() & 0x07 != 0 {
            return Err(BatchFault::Compressed);
        }
        let first = view.records()?.next().transpose()?;
        let key = first.and_then(|record| record.key).unwrap_or_default();
        // A part applies to an image of its own, so that an unfinished snapshot changes nothing.
        let target = match key {
            WHOLE | FIRST => {
                let builder = ImageBuilder::new(self.empty.clone());
                self.partial.insert(Replay { builder, records: 0, is_from_snapshot: true })
            }
            MORE | LAST => self.partial.as_mut().ok_or(BatchFault::NoFirst)?,
            _ => {
                self.partial = None;
                &mut self.replay
            }
        };
        target.builder.now_ms = view.max_timestamp();
        for record in view.records()? {
            let record = MetadataRecord::decode(record?.value.ok_or(BatchFault::NoValue)?)?;
            target.builder.apply(&group_setting::restored(record))?;
            target.records += 1;
        }
        let is_complete = matches!(key, WHOLE | LAST);
        if is_complete && let Some(snapshot) = self.partial.take() {
            self.replay = snapshot;
        }
        Ok(is_complete)
    }

    /// Whether the batches read so far begin with a snapshot, or with the first part of one.
    pub(crate) fn is_from_snapshot(&self) -> bool {
        self.replay.is_from_snapshot || self.partial.is_some()
    }

    /// Returns the replayed state, and discards an incomplete snapshot.
    pub(crate) fn finish(self) -> Replay {
        self.replay
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_core::format::metadata_record::TopicRecord;
    use thalweg_protocol::batch::BatchHeaderWalker;
    use thalweg_runtime::testing::{FakeLoop, at_once};
    use uuid::Uuid;

    use super::*;

    fn topics(names: std::ops::Range<u128>) -> Vec<MetadataRecord> {
        let topic = |id| TopicRecord { name: format!("{id:0>200}"), topic_id: Uuid::from_u128(200 + id) };
        names.map(|id| topic(id).into()).collect()
    }

    /// The number of topics after `batches`, and for each batch whether it completed a snapshot.
    fn read(batches: &[Bytes]) -> Result<(usize, Vec<bool>), BatchFault> {
        let mut reader = Reader::new(MetadataImage::sample(1, &[]));
        let mut complete = Vec::new();
        for batch in batches {
            let mut walker = BatchHeaderWalker::checked(batch);
            let (_, view) = walker.next_view().unwrap().unwrap();
            complete.push(reader.apply(&view)?);
        }
        Ok((reader.finish().builder.finish().0.topics().count(), complete))
    }

    /// Enough topics for a snapshot of several batches.
    const MANY: u128 = 10_000;

    #[test]
    fn a_small_snapshot_is_one_batch_and_replaces_the_earlier_state() {
        let snapshot = at_once(encode_snapshot(&FakeLoop::default(), topics(0..5), 0)).unwrap();
        assert_eq!(snapshot.len(), 1);
        let all =
            [vec![encode(&topics(0..9), 0).unwrap()], snapshot, vec![encode(&topics(5..7), 0).unwrap()]];
        assert_eq!(read(&all.concat()).unwrap(), (7, vec![false, true, false]));
    }

    /// Without multi-batch snapshots, the log of a large state could never be truncated and would grow without bound.
    #[test]
    fn a_large_snapshot_takes_effect_with_its_last_batch() {
        let snapshot = at_once(encode_snapshot(&FakeLoop::default(), topics(0..MANY), 0)).unwrap();
        assert!(snapshot.len() > 2);
        assert!(snapshot.iter().all(|batch| batch.len() < 2 * METADATA_SNAPSHOT_BATCH_BYTES));
        let before = vec![encode(&topics(0..9), 0).unwrap()];
        let later = vec![encode(&topics(MANY..MANY + 2), 0).unwrap()];
        let (count, complete) = read(&[before.clone(), snapshot.clone(), later.clone()].concat()).unwrap();
        assert_eq!(count, 10_002);
        assert_eq!(complete.iter().rposition(|complete| *complete), Some(snapshot.len()));
        // The broker crashed before the last batch, restarted, and took another snapshot later.
        let part = &snapshot[..snapshot.len() - 1];
        assert_eq!(read(&[&before, part].concat()).unwrap().0, 9);
        assert_eq!(read(&[&before, part, &later].concat()).unwrap().0, 11);
        assert_eq!(read(&[&before, part, &snapshot, &later].concat()).unwrap().0, 10_002);
        assert_eq!(read(&[&before, part, &later, &snapshot].concat()).unwrap().0, 10_000);
    }

    #[test]
    fn a_snapshot_part_without_the_first_part_is_an_error() {
        let snapshot = at_once(encode_snapshot(&FakeLoop::default(), topics(0..MANY), 0)).unwrap();
        assert!(matches!(read(&snapshot[1..]), Err(BatchFault::NoFirst)));
        let between = [&snapshot[..1], &[encode(&topics(0..1), 0).unwrap()], &snapshot[1..]].concat();
        assert!(matches!(read(&between), Err(BatchFault::NoFirst)));
    }
}
