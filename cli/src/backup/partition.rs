//! Writes the directory of one partition, and reuses the segments of earlier backups.
//!
//! Data that was appended to a broker's segment since the last backup becomes a separate segment, a *part*,
//! so no file of the previous backup is appended to. A part is reused if its first and last batch headers,
//! which have offsets, timestamps and CRCs, are at the same positions in the source. Compaction, truncation
//! and the loss of unsynced records all change those.
//!
//! The directory ends with an empty segment at the log end offset. So a broker that starts on it reads no
//! records, and appends to no file that other backups share.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::index::OffsetIndexView;
use thalweg_engine_core::format::time_index::TimeIndexView;
use thalweg_engine_core::format::transaction_index::{self, AbortedTransaction};
use thalweg_engine_core::format::{epoch_checkpoint, partition_metadata};
use thalweg_engine_core::log::FileKind;
use thalweg_lifecycle::backup::{MANIFEST_NAME, PartitionCut};
use thalweg_protocol::batch::{BatchView, HEADER_BYTES};

use super::Result;
use super::copier::{Copier, DAMAGED_NAME};
use super::files::{self, Access};
use super::manifest::segment_base;
use super::scanner::{Header, INDEX_INTERVAL_BYTES};
use super::segment::SegmentWriter;
use super::source::{self, Partition, Segment};
use crate::bounds::BACKUP_PARTS_MAX;

/// The files of a part, in the order in which they get their final names.
const PART_FILES: [FileKind; 3] = [FileKind::Index, FileKind::TimeIndex, FileKind::Log];

/// A segment of an earlier backup that equals a range of a source segment.
struct Part {
    dir: PathBuf,
    base_offset: i64,
    bytes: u64,
    /// The offset after the part's last batch.
    end_offset: i64,
}

/// The copy plan for one partition.
pub(super) struct Plan {
    partition: Partition,
    dir: PathBuf,
    previous: Option<PathBuf>,
    /// For each source segment, the reusable parts that it begins with.
    parts: Vec<Vec<Part>>,
}

impl Plan {
    /// Plans a copy into `dir` that reuses segments which are already there or in the directory `previous`.
    pub fn new(partition: Partition, dir: PathBuf, previous: Option<&Path>) -> Result<Plan> {
        let mut candidates = BTreeMap::new();
        for candidate_dir in previous.into_iter().chain([dir.as_path()]) {
            if source::stored_id(candidate_dir).is_ok_and(|id| id == partition.stored_id)
                && !candidate_dir.join(DAMAGED_NAME).exists()
            {
                for base_offset in unchanged_segments(candidate_dir)? {
                    candidates.entry(base_offset).or_insert_with(Vec::new).insert(0, candidate_dir);
                }
            }
        }
        let parts = partition
            .segments
            .iter()
            .map(|segment| find_parts(segment, &candidates))
            .collect::<Result<_>>()?;
        Ok(Plan { partition, dir, previous: previous.map(Path::to_owned), parts })
    }

    pub fn bytes_to_copy(&self) -> u64 {
        self.partition.bytes() - self.parts.iter().flatten().map(|part| part.bytes).sum::<u64>()
    }

    /// Writes and syncs the directory. Each source segment is closed once it is copied, which frees it if the broker has deleted it.
    pub fn execute(self, copier: &mut Copier) -> Result<PartitionCut> {
        let access = self.partition.file_access();
        self.prepare(access)?;
        let Plan {
            partition: Partition { cut, segments, appendix, start_snapshot, .. },
            dir,
            previous,
            parts,
        } = self;
        let mut bases = Vec::new();
        for (segment, parts) in segments.into_iter().zip(parts) {
            for part in parts.iter().filter(|part| part.dir != dir) {
                let path = |kind: FileKind, dir| kind.path(dir, part.base_offset);
                PART_FILES
                    .into_iter()
                    .try_for_each(|kind| files::reuse(&path(kind, &part.dir), &path(kind, &dir)))?;
            }
            bases.extend(parts.iter().map(|part| part.base_offset));
            let reused_bytes = parts.iter().map(|part| part.bytes).sum();
            if reused_bytes < segment.bytes {
                let base_offset = parts.last().map_or(segment.base_offset, |part| part.end_offset);
                copier.copy(&segment, reused_bytes, &dir, base_offset)?;
                bases.push(base_offset);
            }
        }
        if let Ok(first) = BatchView::parse(&appendix) {
            SegmentWriter::write_new(&dir, first.base_offset(), access, &appendix)?;
            bases.push(first.base_offset());
        }
        write_derived(&dir, &cut, &bases, |path, content| put(path, content, access, previous.as_deref()))?;
        if let Some((offset, content)) = start_snapshot.filter(|_| cut.remote_start.is_some()) {
            put(&FileKind::Snapshot.path(&dir, offset), &content, access, previous.as_deref())?;
        }
        files::sync_dir(&dir)?;
        Ok(cut)
    }

