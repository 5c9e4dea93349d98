//! The commits of one lane that wait to be written. All shards of a [stream](super::stream) fill them, under one lock.
//!
//! An entry gets its commit's sequence when it is queued, and that is above every commit that has been started. The queue also carries
//! what the committer and the other shards must know of each other: which commits have ended, how full the journal is, and which
//! commits each shard still [needs](super::needs).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use thalweg_engine_format::unit::Sequence;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::sync::Signal;

use super::commit::Entry;
use super::file::Lane;
use super::group::Group;
use super::needs::Needs;
use crate::bounds::{COMMITS_IN_FLIGHT_MAX, CONCURRENT_COMMIT_BYTES_MIN};

pub(super) struct Queue {
    lane: Lane,
    state: Mutex<State>,
    /// Whether the committer could open the journal. Unset until it has tried.
    opened: OnceLock<Result<(), IoFailure>>,
    /// Everything up to this commit is durable, without a gap.
    committed: AtomicU64,
    /// Everything up to this commit is durable or has failed.
    ended: AtomicU64,
    /// Whether the writer has written its last commit.
    is_finished: AtomicBool,
    /// Commits that have failed with ENOSPC, and are being retried.
    blocked: AtomicUsize,
    /// Copies from `state`, which each append reads.
    is_stuck: AtomicBool,
    is_half_full: AtomicBool,
    is_nearly_full: AtomicBool,
    /// Raised for the writer when a commit may start.
    pub work: Signal,
    /// Raised for the owner of the files when there are [`Orders`].
    pub ordered: Signal,
    /// Raised for a seat when its commits have ended or are stuck, and when it should free space.
    pub news: Vec<Signal>,
}

struct State {
    groups: VecDeque<Group>,
    next_sequence: Sequence,
    /// Commits that the writer has taken, and that have not ended.
    in_flight: usize,
    /// Set while the next commit has waited too long for journal or disk space.
    stuck: Option<IoFailure>,
    fill: Fill,
    needs: Needs,
    orders: Orders,
    /// The size that each seat's sweep allows the journal.
    sweeps: Vec<Option<u64>>,
    /// The last commit of the latest file for which a forced flush was reported.
    forced: Sequence,
}

/// How full the journal's files are.
#[derive(Clone, Copy, Default)]
pub(super) struct Fill {
    pub has_files: bool,
    /// The oldest records should be flushed to segments now.
    pub is_half_full: bool,
    /// Appends would soon have to wait.
    pub is_nearly_full: bool,
    /// A commit is waiting for space.
    pub is_awaited: bool,
    /// The largest commit that fits the existing files now.
    pub room_bytes: u64,
    /// The last commit in the oldest full file; None if no full file has needed commits.
    pub oldest_full: Option<Sequence>,
    /// Bytes of all commits since the journal was opened.
    pub committed_bytes: u64,
    pub total_bytes: u64,
    pub wanted_bytes: u64,
}

/// What the shards have asked of the journal's files. The newest order of each kind counts.
#[derive(Default)]
pub(super) struct Orders {
    /// Free the files below this commit. The flush that allows it began at these committed bytes.
    pub free: Option<(Sequence, u64)>,
    /// So many logs had to flush so many bytes to free a file.
    pub forced_flush: Option<(usize, u64)>,
    pub overflow_bytes_max: Option<u64>,
    /// The size that sweeps allow, or that there is none any more.
    pub sweep_bytes: Option<Option<u64>>,
}

/// Where a queued entry goes.
#[derive(Clone, Copy)]
pub(super) enum Placement {
    /// The last commit, or a new one if that is full. It may make that commit atomic.
    Last { is_atomic: bool },
    /// The commit in which room is [reserved](Queue::reserve_atomic) for it.
    Reserved(Sequence),
}

