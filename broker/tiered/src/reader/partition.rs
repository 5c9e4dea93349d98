//! What a read needs to know of a partition: its log and its remote segments. Tests supply their own.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use thalweg_engine::error::ReadError;
use thalweg_engine::format::transaction_index::AbortedTransaction;
use thalweg_engine::id::PartitionId;
use thalweg_engine::log::{EpochHistory, Isolation, Log, LogRole, LogSlice, ReadRequest, TimestampedOffset};

use super::RemoteError;
use crate::list::{PartitionSegments, SegmentList};
use crate::segment::RemoteSegment;

/// The methods that have no comment are those of [`Log`].
pub(super) trait Partition {
    fn id(&self) -> PartitionId;
    fn name(&self) -> String;
    fn role(&self) -> LogRole;
    fn log_start(&self) -> i64;
    fn local_start(&self) -> i64;
    fn visible_end(&self, isolation: Isolation) -> i64;
    fn epoch_history(&self) -> EpochHistory;
    fn aborted_in(&self, offsets: Range<i64>) -> Vec<AbortedTransaction>;
    /// Reads one local batch.
    fn read_batch(
        &self,
        offset: i64,
        isolation: Isolation,
    ) -> LocalBoxFuture<'_, Result<LogSlice, ReadError>>;
    /// Searches the local segments.
    fn look_up(&self, timestamp_ms: i64, isolation: Isolation) -> LocalBoxFuture<'_, Lookup>;
    /// None until the list is loaded.
    fn segments(&self) -> Option<Arc<PartitionSegments>>;
    /// Reads the list to its end.
    fn refresh(&self) -> LocalBoxFuture<'_, Result<(), String>>;
}

pub(super) type Lookup = Result<Option<TimestampedOffset>, ReadError>;

pub(super) struct TieredLog {
    pub log: Rc<Log>,
    pub list: Rc<SegmentList>,
}

impl Partition for TieredLog {
    fn id(&self) -> PartitionId {
        self.log.id()
    }

    fn name(&self) -> String {
        self.log.name().to_string()
    }

    fn role(&self) -> LogRole {
        self.log.role()
    }

    fn log_start(&self) -> i64 {
        self.log.log_start()
    }

    fn local_start(&self) -> i64 {
        self.log.local_start()
    }

    fn visible_end(&self, isolation: Isolation) -> i64 {
        self.log.visible_end(isolation)
    }

    fn epoch_history(&self) -> EpochHistory {
        self.log.epoch_history()
    }

    fn aborted_in(&self, offsets: Range<i64>) -> Vec<AbortedTransaction> {
        self.log.aborted_in(offsets)
    }

    fn read_batch(
        &self,
        offset: i64,
        isolation: Isolation,
    ) -> LocalBoxFuture<'_, Result<LogSlice, ReadError>> {
        let request = ReadRequest { offset, max_bytes: 0, at_least_one: true, once: false };
        Box::pin(self.log.read_isolated(request, isolation))
    }

    fn look_up(&self, timestamp_ms: i64, isolation: Isolation) -> LocalBoxFuture<'_, Lookup> {
        Box::pin(self.log.look_up_timestamp(Some(timestamp_ms), isolation))
    }

    fn segments(&self) -> Option<Arc<PartitionSegments>> {
        self.list.segments(self.log.id())
    }

    fn refresh(&self) -> LocalBoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.list.refresh(self.log.id()).await.map_err(|error| error.to_string()) })
    }
}

/// A remote segment, and the end of the part of it that belongs to the log's history.
#[derive(Clone)]
pub(super) struct Located {
    pub segment: Arc<RemoteSegment>,
    pub end: i64,
}

/// A partition with the leader epochs that it had when a read began.
pub(super) struct View<'a> {
    pub partition: &'a dyn Partition,
    pub history: EpochHistory,
}

impl<'a> View<'a> {
    pub(super) fn new(partition: &'a dyn Partition) -> View<'a> {
        View { partition, history: partition.epoch_history() }
    }

    /// The segment of `offset`, as far as the list is known here.
    pub(super) fn find(&self, offset: i64) -> Option<Located> {
        let segments = self.partition.segments()?;
        let segment = segments.find(offset, &self.history)?;
        let end = segments.valid_end(segment, &self.history);
        (offset < end).then(|| Located { segment: Arc::clone(segment), end })
    }

    /// The segment of an offset below the local start. This broker's copy of the list may lag behind the leader's uploads.
    pub(super) async fn locate(&self, offset: i64) -> Result<Located, RemoteError> {
        if let Some(located) = self.find(offset) {
            return Ok(located);
        }
        self.partition.refresh().await.map_err(RemoteError::ListUnavailable)?;
        self.find(offset).ok_or(RemoteError::NoSegment(offset))
    }
}
