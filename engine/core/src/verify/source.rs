//! Read-only access to files and directories. Links are followed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use thalweg_engine_journal::bounds::CHECKPOINT_BYTES_MAX;

const WINDOW_BYTES: usize = 1 << 20;

/// The unit in which an interrupted write leaves old or new content.
pub(super) const SECTOR_BYTES: usize = 512;

/// A file that is read mostly forwards, through a window.
pub(super) struct Source {
    file: File,
    pub len: u64,
    window: Vec<u8>,
    window_start: u64,
}

impl Source {
    pub fn open(path: &Path) -> io::Result<Source> {
        let file = open(path)?;
        Ok(Source { len: file.metadata()?.len(), file, window: Vec::new(), window_start: 0 })
    }

    /// `len` bytes from `position` on, or as many as the file has.
    pub fn bytes(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let left = usize::try_from(self.len.saturating_sub(position)).unwrap_or(usize::MAX);
        let len = len.min(left);
        if position < self.window_start
            || position + len as u64 > self.window_start + self.window.len() as u64
        {
            let wanted = len.max(WINDOW_BYTES).min(left);
            if wanted > self.window.len() {
                self.window = vec![0; wanted];
            }
            self.window.truncate(wanted);
            self.window_start = position;
            self.file.read_exact_at(&mut self.window, position).inspect_err(|_| self.window.clear())?;
        }
        Ok(&self.window[(position - self.window_start) as usize..][..len])
    }

    /// Passes `len` bytes from `position` on to `each`, in parts.
    pub fn stream(&mut self, position: u64, len: usize, mut each: impl FnMut(&[u8])) -> io::Result<()> {
        for done in (0..len).step_by(WINDOW_BYTES) {
            each(self.bytes(position + done as u64, (len - done).min(WINDOW_BYTES))?);
        }
        Ok(())
    }

    /// The first byte from `position` on that is not zero.
    pub fn next_non_zero(&mut self, mut position: u64) -> io::Result<Option<u64>> {
        while position < self.len {
            let bytes = self.bytes(position, 8 * SECTOR_BYTES)?;
            if !is_zero(bytes) {
                return Ok(bytes.iter().position(|byte| *byte != 0).map(|at| position + at as u64));
            }
            position += bytes.len() as u64;
        }
        Ok(None)
    }

    /// Whether the bytes from `start` to `end` include a sector of zeros, as a torn write leaves.
    pub fn has_unwritten_sector(&mut self, mut start: u64, end: u64) -> io::Result<bool> {
        while start < end {
            let next = (start + 1).next_multiple_of(SECTOR_BYTES as u64).min(end);
            if is_zero(self.bytes(start, (next - start) as usize)?) {
                return Ok(true);
            }
            start = next;
        }
        Ok(false)
    }
}

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(SECTOR_BYTES).all(|sector| sector == &[0; SECTOR_BYTES][..sector.len()])
}

/// Opens a regular file. Anything else is rejected, because opening a named pipe would block.
pub(super) fn open(path: &Path) -> io::Result<File> {
    if fs::metadata(path)?.is_file() { File::open(path) } else { Err(io::Error::other("not a regular file")) }
}

/// Reads a whole file. Use it only for files that a broker also reads whole.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path)?.take(CHECKPOINT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The names in a directory.
pub(super) fn list(path: &Path) -> io::Result<BTreeSet<String>> {
    fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
