//! A bounded cache of open segment files. A file is opened on demand, and the least recently used ones are closed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{OpenMode, SharedFile};
use thalweg_engine_io::reactor::{File, Io};

/// The descriptors of one file.
#[derive(Default)]
struct Opened {
    /// Dropped first, so that the last close is that of `buffered`, in the background.
    shared: Option<SharedFile>,
    buffered: Option<File>,
    /// Takes the place of `buffered` if the file cannot be opened for writing.
    read_only: Option<File>,
    direct: Option<File>,
    used: u64,
}

impl Opened {
    fn slot(&mut self, mode: OpenMode) -> &mut Option<File> {
        match mode {
            OpenMode::Direct | OpenMode::DirectCreate => &mut self.direct,
            OpenMode::WriteBehind | OpenMode::BufferedCreate => &mut self.buffered,
            OpenMode::Buffered => &mut self.read_only,
        }
    }

    /// The file that reads through the page cache use.
    fn readable(&self) -> Option<&File> {
        self.buffered.as_ref().or(self.read_only.as_ref())
    }

    fn descriptors(&self) -> usize {
        usize::from(self.shared.is_some())
            + [&self.buffered, &self.read_only, &self.direct].into_iter().flatten().count()
    }
}

/// Closes the least recently used eighth of the files. Evicting one at a time would scan all entries for each.
fn evict_oldest(opened: &mut BTreeMap<PathBuf, Opened>) {
    let mut used: Vec<u64> = opened.values().map(|entry| entry.used).collect();
    let last = used.len() / 8;
    let (_, last, _) = used.select_nth_unstable(last);
    opened.retain(|_, entry| entry.used > *last);
}

/// Whether an open for writing has failed for a reason that does not apply to reading: a read-only file system, or a file that is
/// write-protected or immutable.
pub(crate) fn forbids_writing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied)
}

/// The keys that are `path`, or below it. Paths are ordered by component, so these are adjacent.
pub(crate) fn paths_below<T>(files: &BTreeMap<PathBuf, T>, path: &Path) -> Vec<PathBuf> {
    let from = files.range::<Path, _>((Bound::Included(path), Bound::Unbounded)).map(|(key, _)| key);
    from.take_while(|key| key.starts_with(path)).cloned().collect()
}

/// A cache of descriptors by path. A file handed out stays open for as long as its user keeps it.
pub struct SegmentFiles {
    io: Io,
    opened_max: usize,
    /// The number of segment files that are open outside this cache, for write-behind.
    open_elsewhere: Rc<Cell<usize>>,
    opened: RefCell<BTreeMap<PathBuf, Opened>>,
    descriptors: Cell<usize>,
    clock: Cell<u64>,
    /// Counts calls of `forget`. An open that began before the count changed may refer to a removed file, and
    /// is not cached.
    invalidations: Cell<u64>,
}

impl SegmentFiles {
    /// Caches up to `opened_max` open files, minus the `open_elsewhere` that are kept open outside this
    /// cache. Evicted files stay open while they are in use.
    pub fn new(io: &Io, opened_max: usize, open_elsewhere: Rc<Cell<usize>>) -> SegmentFiles {
        SegmentFiles {
            io: io.clone(),
            opened_max,
            open_elsewhere,
            opened: RefCell::default(),
            descriptors: Cell::new(0),
            clock: Cell::new(0),
            invalidations: Cell::new(0),
        }
    }

    /// The file at `path`, opened for direct I/O.
    ///
    /// # Errors
    /// As open(2), with the path.
    pub async fn open(&self, path: &Path) -> Result<File, IoFailure> {
        self.open_as(path, OpenMode::Direct).await
    }

    /// The file at `path`, to be read and written through the page cache.
    pub async fn open_buffered(&self, path: &Path) -> Result<File, IoFailure> {
        self.open_as(path, OpenMode::WriteBehind).await
    }

    /// The file at `path`, to be read through the page cache. That also works on a read-only file system.
    ///
    /// # Errors
    /// As open(2), with the path.
    pub async fn open_to_read(&self, path: &Path) -> Result<File, IoFailure> {
        if let Some(file) = self.lookup_readable(path) {
            return Ok(file);
        }
        // Where possible, readers and the flusher share one descriptor.
        match self.open_buffered(path).await {
            Err(failure) if forbids_writing(&failure.source) => self.open_as(path, OpenMode::Buffered).await,
            opened => opened,
        }
    }

    /// Whether the page cache has this part of the file. False also if the file is not open.
    pub fn is_cached(&self, path: &Path, range: Range<u64>) -> bool {
        self.lookup_readable(path).is_some_and(|file| file.is_cached(range))
    }

