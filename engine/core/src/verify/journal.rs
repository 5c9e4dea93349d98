//! Verifies a log directory's journals, spill files and held files, and records which offsets they hold.
//!
//! As in recovery, damage is certainly corruption only in an attested commit, which a later one proves to
//! have been durable. Later commits, and those of the cached lane, can be torn.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use thalweg_engine_format::checkpoint::{BASE_NAME, PartitionCheckpoint};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::{PartitionId, ShardId, TopicPartition};
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_journal::journal::commit::{CommitHeader, EntryHeader};
use thalweg_engine_journal::journal::file::{FIRST_COMMIT, decode_header};
use thalweg_engine_journal::journal::sidecar::{Expected, HeldId};
use thalweg_engine_journal::journal::spill::SpillFileId;
use thalweg_engine_journal::journal::{JournalFileId, Lane};

use super::checkpoints::Shutdown;
use super::commits::{Commit, PayloadFault, commit_at};
use super::directory::LogDir;
use super::report::{Report, Severity};
use super::source::{Source, is_zero};
use super::spill::{Chain, open_held};

/// The offsets of one partition in journals and spill files.
#[derive(Clone, Default)]
pub(super) struct Journaled {
    /// The offset ranges, each with whether its first batch is proven to have been durable.
    ranges: Vec<(Range<Offset>, bool)>,
}

impl Journaled {
    fn add(&mut self, entry: &EntryHeader, is_attested: bool) {
        let offsets =
            entry.base_offset.saturating_sub(entry.gap.into())..entry.last_offset().saturating_add(1);
        match self.ranges.last_mut() {
            Some((last, _)) if last.end == Offset::new(offsets.start) => last.end = Offset::new(offsets.end),
            _ => self.ranges.push((Offset::range(offsets), is_attested)),
        }
    }

    /// The log end offset after a replay onto a log that ends at `end`.
    pub fn replayed_end(&self, end: Offset) -> Offset {
        self.ranges
            .iter()
            .fold(end, |end, (range, _)| if range.start <= end { end.max(range.end) } else { end })
    }

    /// The offset of the first durable batch that leaves a gap after a log that ends at `end`.
    pub fn attested_after(&self, end: Offset) -> Option<Offset> {
        self.ranges
            .iter()
            .find(|(range, is_attested)| *is_attested && range.start > end)
            .map(|(range, _)| range.start)
    }
}

pub(super) struct Journals<'a> {
    dir: &'a LogDir,
    stored: HashMap<PartitionId, &'a PartitionCheckpoint>,
    removed: HashMap<PartitionId, [u64; 2]>,
    journaled: HashMap<PartitionId, Journaled>,
}

/// A commit's header, the index of its file, and its position.
type Found = (CommitHeader, usize, u64);

impl<'a> Journals<'a> {
    fn empty(dir: &'a LogDir) -> Journals<'a> {
        Journals { dir, stored: HashMap::new(), removed: HashMap::new(), journaled: HashMap::new() }
    }

    pub fn verify(dir: &'a LogDir, all: &[LogDir], report: &mut Report<'_>) -> Journals<'a> {
        let stored = dir.checkpoints.partitions.values().map(|stored| (stored.id, stored)).collect();
        let mut journals = Journals { stored, removed: dir.removed(), ..Journals::empty(dir) };
        let mut groups: BTreeMap<_, Vec<PathBuf>> = BTreeMap::new();
        for file in dir.entries(JournalFileId::parse) {
            groups.entry((file.shard, file.lane)).or_default().push(dir.path.join(file.file_name()));
        }
        for ((shard, lane), files) in groups {
            journals.journal(shard, lane, &files, report);
        }
        if let Some(base) = dir.checkpoints.base.as_ref().filter(|_| dir.checkpoints.is_crash()) {
            for spill in dir.entries(SpillFileId::parse).filter(|it| it.generation == base.generation) {
                let path = dir.path.join(spill.file_name());
                let chain = Source::open(&path).map(|source| Chain::new(source, base.journal, 0));
                let read = chain.and_then(|chain| {
                    journals.chain(
                        chain,
                        &path,
                        (Offset::new(spill.start), Some(Offset::new(spill.end))),
                        report,
                    )
                });
                report.read(&path, read);
            }
        }
        for held in dir.entries(HeldId::parse) {
            let read = journals.held_file(held, |name| all.iter().any(|dir| dir.has_partition(name)), report);
            report.read(&dir.path.join(held.file_name()), read);
        }
        if !dir.checkpoints.is_clean() {
            journals.check_missing(report);
        }
        journals.journaled.values_mut().for_each(|it| it.ranges.sort_by_key(|(range, _)| range.start));
        journals
    }

    pub fn of(&self, id: PartitionId) -> Option<&Journaled> {
        self.journaled.get(&id)
    }

