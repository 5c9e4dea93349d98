//! The implementation of `thalweg recover`, for the log directories of a stopped broker. It shows both sides,
//! directory and journal, of each partition that recovery could not reconcile, and keeps the side that the
//! operator chooses.
//!
//! Invariants: no record is deleted; the other side is renamed. After a crash between two steps, recovery
//! leaves the partition offline, and the operation can be repeated. The caller holds the directories' locks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::format::names::{
    DirectoryStage, FileKind, PartitionDirectory, SegmentFile, SegmentFileKind,
};
use thalweg_engine_format::format::{epoch_checkpoint, topic_id};
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure, ReadError, StartError};
use thalweg_engine_io::id::{METADATA_TOPIC_ID, PartitionId, TopicPartition};
use thalweg_engine_io::io::OpenMode;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file, rename, sync, write_file, write_synced};
use thalweg_engine_journal::bounds::JOURNAL_SCAN_BYTES;
use thalweg_engine_journal::journal::held::{HeldFile, HeldId};
use thalweg_engine_journal::journal::sidecar::ACCEPT_LOSS_NAME;
use thalweg_engine_journal::journal::standing::Standing;
use thalweg_engine_journal::segment_scan::SegmentScan;
use thalweg_engine_storage::partition_mark::mark_with_id;
use uuid::Uuid;

use super::checkpoints::Stored;
use super::comparison::{Claim, Comparison, Fit, Segments, Trust};
use super::completeness::{LastUse, is_guarded};
use super::directory::{REFUSED_MARK, list, segments_on_disk};
use super::holding::Held;
use super::preview;

/// The pending and resolved conflicts in a broker's log directories.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Inspection {
    /// The log directories that cannot be recovered, each with its missing journal files.
    pub incomplete: Vec<(PathBuf, Vec<String>)>,
    pub disputes: Vec<Dispute>,
}

/// A partition that has held files, or that recovery has found corrupt.
#[derive(Debug)]
#[non_exhaustive]
pub struct Dispute {
    pub id: PartitionId,
    /// The partition's name. None if its directory is missing and no checkpoint has listed it.
    pub name: Option<TopicPartition>,
    pub directory: Option<(PathBuf, Records)>,
    /// The partition's held files: the pending ones before those that are set aside, and otherwise newest first.
    pub held: Vec<HeldSide>,
    /// Why recovery has taken the partition offline as corrupt.
    pub corruption: Option<String>,
}

/// A summary of the valid records in a directory or a held file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Records {
    pub offsets: Range<i64>,
    pub bytes: u64,
    /// The largest timestamp of the last batch, ms.
    pub last_timestamp_ms: Option<i64>,
}

/// A held file.
#[derive(Debug)]
#[non_exhaustive]
pub struct HeldSide {
    pub path: PathBuf,
    /// Whether the file is set aside, so that the partition is served without it.
    pub is_aside: bool,
    /// The file's records, or why it cannot be read.
    pub records: Result<Records, String>,
    /// Why recovery does not apply the file. None if it does.
    pub obstacle: Option<String>,
    /// The offset up to which [`keep_journal`] keeps the directory's records. None if it keeps none.
    pub common_end: Option<i64>,
    held: Held,
    /// The end of the common records, and the offset at which the log has to end for the held batches to follow.
    synced: LogPosition,
    follows: Option<Offset>,
}

/// One change that was made to the files.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    Renamed { from: PathBuf, to: PathBuf },
    Created(PathBuf),
}

impl Dispute {
    /// Whether recovery leaves the partition offline.
    pub fn is_offline(&self) -> bool {
        self.corruption.is_some() || self.held.iter().any(|held| !held.is_aside && held.obstacle.is_some())
    }

    /// Whether the held records cannot be served by themselves, because they only continue the metadata log.
    pub fn needs_directory(&self) -> bool {
        let is_part = |side: &HeldSide| {
            side.obstacle.is_some() && side.common_end.is_none() && side.follows != Some(Offset::ZERO)
        };
        self.id.topic == METADATA_TOPIC_ID && self.held.first().is_some_and(is_part)
    }

    fn log_dir(&self) -> Option<&Path> {
        let own = self.directory.as_ref().and_then(|(directory, _)| directory.parent());
        own.or(self.held.first().map(|side| &*side.held.dir))
    }
}

impl Records {
    fn add(&mut self, header: &BatchHeader) {
        if header.last_offset >= Offset::new(self.offsets.end) {
            self.offsets.end = header.last_offset.next().get();
            self.last_timestamp_ms = Some(header.max_timestamp).filter(|timestamp| *timestamp >= 0);
        }
    }
}

