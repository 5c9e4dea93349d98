//! Scans a segment file without any other state: finds its complete batches and classifies the bytes after
//! them.

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::state::{Anchor, note_stored};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, OpenMode, PAGE_BYTES};
use thalweg_engine_io::reactor::{File, Io};
use thalweg_engine_io::small_file::sync;
use thalweg_engine_io::torn;
use thalweg_protocol::batch::{BatchView, HEADER_BYTES, MAGIC, MAGIC_AT, PEEK_BYTES};

use crate::bounds::JOURNAL_SCAN_BYTES;
use crate::canary::Canary;
use crate::disk::forbids_writing;

/// Iterates over one segment's batches and checks their CRCs.
pub struct SegmentScan {
    file: File,
    path: PathBuf,
    bytes: u64,
    /// The position after the last valid batch.
    pub position: u64,
    /// Whether an offset gap ends the scan. Set it only for data that cannot have been compacted.
    pub is_gapless: bool,
    /// The last batch that [`run`](Self::run) has accepted.
    pub last: Option<Anchor>,
    window: Vec<u8>,
    window_start: u64,
}

impl SegmentScan {
    pub async fn open(io: &Io, directory: &Path, segment: &SegmentSeed) -> Result<SegmentScan, IoFailure> {
        SegmentScan::open_at(io, &FileKind::Log.path(directory, segment.base_offset), segment.bytes).await
    }

    pub async fn open_at(io: &Io, path: &Path, bytes: u64) -> Result<SegmentScan, IoFailure> {
        let opened = match io.open(path, OpenMode::Direct).await {
            Err(error) if forbids_writing(&error) => io.open(path, OpenMode::Buffered).await,
            opened => opened,
        };
        let file = opened.context("open", path)?;
        let path = path.to_path_buf();
        Ok(SegmentScan {
            file,
            path,
            bytes,
            position: 0,
            is_gapless: false,
            last: None,
            window: Vec::new(),
            window_start: 0,
        })
    }

    pub async fn run(&mut self, seed: &mut LogSeed) -> Result<(), IoFailure> {
        while let Some(header) = self.next_batch(seed.end()).await? {
            seed.end_offset = header.last_offset.next().get();
            seed.epochs.note_batch(header.format, header.leader_epoch, header.base_offset);
            // Formats 0 and 1 have no producer ids.
            if let Ok(batch) = BatchView::parse(self.at_position(header.total_bytes).await?) {
                note_stored(&batch, &mut seed.producers, &mut seed.transactions, batch.max_timestamp());
            }
            self.last = Some(Anchor::of(&header, self.position));
            self.position += header.total_bytes as u64;
        }
        Ok(())
    }

    /// The batch at `position`, if it is complete, passes its CRC check and starts at or above `end_offset`.
    /// Compaction leaves gaps.
    pub async fn next_batch(&mut self, end_offset: Offset) -> Result<Option<BatchHeader>, IoFailure> {
        let Some(header) = self.next_header(end_offset).await? else { return Ok(None) };
        let bytes = self.at_position(header.total_bytes).await?;
        Ok(Some(header).filter(|header| header.has_valid_crc(bytes)))
    }

    /// As [`next_batch`](Self::next_batch), without the CRC check.
    pub async fn next_header(&mut self, end_offset: Offset) -> Result<Option<BatchHeader>, IoFailure> {
        let left = self.bytes - self.position;
        let header_bytes = usize::try_from(left).unwrap_or(usize::MAX).min(HEADER_BYTES);
        let Ok(header) = BatchHeader::decode(self.at_position(header_bytes).await?) else { return Ok(None) };
        let has_gap = self.is_gapless && header.base_offset > end_offset;
        if header.total_bytes as u64 > left || header.base_offset < end_offset || has_gap {
            return Ok(None);
        }
        Ok(Some(header))
    }

    /// Skips one corrupt batch if a valid one follows. If the segment `is_whole`, it also skips a corrupt
    /// last batch, and any corrupt bytes before a valid batch. Reads of the skipped offsets fail. Returns
    /// whether it skipped anything.
    pub async fn skip_damaged(&mut self, seed: &mut LogSeed, is_whole: bool) -> Result<bool, IoFailure> {
        Ok(self.skip_damaged_batch(seed, is_whole).await?
            || is_whole && self.skip_damaged_range(seed).await?)
    }

