//! One partition's log.
//!
//! One shard owns the log, and its state is in memory. `append` adds a batch at the end, `flush` writes it to
//! segments, `read` serves it, `closing` closes rolled segments, and `retention` deletes the oldest. Offsets
//! below `committed` are as durable as the topic requires.
//!
//! It deliberately does not depend on topic configuration keys, requests or other partitions.

mod allocation;
mod append;
mod atomic;
mod backup;
mod caching;
mod closing;
mod cold;
mod cold_chunk;
mod cold_size;
mod cold_throttle;
mod compact;
mod cpu_load;
mod deprecated;
mod direct;
mod early;
mod exact_snapshot;
mod export;
mod fetch;
mod file_range;
mod flush;
mod follower;
mod identity;
mod index;
mod index_cache;
mod index_files;
mod index_reader;
mod index_writer;
mod intake;
mod lane;
mod large;
mod linger;
mod load;
mod lookup;
mod offsets;
mod pending;
mod prefetch;
mod producer_budget;
mod read;
mod read_ends;
mod rebuild;
mod relocate;
pub mod relocation;
mod remove;
mod replace;
mod replay;
mod rescan;
mod restart;
mod retention;
mod rewind;
mod scan;
mod seek;
mod segment;
mod segment_write;
mod shared_segment;
mod shutdown;
mod span;
mod spill;
mod sync;
mod tail;
mod tail_cache;
mod throttle;
mod tiering;
mod tombstone;
mod traffic;
mod truncation;
mod trusted;
mod unsynced;
mod verification;
mod walk;
mod watch;
mod wide_gap;
mod window;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

pub use crate::record::BatchHeaderBytes;
pub use crate::record::blocking;
pub use crate::record::compress;
pub use crate::record::compress_batch;
pub use crate::record::decompress;
pub use crate::record::{decompress_message_set, first_batch, is_legacy_format};
pub use crate::state::Produced;
pub use crate::state::ProducerState;
pub use crate::state::TransactionMarker;
pub(crate) use crate::state::note_stored;
pub use crate::state::{Anchor, LogIdentity, LogPosition, epoch, producer};
pub use crate::state::{EpochEnd, EpochHistory, EpochStart};
pub use crate::state::{OpenTransaction, Transactions};
pub use crate::state::{ProducedBatch, ProducerEntry, ProducerMarker, Producers};
pub use crate::volume::TailShare;
pub use append::{Appended, Origin, VerificationGuard};
pub use atomic::{AtomicError, AtomicPart, append_atomically};
pub use backup::LogCut;
pub use cold::{ColdCache, ColdTotals};
pub use compact::SegmentInfo;
pub use export::{LocalSegment, SegmentExport, SegmentIndexes};
pub use file_range::FileRange;
pub use flush::{Goal, Written};
pub use follower::LogRole;
pub use large::check_memory;
pub use lookup::TimestampedOffset;
pub use pending::PendingAppend;
pub use prefetch::Upcoming;
pub use producer_budget::ProducerBudget;
pub use read::{Isolation, LogSlice, ReadRequest};
pub(crate) use relocate::WrittenSegment;
use replace::staged;
pub use replace::{CleanedSegment, Replacement};
pub use replay::Replayed;
pub use rescan::Rescan;
pub use retention::unlink_all;
pub use rewind::RewindError;
pub use scan::SegmentScan;
pub use segment::{FileKind, Index, Phase, Segment};
pub use spill::Unflushed;
pub use sync::Checkpointed;
pub use tail_cache::TailCache;
pub use thalweg_engine_format::options::{
    self, AppendOptions, CompressionLevels, Durability, LogOptions, TimestampType, Validation,
};
pub use throttle::Throttle;
pub use tiering::Tiering;
pub use traffic::Traffic;
pub use watch::{LogWatch, WatchSet};

use thalweg_protocol::batch::MAGIC;