    fn journal(&mut self, shard: ShardId, lane: Lane, files: &[PathBuf], report: &mut Report<'_>) {
        let mut commits = Vec::new();
        for (index, path) in files.iter().enumerate() {
            let scanned = self.scan(path, index, lane, &mut commits, report);
            report.read(path, scanned);
        }
        let checkpoints = &self.dir.checkpoints;
        let Some(&(newest, file, _)) = commits.iter().max_by_key(|(header, ..)| header.id) else { return };
        let generation = match &checkpoints.base {
            Some(base) if base.generation >= newest.id.generation => base.generation,
            None if checkpoints.is_damaged || checkpoints.is_clean() => newest.id.generation,
            _ => {
                let what = format!("it has commit {}, and the {BASE_NAME} of that run is missing", newest.id);
                return report.damaged(&files[file], what);
            }
        };
        commits.retain(|(header, ..)| header.id.generation == generation);
        commits.sort_by_key(|(header, ..)| header.id);
        let needed = match (checkpoints.shutdown, checkpoints.running.get(&shard)) {
            (Shutdown::Crash, Some(running)) => running.needed[lane.index()].max(1),
            (Shutdown::Crash, None) if checkpoints.is_damaged => {
                commits.first().map_or(1, |(header, ..)| header.id.sequence)
            }
            (Shutdown::Crash, None) => 1,
            _ => u64::MAX,
        };
        let durable = commits.iter().map(|(header, ..)| header.durable_sequence);
        let attested = if lane == Lane::Durable { durable.max().unwrap_or(0) } else { 0 };
        if !checkpoints.is_damaged {
            check_chain(&commits, needed, attested, files, report);
        }
        // Skip the commits that recovery does not need, because file reuse has partly overwritten them.
        commits.retain(|(header, ..)| header.id.sequence >= needed);
        for run in commits.chunk_by(|(_, one, _), (_, next, _)| one == next) {
            let path = &files[run[0].1];
            let read = Source::open(path).and_then(|mut source| {
                for (header, _, position) in run {
                    if let Ok(commit) = commit_at(&mut source, *position, header.journal)? {
                        let is_attested = header.id.sequence <= attested;
                        self.payloads(&mut source, path, &commit, Some(lane), is_attested, report)?;
                    }
                }
                Ok(())
            });
            report.read(path, read);
        }
    }

    /// Checks the header page, and looks for commits on all following pages.
    fn scan(
        &self,
        path: &Path,
        index: usize,
        lane: Lane,
        commits: &mut Vec<Found>,
        report: &mut Report<'_>,
    ) -> io::Result<()> {
        let mut source = Source::open(path)?;
        let page = source.bytes(0, PAGE_BYTES)?;
        let (own, expected) =
            (decode_header(page), self.dir.checkpoints.base.as_ref().map(|base| base.journal));
        // A crash can interrupt a file's creation, and nothing syncs the cached lane.
        if own.is_none() && lane == Lane::Durable && !is_zero(page) {
            report.damaged(path, "the header page does not match its checksum");
        }
        let is_foreign = own.zip(expected).is_some_and(|(own, expected)| own != expected);
        if is_foreign && self.dir.checkpoints.is_crash() && lane == Lane::Durable {
            report.repairable(path, format!("it belongs to another {BASE_NAME}, and a start ignores it"));
        }
        let Some(journal) = expected.or(own) else { return Ok(()) };
        let mut position = FIRST_COMMIT;
        while position < source.len {
            position += match commit_at(&mut source, position, journal)? {
                Ok(commit) => {
                    commits.push((commit.header, index, position));
                    commit.header.padded_bytes()
                }
                Err(_) => PAGE_BYTES as u64,
            };
        }
        Ok(())
    }

    /// Checks the payloads of a commit. `lane` is None in a spill file.
    fn payloads(
        &mut self,
        source: &mut Source,
        path: &Path,
        commit: &Commit,
        lane: Option<Lane>,
        is_attested: bool,
        report: &mut Report<'_>,
    ) -> io::Result<()> {
        let is_dropped = !is_attested && commit.is_broken_atomic(source)?;
        for placed @ (entry, range) in &commit.entries {
            let stored = self.stored.get(&entry.partition);
            // A truncation or removal makes a partition's earlier entries obsolete.
            let floors = [stored.map(|it| it.truncated_below), self.removed.get(&entry.partition).copied()];
            if let Some(lane) = lane
                && floors.iter().flatten().any(|below| commit.header.id.sequence < below[lane.index()])
            {
                continue;
            }
            let dropped =
                || PayloadFault { why: "its atomic commit is incomplete".to_owned(), is_bit_flip: false };
            let Some(fault) = commit.check(source, placed)?.or_else(|| is_dropped.then(dropped)) else {
                if !entry.is_amendment() {
                    report.count_batch(range.len());
                    self.journaled.entry(entry.partition).or_default().add(entry, is_attested);
                }
                continue;
            };
            let name = stored.map_or_else(|| entry.partition.to_string(), |stored| stored.name.to_string());
            if entry.is_amendment() {
                let at = commit.position + range.start as u64;
                let what =
                    format!("the truncation or deletion of {name} at byte {at} is invalid: {}", fault.why);
                match is_attested {
                    true => report.damaged(path, what),
                    false => report.repairable(
                        path,
                        format!("{what}. A crash interrupted its write, and a start skips it"),
                    ),
                }
                continue;
            }
            let what = format!(
                "the batch of {name} at byte {} is invalid: {}",
                commit.position + range.start as u64,
                fault.why
            );
            let offsets = (entry.base(), Some(entry.last().saturating_add(1)));
            if stored.is_some_and(|stored| entry.last() < stored.synced.end()) {
                report.repairable(path, format!("{what}. The segments have it already"));
            } else if is_attested || fault.is_bit_flip {
                report.records(Severity::Damaged, path, offsets, what);
                // Count the batch as present, so that it is not reported again as a gap.
                self.journaled.entry(entry.partition).or_default().add(entry, false);
            } else {
                let what = format!("{what}. A crash interrupted its write, and a start skips it");
                report.records(Severity::Repairable, path, offsets, what);
            }
        }
        Ok(())
    }