    /// Skips to the next valid batch. No crash has left a hole in this segment, so the batches after the
    /// corruption belong to the log.
    async fn skip_damaged_range(&mut self, seed: &mut LogSeed) -> Result<bool, IoFailure> {
        if Canary::ZeroedBlockEndsSegment.is_active() || self.rest_is_zero().await? {
            return Ok(false);
        }
        let resume = self.position;
        let offsets = seed.end()..seed.end().saturating_add(i32::MAX.into());
        let Some(next) = self.resynchronize(offsets).await? else {
            self.position = resume;
            return Ok(false);
        };
        tracing::error!(
            event = "segment_corrupt",
            "Segment {}: bytes {resume} to {} (offsets {} to {}) are damaged. The other batches remain readable",
            self.path.display(),
            self.position - 1,
            seed.end(),
            next.base_offset - 1
        );
        seed.end_offset = next.base_offset.get();
        Ok(true)
    }

    async fn skip_damaged_batch(&mut self, seed: &mut LogSeed, is_whole: bool) -> Result<bool, IoFailure> {
        let Some(header) = self.next_header(seed.end()).await? else { return Ok(false) };
        let resume = self.position;
        self.position += header.total_bytes as u64;
        let end_offset = header.last_offset + 1;
        let is_followed = match self.position == self.bytes {
            true => is_whole,
            false => self.next_batch(end_offset).await?.is_some() || is_whole && self.rest_is_zero().await?,
        };
        if is_followed {
            tracing::error!(
                event = "segment_batch_damaged",
                "Segment {}: the batch at byte {resume} (offsets {} to {}) is damaged. The other batches \
                 remain readable",
                self.path.display(),
                header.base_offset,
                header.last_offset
            );
            seed.end_offset = end_offset.get();
        } else {
            self.position = resume;
        }
        Ok(is_followed)
    }

    /// Moves from corrupt data at `position` to the next valid batch with offsets in `offsets`, or to the end
    /// if there is none.
    pub async fn resynchronize(&mut self, offsets: Range<Offset>) -> Result<Option<BatchHeader>, IoFailure> {
        let is_candidate = |peek: &[u8]| {
            let base_offset = Offset::new(peek.first_chunk().map_or(-1, |field| i64::from_be_bytes(*field)));
            offsets.contains(&base_offset) && peek[MAGIC_AT] <= MAGIC as u8 && peek[8..12] != [0; 4]
        };
        self.position += 1;
        loop {
            let left = usize::try_from(self.bytes.saturating_sub(self.position)).unwrap_or(usize::MAX);
            let window = self.at_position(left.min(16 * PAGE_BYTES)).await?;
            if window.len() < PEEK_BYTES {
                self.position = self.bytes;
                return Ok(None);
            }
            let (candidate, searched) = (window.windows(PEEK_BYTES).position(is_candidate), window.len());
            self.position += candidate.unwrap_or(searched - PEEK_BYTES + 1) as u64;
            if candidate.is_some() {
                if let Some(header) = self.confirmed_batch(&offsets).await? {
                    return Ok(Some(header));
                }
                self.position += 1;
            }
        }
    }

    /// The valid batch at `position`, if another batch, zeros or the end of the file follow it. That rules
    /// out a batch inside a record's value.
    async fn confirmed_batch(&mut self, offsets: &Range<Offset>) -> Result<Option<BatchHeader>, IoFailure> {
        let header = self.next_header(offsets.start).await?;
        let Some(header) = header.filter(|header| header.last_offset < offsets.end) else { return Ok(None) };
        let start = self.position;
        self.position += header.total_bytes as u64;
        let left = usize::try_from(self.bytes - self.position).unwrap_or(usize::MAX);
        let is_followed = self.at_position(left.min(HEADER_BYTES)).await?.iter().all(|byte| *byte == 0)
            || self.next_header(header.last_offset + 1).await?.is_some();
        self.position = start;
        if is_followed { self.next_batch(offsets.start).await } else { Ok(None) }
    }

    /// Whether a complete batch with an unknown, newer magic value starts at `position`.
    pub async fn is_of_later_format(&mut self) -> Result<bool, IoFailure> {
        let left = self.bytes - self.position;
        let peek_bytes = usize::try_from(left).unwrap_or(usize::MAX).min(PEEK_BYTES);
        let Some(peek) = self.at_position(peek_bytes).await?.first_chunk::<PEEK_BYTES>() else {
            return Ok(false);
        };
        let length = i32::from_be_bytes([peek[8], peek[9], peek[10], peek[11]]);
        let total = u64::try_from(length).map_or(u64::MAX, |length| length + 12);
        Ok(peek[MAGIC_AT] as i8 > MAGIC && total <= left)
    }

