//! The cleaner's segment reader and writer. They work batch by batch, and bypass the caches that consumers share.

use std::borrow::Cow;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::segment_index::{BatchSpan, IndexBytes, SegmentIndexer};
use thalweg_engine_format::record::{decompress, first_batch};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, PAGE_BYTES};
use thalweg_engine_io::reactor::File;
use thalweg_engine_journal::disk::DiskSpace;
use thalweg_engine_log::bounds::LARGE_BATCH_BYTES;
use thalweg_engine_log::log::{CleanedSegment, Log, SegmentInfo, Throttle, check_memory, create_cleaned};
use thalweg_protocol::batch::{BatchView, Codec, HEADER_BYTES};

use super::pass::CleanError;
use crate::bounds::{CLEAN_COPIES, CLEAN_SLICE_BYTES, CLEAN_WINDOW_BYTES};

/// Reads a closed segment's batches. It checks their CRCs, and checks the fields that no CRC covers against the log.
pub(super) struct SegmentReader {
    log: Rc<Log>,
    file: File,
    path: PathBuf,
    segment: SegmentInfo,
    position: u64,
    /// End offset of the batches so far.
    end: Offset,
    /// The same without the current batch, which a read from there finds.
    previous_end: Offset,
    window: Bytes,
    window_start: u64,
}

impl SegmentReader {
    pub async fn open(log: &Rc<Log>, segment: SegmentInfo) -> Result<SegmentReader, CleanError> {
        let path = FileKind::Log.path_at(&log.directory(), segment.base_offset);
        let file = log.volume().files.open(&path).await?;
        Ok(SegmentReader {
            log: Rc::clone(log),
            file,
            path,
            segment,
            position: 0,
            end: segment.base_offset,
            previous_end: segment.base_offset,
            window: Bytes::new(),
            window_start: 0,
        })
    }

    /// The next batch; None at the end of the segment.
    pub async fn next(&mut self, throttle: &mut Throttle) -> Result<Option<Bytes>, CleanError> {
        let left = usize::try_from(self.segment.bytes - self.position).unwrap_or(usize::MAX);
        self.previous_end = self.end;
        if left == 0 {
            let missing = self.end.max(self.log.local_start())..self.segment.next_offset;
            if self.log.has_lost(missing.clone()) {
                self.previous_end = missing.start;
                return Err(self.damage(format!(
                    "offsets {} to {} are missing. A segment file was deleted or shortened",
                    missing.start,
                    missing.end - 1
                )));
            }
            return Ok(None);
        }
        let header = self.at_position(left.min(HEADER_BYTES)).await?;
        let header = BatchHeader::decode(&header).map_err(|what| self.damage(what))?;
        let total = header.total_bytes;
        if total > left {
            return Err(
                self.damage(format!("batch of {total} bytes exceeds the {left} bytes left in the segment"))
            );
        }
        if total > LARGE_BATCH_BYTES {
            check_memory(self.log.io(), total.saturating_mul(CLEAN_COPIES))?;
        }
        // One flipped bit in these fields could make a key's newest record look like an old one.
        let offsets = self.end..self.segment.next_offset;
        self.log.state().check_offsets_and_epoch(&header, offsets).map_err(|what| self.damage(what))?;
        self.end = header.last_offset + 1;
        let batch = self.at_position(total).await?;
        self.check_crc(&header, &batch, throttle).await?;
        self.position += total as u64;
        Ok(Some(batch))
    }

    async fn check_crc(
        &self,
        header: &BatchHeader,
        batch: &[u8],
        throttle: &mut Throttle,
    ) -> Result<(), CleanError> {
        let mut checksum = header.checksum();
        for (index, slice) in batch.chunks(4 * CLEAN_SLICE_BYTES).enumerate() {
            if index > 0 {
                throttle.slice(0).await;
            }
            checksum.add(slice);
        }
        let (crc, expected) = (checksum.value(), header.crc);
        match crc == expected {
            true => Ok(()),
            false => Err(self.damage(format!("batch CRC {crc:#010x}, expected {expected:#010x}"))),
        }
    }

    /// `len` bytes from `position` on.
    async fn at_position(&mut self, len: usize) -> Result<Bytes, CleanError> {
        let held = self.window_start..self.window_start + self.window.len() as u64;
        if self.position < held.start || self.position + len as u64 > held.end {
            let offset = self.previous_end.max(self.log.local_start());
            self.load(len).await.map_err(|failure| CleanError::Unreadable { offset, failure })?;
        }
        let start = usize::try_from(self.position - self.window_start).unwrap_or(usize::MAX);
        if start + len > self.window.len() {
            return Err(self.damage("unexpected end of file".into()));
        }
        Ok(self.window.slice(start..start + len))
    }