    /// Duplicates the descriptor of a `file` from [`open_to_read`](Self::open_to_read), for use on all
    /// shards. None if the path may name another file by now, or no descriptor is available.
    pub fn share(&self, path: &Path, file: &File) -> Option<SharedFile> {
        let mut opened = self.opened.borrow_mut();
        let entry = opened.get_mut(path).filter(|entry| entry.readable().map(File::id) == Some(file.id()))?;
        if entry.shared.is_none() {
            entry.shared = Some(self.io.driver().share_file(file.id()).ok()?);
            self.descriptors.set(self.descriptors.get() + 1);
        }
        entry.shared.clone()
    }

    async fn open_as(&self, path: &Path, mode: OpenMode) -> Result<File, IoFailure> {
        if let Some(file) = self.lookup(path, mode) {
            return Ok(file);
        }
        let invalidations = self.invalidations.get();
        let file = self.io.open(path, mode).await.context("open", path)?;
        if invalidations == self.invalidations.get() {
            self.keep(path, mode, &file);
        }
        Ok(file)
    }

    /// Creates the file at `path`, replacing what is there.
    ///
    /// # Errors
    /// As open(2), with the path.
    pub async fn create(&self, path: &Path) -> Result<File, IoFailure> {
        let file = self.io.open(path, OpenMode::DirectCreate).await.context("create", path)?;
        if let Some(replaced) = self.opened.borrow_mut().remove(path) {
            self.descriptors.set(self.descriptors.get() - replaced.descriptors());
        }
        self.keep(path, OpenMode::Direct, &file);
        Ok(file)
    }

    fn lookup(&self, path: &Path, mode: OpenMode) -> Option<File> {
        let mut opened = self.opened.borrow_mut();
        let entry = opened.get_mut(path)?;
        entry.used = self.tick();
        entry.slot(mode).clone()
    }

    fn lookup_readable(&self, path: &Path) -> Option<File> {
        let mut opened = self.opened.borrow_mut();
        let entry = opened.get_mut(path)?;
        entry.used = self.tick();
        entry.readable().cloned()
    }

    fn keep(&self, path: &Path, mode: OpenMode, file: &File) {
        let mut opened = self.opened.borrow_mut();
        while !opened.is_empty() && self.descriptors.get() + self.open_elsewhere.get() >= self.opened_max {
            evict_oldest(&mut opened);
            self.descriptors.set(opened.values().map(Opened::descriptors).sum());
        }
        let entry = opened.entry(path.to_path_buf()).or_default();
        entry.used = self.tick();
        if entry.slot(mode).is_none() {
            *entry.slot(mode) = Some(file.clone());
            self.descriptors.set(self.descriptors.get() + 1);
        }
    }

    fn tick(&self) -> u64 {
        self.clock.set(self.clock.get() + 1);
        self.clock.get()
    }

    /// Evicts a file, or all files below a directory, after a rename or removal.
    pub fn forget(&self, path: &Path) {
        self.invalidations.set(self.invalidations.get() + 1);
        let mut opened = self.opened.borrow_mut();
        let gone = paths_below(&opened, path).into_iter().filter_map(|path| opened.remove(&path));
        self.descriptors.set(self.descriptors.get() - gone.map(|it| it.descriptors()).sum::<usize>());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

    use super::*;

    /// By bytes, `t-1.x` and `t-1-0` would lie between `t-1` and its files.
    #[test]
    fn the_files_below_a_directory_are_found_among_similar_names() {
        let paths = ["/d/t-0/a", "/d/t-1-0/a", "/d/t-1.x/a", "/d/t-1/a", "/d//t-1/a.b", "/d/t-10/a"];
        let files = BTreeMap::from_iter(paths.map(|path| (PathBuf::from(path), ())));
        assert_eq!(paths_below(&files, Path::new("/d/t-1/")), ["/d/t-1/a", "/d/t-1/a.b"].map(PathBuf::from));
        assert_eq!(paths_below(&files, Path::new("/d/t-1/a")), [PathBuf::from("/d/t-1/a")]);
        assert!(paths_below(&files, Path::new("/d/t")).is_empty());
    }

    #[test]
    fn the_least_recently_used_files_are_closed_first() {
        const MAX: usize = 16;
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let files = Rc::new(SegmentFiles::new(runner.io(0), MAX, Rc::default()));
        let path = |n: usize| PathBuf::from(format!("/{n}"));
        let theirs = Rc::clone(&files);
        let used = async move {
            for n in 0..MAX {
                theirs.create(&path(n)).await.unwrap();
            }
            theirs.open(&path(0)).await.unwrap();
            theirs.create(&path(MAX)).await.unwrap();
        };
        runner.run(0, Duration::from_secs(60), used).unwrap();
        let opened = files.opened.borrow();
        let gone: Vec<_> = (0..=MAX).filter(|n| !opened.contains_key(&path(*n))).collect();
        assert_eq!(gone, [1, 2, 3], "the least recently used eighth is closed");
    }
}
