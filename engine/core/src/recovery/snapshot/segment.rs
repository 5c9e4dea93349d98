//! Lists and reads segment files that the writer may extend, replace or delete at any time.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::format::index::{OffsetIndexView, OffsetPosition};
use thalweg_engine_format::format::names::{FileKind, FileStage, SegmentFile, SegmentFileKind};
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, DirEntry, OpenMode};
use thalweg_engine_io::reactor::{File, Io};
use thalweg_engine_io::small_file::read_file;
use thalweg_engine_journal::bounds::BATCH_BYTES_MAX;
use thalweg_protocol::batch::{BatchView, HEADER_BYTES};

use super::{Batch, Result, SnapshotError, changed_if_missing, list};
use crate::bounds::READ_ONLY_CHUNK_BYTES;
use crate::recovery::checkpoints::Stored;
use crate::recovery::scan::corruption;

pub(super) struct Segment {
    /// From the base offset to the next segment's, or to the end of what the snapshot takes from segments.
    pub offsets: Range<Offset>,
    /// The file as it was listed, unless it could still grow.
    closed: Option<DirEntry>,
    /// The last batch that was read. The active segment may have no index file.
    last_read: Mutex<Option<OffsetPosition>>,
}

/// A segment's file, and its size when it was opened. It outlives its name.
pub(super) struct OpenSegment {
    file: File,
    path: PathBuf,
    bytes: u64,
}

impl Segment {
    pub async fn open(&self, io: &Io, directory: &Path) -> Result<OpenSegment> {
        let listed = self.closed.as_ref().map(|listed| directory.join(&listed.name));
        let path = listed.unwrap_or_else(|| FileKind::Log.path_at(directory, self.offsets.start));
        let opened = io.open(&path, OpenMode::Buffered).await.and_then(|file| Ok((file.len()?, file)));
        let (bytes, file) =
            opened.map_err(|error| changed_if_missing(IoFailure::new("open", &path, error)))?;
        Ok(OpenSegment { file, path, bytes })
    }

    pub fn new(offsets: Range<Offset>, closed: Option<DirEntry>) -> Segment {
        Segment { offsets, closed, last_read: Mutex::default() }
    }

    /// Whether the log's current files and checkpoint prove that the file has been neither compacted nor deleted.
    pub fn is_original(&self, files: &[DirEntry], stored: Option<&Stored>) -> bool {
        match &self.closed {
            Some(listed) => files.contains(listed),
            None => stored.is_none_or(|stored| stored.synced.base() <= self.offsets.start),
        }
    }
}

/// The closed segments below offset `end`, with a compacted one in place of those that it is replacing.
pub(super) async fn closed_segments(io: &Io, directory: &Path, end: Offset) -> Result<Vec<Segment>> {
    let listed = async || {
        let files = list(io, directory)
            .await?
            .into_iter()
            .filter_map(|entry| Some((SegmentFile::parse(&entry.name)?, entry)));
        let is_wanted = |file: &SegmentFile| {
            file.kind == SegmentFileKind::Log
                && matches!(file.stage, FileStage::Live | FileStage::Swap)
                && file.base() < end
        };
        Result::<Vec<_>>::Ok(files.filter(|(file, _)| is_wanted(file)).collect())
    };
    // A compacted segment is renamed twice, so two listings in a row can miss it, but not three.
    let files = listed().await?;
    if files != listed().await? || files != listed().await? {
        return Err(SnapshotError::Changed);
    }
    let (mut segments, mut replaced_end) = (Vec::<Segment>::new(), 0);
    for (SegmentFile { base_offset, stage, .. }, entry) in files {
        if base_offset < replaced_end {
            continue;
        }
        let segment = Segment::new(Offset::new(base_offset)..end, Some(entry));
        if stage == FileStage::Swap {
            segments.pop_if(|last| last.offsets.start == Offset::new(base_offset));
            let mut reader = SegmentReader::open(io, directory, &segment).await?;
            while let Some((header, _)) = reader.next().await? {
                replaced_end = header.last_offset.next().get();
            }
        }
        segments.last_mut().into_iter().for_each(|last| last.offsets.end = Offset::new(base_offset));
        segments.push(segment);
    }
    Ok(segments)
}

