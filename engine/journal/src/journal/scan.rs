//! Scans a directory's journals at startup: which commits exist, in which order, and where they end.
//!
//! Recycled files can hold stale commits of this or earlier generations anywhere, so every page is examined.
//! Commits are then ordered by sequence. Each records the commit up to which all were durable when it was
//! built. A damaged or missing commit up to that point is corruption; after it, it is a write that a crash
//! interrupted and that was never acknowledged.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::checkpoint::Amendment;
use thalweg_engine_format::unit::Sequence;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, OpenMode, PAGE_BYTES};
use thalweg_engine_io::reactor::sync::Semaphore;
use thalweg_engine_io::reactor::{File, Io, Task};
use uuid::Uuid;

use super::commit::{self, CommitFault, CommitHeader, CommitId, EntryHeader};
use super::file::{FIRST_COMMIT, JournalFileId, Lane};
use crate::bounds::{JOURNAL_AHEAD_BYTES, JOURNAL_PEEK_BYTES, JOURNAL_SCAN_BYTES, JOURNAL_SCANS_MAX};

/// A commit found in a file.
#[derive(Clone, Debug)]
pub struct FoundCommit {
    pub file: usize,
    pub position: u64,
    pub header: CommitHeader,
    /// Why the commit cannot be used; None if its header and table are valid.
    pub damage: Option<String>,
    /// The rebuilt header, if the one on disk is damaged.
    repaired: Option<Bytes>,
    has_amendments: bool,
}

impl FoundCommit {
    /// The commit's `bytes` from the disk, with the rebuilt header if there is one.
    fn repair(&self, bytes: Bytes) -> Bytes {
        match &self.repaired {
            Some(header) => Bytes::from([&header[..], &bytes[header.len()..]].concat()),
            None => bytes,
        }
    }
}

/// A journal file opened for reading.
#[derive(Clone)]
pub struct ScannedFile {
    pub id: JournalFileId,
    pub path: PathBuf,
    pub bytes: u64,
    file: File,
}

/// All commits of one generation in one journal (a shard's lane).
#[derive(Default)]
pub struct Scan {
    pub files: Vec<ScannedFile>,
    /// Sorted by sequence.
    pub commits: Vec<FoundCommit>,
    /// File and position of pages with the remnant of a commit, in which not even the generation can be trusted.
    remnants: Vec<(usize, u64)>,
    /// The newest generation of any commit seen.
    pub newest_generation: u64,
}

/// Receives the header and the entry table of a commit.
pub(crate) type TableObserver = Rc<dyn Fn(&CommitHeader, &[EntryHeader])>;

impl Scan {
    /// Scans the files for commits of `generation`.
    ///
    /// # Errors
    /// If a file cannot be read, because its commits are unknown then.
    pub async fn of(
        io: &Io,
        dir: &Path,
        ids: &[JournalFileId],
        journal: Uuid,
        generation: u64,
    ) -> Result<Scan, IoFailure> {
        Scan::observed(io, dir, ids, (journal, generation), Rc::new(|_, _| ()), OpenMode::Direct).await
    }