use crate::batch::BatchHeader;
use crate::disk::DiskSpace;
use crate::error::{AppendError, Corruption, ReadError};
use crate::format::transaction_index::AbortedTransaction;
use crate::id::{PartitionId, TopicPartition};
use crate::io::prefetch::Depth;
use crate::journal::{CommitObserver, Lane};
use crate::reactor::Io;
use crate::reactor::sync::{Notify, Semaphore};
use crate::volume::Volume;
use direct::Direct;
use identity::IdentityState;
use index_cache::IndexCharge;
use index_reader::StoredIndex;
use offsets::LogOffsets;
use producer_budget::ProducerCharge;
use relocation::Relocation;
use spill::Spill;
use tail::Tail;
use tiering::TieringState;
use unsynced::Unsynced;
use walk::Resumption;

/// A segment found on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSeed {
    pub base_offset: i64,
    /// The total size of the segment's complete, valid batches.
    pub bytes: u64,
}

/// The recovered state of a log. It is plain data, so that it can be sent to the owning shard.
#[derive(Clone, Debug, Default)]
pub struct LogSeed {
    pub id: Option<PartitionId>,
    pub name: Option<TopicPartition>,
    pub directory: PathBuf,
    /// The local start. If the log has a remote part, `epochs` carries its start.
    pub log_start: i64,
    /// The segments, in offset order.
    pub segments: Vec<SegmentSeed>,
    /// Base offset of the active segment, whose file need not exist yet.
    pub active_base: i64,
    /// The log end offset, which corresponds to the end of the last segment.
    pub end_offset: i64,
    pub epochs: EpochHistory,
    pub producers: Producers,
    /// Whether the last segment's index files are complete, as they are after a clean shutdown.
    pub indexed: bool,
    /// The first dirty offset: the log is compacted below it.
    pub cleaned: i64,
    /// How often the log was moved to another log directory.
    pub moves: u32,
    pub transactions: Transactions,
    /// Why the partition must not be served.
    pub corruption: Option<Corruption>,
    /// Set if recovery could not write all records to the segments.
    pub left_out: Option<Unflushed>,
    /// The last known high watermark of a replicated log. None if the high watermark depends on this log alone.
    pub told: Option<i64>,
}

impl LogSeed {
    /// Returns [`told`](Self::told), a field that keeps its released name.
    pub fn high_watermark(&self) -> Option<i64> {
        self.told
    }

    /// Returns [`cleaned`](Self::cleaned), a field that keeps its released name.
    pub fn first_dirty_offset(&self) -> i64 {
        self.cleaned
    }
}

/// The bookkeeping for an evicted chunk whose data is written to its segment but not synced yet.
#[derive(Clone, Copy, Debug)]
struct EvictedChunk {
    end_offset: i64,
    first_sequence: u64,
}

/// Whether the log accepts appends and reads.
#[derive(Clone, Debug)]
enum Status {
    Open,
    Closing,
    Removed,
    Corrupt(Corruption),
}

pub struct LogState {
    options: Arc<LogOptions>,
    status: Status,
    offsets: LogOffsets,
    segments: Vec<Segment>,
    /// The index files that were opened or written, by base offset.
    stored_indexes: BTreeMap<i64, StoredIndex>,
    /// Base offsets of the segments whose index files were found to be corrupt.
    corrupt_indexes: BTreeSet<i64>,
    tail: Tail,
    /// The segment's last partial page, read back from disk. The next chunk starts with these bytes.
    carry: Option<(LogPosition, Vec<u8>)>,
    /// Chunks that were evicted before their data was synced, each with its end offset and the first journal
    /// commit that it needs.
    evicted: VecDeque<EvictedChunk>,
    unsynced: Unsynced,
    /// The active segment, if its file was trimmed to its data length. Cleared once the file's growth is synced.
    trimmed_segment: Option<i64>,
    /// The log end at open, if the last segment file is a link; see `shared_segment`.
    linked_end: Option<LogPosition>,
    producers: Producers,
    /// None if their memory is not limited.
    producer_charge: Option<ProducerCharge>,
    transactions: Transactions,
    epochs: EpochHistory,
    lane: Lane,
    /// Whether a durable checkpoint tells recovery to scan the segments for data that neither checkpoint nor
    /// journals cover.
    may_exceed_journal: bool,
    direct: Direct,
    /// The first dirty offset: the log is compacted below it.
    cleaned: i64,
    /// How often the log was moved to another log directory.
    moves: u32,
    /// Set while the segments cannot be written and the unflushed records are in a spill file instead of the journal.
    spill: Option<Spill>,
    /// Per lane, a commit sequence: a truncation has invalidated this log's entries in all earlier commits.
    truncated_below: [u64; 2],
    /// Whether a truncation is in progress: no durable checkpoint records it yet, or the segments still hold
    /// truncated data.
    is_truncating: bool,
    /// The number of truncations since the log was opened.
    truncations: u32,
    identity: IdentityState,
    tier: Option<Box<TieringState>>,
}

