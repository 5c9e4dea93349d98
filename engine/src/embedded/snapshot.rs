//! Read-only access and backups. Each call runs `recovery::snapshot` on a temporary reactor.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thalweg_engine_core::error::{IoContext, IoFailure};
use thalweg_engine_core::id::TopicPartition;
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::recovery::snapshot::{DirectorySnapshot, LogSnapshot};
use thalweg_engine_core::runtime::{panic_message, spawn_embedded, with_reactor};

use super::backup::{like, target_outside};
use super::read::{Reader, signed, undecodable, unsigned};
use super::{Error, Records};

/// A read-only view of a directory's logs, as they were when it was opened or refreshed.
///
/// It takes no lock and writes nothing to the directory. So it works beside an [`Engine`](super::Engine) in any process of the same
/// machine, after a crash, on a backup, and without write permission. Its methods block. Clones are cheap, and any thread may use them.
///
/// # What it promises
///
/// - It reflects every append, truncation and deletion that was acknowledged before [`open`](Self::open) or
///   [`refresh`](Self::refresh) was called.
/// - It may include operations that were not acknowledged by then, also in one log and not in another. Such an append may not be durable
///   yet, and a recovery may keep more of them than a snapshot of the crashed directory has.
/// - It has each append and each [`Batch`](super::Batch) entirely or not at all, except for what was deleted, truncated or compacted.
/// - Its content never changes: a read returns the snapshot's records, with verified checksums, or an error.
///
/// The writer does not wait for it. Reads may fail with [`Error::Changed`] once the writer has deleted or compacted their records,
/// has been opened again, or has truncated or deleted the log. Refresh it then.
///
/// # Costs
///
/// Opening scans the write-ahead log, unless the engine is closed. Refreshing reads only the part that no checkpoint covers, and both
/// list the files of every log. The records of that part stay in memory: usually those of a few seconds, and at most
/// [`journal_bytes`](super::Options::journal_bytes) per shard. Each read starts threads, so read a megabyte at a time. A writer
/// replaces a file that it would reuse or truncate while that is being read, which costs it writes.
#[derive(Clone)]
pub struct Snapshot {
    dir: PathBuf,
    pub(super) view: Arc<DirectorySnapshot>,
}

impl Snapshot {
    /// Opens an existing directory read-only.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let log = Engine::open(&dir, Options::default())?.log("events", 0)?;
    /// log.append([Record::new("a")]).wait()?;
    /// let snapshot = Snapshot::open(&dir)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Unusable`] for a directory that a broker has used, or an unfinished backup. [`Error::Corrupt`] if a checkpoint or the
    /// write-ahead log is damaged; a damaged log fails only when it is used. [`Error::Changed`] if the writer has disturbed many
    /// attempts in a row, by creating, truncating or deleting logs, or by reusing its write-ahead log faster than that is read.
    pub fn open(dir: impl AsRef<Path>) -> Result<Snapshot, Error> {
        let dir = absolute(dir.as_ref())?;
        on_reactor(async move |io| Snapshot::open_on(io, dir).await)
    }

    /// Advances this snapshot, but not its clones, to the present.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let log = Engine::open(&dir, Options::default())?.log("events", 0)?;
    /// let mut snapshot = Snapshot::open(&dir)?;
    /// log.append([Record::new("a")]).wait()?;
    /// assert_eq!(snapshot.offsets("events", 0)?, 0..0);
    /// snapshot.refresh()?;
    /// assert_eq!(snapshot.offsets("events", 0)?, 0..1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As [`open`](Self::open). The snapshot then stays as it was.
    pub fn refresh(&mut self) -> Result<(), Error> {
        let earlier = self.clone();
        *self = on_reactor(async move |io| earlier.refreshed_on(io).await)?;
        Ok(())
    }

