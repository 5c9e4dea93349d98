//! Reads the files that are derived from the segments, detects missing or corrupt ones, and rebuilds their content.
//!
//! A checkpoint has the producers, the leader epochs and a checksum of the aborted transactions, so it proves
//! whether the transaction indexes are complete. Without one, as in a directory that Kafka wrote, the
//! remaining files give evidence. Offset and time indexes are not checked here: a log rebuilds them on
//! demand.

use std::collections::HashSet;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::names::{FileKind, SegmentFileKind};
use thalweg_engine_format::format::transaction_index::AbortedTransaction;
use thalweg_engine_format::format::{epoch_checkpoint, snapshot, transaction_index};
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::state::{EpochHistory, OpenTransaction, ProducerState, Producers};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file, write_file};
use thalweg_engine_journal::journal::standing::Standing;
use thalweg_engine_log::log::{Log, Rescan, rebuild_epochs};

use super::directory::{live, segments_on_disk};
use super::logs::Logs;
use super::writeback::Writeback;
use crate::bounds::{RECOVERY_RESCANS_MAX, RECOVERY_VERIFIED_BYTES_MAX};
use crate::canary::Canary;

/// The state of a partition's derived files at startup.
#[derive(Default)]
pub(super) struct Findings {
    source: Source,
    has_transaction_index: bool,
    has_damaged_transaction_index: bool,
    /// The base offset of the first segment that has data and no offset index.
    first_unindexed: Option<Offset>,
    /// The offsets of the producer snapshots, in order.
    snapshots: Vec<Offset>,
    /// The leader epochs in the checkpoint of a log that has lost its tail since.
    epochs_before_loss: Option<EpochHistory>,
    /// Whether that checkpoint is a replica's.
    was_replica: bool,
}

/// The source of a log's recovered state.
#[derive(Clone, Copy, Default)]
enum Source {
    /// A scan of all its batches.
    #[default]
    Batches,
    /// A checkpoint with a checksum of the aborted transactions.
    Checkpoint { has_all_aborted: bool },
    /// A checkpoint of an earlier release. The segments below `indexed_end` had their indexes.
    OlderCheckpoint { indexed_end: Offset },
    /// The derived files and the last segment.
    Files { is_clean: bool },
}

/// Whether the segments must be scanned to rebuild some state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    No,
    /// There is no evidence either way that a file is missing, so only a small log is scanned. Kafka trusts
    /// the files in this case.
    IfSmall,
    Yes,
}

impl Findings {
    /// Reads the partition's transaction indexes, and records which derived files are among `files`.
    pub async fn read(
        io: &Io,
        path: &Path,
        files: &[DirEntry],
    ) -> Result<(Findings, Vec<AbortedTransaction>), IoFailure> {
        let (mut findings, mut aborted, mut indexed) = (Findings::default(), Vec::new(), HashSet::new());
        for file in files.iter().filter_map(live) {
            match file.kind {
                SegmentFileKind::OffsetIndex => drop(indexed.insert(file.base())),
                SegmentFileKind::ProducerSnapshot => findings.snapshots.push(file.base()),
                SegmentFileKind::TransactionIndex => {
                    findings.has_transaction_index = true;
                    let entries = read_transaction_index(io, path, file.base()).await?;
                    findings.has_damaged_transaction_index |= entries.is_none();
                    aborted.extend(entries.unwrap_or_default());
                }
                _ => (),
            }
        }
        let mut segments = segments_on_disk(files).into_iter();
        let unindexed = segments.find(|segment| segment.bytes > 0 && !indexed.contains(&segment.base()));
        findings.first_unindexed = unindexed.map(|segment| segment.base());
        findings.snapshots.sort_unstable();
        Ok((findings, aborted))
    }

    /// Records that the seed's state comes from a checkpoint, which may have a `checksum` of the aborted
    /// transactions from `log_start` on.
    pub fn note_checkpoint(
        &mut self,
        seed: &LogSeed,
        log_start: Offset,
        checksum: Option<u64>,
        is_clean: bool,
    ) {
        let found = seed.transactions.aborted_checksum(log_start.get()..seed.end_offset);
        let indexed_end = if is_clean { i64::MAX } else { seed.active_base };
        let older = Source::OlderCheckpoint { indexed_end: Offset::new(indexed_end) };
        self.source =
            checksum.map_or(older, |stored| Source::Checkpoint { has_all_aborted: stored == found });
    }

    /// Records that the log's state comes from the derived files.
    pub fn note_adopted(&mut self, is_clean: bool) {
        self.source = Source::Files { is_clean };
    }

