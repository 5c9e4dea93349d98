//! Steady writeback of the cached journal.
//!
//! The kernel writes a file's dirty pages all at once, about every 30 s. Among many busy logs the journal is large, so that takes a
//! slow disk for most of a second. Commits wait meanwhile, because updating the file's time needs the file system's journal.

use thalweg_engine_io::reactor::Io;

use super::Journal;
use crate::bounds::JOURNAL_WRITE_BACK_INTERVAL;

impl Journal {
    /// On the committer, writes new commits back at short intervals, until the future is dropped. Above `bytes_per_s` they are left to the kernel,
    /// which writes a page only once however often it was reused.
    pub async fn write_back_steadily(&self, io: &Io, bytes_per_s: u64) {
        let Some(space) = &self.space else { return };
        let mut last = (space.end(), self.committed_bytes(), io.now());
        loop {
            io.sleep(JOURNAL_WRITE_BACK_INTERVAL).await;
            let now = (space.end(), self.committed_bytes(), io.now());
            let allowed = now.2.since(last.2).as_secs_f64() * bytes_per_s as f64;
            let is_light = (now.1 - last.1) as f64 <= allowed;
            if let (Some(from), Some(to), true) = (&last.0, &now.0, is_light) {
                // Nothing depends on these writes: the lane promises only that commits are in the page cache.
                let is_same_file = from.path == to.path && from.position <= to.position;
                let start = if is_same_file { from.position.get() } else { 0 };
                if !is_same_file
                    && let Ok(bytes) = from.file.len()
                    && bytes > from.position.get()
                {
                    let _ = from.file.write_back(from.position.get(), bytes - from.position.get()).await;
                }
                if to.position.get() > start {
                    let _ = to.file.write_back(start, to.position.get() - start).await;
                }
            }
            last = now;
        }
    }
}