    /// Like [`of`](Self::of), but also passes each valid commit of any generation to `observer`, in no
    /// particular order. The durable lane's files are opened in `mode`.
    pub async fn observed(
        io: &Io,
        dir: &Path,
        ids: &[JournalFileId],
        (journal, generation): (Uuid, u64),
        observer: TableObserver,
        mode: OpenMode,
    ) -> Result<Scan, IoFailure> {
        let mut scan = Scan::default();
        // Each file is read sequentially, so several are scanned concurrently to keep the disk busy.
        let slots = Semaphore::new(JOURNAL_SCANS_MAX);
        let mut scans = Vec::with_capacity(ids.len());
        for (index, &id) in ids.iter().enumerate() {
            let (task_io, path, slots) = (io.clone(), dir.join(id.file_name()), slots.clone());
            let observer = Rc::clone(&observer);
            let task = async move {
                let _slot = slots.acquire(1).await;
                let file = ScannedFile::open(&task_io, path, id, mode).await?;
                let scanned = file.commits(index, journal, &observer).await?;
                Ok::<_, IoFailure>((file, scanned))
            };
            scans.push(io.spawn("journal scan", task));
        }
        for task in scans {
            let (file, (found, remnants)) = task.await?;
            scan.remnants.extend(remnants);
            let others =
                found.iter().filter(|it| it.damage.is_some() && it.header.id.generation != generation);
            scan.remnants.extend(others.map(|it| (it.file, it.position)));
            let newest = found.iter().map(|found| found.header.id.generation).max();
            scan.newest_generation = scan.newest_generation.max(newest.unwrap_or(0));
            scan.commits.extend(found.into_iter().filter(|found| found.header.id.generation == generation));
            scan.files.push(file);
        }
        scan.commits.sort_by_key(|found| found.header.id);
        scan.repair_headers(journal, &observer).await?;
        Ok(scan)
    }

    /// Rebuilds damaged headers of otherwise intact commits that lie between two valid ones.
    async fn repair_headers(&mut self, journal: Uuid, observer: &TableObserver) -> Result<(), IoFailure> {
        let sound: Vec<&FoundCommit> = self.commits.iter().filter(|found| found.damage.is_none()).collect();
        let mut repaired = Vec::new();
        for pair in sound.windows(2) {
            if let [before, after] = pair
                && after.header.id.sequence == before.header.id.sequence + 2
            {
                repaired.extend(self.repair_between(before, after, journal, observer).await?);
            }
        }
        for found in repaired {
            tracing::warn!(
                "Journal file {}: the header of commit {} at byte {} is damaged. Reconstructed it from the \
                 surrounding data",
                self.path_of(&found).display(),
                found.header.id,
                found.position
            );
            let place = (found.file, found.position);
            self.remnants.retain(|remnant| *remnant != place);
            self.commits.retain(|other| (other.file, other.position) != place);
            let at = self.commits.partition_point(|other| other.header.id < found.header.id);
            self.commits.insert(at, found);
        }
        Ok(())
    }

    async fn repair_between(
        &self,
        before: &FoundCommit,
        after: &FoundCommit,
        journal: Uuid,
        observer: &TableObserver,
    ) -> Result<Option<FoundCommit>, IoFailure> {
        let id = CommitId { sequence: before.header.id.sequence + 1, ..before.header.id };
        let mut places = vec![(before.file, before.position + before.header.padded_bytes())];
        if after.file != before.file {
            places.push((after.file, FIRST_COMMIT));
        }
        for (file, position) in places {
            let end = if file == after.file { after.position } else { self.files[file].bytes };
            let len = usize::try_from(end.saturating_sub(position)).unwrap_or(0);
            if len < PAGE_BYTES {
                continue;
            }
            let bytes = self.files[file].read(position, len).await?;
            let (previous_crc, crc) = (before.header.crc, after.header.previous_crc);
            let Some(rebuilt) = commit::rebuild_header(&bytes, journal, id, previous_crc, crc) else {
                continue;
            };
            if let Ok(header) = commit::decode_header(&rebuilt, journal, len as u64) {
                let whole = [&rebuilt[..], &bytes[rebuilt.len()..header.table_end()]].concat();
                let entries = commit::decode_table(&header, &whole).unwrap_or_default();
                observer(&header, &entries);
                let has_amendments = entries.iter().any(EntryHeader::is_amendment);
                let repaired = Some(Bytes::copy_from_slice(&rebuilt));
                return Ok(Some(FoundCommit {
                    file,
                    position,
                    header,
                    damage: None,
                    repaired,
                    has_amendments,
                }));
            }
        }
        Ok(None)
    }

    /// A commit's bytes: header, table and payload.
    ///
    /// # Errors
    /// If the read fails.
    pub async fn bytes_of(&self, found: &FoundCommit) -> Result<Bytes, IoFailure> {
        self.files[found.file].read(found.position, padded_len(found)).await
    }

