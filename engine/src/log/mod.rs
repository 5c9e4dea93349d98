//! One partition's log.
//!
//! Owned by one shard. Its state is in memory: `append` adds a batch at the end, `flush` writes it to
//! segments, `read` serves it, `roll` closes a segment, and `retention` deletes the oldest. Offsets below
//! `committed` are as durable as the topic requires, and are all that a consumer ever sees.
//!
//! It deliberately does not depend on topic configuration keys, requests or other partitions.

mod allocation;
mod append;
mod caching;
mod closing;
mod cold;
mod cold_chunk;
mod cold_pace;
mod cold_size;
mod compact;
mod copy;
mod cut;
mod direct;
mod early;
pub mod epoch;
mod fetch;
mod file_range;
mod flush;
mod gathering;
mod identity;
mod index;
mod index_cache;
mod index_files;
mod index_reader;
mod index_writer;
mod intake;
mod lane;
mod large;
mod load;
mod local_options;
mod lookup;
mod lz4_high;
mod old_format;
pub mod options;
mod pack;
mod produced;
pub mod producer;
mod reach;
mod read;
mod read_ends;
mod rebuild;
mod record_check;
mod relocate;
mod remove;
mod replace;
mod replay;
mod rescan;
mod reseal;
mod retention;
mod scan;
mod seek;
mod segment;
mod shared_segment;
mod shutdown;
mod span;
mod spill;
mod stretch;
mod sync;
mod tail;
mod tail_cache;
mod tombstone;
mod traffic;
mod transactions;
mod truncation;
mod trusted;
mod unpack;
mod unsynced;
mod verification;
mod walk;
mod wide_gap;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

pub use append::{Appended, Origin, TransactionPass};
pub use cold::{ColdCache, ColdTotals};
pub(crate) use compact::SegmentInfo;
pub use copy::LogRole;
pub use cut::LogCut;
pub use epoch::{EpochEnd, EpochHistory, EpochStart};
pub use file_range::FileRange;
pub(crate) use flush::{Goal, Written};
pub use identity::{Anchor, LogIdentity};
pub(crate) use large::check_memory;
pub(crate) use local_options::LocalOptions;
pub use lookup::TimestampedOffset;
pub use old_format::{first_batch, is_old, unpack_set};
pub use options::{AppendOptions, CompressionLevels, Durability, LogOptions, TimestampType};
pub(crate) use pack::pack;
pub use pack::packed_batch;
pub use produced::TransactionMarker;
pub(crate) use produced::{Produced, note_stored};
pub use producer::{ProducedBatch, ProducerEntry, ProducerMarker, Producers};
pub use read::{Isolation, LogSlice, ReadRequest};
pub(crate) use relocate::WrittenSegment;
pub(crate) use remove::{purge, purge_slowly};
use replace::staged;
pub(crate) use replace::{CleanedSegment, Replacement};
pub(crate) use replay::Replayed;
pub(crate) use rescan::Rescan;
pub(crate) use reseal::BatchHeaderBytes;
pub(crate) use retention::unlink_all;
pub(crate) use scan::SegmentScan;
pub use segment::{FileKind, Index, Phase, Segment};
pub use spill::LeftOut;
pub(crate) use sync::Checkpointed;
pub use tail_cache::{TailCache, TailShare};
pub use traffic::Traffic;
pub use transactions::{OpenTransaction, Transactions};
pub use unpack::unpack;

use thalweg_protocol::batch::MAGIC;

use crate::batch::BatchHeader;
use crate::disk::DiskRoom;
use crate::error::{AppendError, Corruption, ReadError};
use crate::format::transaction_index::AbortedTransaction;
use crate::id::{PartitionId, TopicPartition};
use crate::journal::{CommitObserver, Lane};
use crate::reactor::Io;
use crate::reactor::sync::{Notify, Semaphore};
use crate::relocation::Relocation;
use crate::volume::Volume;
use direct::Direct;
use identity::IdentityState;
use index_cache::IndexCharge;
use index_reader::StoredIndex;
use reach::Reach;
use spill::Spill;
use tail::Tail;
use unsynced::Unsynced;
use walk::Resumption;

/// A place between two batches: everything before it, and nothing after.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LogPosition {
    /// Base offset of the segment.
    pub segment: i64,
    /// Byte of that segment.
    pub position: u64,
    /// Offset of the next batch.
    pub offset: i64,
}

