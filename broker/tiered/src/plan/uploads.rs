//! Chooses the local segments to upload.

use thalweg_config::tiered::TopicTiering;

use super::LogView;

/// The base offsets of the segments to upload now, oldest first. The caller stops at the first failure, so that no gap arises.
///
/// Replicas roll at different offsets, so a new leader uploads the whole segment in which its predecessor's uploads end.
pub(crate) fn uploads(log: &LogView<'_>, tiering: &TopicTiering) -> Vec<i64> {
    let mut due = Vec::new();
    if tiering.copy_disabled {
        return due;
    }
    let mut bytes_after: u64 = log.local.iter().map(|segment| segment.bytes).sum();
    for segment in log.local {
        bytes_after -= segment.bytes;
        if log.is_uploaded(segment.base_offset.max(log.local_start), segment.next_offset) {
            continue;
        }
        // As in Kafka, a timestamp in the future does not delay the upload.
        let age_ms = log.age_ms(segment.max_timestamp_ms).unwrap_or(u64::MAX);
        let has_lagged = tiering.copy_lag_ms.is_some_and(|lag| age_ms >= lag)
            || tiering.copy_lag_bytes.is_some_and(|lag| bytes_after >= lag);
        if !(segment.is_uploadable && has_lagged) {
            break;
        }
        due.push(segment.base_offset);
    }
    due
}
