//! The task that turns queued groups into commits: two writes in flight (one in the cached lane), acknowledged in order.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use thalweg_engine_format::unit::Sequence;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::PAGE_BYTES;

use super::appender::Journal;
use super::commit::{self, CommitId, CommitLink};
use super::file::Lane;
use super::group::Group;
use super::space::Slot;
use super::window::{Ended, Window};
use super::write::Encoded;
use crate::bounds::{COMMIT_TIMEOUT_MS, COMMIT_YIELDS_BELOW_BYTES, COMMIT_YIELDS_MAX, EMPTY_COMMIT_AFTER_MS};
use crate::disk::DelayCause;

/// The state of the writing task.
pub(super) struct CommitWriter {
    journal: Rc<Journal>,
    window: Window,
    previous_crc: u32,
    /// The highest sequence up to which a durable commit records all commits as durable.
    attested: Sequence,
    /// Sequence of the last durable commit with batches in it.
    last_with_batches: Sequence,
}

impl CommitWriter {
    pub fn new(journal: Rc<Journal>) -> CommitWriter {
        CommitWriter {
            journal,
            window: Window::default(),
            previous_crc: 0,
            attested: Sequence::NONE,
            last_with_batches: Sequence::NONE,
        }
    }

    /// Writes commits until the journal closes and all queued ones have ended.
    pub async fn run(&mut self) {
        loop {
            self.let_more_arrive().await;
            self.start_commits().await;
            if !self.window.is_empty() {
                self.progress().await;
            } else if self.journal.queue.borrow().is_empty() {
                if self.journal.closing.get() {
                    break;
                }
                self.wait_for_work().await;
            }
        }
        self.attest().await;
    }

    /// Yields the CPU before a small commit, for as long as that adds batches to it. On a contended core, the
    /// shards and clients that would send them are waiting for this core.
    async fn let_more_arrive(&self) {
        let io = &self.journal.io;
        if !self.window.is_empty() || !io.driver().is_cpu_contended() {
            return;
        }
        let mut before = 0;
        for _ in 0..COMMIT_YIELDS_MAX {
            let next =
                self.journal.queue.borrow().front().map(|next| (next.entries.len(), padded_bytes(next)));
            let Some((entries, bytes)) = next else { return };
            if entries == before || bytes >= COMMIT_YIELDS_BELOW_BYTES {
                return;
            }
            before = entries;
            io.driver().yield_cpu();
            // The first loop turn receives their requests, and the second appends them.
            io.yield_now().await;
            io.yield_now().await;
        }
    }

    /// Starts the commits that are ready. It waits for journal space only with no commit in flight, because
    /// the checkpoint that frees space waits for those commits.
    async fn start_commits(&mut self) {
        while self.journal.may_start() {
            if let Some(failure) = self.journal.failure() {
                if !self.window.is_empty() {
                    return;
                }
                let Some(group) = self.pop() else { return };
                group.finish(Err(failure));
                continue;
            }
            let Some((sequence, bytes)) = self.next_bytes() else { return };
            match self.journal.space.take_now(bytes, sequence) {
                Some(slot) => self.start_next(slot),
                None if self.window.is_empty() => self.start_when_there_is_room(bytes, sequence).await,
                None => return,
            }
        }
    }

    /// Sequence of the next group, and its bytes in the journal.
    fn next_bytes(&self) -> Option<(Sequence, usize)> {
        let queue = self.journal.queue.borrow();
        let next = queue.front()?;
        Some((next.sequence, padded_bytes(next)))
    }

    fn pop(&self) -> Option<Group> {
        self.journal.queue.borrow_mut().pop_front()
    }

    fn start_next(&mut self, slot: Slot) {
        if let Some(group) = self.pop() {
            self.start(group, slot);
        }
    }

    /// Dequeues the next group and waits for its space. A group that stayed in the queue could outgrow that space.
    async fn start_when_there_is_room(&mut self, bytes: usize, sequence: Sequence) {
        let Some(group) = self.pop() else { return };
        let journal = Rc::clone(&self.journal);
        let delays = journal.settings.disk_space.delays();
        let mut place = pin!(delays.wait(DelayCause::JournalSpace, journal.space.take(bytes, sequence)));
        let slot = loop {
            let timeout = Duration::from_millis(COMMIT_TIMEOUT_MS);
            match journal.io.timeout(timeout, place.as_mut()).await {
                Ok(slot) => break slot,
                // Shutdown must not hang. It is unclean then, and the acknowledged records are recovered from
                // the journal.
                Err(_) if journal.closing.get() => break Err(self.no_space_error()),
                Err(_) => {
                    let failure = self.no_space_error();
                    group.time_out(&failure);
                    journal.queue.borrow().iter().for_each(|queued| queued.time_out(&failure));
                    journal.stuck.replace(Some(failure));
                }
            }
        };
        journal.stuck.take();
        match slot {
            Ok(slot) => self.start(group, slot),
            Err(failure) => {
                self.finish(Ended { group, durable_sequence: Sequence::NONE, outcome: Err(failure) })
            }
        }
    }

