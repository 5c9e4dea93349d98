//! Surveys which batches the journal would replay for each partition. It reads the commits' entry tables, and only the
//! payloads that a crash may have torn.
//!
//! The survey takes 16 bytes of memory for each needed batch, until the partitions have been compared with their directories.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_io::id::{PartitionId, ShardId};
use thalweg_engine_io::io::OpenMode;
use thalweg_engine_journal::journal::commit::{CommitHeader, EntryHeader, check_payload};
use thalweg_engine_journal::journal::file::FIRST_COMMIT;
use thalweg_engine_journal::journal::scan::{FoundCommit, OpenedCommit, Scan};
use thalweg_engine_journal::journal::spill::SpillReader;
use thalweg_engine_journal::journal::{JournalFileId, Lane};

use super::directory::Directory;
use super::inventory::Partition;
use crate::canary::Canary;

/// The batches of one partition in a journal or a held file.
#[derive(Clone, Debug, Default)]
pub(super) struct Batches {
    /// Each batch's base offset and CRC; sorted once all are added.
    sorted: Vec<(Offset, u32)>,
    /// The base offsets of the batches whose payload a crash has torn. Their entries still identify the log.
    torn: BTreeSet<Offset>,
    pub first: Option<FirstBatch>,
    /// The offset after the last batch.
    pub end: Offset,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FirstBatch {
    pub base_offset: Offset,
    /// The log end offset that this batch continues: its base offset minus any gap.
    pub follows: Offset,
    /// The lane and sequence of the batch's commit, if that is not proven durable. A crash may then explain
    /// missing earlier batches.
    pub unattested: Option<(Lane, Sequence)>,
}

impl Batches {
    pub fn is_empty(&self) -> bool {
        self.sorted.is_empty()
    }

    /// Whether everything before the first batch is proven to have been durable.
    pub fn is_attested(&self) -> bool {
        self.first.is_some_and(|first| first.unattested.is_none())
    }

    /// Whether the first batch is from the durable lane, where even the last commit may have been acknowledged as durable.
    pub fn is_durable(&self) -> bool {
        self.first.is_some_and(|first| !matches!(first.unattested, Some((Lane::Cached, _))))
    }

    fn add(&mut self, first: FirstBatch, last_offset: Offset, crc: u32) {
        self.sorted.push((first.base_offset, crc));
        self.end = self.end.max(last_offset + 1);
        if self.first.is_none_or(|known| first.base_offset < known.base_offset) {
            self.first = Some(first);
        }
    }

    /// Adds the batches of a spill file or held file from offset `floor` on. After an error, those before the
    /// corruption are kept.
    pub async fn add_file(&mut self, reader: &mut SpillReader, floor: Offset) -> Result<(), ReadError> {
        let read = async {
            while let Some(part) = reader.next().await? {
                for (batch, gap) in
                    part.stored_batches().filter(|(batch, _)| batch.header.last_offset >= floor)
                {
                    let BatchHeader { base_offset, last_offset, crc, .. } = batch.header;
                    let follows = base_offset - i64::from(gap);
                    self.add(FirstBatch { base_offset, follows, unattested: None }, last_offset, crc);
                }
            }
            Ok(())
        };
        let outcome = read.await;
        self.sorted.sort_unstable();
        // A spill file repeats batches of the journal.
        self.sorted.dedup();
        outcome
    }

    pub fn count_below(&self, offset: Offset) -> usize {
        self.sorted.partition_point(|(base_offset, _)| *base_offset < offset)
    }

    pub fn has(&self, base_offset: Offset, crc: u32) -> bool {
        self.sorted.binary_search(&(base_offset, crc)).is_ok()
    }

    pub fn is_torn(&self, base_offset: Offset) -> bool {
        self.torn.contains(&base_offset)
    }

    /// Each batch's base offset and CRC, sorted.
    pub fn sorted(&self) -> &[(Offset, u32)] {
        &self.sorted
    }

    /// Whether any of these batches starts within the offsets of `header`.
    pub fn overlaps(&self, header: &BatchHeader) -> bool {
        let at = self.count_below(header.base_offset);
        self.sorted.get(at).is_some_and(|(base_offset, _)| *base_offset <= header.last_offset)
    }

