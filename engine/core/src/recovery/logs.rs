//! The open logs of a log directory, from the opening to the new base checkpoint.
//!
//! Invariant: a log that is offline stays so, with the first cause. Its files, and those of a log that cannot be written, are not
//! changed.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed, Unflushed};
use thalweg_engine_format::state::{LogIdentity, LogPosition};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::Corruption;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_journal::disk::FailedMark;
use thalweg_engine_log::log::{ColdReader, Log, TailCache};
use thalweg_engine_log::volume::{Volume, VolumeSeed};

use super::RecoveryOptions;
use super::derived::Findings;
use super::directory::Directory;
use super::past_run::PastRun;
use super::repairs::Repairs;
use super::scan::LastBatch;
use super::writeback::Writeback;
use crate::bounds::RECOVERY_READS_MAX;

pub(super) struct Logs {
    /// Ordered, so that a simulated recovery does its I/O in the same order in every run.
    by_id: BTreeMap<PartitionId, OpenLog>,
    /// The highest leader epoch seen.
    leader_epoch: i32,
    options: Arc<LogOptions>,
    volume: Rc<Volume>,
    cold: Rc<ColdReader>,
    tails: Rc<TailCache>,
}

pub(super) struct OpenLog {
    log: Rc<Log>,
    /// The corruption or conflict because of which the partition is offline.
    offline: Option<Corruption>,
    /// Set if its segments cannot be written.
    unflushed: Option<Unflushed>,
    notes: Notes,
}

/// What the opening of a log has found out for the later phases.
#[derive(Default)]
pub(super) struct Notes {
    /// The segments that the directory had at startup.
    pub found: Vec<SegmentSeed>,
    /// See [`Partition::last_deleted`](super::inventory::Partition::last_deleted).
    pub last_deleted: Option<Offset>,
    /// The offset of the last abort marker in the transaction indexes.
    pub last_indexed_abort: Option<Offset>,
    pub last_batch: LastBatch,
    /// The latest leader epoch that an adopted directory lists, even if the log ends before it.
    pub listed_epoch: Option<i32>,
    /// Whether the log has no trusted checkpoint after an unclean shutdown. The journal is replayed before its segments are considered.
    pub is_unexplained: bool,
    /// See [`Plan::skips_journal`](super::reconciliation::Plan::skips_journal).
    pub skips_journal: bool,
    /// Whether the partition is offline, and the evidence is already saved, usually by an earlier recovery.
    pub is_evidence_saved: bool,
    pub findings: Findings,
    pub repairs: Repairs,
}

impl Logs {
    /// Room for about `count` logs.
    pub fn new(dir: &Directory, count: usize, options: &RecoveryOptions) -> Logs {
        let (io, PastRun { journal, generation, .. }) = (&dir.io, &dir.past);
        let seed = VolumeSeed {
            dir: dir.path.clone(),
            journal: *journal,
            generation: *generation,
            journal_files: Vec::new(),
            has_failed: FailedMark::default(),
        };
        Logs {
            by_id: BTreeMap::new(),
            leader_epoch: dir.past.checkpoints.leader_epoch,
            options: Arc::clone(&options.options),
            cold: ColdReader::new(io, 16 << 20, RECOVERY_READS_MAX, None),
            tails: TailCache::for_recovery(
                count,
                usize::try_from(options.memory_bytes_max).unwrap_or(usize::MAX),
            ),
            volume: Volume::for_recovery(io, seed),
        }
    }

    pub fn volume(&self) -> &Volume {
        &self.volume
    }

    /// What flushes these logs, and bounds their memory.
    pub fn writeback(&self) -> Writeback {
        Writeback::new(self.volume.io(), Rc::clone(&self.tails))
    }

    /// Opens a log, which is offline if the seed has a corruption.
    pub fn open(&mut self, seed: LogSeed, notes: Notes) {
        self.note_epoch(seed.epochs.latest().max(notes.listed_epoch).unwrap_or(-1));
        let (offline, log) = (seed.corruption.clone(), self.log_of(seed));
        self.by_id.insert(log.id(), OpenLog { log, offline, unflushed: None, notes });
    }