    /// The journal may have reached `journal.bytes` on a disk that has space, so this is not the kernel's message.
    fn no_space_error(&self) -> IoFailure {
        let what =
            "timed out waiting for journal space. Either the disk is full, or flushes lag by journal.bytes";
        IoFailure::new(
            "write the journal in",
            self.journal.dir(),
            io::Error::new(io::ErrorKind::StorageFull, what),
        )
    }

    fn start(&mut self, group: Group, slot: Slot) {
        let journal = &self.journal;
        let id = CommitId { generation: journal.settings.generation, sequence: group.sequence.get() };
        let durable_sequence = journal.committed_sequence.get();
        let previous = self.window.groups().last().map_or(durable_sequence, |last| last.sequence);
        assert_eq!(group.sequence, previous.next(), "commits are written out of order");
        assert!(
            !group.is_atomic || self.window.is_empty(),
            "atomic commit {id} could outlive an earlier one"
        );
        let follows =
            CommitLink { id, previous_crc: self.previous_crc, durable_sequence: durable_sequence.get() };
        let (encoded, crc) = Encoded::new(journal, follows, &group, padded_bytes(&group));
        self.previous_crc = crc;
        let path = Rc::clone(&slot.path);
        self.window.push(group, durable_sequence, path, encoded.write(Rc::clone(journal), slot));
        journal.in_flight.set(self.window.len());
    }

    /// Waits until a commit has ended, or another may be started.
    async fn progress(&mut self) {
        let mut work = pin!(self.journal.work.notified());
        let window = &mut self.window;
        let ended = poll_fn(|cx| match window.poll_oldest(cx) {
            Poll::Ready(ended) => Poll::Ready(Some(ended)),
            Poll::Pending => work.as_mut().poll(cx).map(|()| None),
        });
        if let Some(ended) = ended.await {
            self.journal.in_flight.set(self.window.len());
            self.finish(ended);
        } else if let Some(failure) = self.journal.stuck() {
            self.window
                .groups()
                .chain(self.journal.queue.borrow().iter())
                .for_each(|group| group.time_out(&failure));
        }
    }

    /// Reports the outcome of a commit that has left the window. After a failure, no later commit counts as
    /// written, even if it was already in flight.
    fn finish(&mut self, ended: Ended) {
        let Ended { group, durable_sequence, outcome } = ended;
        let outcome = self.journal.failure().map_or(outcome, Err);
        match &outcome {
            Ok(()) => {
                let previous = self.journal.committed_sequence.replace(group.sequence);
                assert_eq!(group.sequence, previous.next(), "commits are acknowledged out of order");
                self.attested = self.attested.max(durable_sequence);
                if !group.entries.is_empty() {
                    self.last_with_batches = group.sequence;
                }
            }
            Err(failure) => self.journal.fail(failure),
        }
        group.finish(outcome);
    }

    /// Waits for work. If none arrives soon, it writes an empty commit to record that the last ones are durable.
    async fn wait_for_work(&mut self) {
        let work = self.journal.work.notified();
        if self.is_attested() {
            work.await;
        } else if self.journal.io.timeout(Duration::from_millis(EMPTY_COMMIT_AFTER_MS), work).await.is_err() {
            self.attest().await;
        }
    }

    /// Whether no empty commit is needed. The cached lane never needs one, because it promises nothing about
    /// a power loss.
    fn is_attested(&self) -> bool {
        let needs_none = self.journal.lane() == Lane::Cached;
        needs_none || self.attested >= self.last_with_batches || self.journal.failure.borrow().is_some()
    }

    /// Writes an empty commit, which records that all earlier commits are durable. No commit may be queued or
    /// in flight.
    async fn attest(&mut self) {
        if self.is_attested() {
            return;
        }
        let group = self.journal.new_group();
        self.journal.queue.borrow_mut().push_front(group);
        self.start_commits().await;
        while !self.window.is_empty() {
            self.progress().await;
        }
    }
}

/// Bytes of a group's commit on disk.
fn padded_bytes(group: &Group) -> usize {
    commit::used_bytes(group.entries.len(), group.payload_bytes).next_multiple_of(PAGE_BYTES)
}