    /// `len` bytes from `position` on.
    pub async fn at_position(&mut self, len: usize) -> Result<&[u8], IoFailure> {
        let start = self.position.saturating_sub(self.window_start);
        let held = self.position >= self.window_start && start + len as u64 <= self.window.len() as u64;
        if !held {
            self.window_start = self.position / PAGE_BYTES as u64 * PAGE_BYTES as u64;
            // Grow the readahead gradually, because most scans at startup end after one header.
            let ahead = (4 * self.window.len()).min(JOURNAL_SCAN_BYTES);
            let wanted = (len + PAGE_BYTES).max(ahead).next_multiple_of(PAGE_BYTES);
            let (read, buf) = self.file.read_at(AlignedBuf::zeroed(wanted), wanted, self.window_start).await;
            let read = read.context("read", &self.path)?;
            self.window = buf[..read].to_vec();
        }
        let start = usize::try_from(self.position - self.window_start).unwrap_or(usize::MAX);
        Ok(self.window.get(start..start + len).unwrap_or(&[]))
    }

    /// Whether only zeros follow.
    pub async fn rest_is_zero(&mut self) -> Result<bool, IoFailure> {
        let resume = self.position;
        let mut blank = true;
        while blank && self.position < self.bytes {
            let len =
                usize::try_from(self.bytes - self.position).unwrap_or(usize::MAX).min(JOURNAL_SCAN_BYTES / 2);
            blank = self.at_position(len).await?.iter().all(|byte| *byte == 0);
            self.position += len as u64;
        }
        self.position = resume;
        Ok(blank)
    }

    /// Durably saves the bytes after `position` to a `.torn` file next to the segment, before they are truncated.
    pub async fn save_torn(&mut self, io: &Io) -> Result<(), IoFailure> {
        let resume = self.position;
        let beside = &self.torn_name(io).await?;
        tracing::warn!(
            event = "segment_torn",
            "Truncating {} at byte {resume}: the rest is not a complete batch. The removed bytes are saved in {}",
            self.path.display(),
            beside.display()
        );
        let torn = io.open(beside, OpenMode::BufferedCreate).await.context("create", beside)?;
        while self.position < self.bytes {
            let left = usize::try_from(self.bytes - self.position).unwrap_or(usize::MAX);
            let piece = Bytes::copy_from_slice(self.at_position(left.min(JOURNAL_SCAN_BYTES / 2)).await?);
            if piece.is_empty() {
                break;
            }
            let (at, len) = (self.position - resume, piece.len());
            // Skip zeros, so that preallocated space stays sparse in the copy.
            if piece.iter().any(|byte| *byte != 0) {
                torn.write_at(piece, at, false).await.context("write", beside)?;
            }
            self.position += len as u64;
        }
        torn.truncate(self.position - resume).await.context("truncate", beside)?;
        self.position = resume;
        torn.sync().await.context("sync", beside)?;
        sync(io, self.path.parent().unwrap_or(Path::new("."))).await
    }

    /// The first name for the bytes after `position` that no other bytes have. A start that is repeated thus
    /// reuses the file that it has begun.
    async fn torn_name(&mut self, io: &Io) -> Result<PathBuf, IoFailure> {
        let mut stem = self.path.clone().into_os_string();
        stem.push(format!(".{}", self.position));
        let mut number = 1;
        loop {
            let name = torn::name(Path::new(&stem), number);
            let Some(bytes) = torn::size(io, &name).await? else { return Ok(name) };
            if self.rest_starts_with(SegmentScan::open_at(io, &name, bytes).await?).await? {
                return Ok(name);
            }
            number += 1;
        }
    }

    /// Whether the bytes after `position` start with all of `other`.
    async fn rest_starts_with(&mut self, mut other: SegmentScan) -> Result<bool, IoFailure> {
        let resume = self.position;
        let mut is_same = other.bytes <= self.bytes - resume;
        while is_same && other.position < other.bytes {
            let left = usize::try_from(other.bytes - other.position).unwrap_or(usize::MAX);
            let len = left.min(JOURNAL_SCAN_BYTES / 2);
            self.position = resume + other.position;
            is_same = self.at_position(len).await? == other.at_position(len).await?;
            other.position += len as u64;
        }
        self.position = resume;
        Ok(is_same)
    }
}