/// Where a log is on disk. It changes when the partition is moved to another log directory.
#[derive(Clone)]
struct LogLocation {
    /// `topic-N` in the volume's directory.
    directory: PathBuf,
    volume: Rc<Volume>,
    /// The free space of the file system that holds the directory. That is the volume's, unless a symlink
    /// leads elsewhere.
    disk_space: Rc<DiskSpace>,
}

impl LogLocation {
    fn new(directory: PathBuf, volume: Rc<Volume>) -> LogLocation {
        LogLocation { disk_space: volume.disk_space_for(&directory), directory, volume }
    }
}

/// One partition's log; see the module documentation.
pub struct Log {
    id: PartitionId,
    name: TopicPartition,
    io: Io,
    location: RefCell<LogLocation>,
    cold: Rc<ColdCache>,
    tails: Rc<TailCache>,
    end_at_open: Option<i64>,
    /// The leader epoch that is written into appended batches.
    leader_epoch: Cell<i32>,
    /// Whether this broker is the partition's leader.
    is_leading: Cell<bool>,
    /// Followers may fetch batches before they are committed.
    replicates_early: Cell<bool>,
    /// Whether the log was loaded at the startup of a cluster member and has not become leader or follower yet.
    awaits_role: Cell<bool>,
    state: RefCell<LogState>,
    /// Notified after a commit and when the status changes.
    progress: Notify,
    /// None until the first reader watches the log.
    watches: RefCell<Option<Box<watch::Watches>>>,
    /// Serializes flushes and everything else that moves the written position.
    flushing: Semaphore,
    /// Keeps a shutdown, and a truncation, which may reuse their names, from running amid the deletion of segments. Taken
    /// before `flushing`.
    deleting: Semaphore,
    /// Whether the log waits in its volume's backlog.
    queued: Cell<bool>,
    /// Whether the log waits in its volume's queue of deferred flushes.
    is_deferred: Cell<bool>,
    /// Whether the last segment write failed.
    failing: Cell<bool>,
    /// The append lock. An append holds it until its offsets are assigned, so that a later append cannot overtake it.
    append_lock: Semaphore,
    /// Whether the options are only the broker's defaults, which the topic may override. Retention and
    /// compaction are off meanwhile.
    options_unknown: Cell<bool>,
    /// Whether the options require a more durable lane than the current one. The next append switches lanes first.
    lane_stale: Cell<bool>,
    /// Serializes calls of [`sync`](Self::sync). Taken before `flushing`.
    syncing: Semaphore,
    /// Serializes writes of index files, by the task that closes segments or by a reader that found them corrupt.
    indexing: Semaphore,
    /// Serializes index rebuilds. Taken before `indexing`.
    rebuilding: Semaphore,
    /// Accounts for the in-memory index entries of open and of closed segments.
    open_entries: IndexCharge,
    closed_entries: IndexCharge,
    last_damage: Cell<Option<Resumption>>,
    /// Whether a background task is closing segments.
    is_closing_segments: Cell<bool>,
    /// Whether the active segment's index files are complete and durable up to the position at which the log
    /// was opened.
    indexed: Cell<bool>,
    /// This log's key in the cold cache, independent of the directory name. It changes when segments are
    /// replaced, which invalidates all cached data.
    content: Cell<u64>,
    /// Whether segment files are being replaced. Reads of segments wait meanwhile.
    replacing: Cell<bool>,
    replaced: Notify,
    /// The error of a segment replacement that failed halfway.
    half_replaced: RefCell<Option<Corruption>>,
    /// The move to another log directory, if one is in progress.
    relocation: RefCell<Option<Rc<Relocation>>>,
    traffic: Cell<Traffic>,
    pin: backup::SegmentPin,
    readers: caching::Readers,
    read_ends: read_ends::ReadEnds,
    /// Sockets may hold pages of the batches below this offset.
    sent_from_files: Cell<i64>,
}