    /// Verifies the commits of a spill file or held file. `offsets` are its expected start and, if known, its end.
    fn chain(
        &mut self,
        mut chain: Chain,
        path: &Path,
        offsets: (Offset, Option<Offset>),
        report: &mut Report<'_>,
    ) -> io::Result<()> {
        let (mut end, expected_end) = offsets;
        let why = loop {
            match chain.next()? {
                Ok(Some(commit)) => {
                    self.payloads(&mut chain.source, path, &commit, None, true, report)?;
                    end = commit
                        .entries
                        .last()
                        .map_or(end, |(last, _)| Offset::new(last.last_offset().saturating_add(1)));
                }
                Ok(None) if expected_end.is_none_or(|expected| end >= expected) => return Ok(()),
                Ok(None) => break "the file ends early".to_owned(),
                Err(why) => break why,
            }
        };
        let what = format!("byte {}: {why}", chain.position);
        report.records(Severity::Damaged, path, (end, expected_end), what);
        Ok(())
    }

    /// Verifies a held file. `is_present` says whether any log directory has the partition.
    fn held_file(
        &self,
        id: HeldId,
        is_present: impl Fn(&TopicPartition) -> bool,
        report: &mut Report<'_>,
    ) -> io::Result<()> {
        let path = self.dir.path.join(id.file_name());
        let Some((head, chain)) = open_held(&path, report)? else { return Ok(()) };
        let Some(stored) = head.partitions.first() else { return Ok(()) };
        // Track its batches separately, because they do not continue the partition's current log.
        Journals::empty(self.dir).chain(chain, &path, (stored.synced.end(), None), report)?;
        let name =
            if stored.name.topic.is_empty() { id.partition.to_string() } else { stored.name.to_string() };
        if id.is_aside {
            report.repairable(&path, format!("it keeps records of {name} that are not served"));
        } else if stored.name.topic.is_empty() || is_present(&stored.name) {
            let what = format!(
                "a start applies these records of {name}, or keeps the partition offline. `thalweg recover` shows which"
            );
            report.repairable(&path, what);
        } else {
            let what = format!(
                "{name} is offline, because its directory is missing. Put it back, or run `thalweg recover`"
            );
            report.records(Severity::Damaged, &path, (stored.start(), Some(stored.synced.end())), what);
        }
        Ok(())
    }

    /// Reports missing journal files. A broker lists the files that it uses in the names of empty marker files.
    fn check_missing(&self, report: &mut Report<'_>) {
        let generation = self.dir.checkpoints.base.as_ref().map_or(0, |base| base.generation);
        let expected = self.dir.entries(Expected::parse).filter(|it| it.generation >= generation);
        for name in expected.map(|it| it.file.file_name()).filter(|name| !self.dir.names.contains(name)) {
            let what = "the journal file is missing, and may have held acknowledged records. Put it back, or run `thalweg recover`";
            report.damaged(&self.dir.path.join(name), what);
        }
    }
}

/// Checks that the commits from `needed` to `attested` all exist, each with the checksum of the previous one.
fn check_chain(commits: &[Found], needed: u64, attested: u64, files: &[PathBuf], report: &mut Report<'_>) {
    let (mut expected, mut previous_crc) = (needed, None);
    for (header, file, position) in commits.iter().filter(|(header, ..)| header.id.sequence >= needed) {
        let sequence = header.id.sequence;
        if sequence > expected && expected <= attested {
            let what = format!(
                "commits {expected} to {} before byte {position} are damaged or missing",
                sequence - 1
            );
            report.damaged(&files[*file], what);
        } else if sequence == expected
            && attested > 0
            && previous_crc.is_some_and(|crc| crc != header.previous_crc)
        {
            let what =
                format!("commit {} at byte {position} does not continue the previous commit", header.id);
            report.damaged(&files[*file], what);
        }
        (expected, previous_crc) = (sequence.saturating_add(1), Some(header.crc));
    }
}