    /// The first offset at which `self` and `other` have different batches.
    pub fn diverges_from(&self, other: &Batches) -> Option<Offset> {
        let covered = other.first?.base_offset..other.end;
        let differs = |(base_offset, crc): &&(Offset, u32)| {
            covered.contains(base_offset) && !other.has(*base_offset, *crc)
        };
        self.sorted.iter().find(differs).map(|(base_offset, _)| *base_offset)
    }
}

/// The bounds below which a partition's journal entries are obsolete.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Floor {
    /// The checkpoint covers the records below this offset.
    pub offset: Offset,
    /// Per lane, a commit sequence: earlier commits hold truncated records, or those of a removed log.
    pub sequences: [Sequence; 2],
}

impl Floor {
    /// The floor of a log with this checkpoint entry.
    pub fn of(stored: &PartitionCheckpoint) -> Floor {
        Floor { offset: stored.synced.end(), sequences: stored.truncated_below.map(Sequence::new) }
    }

    pub fn admits(&self, entry: &EntryHeader, lane: Lane, sequence: Sequence) -> bool {
        entry.last() >= self.offset && sequence >= self.sequences[lane.index()]
    }
}

/// The scan of one lane of one shard's journal.
pub(super) struct ScannedJournal {
    pub shard: ShardId,
    pub lane: Lane,
    pub scan: Scan,
}

/// The scanned journals of a log directory, and each partition's batches in them.
#[derive(Default)]
pub(super) struct Survey {
    /// The journals, durable lanes first: a topic that changed to `os` has its earlier batches there.
    pub journals: Vec<ScannedJournal>,
    pub batches: HashMap<PartitionId, Batches>,
    /// A partition that is not listed has no floor.
    pub floors: Rc<HashMap<PartitionId, Floor>>,
    /// The newest generation of any valid commit.
    newest_generation: u64,
}

impl Survey {
    /// Surveys the journals of an unclean directory. Checkpoints that they show to be outdated are distrusted, and the others
    /// get their amendments.
    pub async fn take(dir: &mut Directory, partitions: &[Partition]) -> Result<Survey, IoFailure> {
        while !dir.past.checkpoints.clean {
            let mut survey = Survey::scan_journals(dir, dir.past.floors(partitions)).await?;
            if Canary::StaleCheckpointTrusted.is_active() || !survey.distrust_outdated_checkpoints(dir) {
                if let Some(floors) = survey.amend_checkpoints(dir, partitions).await? {
                    drop(survey);
                    survey = Survey::scan_journals(dir, floors).await?;
                }
                survey.sync_unattested(dir).await?;
                survey.note_torn_batches(dir).await?;
                survey.add_spill_files(dir).await?;
                return Ok(survey);
            }
        }
        Ok(Survey::default())
    }