impl Log {
    /// Opens a log from its recovered state.
    ///
    /// # Panics
    /// If the seed has no id or name, which is a bug in recovery.
    pub fn open(
        seed: LogSeed,
        volume: Rc<Volume>,
        cold: Rc<ColdCache>,
        tails: Rc<TailCache>,
        options: Arc<LogOptions>,
        leader_epoch: i32,
    ) -> Rc<Log> {
        let (high_watermark, first_dirty_offset) = (seed.high_watermark(), seed.first_dirty_offset());
        let (Some(id), Some(name)) = (seed.id, seed.name) else { panic!("a log without identity") };
        let mut segments = open_segments(&seed.segments, seed.active_base, &options);
        if let Some(active) = segments.last_mut() {
            active.jitter = volume.io().random();
            active.started = (active.bytes > 0).then(|| volume.io().now());
        }
        let at_end = LogPosition {
            segment: segments.last().map_or(seed.log_start, |last| last.base_offset),
            position: segments.last().map_or(0, |last| last.bytes),
            offset: seed.end_offset,
        };
        let content = cold.new_key();
        let (mut transactions, mut epochs) = (seed.transactions, seed.epochs);
        let mut offsets = LogOffsets::recovered(seed.log_start, at_end, high_watermark);
        if let Some(log_start) = epochs.take_remote_start().filter(|start| *start < seed.log_start) {
            offsets.recover_remote_part(log_start);
            epochs.truncate_from_start(log_start);
            // A transaction index that outlived its segment may be of another history than the remote part.
            transactions.trim(seed.log_start);
        }
        transactions.advance_high_watermark(offsets.high_watermark());
        transactions.forget_synced(seed.end_offset);
        let mut unsynced = Unsynced::default();
        if at_end.position == 0 && segments.last().is_some_and(|active| active.created) {
            // The process that created the file may have been killed before it synced the directory.
            unsynced.note_name();
        }
        let end_at_open = (seed.corruption.is_none() && seed.left_out.is_none()).then_some(seed.end_offset);
        let state = LogState {
            options: volume.options.copy_of(options),
            status: seed.corruption.map_or(Status::Open, Status::Corrupt),
            offsets,
            segments,
            stored_indexes: BTreeMap::new(),
            corrupt_indexes: BTreeSet::new(),
            tail: Tail::with_chunks_of(tails.chunk_bytes()),
            carry: None,
            evicted: VecDeque::new(),
            unsynced,
            trimmed_segment: (at_end.position > 0).then_some(at_end.segment),
            linked_end: shared_segment::if_linked(volume.io(), &seed.directory, at_end),
            producers: seed.producers,
            producer_charge: None,
            transactions,
            epochs,
            lane: Lane::Durable,
            may_exceed_journal: false,
            direct: Direct::default(),
            cleaned: first_dirty_offset,
            moves: seed.moves,
            spill: seed.left_out.map(Spill::from),
            truncated_below: [0, 0],
            is_truncating: false,
            truncations: 0,
            identity: IdentityState::default(),
            tier: None,
        };
        Rc::new(Log {
            id,
            name,
            io: volume.io().clone(),
            location: RefCell::new(LogLocation::new(seed.directory, volume)),
            open_entries: IndexCharge::new(&cold.indexes),
            closed_entries: IndexCharge::new(&cold.indexes),
            cold,
            tails,
            end_at_open,
            leader_epoch: Cell::new(leader_epoch),
            is_leading: Cell::new(high_watermark.is_none()),
            replicates_early: Cell::new(false),
            awaits_role: Cell::new(false),
            state: RefCell::new(state),
            progress: Notify::new(),
            watches: RefCell::new(None),
            flushing: Semaphore::new(1),
            deleting: Semaphore::new(1),
            queued: Cell::new(false),
            is_deferred: Cell::new(false),
            failing: Cell::new(false),
            append_lock: Semaphore::new(1),
            options_unknown: Cell::new(false),
            lane_stale: Cell::new(false),
            syncing: Semaphore::new(1),
            indexing: Semaphore::new(1),
            rebuilding: Semaphore::new(1),
            last_damage: Cell::new(None),
            is_closing_segments: Cell::new(false),
            indexed: Cell::new(seed.indexed),
            content: Cell::new(content),
            replacing: Cell::new(false),
            replaced: Notify::new(),
            half_replaced: RefCell::new(None),
            relocation: RefCell::new(None),
            traffic: Cell::default(),
            pin: backup::SegmentPin::new(),
            readers: caching::Readers::default(),
            read_ends: read_ends::ReadEnds::default(),
            sent_from_files: Cell::new(0),
        })
    }

