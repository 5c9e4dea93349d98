//! The committer's task that turns queued groups into commits: two writes in flight (one in the cached lane), acknowledged in order.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use thalweg_engine_format::unit::Sequence;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::Io;

use super::appender::JournalSettings;
use super::commit::{CommitId, CommitLink};
use super::file::Lane;
use super::group::Group;
use super::space::{Slot, Space};
use super::window::{Ended, Window};
use super::write::Encoded;
use crate::bounds::{COMMIT_TIMEOUT_MS, COMMIT_YIELDS_BELOW_BYTES, COMMIT_YIELDS_MAX, EMPTY_COMMIT_AFTER_MS};
use crate::disk::DelayCause;

/// The state of the writing task.
pub(super) struct CommitWriter {
    io: Io,
    settings: Rc<JournalSettings>,
    space: Rc<Space>,
    window: Window,
    previous_crc: u32,
    /// The highest sequence up to which a durable commit records all commits as durable.
    attested: Sequence,
    /// Sequence of the last durable commit with batches in it.
    last_with_batches: Sequence,
}

impl CommitWriter {
    pub fn new(io: &Io, settings: &Rc<JournalSettings>, space: &Rc<Space>) -> CommitWriter {
        CommitWriter {
            io: io.clone(),
            settings: Rc::clone(settings),
            space: Rc::clone(space),
            window: Window::default(),
            previous_crc: 0,
            attested: Sequence::NONE,
            last_with_batches: Sequence::NONE,
        }
    }

    /// Writes commits until all shards have closed the journal, and all queued ones have ended.
    pub async fn run(mut self) {
        loop {
            // This comes first: a shard may queue an entry right before it closes.
            let is_closed = self.settings.seat.is_closing() && self.settings.seat.are_all_closed();
            self.let_more_arrive().await;
            self.start_commits().await;
            if !self.window.is_empty() {
                self.progress().await;
            } else if !is_closed {
                self.wait_for_work().await;
            } else if self.is_attested() {
                return self.settings.queue().finish();
            } else {
                self.settings.queue().push_empty();
            }
        }
    }

    /// Yields the CPU before a small commit, for as long as that adds batches to it. On a contended core, the
    /// shards and clients that would send them are waiting for this core.
    async fn let_more_arrive(&self) {
        let io = &self.io;
        if !self.window.is_empty() || !io.driver().is_cpu_contended() {
            return;
        }
        let mut before = 0;
        for _ in 0..COMMIT_YIELDS_MAX {
            let Some((entries, bytes)) = self.settings.queue().peek() else { return };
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
        while let Some(group) = self.settings.queue().take_next() {
            let has_failed = self.settings.seat.failure().is_some();
            let slot = (!has_failed).then(|| self.space.take_now(group.padded_bytes(), group.sequence));
            match slot.flatten() {
                Some(slot) => self.start(group, slot),
                None if !self.window.is_empty() => return self.settings.queue().put_back(group),
                None if has_failed => self.settings.queue().end(group, false),
                None => self.start_when_there_is_room(group).await,
            }
        }
    }

    async fn start_when_there_is_room(&mut self, group: Group) {
        let (settings, space) = (Rc::clone(&self.settings), Rc::clone(&self.space));
        let place = space.take(group.padded_bytes(), group.sequence);
        let mut place = pin!(settings.disk_space.delays().wait(DelayCause::JournalSpace, place));
        let slot = loop {
            let timeout = Duration::from_millis(COMMIT_TIMEOUT_MS);
            match self.io.timeout(timeout, place.as_mut()).await {
                Ok(slot) => break slot,
                // Shutdown must not hang. It is unclean then, and the acknowledged records are recovered from
                // the journal.
                Err(_) if settings.seat.is_closing() => break Err(self.no_space_error()),
                Err(_) => settings.queue().set_stuck(Some(self.no_space_error())),
            }
        };
        settings.queue().set_stuck(None);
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
            &self.settings.dir,
            io::Error::new(io::ErrorKind::StorageFull, what),
        )
    }

    fn start(&mut self, group: Group, slot: Slot) {
        let settings = &self.settings;
        let id = CommitId { generation: settings.generation, sequence: group.sequence.get() };
        let durable_sequence = settings.queue().committed();
        let previous = self.window.groups().last().map_or(durable_sequence, |last| last.sequence);
        assert_eq!(group.sequence, previous.next(), "commits are written out of order");
        assert!(
            !group.is_atomic || self.window.is_empty(),
            "atomic commit {id} could outlive an earlier one"
        );
        let follows =
            CommitLink { id, previous_crc: self.previous_crc, durable_sequence: durable_sequence.get() };
        let (encoded, crc) = Encoded::new(settings, follows, &group);
        self.previous_crc = crc;
        let path = Rc::clone(&slot.path);
        self.window.push(
            group,
            durable_sequence,
            path,
            encoded.write(self.io.clone(), Rc::clone(settings), slot),
        );
    }

    /// Waits until a commit has ended, or another may be started.
    async fn progress(&mut self) {
        let (window, work) = (&mut self.window, &self.settings.queue().work);
        let ended = poll_fn(|cx| match window.poll_oldest(cx) {
            Poll::Ready(ended) => Poll::Ready(Some(ended)),
            Poll::Pending => work.poll_wait(cx).map(|()| None),
        });
        if let Some(ended) = ended.await {
            self.finish(ended);
        }
    }

    /// Reports the outcome of a commit that has left the window. After a failure, no later commit counts as
    /// written, even if it was already in flight.
    fn finish(&mut self, ended: Ended) {
        let Ended { group, durable_sequence, outcome } = ended;
        let outcome = self.settings.seat.failure().map_or(outcome, Err);
        match &outcome {
            Ok(()) => {
                self.attested = self.attested.max(durable_sequence);
                if !group.entries.is_empty() {
                    self.last_with_batches = group.sequence;
                }
            }
            Err(failure) => self.fail(failure),
        }
        self.settings.queue().end(group, outcome.is_ok());
    }

    fn fail(&self, failure: &IoFailure) {
        self.settings.has_failed.set();
        if self.settings.seat.fence(failure) {
            tracing::error!(
                event = "journal_failed",
                "Log directory {} rejects writes after a journal I/O error: {failure}. {} and restart the broker",
                self.settings.dir.display(),
                failure.remedy()
            );
        }
    }

    /// Waits for work. If none arrives soon, it queues an empty commit to record that the last ones are durable.
    async fn wait_for_work(&self) {
        let queue = self.settings.queue();
        if self.is_attested() {
            queue.work.wait().await;
        } else if self
            .io
            .timeout(Duration::from_millis(EMPTY_COMMIT_AFTER_MS), queue.work.wait())
            .await
            .is_err()
        {
            return queue.push_empty();
        }
        if self.settings.seat.sharers() > 1 && queue.peek().is_some() {
            // The request that has brought the first entry reaches the other shards at the end of this turn. Their entries
            // would need a second commit.
            self.io.yield_now().await;
        }
    }

    /// Whether no empty commit is needed. The cached lane never needs one, because it promises nothing about
    /// a power loss.
    fn is_attested(&self) -> bool {
        let needs_none = self.settings.lane == Lane::Cached;
        needs_none || self.attested >= self.last_with_batches || self.settings.seat.failure().is_some()
    }
}
