//! A log directory during its recovery: its checkpoints, journals and partitions.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_format::checkpoint;
use thalweg_engine_format::format::clean_shutdown::FILE_NAME as CLEAN_MARK;
use thalweg_engine_format::format::names::{
    DirectoryStage, FileKind, FileStage, PartitionDirectory, SegmentFile, SegmentFileKind,
};
use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed, Unflushed};
use thalweg_engine_format::state::{Anchor, LogPosition, Producers, Transactions};
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure, StartError};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::read_file;
use thalweg_engine_journal::disk::FailedMark;
use thalweg_engine_journal::handover::{GUARD_NAME, Handover, METADATA_LOG_NAME, PLAIN_GUARD_NAME};
use thalweg_engine_journal::journal::JournalFileId;
use thalweg_engine_journal::journal::sidecar::{ACCEPT_LOSS_NAME, Expected, HeldId, Rewound, Tombstone};
use thalweg_engine_journal::journal::spill::SpillFileId;
use thalweg_engine_journal::segment_scan::SegmentScan;
use thalweg_engine_log::log::{ColdCache, Log, TailCache};
use thalweg_engine_log::volume::{Volume, VolumeSeed};
use uuid::Uuid;

use super::RecoveryOptions;
use super::adopt::TrailingBytes;
use super::checkpoints::{Checkpoints, Stored, running_shards};
use super::completeness::{LastUse, is_guarded};
use super::derived::DerivedFiles;
use super::holding::{Applied, Held};
use super::leading::Truncation;
use super::partition::Partition;
use super::room::make_room;
use super::spill::spill_files_of;
use super::survey::{Batches, Survey};
use super::takeover::{KAFKAS_CHECKPOINTS, STALE_SUFFIX, take_over};
use super::topic_ids::TopicIds;
use super::writeback::Writeback;

/// A marker file in the directory of a corrupt partition, which stays offline until the operator removes it.
pub(crate) const REFUSED_MARK: &str = "thalweg.refused";

/// The suffix of journal and spill files that are kept as evidence of corruption.
pub(super) const REFUSED_SUFFIX: &str = ".refused";

/// The subdirectory in which Kafka caches the indexes of remote segments.
const KAFKAS_INDEX_CACHE: &str = "remote-log-index-cache";

