//! The operations on one log. Each is queued for the log's shard when it is called.

use std::borrow::Borrow;
use std::ops::Range;

use thalweg_engine_core::id::{PartitionId, TopicPartition};

use super::pending::Pending;
use super::queue::Queue;
use super::read::read;
use super::record::encode;
use super::shard::Shard;
use super::write::ReplyWhen;
use super::{Engine, Error, Record, Records, Retention};

/// One log of an [`Engine`]: a sequence of records, each with an offset that counts up from 0.
///
/// Clones refer to the same log, and any thread may use them. A handle keeps its engine open, unless that is
/// [closed](Engine::close) explicitly. Changes take effect in the order of their calls. Reads and [`offsets`](Self::offsets)
/// show what is acknowledged, so await a change before you look for its effect.
#[derive(Clone)]
pub struct LogHandle {
    pub(super) engine: Engine,
    pub(super) name: TopicPartition,
    pub(super) id: PartitionId,
}

impl LogHandle {
    /// The name with which the log was opened.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// assert_eq!(engine.log("orders", 3)?.name(), "orders");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn name(&self) -> &str {
        &self.name.topic
    }

    /// The partition with which the log was opened.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// assert_eq!(engine.log("orders", 3)?.partition(), 3);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn partition(&self) -> u32 {
        self.name.partition.cast_unsigned()
    }

    /// Appends records, and returns the offset of the first once all are on stable storage. The others follow it without a gap.
    ///
    /// The append is atomic: after a crash, the log has all of these records or none. It starts with this call, so the appends of
    /// one thread get their offsets in call order, however their results are awaited. If one fails, a later one may still succeed.
    ///
    /// While a shard has [`buffer_bytes`](super::Options::buffer_bytes) of unacknowledged appends, this call blocks its thread
    /// until some are acknowledged. Asynchronous code avoids that with [`append_async`](Self::append_async).
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// assert_eq!(log.append([Record::new("a"), Record::new("b")]).wait()?, 0);
    /// assert_eq!(log.append([Record::new("c")]).wait()?, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::NoSpace`], [`Error::Fenced`] after a failed write, and [`Error::InvalidArgument`] without
    /// records. [`Error`] says which errors leave the outcome unknown.
    pub fn append(&self, records: impl IntoIterator<Item = impl Borrow<Record>>) -> Pending<u64> {
        self.queue().wait_for_room();
        self.submit(records, ReplyWhen::Durable)
    }

    /// Like [`append`](Self::append), but it never blocks a thread. It does nothing until it is polled, and then waits for room in the
    /// buffer, in no particular order. Dropping it during that wait appends nothing; later, the append goes on.
    ///
    /// ```
    /// # use thalweg_engine::{Error, LogHandle, Record};
    /// # async fn run(log: LogHandle) -> Result<(), Error> {
    /// let offset = log.append_async([Record::new("a")]).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As `append`.
    pub async fn append_async(
        &self,
        records: impl IntoIterator<Item = impl Borrow<Record>>,
    ) -> Result<u64, Error> {
        self.queue().room().await;
        self.submit(records, ReplyWhen::Durable).await
    }

    /// Like [`append`](Self::append), if the first record gets `offset`. Of several writers that have read a log up to its end, only
    /// one succeeds.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.append_at(0, [Record::new("first")]).wait()?;
    /// let late = log.append_at(0, [Record::new("late")]).wait();
    /// assert!(matches!(late, Err(Error::Conflict { end: 1, .. })));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Conflict`] if the log ends elsewhere, and those of `append`.
    pub fn append_at(
        &self,
        offset: u64,
        records: impl IntoIterator<Item = impl Borrow<Record>>,
    ) -> Pending<()> {
        let (mut batch, mut records) = (self.engine.batch(), records.into_iter().peekable());
        if records.peek().is_none() {
            // As `append` does, and unlike a batch.
            return Pending::ready(encode(records, 0, |_| ()));
        }
        batch.append_at(self, offset, records).wait_for_room();
        batch.submit(drop)
    }

    /// Like [`append`](Self::append), but it returns the offset without waiting for the disk. The records are written in the
    /// background, and are **neither durable nor readable** until then. [`sync`](Self::sync) waits for that.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// for line in ["a", "b", "c"] {
    ///     log.append_unsynced([Record::new(line)]).wait()?;
    /// }
    /// log.sync().wait()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As `append`. If the write fails later, `sync` reports it.
    pub fn append_unsynced(&self, records: impl IntoIterator<Item = impl Borrow<Record>>) -> Pending<u64> {
        self.queue().wait_for_room();
        self.submit(records, ReplyWhen::Assigned)
    }

    /// Waits until this log's earlier appends are on stable storage, except those that have returned an error themselves.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.append_unsynced([Record::new("a")]).wait()?;
    /// log.sync().wait()?;
    /// assert_eq!(log.offsets().wait()?, 0..1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Fenced`] or [`Error::Io`] if they may not be.
    pub fn sync(&self) -> Pending<()> {
        self.run(async |shard, id| shard.sync(id).await)
    }

    /// Reads the records from `offset` on, about `max_bytes` of them. The result is empty only at the end of the log, because the
    /// rest of the append that contains `offset` is returned whatever its size. Neighbouring small appends of a
    /// [`Batch`](super::Batch) count as one, up to 16 kB. It does not wait for new records.
    ///
    /// Of a log that a broker wrote, it returns what a Kafka consumer with `read_committed` gets: records are decompressed, and
    /// aborted transactions and transaction markers are skipped. Those and compaction leave gaps in the offsets, so continue
    /// at [`Records::next_offset`].
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.append([Record::new("a"), Record::new("b")]).wait()?;
    /// let records = log.read(1, 1 << 20).wait()?;
    /// assert_eq!(records[0].value, Some(Bytes::from("b")));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::OutOfRange`] if `offset` was deleted or is beyond the end, [`Error::Corrupt`] at a damaged record, and
    /// [`Error::OpenTransaction`]. The records of a missing segment file count as damaged if the next one has no key. Otherwise
    /// compaction may have removed them, and they are skipped.
    pub fn read(&self, offset: u64, max_bytes: usize) -> Pending<Records> {
        self.run(async move |shard, id| read(&shard.readable_log(id).await?, offset, max_bytes).await)
    }

    /// Waits until the end offset is above `offset`, and returns it. Dropping the result cancels the wait.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// let arrival = log.wait_for(0);
    /// log.append([Record::new("a")]).wait()?;
    /// assert_eq!(arrival.wait()?, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Closed`] when the engine is closed, and [`Error::Fenced`] if no record can be appended any more.
    pub fn wait_for(&self, offset: u64) -> Pending<u64> {
        let id = self.id;
        self.queue().submit(move |shard, reply| {
            shard.spawn(async move |shard| {
                let end = shard.wait_for(id, offset, &reply).await;
                reply.send(end);
            });
        })
    }

    /// The start offset, which is the first that can be read, and the end offset, which follows the last acknowledged record.
    ///
    /// The first call, and the first after records were removed, ask the engine's thread. The result of the others is usually ready at once.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.append([Record::new("a"), Record::new("b")]).wait()?;
    /// assert_eq!(log.offsets().wait()?, 0..2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn offsets(&self) -> Pending<Range<u64>> {
        match self.queue().offsets.get(self.id).filter(|_| !self.queue().is_closed()) {
            Some(offsets) => Pending::ready(Ok(offsets)),
            None => self.run(async |shard, id| shard.offsets(id).await),
        }
    }

    /// The offset of the first record whose timestamp is at least `timestamp_ms`, if there is one.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.append([1000, 2000].map(|ms| Record::new("tick").timestamp_ms(ms))).wait()?;
    /// assert_eq!(log.offset_for_timestamp(1500).wait()?, Some(1));
    /// assert_eq!(log.offset_for_timestamp(2001).wait()?, None);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn offset_for_timestamp(&self, timestamp_ms: i64) -> Pending<Option<u64>> {
        self.run(async move |shard, id| shard.offset_for_timestamp(id, timestamp_ms).await)
    }

    /// The size of the log's records on disk. It includes appends in flight, and deleted records until their segment is freed. It
    /// excludes indexes, preallocated space and the shared write-ahead log.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.append([Record::new([0; 1000])]).wait()?;
    /// assert!(log.size_bytes().wait()? > 1000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn size_bytes(&self) -> Pending<u64> {
        self.run(async |shard, id| Ok(shard.log(id)?.size_bytes()))
    }

    /// Replaces the log's retention. It is not stored: after the next [`Engine::open`], the log keeps everything until you set
    /// it again.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.set_retention(Retention::default().max_bytes(1 << 30)).wait()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn set_retention(&self, retention: Retention) -> Pending<()> {
        self.run(async move |shard, id| shard.set_retention(id, retention))
    }

    /// Deletes the records before `offset`, which becomes the start offset unless that is higher already. Once this has
    /// succeeded, no crash brings them back.
    ///
    /// Disk space is freed at once in whole [segments](super::Options::segment_bytes). The next
    /// [retention check](super::Options::retention_check_interval) frees the newest segment too, if at least two thirds of it are
    /// deleted and at most 8 MiB are left, which it moves to a new one. That has to free 16 MiB, or 64 KiB if the log is empty or the
    /// disk is full. The log's appends wait for a few syncs meanwhile.
    ///
    /// It costs one sync, like an append.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.append([Record::new("a"), Record::new("b")]).wait()?;
    /// log.delete_before(1).wait()?;
    /// assert_eq!(log.offsets().wait()?, 1..2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::OutOfRange`] if `offset` is beyond the end offset.
    pub fn delete_before(&self, offset: u64) -> Pending<()> {
        let id = self.id;
        self.queue().run_removal(async move |shard| shard.delete_before(id, offset).await)
    }

    /// Deletes the records from `offset` on, so that the next record gets that offset. Once this has succeeded, no crash brings them
    /// back. It costs several syncs of this log's files. Records that compaction has removed do not return.
    ///
    /// The offset may be inside an append, whose earlier records stay. A crash leaves the log as it was, or as requested.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.append([Record::new("a")]).wait()?;
    /// log.append([Record::new("b"), Record::new("mistake")]).wait()?;
    /// log.truncate(2).wait()?;
    /// assert_eq!(log.offsets().wait()?, 0..2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::OutOfRange`], and [`Error::InvalidArgument`] if `offset` is inside a transaction that a broker has written.
    /// [`Error::NoSpace`] if another program has also taken the space that the engine keeps in reserve.
    pub fn truncate(&self, offset: u64) -> Pending<()> {
        let id = self.id;
        self.queue().run_removal(async move |shard| shard.truncate(id, offset).await)
    }

    /// Deletes all records, and makes `offset` the start and the end offset. It may be lower or higher than they were. A crash leaves
    /// the old log or the empty one, and the empty one once this has succeeded.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.restart_at(500).wait()?;
    /// assert_eq!(log.append([Record::new("a")]).wait()?, 500);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for an offset above 2<sup>62</sup>, and [`Error::NoSpace`] as for [`truncate`](Self::truncate).
    pub fn restart_at(&self, offset: u64) -> Pending<()> {
        let id = self.id;
        self.queue().run_removal(async move |shard| shard.restart_at(id, offset).await)
    }

    fn run<T: Send + 'static>(
        &self,
        operation: impl AsyncFnOnce(&Shard, PartitionId) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        let id = self.id;
        self.queue().run(async move |shard| operation(shard, id).await)
    }

    fn submit(
        &self,
        records: impl IntoIterator<Item = impl Borrow<Record>>,
        when: ReplyWhen,
    ) -> Pending<u64> {
        let bytes_max = self.engine.shared().options.batch_bytes_max;
        encode(records, bytes_max, |batch| self.queue().append(self.id, batch, when))
            .unwrap_or_else(|error| Pending::ready(Err(error)))
    }

    fn queue(&self) -> &Queue {
        self.engine.shared().queue_of(self.id)
    }
}

impl std::fmt::Debug for LogHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LogHandle({})", self.name)
    }
}
