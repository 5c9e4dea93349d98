//! A log directory as all phases of its recovery see it, and the names of its files.

use std::path::{Path, PathBuf};

use thalweg_engine_format::format::names::{FileKind, FileStage, SegmentFile, SegmentFileKind};
use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure, StartError};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file, unlink};
use thalweg_engine_io::torn;
use thalweg_engine_journal::disk::OfflineLinks;
use thalweg_engine_journal::handover::{GUARD_NAME, Handover, METADATA_LOG_NAME, PLAIN_GUARD_NAME};

use super::completeness::{LastUse, is_guarded};
use super::kafkas_offsets::KafkasOffsets;
use super::past_run::PastRun;
use super::room::make_room;
use super::takeover::take_over;

/// A marker file in the directory of a corrupt partition, which stays offline until the operator removes it.
pub(crate) const REFUSED_MARK: &str = "thalweg.refused";

/// The suffix of journal and spill files that are kept as evidence of corruption.
pub(super) const REFUSED_SUFFIX: &str = ".refused";

/// The subdirectory in which Kafka caches the indexes of remote segments.
const KAFKAS_INDEX_CACHE: &str = "remote-log-index-cache";

/// A directory being recovered. The phases after the survey only read it.
pub(super) struct Directory {
    pub io: Io,
    pub path: PathBuf,
    pub handover: Handover,
    pub past: PastRun,
    pub kafkas_offsets: KafkasOffsets,
}

impl Directory {
    /// Takes the directory over, and reads its checkpoints. Also returns its entries.
    pub async fn read(
        io: &Io,
        path: &Path,
        shards: u16,
        handover: Handover,
        links: &OfflineLinks,
    ) -> Result<(Directory, Vec<DirEntry>), StartError> {
        let mut entries = super::links::list_online(links, io, path)?;
        make_room(io, path, &mut entries).await;
        let is_guarded = is_guarded(&entries);
        if take_over(io, path, &entries, handover).await? {
            entries = super::links::list_online(links, io, path)?;
        }
        entries.retain(|entry| !is_ignored_directory(&entry.name, handover));

        let past = PastRun::read(io, path, &entries, LastUse::of(&entries, is_guarded), shards).await?;
        let kafkas_offsets = KafkasOffsets::new(io, path);
        Ok((Directory { io: io.clone(), path: path.to_path_buf(), handover, past, kafkas_offsets }, entries))
    }

    pub async fn keep_as_torn(&self, path: &Path) -> Result<(), IoFailure> {
        let kept = torn::keep(&self.io, path).await?;
        tracing::warn!(
            event = "segment_torn",
            "{} does not continue the log. Renamed it to {}",
            path.display(),
            kept.display()
        );
        Ok(())
    }

    pub async fn remove_indexes(&self, directory: &Path, base_offset: Offset) -> Result<(), IoFailure> {
        unlink(&self.io, &FileKind::Index.path_at(directory, base_offset)).await?;
        unlink(&self.io, &FileKind::TimeIndex.path_at(directory, base_offset)).await
    }
}

pub(super) async fn reason_of_refusal(io: &Io, path: &Path) -> Result<Corruption, IoFailure> {
    let mark = path.join(REFUSED_MARK);
    let reason = read_file(io, &mark).await?.unwrap_or_default();
    let what = format!(
        "an earlier start took the partition offline: {}. To serve the valid records in its segments, stop the broker and run: \
         thalweg recover {}",
        String::from_utf8_lossy(&reason).trim(),
        path.parent().unwrap_or(path).display()
    );
    Ok(Corruption::of_file(mark, what))
}

/// Whether a subdirectory is skipped because it holds no partition of this broker.
pub(super) fn is_ignored_directory(name: &str, handover: Handover) -> bool {
    [PLAIN_GUARD_NAME, KAFKAS_INDEX_CACHE].contains(&name)
        || handover == Handover::KRaft && [GUARD_NAME, METADATA_LOG_NAME].contains(&name)
}

pub(super) fn list(io: &Io, path: &Path) -> Result<Vec<DirEntry>, IoFailure> {
    io.driver().list_dir(path).context("list", path)
}

/// The entry as a file of a segment, unless it is being deleted or compacted.
pub(super) fn live(entry: &DirEntry) -> Option<SegmentFile> {
    SegmentFile::parse(&entry.name).filter(|file| file.stage == FileStage::Live)
}

/// The `.log` files of a partition by base offset, with their file sizes.
pub(super) fn segments_on_disk(files: &[DirEntry]) -> Vec<SegmentSeed> {
    let segment = |entry: &DirEntry| {
        Some(SegmentSeed { base_offset: SegmentFileKind::Log.live_offset(&entry.name)?, bytes: entry.len })
    };
    let mut segments: Vec<_> = files.iter().filter_map(segment).collect();
    segments.sort_by_key(|segment| segment.base());
    segments
}

pub(super) fn has(entries: &[DirEntry], name: &str) -> bool {
    entries.iter().any(|entry| entry.name == name)
}