    /// The valid commits from sequence `needed` on, in order, with their bytes.
    pub fn valid_from<'s>(&'s self, io: &'s Io, needed: u64) -> ValidCommits<'s> {
        let from = self.commits.partition_point(|found| found.header.id.sequence < needed);
        ValidCommits { scan: self, io, next: from, prefetched: VecDeque::new(), prefetched_bytes: 0 }
    }

    /// The amendments from commit `needed` on, in order. It leaves out those that are damaged, or whose commit may be torn.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn amendments(&self, needed: Sequence) -> Result<Vec<(Sequence, Amendment)>, IoFailure> {
        let mut amendments = Vec::new();
        for found in self.commits.iter().filter(|found| found.has_amendments) {
            let sequence = Sequence::new(found.header.id.sequence);
            if sequence < needed {
                continue;
            }
            let bytes = found.repair(self.bytes_of(found).await?);
            let opened = OpenedCommit::decode(&found.header, &bytes).ok();
            let Some(opened) = opened.filter(|_| self.atomic_fault(found, &bytes).is_none()) else {
                continue;
            };
            for (entry, range) in opened.entries.into_iter().filter(|(entry, _)| entry.is_amendment()) {
                amendments.extend(commit::decode_amendment(&entry, &bytes[range]).map(|it| (sequence, it)));
            }
        }
        Ok(amendments)
    }

    /// The highest sequence up to which a valid commit records all commits as durable.
    pub fn durable_sequence(&self) -> u64 {
        let sound = self.commits.iter().filter(|found| found.damage.is_none());
        sound.map(|found| found.header.durable_sequence).max().unwrap_or(0)
    }

    /// The first fault in the payloads of an atomic commit that a crash may have torn. None of its entries counts then.
    pub fn atomic_fault(&self, found: &FoundCommit, bytes: &[u8]) -> Option<String> {
        if !commit::is_atomic(bytes) {
            return None;
        }
        let mut entries = OpenedCommit::decode(&found.header, bytes).ok()?.entries.into_iter();
        let fault = entries.find_map(|(entry, range)| commit::check_payload(&entry, &bytes[range]).err())?;
        (found.header.id.sequence > self.durable_sequence()).then_some(fault)
    }

    /// Syncs the files with a commit from `sequence` on, whose writer may have been killed before it was durable.
    ///
    /// A power loss during the replay could otherwise take a commit whose records have reached segments. Those would look
    /// like another log, and an atomic commit would remain in only some of its logs.
    pub async fn sync_from(&self, sequence: u64) -> Result<(), IoFailure> {
        let commits = self.commits.iter().filter(|found| found.header.id.sequence >= sequence);
        for index in BTreeSet::from_iter(commits.map(|found| found.file)) {
            let ScannedFile { file, path, .. } = &self.files[index];
            file.sync().await.context("sync", path)?;
        }
        Ok(())
    }

    /// The damaged commits that may have been acknowledged: their sequence is at least `expected`, or they
    /// lie where the commit after `last` would be, whatever their damaged header says.
    pub fn damaged_after<'s>(
        &'s self,
        expected: u64,
        last: Option<&'s FoundCommit>,
    ) -> impl Iterator<Item = (&'s FoundCommit, &'s str)> {
        self.commits.iter().filter_map(move |found| {
            let behind = found.header.id.sequence >= expected || follows(last, found.file, found.position);
            found.damage.as_deref().filter(|_| behind).map(|damage| (found, damage))
        })
    }

    /// The remnant of a commit where the one after `last` would be. In a durable journal it may have been
    /// acknowledged. A remnant elsewhere is from an earlier use of its file.
    pub fn remnant_after(&self, last: Option<&FoundCommit>) -> Option<(&Path, u64)> {
        let (file, position) =
            self.remnants.iter().find(|(file, position)| follows(last, *file, *position))?;
        Some((self.files[*file].path.as_path(), *position))
    }

    /// Whether a damaged commit, or the remnant of one, directly follows `last`.
    pub fn is_damaged_after(&self, last: Option<&FoundCommit>) -> bool {
        let Some(last) = last else { return false };
        let after = (last.file, last.position + last.header.padded_bytes());
        let is_damaged =
            |found: &FoundCommit| found.damage.is_some() && (found.file, found.position) == after;
        self.remnants.contains(&after) || self.commits.iter().any(is_damaged)
    }

    /// The bytes that may belong to the remnant of a commit, limited to the size of one read.
    ///
    /// # Errors
    /// If the read fails.
    pub async fn bytes_of_remnant(&self, path: &Path, position: u64) -> Result<Bytes, IoFailure> {
        let Some(file) = self.files.iter().find(|file| file.path == path) else {
            return Ok(Bytes::new());
        };
        let left = usize::try_from(file.bytes - position).unwrap_or(usize::MAX);
        file.read(position, left.min(JOURNAL_SCAN_BYTES)).await
    }

    /// The file that a commit is in.
    pub fn path_of(&self, found: &FoundCommit) -> &Path {
        &self.files[found.file].path
    }
}