/// Inspects all log directories of one broker. It changes nothing.
///
/// # Errors
/// If a directory or a segment cannot be read.
pub async fn inspect(io: &Io, dirs: &[PathBuf]) -> Result<Inspection, StartError> {
    let mut inspection = Inspection::default();
    let mut held: BTreeMap<PartitionId, Vec<Held>> = BTreeMap::new();
    for dir in dirs {
        let entries = list(io, dir)?;
        let last_use = LastUse::of(&entries, is_guarded(&entries));
        let missing = last_use.missing_journals(&last_use.read_checkpoints(io, dir, &entries).await?);
        if !missing.is_empty() && !last_use.is_loss_accepted {
            inspection.incomplete.push((dir.clone(), Vec::from_iter(missing)));
        }
        for id in entries.iter().filter_map(|entry| HeldId::parse(&entry.name)) {
            held.entry(id.partition).or_default().push(Held { id, dir: dir.clone() });
        }
    }
    for found in preview::partitions(io, dirs).await {
        let reason = read_file(io, &found.directory.join(REFUSED_MARK)).await?;
        let corruption = reason.map(|reason| String::from_utf8_lossy(&reason).trim().to_owned());
        let files = held.remove(&found.id).unwrap_or_default();
        if corruption.is_some() || !files.is_empty() {
            let on_disk = segments_on_disk(&list(io, &found.directory)?);
            let segments = Segments { io: io.clone(), directory: found.directory, on_disk };
            let (held, _) = held_sides(io, files, Some(&segments)).await?;
            let name = Some(TopicPartition { topic: found.topic, partition: found.id.index });
            let directory = Some((segments.directory.clone(), records_of(&segments).await?));
            inspection.disputes.push(Dispute { id: found.id, name, directory, held, corruption });
        }
    }
    for (id, files) in held {
        let (held, name) = held_sides(io, files, None).await?;
        inspection.disputes.push(Dispute { id, name, directory: None, held, corruption: None });
    }
    Ok(inspection)
}

async fn records_of(segments: &Segments) -> Result<Records, IoFailure> {
    let base_offsets = || segments.on_disk.iter().map(|segment| segment.base());
    let offsets =
        base_offsets().next().unwrap_or(Offset::ZERO)..base_offsets().next_back().unwrap_or(Offset::ZERO);
    let mut records = Records { offsets: Offset::bare(offsets), ..Records::default() };
    let Some((last, earlier)) = segments.on_disk.split_last() else { return Ok(records) };
    let mut scan = segments.open(last, 0).await?;
    while let Some(header) = scan.next_batch(Offset::new(records.offsets.end)).await? {
        records.add(&header);
        scan.position += header.total_bytes as u64;
    }
    records.bytes = scan.position + earlier.iter().map(|segment| segment.bytes).sum::<u64>();
    Ok(records)
}

/// Describes a partition's held files. Also returns the partition's name, if one of them has it.
async fn held_sides(
    io: &Io,
    mut files: Vec<Held>,
    segments: Option<&Segments>,
) -> Result<(Vec<HeldSide>, Option<TopicPartition>), IoFailure> {
    files.sort_by_key(|held| (held.id.is_aside, std::cmp::Reverse(held.id.generation)));
    let (mut sides, mut name) = (Vec::new(), None);
    for held in files {
        let mut side = HeldSide {
            path: held.path(),
            is_aside: held.id.is_aside,
            records: Ok(Records::default()),
            obstacle: Some("the directory is missing".to_owned()),
            common_end: None,
            held,
            synced: LogPosition::default(),
            follows: None,
        };
        match side.describe(io, segments).await {
            Ok(stored) => name = name.or(Some(stored.checkpoint.name).filter(|name| !name.topic.is_empty())),
            Err(ReadError::Io(failure)) => return Err(failure),
            Err(damage) => {
                (side.records, side.obstacle) =
                    (Err(damage.to_string()), Some("the file is damaged".to_owned()))
            }
        }
        sides.push(side);
    }
    Ok((sides, name))
}

impl HeldSide {
    async fn describe(&mut self, io: &Io, segments: Option<&Segments>) -> Result<Stored, ReadError> {
        let (stored, batches) = self.held.read(io).await?;
        let start = batches.first.map_or(stored.synced.end(), |first| first.base_offset);
        let mut records = Records { offsets: start.get()..start.get(), ..Records::default() };
        let mut file = HeldFile::open(io, &self.path, self.held.id).await?;
        while let Some(part) = file.batches.next().await? {
            for (batch, _) in part.stored_batches() {
                records.add(&batch.header);
                records.bytes += batch.bytes.len() as u64;
            }
        }
        (self.records, self.synced) = (Ok(records), stored.synced);
        self.follows = batches.first.map(|first| first.follows);
        if let Some(segments) = segments {
            let Comparison { fit, is_anchored, .. } =
                segments.compare(&Claim::new(&stored, batches, Trust::Unclean)).await?;
            self.obstacle = (!fit.allows_replay()).then(|| fit.to_string());
            let is_continued =
                matches!(fit, Fit::Diverged { .. }) && self.follows == Some(stored.synced.end());
            self.common_end = Some(stored.synced.end())
                .filter(|end| is_anchored && is_continued && *end > Offset::ZERO)
                .map(Offset::get);
        }
        Ok(stored)
    }
}