    pub fn id(&self) -> PartitionId {
        self.id
    }

    pub fn name(&self) -> &TopicPartition {
        &self.name
    }

    /// `topic-N` in one of the log directories.
    pub fn directory(&self) -> PathBuf {
        self.location.borrow().directory.clone()
    }

    pub fn volume(&self) -> Rc<Volume> {
        Rc::clone(&self.location.borrow().volume)
    }

    /// The free space of the file system that holds the segments.
    pub fn disk_space(&self) -> Rc<DiskSpace> {
        Rc::clone(&self.location.borrow().disk_space)
    }

    /// Whether the segments are on another file system than the journal.
    pub fn is_on_other_disk(&self) -> bool {
        let location = self.location.borrow();
        !Rc::ptr_eq(&location.disk_space, location.volume.disk_space())
    }

    pub fn io(&self) -> &Io {
        &self.io
    }

    pub fn options(&self) -> Arc<LogOptions> {
        Arc::clone(&self.state.borrow().options)
    }

    /// The lowest offset of the log, on disk or [in remote storage](Self::is_remote).
    pub fn log_start(&self) -> i64 {
        self.state.borrow().offsets.log_start()
    }

    /// The log start offset that survives a crash. It follows [`log_start`](Self::log_start) with the next checkpoint.
    pub fn durable_log_start(&self) -> i64 {
        self.state.borrow().offsets.durable_start()
    }

    /// The offset after the last one that consumers may see.
    pub fn high_watermark(&self) -> i64 {
        self.state.borrow().offsets.high_watermark()
    }

    /// The log end offset when this process opened or created the log. None if recovery could not restore the whole log.
    pub fn end_at_open(&self) -> Option<i64> {
        self.end_at_open
    }

    /// The offset after the last batch, committed or not.
    pub fn end(&self) -> i64 {
        self.state.borrow().offsets.end()
    }