    async fn scan_journals(
        dir: &Directory,
        floors: HashMap<PartitionId, Floor>,
    ) -> Result<Survey, IoFailure> {
        let mut survey = Survey { floors: Rc::new(floors), ..Survey::default() };
        let batches: Rc<RefCell<HashMap<PartitionId, Batches>>> = Rc::default();
        let newest = Rc::new(Cell::new(0));
        let mut groups: BTreeMap<_, Vec<JournalFileId>> = BTreeMap::new();
        for file in &dir.past.last_use.journal_files {
            groups.entry((file.lane, file.shard)).or_default().push(*file);
        }
        for ((lane, shard), files) in groups {
            let (generation, needed) = (dir.past.generation, dir.past.needed(shard, lane));
            let (floors, found, seen) = (Rc::clone(&survey.floors), Rc::clone(&batches), Rc::clone(&newest));
            let observer = Rc::new(move |header: &CommitHeader, entries: &[EntryHeader]| {
                seen.set(seen.get().max(header.id.generation));
                let sequence = Sequence::new(header.id.sequence);
                let is_needed = header.id.generation == generation && sequence >= Sequence::new(needed);
                let is_admitted = |entry: &&EntryHeader| {
                    is_needed
                        && !entry.is_amendment()
                        && floors.get(&entry.partition).is_none_or(|it| it.admits(entry, lane, sequence))
                };
                for entry in entries.iter().filter(is_admitted) {
                    let (base_offset, unattested) = (entry.base_offset, Some((lane, sequence)));
                    let first = FirstBatch {
                        base_offset: Offset::new(base_offset),
                        follows: Offset::new(base_offset - i64::from(entry.gap)),
                        unattested,
                    };
                    found.borrow_mut().entry(entry.partition).or_default().add(
                        first,
                        entry.last(),
                        entry.batch_crc,
                    );
                }
            });
            let run = (dir.past.journal, generation);
            let mut scan =
                Scan::observed(&dir.io, &dir.path, &files, run, observer, OpenMode::Direct).await?;
            if lane == Lane::Durable {
                warn_if_journal_is_outdated(dir, shard, &scan);
            }
            // Drop the unneeded commits, because all scans stay in memory until the replay.
            scan.commits.retain(|found| found.damage.is_some() || found.header.id.sequence >= needed);
            scan.commits.shrink_to_fit();
            survey.journals.push(ScannedJournal { shard, lane, scan });
        }
        (survey.batches, survey.newest_generation) = (batches.take(), newest.get());
        let durable = survey.journals.iter().filter(|journal| journal.lane == Lane::Durable);
        let attested: HashMap<_, _> =
            durable.map(|journal| (journal.shard, journal.scan.durable_sequence())).collect();
        for (id, batches) in &mut survey.batches {
            batches.sorted.sort_unstable();
            let attested = attested.get(&id.owning_shard(dir.past.shards)).copied().unwrap_or(0);
            if let Some(first) = &mut batches.first {
                first.unattested.take_if(|(lane, sequence)| {
                    *lane == Lane::Durable && *sequence <= Sequence::new(attested)
                });
            }
        }
        Ok(survey)
    }

    /// Applies the journals' amendments. Returns the new floors, if that has made other batches obsolete.
    async fn amend_checkpoints(
        &self,
        dir: &mut Directory,
        partitions: &[Partition],
    ) -> Result<Option<HashMap<PartitionId, Floor>>, IoFailure> {
        let mut amendments = Vec::new();
        for ScannedJournal { shard, lane, scan } in &self.journals {
            // Otherwise an amendment may be of a log that was deleted long ago.
            if dir.past.is_start_known(*shard) {
                amendments.extend(scan.amendments(Sequence::new(dir.past.needed(*shard, *lane))).await?);
            }
        }
        if amendments.is_empty() {
            return Ok(None);
        }
        dir.past.amend(&amendments);
        Ok(Some(dir.past.floors(partitions)).filter(|floors| *floors != *self.floors))
    }

    /// Makes the last commits durable, before a segment or a held file gets their records. A cached journal is left out:
    /// any power loss may leave it behind the segments, so recovery expects that.
    async fn sync_unattested(&self, dir: &Directory) -> Result<(), IoFailure> {
        let durable = self.journals.iter().filter(|journal| journal.lane == Lane::Durable);
        for ScannedJournal { shard, lane, scan } in durable {
            scan.sync_from(dir.past.needed(*shard, *lane).max(scan.durable_sequence() + 1)).await?;
        }
        Ok(())
    }

