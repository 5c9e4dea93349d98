//! Compares a partition's transaction indexes with the transactions in its batches.
//!
//! All indexes of the partition are treated as one, because a replay may roll segments at other offsets. An
//! entry without a marker is a leftover of compaction.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::transaction_index;
use thalweg_engine_format::format::transaction_index::AbortedTransaction;
use thalweg_engine_format::unit::Offset;

use super::report::{REBUILD, Report, Severity};
use super::segment::Batch;

#[derive(Default)]
pub(super) struct Transactions {
    directory: PathBuf,
    log_start: Offset,
    /// The entries that no batch has matched yet, by marker offset, each with the base offset of its file.
    entries: BTreeMap<Offset, (AbortedTransaction, Offset)>,
    /// The offsets of the abort markers whose entries are in a checkpoint instead of an index.
    checkpointed: BTreeSet<Offset>,
    files: BTreeSet<Offset>,
    /// The files with a reported fault. Only the first fault of each is reported.
    reported: BTreeSet<Offset>,
    /// The first offset of each producer's open transaction.
    open: HashMap<i64, Offset>,
    /// The offset from which every record has been seen.
    complete_from: Offset,
    end: Offset,
}

impl Transactions {
    pub fn new(directory: &Path, log_start: Offset, checkpointed: &[AbortedTransaction]) -> Transactions {
        Transactions {
            directory: directory.to_owned(),
            log_start,
            checkpointed: checkpointed.iter().map(|aborted| Offset::new(aborted.last_offset)).collect(),
            complete_from: Offset::MAX,
            end: Offset::UNKNOWN,
            ..Transactions::default()
        }
    }

    /// Reads a transaction index. A malformed one is reported with `severity`.
    pub fn load(&mut self, base_offset: Offset, severity: Severity, report: &mut Report<'_>) {
        let path = self.path(base_offset);
        self.files.insert(base_offset);
        let decoded = report.read_file(&path).map(|bytes| transaction_index::decode(&bytes));
        match decoded {
            Some(Ok(entries)) => self.entries.extend(
                entries.into_iter().map(|entry| (Offset::new(entry.last_offset), (entry, base_offset))),
            ),
            Some(Err(fault)) => self.fault(base_offset, severity, &fault.to_string(), report),
            None => drop(self.reported.insert(base_offset)),
        }
    }

    /// Discards the open transactions after invalid bytes, which may have held their markers.
    pub fn forget_open(&mut self) {
        self.open.clear();
    }

    /// Checks the next batch of the segment with base offset `segment`. A batch that is not synced need not
    /// be in an index.
    pub fn push(&mut self, batch: &Batch, segment: Offset, is_synced: bool, report: &mut Report<'_>) {
        let offset = batch.header.base_offset;
        if batch.is_compacted {
            self.complete_from = batch.end();
        } else if offset != self.end {
            self.complete_from = offset;
        }
        self.end = batch.end();
        if let Some(producer) = batch.transaction {
            self.open.entry(producer).or_insert(offset);
        }
        let first = batch.marker.and_then(|marker| self.open.remove(&marker.producer_id));
        let mut is_indexed = self.checkpointed.contains(&offset);
        while let Some(found) = self.entries.first_entry().filter(|found| *found.key() < batch.end()) {
            let (entry, file) = found.remove();
            if Offset::new(entry.last_offset) < offset.max(self.log_start) {
                continue;
            }
            is_indexed = true;
            if let Some(what) = self.mismatch(&entry, batch, first).filter(|_| is_synced) {
                let what =
                    format!("the entry of the transaction that ends at offset {} {what}", entry.last_offset);
                self.fault(file, Severity::Damaged, &what, report);
            }
        }
        let aborts = batch.marker.is_some_and(|marker| !marker.commits);
        let Some(first) = first.filter(|_| aborts && is_synced && !is_indexed && offset >= self.log_start)
        else {
            return;
        };
        if self.files.contains(&segment) {
            let what = format!("it lacks the aborted transaction at offsets {first} to {offset}");
            self.fault(segment, Severity::Damaged, &what, report);
        } else if self.reported.insert(segment) {
            report.repairable(&self.path(segment), "the file is missing, and the broker rebuilds it");
        }
    }

    /// Why `entry` does not match `batch`, if so. `first` is the first offset seen of the transaction that
    /// `batch` ends.
    fn mismatch(&self, entry: &AbortedTransaction, batch: &Batch, first: Option<Offset>) -> Option<String> {
        // Compaction can empty a marker.
        if batch.is_control && batch.is_compacted {
            return None;
        }
        if batch.marker.is_none_or(|marker| marker.commits || marker.producer_id != entry.producer_id) {
            return Some(format!("names producer {}, which has no abort marker there", entry.producer_id));
        }
        let is_late =
            first.is_some_and(|first| (self.log_start..Offset::new(entry.first_offset)).contains(&first));
        let is_early = first != Some(Offset::new(entry.first_offset))
            && Offset::new(entry.first_offset) >= self.complete_from.max(self.log_start);
        if is_late || is_early || entry.first_offset < 0 {
            return Some(format!(
                "has first offset {}, where the transaction does not begin",
                entry.first_offset
            ));
        }
        // A lookup stops at an entry whose last stable offset is beyond its range, so it would miss a
        // transaction that is still open.
        let unstable = self
            .open
            .values()
            .filter(|first| (self.log_start..Offset::new(entry.last_stable_offset)).contains(first))
            .min()?;
        Some(format!(
            "has last stable offset {}, but a transaction is open from offset {unstable}",
            entry.last_stable_offset
        ))
    }

    /// Reports entries beyond the log end. Call it after the last batch of a fully synced log.
    pub fn finish(&mut self, end: Offset, report: &mut Report<'_>) {
        for (offset, (_, file)) in self.entries.split_off(&end) {
            let what = format!("it has offset {offset}, beyond the end of the log");
            self.fault(file, Severity::Damaged, &what, report);
        }
    }

    fn fault(&mut self, file: Offset, severity: Severity, what: &str, report: &mut Report<'_>) {
        if self.reported.insert(file) {
            report.file(severity, &self.path(file), format!("{what}. {REBUILD}"));
        }
    }

    fn path(&self, base_offset: Offset) -> PathBuf {
        FileKind::TransactionIndex.path_at(&self.directory, base_offset)
    }
}
