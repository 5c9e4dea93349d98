//! Reads one partition of the list's topic to its end, on demand, and publishes the result. It runs on that partition's owning shard.
//!
//! Each read begins with the last batch that was applied before. If that batch is gone or has changed, the log was truncated or
//! restored, so its state is withdrawn and the log is read again from its start. It is published again only at the end of the log.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{decompress, decompression_permit};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{OneshotSender, oneshot};
use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC;
use thalweg_protocol::batch::{BatchHeaderWalker, BatchView, Records, WalkStop};
use thalweg_runtime::LogLimiter;

use super::bounds::{BACKOFF_MAX, BACKOFF_MIN, RECORDS_PER_TURN, TIMEOUT};
use super::catalog::{Catalog, Replay};
use super::error::ListError;
use super::record::{Record, decode, is_foreign};

static LOG_LIMITER: LogLimiter = LogLimiter::new();

/// The result of a request to a leader. An error describes a failure that may pass.
pub(super) type Response<'a, T> = LocalBoxFuture<'a, Result<T, String>>;

/// The leader of a partition of the list's topic. Reads fail once its leader epoch has ended.
pub(super) trait Leader {
    fn log_start(&self) -> Response<'_, i64>;

    /// Fails while it may still be below the previous leader's (KIP-207).
    fn high_watermark(&self) -> Response<'_, i64>;

    /// The batches from the one that has `offset`; the last may be incomplete. None if the offset is out of range.
    fn read(&self, offset: i64) -> Response<'_, Option<Bytes>>;

    /// Appends with `acks=all`.
    fn append(&self, batch: Bytes) -> Response<'_, ()>;
}

/// Returns the current leader.
pub(super) type FindLeader = Box<dyn Fn() -> Result<Box<dyn Leader>, String>>;

/// Repeats `attempt` until it succeeds or the deadline has passed. The error is that of the last attempt that has ended.
pub(super) async fn retry<T>(
    io: &Io,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let (mut cause, mut backoff) = ("the request has timed out".to_owned(), BACKOFF_MIN);
    let attempts = async {
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(error) => cause = error,
            }
            io.sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    };
    let done = io.timeout(TIMEOUT, attempts).await;
    done.map_err(|_elapsed| cause)
}

/// Runs the reads of one partition, one at a time.
pub(super) struct Loader {
    io: Io,
    /// Absent while a task is reading.
    cursor: Cell<Option<Cursor>>,
    /// The callers that wait for the next read.
    waiting: RefCell<Vec<OneshotSender<Result<(), ListError>>>>,
}

impl Loader {
    pub(super) fn new(io: &Io, source: PartitionId, catalog: Arc<Catalog>, leader: FindLeader) -> Rc<Loader> {
        let cursor =
            Cursor { io: io.clone(), source, catalog, leader, replay: Replay::default(), last: None };
        Rc::new(Loader { io: io.clone(), cursor: Cell::new(Some(cursor)), waiting: RefCell::default() })
    }

    /// Waits for a read that starts after this call. The read is a task of its own, so it outlives an impatient caller.
    pub(super) fn refresh(self: Rc<Self>) -> impl Future<Output = Result<(), ListError>> {
        let (caller, outcome) = oneshot();
        self.waiting.borrow_mut().push(caller);
        if let Some(cursor) = self.cursor.take() {
            self.io.spawn("remote log metadata", Rc::clone(&self).run(cursor)).detach();
        }
        async { outcome.await.unwrap_or(Err(ListError::Closing)) }
    }

    async fn run(self: Rc<Self>, mut cursor: Cursor) {
        while !self.waiting.borrow().is_empty() {
            let (callers, outcome) = (self.waiting.take(), cursor.refresh().await);
            callers.into_iter().for_each(|caller| caller.send(outcome.clone()));
        }
        self.cursor.set(Some(cursor));
    }
}

/// Identifies a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
struct BatchId {
    last_offset: i64,
    leader_epoch: i32,
    crc: u32,
}

impl BatchId {
    fn of(batch: &BatchView<'_>) -> BatchId {
        BatchId { last_offset: batch.last_offset(), leader_epoch: batch.leader_epoch(), crc: batch.crc() }
    }
}

/// A position in the log, and the state there. Both change together, so a read may be dropped at any point.
struct Cursor {
    io: Io,
    source: PartitionId,
    catalog: Arc<Catalog>,
    leader: FindLeader,
    replay: Replay,
    /// The last batch that was applied.
    last: Option<BatchId>,
}

/// Why a read has not reached the end.
enum Stop {
    Retry(String),
    Unreadable { offset: i64, cause: String },
}

impl From<String> for Stop {
    fn from(cause: String) -> Stop {
        Stop::Retry(cause)
    }
}

impl Cursor {
    async fn refresh(&mut self) -> Result<(), ListError> {
        let (io, partition) = (self.io.clone(), self.source.index);
        let attempt = async || match self.read_to_end().await {
            Ok(()) => Ok(Ok(())),
            Err(Stop::Retry(cause)) => Err(cause),
            Err(Stop::Unreadable { offset, cause }) => {
                Ok(Err(ListError::Unreadable { partition, offset, cause }))
            }
        };
        let outcome =
            retry(&io, attempt).await.map_err(|cause| ListError::Unavailable { partition, cause })?;
        match &outcome {
            Ok(()) => self.catalog.publish(self.source, self.replay.state()),
            Err(error) => {
                self.catalog.withdraw(self.source);
                if self.may_log("unreadable") {
                    tracing::error!(
                        event = "remote_log_metadata_unreadable",
                        "Failed to load the list of remote segments: {error}."
                    );
                }
            }
        }
        outcome
    }