    /// Records that the log has lost its tail since this checkpoint.
    pub fn note_lost_tail(&mut self, stored: &PartitionCheckpoint) {
        (self.epochs_before_loss, self.was_replica) =
            (Some(stored.epochs.clone()), stored.high_watermark.is_some());
    }

    pub fn is_adopted(&self) -> bool {
        matches!(self.source, Source::Files { .. })
    }

    pub fn has_snapshot(&self, offset: Offset) -> bool {
        self.snapshots.binary_search(&offset).is_ok()
    }

    fn need_for_aborted(&self, log: &Log) -> Need {
        let indexed_end = match self.source {
            _ if self.has_damaged_transaction_index => return Need::Yes,
            Source::Batches | Source::Checkpoint { has_all_aborted: true } => return Need::No,
            Source::Checkpoint { has_all_aborted: false } => return Need::Yes,
            Source::OlderCheckpoint { indexed_end } => indexed_end,
            Source::Files { .. } if log.state().closed_bytes() == 0 => return Need::No,
            // The last segment has aborted transactions, but no transaction index exists.
            Source::Files { is_clean: true }
                if !self.has_transaction_index && !log.state().aborted().is_empty() =>
            {
                return Need::Yes;
            }
            Source::Files { .. } => log.state().active_base(),
        };
        if self.first_unindexed.is_some_and(|base| base < indexed_end) {
            // As in Kafka, a missing offset index means that all indexes of the segment are rebuilt.
            Need::Yes
        } else if self.has_transaction_index || log.state().has_transactions() {
            Need::IfSmall
        } else {
            Need::No
        }
    }

    /// Whether the producer state needs a scan. A log without a checkpoint starts from the snapshot at the
    /// base of its last segment.
    async fn need_for_producers(&self, log: &Log) -> Result<Need, IoFailure> {
        let Source::Files { is_clean } = self.source else { return Ok(Need::No) };
        let (closed_bytes, active_base) = log.with_state(|state| (state.closed_bytes(), state.active_base()));
        if closed_bytes == 0 || read_snapshot(log.io(), &log.directory(), active_base).await?.is_some() {
            return Ok(Need::No);
        }
        if !is_clean || self.has_transaction_index || log.state().has_transactions() {
            return Ok(Need::Yes);
        }
        Ok(match read_snapshot(log.io(), &log.directory(), log.offsets().end()).await? {
            Some((_, open)) if open.is_empty() => Need::No,
            // Kafka before 0.11 has neither snapshots nor producer ids.
            None if self.snapshots.is_empty() && !log.state().has_producers() => Need::IfSmall,
            _ => Need::Yes,
        })
    }

    /// Decides whether and from where to scan a log. `allowance` is the bytes that may still be scanned
    /// without evidence of a missing file.
    async fn plan_rescan(&self, log: &Log, allowance: &mut u64) -> Result<Option<Rescan>, IoFailure> {
        let producers = self.need_for_producers(log).await?;
        // The lost producer state may have been the only sign that the log has transactions.
        let aborted = self.need_for_aborted(log).max(producers.min(Need::IfSmall));
        let is_small = aborted.max(producers) > Need::No && log.size_bytes() <= *allowance;
        if is_small && [aborted, producers].contains(&Need::IfSmall) {
            *allowance -= log.size_bytes();
        }
        let is_wanted = |need| need == Need::Yes || need == Need::IfSmall && is_small;
        if !is_wanted(aborted) && !is_wanted(producers) {
            return Ok(None);
        }
        if aborted.max(producers) == Need::Yes {
            tracing::warn!(
                event = "derived_files_rebuilt",
                "Rebuilding the {} of {} from up to {} bytes of segments: files are missing or damaged",
                if aborted == Need::Yes { "transaction indexes" } else { "producer state" },
                log.name(),
                log.size_bytes()
            );
        }
        let bases = log.state().segment_bases();
        let mut rescan = Rescan { from: bases[0], producers: None, open: Vec::new() };
        if producers > Need::No {
            rescan.producers = Some(Producers::default());
            let starts = if is_wanted(aborted) { &bases[..1] } else { &bases[..] };
            for &from in starts.iter().rev().filter(|base| self.snapshots.binary_search(base).is_ok()) {
                if let Some((producers, open)) = read_snapshot(log.io(), &log.directory(), from).await? {
                    return Ok(Some(Rescan { from, producers: Some(producers), open }));
                }
            }
        }
        Ok(Some(rescan))
    }
}

