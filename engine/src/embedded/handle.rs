//! The operations on one log. Each is queued for the log's shard when it is called.

use std::borrow::Borrow;
use std::ops::Range;

use super::pending::Pending;
use super::record::encode;
use super::shard::Shard;
use super::{Engine, Error, Record, Records, Retention};
use crate::id::{PartitionId, TopicPartition};

/// One log of an [`Engine`]: a sequence of records, each with an offset that counts up from 0.
///
/// Clones refer to the same log, and any thread may use them. A handle keeps its engine open, unless that is
/// [closed](Engine::close) explicitly. Operations start in the order of their calls. Reads see only acknowledged records.
#[derive(Clone)]
pub struct LogHandle {
    pub(super) engine: Engine,
    pub(super) name: TopicPartition,
    pub(super) id: PartitionId,
}

impl LogHandle {
    /// The name with which the log was opened.
    pub fn name(&self) -> &str {
        &self.name.topic
    }

    /// The partition with which the log was opened.
    pub fn partition(&self) -> u32 {
        self.name.partition.cast_unsigned()
    }

    /// Appends records, and returns the offset of the first once all are on stable storage. The others follow it without a gap.
    ///
    /// The append is atomic: after a crash, the log has all of these records or none. It starts with this call, so the appends of
    /// one thread get their offsets in call order, however their results are awaited. If one fails, a later one may still succeed.
    ///
    /// While a shard has [`buffer_bytes`](super::Options::buffer_bytes) of unacknowledged appends, this call blocks its thread
    /// until some are acknowledged. Asynchronous code avoids that by keeping less in flight.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::NoSpace`], [`Error::Fenced`] after a failed write, and [`Error::InvalidArgument`] without
    /// records. [`Error`] says which errors leave the outcome unknown.
    pub fn append(&self, records: impl IntoIterator<Item = impl Borrow<Record>>) -> Pending<u64> {
        match encode(records, self.engine.shared().options.batch_bytes_max) {
            Ok(batch) => self.engine.shared().queue_of(self.id).append(self.id, batch),
            Err(error) => Pending::failed(error),
        }
    }

    /// Reads the records from `offset` on, about `max_bytes` of them. The result is empty only at the end of the log, because the
    /// rest of the append that contains `offset` is returned whatever its size. It does not wait for new records.
    ///
    /// Of a log that a broker wrote, it returns what a Kafka consumer with `read_committed` gets: records are decompressed, and
    /// aborted transactions and transaction markers are skipped. Those and compaction leave gaps in the offsets, so continue
    /// at [`Records::next_offset`].
    ///
    /// # Errors
    /// [`Error::OutOfRange`] if `offset` was deleted or is beyond the end, [`Error::Corrupt`] at a damaged record, and
    /// [`Error::OpenTransaction`].
    pub fn read(&self, offset: u64, max_bytes: usize) -> Pending<Records> {
        self.run(async move |shard, id| shard.read(id, offset, max_bytes).await)
    }

    /// Waits until the log has a record at `offset` or after it, and returns the end offset. Dropping the result cancels the wait.
    ///
    /// # Errors
    /// [`Error::Closed`] when the engine is closed, and [`Error::Fenced`] if no record can be appended any more.
    pub fn wait_for(&self, offset: u64) -> Pending<u64> {
        let id = self.id;
        self.engine.shared().queue_of(id).submit(move |shard, reply| {
            shard.spawn(async move |shard| {
                let end = shard.wait_for(id, offset, &reply).await;
                reply.send(end);
            });
        })
    }

    /// The start offset, which is the first that can be read, and the end offset, which follows the last acknowledged record.
    pub fn offsets(&self) -> Pending<Range<u64>> {
        self.run(async |shard, id| shard.offsets(id))
    }

    /// Replaces the log's retention. It is not stored: after the next [`Engine::open`], the log keeps everything until you set
    /// it again.
    pub fn set_retention(&self, retention: Retention) -> Pending<()> {
        self.run(async move |shard, id| shard.set_retention(id, retention))
    }

    /// Deletes the records before `offset`, which becomes the start offset unless that is higher already. Once this has
    /// succeeded, no crash brings them back. Disk space is freed in whole [segments](super::Options::segment_bytes).
    ///
    /// It costs several syncs, so call it for many records at a time.
    ///
    /// # Errors
    /// [`Error::OutOfRange`] if `offset` is beyond the end offset.
    pub fn delete_before(&self, offset: u64) -> Pending<()> {
        self.run(async move |shard, id| shard.delete_before(id, offset).await)
    }

    fn run<T: Send + 'static>(
        &self,
        operation: impl AsyncFnOnce(&Shard, PartitionId) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        let id = self.id;
        self.engine.shared().queue_of(id).submit(move |shard, reply| {
            shard.spawn(async move |shard| reply.send(operation(shard, id).await));
        })
    }
}

impl std::fmt::Debug for LogHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LogHandle({})", self.name)
    }
}
