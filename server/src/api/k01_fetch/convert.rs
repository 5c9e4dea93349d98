//! Down-conversion for Fetch versions below 4, whose clients read only message formats v0 and v1.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::log::Isolation;
use thalweg_runtime::LogLimiter;

use super::entry::{Entry, converts_down, resolve};
use super::found::{Found, Reader, Records};
use super::read::read_all;
use crate::api::DataServices;
use crate::conversion;

/// The first version whose clients read message format v2, and the first whose clients read v1.
pub(super) const FORMAT_2_FROM: i16 = 4;
const FORMAT_1_FROM: i16 = 2;

/// Converts the records that were read to message sets of `bytes_max` in total; the last message may exceed the
/// remainder. The caller holds a [permit](crate::conversion::Conversions::down_conversion_permit).
pub(super) async fn convert_down(
    services: &Rc<DataServices>,
    version: i16,
    entries: &[Entry],
    bytes_max: usize,
    found: &mut [Found],
) {
    // The first partition with data returns at least one message.
    let mut left = bytes_max.max(1);
    for (entry, found) in entries.iter().zip(found).filter(|(_, found)| found.record_bytes() > 0) {
        if left == 0 {
            found.records = Records::default();
            continue;
        }
        match convert_one(services, version, entry, found, left).await {
            Ok(set) => {
                left = left.saturating_sub(set.len());
                found.records.in_memory = vec![set.into()];
            }
            Err(error) => (found.records, found.bounds) = (Records::default(), Err(error)),
        }
    }
}

/// Builds the message set of one partition. After compaction a batch may have no records at or after the fetch offset.
/// An old client would fetch that offset forever, so the following batches are read too.
async fn convert_one(
    services: &Rc<DataServices>,
    version: i16,
    entry: &Entry,
    found: &mut Found,
    left: usize,
) -> Result<Vec<u8>, ResponseError> {
    if !converts_down(&services.metadata.image(), &entry.topic) {
        return Err(ResponseError::UnsupportedVersion);
    }
    let format = i8::from(version >= FORMAT_1_FROM);
    let bytes_max = entry.bytes_max.min(left);
    let mut onward = entry.clone();
    let reader = Reader {
        isolation: Isolation::Uncommitted,
        follower: None,
        broker_epoch: -1,
        from_any: false,
        same_rack: None,
        allows_sendfile: false,
        full_probe_interval: std::time::Duration::ZERO,
    };
    loop {
        let batches = std::mem::take(&mut found.records.in_memory);
        let converted =
            conversion::down(&services.io, &batches, format, onward.fetch_offset, bytes_max).await;
        let set = converted.map_err(|what| {
            static WARNINGS: LogLimiter = LogLimiter::new();
            if let Some(suppressed) = WARNINGS.due(String::new(), services.io.cached_now()) {
                tracing::warn!(
                    topic = ?entry.topic,
                    partition = entry.index,
                    suppressed,
                    "Failed to down-convert records for a consumer that uses an old message format: {what}"
                );
            }
            ResponseError::CorruptMessage
        })?;
        if !set.is_empty() || !found.has_more || found.next_offset <= onward.fetch_offset {
            return Ok(set);
        }
        onward.fetch_offset = found.next_offset;
        let resolutions =
            resolve(&services.metadata.image(), std::slice::from_ref(&onward), version, |_| true);
        let requested = std::slice::from_ref(&onward);
        read_all(services, requested, &resolutions, bytes_max, &reader, std::slice::from_mut(found)).await;
        if let Some(error) = found.error() {
            return Err(error);
        }
    }
}