impl LogPosition {
    pub(crate) fn start_of(segment: i64) -> LogPosition {
        LogPosition { segment, position: 0, offset: segment }
    }
}

/// A segment found on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSeed {
    pub base_offset: i64,
    /// Bytes of whole, valid batches.
    pub bytes: u64,
}

/// All that recovery knows of a log; plain data, so that it can go to the shard that will own it.
#[derive(Clone, Debug, Default)]
pub struct LogSeed {
    pub id: Option<PartitionId>,
    pub name: Option<TopicPartition>,
    pub directory: PathBuf,
    pub log_start: i64,
    /// In order.
    pub segments: Vec<SegmentSeed>,
    /// Base offset of the segment that is appended to; it need not exist yet.
    pub active_base: i64,
    /// The end of the log: in the last segment, at its length.
    pub end_offset: i64,
    pub epochs: EpochHistory,
    pub producers: Producers,
    /// Whether the last segment's index files are whole (after a clean stop).
    pub indexed: bool,
    /// Everything below it was compacted.
    pub cleaned: i64,
    /// How often it was moved to another log directory.
    pub moves: u32,
    pub transactions: Transactions,
    /// Why the partition must not be served.
    pub corruption: Option<Corruption>,
    /// Its segments could not be written, and lack something.
    pub left_out: Option<LeftOut>,
    /// What consumers were last allowed to see, where that is not up to this log alone.
    pub told: Option<i64>,
}

/// What is left of a chunk that is on disk and not yet synced.
#[derive(Clone, Copy, Debug)]
struct Retired {
    end_offset: i64,
    first_sequence: u64,
}

/// Whether the log takes part.
#[derive(Clone, Debug)]
enum Status {
    Open,
    Closing,
    Removed,
    Corrupt(Corruption),
}

pub(crate) struct LogState {
    options: Arc<LogOptions>,
    status: Status,
    reach: Reach,
    segments: Vec<Segment>,
    /// The index files that were opened or written, by base offset.
    stored_indexes: BTreeMap<i64, StoredIndex>,
    /// Segments whose index files have turned out to be wrong.
    wrong_indexes: BTreeSet<i64>,
    tail: Tail,
    /// The part of the last page before the end that is on disk only, once read: for the next chunk to carry.
    carry: Option<(LogPosition, Vec<u8>)>,
    /// Chunks that left memory before what they hold was synced: the end of each, and
    /// the first commit it needs.
    retired: VecDeque<Retired>,
    unsynced: Unsynced,
    /// A segment that had its true size although the log goes on in it, until its growth is synced.
    true_sized: Option<i64>,
    /// Where the log ended in a segment that was found behind a link; see `shared_segment`.
    linked_end: Option<LogPosition>,
    producers: Producers,
    transactions: Transactions,
    epochs: EpochHistory,
    lane: Lane,
    /// A durable checkpoint says that a start has to look for more in its segments than that checkpoint and the journals know.
    leads: bool,
    direct: Direct,
    /// Everything below it was compacted.
    cleaned: i64,
    /// How often it was moved to another log directory.
    moves: u32,
    /// Its segments cannot be written, and the journal does not keep what they lack.
    spill: Option<Spill>,
    /// By lane: what commits below these sequences have of the log was cut off.
    cut_below: [u64; 2],
    /// No durable checkpoint says so yet, or its segments still have some of it.
    is_being_cut: bool,
    identity: IdentityState,
}

/// Where a log is on disk. It changes when the partition is moved to another log directory.
#[derive(Clone)]
struct Place {
    /// `topic-N` in the volume's directory.
    directory: PathBuf,
    volume: Rc<Volume>,
    /// Of the file system that holds the directory: the volume's, unless a link leads elsewhere.
    room: Rc<DiskRoom>,
}

impl Place {
    fn new(directory: PathBuf, volume: Rc<Volume>) -> Place {
        Place { room: volume.room_for(&directory), directory, volume }
    }
}