/// Lets the log directory start without its missing journal files.
///
/// # Errors
/// If the marker file for the next recovery cannot be written.
pub async fn accept_journal_loss(io: &Io, dir: &Path) -> Result<Vec<Change>, IoFailure> {
    let mut changes = Changes { io, done: Vec::new() };
    changes.create_note(dir, ACCEPT_LOSS_NAME).await?;
    Ok(changes.done)
}

/// Resolves a conflict in favour of the directory, or of an empty log if that is missing. Held files that do
/// not match are set aside.
///
/// # Errors
/// The step that failed.
pub async fn keep_directory(io: &Io, dispute: &Dispute) -> Result<Vec<Change>, IoFailure> {
    let mut changes = Changes { io, done: Vec::new() };
    changes.note_incomplete(dispute).await?;
    for side in dispute.held.iter().filter(|side| side.obstacle.is_some()) {
        changes.set_aside(side, true).await?;
    }
    changes.clear_corruption(dispute).await?;
    Ok(changes.done)
}

/// Resolves a conflict in favour of the first held file. If the directory has the records that precede the
/// held ones, it keeps those, and its other files get the suffix `.aside`. Otherwise it becomes a stray log,
/// and the new log starts at the first held record.
///
/// # Errors
/// If no held file has records, they cannot be served in the current state, or a step fails.
pub async fn keep_journal(
    io: &Io,
    dispute: &Dispute,
    name: &TopicPartition,
) -> Result<Vec<Change>, StartError> {
    let chosen = dispute.held.first().and_then(|side| Some((side, side.follows?, dispute.log_dir()?)));
    let Some((side, follows, log_dir)) = chosen else {
        return Err(StartError::Unsupported(format!("the journal has no readable records of {name}")));
    };
    check_journal_can_be_kept(io, dispute, side, (log_dir, name))?;
    let mut changes = Changes { io, done: Vec::new() };
    // Make the file pending first, so that the partition stays offline until all steps are done.
    changes.set_aside(side, false).await?;
    changes.note_incomplete(dispute).await?;
    for other in &dispute.held[1..] {
        changes.set_aside(other, true).await?;
    }
    changes.clear_corruption(dispute).await?;
    let suffix = Uuid::from_u64_pair(io.random(), io.random());
    match (&dispute.directory, side.common_end) {
        _ if side.obstacle.is_none() => (),
        (Some((directory, _)), Some(_)) => changes.keep_prefix(directory, side.synced, suffix).await?,
        (directory, _) => {
            if let Some((directory, _)) = directory {
                let live = PartitionDirectory::live(&name.topic, name.partition);
                let stray = PartitionDirectory { stage: DirectoryStage::Stray(suffix), ..live };
                changes.rename(directory, log_dir.join(stray.directory_name())).await?;
            }
            if follows > Offset::ZERO {
                // Other replicas would take the new start for a deletion, and give up the earlier records too.
                changes.create_note(log_dir, &Standing::trimmed_below(follows).file_name(dispute.id)).await?;
            }
            changes.create_log(log_dir, name, dispute.id, follows).await?;
        }
    }
    Ok(changes.done)
}

fn check_journal_can_be_kept(
    io: &Io,
    dispute: &Dispute,
    side: &HeldSide,
    (log_dir, name): (&Path, &TopicPartition),
) -> Result<(), StartError> {
    let entries = list(io, log_dir)?;
    let obstacle = if side.is_aside && is_guarded(&entries) {
        "the broker was not shut down cleanly, and its journal may have newer records. Start and stop it first"
    } else if dispute.directory.is_none() && entries.iter().any(|entry| entry.name == name.to_string()) {
        "a directory of another topic id has that name. Move it out of log.dirs first"
    } else if dispute.needs_directory() {
        "the metadata log is of no use without its earlier records. Put its directory back, or restore a backup"
    } else {
        return Ok(());
    };
    Err(StartError::Unsupported(format!("cannot keep the journal's side of {name}: {obstacle}")))
}

/// Applies and records file changes. Each is durable before the next.
struct Changes<'a> {
    io: &'a Io,
    done: Vec<Change>,
}