/// Whether the commit after `last` may begin at `position` of `file`.
fn follows(last: Option<&FoundCommit>, file: usize, position: u64) -> bool {
    let behind =
        last.is_some_and(|last| last.file == file && last.position + last.header.padded_bytes() == position);
    let opens_another = position == FIRST_COMMIT && last.is_none_or(|last| last.file != file);
    behind || opens_another
}

/// A commit's verified table entries, each with the byte range of its payload.
pub struct OpenedCommit {
    pub entries: Vec<(EntryHeader, std::ops::Range<usize>)>,
}

impl OpenedCommit {
    /// # Errors
    /// If the header or the table is damaged. The caller verifies each payload, so that it can reject a single one.
    pub fn decode(header: &CommitHeader, bytes: &[u8]) -> Result<OpenedCommit, CommitFault> {
        let table = commit::decode_table(header, bytes)?;
        let mut at = header.table_end();
        let entries = table.into_iter().map(|entry| {
            let start = at;
            at += entry.payload_bytes as usize;
            (entry, start..at)
        });
        Ok(OpenedCommit { entries: entries.collect() })
    }
}

/// Iterates over valid commits and their bytes, and reads ahead while the caller processes one.
pub struct ValidCommits<'s> {
    scan: &'s Scan,
    io: &'s Io,
    /// Index of the first commit that is not being read yet.
    next: usize,
    prefetched: VecDeque<(&'s FoundCommit, Task<Result<Bytes, IoFailure>>)>,
    prefetched_bytes: usize,
}

impl<'s> ValidCommits<'s> {
    /// # Errors
    /// When the next commit cannot be read.
    pub async fn next(&mut self) -> Result<Option<(&'s FoundCommit, Bytes)>, IoFailure> {
        self.read_ahead();
        let Some((found, reading)) = self.prefetched.pop_front() else { return Ok(None) };
        let bytes = reading.await?;
        self.prefetched_bytes -= padded_len(found);
        Ok(Some((found, found.repair(bytes))))
    }

    fn read_ahead(&mut self) {
        while self.prefetched.is_empty() || self.prefetched_bytes < JOURNAL_AHEAD_BYTES {
            let Some(found) = self.scan.commits.get(self.next) else { return };
            self.next += 1;
            if found.damage.is_some() {
                continue;
            }
            let (file, position, len) =
                (self.scan.files[found.file].clone(), found.position, padded_len(found));
            let reading = async move { file.read(position, len).await };
            self.prefetched.push_back((found, self.io.spawn("journal read", reading)));
            self.prefetched_bytes += len;
        }
    }
}

fn padded_len(found: &FoundCommit) -> usize {
    usize::try_from(found.header.padded_bytes()).unwrap_or(0)
}

