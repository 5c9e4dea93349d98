//! Exact producer snapshots at the segment boundaries of a tiered log.
//!
//! An ordinary snapshot is written when its segment is closed, and may show later batches. Kafka and a new
//! replica rely on an uploaded one, and so does this log once the segments below it are gone. So a tiered log
//! takes its snapshots at the moment of the roll. For any other boundary, it replays the batches from the last
//! exact snapshot on, once.
//!
//! [`LIST_NAME`] says which snapshots are exact. It names each by offset and checksum, so it needs no sync and
//! does not apply to a snapshot that was written again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::snapshot;
use thalweg_engine_format::state::ProducerState;
use thalweg_engine_format::state::produced::note_stored;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_io::small_file::{read_file, replace_file};
use thalweg_protocol::checksum::crc32c;

use super::export::SegmentCursor;
use crate::log::index::IndexLock;
use crate::log::producers::snapshot::write_if_changed;
use crate::log::read::slice::joined;
use crate::log::shield::shielded;
use crate::log::tier::check_unchanged;
use crate::log::{Log, LogState};

/// The file in a partition's directory that lists its exact snapshots.
pub(crate) const LIST_NAME: &str = "thalweg.snapshots";

/// An entry of the list: the snapshot's offset, and the CRC-32C of its file.
const ENTRY_BYTES: usize = 8 + 4;

/// A log's snapshot files, and the list of the exact ones. Only the holder of the index lock changes them.
pub(crate) struct ExactSnapshots<'l> {
    log: &'l Log,
}