/// See the module.
pub struct Log {
    id: PartitionId,
    name: TopicPartition,
    io: Io,
    place: RefCell<Place>,
    cold: Rc<ColdCache>,
    tails: Rc<TailCache>,
    end_at_open: Option<i64>,
    /// What appends are stamped with.
    leader_epoch: Cell<i32>,
    /// Producers append here, and not at another broker.
    is_leading: Cell<bool>,
    /// Followers may fetch batches before they are committed.
    replicates_early: Cell<bool>,
    /// A cluster member found the log at its start, and has not given it a role yet.
    awaits_role: Cell<bool>,
    state: RefCell<LogState>,
    /// Something was committed, or the status changed.
    progress: Notify,
    /// One at a time: a flush, and whatever else moves `written`.
    flushing: Semaphore,
    /// Whether the log waits in its volume's backlog.
    queued: Cell<bool>,
    /// The last write to its segments failed.
    failing: Cell<bool>,
    /// One append at a time is between its turn and its offsets, so that a later one cannot overtake it.
    placing: Semaphore,
    /// The options are the broker's defaults, and the topic may have others: nothing is deleted or rewritten by them.
    options_unknown: Cell<bool>,
    /// The options ask for a more durable lane than the one in use; the next append changes over first.
    lane_stale: Cell<bool>,
    /// One [`sync`](Self::sync) at a time. Taken before `flushing`.
    syncing: Semaphore,
    /// One writer of index files at a time: who closes segments, or a reader that found them wrong.
    indexing: Semaphore,
    /// One index is rebuilt at a time. Taken before `indexing`.
    rebuilding: Semaphore,
    /// The memory of the index entries of open and of closed segments.
    open_entries: IndexCharge,
    closed_entries: IndexCharge,
    last_damage: Cell<Option<Resumption>>,
    /// Segments are being closed beside appends.
    closes_beside: Cell<bool>,
    /// The active segment's index files are whole and durable up to where it was opened.
    indexed: Cell<bool>,
    /// Names what is in this log's files in the cold cache, whatever its directory is called. Another one
    /// once segments were replaced: what was read before then is of no use.
    content: Cell<u64>,
    /// Segment files are being replaced: they are not read meanwhile.
    replacing: Cell<bool>,
    replaced: Notify,
    /// That failed half-way, and why.
    half_replaced: RefCell<Option<Corruption>>,
    /// Its way to another log directory.
    relocation: RefCell<Option<Rc<Relocation>>>,
    traffic: Cell<Traffic>,
    pin: cut::SegmentPin,
    readers: caching::Readers,
    read_ends: read_ends::ReadEnds,
    /// Sockets may hold pages of the batches below this offset.
    sent_from_files: Cell<i64>,
}

