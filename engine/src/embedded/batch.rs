//! Collects appends on the caller's thread, and hands them to their shard as one operation.

use std::borrow::Borrow;

use bytes::Bytes;
use thalweg_engine_core::bounds::COMMIT_ENTRIES_MAX;

use super::record::encode;
use super::staging::Staging;
use super::write::Part;
use super::{Engine, Error, LogHandle, Pending, Record};
use crate::embedded::bounds::EMBEDDED_APPEND_OVERHEAD_BYTES;

/// Appends to one or more logs that take effect together. After a crash or an error, the logs have all of them or none, and they
/// become readable at the same moment. [`Engine::batch`] begins one, and dropping it writes nothing.
///
/// A batch has up to 8,192 appends with a total of [`batch_bytes_max`](super::Options::batch_bytes_max). Its logs must share a
/// write-ahead log. All do with one [shard](super::Options::shards), which is the default. With N shards, those do that have the same
/// name and partitions that differ by a multiple of N.
#[must_use = "nothing is written until you call `commit`"]
pub struct Batch {
    engine: Engine,
    parts: Vec<Part>,
    staging: Staging,
    bytes: usize,
    /// Why the first invalid append was refused.
    error: Option<Error>,
}

impl Batch {
    pub(super) fn new(engine: Engine) -> Batch {
        Batch { engine, parts: Vec::new(), staging: Staging::default(), bytes: 0, error: None }
    }

    /// Adds an append. If it is invalid, the commit fails. One without records writes nothing, and returns the end offset of its log.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// let mut batch = engine.batch();
    /// batch.append(&log, [Record::new("a")]).append(&log, [Record::new("b")]);
    /// assert_eq!(batch.commit().wait()?, [0, 1]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn append(
        &mut self,
        log: &LogHandle,
        records: impl IntoIterator<Item = impl Borrow<Record>>,
    ) -> &mut Batch {
        self.error = self.error.take().or_else(|| self.add(log, None, records).err());
        self
    }

    /// Adds an append whose first record must get `offset`. Otherwise the whole batch fails with [`Error::Conflict`].
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// let mut batch = engine.batch();
    /// batch.append(&log, [Record::new("a")]).append_at(&log, 7, [Record::new("b")]);
    /// assert!(batch.commit().wait().is_err());
    /// assert_eq!(log.offsets().wait()?, 0..0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn append_at(
        &mut self,
        log: &LogHandle,
        offset: u64,
        records: impl IntoIterator<Item = impl Borrow<Record>>,
    ) -> &mut Batch {
        self.error = self.error.take().or_else(|| self.add(log, Some(offset), records).err());
        self
    }

    /// Returns the first offset of each append, once all are on stable storage. It starts and blocks as [`LogHandle::append`] does.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// let mut batch = engine.batch();
    /// batch.append(&log, [Record::new("a"), Record::new("b")]).append(&log, [Record::new("c")]);
    /// assert_eq!(batch.commit().wait()?, [0, 2]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Those of an append, and [`Error::InvalidArgument`] if the batch cannot be atomic.
    pub fn commit(self) -> Pending<Vec<u64>> {
        self.wait_for_room();
        self.submit(|offsets| offsets)
    }

    /// Like [`commit`](Self::commit), but it starts and waits as [`LogHandle::append_async`] does.
    ///
    /// ```
    /// # async fn run(batch: thalweg_engine::Batch) -> Result<(), thalweg_engine::Error> {
    /// let offsets = batch.commit_async().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As `commit`.
    pub async fn commit_async(self) -> Result<Vec<u64>, Error> {
        if let Some(first) = self.parts.first() {
            self.engine.shared().queue_of(first.id).room().await;
        }
        self.submit(|offsets| offsets).await
    }

    fn add(
        &mut self,
        log: &LogHandle,
        expected: Option<u64>,
        records: impl IntoIterator<Item = impl Borrow<Record>>,
    ) -> Result<(), Error> {
        self.check_takes(log).map_err(Error::InvalidArgument)?;
        let max = self.engine.shared().options.batch_bytes_max;
        let mut records = records.into_iter().peekable();
        let batch = match records.peek() {
            Some(_) => encode(records, max, |batch| self.staging.stage(batch))?,
            None => Bytes::new(),
        };
        self.bytes += batch.len();
        if self.bytes > max {
            return Err(Error::TooLarge { bytes: self.bytes, max });
        }
        self.parts.push(Part { id: log.id, batch, expected });
        Ok(())
    }

    /// Logs with different names may share a shard by chance. They are refused too, so that a program fails in its first test.
    fn check_takes(&self, log: &LogHandle) -> Result<(), String> {
        let shards = self.engine.shared().options.shards;
        let is_apart = |part: &Part| {
            part.id.topic != log.id.topic || part.id.owning_shard(shards) != log.id.owning_shard(shards)
        };
        if !std::ptr::eq(self.engine.shared(), log.engine.shared()) {
            Err(format!("{} belongs to another engine than the batch", log.name))
        } else if self.parts.len() == COMMIT_ENTRIES_MAX {
            Err(format!("a batch has at most {COMMIT_ENTRIES_MAX} appends. Put more records into each"))
        } else if shards > 1 && self.parts.first().is_some_and(is_apart) {
            Err(format!(
                "the append to {} cannot be atomic with the others. Use Options::shards(1), or partitions of one name that \
                 differ by a multiple of {shards}",
                log.name
            ))
        } else {
            Ok(())
        }
    }

    pub(super) fn wait_for_room(&self) {
        if let Some(first) = self.parts.first() {
            self.engine.shared().queue_of(first.id).wait_for_room();
        }
    }

    /// Queues the batch. `result` gets the first offset of each append.
    pub(super) fn submit<T: Send + 'static>(self, result: fn(Vec<u64>) -> T) -> Pending<T> {
        let Batch { engine, parts, bytes, error, .. } = self;
        let queue = match (error, parts.first()) {
            (Some(error), _) => return Pending::ready(Err(error)),
            (None, None) => return Pending::ready(Ok(result(Vec::new()))),
            (None, Some(first)) => engine.shared().queue_of(first.id),
        };
        let buffered = bytes + parts.len() * EMBEDDED_APPEND_OVERHEAD_BYTES;
        queue.reserve(buffered);
        queue.run(async move |shard| {
            let offsets = shard.append_atomically(parts).await;
            shard.queue().release(buffered);
            offsets.map(result)
        })
    }
}

impl std::fmt::Debug for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Batch").field("appends", &self.parts.len()).finish_non_exhaustive()
    }
}
