//! Asks the kernel whether a part of a file is in its page cache, without reading it.

use std::cell::Cell;
use std::ops::Range;
use std::ptr;
use std::sync::OnceLock;

use nix::libc::{self, c_long};

use crate::io::{FileId, seccomp};

/// The system call number of cachestat (Linux 6.5), which is the same on all architectures.
const SYS_CACHESTAT: c_long = 451;

/// The system calls that this process may use to query the page cache.
pub(super) struct PageCache {
    page_bytes: u64,
    has_cachestat: bool,
    has_mincore: bool,
    /// On overlayfs, cachestat inspects the overlay's inode, which has no pages. So a result of zero is
    /// trusted only after some call has found pages.
    cachestat_finds_pages: Cell<bool>,
}

impl PageCache {
    pub fn probe() -> PageCache {
        static ALLOWED: OnceLock<(bool, bool)> = OnceLock::new();
        let (has_cachestat, has_mincore) = *ALLOWED.get_or_init(|| {
            // systemd's `SystemCallFilter=@system-service` has neither call.
            let [has_cachestat, has_mincore] =
                [SYS_CACHESTAT, libc::SYS_mincore].map(|call| seccomp::survives(&[call]) == Some(true));
            if !has_cachestat && !has_mincore {
                tracing::warn!(
                    event = "page_cache_unknown",
                    "A seccomp filter forbids cachestat and mincore, or no process could be started to try them. Consumers that are behind are served without sendfile. \
                     Under systemd, add both to SystemCallFilter"
                );
            }
            (has_cachestat, has_mincore)
        });
        // SAFETY: the call takes no pointers.
        let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64;
        PageCache { page_bytes, has_cachestat, has_mincore, cachestat_finds_pages: Cell::new(false) }
    }

    pub fn page_bytes(&self) -> u64 {
        self.page_bytes
    }

    /// Whether the whole range is in the page cache. False also if the kernel cannot report it.
    pub fn has(&self, file: FileId, range: Range<u64>) -> bool {
        let pages = range.start / self.page_bytes..range.end.div_ceil(self.page_bytes);
        let (start, count) = (pages.start * self.page_bytes, pages.end - pages.start);
        let len = count * self.page_bytes;
        match self.has_cachestat.then(|| cachestat(file, start, len)).flatten() {
            Some(cached) if cached > 0 || self.cachestat_finds_pages.get() => {
                self.cachestat_finds_pages.set(true);
                cached >= count
            }
            _ => self.has_mincore && mincore(file, start, len as usize, count as usize),
        }
    }
}

/// How many pages of the range are cached.
fn cachestat(file: FileId, start: u64, len: u64) -> Option<u64> {
    let (range, mut counts) = ([start, len], [0_u64; 5]);
    // SAFETY: the arrays have the layouts of struct cachestat_range and struct cachestat, and outlive the call.
    let result = unsafe { libc::syscall(SYS_CACHESTAT, file.0, range.as_ptr(), counts.as_mut_ptr(), 0) };
    (result == 0).then_some(counts[0])
}

/// Whether all pages of the range are cached. The mapping is never touched, so nothing is read.
fn mincore(file: FileId, start: u64, len: usize, pages: usize) -> bool {
    // SAFETY: the kernel chooses the address of a new mapping.
    let address = unsafe {
        libc::mmap(ptr::null_mut(), len, libc::PROT_NONE, libc::MAP_SHARED, file.0, start as libc::off_t)
    };
    if address == libc::MAP_FAILED {
        return false;
    }
    let mut states = vec![0_u8; pages];
    // SAFETY: the range is mapped, and `states` has a byte for each of its pages.
    let result = unsafe { libc::mincore(address, len, states.as_mut_ptr()) };
    // SAFETY: nothing else refers to the mapping.
    unsafe { libc::munmap(address, len) };
    result == 0 && states.iter().all(|state| state & 1 == 1)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn cachestat_and_mincore_distinguish_a_written_page_from_a_hole() {
        let path = std::env::temp_dir().join(format!("thalweg-cached-{}", std::process::id()));
        let file = File::options().read(true).write(true).create_new(true).open(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        file.set_len(64 << 20).unwrap();
        file.write_all_at(&[1; 10_000], 0).unwrap();
        for cache in [PageCache::probe(), PageCache { has_cachestat: false, ..PageCache::probe() }] {
            let has = |range| cache.has(FileId(file.as_raw_fd()), range);
            assert!(has(100..10_000) && !has(100..32 << 20) && !has(32 << 20..33 << 20));
        }
    }
}
