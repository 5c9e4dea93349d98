//! ListOffsets by timestamp: the first record at or after a timestamp, and the record with the greatest timestamp.
//!
//! The segments' maximum timestamps and the time index narrow the search to one batch. Only that batch is
//! decompressed, up to a size limit. Records in remote storage are not searched.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::record::decompress::{decompress, decompression_permit};
use thalweg_engine_format::record::old_format::first_batch;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, ReadError};
use thalweg_engine_io::reactor::Boxed;
use thalweg_protocol::batch::{BatchView, Codec, Records, TimestampType};

use super::slice::joined;
use crate::bounds::LOOKUP_RECORDS_PER_TURN;
use crate::log::index::search::{later, max_timestamp, time_hints};
use crate::log::{Isolation, Log, LogState, ReadRequest, Segment};

/// The result of a timestamp lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampedOffset {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub leader_epoch: i32,
}

/// A search among the records that one reader may see.
pub(super) struct TimestampLookup<'l> {
    log: &'l Rc<Log>,
    isolation: Isolation,
}

impl<'l> TimestampLookup<'l> {
    pub fn of(log: &'l Rc<Log>, isolation: Isolation) -> TimestampLookup<'l> {
        TimestampLookup { log, isolation }
    }

    /// The first record at or after the timestamp, or without one, the record with the greatest.
    pub async fn find(&self, timestamp_ms: Option<i64>) -> Result<Option<TimestampedOffset>, ReadError> {
        let first_segment = || self.log.state().segments().first().map(Segment::base);
        loop {
            let first = first_segment();
            let found = match timestamp_ms {
                Some(timestamp_ms) => self.first_from(timestamp_ms).await,
                None => self.greatest().await,
            };
            // The search may have opened a segment that was deleted meanwhile.
            if !matches!(found, Err(ReadError::Io(_))) || first_segment() == first {
                return found;
            }
        }
    }

    async fn first_from(&self, timestamp_ms: i64) -> Result<Option<TimestampedOffset>, ReadError> {
        let log = self.log;
        let bases = log.state().segment_bases();
        for base_offset in bases {
            let Some(max) = max_timestamp(log, base_offset).await? else { continue };
            if max.timestamp >= timestamp_ms {
                let hints = time_hints(log, base_offset, timestamp_ms).await?;
                let [earlier, later] = hints.map(|hint| hint.max(log.offsets().local_start()));
                return match self.scan_for(earlier, timestamp_ms).await {
                    Err(ReadError::Corrupt(_)) if later > earlier => self.scan_for(later, timestamp_ms).await,
                    outcome => outcome,
                };
            }
        }
        Ok(None)
    }

    async fn greatest(&self) -> Result<Option<TimestampedOffset>, ReadError> {
        let log = self.log;
        let mut greatest = None;
        let bases = log.state().segment_bases();
        for base_offset in bases {
            greatest = later(greatest, max_timestamp(log, base_offset).await?);
        }
        let Some(greatest) = greatest else { return Ok(None) };
        // The maximum is updated on append, so its record may not be visible to consumers yet.
        if greatest.offset >= log.high_watermark().get() {
            // If the commit fails, search without that record.
            let _ = log.wait_committed(Offset::new(greatest.offset)).await;
        }
        self.scan_for(Offset::new(greatest.offset).max(log.local_start()), greatest.timestamp).await
    }

    /// Scans batches from the one that contains `offset` until one reaches the timestamp, and searches its records.
    fn scan_for(
        &self,
        offset: Offset,
        timestamp_ms: i64,
    ) -> Boxed<'_, Result<Option<TimestampedOffset>, ReadError>> {
        let Self { log, isolation } = *self;
        Box::pin(async move {
            let mut offset = offset;
            while offset < log.state().visible_end(isolation) {
                let request = ReadRequest {
                    offset: offset.get(),
                    max_bytes: 64 << 10,
                    at_least_one: true,
                    once: false,
                };
                let slice = log.read_isolated(request, isolation).await?;
                if slice.total_bytes == 0 {
                    break;
                }
                let bytes = joined(slice.bytes);
                let mut at = 0;
                while at < bytes.len() {
                    let header =
                        BatchHeader::decode(&bytes[at..]).map_err(|what| unreadable(log, offset, &what))?;
                    let end = at + header.total_bytes;
                    if header.max_timestamp >= timestamp_ms {
                        let batch = bytes.slice(at..end);
                        if let Some(found) = find_in_batch(log, batch, timestamp_ms).await? {
                            return Ok(Some(found));
                        }
                    }
                    offset = header.last_offset + 1;
                    at = end;
                }
                log.io.yield_now().await;
            }
            Ok(None)
        })
    }
}

async fn find_in_batch(
    log: &Log,
    batch: Bytes,
    timestamp_ms: i64,
) -> Result<Option<TimestampedOffset>, ReadError> {
    let fault = |what: &str| unreadable(log, Offset::UNKNOWN, what);
    let _permit = decompression_permit(&log.io, &batch).await;
    let (batch, _) = first_batch(&log.io, &batch).await.map_err(|what| fault(&what))?;
    let view = BatchView::parse(&batch).map_err(|error| fault(&error.to_string()))?;
    let leader_epoch = view.leader_epoch();
    // The log start offset may lie inside a batch.
    let log_start = log.local_start().get();
    if view.timestamp_type() == TimestampType::LogAppendTime {
        let offset = view.base_offset().max(log_start);
        return Ok(Some(TimestampedOffset { offset, timestamp_ms: view.max_timestamp(), leader_epoch }));
    }
    let codec = view.codec().ok_or_else(|| fault("unknown compression codec"))?;
    let unpacked = match codec {
        Codec::None => None,
        codec => Some(decompress(&log.io, codec, view.body()).await.map_err(|what| fault(&what))?),
    };
    let body = unpacked.as_deref().unwrap_or(view.body());
    for (index, record) in Records::without_headers(body, view.count()).enumerate() {
        if index % LOOKUP_RECORDS_PER_TURN == LOOKUP_RECORDS_PER_TURN - 1 {
            log.io.yield_now().await;
        }
        let record = record.map_err(|error| fault(&error.to_string()))?;
        let record_ms = view.base_timestamp().saturating_add(record.timestamp_delta);
        let offset = view.base_offset() + i64::from(record.offset_delta);
        if record_ms >= timestamp_ms && offset >= log_start {
            return Ok(Some(TimestampedOffset { offset, timestamp_ms: record_ms, leader_epoch }));
        }
    }
    Ok(None)
}

fn unreadable(log: &Log, offset: Offset, what: &str) -> ReadError {
    let corruption =
        Corruption { path: log.directory(), position: 0, offset: offset.get(), what: what.to_string() };
    tracing::error!(event = "segment_corrupt", "{}: {corruption}", log.name);
    ReadError::Corrupt(corruption)
}

impl LogState {
    pub fn segment_bases(&self) -> Vec<Offset> {
        self.segments().iter().map(|segment| segment.base()).collect()
    }
}