    /// Removes everything but the reused parts from the directory, and writes its topic id.
    fn prepare(&self, access: Access) -> Result<()> {
        self.partition.access.make_dir(&self.dir)?;
        let here = self.parts.iter().flatten().filter(|part| part.dir == self.dir);
        let kept: HashSet<PathBuf> =
            here.flat_map(|part| PART_FILES.map(|kind| kind.path(&self.dir, part.base_offset))).collect();
        let mut outdated: Vec<PathBuf> =
            files::list(&self.dir)?.iter().map(|name| self.dir.join(name)).collect();
        outdated.retain(|path| !kept.contains(path));
        // Remove `.log` files first, so that a crash leaves no segment without its indexes or its topic id.
        outdated.sort_by_key(|path| path.extension().is_none_or(|extension| extension != "log"));
        outdated.iter().try_for_each(|path| files::remove(path))?;
        let id = self.partition.stored_id.map(partition_metadata::encode);
        id.map_or(Ok(()), |id| {
            put(&self.dir.join(partition_metadata::FILE_NAME), &id, access, self.previous.as_deref())
        })
    }
}

/// The base offsets of the segments in `dir`, without those that something has written to since their backup was completed.
fn unchanged_segments(dir: &Path) -> Result<Vec<i64>> {
    let modified = |path: PathBuf| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let completed = modified(dir.with_file_name(MANIFEST_NAME));
    let is_unchanged = |base_offset: &i64| {
        completed.is_none()
            || PART_FILES.into_iter().all(|kind| modified(kind.path(dir, *base_offset)) <= completed)
    };
    Ok(files::list(dir)?.iter().filter_map(|name| segment_base(name)).filter(is_unchanged).collect())
}

/// The reusable parts that `segment` begins with. `candidates` maps a base offset to the directories that
/// have such a segment.
fn find_parts(segment: &Segment, candidates: &BTreeMap<i64, Vec<&Path>>) -> Result<Vec<Part>> {
    let (mut parts, mut position) = (Vec::<Part>::new(), 0);
    while position < segment.bytes {
        // After a compaction, the next batch may be the first of a part with a higher base offset.
        let next = match parts.last() {
            None => candidates.get_key_value(&segment.base_offset),
            Some(last) => candidates.range(last.end_offset..).next(),
        };
        let Some((base_offset, dirs)) = next else { break };
        let matching =
            dirs.iter().find_map(|dir| matching_part(dir, *base_offset, segment, position).transpose());
        let Some(part) = matching.transpose()? else { break };
        position += part.bytes;
        parts.push(part);
    }
    if position < segment.bytes && parts.len() >= BACKUP_PARTS_MAX {
        let is_large = |part: &&Part| part.bytes > 2 * position / BACKUP_PARTS_MAX as u64;
        parts.truncate(parts.iter().take_while(is_large).count());
    }
    Ok(parts)
}

/// The segment at `base_offset` in `dir`, if it is complete and equals `segment` from `position` on.
fn matching_part(dir: &Path, base_offset: i64, segment: &Segment, position: u64) -> Result<Option<Part>> {
    let Some((part, windows)) = inspect(dir, base_offset, segment.access) else { return Ok(None) };
    if part.bytes > segment.bytes - position {
        return Ok(None);
    }
    for (at, bytes) in windows {
        if segment.read_exactly(position + at, bytes.len())? != bytes {
            return Ok(None);
        }
    }
    Ok(Some(part))
}

/// A position in a part, and the bytes at that position.
type Window = (u64, Vec<u8>);