/// A directory being recovered.
pub(super) struct Directory {
    pub io: Io,
    pub path: PathBuf,
    options: Arc<LogOptions>,
    pub handover: Handover,
    pub journal: Uuid,
    pub generation: u64,
    /// The generation that this start opens.
    pub next_generation: u64,
    /// The number of shards in the generation being recovered.
    pub shards: u16,
    /// The highest leader epoch seen.
    pub leader_epoch: i32,
    pub checkpoints: Checkpoints,
    pub last_use: LastUse,
    /// See [`LastUse::has_kafka_run`].
    pub has_kafka_run: bool,
    /// Whether the broker has tiered storage.
    pub is_tiered: bool,
    /// Whether the directory is marked as having logs with a remote part.
    pub has_remote_mark: bool,
    /// The partitions that were found and are not open yet.
    pub partitions: Vec<Partition>,
    pub survey: Survey,
    /// Partitions whose entries in the journals do not apply to their directories.
    pub not_replayed: HashSet<PartitionId>,
    pub tombstones: Vec<Tombstone>,
    /// Partitions that have a `-delete` or `-stray` directory.
    pub departed: HashSet<TopicPartition>,
    /// Partitions that have a `-future` directory.
    pub future_logs: Vec<TopicPartition>,
    /// The held files in this directory.
    pub held: Vec<Held>,
    /// The held files, from any log directory, that match a partition here.
    pub applied: Vec<Applied>,
    /// The batches of the held files in `applied` that belong to the latest partition.
    pub applied_batches: Vec<(PartitionId, Batches)>,
    /// Partitions that had a [`Rewound`] file at startup.
    pub rewound: HashSet<PartitionId>,
    /// Whether some log's end offset may differ from what its clients have seen.
    pub has_rewound: bool,
    /// The latest batch that was seen in each partition's segments, with its segment.
    pub anchors: RefCell<HashMap<PartitionId, (i64, Anchor)>>,
    /// The synced offset of each partition that a checkpoint has.
    pub synced_by_name: HashMap<TopicPartition, i64>,
    /// Partitions to which Kafka's offset checkpoints do not apply.
    pub ignored_kafka_offsets: HashSet<TopicPartition>,
    /// The files of cached journals that a power loss left incomplete.
    pub torn_journals: Vec<JournalFileId>,
    /// Spill files of any generation.
    spill_files: Vec<DirEntry>,
    pub volume: Rc<Volume>,
    /// Ordered, like `refused`, so that a simulated recovery does its I/O in the same order in every run.
    pub logs: BTreeMap<PartitionId, Rc<Log>>,
    /// Partitions that are offline because of corruption or a conflict, with the cause.
    pub refused: BTreeMap<PartitionId, Corruption>,
    /// The offline partitions whose evidence is already saved, usually by an earlier recovery.
    pub refused_before: HashSet<PartitionId>,
    /// Partitions whose segments cannot be written.
    pub unflushed: HashMap<PartitionId, Unflushed>,
    pub stale_names: Vec<String>,
    /// The segments that each partition's directory had at startup.
    pub found: HashMap<PartitionId, Vec<SegmentSeed>>,
    /// Partitions without a trusted checkpoint after an unclean shutdown. The journal is replayed before
    /// their segments are considered.
    pub unexplained: Vec<PartitionId>,
    /// Partitions whose segments may have data after the recovered log end, which is saved and truncated.
    pub leading: BTreeSet<PartitionId>,
    pub truncations: Vec<Truncation>,
    pub derived: DerivedFiles,
    /// Segments whose index files may be incomplete, because they date from before the segment was closed.
    pub doubtful_indexes: Vec<(PartitionId, i64)>,
    /// The offset of the last abort marker in each partition's transaction indexes.
    pub last_indexed_aborts: HashMap<PartitionId, i64>,
    /// By partition: the base offset of the last segment that was renamed for deletion.
    pub deleting: HashMap<PartitionId, i64>,
    /// Partitions that were truncated in the last generation.
    pub truncated: HashSet<PartitionId>,
    /// The directories of removed partitions that were not deleted before the shutdown.
    pub removed: Vec<PathBuf>,
    pub writeback: Writeback,
    pub topic_ids: Rc<TopicIds>,
    /// Kafka's offset checkpoints that were read so far, by file name.
    pub kafkas_offsets: RefCell<HashMap<&'static str, HashMap<TopicPartition, i64>>>,
    cold: Rc<ColdCache>,
    tails: Rc<TailCache>,
}