    /// The leader epoch that is written into appended batches. A standalone broker bumps it after every
    /// unclean shutdown; in a cluster, [`begin_epoch`](Self::begin_epoch) sets it.
    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch.get()
    }

    /// The total size of the log's segments.
    pub fn size_bytes(&self) -> u64 {
        self.state.borrow().segments.iter().map(|segment| segment.bytes).sum()
    }

    /// The number of segments, including the active one.
    pub fn segment_count(&self) -> usize {
        self.state.borrow().segments.len()
    }

    /// Heap bytes of tail chunks and indexes.
    pub fn memory_bytes(&self) -> usize {
        let state = self.state.borrow();
        state.tail.memory_bytes() + state.segments.iter().map(Segment::memory_bytes).sum::<usize>()
    }

    /// The last stable offset (LSO): the first offset of the earliest open transaction, or else the high watermark.
    pub fn last_stable_offset(&self) -> i64 {
        self.state.borrow().visible_end(Isolation::Committed)
    }

    /// The offset after the last record that is visible at this isolation level.
    pub fn visible_end(&self, isolation: Isolation) -> i64 {
        self.state.borrow().visible_end(isolation)
    }

    /// Resolves when the record at `offset` is visible at this isolation level, or the log is closed, removed
    /// or corrupt.
    pub async fn wait_past(&self, offset: i64, isolation: Isolation) {
        self.wait_until(|state| state.visible_end(isolation) > offset).await;
    }

    async fn wait_until(&self, is_reached: impl Fn(&LogState) -> bool) {
        loop {
            let progress = self.progress.notified();
            {
                let state = self.state.borrow();
                if is_reached(&state) || !matches!(state.status, Status::Open) {
                    return;
                }
            }
            progress.await;
        }
    }

    /// The aborted transactions that have records in a range of offsets.
    pub fn aborted_in(&self, offsets: Range<i64>) -> Vec<AbortedTransaction> {
        self.state.borrow().transactions.aborted_in(offsets)
    }

    /// The first offset of a producer's open transaction.
    pub fn open_transaction_offset(&self, producer_id: i64) -> Option<i64> {
        self.state.borrow().transactions.of_producer(producer_id)
    }

    /// The end offset of `epoch`, for an OffsetForLeaderEpoch response.
    pub fn epoch_end(&self, epoch: i32) -> EpochEnd {
        let state = self.state.borrow();
        state.epochs.end_of(epoch, self.leader_epoch.get(), state.visible_end(Isolation::Replica))
    }

    /// The leader epoch in which `offset` was written; -1 if unknown.
    pub fn epoch_of(&self, offset: i64) -> i32 {
        self.state.borrow().epochs.at(offset)
    }

    /// The leader epoch that a stored batch should have, if its header has a different one. The CRC does not
    /// cover that field. None also where the epoch cache is not exact.
    pub fn epoch_expected(&self, header: &BatchHeader) -> Option<i32> {
        let expected = self.state.borrow().epochs.exactly_at(header.base_offset)?;
        (header.format == MAGIC && header.leader_epoch != expected).then_some(expected)
    }

    /// The producers whose state is kept, in order of their ids.
    pub fn active_producers(&self) -> Vec<ProducerEntry> {
        self.state.borrow().producers.entries().into_iter().cloned().collect()
    }

    /// Why the partition is not served, if it is corrupt.
    pub fn corruption(&self) -> Option<Corruption> {
        match &self.state.borrow().status {
            Status::Corrupt(corruption) => Some(corruption.clone()),
            _ => None,
        }
    }

    /// Whether the log is neither closing, removed nor corrupt.
    pub fn is_open(&self) -> bool {
        matches!(self.state.borrow().status, Status::Open)
    }

    /// Whether the log was removed. Its path may then belong to another log, so no file may be accessed by path.
    pub fn is_removed(&self) -> bool {
        matches!(self.state.borrow().status, Status::Removed)
    }

    /// Whether a shutdown has begun.
    fn is_closing(&self) -> bool {
        matches!(self.state.borrow().status, Status::Closing)
    }

    fn check_appendable(&self) -> Result<(), AppendError> {
        let state = self.state.borrow();
        match &state.status {
            Status::Open => state.spill.as_ref().map_or(Ok(()), |spill| Err(spill.cause.clone().into())),
            Status::Closing => Err(AppendError::Closing),
            Status::Removed => Err(AppendError::Removed),
            Status::Corrupt(corruption) => Err(corruption.clone().into()),
        }
    }

    fn check_readable(&self) -> Result<(), ReadError> {
        match &self.state.borrow().status {
            Status::Open | Status::Closing => {
                self.unflushed_cause().map_or(Ok(()), |cause| Err(cause.into()))
            }
            Status::Removed => Err(ReadError::Removed),
            Status::Corrupt(corruption) => Err(corruption.clone().into()),
        }
    }

    /// Rejects all further appends. Reads still work.
    pub fn close_to_appends(&self) {
        let mut state = self.state.borrow_mut();
        if matches!(state.status, Status::Open) {
            state.status = Status::Closing;
        }
        self.announce_progress(&state);
    }

    /// Sequence of the first commit that is still needed to recover this log; None when none is.
    pub fn first_needed_sequence(&self, lane: Lane) -> Option<u64> {
        let state = self.state.borrow();
        if state.lane != lane {
            return None;
        }
        state.first_needed_sequence()
    }

    /// The state from which another `Log` can continue. Valid only when everything is written and synced.
    pub fn to_seed(&self) -> LogSeed {
        let state = self.state.borrow();
        let created = state.segments.iter().filter(|segment| segment.created);
        LogSeed {
            id: Some(self.id),
            name: Some(self.name.clone()),
            directory: self.directory(),
            // With a durability below `Disk`, a new log start offset may survive a crash that loses the
            // records below it.
            log_start: state.offsets.local_start().min(state.offsets.end()),
            segments: created.map(|s| SegmentSeed { base_offset: s.base_offset, bytes: s.bytes }).collect(),
            active_base: state.active().base_offset,
            end_offset: state.offsets.end(),
            epochs: state.stored_epochs(),
            producers: state.producers.clone(),
            indexed: self.indexed.get(),
            cleaned: state.cleaned,
            moves: state.moves,
            transactions: state.transactions.clone(),
            corruption: None,
            left_out: None,
            told: state.offsets.external_high_watermark(),
        }
    }

    /// Whether the oldest chunk in memory is sealed and starts at or before `first_offset`.
    pub(super) fn holds_chunk(&self, first_offset: i64) -> bool {
        self.state
            .borrow()
            .tail
            .chunks()
            .front()
            .is_some_and(|chunk| chunk.sealed && chunk.first_offset() <= first_offset)
    }

    /// Whether the last segment write failed.
    pub fn is_failing(&self) -> bool {
        self.failing.get()
    }

    /// Evicts the oldest chunk if it is completely written to its segment. Returns whether it was evicted.
    pub(crate) fn drop_oldest_chunk(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let written = state.offsets.written().offset;
        let droppable =
            |chunk: &tail::Chunk| chunk.sealed && chunk.is_written() && chunk.end_offset <= written;
        state.tail.chunks().front().is_some_and(droppable) && self.drop_front(&mut state)
    }

    fn drop_front(&self, state: &mut LogState) -> bool {
        let Some(chunk) = state.tail.chunks_mut().pop_front() else { return false };
        self.tails.dropped(&self.volume().tails, chunk.memory_bytes(), state.tail.chunks().is_empty());
        let kept = state.recoverable();
        let needed = chunk.end_offset > kept;
        if let Some(first_sequence) = chunk.sequence_from(kept).filter(|_| needed) {
            state.evicted.push_back(EvictedChunk { end_offset: chunk.end_offset, first_sequence });
        }
        true
    }

    pub fn has_tail(&self) -> bool {
        !self.state.borrow().tail.chunks().is_empty()
    }

    /// Runs `view` on the log's state, for example to build a checkpoint.
    pub fn with_state<R>(&self, view: impl FnOnce(&LogState) -> R) -> R {
        view(&self.state.borrow())
    }
}