    /// Replaces a served log by one that its segments have given.
    pub fn reopen(&mut self, seed: LogSeed) {
        let (offline, log) = (seed.corruption.clone(), self.log_of(seed));
        let Some(open) = self.by_id.get_mut(&log.id()).filter(|open| open.is_served()) else {
            panic!("{} is opened again, although it is not served", log.name())
        };
        (open.log, open.offline) = (log, offline);
    }

    fn log_of(&self, mut seed: LogSeed) -> Rc<Log> {
        // The transaction indexes may have entries beyond the log end that is recovered so far.
        seed.transactions.truncate_to(seed.end_offset);
        let (volume, options) = (Rc::clone(&self.volume), Arc::clone(&self.options));
        Log::open(seed, volume, Rc::clone(&self.cold), Rc::clone(&self.tails), options, 0)
    }

    pub fn iter(&self) -> impl Iterator<Item = &OpenLog> {
        self.by_id.values()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut OpenLog> {
        self.by_id.values_mut()
    }

    pub fn get_mut(&mut self, id: PartitionId) -> Option<&mut OpenLog> {
        self.by_id.get_mut(&id)
    }

    pub fn log(&self, id: PartitionId) -> Option<&Rc<Log>> {
        self.by_id.get(&id).map(OpenLog::log)
    }

    /// The partition's log, unless it is offline.
    pub fn served(&self, id: PartitionId) -> Option<&Rc<Log>> {
        self.by_id.get(&id).filter(|open| open.is_served()).map(OpenLog::log)
    }

    pub fn is_offline(&self, id: PartitionId) -> bool {
        self.by_id.get(&id).is_some_and(|open| !open.is_served())
    }

    /// The partition's log, if the journals are replayed into it.
    pub fn replayed(&self, id: PartitionId) -> Option<&Rc<Log>> {
        self.by_id.get(&id).filter(|open| open.is_served() && !open.notes.skips_journal).map(OpenLog::log)
    }

    /// Takes a partition offline, if it has a log here.
    pub fn refuse(&mut self, id: PartitionId, corruption: Corruption) {
        if let Some(open) = self.by_id.get_mut(&id) {
            open.refuse(corruption);
        }
    }

    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    pub fn note_epoch(&mut self, epoch: i32) {
        self.leader_epoch = self.leader_epoch.max(epoch);
    }
}

impl OpenLog {
    pub fn log(&self) -> &Rc<Log> {
        &self.log
    }

    pub fn notes(&self) -> &Notes {
        &self.notes
    }

    pub fn with_notes(&mut self) -> (&Log, &mut Notes) {
        (&self.log, &mut self.notes)
    }

    pub fn is_served(&self) -> bool {
        self.offline.is_none()
    }

    /// Whether the log's files may be cleaned up.
    pub fn may_change(&self) -> bool {
        self.is_served() && self.unflushed.is_none()
    }

    /// Why the partition is offline, if the evidence still has to be saved.
    pub fn new_corruption(&self) -> Option<&Corruption> {
        self.offline.as_ref().filter(|_| !self.notes.is_evidence_saved)
    }

    pub fn refuse(&mut self, corruption: Corruption) {
        tracing::error!(
            event = "partition_corrupt",
            "Partition {} is offline: {corruption}",
            self.log.name()
        );
        self.offline.get_or_insert(corruption);
    }

    pub fn leave_out(&mut self, unflushed: Unflushed) {
        self.unflushed = Some(unflushed);
    }

    /// What the new base checkpoint records of the log's files.
    pub fn identity(&self, synced: LogPosition) -> LogIdentity {
        // A log that could not be written still has its leftover segments, so it gets the default identity.
        let own = if self.may_change() { self.log.state().identity(synced) } else { LogIdentity::default() };
        LogIdentity { anchor: own.anchor.or(self.notes.last_batch.anchor_for(synced)), ..own }
    }

    pub fn to_seed(&self) -> LogSeed {
        LogSeed { corruption: self.offline.clone(), unflushed: self.unflushed.clone(), ..self.log.to_seed() }
    }
}