impl Directory {
    /// Reads checkpoints, partitions and the journals' entry tables.
    pub async fn read(
        io: &Io,
        path: &Path,
        options: &RecoveryOptions,
        handover: Handover,
        topic_ids: Rc<TopicIds>,
        links: &thalweg_engine_journal::disk::OfflineLinks,
    ) -> Result<Directory, StartError> {
        let mut entries = super::links::list_online(links, io, path)?;
        make_room(io, path, &mut entries).await;
        let is_guarded = is_guarded(&entries);
        if take_over(io, path, &entries, handover).await? {
            entries = super::links::list_online(links, io, path)?;
        }
        entries.retain(|entry| !is_ignored_directory(&entry.name, handover));
        let last_use = LastUse::of(&entries, is_guarded);
        let mut checkpoints = last_use.read_checkpoints(io, path, &entries).await?;
        last_use.check_journals(path, &checkpoints)?;
        let (mut journal, mut generation) = checkpoints.identity(io, path, &last_use.journal_files).await?;
        let is_restored = checkpoints.base.is_some() && generation < last_use.newest_generation();
        let own = if is_restored {
            super::journals::identity(io, path, &last_use.journal_files, Some(journal)).await?
        } else {
            None
        };
        // After Kafka has run under KRaft, the journals have a new id.
        let other = own.filter(|(id, _)| *id != journal);
        // A restored base has no running checkpoints, because a later startup has removed them.
        let is_base_alone = is_restored && checkpoints.needed.is_empty();
        if checkpoints.base.is_some() && (last_use.is_loss_accepted || other.is_some() || is_base_alone) {
            checkpoints.distrust_all();
            (journal, generation) = other.unwrap_or((journal, generation));
        }
        let names = || entries.iter().map(|entry| &*entry.name);
        let seed = VolumeSeed {
            dir: path.to_path_buf(),
            journal,
            generation,
            journal_files: Vec::new(),
            has_failed: FailedMark::default(),
        };
        let cold = ColdCache::new(io, 16 << 20, crate::bounds::RECOVERY_READS_MAX, None);
        let partitions = entries.iter().filter(|entry| entry.is_dir).count();
        let memory_bytes = usize::try_from(options.memory_bytes_max).unwrap_or(usize::MAX);
        let tails = TailCache::for_recovery(partitions, memory_bytes);
        let mut directory = Directory {
            io: io.clone(),
            path: path.to_path_buf(),
            journal,
            generation,
            shards: checkpoints.base.as_ref().map_or(options.shards, |base| base.shards),
            options: Arc::clone(&options.options),
            handover,
            leader_epoch: checkpoints.leader_epoch,
            next_generation: 0,
            has_kafka_run: last_use.has_kafka_run(&checkpoints),
            is_tiered: false,
            has_remote_mark: thalweg_engine_journal::remote_part::is_marked(&entries),
            synced_by_name: checkpoints.synced_by_name(),
            checkpoints,
            last_use,
            partitions: Vec::new(),
            survey: Survey::default(),
            not_replayed: HashSet::new(),
            tombstones: names().filter_map(Tombstone::parse).collect(),
            departed: HashSet::new(),
            future_logs: Vec::new(),
            held: names().filter_map(HeldId::parse).map(|id| Held { id, dir: path.to_path_buf() }).collect(),
            applied: Vec::new(),
            applied_batches: Vec::new(),
            rewound: names().filter_map(Rewound::parse).map(|rewound| rewound.0).collect(),
            has_rewound: false,
            anchors: RefCell::default(),
            ignored_kafka_offsets: HashSet::new(),
            torn_journals: Vec::new(),
            spill_files: entries
                .iter()
                .filter(|it| SpillFileId::parse(&it.name).is_some())
                .cloned()
                .collect(),
            volume: Volume::for_recovery(io, seed),
            logs: BTreeMap::new(),
            refused: BTreeMap::new(),
            refused_before: HashSet::new(),
            unflushed: HashMap::new(),
            stale_names: stale_names(&entries),
            found: HashMap::new(),
            unexplained: Vec::new(),
            leading: BTreeSet::new(),
            truncations: Vec::new(),
            derived: DerivedFiles::default(),
            doubtful_indexes: Vec::new(),
            last_indexed_aborts: HashMap::new(),
            deleting: HashMap::new(),
            truncated: HashSet::new(),
            removed: Vec::new(),
            topic_ids,
            kafkas_offsets: RefCell::default(),
            cold,
            writeback: Writeback::new(io, Rc::clone(&tails)),
            tails,
        };
        directory.find_partitions(&entries).await?;
        directory.survey_journals().await?;
        directory.next_generation = directory.choose_generation();
        Ok(directory)
    }

    /// Chooses the next generation. Reused journal files still have the commits of earlier ones, so no number
    /// may recur, even after an older checkpoint was restored. Using the wall clock ensures that.
    fn choose_generation(&self) -> u64 {
        let now_ms = u64::try_from(self.io.wall_clock_ms()).unwrap_or(0);
        now_ms.max(self.generation.max(self.last_use.newest_generation()).saturating_add(1))
    }

    /// Whether a checkpoint is damaged, missing or outdated. Files that look like leftovers may then be the
    /// only copy of their records.
    pub fn distrusted(&self) -> bool {
        self.checkpoints.is_any_distrusted()
    }

