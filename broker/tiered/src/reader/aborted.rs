//! The aborted transactions of a remote read, for `read_committed`.
//!
//! An entry lies in the segment of its marker, so the search goes on through later remote segments and then the local log.
//! Local retention may move the seam meanwhile. So the local log is asked only in the same turn in which its start is seen
//! to be at or below what has been searched.

use std::collections::BTreeMap;
use std::ops::Range;

use thalweg_engine_core::format::transaction_index::{self, AbortedTransaction};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::batch::BatchView;

use super::bounds::{TURN_ENTRIES, TURN_SEGMENTS};
use super::header::Header;
use super::partition::View;
use super::scan::Scan;
use super::{RemoteError, RemoteReader};
use crate::segment::RemoteSegment;

const ENTRY_BYTES: usize = 34;

/// Decodes a transaction index, and checks that it fits its segment.
pub(super) async fn decode_index(
    io: &Io,
    segment: &RemoteSegment,
    index: &[u8],
) -> Result<Vec<AbortedTransaction>, RemoteError> {
    let (mut entries, mut from) = (Vec::with_capacity(index.len() / ENTRY_BYTES), segment.start_offset);
    for part in index.chunks(TURN_ENTRIES * ENTRY_BYTES) {
        for entry in transaction_index::decode(part).map_err(|error| RemoteError::damaged(segment, error))? {
            let fits = (from..=segment.end_offset).contains(&entry.last_offset)
                && (0..=entry.last_offset).contains(&entry.first_offset)
                && entry.last_stable_offset <= segment.end_offset.saturating_add(1)
                && entry.producer_id >= 0;
            if !fits {
                return Err(RemoteError::damaged(segment, format!("its transaction index has {entry:?}")));
            }
            from = entry.last_offset.saturating_add(1);
            entries.push(entry);
        }
        io.yield_now().await;
    }
    Ok(entries)
}

/// The transactions among the batches of one read. Their markers have a CRC, so they are the test of the indexes.
#[derive(Default)]
pub(super) struct Witnessed {
    /// The first offset that was seen of each producer's transaction without a marker.
    open: BTreeMap<i64, i64>,
    /// For each marker's offset: the producer, the first offset that was seen, and whether it aborts.
    ended: BTreeMap<i64, (i64, i64, bool)>,
}

impl Witnessed {
    pub(super) fn note(&mut self, scan: &Scan<'_>, batch: &Header) {
        let Some(producer) = batch.transaction else { return };
        if !batch.is_control {
            self.open.entry(producer).or_insert(batch.base_offset);
        } else if let Some(aborts) = aborts(&scan.joined(batch))
            && let Some(first) = self.open.remove(&producer)
        {
            self.ended.insert(batch.last_offset, (producer, first, aborts));
        }
    }

    /// Whether a consumer needs aborted transactions to read these batches.
    pub(super) fn needs_index(&self) -> bool {
        !self.open.is_empty() || self.ended.values().any(|(_, _, aborts)| *aborts)
    }

    /// The offset of a marker that contradicts `aborted`, which is in the order of its markers.
    pub(super) fn contradiction(&self, aborted: &[AbortedTransaction]) -> Option<i64> {
        let agrees = |marker: i64, (producer, first, aborts): (i64, i64, bool)| match aborted
            .binary_search_by_key(&marker, |entry| entry.last_offset)
        {
            Ok(at) => aborts && aborted[at].producer_id == producer && aborted[at].first_offset <= first,
            Err(_) => !aborts,
        };
        // An entry that reaches back over a commit marker of its producer would hide committed records.
        let hides = |entry: &AbortedTransaction| {
            let mut within = self.ended.range(entry.first_offset.min(entry.last_offset)..entry.last_offset);
            within
                .find(|(_, (producer, _, aborts))| *producer == entry.producer_id && !aborts)
                .map(|(marker, _)| *marker)
        };
        let wrong = self.ended.iter().find(|(marker, ended)| !agrees(**marker, **ended));
        wrong.map(|(marker, _)| *marker).or_else(|| aborted.iter().find_map(hides))
    }
}

/// Whether a control batch is an abort marker. None if it is no transaction marker.
fn aborts(batch: &[u8]) -> Option<bool> {
    match BatchView::parse(batch).ok()?.records().ok()?.next()?.ok()?.key? {
        [_, _, 0, kind @ (0 | 1), ..] => Some(*kind == 0),
        _ => None,
    }
}

impl RemoteReader {
    /// The aborted transactions that have records in `offsets`, in the order of their markers.
    pub(super) async fn aborted_in(
        &self,
        view: &View<'_>,
        offsets: Range<i64>,
        without_aborts: &mut Range<i64>,
    ) -> Result<Vec<AbortedTransaction>, RemoteError> {
        let (mut found, mut from) = (Vec::new(), offsets.start);
        for visited in 1.. {
            if without_aborts.contains(&from) {
                from = without_aborts.end;
            }
            if from >= view.log.local_start().get() {
                let local = view.log.aborted_in(Offset::range(offsets.clone()));
                found.extend(local.into_iter().filter(|entry| entry.last_offset >= from));
                break;
            }
            let located = view.locate(from).await?;
            let mut index = None;
            if !located.segment.is_transaction_index_empty {
                let opened = self.downloads.open(&located.segment).get().await?;
                index = Some(self.downloads.aborted(&opened).get().await?);
            }
            let entries = index.as_ref().map_or(&[][..], |index| index.as_slice());
            if entries.is_empty() {
                *without_aborts =
                    if without_aborts.end == from { without_aborts.start } else { from }..located.end;
            }
            let entries = &entries[entries.partition_point(|entry| entry.last_offset < from)..];
            for entry in entries.iter().take_while(|entry| entry.last_offset < located.end) {
                found.extend(Some(*entry).filter(|entry| entry.first_offset < offsets.end));
                if entry.last_stable_offset >= offsets.end && entry.last_offset + 1 >= offsets.end {
                    // Every transaction that ended later began after the range.
                    return Ok(found);
                }
            }
            from = located.end;
            if visited % TURN_SEGMENTS == 0 {
                self.io.yield_now().await;
            }
        }
        Ok(found)
    }
}
