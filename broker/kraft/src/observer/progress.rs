//! Tracks the metadata log offset of the published image, for heartbeats and for requests that wait for a change.

use std::cell::Cell;
use std::time::Duration;

use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{Notified, Notify};

use super::state::{Fetch, Position};

/// The offset of the published image, and the callers that wait for it. Lives on the controller shard.
#[derive(Default)]
pub(crate) struct Progress {
    /// The offset of the published image. None before the first image.
    published: Cell<Option<i64>>,
    changed: Notify,
    /// The position at which a high watermark probe fetches. It is one that the leader's log contains.
    position: Cell<Position>,
    /// Counts the calls of `catch_up`.
    tickets: Cell<u64>,
    /// The last ticket that was issued before the latest successful probe was sent, and the high watermark
    /// that the probe returned.
    probed: Cell<(u64, i64)>,
    /// Wakes when there is a new ticket or a probe has succeeded.
    probing: Notify,
}

impl Progress {
    /// The last offset whose image is published, or -1.
    pub(crate) fn offset(&self) -> i64 {
        self.published.get().unwrap_or(-1)
    }

    /// Whether the quorum's high watermark has been reached once, and so an image is published.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.published.get().is_some()
    }

    /// Wakes when the [`offset`](Self::offset) has moved.
    pub(crate) fn changed(&self) -> Notified {
        self.changed.notified()
    }

    /// Waits until the published image includes everything that the quorum had committed at the time of this
    /// call. Returns false after `timeout`. Concurrent callers share one request.
    pub(crate) async fn catch_up(&self, io: &Io, timeout: Duration) -> bool {
        io.timeout(timeout, self.reach_high_watermark()).await.is_ok()
    }

    pub(super) async fn reach_high_watermark(&self) {
        let ticket = self.tickets.get() + 1;
        self.tickets.set(ticket);
        self.probing.notify_all();
        while self.probed.get().0 < ticket {
            self.probing.notified().await;
        }
        let high_watermark = self.probed.get().1;
        while self.offset() + 1 < high_watermark {
            self.changed().await;
        }
    }

    pub(super) fn set_published(&self, offset: i64) {
        if self.published.replace(Some(offset)) != Some(offset) {
            self.changed.notify_all();
        }
    }

    pub(super) fn set_position(&self, position: Position) {
        self.position.set(position);
    }

    /// Waits until a caller of `catch_up` needs a new probe. Returns the last ticket, and the request to send.
    pub(super) async fn next_probe(&self) -> (u64, Fetch) {
        while self.probed.get().0 == self.tickets.get() {
            self.probing.notified().await;
        }
        (self.tickets.get(), Fetch::probe(self.position.get()))
    }

    pub(super) fn set_probed(&self, ticket: u64, high_watermark: i64) {
        self.probed.set((ticket, high_watermark));
        self.probing.notify_all();
    }
}
