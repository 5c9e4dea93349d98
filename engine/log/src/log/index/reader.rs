//! Binary search in index files, a block at a time. No file is ever read whole.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_format::bounds::INDEX_BLOCK_BYTES;
use thalweg_engine_format::format::index::{OffsetIndexView, OffsetPosition};
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::time_index::{TimeIndexView, TimestampOffset};
use thalweg_engine_format::format::{index, time_index};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::{AlignedBuf, OpenMode};
use thalweg_engine_io::reactor::File;
use thalweg_engine_io::reactor::sync::OwnedPermit;

use super::search::{SegmentIndex, distrust};
use crate::bounds::UNINDEXED_BYTES_MAX;
use crate::log::Log;
use crate::log::cold::ColdSegment;

/// One index file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IndexFile {
    /// The cache key of the file's blocks. It changes with every write.
    pub version: u64,
    pub bytes: usize,
}

/// The two index files of a closed segment, or of the prefix of an open segment whose entries are not in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredIndex {
    pub offsets: IndexFile,
    pub times: IndexFile,
    /// The last time entry, which is the greatest timestamp that the files cover.
    pub max_timestamp: Option<TimestampOffset>,
    /// Whether this process has computed `max_timestamp` or verified it against the batches.
    pub is_verified: bool,
}

/// Reads the entries of one file. It opens the file only for blocks that are not cached.
struct Reader<'a> {
    log: &'a Log,
    base_offset: Offset,
    kind: FileKind,
    index: IndexFile,
    /// The open file and a read permit. Without the permit, a timestamp lookup over all partitions would open
    /// all their indexes at once.
    opened: Option<(File, OwnedPermit)>,
    /// The last block read, with its number. Most steps of a binary search stay within one block.
    current: Option<(usize, Rc<[u8]>)>,
}

impl SegmentIndex<'_> {
    /// Opens the index files, if they exist and their last entries are plausible for the first `covered`
    /// bytes. It reads no segment data.
    pub(super) async fn open(&self, covered: u64) -> Result<Option<StoredIndex>, IoFailure> {
        let Self { log, segment } = *self;
        let mut reader = Reader::unsized_of(log, segment, FileKind::Index);
        if !reader.measure().await? {
            return Ok(None);
        }
        let (offsets, last) = (reader.index, reader.offset_entry(reader.len().wrapping_sub(1)).await?);
        reader = Reader::unsized_of(log, segment, FileKind::TimeIndex);
        if !reader.measure().await? {
            return Ok(None);
        }
        let (times, max_timestamp) = (reader.index, reader.time_entry(reader.len().wrapping_sub(1)).await?);
        let expected = segment.base_offset..log.state().cold_end(segment.base_offset);
        let unindexed = covered.saturating_sub(last.map_or(0, |last| u64::from(last.position)));
        let is_possible = last.is_some() == (offsets.bytes > 0)
            && last.is_none_or(|last| {
                u64::from(last.position) < covered && expected.contains(&Offset::new(last.offset))
            })
            && unindexed <= UNINDEXED_BYTES_MAX + u64::from(log.options().index_interval_bytes)
            && max_timestamp
                .is_none_or(|max| max.timestamp >= 0 && expected.contains(&Offset::new(max.offset)));
        Ok(is_possible.then_some(StoredIndex { offsets, times, max_timestamp, is_verified: false }))
    }

    /// The position of the last entry at or below `offset`; 0 if there is none.
    pub(super) async fn stored_position(
        &self,
        stored: &StoredIndex,
        offset: Offset,
    ) -> Result<u64, IoFailure> {
        let Self { log, segment } = *self;
        let mut reader = Reader::of(log, segment, FileKind::Index, stored.offsets);
        let (mut low, mut high, mut position) = (0, reader.len(), 0);
        while low < high {
            let middle = low + (high - low) / 2;
            match reader.offset_entry(middle).await?.filter(|entry| Offset::new(entry.offset) <= offset) {
                Some(entry) => (low, position) = (middle + 1, entry.position),
                None => high = middle,
            }
        }
        Ok(u64::from(position))
    }

    /// The offsets of the last two entries below `timestamp_ms`, with the base offset for any that is
    /// missing. None if the entries are out of order.
    pub(super) async fn stored_offsets_before(
        &self,
        stored: &StoredIndex,
        timestamp_ms: i64,
    ) -> Result<Option<[Offset; 2]>, IoFailure> {
        let Self { log, segment } = *self;
        let mut reader = Reader::of(log, segment, FileKind::TimeIndex, stored.times);
        let (mut low, mut high) = (0, reader.len());
        while low < high {
            let middle = low + (high - low) / 2;
            match reader.time_entry(middle).await?.filter(|entry| entry.timestamp < timestamp_ms) {
                Some(_) => low = middle + 1,
                None => high = middle,
            }
        }
        let start = TimestampOffset { timestamp: i64::MIN, offset: segment.base_offset.get() };
        let one = reader.time_entry(low.wrapping_sub(2)).await?.unwrap_or(start);
        let next = reader.time_entry(low.wrapping_sub(1)).await?.unwrap_or(start);
        let is_ascending = (low == 0 || one.timestamp < next.timestamp)
            && (start.offset..=next.offset).contains(&one.offset);
        Ok(is_ascending.then_some([Offset::new(one.offset), Offset::new(next.offset)]))
    }
}