/// Scans the logs whose derived files were missing or damaged.
pub(super) async fn rebuild(logs: &mut Logs, writeback: &mut Writeback) -> Result<(), IoFailure> {
    if Canary::DerivedFilesNotRebuilt.is_active() {
        return Ok(());
    }
    let (mut allowance, mut started, mut latest_epoch) = (RECOVERY_VERIFIED_BYTES_MAX, 0, -1);
    for open in logs.iter().filter(|open| open.is_served()) {
        let (log, findings) = (Rc::clone(open.log()), &open.notes().findings);
        // The local batches show nothing of the epochs in a remote part.
        let earlier = findings.epochs_before_loss.as_ref().filter(|_| log.log_start() == log.local_start());
        if earlier.is_some()
            || findings.is_adopted()
                && log.state().closed_bytes() > 0
                && read_epochs(log.io(), &log.directory()).await?.starts().is_empty()
        {
            rebuild_epochs(&log, earlier).await?;
            latest_epoch = latest_epoch.max(log.last_epoch());
        }
        let Some(rescan) = findings.plan_rescan(&log, &mut allowance).await? else { continue };
        writeback.start(rescan_and_mark(log, rescan, findings.was_replica)).await?;
        started += 1;
        if started % RECOVERY_RESCANS_MAX == 0 {
            writeback.finish().await?;
        }
    }
    logs.note_epoch(latest_epoch);
    writeback.finish().await
}

/// Marks a replica whose scan has missed records. It might serve aborted records before any read gets as far as the damage.
async fn rescan_and_mark(log: Rc<Log>, rescan: Rescan, was_replica: bool) -> Result<(), IoFailure> {
    let Some(offset) = rescan.run(&log).await? else { return Ok(()) };
    if was_replica || log.to_seed().high_watermark.is_some() {
        let name = Standing::damaged_at(offset).file_name(log.id());
        // The new base checkpoint syncs the directory.
        match write_file(log.io(), &log.volume().dir().join(name), Bytes::new()).await {
            Err(failure) if failure.is_no_space() => tracing::warn!(
                "The corrupt replica of {} may lead until a read fails at offset {offset}: {failure}",
                log.name()
            ),
            written => written?,
        }
    }
    Ok(())
}

/// Reads one transaction index. None if it is corrupt.
async fn read_transaction_index(
    io: &Io,
    directory: &Path,
    base_offset: Offset,
) -> Result<Option<Vec<AbortedTransaction>>, IoFailure> {
    let path = FileKind::TransactionIndex.path_at(directory, base_offset);
    let is_possible = |one: &AbortedTransaction| {
        (0..one.last_offset).contains(&one.first_offset)
            && Offset::new(one.last_offset) >= base_offset
            && one.last_stable_offset.saturating_sub(1) <= one.last_offset
    };
    let fault = match transaction_index::decode(&read_file(io, &path).await?.unwrap_or_default()) {
        Ok(entries) if entries.iter().all(is_possible) => return Ok(Some(entries)),
        Ok(_) => "an entry has impossible offsets".to_owned(),
        Err(fault) => fault.to_string(),
    };
    tracing::warn!("Found a corrupted index file {}: {fault}", path.display());
    Ok(None)
}

/// Reads `leader-epoch-checkpoint`. The result is empty if the file is missing or corrupt.
pub(super) async fn read_epochs(io: &Io, directory: &Path) -> Result<EpochHistory, IoFailure> {
    let path = directory.join(epoch_checkpoint::FILE_NAME);
    let Some(bytes) = read_file(io, &path).await? else { return Ok(EpochHistory::default()) };
    Ok(EpochHistory::decode(&bytes).unwrap_or_else(|fault| {
        tracing::warn!(
            "Failed to read {}: {fault}. Rebuilding the leader epochs from the batches",
            path.display()
        );
        EpochHistory::default()
    }))
}

/// Gives `seed` the producers and open transactions in `NNN.snapshot`, or none if the file is missing or corrupt.
pub(super) async fn load_producers(io: &Io, seed: &mut LogSeed, offset: Offset) -> Result<(), IoFailure> {
    let (producers, open) = read_snapshot(io, &seed.directory, offset).await?.unwrap_or_default();
    seed.producers = producers;
    open.into_iter().for_each(|open| seed.transactions.begin(open.producer_id, open.first_offset));
    Ok(())
}

pub(super) async fn read_snapshot(
    io: &Io,
    directory: &Path,
    offset: Offset,
) -> Result<Option<(Producers, Vec<OpenTransaction>)>, IoFailure> {
    let path = FileKind::Snapshot.path_at(directory, offset);
    let Some(bytes) = read_file(io, &path).await? else { return Ok(None) };
    let decoded = snapshot::decode(&bytes).inspect_err(|fault| {
        tracing::warn!("Failed to read {}: {fault}. Ignoring this producer snapshot", path.display());
    });
    let Ok(entries) = decoded else { return Ok(None) };
    let ProducerState { producers, transactions } = ProducerState::of(&entries, offset);
    Ok(Some((producers, transactions.open_at(i64::MAX))))
}
