//! The source of a copy: a consistent cut of each partition, with its segment files open as far as the open file
//! limit allows.

use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::meta_properties::MetaProperties;
use thalweg_engine_core::format::{epoch_checkpoint, partition_metadata, snapshot, topic_id};
use thalweg_engine_core::io::{AlignedBuf, PAGE_BYTES};
use thalweg_engine_core::log::FileKind;
use thalweg_lifecycle::backup::{PartitionCut, TopicDefaults};
use uuid::Uuid;

use super::Result;
use super::files::{self, Access, failed};
use super::lineage::Version;
use super::segment_file::SegmentFile;
use super::status::Status;
use crate::failure::Failure;

/// All partitions of a broker, or of a backup.
pub(super) struct Source {
    pub identity: MetaProperties,
    pub is_member: bool,
    /// Whether it is known which partitions the broker should have, so that `offline` is complete. False for
    /// a stopped cluster member, and for the engine library.
    pub has_metadata: bool,
    pub partitions: Vec<Partition>,
    /// A message for each missing partition or directory, with the reason.
    pub offline: Vec<String>,
    pub log_dirs: Vec<PathBuf>,
    pub version: Version,
    pub topic_defaults: TopicDefaults,
    /// Whether the logs of deleted topics may have records that the engine library or Kafka has written since the deletion.
    pub keeps_deleted_topics: bool,
}

impl Source {
    pub fn is_library(&self) -> bool {
        self.identity == super::library::IDENTITY
    }

    /// A path on each file system that the broker uses. A partition's directory may be a link to another disk.
    pub fn places(&self) -> Vec<PathBuf> {
        let segments = self.partitions.iter().filter_map(|partition| partition.segments.last());
        self.log_dirs.iter().chain(segments.map(|segment| &segment.path)).cloned().collect()
    }

    pub fn bytes(&self) -> u64 {
        self.partitions.iter().map(Partition::bytes).sum()
    }
}

pub(super) struct Partition {
    pub cut: PartitionCut,
    /// The id in `partition.metadata`, which the directory of an old topic lacks.
    pub stored_id: Option<Uuid>,
    /// The permissions of the partition's directory.
    pub access: Access,
    pub segments: Vec<Segment>,
    /// Batches that a restore adds after the segments. `cut` includes them.
    pub appendix: Vec<u8>,
    /// The offset and content of the producer snapshot at the start of a tiered log's local part. The snapshots of later uploads
    /// build on it.
    pub start_snapshot: Option<(i64, Vec<u8>)>,
}

impl Partition {
    /// Opens the segments of `cut` in `dir`, which must be a directory of that topic.
    pub fn open(cut: PartitionCut, dir: &Path) -> Result<Partition> {
        let next_bases = cut.segments.iter().skip(1).map(|(base, _)| *base).chain([cut.log_end]);
        let needed = cut.segments.iter().zip(next_bases).filter(|(_, next_base)| *next_base > cut.log_start);
        let segments: Vec<Segment> =
            needed.map(|((base, bytes), _)| Segment::open(dir, *base, *bytes)).collect::<Result<_>>()?;
        let start_snapshot = match segments.first().map(|first| first.base_offset.min(cut.log_start)) {
            Some(start) if cut.remote_start.is_some() => files::read(&FileKind::Snapshot.path(dir, start))?
                .filter(|content| snapshot::decode(content).is_ok())
                .map(|content| (start, content)),
            _ => None,
        };
        // Read the topic id last, since a recreated topic may have replaced the directory in the meantime.
        let (access, stored_id) = (Access::at(dir)?, stored_id(dir)?);
        if stored_id.is_some_and(|id| topic_id::format(id) != cut.topic_id) {
            return Err(Failure::message(format!(
                "{} has another topic id than the broker's partition.",
                dir.display()
            )));
        }
        Ok(Partition { cut, stored_id, access, segments, appendix: Vec::new(), start_snapshot })
    }

    /// A partition without records.
    pub fn empty(topic: &str, partition: i32, id: Uuid, access: Access) -> Partition {
        let cut = PartitionCut {
            topic: topic.to_owned(),
            partition,
            topic_id: topic_id::format(id),
            epochs: epoch_checkpoint::encode(&[]),
            producer_snapshot: snapshot::encode(&[]),
            ..PartitionCut::default()
        };
        let (segments, appendix) = (Vec::new(), Vec::new());
        Partition { cut, stored_id: Some(id), access, segments, appendix, start_snapshot: None }
    }

    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// The permissions for generated files, which are those of the newest segment.
    pub fn file_access(&self) -> Access {
        self.segments.last().map_or(self.access.for_files(), |segment| segment.access)
    }

    /// Makes the copy belong to the user and the group of `owner`, and writable for that user.
    pub fn set_owner(&mut self, owner: Access) {
        self.access = self.access.owned_like(owner).writable_dir();
        self.segments
            .iter_mut()
            .for_each(|segment| segment.access = segment.access.owned_like(owner).writable());
    }
}

/// The topic id of a partition's directory, if it has one.
pub(super) fn stored_id(dir: &Path) -> Result<Option<Uuid>> {
    let path = dir.join(partition_metadata::FILE_NAME);
    let decoded = files::read(&path)?.map(|content| partition_metadata::decode(&content)).transpose();
    decoded.map_err(|fault| Failure::message(format!("{}: {fault}", path.display())))
}

/// The first `bytes` of a segment file.
pub(super) struct Segment {
    pub base_offset: i64,
    pub bytes: u64,
    pub path: PathBuf,
    pub access: Access,
    pub file: SegmentFile,
}

impl Segment {
    pub fn open(dir: &Path, base_offset: i64, bytes: u64) -> Result<Segment> {
        let path = FileKind::Log.path(dir, base_offset);
        let (file, metadata) = SegmentFile::open(&path)?;
        Ok(Segment { base_offset, bytes, path, access: Access::of(&metadata), file })
    }

    /// Reads `len` bytes at `position`, or as many as fit in `buffer`.
    pub fn read<'a>(&self, buffer: &'a mut AlignedBuf, position: u64, len: u64) -> Result<&'a [u8]> {
        let skipped = (position % PAGE_BYTES as u64) as usize;
        let end = usize::try_from(len).unwrap_or(usize::MAX).saturating_add(skipped).min(buffer.len());
        let (file, pages, mut filled) = (self.file.get(&self.path)?, end.next_multiple_of(PAGE_BYTES), 0);
        while filled < end {
            match file.read_at(&mut buffer[filled..pages], position - skipped as u64 + filled as u64) {
                Err(error) if error.kind() == ErrorKind::Interrupted => (),
                // An unaligned read after a short one fails with direct I/O.
                Err(error) if filled % PAGE_BYTES == 0 => return Err(failed("read", &self.path)(error)),
                Ok(read) if read > 0 => filled += read,
                _ => {
                    let path = self.path.display();
                    return Err(Status::Busy
                        .because(format!("{path} was truncated while it was read. Run the tool again.")));
                }
            }
        }
        Ok(&buffer[skipped..end])
    }

    /// Reads exactly `len` bytes at `position`. Meant for small reads.
    pub fn read_exactly(&self, position: u64, len: usize) -> Result<Vec<u8>> {
        Ok(self.read(&mut AlignedBuf::zeroed(len + PAGE_BYTES), position, len as u64)?.to_vec())
    }
}
