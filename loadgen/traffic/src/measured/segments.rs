//! Whether a measurement filled segments, so that `segment.bytes` had any effect on it.

use super::Measured;

/// How far the window filled the partitions' segments.
#[derive(Debug, Clone, serde::Serialize)]
pub struct Segments {
    pub segment_bytes: u64,
    /// The mean, in bytes of batches as they were sent.
    pub bytes_per_partition: u64,
    /// Whether that is known to have filled a segment.
    pub rolled: bool,
    /// Why it is not, although those bytes would suffice; with the fix.
    pub obstacle: Option<String>,
}

impl Measured {
    /// `None` without producers, or if `segment.bytes` is unknown.
    pub fn segments(&self) -> Option<Segments> {
        let segment_bytes = self.target.setting("segment.bytes")?.parse().ok()?;
        let bytes_per_partition = self.stats.acked_bytes / self.target.partitions.max(1) as u64;
        let suffices = bytes_per_partition >= segment_bytes;
        let seconds_to_fill = self.window_seconds * segment_bytes as f64 / bytes_per_partition.max(1) as f64;
        let obstacle =
            self.recompression().or_else(|| self.earlier_roll(seconds_to_fill)).filter(|_| suffices);
        let rolled = suffices && obstacle.is_none();
        (self.stats.sent_records > 0).then_some(Segments {
            segment_bytes,
            bytes_per_partition,
            rolled,
            obstacle,
        })
    }

    /// Why the stored batches are not those that were sent, with the fix.
    pub fn recompression(&self) -> Option<String> {
        let setting = self.target.setting("compression.type").filter(|setting| *setting != "producer")?;
        let codec = if setting == "uncompressed" { "none" } else { setting };
        let verb = if codec == "none" { "decompresses" } else { "compresses" };
        (codec != self.target.compression).then(|| {
            format!(
                "the broker {verb} the records, so their stored size is unknown; use --compression {codec}"
            )
        })
    }

    fn earlier_roll(&self, seconds_to_fill: f64) -> Option<String> {
        let ms: u64 = self.target.setting("segment.ms")?.parse().ok()?;
        ((ms as f64) < seconds_to_fill * 1e3)
            .then(|| format!("segment.ms={ms} rolls each segment before it is full; raise it, or the rate"))
    }
}