/// Follows the valid, consecutive batches from `at`, until they end or reach offset `end`. Returns where they end in each file.
pub(super) async fn follow(
    io: &Io,
    directory: &Path,
    mut at: LogPosition,
    end: Offset,
) -> Result<Vec<LogPosition>> {
    let mut ends = Vec::new();
    loop {
        let (segment, from) = (Segment::new(Offset::new(at.segment)..Offset::MAX, None), at);
        let walk = async {
            let mut reader = SegmentReader::open(io, directory, &segment).await?;
            reader.move_to(at.position, at.end());
            while at.end() < end && reader.next().await?.is_some() && !reader.has_gap {
                (at.position, at.offset) = (reader.position, reader.offset.get());
            }
            Ok(())
        };
        if let Err(SnapshotError::Io(failure)) = walk.await {
            return Err(failure.into());
        }
        ends.extend((at != from).then_some(at));
        if at.position == 0 {
            return Ok(ends);
        }
        at = LogPosition::start_of(Offset::new(at.offset));
    }
}

pub(super) struct SegmentReader<'a> {
    pub segment: &'a Segment,
    /// Whether any offset so far had no record.
    pub has_gap: bool,
    /// Whether the open file is known to be the one that the snapshot has seen.
    pub is_original: bool,
    /// Whether the last batch began with a record without a key. Compaction keeps none, so it cannot explain a gap after that.
    is_keyless: bool,
    file: File,
    path: PathBuf,
    /// The size of the file when it was opened.
    bytes: u64,
    /// The position of the next batch, its lowest possible offset, and the bytes from there on.
    position: u64,
    offset: Offset,
    buffered: Bytes,
}

