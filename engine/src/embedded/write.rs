//! The operations that change a log, as its shard runs them. Each queues for the log's append lock in its first poll, so they take
//! effect in the order of their calls.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use thalweg_engine_core::bounds::COMMIT_BYTES_MAX;
use thalweg_engine_core::error::{AppendError, ReadError};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{
    AppendOptions, AtomicError, AtomicPart, AtomicWrite, Log, NewEnd, Origin, Removal, RewindError, reset_to,
    rewind_to,
};
use thalweg_engine_core::unit::Offset;

use super::Error;
use super::parts::Part;
use super::pending::Reply;
use super::read::{check_no_open_transaction, error_at, signed, unsigned};
use super::shard::Shard;
use super::wakeup::Wakeup;
use crate::embedded::bounds::{
    EMBEDDED_APPEND_OVERHEAD_BYTES, EMBEDDED_CHECKPOINT_ATTEMPTS, EMBEDDED_GROUP_APPENDS_MAX,
    EMBEDDED_SCARCE_BYTES, EMBEDDED_START_OFFSET_MAX,
};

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

/// Appends that are neighbours in the queue. They share a task and a wake-up, but each has its own outcome.
#[derive(Default)]
pub(super) struct AppendGroup {
    appends: Vec<Append>,
    bytes: usize,
    pub wakeup: Arc<Wakeup>,
}

impl AppendGroup {
    pub fn push(&mut self, append: Append) {
        self.bytes += append.batch.len();
        self.appends.push(append);
    }

    pub fn is_full(&self) -> bool {
        self.appends.len() == EMBEDDED_GROUP_APPENDS_MAX || self.bytes >= COMMIT_BYTES_MAX
    }
}

/// The truncations and deletions of a [`Batch`](super::Batch), by log.
pub(super) type Removals = BTreeMap<PartitionId, Bounds>;

/// Where a log is to end and to start.
#[derive(Default)]
pub(super) struct Bounds {
    pub end: Option<NewEnd>,
    pub start: Option<u64>,
}

pub(super) fn check_start_offset(offset: u64) -> Result<(), Error> {
    if offset > EMBEDDED_START_OFFSET_MAX {
        return Err(Error::InvalidArgument(format!(
            "a log can restart at offsets up to {EMBEDDED_START_OFFSET_MAX}, but not at {offset}"
        )));
    }
    Ok(())
}