    /// The name and partition of every log, sorted.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let log = Engine::open(&dir, Options::default())?.log("events", 0)?;
    /// assert_eq!(Snapshot::open(&dir)?.logs(), [("events".to_owned(), 0)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn logs(&self) -> Vec<(String, u32)> {
        self.view.logs.keys().map(|name| (name.topic.clone(), name.partition.cast_unsigned())).collect()
    }

    /// The start and end offset of a log.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let log = Engine::open(&dir, Options::default())?.log("events", 0)?;
    /// log.append([Record::new("a"), Record::new("b")]).wait()?;
    /// assert_eq!(Snapshot::open(&dir)?.offsets("events", 0)?, 0..2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the snapshot has no such log, and [`Error::Corrupt`] if the log is damaged.
    pub fn offsets(&self, name: &str, partition: u32) -> Result<Range<u64>, Error> {
        let Range { start, end } = self.log(name, partition)?.offsets;
        Ok(unsigned(start)..unsigned(end))
    }

    /// Reads about `max_bytes` of a log's records from `offset` on, like [`LogHandle::read`](super::LogHandle::read).
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let log = Engine::open(&dir, Options::default())?.log("events", 0)?;
    /// log.append([Record::new("a"), Record::new("b")]).wait()?;
    /// let records = Snapshot::open(&dir)?.read("events", 0, 1, 1 << 20)?;
    /// assert_eq!(records[0].value, Some(Bytes::from("b")));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Changed`], [`Error::OutOfRange`], and those of [`offsets`](Self::offsets).
    pub fn read(&self, name: &str, partition: u32, offset: u64, max_bytes: usize) -> Result<Records, Error> {
        let (snapshot, name) = (self.clone(), name.to_owned());
        on_reactor(async move |io| snapshot.read_on(io, &name, partition, offset, max_bytes).await)
    }

    /// Copies exactly this snapshot to the new directory `path`, whose parent must exist. The copy is durable on return, and an
    /// engine or a standalone broker opens it as it is. Its mode permits others no more than that of the original directory.
    ///
    /// It is written as `PATH.incomplete` and then renamed, so `path` never holds a part of a backup. After a crash, remove
    /// `PATH.incomplete`; engines and brokers refuse it if it has only some of the records.
    ///
    /// It opens the logs' files first, up to a quarter of the open file limit, so that later retention and compaction do not disturb it.
    /// It fails if they have removed a segment since [`open`](Self::open) began. [`Engine::backup`](super::Engine::backup) prevents that.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let log = Engine::open(&dir, Options::default())?.log("events", 0)?;
    /// # let backups = tempfile::tempdir()?;
    /// # let path = backups.path().join("monday");
    /// log.append([Record::new("a")]).wait()?;
    /// Snapshot::open(&dir)?.backup(&path)?;
    /// let restored = Engine::open(&path, Options::default())?;
    /// assert_eq!(restored.log("events", 0)?.offsets().wait()?, 0..1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Unusable`] if either directory exists, and [`Error::Corrupt`] if any log is damaged. After [`Error::Changed`] nothing
    /// is left of the copy: refresh the snapshot and try again.
    pub fn backup(&self, path: impl AsRef<Path>) -> Result<(), Error> {
        let (view, path) = (Arc::clone(&self.view), target_outside(&self.dir, path.as_ref())?);
        let protect = like(self.dir.clone());
        on_reactor(async move |io| view.backup(io, &path, protect).await.map_err(Error::of_snapshot))
    }

    pub(super) async fn open_on(io: &Io, dir: PathBuf) -> Result<Snapshot, Error> {
        let view = DirectorySnapshot::capture(io, &dir).await.map_err(Error::of_snapshot)?;
        Ok(Snapshot { dir, view: Arc::new(view) })
    }

    pub(super) async fn refreshed_on(&self, io: &Io) -> Result<Snapshot, Error> {
        let view = self.view.capture_again(io).await.map_err(Error::of_snapshot)?;
        Ok(Snapshot { dir: self.dir.clone(), view: Arc::new(view) })
    }

    pub(super) async fn read_on(
        &self,
        io: &Io,
        name: &str,
        partition: u32,
        offset: u64,
        max_bytes: usize,
    ) -> Result<Records, Error> {
        let (log, Range { start, end }) = (self.log(name, partition)?, self.offsets(name, partition)?);
        if !(start..=end).contains(&offset) {
            return Err(Error::OutOfRange { offset, start, end });
        }
        let mut reader = Reader {
            io,
            records: Vec::new(),
            next: signed(offset),
            compacted_below: log.first_dirty_offset,
            bytes_left: usize::MAX,
        };
        // It runs ahead of the reader across a gap, which only the next batch can explain.
        let mut from = reader.next;
        while reader.records.is_empty() && from < log.offsets.end {
            let (batches, next) =
                self.view.read(io, log, from, max_bytes).await.map_err(Error::of_snapshot)?;
            reader
                .decode(batches, &[])
                .await
                .map_err(|what| undecodable(log.path.clone(), reader.next, &what))?;
            from = next;
        }
        Ok(Records { records: reader.records, next_offset: unsigned(from) })
    }

    fn log(&self, name: &str, partition: u32) -> Result<&LogSnapshot, Error> {
        let log = self
            .view
            .logs
            .get(&TopicPartition { topic: name.to_owned(), partition: partition.cast_signed() });
        let log =
            log.ok_or_else(|| Error::InvalidArgument(format!("the snapshot has no log {name}-{partition}")))?;
        log.as_ref().map_err(|damage| Error::of_corruption(damage.clone()))
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Snapshot({})", self.dir.display())
    }
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf, IoFailure> {
    std::path::absolute(path).context("resolve", path)
}

/// Runs `work` on a thread of its own, so that the reactor leaves the caller's thread as it is.
pub(super) fn on_reactor<T: Send + 'static>(
    work: impl AsyncFnOnce(&Io) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let thread = spawn_embedded("thalweg-reader", move || {
        // Buffered file I/O runs on worker threads with either driver, and this one is always available.
        let driver = DriverChoice::Epoll.select().map_err(|error| Error::Unusable(error.to_string()))?;
        let capabilities = driver.probe_within_limits(&[] as &[&Path]);
        with_reactor(&driver, &capabilities, 1, |io| async move { work(&io).await })
            .map_err(Error::of_start)?
    });
    let outcome = thread.context("start the thread", "thalweg-reader")?.join();
    outcome.unwrap_or_else(|panic| {
        Err(Error::Crashed(format!("its thread panicked: {}", panic_message(&*panic))))
    })
}