    /// Verifies the payloads of the commits that are not proven durable.
    async fn note_torn_batches(&mut self, dir: &Directory) -> Result<(), IoFailure> {
        for ScannedJournal { shard, lane, scan } in &self.journals {
            let attested = if *lane == Lane::Durable { scan.durable_sequence() } else { 0 };
            let mut commits = scan.valid_from(&dir.io, dir.past.needed(*shard, *lane).max(attested + 1));
            while let Some((found, bytes)) = commits.next().await? {
                let opened = OpenedCommit::decode(&found.header, &bytes).map(|opened| opened.entries);
                let is_void = scan.atomic_fault(found, &bytes).is_some();
                for (entry, range) in opened.unwrap_or_default() {
                    if (is_void || check_payload(&entry, &bytes[range]).is_err())
                        && !Canary::TornBatchCountsAsCopy.is_active()
                        && let Some(batches) = self.batches.get_mut(&entry.partition)
                        && batches.has(entry.base(), entry.batch_crc)
                    {
                        batches.torn.insert(entry.base());
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds the spill files' batches to the survey. Corruption is reported later, by the replay.
    async fn add_spill_files(&mut self, dir: &Directory) -> Result<(), IoFailure> {
        for spill in dir.past.spills() {
            let floor = self.floors.get(&spill.partition).map(|floor| floor.offset).unwrap_or_default();
            let mut reader =
                SpillReader::open(&dir.io, &dir.path.join(spill.file_name()), dir.past.journal, spill)
                    .await?;
            let batches = self.batches.entry(spill.partition).or_default();
            if let Err(ReadError::Io(failure)) = batches.add_file(&mut reader, floor).await {
                return Err(failure);
            }
        }
        Ok(())
    }

    /// Distrusts the checkpoints that the journals show to be outdated. Returns whether that changes which
    /// commits are needed.
    fn distrust_outdated_checkpoints(&self, dir: &mut Directory) -> bool {
        let report = |what: String| {
            tracing::warn!(
                event = "checkpoint_outdated",
                "{what} in log directory {} is missing or does not match the journal, as after a restore of single files. \
                 Scanning the segments instead. The offsets of records that are in no segment will be assigned again",
                dir.path.display()
            );
        };
        if self.newest_generation > dir.past.generation {
            report("The latest checkpoint".to_owned());
            dir.past.generation = self.newest_generation;
            dir.past.checkpoints.distrust_all();
            return true;
        }
        // Only sidecar files can prove that a gap in the commits is not a missing journal file.
        let may_be_outdated = |journal: &&ScannedJournal| {
            journal.lane == Lane::Durable
                && dir.past.is_start_known(journal.shard)
                && dir.past.checkpoints.has_sidecars
        };
        let is_reused =
            |it: &&ScannedJournal| has_reused_a_needed_file(&it.scan, dir.past.needed(it.shard, it.lane));
        let outdated = self.journals.iter().filter(may_be_outdated).filter(is_reused);
        let outdated: Vec<ShardId> = outdated.map(|journal| journal.shard).collect();
        for shard in &outdated {
            report(format!("The checkpoint of shard {}", shard.0));
            dir.past.checkpoints.needed.remove(shard);
            dir.past.checkpoints.damaged.push(*shard);
        }
        !outdated.is_empty()
    }
}

fn warn_if_journal_is_outdated(dir: &Directory, shard: ShardId, scan: &Scan) {
    let last = scan.commits.last().map_or(0, |last| last.header.id.sequence);
    if last + 1 < dir.past.needed(shard, Lane::Durable) && scan.newest_generation <= dir.past.generation {
        tracing::warn!(
            event = "offsets_reused",
            "The journal of shard {} in {} ends before its checkpoint. If it was restored from a copy, the newest records may \
                 be lost, and their offsets will be assigned again",
            shard.0,
            dir.path.display()
        );
    }
}

/// Whether commits from `needed` on were overwritten, which only a later checkpoint allows. Corruption would
/// leave partial commits instead.
fn has_reused_a_needed_file(scan: &Scan, needed: u64) -> bool {
    let sound = scan.commits.iter().filter(|found| found.damage.is_none());
    let (attested, mut last_in_file) = (scan.durable_sequence(), HashMap::new());
    let mut last: Option<&FoundCommit> = None;
    for found in sound {
        let expected = last.map_or(needed.max(1), |last| last.header.id.sequence + 1);
        let follows_hole = found.header.id.sequence > expected && expected <= attested;
        let has_remains =
            || scan.damaged_after(expected, last).next().is_some() || scan.remnant_after(last).is_some();
        let is_next_lap =
            last_in_file.insert(found.file, found.position).is_some_and(|at| at > found.position);
        if is_next_lap || follows_hole && found.position == FIRST_COMMIT && !has_remains() {
            return true;
        }
        last = Some(found);
    }
    false
}