/// Reads the first header of a part, and all headers from its last index entry on. None if anything is missing or malformed, or if its
/// permissions are not `access`: it is then copied again.
fn inspect(dir: &Path, base_offset: i64, access: Access) -> Option<(Part, [Window; 2])> {
    let file = File::open(FileKind::Log.path(dir, base_offset)).ok()?;
    let bytes = file.metadata().ok().filter(|metadata| Access::of(metadata).mode == access.mode)?.len();
    let index = std::fs::read(FileKind::Index.path(dir, base_offset)).ok()?;
    TimeIndexView::check(base_offset, &std::fs::read(FileKind::TimeIndex.path(dir, base_offset)).ok()?)
        .ok()?;
    let last_indexed =
        OffsetIndexView::check(base_offset, &index).ok()?.last().map_or(0, |entry| entry.position.into());
    let window = |at: u64, len: usize| {
        let mut window = vec![0; usize::try_from(bytes.checked_sub(at)?).ok()?.min(len)];
        file.read_exact_at(&mut window, at).ok().map(|()| (at, window))
    };
    let (first, last) =
        (window(0, HEADER_BYTES)?, window(last_indexed, INDEX_INTERVAL_BYTES as usize + HEADER_BYTES)?);
    let (mut walked, mut end_offset) = (0, None);
    while last_indexed + walked < bytes {
        let header = Header::parse(last.1.get(usize::try_from(walked).ok()?..)?)?;
        (walked, end_offset) = (walked + header.bytes, Some(header.last_offset + 1));
    }
    let end_offset = end_offset.filter(|end| last_indexed + walked == bytes && *end > base_offset)?;
    Some((Part { dir: dir.to_owned(), base_offset, bytes, end_offset }, [first, last]))
}

/// The position and the header of the last batch in the segment of a backup. None if it is empty, missing or malformed.
pub(super) fn last_header(dir: &Path, base_offset: i64) -> Option<Window> {
    let (_, [_, (start, window)]) =
        inspect(dir, base_offset, Access::at(&FileKind::Log.path(dir, base_offset)).ok()?)?;
    let next = |at: &usize| {
        let next = at + usize::try_from(Header::parse(&window[*at..])?.bytes).ok()?;
        Header::parse(window.get(next..)?).map(|_| next)
    };
    let last = std::iter::successors(Some(0), next).last()?;
    Some((start + last as u64, window[last..].iter().copied().take(HEADER_BYTES).collect()))
}

/// Writes a small file, or hard-links an identical one from the directory `previous`, which saves an fsync.
/// An empty segment is never shared.
fn put(path: &Path, content: &[u8], access: Access, previous: Option<&Path>) -> Result<()> {
    let is_equal = |old: &PathBuf| {
        Access::at(old).is_ok_and(|old| old.mode == access.mode)
            && std::fs::read(old).is_ok_and(|old| old == content)
    };
    let old = previous.zip(path.file_name()).map(|(dir, name)| dir.join(name));
    match old.filter(|old| !content.is_empty() && is_equal(old)) {
        Some(old) => files::reuse(&old, path),
        None => access.write(path, content),
    }
}

/// Writes the files that are generated from the cut. `bases` has the base offsets of the non-empty segments.
fn write_derived(
    dir: &Path,
    cut: &PartitionCut,
    bases: &[i64],
    put: impl Fn(&Path, &[u8]) -> Result<()>,
) -> Result<()> {
    for (base_offset, end_offset) in bases.iter().zip(bases.iter().skip(1).chain([&cut.log_end])) {
        let below = |offset: &i64| cut.aborted.partition_point(|[_, _, last_offset, _]| last_offset < offset);
        let entry = |&[producer_id, first_offset, last_offset, last_stable_offset]: &[i64; 4]| {
            AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset }
        };
        let aborted: Vec<_> =
            cut.aborted.get(below(base_offset)..below(end_offset)).into_iter().flatten().map(entry).collect();
        if !aborted.is_empty() {
            put(&FileKind::TransactionIndex.path(dir, *base_offset), &transaction_index::encode(&aborted))?;
        }
    }
    // Compaction may have emptied the first segment. It is still needed, or the log start offset would move forward.
    let starts_empty = cut.log_start < bases.first().copied().unwrap_or(cut.log_end);
    for base_offset in starts_empty.then_some(cut.log_start).into_iter().chain([cut.log_end]) {
        PART_FILES.into_iter().try_for_each(|kind| put(&kind.path(dir, base_offset), &[]))?;
    }
    put(&FileKind::Snapshot.path(dir, cut.log_end), &cut.producer_snapshot)?;
    put(&dir.join(epoch_checkpoint::FILE_NAME), &cut.epochs)
}
