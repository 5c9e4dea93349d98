//! Collects appends and removals on the caller's thread, and hands them to their shard as one operation.

use std::borrow::Borrow;

use thalweg_engine_core::bounds::COMMIT_ENTRIES_MAX;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::NewEnd;

use super::parts::Parts;
use super::read::signed;
use super::write::{Bounds, Removals, check_start_offset};
use super::{Engine, Error, LogHandle, Pending, Record};
use crate::embedded::bounds::EMBEDDED_APPEND_OVERHEAD_BYTES;

/// Its amendment, and the part of an append that a truncation keeps.
const ENTRIES_PER_REMOVAL: usize = 2;

/// Appends, truncations and deletions in one or more logs that take effect together. After a crash or an error, the logs have all of
/// them or none, and readers see them at the same moment. [`Engine::batch`] begins one, and dropping it writes nothing.
///
/// A batch has up to 8,192 appends with a total of [`batch_bytes_max`](super::Options::batch_bytes_max). Each log that loses records
/// counts as two appends. The logs must be on one [shard](super::Options::shards).
/// By default, there is only one. With N shards, logs share one if they have the same
/// name and partitions that differ by a multiple of N.
#[must_use = "nothing is written until you call `commit`"]
pub struct Batch {
    engine: Engine,
    parts: Parts,
    removals: Removals,
    /// The first log that was named.
    first: Option<PartitionId>,
    /// Why the first invalid operation was refused.
    error: Option<Error>,
}

impl Batch {
    pub(super) fn new(engine: Engine) -> Batch {
        Batch { engine, parts: Parts::default(), removals: Removals::new(), first: None, error: None }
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

    /// Adds a [truncation](LogHandle::truncate), after which the batch's appends to this log start at `offset`. It must be the
    /// batch's first operation on the log.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let (entries, votes) = (engine.log("entries", 0)?, engine.log("votes", 0)?);
    /// entries.append([Record::new("agreed"), Record::new("conflicting")]).wait()?;
    /// let mut batch = engine.batch();
    /// batch.truncate(&entries, 1).append(&entries, [Record::new("the leader's")]).append(&votes, [Record::new("term 2")]);
    /// assert_eq!(batch.commit().wait()?, [1, 0]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn truncate(&mut self, log: &LogHandle, offset: u64) -> &mut Batch {
        self.error =
            self.error.take().or_else(|| self.end_at(log, NewEnd::TruncatedTo(signed(offset))).err());
        self
    }