/// Reads `len` bytes, padded with zeros after the end of the file.
pub(super) async fn read_padded(
    file: &File,
    path: &Path,
    position: u64,
    len: usize,
) -> Result<Bytes, IoFailure> {
    let (read, mut buf) = file.read_at(AlignedBuf::recycled(len), len, position).await;
    let read = read.context("read", path)?;
    buf[read..len].fill(0);
    Ok(buf.freeze().slice(..len))
}

/// The result of scanning one file: its commits, and the positions of remnants.
type FileScan = (Vec<FoundCommit>, Vec<(usize, u64)>);

impl ScannedFile {
    async fn open(
        io: &Io,
        path: PathBuf,
        id: JournalFileId,
        mode: OpenMode,
    ) -> Result<ScannedFile, IoFailure> {
        // A cached journal may have many dirty pages, and a direct read would wait for their writeback.
        let mode = if id.lane == Lane::Cached { OpenMode::Buffered } else { mode };
        let file = io.open(&path, mode).await.context("open", &path)?;
        let bytes = file.len().context("stat", &path)?;
        Ok(ScannedFile { id, path, bytes, file })
    }

    /// Reads `len` bytes, padded with zeros after the end of the file.
    async fn read(&self, position: u64, len: usize) -> Result<Bytes, IoFailure> {
        read_padded(&self.file, &self.path, position, len).await
    }

    async fn commits(
        &self,
        index: usize,
        journal: Uuid,
        observer: &TableObserver,
    ) -> Result<FileScan, IoFailure> {
        let (mut found, mut remnants) = (Vec::new(), Vec::new());
        let mut position = FIRST_COMMIT;
        let mut window = Window { start: 0, bytes: Bytes::new() };
        while position + PAGE_BYTES as u64 <= self.bytes {
            let page = window.bytes(self, position, PAGE_BYTES).await?;
            let available = self.bytes - position;
            let Ok(header) = commit::decode_header(page, journal, available) else {
                if commit::is_remnant(page, journal) {
                    remnants.push((index, position));
                }
                position += PAGE_BYTES as u64;
                continue;
            };
            let table = window.bytes(self, position, header.table_end()).await?;
            let table = commit::decode_table(&header, table);
            let has_amendments = table.iter().flatten().any(EntryHeader::is_amendment);
            let damage = table.map(|entries| observer(&header, &entries)).err().map(describe_fault);
            let sound = damage.is_none();
            found.push(FoundCommit { file: index, position, header, damage, repaired: None, has_amendments });
            // The length in a damaged header is not trusted.
            position += if sound { header.padded_bytes() } else { PAGE_BYTES as u64 };
        }
        Ok((found, remnants))
    }
}

pub fn describe_fault(fault: CommitFault) -> String {
    match fault {
        CommitFault::Absent => "a commit is missing".to_owned(),
        CommitFault::Damaged(what) => what,
    }
}

/// A read buffer that moves forward through a file. Reads grow while the scan examines consecutive pages, and
/// are small again after it skips a payload.
struct Window {
    start: u64,
    bytes: Bytes,
}

impl Window {
    /// Returns `len` bytes from a page-aligned position. The range must lie within the file.
    async fn bytes(&mut self, file: &ScannedFile, position: u64, len: usize) -> Result<&[u8], IoFailure> {
        let end = position + len as u64;
        let held_to = self.start + self.bytes.len() as u64;
        if position < self.start || end > held_to {
            let left = usize::try_from(file.bytes - position).unwrap_or(usize::MAX);
            let jumped = position > held_to;
            let more = if jumped { JOURNAL_PEEK_BYTES } else { 2 * self.bytes.len() };
            let wanted =
                len.next_multiple_of(PAGE_BYTES).max(more.clamp(JOURNAL_PEEK_BYTES, JOURNAL_SCAN_BYTES));
            self.bytes = Bytes::new();
            self.bytes = file.read(position, left.min(wanted)).await?;
            self.start = position;
        }
        let at = usize::try_from(position - self.start).unwrap_or(0);
        Ok(&self.bytes[at..at + len])
    }
}