impl Shard {
    /// Runs the appends concurrently, so that one that has to wait does not delay those to other logs.
    pub async fn append_group(&self, AppendGroup { appends, wakeup, .. }: AppendGroup) {
        let mut running: Vec<_> = appends.into_iter().map(|append| Box::pin(self.append(append))).collect();
        poll_fn(|context| {
            let _deferral = wakeup.defer();
            running.retain_mut(|append| append.as_mut().poll(context).is_pending());
            if running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    async fn append(&self, Append { id, batch, reply, when }: Append) {
        let (mut reply, bytes) = (Some(reply), batch.len());
        let appended = async {
            let log = self.appendable_log(id)?;
            let begun = log.begin_append(Origin::Producer(None), batch, &AppendOptions::DEFAULT).await;
            let begun = begun.map_err(|failure| self.error_of(failure.error))?;
            let offset = unsigned(begun.base_offset());
            if let Some(reply) = reply.take_if(|_| when == ReplyWhen::Assigned) {
                reply.send(Ok(offset));
            }
            begun.committed().await.map_err(|error| self.error_of(error))?;
            self.queue().offsets.renew(std::slice::from_ref(&log));
            Ok(offset)
        }
        .await;
        self.queue().release(bytes + EMBEDDED_APPEND_OVERHEAD_BYTES);
        if let Some(reply) = reply {
            reply.send(appended);
        }
    }

    pub async fn write_atomically(&self, parts: Vec<Part>, removals: Removals) -> Result<Vec<u64>, Error> {
        let resolve = |Part { id, batch, expected }| {
            Ok(AtomicPart { log: self.appendable_log(id)?, batch, expected: expected.map(signed) })
        };
        let parts: Vec<_> = parts.into_iter().map(resolve).collect::<Result<_, Error>>()?;
        let resolve = |(id, Bounds { end, start }): (&PartitionId, &Bounds)| {
            Ok(Removal { log: self.appendable_log(*id)?, end: *end, start: start.map(signed) })
        };
        let resolved = removals.iter().map(resolve).collect::<Result<_, Error>>()?;
        let logs = Vec::from_iter(parts.iter().map(|part| Rc::clone(&part.log)));
        let write = AtomicWrite::begin(parts, resolved).await.map_err(|error| self.error_of(error))?;
        let _removal = if removals.is_empty() {
            None
        } else {
            Some(self.backups.begin_removal(removals.into_keys()).await)
        };
        let offsets = write.commit().await.map_err(|error| self.error_of_change(error))?;
        self.queue().offsets.renew(&logs);
        Ok(offsets.into_iter().map(unsigned).collect())
    }

    pub async fn sync(&self, id: PartitionId) -> Result<(), Error> {
        self.log(id)?.wait_for_appends().await.map_err(|error| self.error_of(error))
    }

    pub async fn truncate(&self, id: PartitionId, offset: u64) -> Result<(), Error> {
        self.check_not_fenced()?;
        let log = self.log(id)?;
        let lock = log.lock_appends().await;
        check_checkpoint_fits(&log).await?;
        let _removal = self.backups.begin_removal([id]).await;
        let truncated = rewind_to(&log, &lock, signed(offset)).await;
        truncated.map_err(|error| match error {
            RewindError::Append(error) => self.error_of_removal(error),
            error => self.error_of_change(AtomicError::of_rewind(signed(offset), error)),
        })
    }

    pub async fn restart_at(&self, id: PartitionId, offset: u64) -> Result<(), Error> {
        check_start_offset(offset)?;
        self.check_not_fenced()?;
        let log = self.log(id)?;
        let lock = log.lock_appends().await;
        check_checkpoint_fits(&log).await?;
        let _removal = self.backups.begin_removal([id]).await;
        reset_to(&log, &lock, signed(offset)).await.map_err(|error| self.error_of_removal(error))
    }

    /// Advances the log start offset, and makes that durable.
    pub async fn delete_before(&self, id: PartitionId, offset: u64) -> Result<(), Error> {
        let log = self.log(id)?;
        self.check_not_fenced()?;
        let deleted =
            log.delete_records_durably(signed(offset), Some(log.lock_appends().await)).await.map(Offset::get);
        deleted.map(drop).map_err(|error| match error {
            ReadError::Io(failure) => self.error_of_removal(failure.into()),
            error => error_at(offset, error),
        })
    }

    fn appendable_log(&self, id: PartitionId) -> Result<Rc<Log>, Error> {
        let log = self.log(id)?;
        check_no_open_transaction(&log).map(|()| log)
    }

    fn error_of_change(&self, error: AtomicError) -> Error {
        match error {
            AtomicError::Conflict { part, end } => Error::Conflict { append: part, end: unsigned(end) },
            AtomicError::OutOfRange { offset, offsets } => Error::OutOfRange {
                offset: unsigned(offset),
                start: unsigned(offsets.start),
                end: unsigned(offsets.end),
            },
            AtomicError::InTransaction(offset) => Error::InvalidArgument(format!(
                "the log cannot end at offset {offset}, which is inside a transaction that a broker has written"
            )),
            AtomicError::Append(error) => self.error_of(error),
        }
    }

    /// An append that waited for space in vain may still be stored, which [`Error::NoSpace`] would deny. A removal can be repeated.
    fn error_of_removal(&self, error: AppendError) -> Error {
        self.error_of(error).or_no_space(self.dir())
    }

    /// The operation that meets a failure of the disk reports it like all later ones.
    fn error_of(&self, error: AppendError) -> Error {
        self.check_not_fenced().err().unwrap_or_else(|| Error::of_append(error))
    }
}

/// A truncation cannot be undone once it has begun. On a full disk it needs a checkpoint, and would wait for that indefinitely. So where
/// space is scarce, a checkpoint is tried first.
async fn check_checkpoint_fits(log: &Log) -> Result<(), Error> {
    let volume = log.volume();
    if log.io().driver().disk_space(volume.dir()).is_ok_and(|(free, _)| free >= EMBEDDED_SCARCE_BYTES) {
        return Ok(());
    }
    for _ in 0..EMBEDDED_CHECKPOINT_ATTEMPTS {
        if !volume.try_state_stored().await.is_err_and(|failure| failure.is_no_space()) {
            return Ok(());
        }
    }
    Err(Error::NoSpace(volume.dir().to_owned()))
}