    async fn load(&mut self, len: usize) -> Result<(), IoFailure> {
        self.window_start = self.position / PAGE_BYTES as u64 * PAGE_BYTES as u64;
        let wanted = (len + PAGE_BYTES).max(CLEAN_WINDOW_BYTES).next_multiple_of(PAGE_BYTES);
        let (read, buf) = self.file.read_at(AlignedBuf::recycled(wanted), wanted, self.window_start).await;
        let read = read.context("read", &self.path)?;
        self.window = buf.freeze().slice(..read);
        Ok(())
    }

    /// The stored batch in format 2, up-converted if an older Kafka wrote it.
    pub async fn current<'s>(&self, stored: &'s [u8]) -> Result<Cow<'s, [u8]>, CleanError> {
        let batch = first_batch(self.log.io(), stored).await.map_err(|what| self.damage(what))?;
        Ok(batch.0)
    }

    /// The decompressed records of a batch. An unknown codec makes the batch uncleanable.
    pub async fn unpacked<'b>(&self, view: &BatchView<'b>) -> Result<Cow<'b, [u8]>, CleanError> {
        let body = match view.codec() {
            None => Err("a batch has an unknown compression codec".into()),
            Some(Codec::None) => Ok(Cow::Borrowed(view.body())),
            Some(codec) => decompress(self.log.io(), codec, view.body()).await.map(Cow::Owned),
        };
        body.map_err(|what| self.damage(what))
    }

    pub fn damage(&self, what: String) -> CleanError {
        let offset = self.previous_end.get();
        CleanError::Uncleanable(Corruption { offset, ..Corruption::at(&self.path, self.position, what) })
    }
}

/// Writes a compacted segment and its index.
pub(super) struct CleanedWriter {
    file: File,
    room: Rc<DiskSpace>,
    path: PathBuf,
    base_offset: Offset,
    /// The number of bytes accepted so far, and the number written to the file.
    bytes: u64,
    written: u64,
    pending: Vec<u8>,
    index: IndexBytes,
    indexer: SegmentIndexer,
}

impl CleanedWriter {
    /// Creates the `.cleaned` file. None if the log was removed.
    pub async fn create(log: &Rc<Log>, base_offset: Offset) -> Result<Option<CleanedWriter>, CleanError> {
        let Some(file) = create_cleaned(log, base_offset).await? else { return Ok(None) };
        Ok(Some(CleanedWriter {
            file,
            room: log.files().disk_space(),
            path: FileKind::Log.path_at(&log.directory(), base_offset),
            base_offset,
            bytes: 0,
            written: 0,
            pending: Vec::new(),
            index: IndexBytes::default(),
            indexer: SegmentIndexer::new(base_offset.get(), log.options().index_limits()),
        }))
    }

    /// Appends a batch in its final form.
    pub async fn push(&mut self, batch: &[u8]) -> Result<(), CleanError> {
        let Ok(header) = BatchHeader::decode(batch) else { panic!("a batch that was just read or made") };
        let position = u32::try_from(self.bytes).ok().filter(|at| i32::try_from(*at).is_ok());
        let Some(position) = position else {
            return Err(CleanError::TooLarge { base_offset: self.base_offset });
        };
        let (last_offset, max_timestamp) = (header.last_offset, header.max_timestamp);
        let span = BatchSpan { last_offset: last_offset.get(), max_timestamp, position };
        // If the index is full, later batches are found by scanning from the last entry.
        let _ = self.indexer.append(span, &mut self.index);
        self.pending.extend_from_slice(batch);
        self.bytes += batch.len() as u64;
        if self.pending.len() >= CLEAN_WINDOW_BYTES { self.write(false).await } else { Ok(()) }
    }

    /// Writes the whole pages that are pending, and with `all` the rest as well, padded with zeros.
    async fn write(&mut self, all: bool) -> Result<(), CleanError> {
        let len = self.pending.len();
        let take = if all { len } else { len / PAGE_BYTES * PAGE_BYTES };
        if take == 0 {
            return Ok(());
        }
        // Producers and other shards may have used up the free space since the initial check.
        let _claim = self.room.claim_spare(take as u64).ok_or(CleanError::NoRoom { bytes: self.bytes })?;
        let mut pages = AlignedBuf::recycled(take.next_multiple_of(PAGE_BYTES));
        pages[..take].copy_from_slice(&self.pending[..take]);
        let padded = take.next_multiple_of(PAGE_BYTES);
        pages[take..padded].fill(0);
        let written = self.file.write_at(pages.freeze().slice(..padded), self.written, false).await;
        written.context("write", &self.path)?;
        self.written += take as u64;
        self.pending.drain(..take);
        Ok(())
    }

    /// Writes the remaining data, trims the file to its data length and syncs it.
    pub async fn finish(mut self) -> Result<CleanedSegment, CleanError> {
        self.write(true).await?;
        let path = &self.path;
        self.file.truncate(self.bytes).await.context("truncate", path)?;
        self.file.sync().await.context("sync", path)?;
        let _ = self.indexer.finish(&mut self.index);
        Ok(CleanedSegment {
            base_offset: self.base_offset,
            bytes: self.bytes,
            max_timestamp: self.indexer.max_timestamp(),
            index: self.index,
        })
    }
}
