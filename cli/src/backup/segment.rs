//! Writes one segment with its offset and time index. The `.log` file gets its final name last, so a segment
//! with that name is complete.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use nix::fcntl::{FcntlArg, OFlag, PosixFadviseAdvice, fcntl, posix_fadvise};
use thalweg_engine_core::format::names::{FileStage, SegmentFile, SegmentFileKind};
use thalweg_engine_core::io::{AlignedBuf, PAGE_BYTES};
use thalweg_engine_core::log::FileKind;

use super::Result;
use super::files::{self, Access, failed};
use super::scanner::Scanner;
use crate::bounds::COPY_SYNC_BYTES;
use crate::failure::Failure;

/// The writer of one segment. It uses direct I/O where possible, so that no fsync has much to write at once.
pub(super) struct SegmentWriter {
    dir: PathBuf,
    base_offset: i64,
    access: Access,
    /// The temporary name, of a kind that a broker's recovery deletes.
    temporary: PathBuf,
    file: File,
    is_direct: bool,
    scanner: Scanner,
    buffer: AlignedBuf,
    buffered: usize,
    written: u64,
    synced: u64,
}

impl SegmentWriter {
    pub fn create(dir: &Path, base_offset: i64, access: Access, chunk_bytes: usize) -> Result<SegmentWriter> {
        let temporary = dir.join(
            SegmentFile { base_offset, kind: SegmentFileKind::Log, stage: FileStage::Cleaned }.file_name(),
        );
        let file = access.create(&temporary)?;
        Ok(SegmentWriter {
            dir: dir.to_owned(),
            base_offset,
            access,
            temporary,
            is_direct: fcntl(&file, FcntlArg::F_SETFL(OFlag::O_DIRECT)).is_ok(),
            file,
            scanner: Scanner::new(base_offset),
            buffer: AlignedBuf::zeroed(chunk_bytes),
            buffered: 0,
            written: 0,
            synced: 0,
        })
    }

    /// Writes a segment of batches that the tool has built.
    pub fn write_new(dir: &Path, base_offset: i64, access: Access, batches: &[u8]) -> Result<()> {
        let mut writer = SegmentWriter::create(dir, base_offset, access, batches.len())?;
        writer.write(batches)?;
        writer.finish(None, |at| {
            Err(Failure::message(format!("Built a malformed batch at byte {at}. This is a bug.")))
        })
    }

    pub fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        self.scanner.push(bytes);
        while !bytes.is_empty() {
            let (taken, rest) = bytes.split_at(bytes.len().min(self.buffer.len() - self.buffered));
            self.buffer[self.buffered..][..taken.len()].copy_from_slice(taken);
            (self.buffered, bytes) = (self.buffered + taken.len(), rest);
            if self.buffered == self.buffer.len() {
                self.flush().map_err(failed("write", &self.temporary))?;
            }
        }
        Ok(())
    }

    /// Writes whole pages. Only the last call may write a partly filled page.
    fn flush(&mut self) -> io::Result<()> {
        self.file.write_all_at(&self.buffer[..self.buffered.next_multiple_of(PAGE_BYTES)], self.written)?;
        self.written += std::mem::take(&mut self.buffered) as u64;
        if !self.is_direct && self.written - self.synced >= COPY_SYNC_BYTES {
            self.file.sync_data()?;
            self.synced = self.written;
            // Dropping the pages from the cache is only a hint, so errors are ignored.
            let _dropped = posix_fadvise(&self.file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
        }
        Ok(())
    }

    /// Syncs the files and gives the segment its final name. If a batch is damaged, `on_damage` gets its
    /// position and can fail the call.
    pub fn finish(
        mut self,
        modified: Option<SystemTime>,
        on_damage: impl FnOnce(u64) -> Result<()>,
    ) -> Result<()> {
        let mut sync = || {
            self.flush()?;
            self.file.set_len(self.written)?;
            modified.map_or(Ok(()), |time| self.file.set_modified(time))?;
            self.file.sync_all()
        };
        sync().map_err(failed("write", &self.temporary))?;
        let (index, damage) = self.scanner.finish();
        damage.map_or(Ok(()), on_damage)?;
        let path = |kind: FileKind| kind.path(&self.dir, self.base_offset);
        self.access.write(&path(FileKind::Index), &index.offset_index)?;
        self.access.write(&path(FileKind::TimeIndex), &index.time_index)?;
        files::rename(&self.temporary, &path(FileKind::Log))
    }
}
