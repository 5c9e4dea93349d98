//! A log as the sum of its owners. Those here have locks and flags that tasks use across yields; the others are in its state.

use std::cell::{Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::Corruption;
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::io::prefetch::{Depth, prefetch, prefetch_counted};
use thalweg_engine_io::reactor::Io;

use super::append::traffic::TrafficCounter;
use super::files::Files;
use super::index::Indexer;
use super::offsets::LogOffsets;
use super::read::Reader;
use super::replica::Replica;
use super::state::{Appender, Flusher};
use super::status::Status;
use super::tail::Tail;
use super::watch::Progress;
use super::{ColdReader, Isolation, LogState, Segment, TailCache};
use crate::log::Traffic;
use crate::log::prefetch::{Upcoming, prefetch_append, prefetch_read};
use crate::log::watch::LogWatch;
use crate::volume::Volume;

/// One partition's log; see the module documentation.
pub struct Log {
    pub(super) id: PartitionId,
    pub(super) name: TopicPartition,
    pub(super) io: Io,
    pub(super) cold: Rc<ColdReader>,
    pub(super) tails: Rc<TailCache>,
    pub(super) state: RefCell<LogState>,
    pub(super) appender: Appender,
    pub(super) flusher: Flusher,
    pub(super) files: Files,
    pub(super) indexer: Indexer,
    pub(super) reader: Reader,
    pub(super) replica: Replica,
    pub(super) progress: Progress,
    pub(super) traffic: TrafficCounter,
}

impl Log {
    /// Opens a log from its recovered state.
    ///
    /// # Panics
    /// If the seed has no id or name, which is a bug in recovery.
    pub fn open(
        mut seed: LogSeed,
        volume: Rc<Volume>,
        cold: Rc<ColdReader>,
        tails: Rc<TailCache>,
        options: Arc<LogOptions>,
        leader_epoch: i32,
    ) -> Rc<Log> {
        let (Some(id), Some(name)) = (seed.id, seed.name.take()) else { panic!("a log without identity") };
        let tail = Tail::with_chunks_of(tails.chunk_bytes());
        Rc::new(Log {
            id,
            name,
            io: volume.io().clone(),
            appender: Appender::new(id),
            flusher: Flusher::new(id),
            files: Files::new(id, seed.directory.clone(), Rc::clone(&volume), cold.new_key()),
            indexer: Indexer::new(id, &cold.indexes, seed.indexed),
            reader: Reader::default(),
            replica: Replica::new(&seed, leader_epoch),
            progress: Progress::default(),
            traffic: TrafficCounter::default(),
            state: RefCell::new(LogState::recovered(seed, &volume, tail, options)),
            cold,
            tails,
        })
    }

    pub fn id(&self) -> PartitionId {
        self.id
    }

    pub fn name(&self) -> &TopicPartition {
        &self.name
    }

    pub fn io(&self) -> &Io {
        &self.io
    }

    pub fn options(&self) -> Arc<LogOptions> {
        Arc::clone(self.state().options())
    }

    /// All offsets of the log at this moment.
    pub fn offsets(&self) -> LogOffsets {
        *self.state.borrow().offsets()
    }

    /// The lowest offset of the log, on disk or [in remote storage](Self::is_remote).
    pub fn log_start(&self) -> Offset {
        self.state.borrow().log_start()
    }

    /// The log start offset that survives a crash. It follows [`log_start`](Self::log_start) with the next checkpoint.
    pub fn durable_log_start(&self) -> Offset {
        self.state.borrow().offsets().durable_start()
    }

    /// The offset after the last one that consumers may see.
    pub fn high_watermark(&self) -> Offset {
        self.state.borrow().high_watermark()
    }

    /// The offset after the last batch, committed or not.
    pub fn end(&self) -> Offset {
        self.state.borrow().end()
    }

    /// The total size of the log's segments.
    pub fn size_bytes(&self) -> u64 {
        self.state.borrow().segments().bytes()
    }

    /// The number of segments, including the active one.
    pub fn segment_count(&self) -> usize {
        self.state.borrow().segments().len()
    }

    /// Heap bytes of tail chunks and indexes.
    pub fn memory_bytes(&self) -> usize {
        let state = self.state.borrow();
        state.tail().memory_bytes() + state.segments().iter().map(Segment::memory_bytes).sum::<usize>()
    }

    /// The last stable offset (LSO): the first offset of the earliest open transaction, or else the high watermark.
    pub fn last_stable_offset(&self) -> Offset {
        self.state.borrow().visible_end(Isolation::Committed)
    }

    /// The offset after the last record that is visible at this isolation level.
    pub fn visible_end(&self, isolation: Isolation) -> Offset {
        self.state.borrow().visible_end(isolation)
    }

    /// The state from which another `Log` can continue. Valid only when everything is written and synced.
    pub fn to_seed(&self) -> LogSeed {
        let state = self.state.borrow();
        let created = state.segments().iter().filter(|segment| segment.created());
        LogSeed {
            id: Some(self.id),
            name: Some(self.name.clone()),
            directory: self.directory(),
            // With a durability below `Disk`, a new log start offset may survive a crash that loses the
            // records below it.
            log_start: state.local_start().min(state.end()).get(),
            segments: created
                .map(|s| SegmentSeed { base_offset: s.base_offset(), bytes: s.bytes() })
                .collect(),
            active_base: state.active().base_offset(),
            end_offset: state.end().get(),
            epochs: state.stored_epochs(),
            producers: state.producers().table.clone(),
            indexed: self.indexer.is_active_indexed(),
            first_dirty_offset: state.history().first_dirty_offset.get(),
            moves: state.history().moves,
            transactions: state.producers().transactions.clone(),
            corruption: None,
            unflushed: None,
            high_watermark: state.offsets().external_high_watermark().map(Offset::get),
        }
    }

    /// Returns the traffic since the last call, and resets the counters.
    pub fn take_traffic(&self) -> Traffic {
        self.traffic.take()
    }

    /// The log's state, for a question. Do not keep it across a yield or a change of the log.
    pub fn state(&self) -> Ref<'_, LogState> {
        self.state.borrow()
    }

    /// Where the log's files are, and who may change them.
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// Runs `view` on the log's state, for example to build a checkpoint.
    pub fn with_state<R>(&self, view: impl FnOnce(&LogState) -> R) -> R {
        view(&self.state.borrow())
    }

    /// The offset after the last record that is as durable on this broker as the topic requires.
    pub fn committed(&self) -> Offset {
        self.state.borrow().offsets().committed()
    }

    /// Why the partition is not served, if it is corrupt.
    pub fn corruption(&self) -> Option<Corruption> {
        self.state.borrow().status().corruption()
    }

    /// Whether the log is neither closing, removed nor corrupt.
    pub fn is_open(&self) -> bool {
        matches!(self.state.borrow().status(), Status::Open)
    }

    /// Whether the log was removed. Its path may then belong to another log, so no file may be accessed by path.
    pub fn is_removed(&self) -> bool {
        matches!(self.state.borrow().status(), Status::Removed)
    }

    /// Rejects all further appends. Reads still work.
    pub fn close_to_appends(&self) {
        let mut state = self.state.borrow_mut();
        state.begin_closing();
        self.announce_progress(&state);
    }

    /// The memory of the index entries that are not written to a file, as last counted.
    pub fn index_entry_bytes(&self) -> usize {
        self.indexer.entry_bytes()
    }

    /// Arms `watch`, unless it is armed already. Returns false if the log is closed, removed or corrupt: it will report nothing.
    pub fn watch(&self, watch: &LogWatch, isolation: Isolation) -> bool {
        if self.is_open() {
            self.progress.arm(watch, isolation, &self.state(), self.role());
        }
        self.is_open()
    }

    /// Wakes the tasks that wait for this log, and informs its watches.
    pub(super) fn announce_progress(&self, state: &LogState) {
        self.progress.wake_tasks();
        self.progress.inform_watches(state, self.role());
    }

    /// Resolves when the record at `offset` is visible at this isolation level, or the log is closed, removed
    /// or corrupt.
    pub async fn wait_past(&self, offset: Offset, isolation: Isolation) {
        self.wait_until(|state| state.visible_end(isolation) > offset).await;
    }

    pub(super) async fn wait_until(&self, is_reached: impl Fn(&LogState) -> bool) {
        loop {
            let progress = self.progress.next_change();
            if self.with_state(&is_reached) || !self.is_open() {
                return;
            }
            progress.await;
        }
    }

    pub fn prefetch(&self, depth: Depth, upcoming: Upcoming<'_>) {
        if depth == Depth::Struct {
            return prefetch_counted(self);
        }
        if !matches!(upcoming, Upcoming::Append(_)) || self.replica.replicates_early() {
            self.progress.prefetch_watches(depth);
        }
        match upcoming {
            Upcoming::Append(batches) => prefetch_append(self, depth, batches),
            Upcoming::Commit if depth == Depth::Parts => {
                self.progress.prefetch_tasks();
                self.state.borrow().tail().chunks().iter().rev().take(2).for_each(prefetch);
            }
            // The commit releases its reference to the chunk's memory.
            Upcoming::Commit if depth == Depth::Lists => prefetch_read(self, depth),
            Upcoming::Fetch(offset) if offset < self.end().get() => prefetch_read(self, depth),
            Upcoming::Commit | Upcoming::Fetch(_) => (),
        }
    }
}
