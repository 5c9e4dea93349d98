//! Reads a log's state from its segments.
//!
//! Batches are accepted while their CRCs match and their offsets increase. What follows the last valid batch
//! is preallocated zeros or a torn write: it is truncated, and saved beside the segment as `*.torn`. If it
//! can be neither, the partition is taken offline and its files stay unchanged ([`TrailingBytes`]).

use std::path::Path;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::state::{Anchor, LogPosition, Producers};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure};
use thalweg_engine_io::io::{OpenMode, PAGE_BYTES};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file, sync};
use thalweg_engine_journal::segment_scan::SegmentScan;

/// What may explain the bytes after the last valid batch of a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TrailingBytes {
    /// Data that a journal has too, and that is about to be replayed.
    Journaled,
    /// As `Journaled`, for a log whose segments may be ahead of the journal. That part is not compacted, so
    /// an offset gap means a power loss.
    Leading,
    /// A torn write of Thalweg's, from a crash.
    Torn,
    /// A torn write of Kafka's, which may have crashed.
    Kafkas,
    /// Nothing, because Kafka shut down cleanly.
    Nothing,
}

/// The latest batch that was seen in a partition's segments, with its segment.
#[derive(Clone, Copy, Default)]
pub(super) struct LastBatch(Option<(Offset, Anchor)>);

impl LastBatch {
    pub fn note(&mut self, segment: Offset, anchor: Option<Anchor>) {
        self.0 = anchor.map(|anchor| (segment, anchor)).or(self.0);
    }

    /// The anchor for a checkpoint at `synced`. A batch of another segment, or one that the log has not kept, is none.
    pub fn anchor_for(self, synced: LogPosition) -> Option<Anchor> {
        let (segment, anchor) = self.0?;
        (segment == synced.base() && anchor.position < synced.position).then_some(anchor)
    }
}

/// Scans the segments from position `from`, and adds all valid batches to `seed`.
pub(super) async fn scan_from(
    io: &Io,
    seed: &mut LogSeed,
    on_disk: &[SegmentSeed],
    from: LogPosition,
    trailing: TrailingBytes,
    last_batch: &mut LastBatch,
) -> Result<(), IoFailure> {
    seed.segments = on_disk.iter().copied().filter(|segment| segment.base() < from.base()).collect();
    seed.end_offset = from.offset;
    seed.active_base = from.segment;
    seed.transactions.truncate_to(from.offset);
    let is_kafkas = matches!(trailing, TrailingBytes::Kafkas | TrailingBytes::Nothing);
    let mut is_closed = false;
    for segment in on_disk.iter().filter(|segment| segment.base() >= from.base()) {
        if segment.base() < seed.end() && segment.base() != from.base() {
            if is_kafkas {
                // Skip a segment that was restored externally, after its offsets were merged into the previous one.
                continue;
            }
            // An interrupted recovery has replayed the journals into the previous segment, and this one
            // is a leftover from before. The journal replay continues where that recovery stopped.
            break;
        }
        if segment.base() > seed.end() && segment.base() != from.base() {
            if !is_closed || trailing == TrailingBytes::Leading {
                break;
            }
            // The gap comes from compaction or an unfinished deletion. Reset the producer state: a
            // producer's last batch may be in the gap, and an unknown producer may continue with any
            // sequence.
            seed.end_offset = segment.base_offset;
            seed.producers = Producers::default();
        }
        let mut scan = SegmentScan::open(io, &seed.directory, segment).await?;
        scan.position = if segment.base() == from.base() { from.position } else { 0 };
        scan.is_gapless = trailing == TrailingBytes::Leading;
        scan.run(seed).await?;
        while is_kafkas && scan.skip_damaged(seed, trailing == TrailingBytes::Nothing).await? {
            scan.run(seed).await?;
        }
        last_batch.note(segment.base(), scan.last);
        let is_explained = scan.position == segment.bytes || scan.rest_is_zero().await?;
        let is_last = on_disk.last() == Some(segment);
        if is_kafkas && !is_explained && !is_last {
            tracing::error!(
                event = "segment_corrupt",
                "{}. The later segments remain readable",
                unexplained(seed, segment, scan.position)
            );
            scan.position = segment.bytes;
        }
        seed.segments.push(SegmentSeed { base_offset: segment.base_offset, bytes: scan.position });
        seed.active_base = segment.base_offset;
        is_closed =
            is_kafkas || scan.position == segment.bytes && is_trimmed(io, &seed.directory, segment).await?;
        if is_explained || is_kafkas && !is_last {
            continue;
        }
        match trailing {
            TrailingBytes::Journaled | TrailingBytes::Leading => (),
            TrailingBytes::Torn => scan.save_torn(io).await?,
            TrailingBytes::Kafkas if !scan.is_of_later_format().await? => scan.save_torn(io).await?,
            TrailingBytes::Kafkas | TrailingBytes::Nothing => {
                seed.corruption = Some(unexplained(seed, segment, scan.position));
            }
        }
        break;
    }
    Ok(())
}

/// The segments up to the first empty one. In a log that is newer than the checkpoints, a power loss has emptied it, and not
/// compaction. [`is_trimmed`] cannot tell that if its records had no timestamps.
pub(super) fn up_to_hole(on_disk: &[SegmentSeed]) -> &[SegmentSeed] {
    on_disk.split_inclusive(|segment| segment.bytes == 0).next().unwrap_or_default()
}

/// Syncs the scanned segments. After a process crash their data may be only in the page cache, and from
/// now on no journal has it.
pub(super) async fn sync_scanned(io: &Io, seed: &LogSeed) -> Result<(), IoFailure> {
    sync_scanned_from(io, seed, Offset::MIN).await
}

/// As `sync_scanned`, for the segments from `base_offset` on.
pub(super) async fn sync_scanned_from(io: &Io, seed: &LogSeed, base_offset: Offset) -> Result<(), IoFailure> {
    for segment in seed.segments.iter().filter(|segment| segment.base() >= base_offset) {
        let path = FileKind::Log.path(&seed.directory, segment.base_offset);
        let file = io.open(&path, OpenMode::Direct).await.context("open", &path)?;
        file.sync().await.context("sync", &path)?;
    }
    sync(io, &seed.directory).await
}

/// Whether a segment was trimmed, which happens once it is complete. An untrimmed segment is a whole
/// number of pages. One that compaction has emptied has an empty time index.
pub(super) async fn is_trimmed(io: &Io, directory: &Path, segment: &SegmentSeed) -> Result<bool, IoFailure> {
    if segment.bytes > 0 {
        return Ok(!segment.bytes.is_multiple_of(PAGE_BYTES as u64));
    }
    let times = FileKind::TimeIndex.path(directory, segment.base_offset);
    Ok(read_file(io, &times).await?.is_some_and(|times| times.is_empty()))
}

/// The error for trailing bytes that are neither a known record format nor explained by a crash.
fn unexplained(seed: &LogSeed, segment: &SegmentSeed, position: u64) -> Corruption {
    let path = FileKind::Log.path(&seed.directory, segment.base_offset);
    let what = format!(
        "the remaining {} bytes are not a batch of a known record format, and were not left by a crash. To \
         discard them, truncate the file (truncate -s {position})",
        segment.bytes - position
    );
    corruption(&path, position, seed.end(), what)
}

/// Builds a [`Corruption`].
pub(super) fn corruption(path: &Path, position: u64, offset: Offset, what: String) -> Corruption {
    Corruption { path: path.to_path_buf(), position, offset: offset.get(), what }
}
