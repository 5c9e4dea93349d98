//! Fetch, version 11, of one topic. `min_bytes` is taken as 1, and a session never forgets a partition.

use std::io;
use std::time::Duration;

use super::{Fields, begin, end, invalid, put_i16, put_i32, put_i64, put_string};

const PARTITION_BYTES: usize = 28;
/// A session belongs to its connection, so all can have the same id.
const SESSION_ID: i32 = 1;

#[derive(Debug, Clone, Copy)]
pub struct Fetch<'a> {
    pub correlation: i32,
    pub max_wait: Duration,
    pub max_bytes: usize,
    /// Whether it continues a session (KIP-227), and so lists only the partitions whose offset has changed.
    pub is_incremental: bool,
    /// `None` if no partition is listed.
    pub topic: Option<&'a str>,
    partitions: &'a [u8],
}

#[derive(Debug, Clone, Copy)]
pub struct FetchPartition {
    pub partition: i32,
    pub offset: i64,
    pub max_bytes: usize,
}

impl<'a> Fetch<'a> {
    pub(super) fn read(correlation: i32, mut fields: Fields<'a>) -> io::Result<Fetch<'a>> {
        let (_replica, max_wait_ms) = (fields.i32()?, fields.size()?);
        let (_min_bytes, max_bytes) = (fields.i32()?, fields.size()?);
        // The isolation level and the session id.
        fields.skip(1 + 4)?;
        let is_incremental = fields.i32()? > 0;
        let (topic, count) = match fields.i32()? {
            0 => (None, 0),
            1 => (Some(fields.string()?), fields.size()?),
            topics => return Err(invalid(format!("a Fetch of {topics} topics; only one is supported"))),
        };
        let partitions = fields.take(count * PARTITION_BYTES)?;
        let max_wait = Duration::from_millis(max_wait_ms as u64);
        Ok(Fetch { correlation, max_wait, max_bytes, is_incremental, topic, partitions })
    }

    pub fn partitions(&self) -> impl Iterator<Item = io::Result<FetchPartition>> + use<'a> {
        self.partitions.chunks(PARTITION_BYTES).map(Fields).map(|mut fields| {
            let (partition, _leader_epoch) = (fields.i32()?, fields.i32()?);
            let (offset, _log_start_offset) = (fields.i64()?, fields.i64()?);
            Ok(FetchPartition { partition, offset, max_bytes: fields.size()? })
        })
    }
}

/// Appends a response frame to `out`. `put_partitions` appends `count` times a [`FetchedPartition`] and its batches.
pub fn respond(
    out: &mut Vec<u8>,
    correlation: i32,
    topic: &str,
    count: usize,
    put_partitions: impl FnOnce(&mut Vec<u8>),
) {
    let start = begin(out, correlation);
    put_i32(out, 0);
    put_i16(out, 0);
    put_i32(out, SESSION_ID);
    put_i32(out, (count > 0).into());
    if count > 0 {
        put_string(out, topic);
        put_i32(out, count as i32);
        put_partitions(out);
    }
    end(out, start);
}

/// The fields of a response that precede a partition's batches.
#[derive(Debug, Clone, Copy)]
pub struct FetchedPartition {
    pub partition: i32,
    pub high_watermark: i64,
    pub log_start_offset: i64,
    pub batch_bytes: usize,
}

impl FetchedPartition {
    pub fn put(&self, out: &mut Vec<u8>) {
        put_i32(out, self.partition);
        put_i16(out, 0);
        put_i64(out, self.high_watermark);
        // Without transactions, that is also the last stable offset.
        put_i64(out, self.high_watermark);
        put_i64(out, self.log_start_offset);
        // No aborted transactions, and no preferred read replica.
        put_i32(out, 0);
        put_i32(out, -1);
        put_i32(out, self.batch_bytes as i32);
    }
}
