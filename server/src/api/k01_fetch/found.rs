//! What probing and reading find out about one partition of a fetch, and for which reader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use thalweg_engine_core::format::transaction_index::AbortedTransaction;
use thalweg_engine_core::log::{FileRange, Isolation, LogRole};
use thalweg_protocol::fetch::{EpochEndOffset, Payload};

use super::remote::Tier;
use crate::bounds::FILE_RANGE_CHARGE_BYTES;

/// The offsets of a log at the time of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub high_watermark: i64,
    /// The last stable offset: the start of the first open transaction.
    pub last_stable: i64,
    /// The first offset that the reader may not see.
    pub visible_end: i64,
    pub log_start: i64,
    /// The log's maximum batch size in bytes. The first batch is read whole, whatever the client's limit is.
    pub batch_bytes_max: usize,
    /// Whether the reader has records to read at the fetch offset.
    pub readable: bool,
    /// The number of readable bytes; None if it is unknown without reading them.
    pub readable_bytes: Option<usize>,
    /// The client's log diverges from this one here. It must truncate before it continues (KIP-595).
    pub diverging: Option<EpochEndOffset>,
    /// The preferred read replica, if it is not this one (KIP-392).
    pub preferred_replica: Option<i32>,
    /// The log's role at the time of the probe. If it changes, the fetch must be validated again.
    pub role: LogRole,
    /// False if the log is closing, so that there is nothing to wait for.
    pub is_open: bool,
    pub tier: Tier,
}

/// Whole batches of one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Records {
    pub in_memory: Vec<Bytes>,
    /// The batches that follow the in-memory ones, as a range of a segment file.
    pub in_file: Option<FileRange>,
}

impl Records {
    /// What the records count as in the shard's response memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.in_memory.payload_bytes() + self.in_file.as_ref().map_or(0, |_| FILE_RANGE_CHARGE_BYTES)
    }

    /// Copies the slices below `shared_bytes_min`, so that they do not keep their buffers in memory.
    pub(super) fn release_buffers(&mut self, shared_bytes_min: usize) {
        for slice in self.in_memory.iter_mut().filter(|slice| slice.len() < shared_bytes_min) {
            *slice = Bytes::copy_from_slice(slice);
        }
    }
}

impl Payload for Records {
    fn payload_bytes(&self) -> usize {
        self.in_memory.payload_bytes() + self.in_file.as_ref().map_or(0, FileRange::bytes)
    }
}

/// The result of a read on the owning shard.
#[derive(Debug, Clone)]
pub(super) struct RecordsRead {
    pub records: Records,
    pub aborted: Vec<AbortedTransaction>,
    pub next_offset: i64,
    pub high_watermark: i64,
    pub last_stable: i64,
    /// The first offset that the reader may not see.
    pub visible_end: i64,
    pub log_start: i64,
    /// Set if the records are remote and not ready.
    pub pending: Option<Tier>,
}

/// The result of probing and reading one entry.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub bounds: Result<Bounds, ResponseError>,
    pub records: Records,
    /// The aborted transactions that overlap these records. `read_committed` consumers skip their batches.
    pub aborted: Vec<AbortedTransaction>,
    /// The offset after these records.
    pub next_offset: i64,
    /// The read stopped at a size limit, so more records are available.
    pub has_more: bool,
    /// All readable records, if the probe has read them already.
    pub(super) eager: Option<Box<RecordsRead>>,
}

impl Found {
    /// A result with the probed bounds and no records yet.
    pub(crate) fn new(bounds: Result<Bounds, ResponseError>) -> Found {
        Found {
            bounds,
            records: Records::default(),
            aborted: Vec::new(),
            next_offset: -1,
            has_more: false,
            eager: None,
        }
    }

    pub(crate) fn error(&self) -> Option<ResponseError> {
        self.bounds.as_ref().map_or_else(|error| Some(*error), |bounds| bounds.tier.error())
    }

    pub(crate) fn is_readable(&self) -> bool {
        self.bounds.as_ref().is_ok_and(|bounds| bounds.readable)
    }

    /// Whether there is something to report without waiting for records.
    pub(crate) fn is_update(&self) -> bool {
        self.bounds.as_ref().map_or(true, |bounds| {
            bounds.diverging.is_some() || bounds.preferred_replica.is_some() || bounds.tier == Tier::Moved
        })
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.bounds.as_ref().is_ok_and(|bounds| !bounds.is_open)
    }

    /// The most bytes that a read returned at the time of the probe. None if that is unknown.
    pub(crate) fn readable_bytes(&self) -> Option<usize> {
        self.bounds.as_ref().map_or(Some(0), |bounds| bounds.readable_bytes)
    }

    pub(crate) fn record_bytes(&self) -> usize {
        self.records.payload_bytes()
    }
}

/// The consumer or follower that sent the fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reader {
    pub isolation: Isolation,
    /// The follower's broker id; None for a consumer.
    pub follower: Option<i32>,
    /// The follower's broker epoch (KIP-903); -1 below version 15.
    pub broker_epoch: i64,
    /// Whether this is a consumer that supports fetching from followers (KIP-392).
    pub from_any: bool,
    /// The brokers in the consumer's rack, if it should read from one of them.
    pub same_rack: Option<Arc<[i32]>>,
    /// Whether the records may be sent with sendfile.
    pub allows_sendfile: bool,
    /// How often all partitions of the reader's session are probed, whether or not they have changed.
    pub full_probe_interval: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_slices_stop_referring_to_their_buffers() {
        let (short, long) = (Bytes::from(vec![1; 1 << 20]), Bytes::from(vec![2; 1 << 20]));
        let mut records = Records { in_memory: vec![short.slice(..9), long.slice(9..)], in_file: None };
        let before = records.in_memory.concat();
        records.release_buffers(10);
        assert!(short.is_unique() && !long.is_unique() && records.in_memory.concat() == before);
    }
}