impl Log {
    /// A log on what recovery found.
    ///
    /// # Panics
    /// If the seed has no identity: a bug of recovery.
    pub fn open(
        seed: LogSeed,
        volume: Rc<Volume>,
        cold: Rc<ColdCache>,
        tails: Rc<TailCache>,
        options: Arc<LogOptions>,
        leader_epoch: i32,
    ) -> Rc<Log> {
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
        let mut transactions = seed.transactions;
        let reach = Reach::found(seed.log_start, at_end, seed.told);
        transactions.settle(reach.high_watermark());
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
            reach,
            segments,
            stored_indexes: BTreeMap::new(),
            wrong_indexes: BTreeSet::new(),
            tail: Tail::with_chunks_of(tails.chunk_bytes()),
            carry: None,
            retired: VecDeque::new(),
            unsynced,
            true_sized: (at_end.position > 0).then_some(at_end.segment),
            linked_end: shared_segment::if_linked(volume.io(), &seed.directory, at_end),
            producers: seed.producers,
            transactions,
            epochs: seed.epochs,
            lane: Lane::Durable,
            leads: false,
            direct: Direct::default(),
            cleaned: seed.cleaned,
            moves: seed.moves,
            spill: seed.left_out.map(Spill::from),
            cut_below: [0, 0],
            is_being_cut: false,
            identity: IdentityState::default(),
        };
        Rc::new(Log {
            id,
            name,
            io: volume.io().clone(),
            place: RefCell::new(Place::new(seed.directory, volume)),
            open_entries: IndexCharge::new(&cold.indexes),
            closed_entries: IndexCharge::new(&cold.indexes),
            cold,
            tails,
            end_at_open,
            leader_epoch: Cell::new(leader_epoch),
            is_leading: Cell::new(seed.told.is_none()),
            replicates_early: Cell::new(false),
            awaits_role: Cell::new(false),
            state: RefCell::new(state),
            progress: Notify::new(),
            flushing: Semaphore::new(1),
            queued: Cell::new(false),
            failing: Cell::new(false),
            placing: Semaphore::new(1),
            options_unknown: Cell::new(false),
            lane_stale: Cell::new(false),
            syncing: Semaphore::new(1),
            indexing: Semaphore::new(1),
            rebuilding: Semaphore::new(1),
            last_damage: Cell::new(None),
            closes_beside: Cell::new(false),
            indexed: Cell::new(seed.indexed),
            content: Cell::new(content),
            replacing: Cell::new(false),
            replaced: Notify::new(),
            half_replaced: RefCell::new(None),
            relocation: RefCell::new(None),
            traffic: Cell::default(),
            pin: cut::SegmentPin::new(),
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
        self.place.borrow().directory.clone()
    }

    pub fn volume(&self) -> Rc<Volume> {
        Rc::clone(&self.place.borrow().volume)
    }

    /// The room for its segments.
    pub(crate) fn room(&self) -> Rc<DiskRoom> {
        Rc::clone(&self.place.borrow().room)
    }

    /// Whether its segments are on another file system than its journal.
    pub(crate) fn is_on_other_disk(&self) -> bool {
        let place = self.place.borrow();
        !Rc::ptr_eq(&place.room, &place.volume.room)
    }

    pub(crate) fn io(&self) -> &Io {
        &self.io
    }

    pub fn options(&self) -> Arc<LogOptions> {
        Arc::clone(&self.state.borrow().options)
    }

    /// The lowest offset that can be read.
    pub fn log_start(&self) -> i64 {
        self.state.borrow().reach.log_start()
    }

    /// The log start offset that survives a crash. It follows [`log_start`](Self::log_start) with the next checkpoint.
    pub fn durable_log_start(&self) -> i64 {
        self.state.borrow().reach.durable_start()
    }

    /// The offset after the last one that consumers may see.
    pub fn high_watermark(&self) -> i64 {
        self.state.borrow().reach.high_watermark()
    }

    /// The log end offset when this process opened or created the log. None if recovery could not restore the whole log.
    pub fn end_at_open(&self) -> Option<i64> {
        self.end_at_open
    }

    /// The offset after the last batch, committed or not.
    pub fn end(&self) -> i64 {
        self.state.borrow().reach.end()
    }

    /// The epoch that appends are stamped with. Alone, it is raised at every unclean start; with other brokers, see
    /// [`begin_epoch`](Self::begin_epoch).
    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch.get()
    }

    /// Bytes of all its segments.
    pub fn size_bytes(&self) -> u64 {
        self.state.borrow().segments.iter().map(|segment| segment.bytes).sum()
    }

    /// The number of its segments, including the active one.
    pub fn segment_count(&self) -> usize {
        self.state.borrow().segments.len()
    }

    /// Heap bytes of tail chunks and indexes.
    pub fn memory_bytes(&self) -> usize {
        let state = self.state.borrow();
        state.tail.memory_bytes() + state.segments.iter().map(Segment::memory_bytes).sum::<usize>()
    }

    /// The offset after the last one that readers of committed records may see: where the first open transaction begins.
    pub fn last_stable(&self) -> i64 {
        self.state.borrow().visible_end(Isolation::Committed)
    }

    /// Up to where readers see the log.
    pub fn visible_end(&self, isolation: Isolation) -> i64 {
        self.state.borrow().visible_end(isolation)
    }

    /// Resolves when something above `offset` is visible to such readers, or the log is gone.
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
    pub fn transaction_of(&self, producer_id: i64) -> Option<i64> {
        self.state.borrow().transactions.of_producer(producer_id)
    }

    /// Where `epoch` ends, as OffsetForLeaderEpoch wants it.
    pub fn epoch_end(&self, epoch: i32) -> EpochEnd {
        let state = self.state.borrow();
        state.epochs.end_of(epoch, self.leader_epoch.get(), state.visible_end(Isolation::Replica))
    }

    /// The epoch that wrote `offset`; -1 when unknown.
    pub fn epoch_of(&self, offset: i64) -> i32 {
        self.state.borrow().epochs.at(offset)
    }

