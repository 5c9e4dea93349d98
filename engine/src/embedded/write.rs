//! The operations that change a log, as its shard runs them. Each queues for the log's append lock in its first poll, so they take
//! effect in the order of their calls.

use std::rc::Rc;

use bytes::Bytes;

use super::Error;
use super::pending::Reply;
use super::read::{check_no_open_transaction, error_at, signed};
use super::shard::Shard;
use crate::bounds::{EMBEDDED_APPEND_OVERHEAD_BYTES, EMBEDDED_START_OFFSET_MAX};
use crate::error::AppendError;
use crate::id::PartitionId;
use crate::log::{AppendOptions, AtomicError, AtomicPart, Log, Origin, RewindError, append_atomically};

/// When the caller gets the offset of an append.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyWhen {
    Assigned,
    Durable,
}

pub(super) struct Append {
    pub id: PartitionId,
    pub batch: Bytes,
    pub reply: Reply<u64>,
    pub when: ReplyWhen,
}

/// One append of a [`Batch`](super::Batch).
pub(super) struct Part {
    pub id: PartitionId,
    pub batch: Bytes,
    pub expected: Option<u64>,
}

impl Shard {
    /// Like [`spawn`](Self::spawn) for an append. Its future is large, and each layer around it would copy it.
    pub fn start_append(self: &Rc<Self>, Append { id, batch, reply, when }: Append) {
        let (shard, running, bytes) = (Rc::clone(self), self.running.enter(), batch.len());
        let task = async move {
            let mut reply = Some(reply);
            let begun = match shard.appendable_log(id) {
                Ok(log) => log
                    .begin_append(Origin::Producer(None), batch, &AppendOptions::DEFAULT)
                    .await
                    .map_err(|failure| shard.error_of(failure.error)),
                Err(error) => Err(error),
            };
            let appended = match begun {
                Ok(begun) => {
                    let offset = begun.base_offset().cast_unsigned();
                    if let Some(reply) = reply.take_if(|_| when == ReplyWhen::Assigned) {
                        reply.send(Ok(offset));
                    }
                    begun.committed().await.map(|_| offset).map_err(|error| shard.error_of(error))
                }
                Err(error) => Err(error),
            };
            shard.queue().release(bytes + EMBEDDED_APPEND_OVERHEAD_BYTES);
            if let Some(reply) = reply {
                reply.send(appended);
            }
            drop(running);
        };
        self.io.spawn("append", task).detach();
    }

    pub async fn append_atomically(&self, parts: Vec<Part>) -> Result<Vec<u64>, Error> {
        let resolve = |Part { id, batch, expected }| {
            Ok(AtomicPart { log: self.appendable_log(id)?, batch, expected: expected.map(signed) })
        };
        match append_atomically(parts.into_iter().map(resolve).collect::<Result<_, Error>>()?).await {
            Ok(offsets) => Ok(offsets.into_iter().map(i64::cast_unsigned).collect()),
            Err(AtomicError::Conflict { part, end }) => {
                Err(Error::Conflict { append: part, end: end.cast_unsigned() })
            }
            Err(AtomicError::Append(error)) => Err(self.error_of(error)),
        }
    }

    pub async fn sync(&self, id: PartitionId) -> Result<(), Error> {
        self.log(id)?.wait_for_appends().await.map_err(|error| self.error_of(error))
    }

    pub async fn truncate(&self, id: PartitionId, offset: u64) -> Result<(), Error> {
        self.check_not_fenced()?;
        self.log(id)?.rewind_to(signed(offset)).await.map_err(|error| match error {
            RewindError::OutOfRange(log) => {
                Error::OutOfRange { offset, start: log.start.cast_unsigned(), end: log.end.cast_unsigned() }
            }
            RewindError::NoBoundary(below) => Error::InvalidArgument(format!(
                "the log cannot end at offset {offset}, which is inside an append, a transaction or a compacted range. Try {below}"
            )),
            RewindError::Append(error) => self.error_of(error),
        })
    }

    pub async fn restart_at(&self, id: PartitionId, offset: u64) -> Result<(), Error> {
        if offset > EMBEDDED_START_OFFSET_MAX {
            return Err(Error::InvalidArgument(format!(
                "a log can restart at offsets up to {EMBEDDED_START_OFFSET_MAX}, but not at {offset}"
            )));
        }
        self.check_not_fenced()?;
        self.log(id)?.reset_to(signed(offset)).await.map_err(|error| self.error_of(error))
    }

    /// Advances the log start offset, and makes that durable.
    pub async fn delete_before(&self, id: PartitionId, offset: u64) -> Result<(), Error> {
        let log = self.log(id)?;
        self.check_not_fenced()?;
        let paused = log.pause_appends().await;
        let start = log.delete_records(signed(offset)).await.map_err(|error| error_at(offset, error))?;
        drop(paused);
        if log.durable_log_start() < start {
            log.volume().try_log_starts_stored().await?;
        }
        Ok(())
    }

    fn appendable_log(&self, id: PartitionId) -> Result<Rc<Log>, Error> {
        let log = self.log(id)?;
        check_no_open_transaction(&log).map(|()| log)
    }

    /// The operation that meets a failure of the disk reports it like all later ones.
    fn error_of(&self, error: AppendError) -> Error {
        self.check_not_fenced().err().unwrap_or_else(|| Error::of_append(error))
    }
}