    /// Adds a [restart](LogHandle::restart_at) of the log at `offset`. It must be the batch's first operation on the log.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// let mut batch = engine.batch();
    /// batch.restart_at(&log, 500).append(&log, [Record::new("a")]);
    /// assert_eq!(batch.commit().wait()?, [500]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn restart_at(&mut self, log: &LogHandle, offset: u64) -> &mut Batch {
        let add = |batch: &mut Batch| {
            check_start_offset(offset).and_then(|()| batch.end_at(log, NewEnd::RestartedAt(signed(offset))))
        };
        self.error = self.error.take().or_else(|| add(self).err());
        self
    }

    /// Adds a [deletion](LogHandle::delete_before) of the records before `offset`. It cannot delete what this batch appends.
    ///
    /// A batch that deletes the oldest records of a log may use half of the disk space that the engine keeps in reserve. So a program
    /// can record a deletion while other appends fail with [`Error::NoSpace`].
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let (jobs, results) = (engine.log("jobs", 0)?, engine.log("results", 0)?);
    /// jobs.append([Record::new("resize"), Record::new("upload")]).wait()?;
    /// let mut batch = engine.batch();
    /// batch.delete_before(&jobs, 1).append(&results, [Record::new("resized")]);
    /// batch.commit().wait()?;
    /// assert_eq!(jobs.offsets().wait()?, 1..2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn delete_before(&mut self, log: &LogHandle, offset: u64) -> &mut Batch {
        let raise = |bounds: &mut Bounds| bounds.start = bounds.start.max(Some(offset));
        self.error = self.error.take().or_else(|| self.bounds_of(log).map(raise).err());
        self
    }

    /// Returns the first offset of each append, once the whole batch is on stable storage. It starts and blocks as [`LogHandle::append`] does.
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
    /// Those of its operations, and [`Error::InvalidArgument`] if the batch cannot be atomic.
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
        if let Some(first) = self.first {
            self.engine.shared().queue_of(first).room().await;
        }
        self.submit(|offsets| offsets).await
    }

    fn add(
        &mut self,
        log: &LogHandle,
        expected: Option<u64>,
        records: impl IntoIterator<Item = impl Borrow<Record>>,
    ) -> Result<(), Error> {
        self.admit(log, 1).map_err(Error::InvalidArgument)?;
        let max = self.engine.shared().options.batch_bytes_max;
        self.parts.add(log.id, expected, records, max)?;
        let bytes = self.parts.bytes();
        if bytes > max { Err(Error::TooLarge { bytes, max }) } else { Ok(()) }
    }

    fn end_at(&mut self, log: &LogHandle, end: NewEnd) -> Result<(), Error> {
        if self.removals.contains_key(&log.id) || self.parts.has_log(log.id) {
            return Err(Error::InvalidArgument(format!(
                "a truncation or restart of {} must come before the batch's other operations on that log",
                log.name
            )));
        }
        self.bounds_of(log).map(|bounds| bounds.end = Some(end))
    }

    fn bounds_of(&mut self, log: &LogHandle) -> Result<&mut Bounds, Error> {
        let entries = if self.removals.contains_key(&log.id) { 0 } else { ENTRIES_PER_REMOVAL };
        self.admit(log, entries).map_err(Error::InvalidArgument)?;
        Ok(self.removals.entry(log.id).or_default())
    }

    /// Checks that the batch can have `entries` more for this log.
    ///
    /// Logs with different names may share a shard by chance. They are refused too, so that a program fails in its first test.
    fn admit(&mut self, log: &LogHandle, entries: usize) -> Result<(), String> {
        let shards = self.engine.shared().options.shards;
        let is_apart = |id: PartitionId| {
            id.topic != log.id.topic || id.owning_shard(shards) != log.id.owning_shard(shards)
        };
        if !std::ptr::eq(self.engine.shared(), log.engine.shared()) {
            Err(format!("{} belongs to another engine than the batch", log.name))
        } else if self.parts.appends() + ENTRIES_PER_REMOVAL * self.removals.len() + entries
            > COMMIT_ENTRIES_MAX
        {
            Err(format!("a batch has at most {COMMIT_ENTRIES_MAX} appends. Put more records into each"))
        } else if shards > 1 && self.first.is_some_and(is_apart) {
            Err(format!(
                "the change of {} cannot be atomic with the others. Use Options::shards(1), or partitions of one name that \
                 differ by a multiple of {shards}",
                log.name
            ))
        } else {
            self.first.get_or_insert(log.id);
            Ok(())
        }
    }

    pub(super) fn wait_for_room(&self) {
        if let Some(first) = self.first {
            self.engine.shared().queue_of(first).wait_for_room();
        }
    }

    /// Queues the batch. `result` gets the first offset of each append.
    pub(super) fn submit<T: Send + 'static>(self, result: fn(Vec<u64>) -> T) -> Pending<T> {
        let Batch { engine, parts, removals, first, error } = self;
        let queue = match (error, first) {
            (Some(error), _) => return Pending::ready(Err(error)),
            (None, None) => return Pending::ready(Ok(result(Vec::new()))),
            (None, Some(first)) => engine.shared().queue_of(first),
        };
        let buffered = parts.bytes() + parts.appends() * EMBEDDED_APPEND_OVERHEAD_BYTES;
        let (parts, places) = parts.finish();
        queue.reserve(buffered);
        let has_removals = !removals.is_empty();
        if has_removals {
            queue.offsets.note_removal_queued();
        }
        queue.run(async move |shard| {
            let offsets = shard.write_atomically(parts, removals).await;
            if has_removals {
                shard.queue().offsets.note_removal_visible();
            }
            shard.queue().release(buffered);
            places.of_appends(offsets).map(result)
        })
    }
}

impl std::fmt::Debug for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Batch")
            .field("appends", &self.parts.appends())
            .field("removals", &self.removals.len())
            .finish_non_exhaustive()
    }
}