    /// The leader epoch that a stored batch should have, if it has another one: no CRC covers it. Where the epochs
    /// are not known for each batch, any is right.
    pub(crate) fn epoch_expected(&self, header: &BatchHeader) -> Option<i32> {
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

    /// Its directory is, or is about to be, somebody else's: nothing is done by path any more.
    pub(crate) fn is_removed(&self) -> bool {
        matches!(self.state.borrow().status, Status::Removed)
    }

    /// A shutdown has begun.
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
            Status::Open | Status::Closing => self.left_out().map_or(Ok(()), |cause| Err(cause.into())),
            Status::Removed => Err(ReadError::Removed),
            Status::Corrupt(corruption) => Err(corruption.clone().into()),
        }
    }

    /// Refuses appends from now on; reads go on.
    pub(crate) fn close_to_appends(&self) {
        let mut state = self.state.borrow_mut();
        if matches!(state.status, Status::Open) {
            state.status = Status::Closing;
        }
        drop(state);
        self.progress.notify_all();
    }

    /// Sequence of the first commit that is still needed to recover this log; None when none is.
    pub(crate) fn first_needed_sequence(&self, lane: Lane) -> Option<u64> {
        let state = self.state.borrow();
        if state.lane != lane {
            return None;
        }
        state.first_needed_sequence()
    }

    /// What another `Log` needs to go on from here. Meaningful when everything is written and synced.
    pub(crate) fn to_seed(&self) -> LogSeed {
        let state = self.state.borrow();
        let created = state.segments.iter().filter(|segment| segment.created);
        LogSeed {
            id: Some(self.id),
            name: Some(self.name.clone()),
            directory: self.directory(),
            // With less than `Disk`, a deletion may have outlived what it deleted.
            log_start: state.reach.log_start().min(state.reach.end()),
            segments: created.map(|s| SegmentSeed { base_offset: s.base_offset, bytes: s.bytes }).collect(),
            active_base: state.active().base_offset,
            end_offset: state.reach.end(),
            epochs: state.epochs.clone(),
            producers: state.producers.clone(),
            indexed: self.indexed.get(),
            cleaned: state.cleaned,
            moves: state.moves,
            transactions: state.transactions.clone(),
            corruption: None,
            left_out: None,
            told: state.reach.told(),
        }
    }

    /// Whether the oldest chunk in memory is at or before the one that starts at this offset.
    pub(super) fn holds_chunk(&self, first_offset: i64) -> bool {
        self.state
            .borrow()
            .tail
            .chunks()
            .front()
            .is_some_and(|chunk| chunk.sealed && chunk.first_offset() <= first_offset)
    }

    /// Its segments cannot be written for now.
    pub(crate) fn is_failing(&self) -> bool {
        self.failing.get()
    }

    /// Drops the oldest chunk if its segment has all of it. Says whether it did.
    pub(crate) fn drop_oldest_chunk(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let written = state.reach.written().offset;
        let droppable =
            |chunk: &tail::Chunk| chunk.sealed && chunk.is_written() && chunk.end_offset <= written;
        state.tail.chunks().front().is_some_and(droppable) && self.drop_front(&mut state)
    }

    fn drop_front(&self, state: &mut LogState) -> bool {
        let Some(chunk) = state.tail.chunks_mut().pop_front() else { return false };
        self.tails.dropped(&self.volume().tails, chunk.capacity(), state.tail.chunks().is_empty());
        let kept = state.recoverable();
        let needed = chunk.end_offset > kept;
        if let Some(first_sequence) = chunk.sequence_from(kept).filter(|_| needed) {
            state.retired.push_back(Retired { end_offset: chunk.end_offset, first_sequence });
        }
        true
    }

    pub(crate) fn has_tail(&self) -> bool {
        !self.state.borrow().tail.chunks().is_empty()
    }

    /// A snapshot of what a checkpoint stores.
    pub(crate) fn with_state<R>(&self, view: impl FnOnce(&LogState) -> R) -> R {
        view(&self.state.borrow())
    }
}

impl LogState {
    /// Up to where readers see the log.
    fn visible_end(&self, isolation: Isolation) -> i64 {
        let unstable = match isolation {
            Isolation::Replica => return self.reach.fetchable(),
            Isolation::Uncommitted => None,
            Isolation::Committed => self.transactions.first_unstable(),
        };
        let (log_start, high_watermark) = (self.reach.log_start(), self.reach.high_watermark());
        unstable.map_or(high_watermark, |first| first.max(log_start).min(high_watermark))
    }