    /// The partition's log, unless it is offline.
    pub fn served(&self, id: PartitionId) -> Option<&Rc<Log>> {
        self.logs.get(&id).filter(|_| !self.refused.contains_key(&id))
    }

    /// The spill files of this generation, whose records the journals may no longer have.
    pub fn spills(&self) -> Vec<SpillFileId> {
        spill_files_of(&self.spill_files, self.generation)
    }

    async fn find_partitions(&mut self, entries: &[DirEntry]) -> Result<(), StartError> {
        for entry in entries.iter().filter(|entry| entry.is_dir) {
            let path = self.path.join(&entry.name);
            let Some(parsed) = PartitionDirectory::parse(&entry.name) else {
                tracing::warn!("Ignoring {}: it is not a partition directory", path.display());
                continue;
            };
            if matches!(parsed.stage, DirectoryStage::Delete(_) | DirectoryStage::Stray(_)) {
                self.departed
                    .insert(TopicPartition { topic: parsed.topic.clone(), partition: parsed.partition });
            }
            match parsed.stage {
                DirectoryStage::Live => self.find_partition(path, parsed).await?,
                DirectoryStage::Delete(_) => self.removed.push(path),
                DirectoryStage::Stray(_) => tracing::warn!(
                    "Ignoring the stray log {}. It may be the only copy of its records; see \"marked stray\" in \
                     docs/troubleshooting.md before you delete it",
                    path.display()
                ),
                DirectoryStage::Future(_) => {
                    tracing::warn!(
                        "Ignoring {}: this version does not support this kind of partition directory",
                        path.display()
                    );
                    self.future_logs
                        .push(TopicPartition { topic: parsed.topic, partition: parsed.partition });
                }
            }
        }
        Ok(())
    }

    /// Marks stray producer snapshots for deletion, like Kafka's `removeStraySnapshots`. A snapshot is needed
    /// at the base of each segment, and at the log end of the last clean shutdown. Those in the `remote` part
    /// stay too, because a missing segment that is put back is not served without its snapshot.
    pub(super) fn note_stray_snapshots(
        &mut self,
        partition: &Partition,
        remote: Option<RangeInclusive<i64>>,
    ) {
        let Partition { path, files, on_disk, .. } = partition;
        let snapshot = |file: &DirEntry| SegmentFileKind::ProducerSnapshot.live_offset(&file.name);
        let mut offsets: Vec<i64> = files.iter().filter_map(snapshot).collect();
        offsets.sort_unstable();
        offsets.pop();
        offsets.retain(|offset| on_disk.binary_search_by_key(offset, |segment| segment.base_offset).is_err());
        offsets.retain(|offset| !remote.as_ref().is_some_and(|remote| remote.contains(offset)));
        for offset in offsets {
            let stray = FileKind::Snapshot.path(path, offset);
            if let Ok(name) = stray.strip_prefix(&self.path) {
                self.stale_names.push(name.to_string_lossy().into_owned());
            }
        }
    }

    /// After the replay, recovers from their segments the partitions whose beginning was in no journal.
    pub async fn adopt_unexplained(&mut self, trailing: TrailingBytes) -> Result<(), StartError> {
        for id in std::mem::take(&mut self.unexplained) {
            while let Some(seed) = self.seed_of_segments(id, trailing).await? {
                self.open(seed);
            }
        }
        let latest = self.logs.values().map(|log| log.last_epoch()).max();
        self.leader_epoch = self.leader_epoch.max(latest.unwrap_or(-1));
        Ok(())
    }