impl LogState {
    /// The offset after the last record that is visible at this isolation level.
    fn visible_end(&self, isolation: Isolation) -> i64 {
        let unstable = match isolation {
            Isolation::Replica => return self.offsets.fetchable(),
            Isolation::Uncommitted => None,
            Isolation::Committed => self.transactions.first_unstable(),
        };
        let (log_start, high_watermark) = (self.offsets.log_start(), self.offsets.high_watermark());
        unstable.map_or(high_watermark, |first| first.max(log_start).min(high_watermark))
    }

    /// Updates the transaction state after the high watermark may have advanced.
    fn settle_transactions(&mut self) {
        self.transactions.advance_high_watermark(self.offsets.high_watermark());
    }

    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    pub fn epochs(&self) -> &EpochHistory {
        &self.epochs
    }

    pub fn local_start(&self) -> i64 {
        self.offsets.local_start()
    }

    /// The first dirty offset: the log is compacted below it.
    pub fn cleaned(&self) -> i64 {
        self.cleaned
    }

    /// How often the log was moved to another log directory.
    pub fn moves(&self) -> u32 {
        self.moves
    }

    /// The offset that the next batch gets.
    pub fn end(&self) -> i64 {
        self.offsets.end()
    }

    /// The high watermark that replication has set. None if the log is not replicated.
    pub(crate) fn external_high_watermark(&self) -> Option<i64> {
        self.offsets.external_high_watermark()
    }

    /// Per lane, a commit sequence: a truncation has invalidated this log's entries in all earlier commits.
    pub fn truncated_below(&self) -> [u64; 2] {
        self.truncated_below
    }

    /// The position up to which the segments are synced, so that the data survives without the journal.
    pub fn synced(&self) -> LogPosition {
        self.offsets.synced()
    }

    /// The number of bytes that are not written to a segment file yet.
    pub fn unwritten_bytes(&self) -> u64 {
        self.tail.unwritten_bytes()
    }