impl Queue {
    pub fn new(lane: Lane, seats: usize) -> Queue {
        let state = State {
            groups: VecDeque::new(),
            next_sequence: Sequence::new(1),
            in_flight: 0,
            stuck: None,
            fill: Fill::default(),
            needs: Needs::new(seats),
            orders: Orders::default(),
            sweeps: vec![None; seats],
            forced: Sequence::NONE,
        };
        Queue {
            lane,
            state: Mutex::new(state),
            opened: OnceLock::new(),
            committed: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            is_finished: AtomicBool::new(false),
            blocked: AtomicUsize::new(0),
            is_stuck: AtomicBool::new(false),
            is_half_full: AtomicBool::new(false),
            is_nearly_full: AtomicBool::new(false),
            work: Signal::default(),
            ordered: Signal::default(),
            news: (0..seats).map(|_| Signal::default()).collect(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A shard's panic stops all shards, and they must be able to drop their seats.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn note_opened(&self, outcome: Result<(), IoFailure>) {
        self.opened.get_or_init(|| outcome);
        self.wake_seats();
    }

    pub fn opened(&self) -> Option<Result<(), IoFailure>> {
        self.opened.get().cloned()
    }

    pub fn wake_committer(&self) {
        self.work.raise();
        self.ordered.raise();
    }

    fn wake_seats(&self) {
        self.news.iter().for_each(Signal::raise);
    }

    /// Ends all commits that are not durable yet, present and future, because nothing will write them.
    pub fn abandon(&self, failure: &IoFailure) {
        self.ended.store(u64::MAX, Ordering::Release);
        self.is_finished.store(true, Ordering::Release);
        self.note_opened(Err(failure.clone()));
    }

    /// Queues an entry, and returns the sequence of its commit.
    pub fn push(&self, seat: usize, entry: Entry, placement: Placement) -> Sequence {
        let mut state = self.lock();
        let group = match placement {
            Placement::Last { is_atomic } => {
                let group = state.open_group(1, entry.bytes.len());
                group.is_atomic |= is_atomic;
                group
            }
            Placement::Reserved(sequence) => {
                let group = state.reserved_group(sequence);
                group.release_reserved(1, entry.bytes.len());
                group
            }
        };
        let sequence = group.sequence;
        group.add(entry);
        if state.needs.note_entry(seat, sequence) {
            state.reserved_group(sequence).seats.push(seat);
        }
        self.unlock_and_start(state);
        sequence
    }

    /// Makes sure that the next entry joins a commit after `floor`, and returns the earliest that it can join.
    pub fn open_commit_after(&self, floor: Sequence, entries: usize, bytes: usize) -> Sequence {
        let mut state = self.lock();
        while state.open_group(entries, bytes).sequence <= floor {
            state.push_group();
        }
        state.open_group(entries, bytes).sequence
    }

    /// Reserves room for `entries` with `bytes` in total in one atomic commit, which does not start without them.
    pub fn reserve_atomic(&self, entries: usize, bytes: usize) -> Sequence {
        let mut state = self.lock();
        let group = state.open_group(entries, bytes);
        group.reserve_atomic(entries, bytes);
        group.sequence
    }

    /// Gives up the room for `entries` that were reserved, and will not come.
    pub fn cancel_reserved(&self, sequence: Sequence, entries: usize) {
        let mut state = self.lock();
        state.reserved_group(sequence).release_reserved(entries, 0);
        self.unlock_and_start(state);
    }

    fn unlock_and_start(&self, state: MutexGuard<'_, State>) {
        let may_start = state.may_start(self.lane);
        drop(state);
        if may_start {
            self.work.raise();
        }
    }

    /// Queues a commit without entries, unless another one is queued.
    pub fn push_empty(&self) {
        let mut state = self.lock();
        if state.groups.is_empty() {
            state.push_group();
        }
    }

    /// The next commit, if it may start.
    pub fn take_next(&self) -> Option<Group> {
        let mut state = self.lock();
        let next = state.may_start(self.lane).then(|| state.groups.pop_front()).flatten()?;
        state.in_flight += 1;
        Some(next)
    }

    /// Returns the commit that was taken last, because it cannot start yet.
    pub fn put_back(&self, group: Group) {
        let mut state = self.lock();
        state.in_flight -= 1;
        state.groups.push_front(group);
    }

    /// The entries of the next commit, and its bytes in the journal.
    pub fn peek(&self) -> Option<(usize, usize)> {
        self.lock().groups.front().map(|next| (next.entries.len(), next.padded_bytes()))
    }

    /// Publishes the outcome of a commit that the writer has taken.
    pub fn end(&self, group: Group, is_durable: bool) {
        let Group { sequence, entries, seats, .. } = group;
        // A log may reuse its memory as soon as it learns the outcome.
        drop(entries);
        self.lock().in_flight -= 1;
        if is_durable {
            let previous = self.committed.swap(sequence.get(), Ordering::AcqRel);
            assert_eq!(sequence.get(), previous + 1, "commits are acknowledged out of order");
        }
        self.ended.fetch_max(sequence.get(), Ordering::AcqRel);
        seats.into_iter().for_each(|seat| self.news[seat].raise());
    }

    pub fn finish(&self) {
        self.is_finished.store(true, Ordering::Release);
        self.wake_seats();
    }

    pub fn is_finished(&self) -> bool {
        self.is_finished.load(Ordering::Acquire)
    }

    #[inline]
    pub fn committed(&self) -> Sequence {
        Sequence::new(self.committed.load(Ordering::Acquire))
    }

    #[inline]
    pub fn ended(&self) -> Sequence {
        Sequence::new(self.ended.load(Ordering::Acquire))
    }

    pub fn next_sequence(&self) -> Sequence {
        self.lock().next_sequence
    }

    /// Records that the retries of a commit on a full disk begin or end.
    pub fn set_blocked(&self, is_blocked: bool) {
        if is_blocked {
            self.blocked.fetch_add(1, Ordering::Release);
        } else {
            self.blocked.fetch_sub(1, Ordering::Release);
        }
        self.wake_seats();
    }

    pub fn is_blocked(&self) -> bool {
        self.blocked.load(Ordering::Acquire) > 0
    }

    /// Sets or clears the reason why the next commit has waited too long. The shards then time out their requests.
    pub fn set_stuck(&self, cause: Option<IoFailure>) {
        let is_stuck = cause.is_some();
        self.lock().stuck = cause;
        self.is_stuck.store(is_stuck, Ordering::Release);
        if is_stuck {
            self.wake_seats();
        }
    }

    #[inline]
    pub fn stuck(&self) -> Option<IoFailure> {
        if self.is_stuck.load(Ordering::Acquire) { self.lock().stuck.clone() } else { None }
    }

    /// Records how full the files are, and wakes the shards that should free the oldest one and do not know that yet.
    pub fn publish(&self, fill: Fill) {
        let mut state = self.lock();
        state.fill = fill;
        self.is_half_full.store(fill.is_half_full, Ordering::Relaxed);
        self.is_nearly_full.store(fill.is_nearly_full, Ordering::Relaxed);
        let oldest = fill.oldest_full.filter(|_| fill.is_half_full && state.orders.free.is_none());
        let asked = oldest.map(|oldest| state.needs.ask_to_free(oldest));
        drop(state);
        asked.into_iter().flatten().for_each(|seat| self.news[seat].raise());
    }

    pub fn fill(&self) -> Fill {
        self.lock().fill
    }

    #[inline]
    pub fn is_nearly_full(&self) -> bool {
        self.is_nearly_full.load(Ordering::Relaxed)
    }

    /// Whether the journal is half full, and it is up to this seat to free the oldest file.
    pub fn needs_flush(&self, seat: usize) -> bool {
        self.is_half_full.load(Ordering::Relaxed) && {
            let state = self.lock();
            state.orders.free.is_none() && state.needs.should_free(seat, state.fill.oldest_full)
        }
    }

    /// Whether a commit of `padded_bytes` can be written after the queued ones without a new file or a checkpoint.
    pub fn has_room_for(&self, padded_bytes: usize) -> bool {
        let state = self.lock();
        let bytes = state.groups.iter().map(Group::padded_bytes).sum::<usize>() + padded_bytes;
        !state.fill.is_awaited && bytes as u64 <= state.fill.room_bytes
    }

    /// See [`Needs::record`].
    pub fn record(&self, seat: usize, needed: Sequence) {
        self.lock().needs.record(seat, needed);
    }

    /// Whether the seat's latest part of the checkpoint needs any commit.
    pub fn has_recorded(&self, seat: usize) -> bool {
        self.lock().needs.has_recorded(seat)
    }

    /// The first commit that a checkpoint with every seat's latest part needs.
    pub fn first_recorded(&self) -> Sequence {
        // The lock keeps an entry from joining a commit below the result.
        let state = self.lock();
        state.needs.first_recorded(self.committed().next())
    }

    /// Records that a seat needs no commit below `needed`. In the cached lane, that orders the release of what no seat needs. The
    /// durable lane's files are freed only as far as a durable checkpoint says.
    pub fn release(&self, seat: usize, needed: Sequence, committed_bytes: u64) {
        let mut state = self.lock();
        state.needs.release(seat, needed);
        if self.lane == Lane::Cached {
            state.orders.free =
                Some((state.needs.first_unreleased(self.committed().next()), committed_bytes));
        }
    }

    /// Only the first report for a file counts, so that the journal does not grow once for each shard.
    pub fn note_forced_flush(&self, logs: usize, bytes: u64) {
        let mut state = self.lock();
        let file = state.fill.oldest_full.unwrap_or_default();
        if std::mem::replace(&mut state.forced, file) != file {
            state.orders.forced_flush = Some((logs, bytes));
        }
    }

    pub fn allow_overflow(&self, bytes_max: u64) {
        self.lock().orders.overflow_bytes_max = Some(bytes_max);
    }

    pub fn set_sweep(&self, seat: usize, bytes: Option<u64>) {
        let mut state = self.lock();
        state.sweeps[seat] = bytes;
        state.orders.sweep_bytes = state.sweeps.iter().copied().max();
    }

    pub fn take_orders(&self) -> Orders {
        std::mem::take(&mut self.lock().orders)
    }
}

impl State {
    /// The last queued group, or a new one if that has no room for these entries.
    fn open_group(&mut self, entries: usize, bytes: usize) -> &mut Group {
        if !self.groups.back().is_some_and(|group| group.takes(entries, bytes)) {
            self.push_group();
        }
        let last = self.groups.len() - 1;
        &mut self.groups[last]
    }

    fn push_group(&mut self) {
        self.groups.push_back(Group::new(self.next_sequence));
        self.next_sequence = self.next_sequence.next();
    }

    /// A group that the writer cannot have taken.
    fn reserved_group(&mut self, sequence: Sequence) -> &mut Group {
        let group = self.groups.iter_mut().rfind(|group| group.sequence == sequence);
        group.unwrap_or_else(|| panic!("commit {sequence:?} has started without its entries"))
    }

    /// Whether the next commit may start. It may if none is in flight, and otherwise only if it is large
    /// enough, since each write costs the device and the committer about the same. The cached lane has one commit
    /// in flight, because the kernel serializes buffered writes to a file.
    ///
    /// An atomic commit waits for all earlier ones. If one of them were lost, its entries would continue only some of their logs.
    fn may_start(&self, lane: Lane) -> bool {
        let Some(next) = self.groups.front().filter(|next| next.is_complete()) else { return false };
        self.in_flight == 0
            || self.in_flight < COMMITS_IN_FLIGHT_MAX
                && lane == Lane::Durable
                && !next.is_atomic
                && (next.payload_bytes >= CONCURRENT_COMMIT_BYTES_MIN || self.groups.len() > 1)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use thalweg_engine_io::id::PartitionId;

    use super::*;
    use crate::bounds::COMMIT_BYTES_MAX;

    const LAST: Placement = Placement::Last { is_atomic: false };

    fn entry(bytes: usize) -> Entry {
        let partition = PartitionId { topic: uuid::Uuid::nil(), index: 0 };
        Entry { partition, bytes: Bytes::from(vec![0; bytes]), gap: 0 }
    }

    #[test]
    fn the_entries_of_all_shards_share_a_commit() {
        let queue = Queue::new(Lane::Durable, 3);
        assert_eq!([2, 0, 2].map(|seat| queue.push(seat, entry(10), LAST).get()), [1, 1, 1]);
        let group = queue.take_next().unwrap();
        assert_eq!((group.entries.len(), &group.seats[..]), (3, &[2, 0][..]));
        assert_eq!(queue.push(2, entry(10), LAST).get(), 2);
    }

    #[test]
    fn another_shard_neither_splits_an_atomic_commit_nor_starts_it_early() {
        let queue = Queue::new(Lane::Durable, 2);
        let atomic = queue.reserve_atomic(2, COMMIT_BYTES_MAX);
        queue.push(0, entry(10), Placement::Reserved(atomic));
        assert_eq!(queue.push(1, entry(20), LAST), atomic.next());
        assert!(queue.take_next().is_none());
        assert_eq!(queue.push(0, entry(COMMIT_BYTES_MAX - 10), Placement::Reserved(atomic)), atomic);
        assert!(queue.take_next().is_some_and(|group| group.is_atomic && group.entries.len() == 2));
    }
}