    /// Recovers a log from its first segment that has data. None if that gains nothing over the current log.
    ///
    /// If a checkpoint was corrupt and no journal added to the log, the segments may continue after a gap. If
    /// a deletion had got that far, the log starts after the gap, because a power loss may bring some deleted
    /// segments back. Otherwise it keeps both sides of the gap, as in Kafka.
    async fn seed_of_segments(
        &self,
        id: PartitionId,
        trailing: TrailingBytes,
    ) -> Result<Option<LogSeed>, IoFailure> {
        let (Some(log), Some(on_disk)) = (self.logs.get(&id), self.found.get(&id)) else { return Ok(None) };
        let end = log.end();
        if self.refused.contains_key(&id) || end > 0 && (!self.distrusted() || log.is_dirty()) {
            return Ok(None);
        }
        let is_first = |segment: &SegmentSeed| {
            // A log that is newer than the checkpoints has had no deletions, so it must start with its first
            // segment or is empty.
            !self.distrusted() || segment.bytes > 0 && (end == 0 || segment.base_offset > end)
        };
        let at = on_disk.iter().position(is_first).or((end == 0 && !on_disk.is_empty()).then_some(0));
        let Some(at) = at else { return Ok(None) };
        let last_base = log.with_state(|state| state.synced()).segment;
        if end > 0 && self.deleting.get(&id).is_none_or(|deleted| *deleted < last_base) {
            return self.seed_across_gap(log, on_disk).await;
        }
        let first = on_disk[at].base_offset;
        let start = LogPosition::start_of(first);
        let mut seed = LogSeed { log_start: first, producers: Producers::default(), ..log.to_seed() };
        self.scan_from(&mut seed, &on_disk[at..], start, trailing).await?;
        let nothing_gained = if end == 0 { 0 } else { first };
        if seed.end_offset <= nothing_gained {
            return Ok(None);
        }
        self.sync_scanned(&seed).await?;
        Ok(Some(seed))
    }

    async fn seed_across_gap(
        &self,
        log: &Log,
        on_disk: &[SegmentSeed],
    ) -> Result<Option<LogSeed>, IoFailure> {
        let (mut seed, end) = (log.to_seed(), log.with_state(|state| state.synced()));
        let first = seed.segments.first().map_or(end.segment, |first| first.base_offset);
        let kept = &on_disk[on_disk.partition_point(|segment| segment.base_offset < first)..];
        self.scan_from(&mut seed, kept, end, TrailingBytes::Kafkas).await?;
        if seed.end_offset <= end.offset || seed.corruption.is_some() {
            return Ok(None);
        }
        tracing::error!(
            event = "segment_corrupt",
            "The segments of {} have a gap or damage at offset {}. The records before and after it are served",
            log.name(),
            end.offset
        );
        self.sync_scanned(&seed).await?;
        Ok(Some(seed))
    }

    /// The final check if a checkpoint was corrupt. Segments hold only committed data, so one that begins
    /// after the log end offset proves that records are missing. Such a log is taken offline instead of being
    /// served incomplete.
    pub async fn refuse_logs_with_gaps(&mut self) -> Result<(), StartError> {
        if !self.distrusted() {
            return Ok(());
        }
        let mut broken = Vec::new();
        // In a log without `durability=disk`, a power loss explains the gap.
        let may_have_hole = |id| {
            self.may_have_holes()
                && self.checkpoints.partitions.get(id).is_some_and(|stored| stored.may_exceed_journal())
        };
        for (id, log) in
            self.logs.iter().filter(|(id, _)| !self.refused.contains_key(id) && !may_have_hole(*id))
        {
            let end = log.end();
            let beyond = self.found.get(id).into_iter().flatten().filter(|segment| segment.base_offset > end);
            for segment in beyond {
                let mut scan = SegmentScan::open(&self.io, &log.directory(), segment).await?;
                if scan.next_batch(segment.base_offset).await?.is_some() {
                    let what = format!(
                        "the log ends at offset {end}, and the records from there to this segment are missing"
                    );
                    let path = FileKind::Log.path(&log.directory(), segment.base_offset);
                    broken.push((*id, Corruption { path, position: 0, offset: segment.base_offset, what }));
                    break;
                }
            }
        }
        broken.into_iter().for_each(|(id, corruption)| self.refuse(id, corruption));
        Ok(())
    }