    /// Whether unflushed records are in a spill file, in which case appends are refused until a checkpoint ends that.
    pub fn is_spilled(&self) -> bool {
        self.spill.is_some()
    }

    /// Whether the cached lane must keep all of this log's entries until the next checkpoint.
    pub fn awaits_checkpoint(&self) -> bool {
        self.lane == Lane::Cached
            && !self.may_exceed_journal
            && self.offsets.end() > self.offsets.checkpointed().offset
    }

    /// Whether recovery, scanning from a checkpoint's `position`, finds all written data after the failures
    /// that the lane protects against.
    /// A deleted segment is never synced, so a power loss can leave a hole in it. It is complete in the page
    /// cache, though, and its file stays until a later checkpoint is durable.
    fn is_contiguous_from(&self, position: LogPosition) -> bool {
        self.lane == Lane::Cached
            || self.segments.first().is_none_or(|first| first.base_offset <= position.segment)
    }

    /// The offset below which records are recoverable without the journal, after the failures that the lane
    /// protects against.
    /// For the cached lane, written segment data is enough, because the page cache survives a process crash.
    fn recoverable(&self) -> i64 {
        if self.may_exceed_journal && self.lane == Lane::Cached {
            self.kept().max(self.offsets.written().offset)
        } else {
            self.kept()
        }
    }

    /// The sequence of the first commit that is needed to meet the durability guarantee of the log's lane.
    fn first_needed_sequence(&self) -> Option<u64> {
        let kept = self.recoverable();
        let evicted = self.evicted.iter().find(|evicted| evicted.end_offset > kept);
        evicted.map(|evicted| evicted.first_sequence).or_else(|| self.tail.sequence_from(kept))
    }

    fn active(&self) -> &Segment {
        match self.segments.last() {
            Some(segment) => segment,
            None => panic!("a log has at least one segment"),
        }
    }

    fn active_mut(&mut self) -> &mut Segment {
        match self.segments.last_mut() {
            Some(segment) => segment,
            None => panic!("a log has at least one segment"),
        }
    }

    /// Closes the active segment and starts the next at the end of the log. `random` picks its jitter.
    fn roll(&mut self, random: u64) {
        self.tail.seal();
        self.take_snapshot_for_roll();
        self.active_mut().phase = Phase::Closing;
        let segment = Segment::new(self.offsets.end(), &self.options, random);
        self.segments.push(segment);
    }

    fn segment_mut(&mut self, base_offset: i64) -> Option<&mut Segment> {
        let at = self.segments.binary_search_by_key(&base_offset, |segment| segment.base_offset).ok()?;
        self.segments.get_mut(at)
    }
}

/// The number of unused offsets between the log end offset and the next batch. A gap within one segment fits
/// in a `u32`.
fn gap_between(end: i64, base_offset: i64) -> u32 {
    u32::try_from(base_offset.saturating_sub(end)).unwrap_or(u32::MAX)
}

/// Builds the segment list from the recovered segments, and adds a new active segment unless the last one is active.
fn open_segments(seeds: &[SegmentSeed], active_base: i64, options: &LogOptions) -> Vec<Segment> {
    let mut segments: Vec<Segment> =
        seeds.iter().map(|seed| Segment::recovered(seed.base_offset, seed.bytes)).collect();
    match segments.last_mut().filter(|last| last.base_offset == active_base) {
        Some(last) => last.reopen(options),
        None => segments.push(Segment::new(active_base, options, 0)),
    }
    segments
}

impl CommitObserver for Log {
    fn committed(self: Rc<Self>, end_offset: i64, bytes: usize) {
        let backlog = {
            let mut state = self.state.borrow_mut();
            self.note_durable(&mut state, bytes);
            state.offsets.commit(end_offset);
            state.settle_transactions();
            !self.is_deferred.get() && state.tail.has_backlog()
        };
        if backlog {
            self.schedule_flush();
        }
        self.announce_progress(&self.state.borrow());
    }

    fn prefetch_commit(&self, depth: Depth) {
        self.prefetch(depth, Upcoming::Commit);
    }

    fn delayed(self: Rc<Self>) {
        self.progress.notify_all();
    }

    fn failed(self: Rc<Self>) {
        self.progress.notify_all();
    }
}

#[doc(hidden)]
pub use deprecated::*;
