//! Finds the remote segments of a log's history.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::EpochHistory;

use super::{Log, RemoteError, RemoteReader};
use crate::list::{PartitionSegments, SegmentList};
use crate::segment::RemoteSegment;

/// What a read needs of the [`SegmentList`]. Tests supply their own.
pub(crate) trait List {
    /// None until the list is loaded.
    fn segments(&self, id: PartitionId) -> Option<Arc<PartitionSegments>>;
    /// Reads the list to its end.
    fn refresh(self: Rc<Self>, id: PartitionId) -> LocalBoxFuture<'static, Result<(), String>>;
}

impl List for SegmentList {
    fn segments(&self, id: PartitionId) -> Option<Arc<PartitionSegments>> {
        SegmentList::segments(self, id)
    }

    fn refresh(self: Rc<Self>, id: PartitionId) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move { SegmentList::refresh(&self, id).await.map_err(|error| error.to_string()) })
    }
}

/// A remote segment, and the end of the part of it that belongs to the log's history.
pub(super) struct Located {
    pub segment: Arc<RemoteSegment>,
    pub end: i64,
}

/// A log with the leader epochs that it had when a read began.
pub(super) struct View<'a> {
    list: &'a Rc<dyn List>,
    pub log: &'a Log,
    pub history: EpochHistory,
}

impl<'a> View<'a> {
    pub(super) fn new(reader: &'a RemoteReader, log: &'a Log) -> View<'a> {
        View { list: &reader.list, log, history: log.epoch_history() }
    }

    /// The segment of `offset`, as far as the list is known here.
    pub(super) fn find(&self, offset: i64) -> Option<Located> {
        let segments = self.list.segments(self.log.id())?;
        let segment = segments.find(offset, &self.history)?;
        let end = segments.valid_end(segment, &self.history);
        (offset < end).then(|| Located { segment: Arc::clone(segment), end })
    }

    /// The segment of an offset below the local start. This broker's copy of the list may lag behind the leader's uploads.
    pub(super) async fn locate(&self, offset: i64) -> Result<Located, RemoteError> {
        if let Some(located) = self.find(offset) {
            return Ok(located);
        }
        Rc::clone(self.list).refresh(self.log.id()).await.map_err(RemoteError::ListUnavailable)?;
        self.find(offset).ok_or(RemoteError::NoSegment(offset))
    }
}