    async fn read_to_end(&mut self) -> Result<(), Stop> {
        let leader = (self.leader)()?;
        let end = leader.high_watermark().await?;
        let mut next = match self.resume(&*leader).await? {
            Some(next) => next,
            None => self.restart(leader.log_start().await?),
        };
        while next < end {
            let batches = leader.read(next).await?.unwrap_or_default();
            let reached = self.apply(&batches, next).await?;
            if reached == next {
                return Err(Stop::Retry(format!("its leader has returned no batch at offset {next}")));
            }
            next = reached;
        }
        Ok(())
    }

    /// If the leader still has the last applied batch, applies what was read with it, and returns the next offset.
    async fn resume(&mut self, leader: &dyn Leader) -> Result<Option<i64>, Stop> {
        let Some(last) = self.last else { return Ok(None) };
        let batches = leader.read(last.last_offset).await?.unwrap_or_default();
        if BatchView::parse(&batches).is_ok_and(|first| BatchId::of(&first) == last) {
            return self.apply(&batches, last.last_offset + 1).await.map(Some);
        }
        // A leader that throttles returns no batch either.
        let is_in_log = leader.log_start().await? <= last.last_offset
            && last.last_offset < leader.high_watermark().await?;
        if batches.is_empty() && is_in_log {
            return Err(Stop::Retry(format!(
                "its leader has returned no batch at offset {}",
                last.last_offset
            )));
        }
        if self.may_log("reload") {
            tracing::warn!(
                event = "remote_log_metadata_reloaded",
                "{REMOTE_LOG_METADATA_TOPIC}-{} no longer has the batch that was read at offset {}. Reading it again from its \
                 start. Remote segments that it no longer lists are neither served nor deleted.",
                self.source.index,
                last.last_offset
            );
        }
        Ok(None)
    }

    /// Forgets all that was applied, and returns `log_start`.
    fn restart(&mut self, log_start: i64) -> i64 {
        if self.last.take().is_some() {
            self.catalog.withdraw(self.source);
            self.replay = Replay::default();
        }
        if log_start > 0 && self.may_log("start") {
            tracing::warn!(
                event = "remote_log_metadata_incomplete",
                "{REMOTE_LOG_METADATA_TOPIC}-{} starts at offset {log_start}. Remote segments that only its deleted records \
                 listed are neither served nor deleted. Keep this topic's retention above that of all tiered topics.",
                self.source.index
            );
        }
        log_start
    }

    /// Applies the records from offset `next` on, and returns the offset after the last complete batch.
    async fn apply(&mut self, batches: &[u8], mut next: i64) -> Result<i64, Stop> {
        let (mut walker, mut applied) = (BatchHeaderWalker::checked(batches), 0);
        while let Some(step) = walker.next_view() {
            let batch = match step {
                Ok((_, batch)) if batch.last_offset() < next => continue,
                Ok((_, batch)) => batch,
                Err(WalkStop::Incomplete { .. }) => break,
                Err(stop) => return Err(Stop::Unreadable { offset: next, cause: stop.to_string() }),
            };
            let unreadable = |cause| Stop::Unreadable { offset: batch.base_offset(), cause };
            let records = self.decode(&batch, next).await.map_err(unreadable)?;
            applied += records.len().max(1);
            records.into_iter().for_each(|record| self.replay.apply(record));
            (self.last, next) = (Some(BatchId::of(&batch)), batch.last_offset() + 1);
            if applied >= RECORDS_PER_TURN {
                applied = 0;
                self.io.yield_now().await;
            }
        }
        Ok(next)
    }

    /// The records of `batch` from offset `first` on. The log start may lie inside a batch.
    async fn decode(&self, batch: &BatchView<'_>, first: i64) -> Result<Vec<Record>, String> {
        if batch.is_control() {
            return Ok(Vec::new());
        }
        let _permit = decompression_permit(&self.io, batch.bytes()).await;
        let inflated;
        let records = match batch.records() {
            Ok(records) => records,
            Err(_) => {
                inflated =
                    decompress(&self.io, batch.codec().ok_or("unknown compression")?, batch.body()).await?;
                Records::new(&inflated, batch.count())
            }
        };
        let mut decoded = Vec::new();
        for record in records {
            let record = record.map_err(|error| error.to_string())?;
            let offset = batch.base_offset().saturating_add(i64::from(record.offset_delta));
            if offset < first {
                continue;
            }
            let value = record.value.ok_or("a record has no value")?;
            if !is_foreign(value) {
                decoded.push(decode(value).map_err(|error| error.to_string())?);
            } else if self.may_log("foreign") {
                tracing::warn!(
                    event = "remote_log_metadata_skipped",
                    "Skipped the record at offset {offset} of {REMOTE_LOG_METADATA_TOPIC}-{}, which no broker has written. \
                     Keep clients from writing to this topic: Apache Kafka stops reading it at such a record.",
                    self.source.index
                );
            }
        }
        Ok(decoded)
    }

    fn may_log(&self, kind: &str) -> bool {
        LOG_LIMITER.due(format!("{kind} {}", self.source.index), self.io.now()).is_some()
    }
}