impl<'l> ExactSnapshots<'l> {
    pub fn of(log: &'l Log) -> ExactSnapshots<'l> {
        ExactSnapshots { log }
    }

    /// The last exact snapshot at one of these offsets, and its index among them. Without one, the index is 0.
    async fn last_among(&self, offsets: &[Offset]) -> Result<(usize, Option<Vec<u8>>), IoFailure> {
        let log = self.log;
        // A rewrite leaves the list empty for a moment. That would start a replay at the first segment, which local
        // retention may be about to delete.
        let lock = log.indexer.lock().await;
        let listed = self.listed().await;
        drop(lock);
        for (index, offset) in offsets.iter().enumerate().rev() {
            if let Some(crc) = listed.get(offset)
                && let Some(bytes) = self.file(*offset).await?
                && crc32c(&bytes) == *crc
            {
                return Ok((index, Some(bytes)));
            }
        }
        Ok((0, None))
    }

    /// The state at offset `end`, as far as the snapshot file at `offset` shows it. It is empty without that file.
    ///
    /// # Errors
    /// If a shortage prevents the read. A file that is unreadable for another reason counts as missing.
    pub async fn state_in(&self, offset: Offset, end: Offset) -> Result<ProducerState, IoFailure> {
        let entries = self.file(offset).await?.and_then(|bytes| snapshot::decode(&bytes).ok());
        Ok(ProducerState::before(entries.unwrap_or_default(), end))
    }

    async fn file(&self, offset: Offset) -> Result<Option<Vec<u8>>, IoFailure> {
        let log = self.log;
        let read = read_file(&log.io, &log.files.path_of(FileKind::Snapshot, offset)).await;
        read.or_else(|failure| if failure.is_shortage() { Err(failure) } else { Ok(None) })
    }

    /// Durably writes an exact snapshot.
    pub async fn store(&self, _: &IndexLock, offset: Offset, bytes: Vec<u8>) -> Result<(), IoFailure> {
        let log = self.log;
        let crc = crc32c(&bytes);
        replace_file(&log.io, &log.files.path_of(FileKind::Snapshot, offset), bytes.into()).await?;
        self.change_list(|list| list.extend([(offset, crc)])).await
    }

    /// Lists the snapshots up to offset `end` that were taken at a roll, once they are written. The caller
    /// holds the index lock.
    pub async fn list_rolled(&self, lock: &IndexLock, end: Offset) -> Result<(), IoFailure> {
        let log = self.log;
        let written: Vec<(Offset, u32)> = log.with_state(|state| {
            let rolled = state.tier().into_iter().flat_map(|tier| &tier.rolled);
            rolled.filter(|(at, _)| *at <= end).map(|(at, bytes)| (*at, crc32c(bytes))).collect()
        });
        if written.is_empty() {
            return Ok(());
        }
        self.change_list(|list| list.extend(written)).await?;
        log.state.borrow_mut().forget_rolled_snapshots(lock, end);
        Ok(())
    }

    /// Removes the snapshots above `end` from the list, after a truncation.
    pub async fn unlist_above(&self, end: Offset) -> Result<(), IoFailure> {
        let log = self.log;
        let _lock = log.indexer.lock().await;
        self.change_list(|list| list.retain(|offset, _| *offset <= end)).await
    }

    async fn change_list(&self, change: impl FnOnce(&mut BTreeMap<Offset, u32>)) -> Result<(), IoFailure> {
        let log = self.log;
        let mut list = self.listed().await;
        change(&mut list);
        let mut bytes = Vec::new();
        for (offset, crc) in list.range(log.offsets().local_start()..) {
            bytes.extend(offset.get().to_le_bytes());
            bytes.extend(crc.to_le_bytes());
        }
        write_if_changed(&log.io, &log.directory().join(LIST_NAME), bytes).await
    }

    /// The checksums of the exact snapshots, by offset. An unreadable list only causes a replay. The caller holds
    /// the index lock.
    async fn listed(&self) -> BTreeMap<Offset, u32> {
        let log = self.log;
        let bytes = read_file(&log.io, &log.directory().join(LIST_NAME)).await.ok().flatten();
        let entry = |entry: &[u8; ENTRY_BYTES]| {
            Some((
                Offset::new(i64::from_le_bytes(*entry.first_chunk()?)),
                u32::from_le_bytes(*entry.last_chunk()?),
            ))
        };
        bytes.unwrap_or_default().as_chunks().0.iter().filter_map(entry).collect()
    }
}

/// The producer snapshot at `end`, the end of a closed segment. It is exact, unless a segment below it is
/// unreadable, or the first segment's predecessors were deleted before the log was tiered.
///
/// # Errors
/// If the log is truncated or removed meanwhile, or a shortage prevents a read that may succeed later.
pub(super) async fn exact_snapshot(log: &Rc<Log>, end: Offset) -> Result<Vec<u8>, ReadError> {
    if log.with_state(|state| state.producers().is_empty()) {
        return Ok(snapshot::encode(&[]));
    }
    let content = log.files.content();
    let bases: Vec<Offset> = log.with_state(|state| {
        let bases = state.local_segments().iter().map(|segment| segment.base());
        bases.take_while(|base| *base <= end).collect()
    });
    let (first, known) = ExactSnapshots::of(log).last_among(&bases).await?;
    let mut bytes = match known {
        Some(bytes) => bytes,
        None => {
            let base = bases.first().copied().unwrap_or(end);
            ExactSnapshots::of(log).state_in(base, base).await?.encode(base)
        }
    };
    for pair in bases[first..].windows(2) {
        bytes = next_snapshot(log, content, pair[0]..pair[1], &bytes).await?;
    }
    check_unchanged(log, content, end)?;
    Ok(bytes)
}

/// Computes the snapshot at a segment's end from the one `before` it, and stores it if possible.
async fn next_snapshot(
    log: &Rc<Log>,
    content: u64,
    segment: Range<Offset>,
    before: &[u8],
) -> Result<Vec<u8>, ReadError> {
    let mut state = ProducerState::of(&snapshot::decode(before).unwrap_or_default(), segment.start);
    if let Err(error) = replay_segment(log, segment.start, &mut state).await {
        check_unchanged(log, content, segment.start)?;
        let is_shortage = match &error {
            ReadError::Io(failure) => failure.is_shortage(),
            other => matches!(other, ReadError::NoMemory { .. }),
        };
        if is_shortage {
            return Err(error);
        }
        tracing::warn!(
            event = "producer_snapshot_inexact",
            "Failed to read segment {} of {}: {error}. The producer snapshot at its end may lack producers",
            segment.start,
            log.name
        );
        state = ExactSnapshots::of(log).state_in(segment.end, segment.end).await?;
    }
    // Without this, expired producers would be handed on from snapshot to snapshot for ever.
    log.with_state(|now| {
        let is_open = |id| state.transactions.of_producer(id).is_some();
        state.producers.forget(|id| now.producers().table.epoch(id).is_none() && !is_open(id));
    });
    let bytes = state.encode(segment.end);
    let stored = shielded(log, "producer snapshot", async move |log| {
        let lock = log.indexer.lock().await;
        check_unchanged(&log, content, segment.end)?;
        if let Err(failure) = ExactSnapshots::of(&log).store(&lock, segment.end, bytes.clone()).await {
            tracing::debug!("Failed to store a producer snapshot of {}: {failure}", log.name);
        }
        Ok(bytes)
    });
    stored.await
}

async fn replay_segment(log: &Rc<Log>, base: Offset, state: &mut ProducerState) -> Result<(), ReadError> {
    let mut cursor = SegmentCursor::open(log, base).await?;
    loop {
        let bytes = joined(cursor.read(4 * COLD_CHUNK_BYTES).await?);
        if bytes.is_empty() {
            return Ok(());
        }
        for batch in StoredBatch::all(&bytes).filter_map(|batch| batch.view()) {
            note_stored(&batch, &mut state.producers, &mut state.transactions, batch.max_timestamp());
        }
    }
}

impl LogState {
    /// The snapshot that a roll has taken at `offset`.
    pub(crate) fn rolled_snapshot(&self, offset: Offset) -> Option<Vec<u8>> {
        let rolled = &self.tier()?.rolled;
        rolled.iter().find(|(at, _)| *at == offset).map(|(_, bytes)| bytes.clone())
    }
}