impl Changes<'_> {
    async fn rename(&mut self, from: &Path, to: PathBuf) -> Result<(), IoFailure> {
        rename(self.io, from, &to).await?;
        sync(self.io, to.parent().unwrap_or(Path::new("."))).await?;
        self.done.push(Change::Renamed { from: from.to_path_buf(), to });
        Ok(())
    }

    async fn create_note(&mut self, dir: &Path, name: &str) -> Result<(), IoFailure> {
        write_file(self.io, &dir.join(name), Bytes::new()).await?;
        self.done.push(Change::Created(dir.join(name)));
        sync(self.io, dir).await
    }

    async fn note_incomplete(&mut self, dispute: &Dispute) -> Result<(), IoFailure> {
        let Some(log_dir) = dispute.log_dir() else { return Ok(()) };
        self.create_note(log_dir, &Standing::INCOMPLETE.file_name(dispute.id)).await
    }

    async fn set_aside(&mut self, side: &HeldSide, is_aside: bool) -> Result<(), IoFailure> {
        if side.is_aside != is_aside {
            let (renamed, superseded) = side.held.rename(self.io, is_aside).await?;
            self.done.extend(superseded.map(|to| Change::Renamed { from: renamed.path(), to }));
            self.done.push(Change::Renamed { from: side.path.clone(), to: renamed.path() });
        }
        Ok(())
    }

    async fn clear_corruption(&mut self, dispute: &Dispute) -> Result<(), IoFailure> {
        let Some((directory, _)) = dispute.directory.as_ref().filter(|_| dispute.corruption.is_some()) else {
            return Ok(());
        };
        self.rename(&directory.join(REFUSED_MARK), directory.join(format!("{REFUSED_MARK}.aside"))).await
    }

    /// Creates an empty log that starts at `offset`.
    async fn create_log(
        &mut self,
        log_dir: &Path,
        name: &TopicPartition,
        id: PartitionId,
        offset: Offset,
    ) -> Result<(), IoFailure> {
        let directory = log_dir.join(name.to_string());
        self.io.make_dir(&directory).await.context("create directory", &directory)?;
        if id.topic != topic_id::from_name(&name.topic) {
            mark_with_id(self.io, &directory, id.topic).await?;
        }
        write_synced(self.io, &FileKind::Log.path_at(&directory, offset), Bytes::new()).await?;
        sync(self.io, &directory).await?;
        self.done.push(Change::Created(directory));
        sync(self.io, log_dir).await
    }

    /// Cuts the log back to `end`. Its segment is copied and not truncated, so that the original stays
    /// intact. Its indexes are rebuilt after the next startup.
    async fn keep_prefix(
        &mut self,
        directory: &Path,
        end: LogPosition,
        suffix: Uuid,
    ) -> Result<(), IoFailure> {
        let (segment, copy) =
            (FileKind::Log.path(directory, end.segment), directory.join("thalweg.prefix.tmp"));
        copy_prefix(self.io, &segment, &copy, end.position).await?;
        let is_later = |file: SegmentFile| match file.kind {
            SegmentFileKind::ProducerSnapshot => file.base() > end.end(),
            _ => file.base() >= end.base(),
        };
        let mut names: Vec<String> = list(self.io, directory)?.into_iter().map(|entry| entry.name).collect();
        names.retain(|name| {
            name == epoch_checkpoint::FILE_NAME || SegmentFile::parse(name).is_some_and(is_later)
        });
        // Rename the last segment first, so that the remaining files are always a prefix of the log.
        names.sort_by(|one, other| other.cmp(one));
        for name in names {
            let aside = directory.join(format!("{name}.{:08x}.aside", suffix.as_fields().0));
            self.rename(&directory.join(&name), aside).await?;
        }
        rename(self.io, &copy, &segment).await?;
        self.done.push(Change::Created(segment));
        sync(self.io, directory).await
    }
}

async fn copy_prefix(io: &Io, from: &Path, to: &Path, bytes: u64) -> Result<(), IoFailure> {
    let copy = io.open(to, OpenMode::BufferedCreate).await.context("create", to)?;
    if bytes > 0 {
        let mut scan = SegmentScan::open_at(io, from, bytes).await?;
        while scan.position < bytes {
            let (at, len) = (scan.position, (bytes - scan.position).min(JOURNAL_SCAN_BYTES as u64 / 2));
            let piece = Bytes::copy_from_slice(scan.at_position(usize::try_from(len).unwrap_or(0)).await?);
            copy.write_at(piece, at, false).await.context("write", to)?;
            scan.position += len;
        }
    }
    copy.sync().await.context("sync", to)
}