impl<'a> SegmentReader<'a> {
    pub async fn open(io: &Io, directory: &Path, segment: &'a Segment) -> Result<SegmentReader<'a>> {
        Ok(SegmentReader::of(segment, segment.open(io, directory).await?))
    }

    pub fn of(segment: &'a Segment, OpenSegment { file, path, bytes }: OpenSegment) -> SegmentReader<'a> {
        let offset = segment.offsets.start;
        SegmentReader {
            segment,
            has_gap: false,
            is_original: false,
            is_keyless: false,
            file,
            path,
            bytes,
            position: 0,
            offset,
            buffered: Bytes::new(),
        }
    }

    /// Whether a compaction after the snapshot may explain the `outcome` of reading. It may have removed records in favour of
    /// those that the snapshot lacks.
    pub fn is_doubtful<T>(&self, outcome: &Result<T>) -> bool {
        outcome.is_err() || self.has_gap && !self.is_original
    }

    /// About `bytes_max` of batches, from the one with `offset` on, and the offset after them.
    pub async fn read(&mut self, io: &Io, offset: Offset, bytes_max: usize) -> Result<(Bytes, Offset)> {
        self.seek(io, offset).await?;
        let (mut batches, mut last_read) = (Vec::new(), None);
        while batches.len() < bytes_max.max(1) {
            let position = self.position as u32;
            match self.next().await {
                Ok(Some((header, _))) if header.last_offset < offset => (),
                Ok(Some((header, bytes))) => {
                    batches.extend_from_slice(&bytes);
                    last_read = Some(OffsetPosition { offset: header.last_offset.get(), position });
                }
                Err(error) if batches.is_empty() => return Err(error),
                Ok(None) | Err(_) => break,
            }
        }
        *self.segment.last_read.lock().unwrap_or_else(PoisonError::into_inner) = last_read;
        let next_offset = self.offset;
        if self.has_gap {
            // No checksum covers a base offset. If a damaged one has caused the gap, the next batch overlaps.
            self.next().await?;
        }
        Ok((batches.into(), next_offset))
    }

    /// Skips batches below `offset`. The index and the last read are only hints, which the batch at their position must confirm.
    async fn seek(&mut self, io: &Io, offset: Offset) -> Result<()> {
        let base_offset = self.segment.offsets.start;
        let last_read = *self.segment.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        let mut hint = last_read.filter(|last| Offset::new(last.offset) < offset);
        if offset > hint.map_or(base_offset, |last| Offset::new(last.offset + 1)) {
            let index = read_file(io, &self.path.with_extension("index")).await?.unwrap_or_default();
            let indexed = OffsetIndexView::new(base_offset.get(), &index).lookup((offset - 1).get());
            hint = hint.into_iter().chain([indexed]).max_by_key(|hint| hint.offset);
        }
        if let Some(hint) = hint.filter(|hint| hint.position > 0 && Offset::new(hint.offset) < offset) {
            self.move_to(hint.position.into(), base_offset);
            if !matches!(self.next().await, Ok(Some((header, _))) if header.last_offset == Offset::new(hint.offset))
            {
                self.move_to(0, base_offset);
            }
            self.has_gap = false;
        }
        Ok(())
    }

    fn move_to(&mut self, position: u64, offset: Offset) {
        (self.position, self.offset, self.buffered) = (position, offset, Bytes::new());
        self.is_keyless = false;
    }

    pub async fn next(&mut self) -> Result<Option<Batch>> {
        let end = self.segment.offsets.end;
        if self.offset == end
            || self.segment.closed.as_ref().is_some_and(|listed| listed.len == self.position)
        {
            if self.is_keyless && self.offset < end {
                return Err(self.corrupt(&format!("the records from here to offset {} are missing", end - 1)));
            }
            self.has_gap |= std::mem::replace(&mut self.offset, end) < end;
            return Ok(None);
        }
        self.fill(HEADER_BYTES).await?;
        let header = BatchHeader::decode(&self.buffered).map_err(|what| self.corrupt(&what))?;
        if header.base_offset < self.offset || header.last_offset >= end {
            return Err(
                self.corrupt(&format!("the batch starts at unexpected offset {}", header.base_offset))
            );
        }
        self.fill(header.total_bytes).await?;
        if !header.has_valid_crc(&self.buffered[..header.total_bytes]) {
            return Err(self.corrupt("the batch does not match its CRC"));
        }
        let bytes = self.buffered.split_to(header.total_bytes);
        let view = BatchView::parse(&bytes).ok();
        let first = view.as_ref().and_then(|view| view.records().ok()?.next()?.ok());
        self.is_keyless = first.is_some_and(|record| record.key.is_none());
        let records = view.map_or(0, |view| i64::from(view.count()));
        self.has_gap |= records <= header.last_offset - self.offset;
        (self.position, self.offset) = (self.position + bytes.len() as u64, header.last_offset + 1);
        Ok(Some((header, bytes)))
    }

    async fn fill(&mut self, wanted: usize) -> Result<()> {
        let left = usize::try_from(self.bytes.saturating_sub(self.position)).unwrap_or(usize::MAX);
        if self.buffered.len() < wanted && wanted <= left.min(2 * BATCH_BYTES_MAX) {
            let len = left.min(wanted + READ_ONLY_CHUNK_BYTES);
            let (read, buf) = self.file.read_at(AlignedBuf::zeroed(len), len, self.position).await;
            self.buffered = buf.freeze().slice(..read.context("read", &self.path)?);
        }
        if self.buffered.len() < wanted { Err(self.corrupt("the batch is incomplete")) } else { Ok(()) }
    }

    fn corrupt(&self, what: &str) -> SnapshotError {
        corruption(&self.path, self.position, self.offset, what.to_owned()).into()
    }
}