    /// The high watermark may have risen.
    fn settle_transactions(&mut self) {
        self.transactions.settle(self.reach.high_watermark());
    }

    pub(crate) fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    pub(crate) fn producers(&self) -> &Producers {
        &self.producers
    }

    pub(crate) fn epochs(&self) -> &EpochHistory {
        &self.epochs
    }

    pub(crate) fn log_start(&self) -> i64 {
        self.reach.log_start()
    }

    /// Everything below it was compacted.
    pub(crate) fn cleaned(&self) -> i64 {
        self.cleaned
    }

    /// How often it was moved to another log directory.
    pub(crate) fn moves(&self) -> u32 {
        self.moves
    }

    /// The offset that the next batch gets.
    pub(crate) fn end(&self) -> i64 {
        self.reach.end()
    }

    /// What consumers may see, where that is told.
    pub(crate) fn told(&self) -> Option<i64> {
        self.reach.told()
    }

    /// By lane: what commits below these sequences have of the log was cut off.
    pub(crate) fn cut_below(&self) -> [u64; 2] {
        self.cut_below
    }

    /// Everything before it survives without the journal.
    pub(crate) fn synced(&self) -> LogPosition {
        self.reach.synced()
    }

    /// Bytes that no segment file has yet.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.tail.unwritten_bytes()
    }

    /// Whether the cached journal must keep all that it has of the log until the next checkpoint.
    pub(crate) fn awaits_checkpoint(&self) -> bool {
        self.lane == Lane::Cached && !self.leads && self.reach.end() > self.reach.checkpointed().offset
    }

    /// Whether a start that scans from a checkpoint's position finds all that is written, after the failures that the lane covers.
    /// A deleted segment is never synced, so a power loss can leave a hole in it. It is complete in the page cache, though, and its
    /// file stays until a later checkpoint is durable.
    fn is_joined_to(&self, position: LogPosition) -> bool {
        self.lane == Lane::Cached
            || self.segments.first().is_none_or(|first| first.base_offset <= position.segment)
    }

    /// Everything below this offset is found without the journal after what its lane is proof against. The kernel keeps
    /// what was written to segments when the process ends.
    fn recoverable(&self) -> i64 {
        if self.leads && self.lane == Lane::Cached {
            self.kept().max(self.reach.written().offset)
        } else {
            self.kept()
        }
    }

    /// Sequence of the first commit that holds something which is nowhere else, as far as its lane promises.
    fn first_needed_sequence(&self) -> Option<u64> {
        let kept = self.recoverable();
        let retired = self.retired.iter().find(|retired| retired.end_offset > kept);
        retired.map(|retired| retired.first_sequence).or_else(|| self.tail.sequence_from(kept))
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
        self.active_mut().phase = Phase::Closing;
        let segment = Segment::new(self.reach.end(), &self.options, random);
        self.segments.push(segment);
    }

    fn segment_mut(&mut self, base_offset: i64) -> Option<&mut Segment> {
        let at = self.segments.binary_search_by_key(&base_offset, |segment| segment.base_offset).ok()?;
        self.segments.get_mut(at)
    }
}

/// Offsets without a record between the end of a log and the batch behind it. More than that are not possible in one segment.
fn gap_between(end: i64, base_offset: i64) -> u32 {
    u32::try_from(base_offset.saturating_sub(end)).unwrap_or(u32::MAX)
}

/// Found segments, and the one to append to: found as well, or new.
fn open_segments(seeds: &[SegmentSeed], active_base: i64, options: &LogOptions) -> Vec<Segment> {
    let mut segments: Vec<Segment> =
        seeds.iter().map(|seed| Segment::found(seed.base_offset, seed.bytes)).collect();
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
            state.reach.commit(end_offset);
            state.settle_transactions();
            state.tail.has_backlog()
        };
        if backlog {
            self.enqueue();
        }
        self.progress.notify_all();
    }

    fn delayed(self: Rc<Self>) {
        self.progress.notify_all();
    }

    fn failed(self: Rc<Self>) {
        self.progress.notify_all();
    }
}