    pub(super) fn open(&mut self, mut seed: LogSeed) {
        // The transaction indexes may have entries beyond the log end that is recovered so far.
        seed.transactions.truncate_to(seed.end_offset);
        let Some(id) = seed.id else { return };
        if let Some(corruption) = &seed.corruption {
            self.refused.insert(id, corruption.clone());
        }
        let options = Arc::clone(&self.options);
        let log = Log::open(
            seed,
            Rc::clone(&self.volume),
            Rc::clone(&self.cold),
            Rc::clone(&self.tails),
            options,
            0,
        );
        self.logs.insert(id, log);
    }

    /// Fills `seed` from the checkpoint, and checks it against the segment files.
    pub(super) fn seed_from(&self, seed: &mut LogSeed, stored: &Stored, on_disk: &[SegmentSeed]) {
        let synced = stored.synced;
        seed.end_offset = synced.offset;
        seed.active_base = synced.segment;
        seed.cleaned = stored.cleaned;
        seed.told = stored.high_watermark();
        seed.moves = stored.moves;
        seed.epochs = stored.epochs.clone();
        seed.epochs.truncate_from_end(synced.offset);
        seed.producers = stored.producers();
        seed.producers.truncate_to(synced.offset);
        let indexed = seed.transactions.markers_in(i64::MIN..synced.offset);
        seed.transactions =
            Transactions::recovered(stored.open.iter().copied(), indexed, stored.aborted.iter().copied());
        let checksum = stored.identity.aborted_checksum;
        self.derived.note_checkpoint(seed, stored.log_start, checksum, self.checkpoints.clean);
        // Segments entirely below the log start offset count as deleted, even if their files still exist.
        let first =
            on_disk.partition_point(|segment| segment.base_offset <= stored.log_start).saturating_sub(1);
        let closed = on_disk[first.min(on_disk.len())..].iter().copied();
        seed.segments = closed.filter(|segment| segment.base_offset < synced.segment).collect();
        if stored.identity.is_truncating && stored.log_start >= synced.segment {
            // A full truncation was interrupted. An earlier file may reach beyond the new log start, and would come back.
            seed.segments.clear();
        }
        let active = on_disk.iter().find(|segment| segment.base_offset == synced.segment);
        match active {
            Some(found) if found.bytes >= synced.position => {
                seed.segments.push(SegmentSeed { base_offset: synced.segment, bytes: synced.position });
            }
            None if synced.position == 0 => (),
            found => seed.corruption = Some(missing(seed, synced, found.map_or(0, |found| found.bytes))),
        }
        seed.log_start =
            stored.log_start.max(seed.segments.first().map_or(synced.segment, |first| first.base_offset));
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

/// The files to delete once the new base checkpoint is durable.
fn stale_names(entries: &[DirEntry]) -> Vec<String> {
    let mut names: Vec<String> = running_shards(entries).into_iter().map(checkpoint::running_name).collect();
    let others = entries.iter().filter(|entry| !entry.is_dir);
    let is_stale = |name: &str| {
        name == CLEAN_MARK
            || name == ACCEPT_LOSS_NAME
            || Expected::parse(name).is_some()
            || Tombstone::parse(name).is_some()
            || ([checkpoint::BASE_NAME, HeldId::PREFIX].iter().any(|it| name.starts_with(it))
                && name.ends_with(".tmp"))
            || (name.starts_with(SpillFileId::PREFIX)
                && !name.ends_with(REFUSED_SUFFIX)
                && !name.ends_with(STALE_SUFFIX))
            || KAFKAS_CHECKPOINTS.contains(&name)
    };
    names.extend(others.map(|entry| entry.name.clone()).filter(|name| is_stale(name)));
    names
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
    segments.sort_by_key(|segment| segment.base_offset);
    segments
}

fn missing(seed: &LogSeed, synced: LogPosition, bytes: u64) -> Corruption {
    let path = FileKind::Log.path(&seed.directory, synced.segment);
    let what =
        format!("the file has {bytes} bytes, but the checkpoint records {} synced bytes", synced.position);
    Corruption { path, position: bytes, offset: -1, what }
}

pub(super) fn has(entries: &[DirEntry], name: &str) -> bool {
    entries.iter().any(|entry| entry.name == name)
}