impl<'a> Reader<'a> {
    fn of(log: &'a Log, segment: &ColdSegment, kind: FileKind, index: IndexFile) -> Reader<'a> {
        Reader { log, base_offset: segment.base_offset, kind, index, opened: None, current: None }
    }

    fn unsized_of(log: &'a Log, segment: &ColdSegment, kind: FileKind) -> Reader<'a> {
        Reader::of(log, segment, kind, IndexFile { version: log.cold.new_key(), bytes: 0 })
    }

    fn entry_bytes(&self) -> usize {
        if self.kind == FileKind::Index { index::ENTRY_BYTES } else { time_index::ENTRY_BYTES }
    }

    fn len(&self) -> usize {
        self.index.bytes / self.entry_bytes()
    }

    fn path(&self) -> PathBuf {
        self.log.files.path_of(self.kind, self.base_offset)
    }

    /// Reads the file's size. Returns false if the file is missing or ends with a partial entry.
    async fn measure(&mut self) -> Result<bool, IoFailure> {
        let Some(file) = self.file().await? else { return Ok(false) };
        let bytes = file.len().map_err(|error| IoFailure::new("stat", self.path(), error))?;
        self.index.bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        Ok(self.index.bytes.is_multiple_of(self.entry_bytes()))
    }

    async fn offset_entry(&mut self, number: usize) -> Result<Option<OffsetPosition>, IoFailure> {
        self.entry(number, |base_offset, bytes| OffsetIndexView::new(base_offset.get(), bytes).last()).await
    }

    async fn time_entry(&mut self, number: usize) -> Result<Option<TimestampOffset>, IoFailure> {
        self.entry(number, |base_offset, bytes| TimeIndexView::new(base_offset.get(), bytes).last()).await
    }

    /// Reads one entry. None if the file has no such entry, or has shrunk since its size was read.
    async fn entry<T>(
        &mut self,
        number: usize,
        decode: impl Fn(Offset, &[u8]) -> Option<T>,
    ) -> Result<Option<T>, IoFailure> {
        if number >= self.len() {
            return Ok(None);
        }
        let at = number * self.entry_bytes();
        let (wanted, within) = (at / INDEX_BLOCK_BYTES, at % INDEX_BLOCK_BYTES);
        let block = match self.current.take() {
            Some((current, block)) if current == wanted => block,
            _ => self.block(wanted).await?,
        };
        let entry = block.get(within..within + self.entry_bytes());
        let entry = entry.and_then(|bytes| decode(self.base_offset, bytes));
        self.current = Some((wanted, block));
        Ok(entry)
    }

    async fn block(&mut self, number: usize) -> Result<Rc<[u8]>, IoFailure> {
        let key = (self.index.version, number);
        if let Some(block) = self.log.cold.indexes.block(key) {
            return Ok(block);
        }
        let (buf, at) = (AlignedBuf::zeroed(INDEX_BLOCK_BYTES), number * INDEX_BLOCK_BYTES);
        let wanted = INDEX_BLOCK_BYTES.min(self.index.bytes - at);
        let mut block: Rc<[u8]> = Rc::default();
        if let Some(file) = self.file().await? {
            let (read, buf) = file.read_at(buf, wanted, at as u64).await;
            block = buf[..read.map_err(|error| IoFailure::new("read", self.path(), error))?].into();
        }
        if block.len() == wanted {
            self.log.cold.indexes.keep(key, Rc::clone(&block));
        } else {
            // The file was deleted or truncated while the broker runs.
            distrust(self.log, self.base_offset, self.index);
        }
        Ok(block)
    }

    async fn file(&mut self) -> Result<Option<File>, IoFailure> {
        if self.opened.is_none() {
            let permit = self.log.cold.read_permit(&self.log.volume()).await;
            match self.log.io.open(self.path(), OpenMode::Buffered).await {
                Ok(file) => self.opened = Some((file, permit)),
                Err(error) if error.kind() == ErrorKind::NotFound => (),
                Err(error) => return Err(IoFailure::new("open", self.path(), error)),
            }
        }
        Ok(self.opened.as_ref().map(|(file, _)| file.clone()))
    }
}
