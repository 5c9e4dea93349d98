//! Opens and closes an engine. One thread locks the directory, runs recovery, and waits for the shards.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use thalweg_engine_core::dir_lock::DirLock;
use thalweg_engine_core::error::{IoContext, IoFailure};
use thalweg_engine_core::handover::Handover;
use thalweg_engine_core::id::TopicPartition;
use thalweg_engine_core::journal::FirstFile;
use thalweg_engine_core::permissions;
use thalweg_engine_core::recovery::snapshot::missing::{self, Listed, Missing};
use thalweg_engine_core::runtime;
use thalweg_engine_core::runtime::{Hosting, RunMode, ShardContext, panic_message, spawn_embedded};

use super::pending::prepared;
use super::shard::{Shard, Shared};
use super::snapshot::on_reactor;
use super::{Batch, Error, LogHandle, Options, Pending, directory, lock};

/// An open directory of logs. The [crate's first page](crate) is its tutorial.
///
/// Clones refer to the same engine, and any thread may use them. Dropping the last clone and the last [`LogHandle`] has the
/// effect of [`close`](Self::close), but can only log an error.
#[derive(Clone)]
pub struct Engine(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    state: Mutex<State>,
}

enum State {
    Running(JoinHandle<Result<(), Error>>),
    Closed(Result<(), Error>),
}

thread_local! {
    /// Whether this is a thread of an engine. A waker that it drops may own the last handle, and it must not wait for itself then.
    static IS_ENGINE_THREAD: Cell<bool> = const { Cell::new(false) };
}

impl Engine {
    /// Opens the directory, or creates it with its parents. It blocks until the logs are recovered.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// let engine = Engine::open(&dir, Options::default().shards(2))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Locked`] if it is open already, [`Error::InvalidArgument`] for an option out of range, and [`Error::Unusable`] for
    /// the directory of a cluster member, of a broker with several, or of Apache Kafka. These leave the directory as it was.
    /// So does a directory whose oldest records are only in remote storage, which is unusable too.
    /// A damaged log is no error here, but in [`log`](Self::log).
    pub fn open(dir: impl AsRef<Path>, options: Options) -> Result<Engine, Error> {
        options.validate()?;
        // The program may change its working directory later.
        let dir =
            std::path::absolute(&dir).map_err(|error| IoFailure::new("resolve", dir.as_ref(), error))?;
        let shared = Arc::new(Shared::new(options));
        let (ready, ready_shards) = mpsc::channel();
        let (own_dir, own_shared) = (dir.clone(), Arc::clone(&shared));
        let thread = spawn_embedded("thalweg-engine", move || run(&own_dir, &own_shared, ready));
        let thread = thread.context("start a thread for", &dir)?;
        let inner = Inner { shared, state: Mutex::new(State::Running(thread)) };
        if inner.shared.queues.iter().any(|_| ready_shards.recv().is_err()) {
            return Err(inner.close().err().unwrap_or_else(Error::abandoned));
        }
        let (held, mut catalog) = (Vec::from_iter(directory::held_files(&dir)?), lock(&inner.shared.catalog));
        let Listed { missing, returned } = std::mem::take(&mut *lock(&inner.shared.missing_at_open));
        let has_skipped = catalog.set_missing(&dir, missing, &held);
        catalog.set_held(held.into_iter());
        let start_of = |(name, log): (_, &Missing)| {
            Some((
                catalog.id_of(name).filter(|id| Some(id.topic) == log.topic)?,
                log.log_start.get().cast_unsigned(),
            ))
        };
        let starts = Vec::from_iter(returned.iter().filter_map(start_of));
        drop(catalog);
        for (id, start) in starts {
            inner
                .shared
                .queue_of(id)
                .run_removal(async move |shard| shard.restore_start(id, start).await)
                .wait()?;
        }
        if has_skipped || !returned.is_empty() {
            inner.shared.queues[0].run(async |shard| shard.store_missing(None).await).wait()?;
        }
        Ok(Engine(Arc::new(inner)))
    }

    /// Returns the log with this name and partition, and creates it durably if it does not exist. It blocks meanwhile.
    ///
    /// A name has up to 249 of the characters `a-z`, `A-Z`, `0-9`, `.`, `_` and `-`. Partitions are independent logs, numbered from
    /// 0 to 9,999. Use 0 if you need only one.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// let orders = engine.log("orders", 0)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for another name or partition. [`Error::Corrupt`] if recovery has found the log damaged, if it
    /// has had records and its directory is missing, or if that lacks its first or last records. The error says how to go on, with or without the files.
    pub fn log(&self, name: &str, partition: u32) -> Result<LogHandle, Error> {
        self.log_async(name, partition).wait()
    }

    /// Like [`log`](Self::log), without blocking. Many logs are created faster this way, because they share syncs.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// let begun: Vec<_> = (0..4).map(|partition| engine.log_async("orders", partition)).collect();
    /// let orders = begun.into_iter().map(Pending::wait).collect::<Result<Vec<_>, _>>()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn log_async(&self, name: &str, partition: u32) -> Pending<LogHandle> {
        let resolved = lock(&self.shared().catalog).resolve(name, partition);
        let (name, id) = match resolved {
            Ok(resolved) => resolved,
            Err(error) => return Pending::ready(Err(error)),
        };
        // The shard must not own the handle. If that were the last one, nobody would wait for the close.
        let result = prepared(LogHandle { engine: self.clone(), name: name.clone(), id });
        self.shared().queue_of(id).submit_for(result, move |shard, reply| {
            shard.spawn(async move |shard| reply.confirm(shard.open(&name, id).await));
        })
    }

    /// Deletes a log with all its records, also a damaged or missing one. Once this has succeeded, no crash brings it back. Its files are removed
    /// in the background. A log that does not exist is no error.
    ///
    /// The operations of its handles fail with [`Error::Deleted`], until [`log`](Self::log) creates it again, starting at offset 0.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// let tenant = engine.log("tenant-7", 0)?;
    /// engine.delete_log("tenant-7", 0).wait()?;
    /// assert!(matches!(tenant.offsets().wait(), Err(Error::Deleted)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Unusable`] if a broker has used the directory, because its metadata lists the logs. [`Error::Fenced`] if the
    /// deletion fails: the next `open` finds the whole log or none. [`Error::Corrupt`] if a crash has left records of a missing log that
    /// may be this one.
    pub fn delete_log(&self, name: &str, partition: u32) -> Pending<()> {
        let missing = TopicPartition { topic: name.to_owned(), partition: partition.cast_signed() };
        if lock(&self.shared().catalog).missing().contains_key(&missing) {
            return self.shared().queues[0].run(async |shard| shard.delete_missing(missing).await);
        }
        let resolved = lock(&self.shared().catalog).resolve_for_deletion(name, partition);
        match resolved {
            Ok(Some((name, id))) => {
                self.shared().queue_of(id).run_removal(async move |shard| shard.delete(&name, id).await)
            }
            Ok(None) => self.shared().queues[0].run(async |_| Ok(())),
            Err(error) => Pending::ready(Err(error)),
        }
    }

    /// Begins a [`Batch`]: appends, truncations and deletions in several logs, of which a crash leaves all or none.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// let (results, cursor) = (engine.log("results", 0)?, engine.log("cursor", 0)?);
    /// let mut batch = engine.batch();
    /// batch.append(&results, [Record::new("resized")]).append(&cursor, [Record::new("42")]);
    /// batch.commit().wait()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn batch(&self) -> Batch {
        Batch::new(self.clone())
    }

    /// The name and partition of every log, sorted. A broker's internal topics are left out.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// engine.log("orders", 3)?;
    /// assert_eq!(engine.logs(), [("orders".to_owned(), 3)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn logs(&self) -> Vec<(String, u32)> {
        lock(&self.shared().catalog).names()
    }

    /// Completes the operations that have started, writes all logs to their files, ends the engine's threads and releases the
    /// directory. It blocks meanwhile. Waits for new records, and later operations of all handles, fail with [`Error::Closed`].
    ///
    /// Acknowledged records are safe without it, but the next `open` has to recover them.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// engine.close()?;
    /// assert!(matches!(log.offsets().wait(), Err(Error::Closed)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If the engine has failed earlier, or cannot write its files now. The directory is released then too, unless a
    /// stalled disk has not completed its writes 30 s after a failure. It then stays locked until the process exits.
    pub fn close(self) -> Result<(), Error> {
        self.0.close()
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.0.shared
    }

    /// An engine whose shards the caller runs.
    #[cfg(test)]
    pub(super) fn without_threads(shared: Arc<Shared>) -> Engine {
        Engine(Arc::new(Inner { shared, state: Mutex::new(State::Closed(Ok(()))) }))
    }
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("options", &self.shared().options).finish_non_exhaustive()
    }
}

impl Inner {
    fn close(&self) -> Result<(), Error> {
        self.shared.queues.iter().for_each(|queue| queue.close(Error::Closed));
        if IS_ENGINE_THREAD.get() {
            return Ok(());
        }
        // The lock is held while the thread is joined, so that a concurrent call waits too.
        let mut state = lock(&self.state);
        let outcome = match std::mem::replace(&mut *state, State::Closed(Ok(()))) {
            State::Closed(outcome) => outcome,
            State::Running(thread) => thread.join().unwrap_or_else(|panic| {
                Err(Error::Crashed(format!("its thread panicked: {}", panic_message(&*panic))))
            }),
        };
        *state = State::Closed(outcome.clone());
        outcome
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let is_running = matches!(*lock(&self.state), State::Running(_));
        if is_running && let Err(error) = self.close() {
            tracing::error!(
                event = "engine_close_failed",
                "Failed to close the engine cleanly. The next open recovers its logs: {error}"
            );
        }
    }
}

/// Fails all operations that are left when the shards have stopped, for whatever reason.
struct AbandonOnDrop<'a>(&'a Shared);

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        self.0.queues.iter().for_each(|queue| queue.abandon());
    }
}

/// The life of an engine. Each shard sends one message to `ready` when it serves.
fn run(dir: &Path, shared: &Arc<Shared>, ready: Sender<()>) -> Result<(), Error> {
    IS_ENGINE_THREAD.set(true);
    let _abandon = AbandonOnDrop(shared);
    let mut dir_lock = DirLock::acquire(dir).map_err(Error::of_lock)?;
    directory::check_is_standalone(dir)?;
    directory::check_has_no_foreign_log(dir)?;
    let driver = shared.options.driver.select().map_err(|error| Error::Unusable(error.to_string()))?;
    directory::mark_for_broker(dir)?;
    dir_lock.keep_file();
    permissions::restrict(dir);
    let own_dir = dir.to_owned();
    *lock(&shared.missing_at_open) =
        on_reactor(async move |io| missing::update(io, &own_dir).await.map_err(Error::of_snapshot))?;
    let (options, for_shards) = (shared.options.for_engine(dir), Arc::clone(shared));
    let main = move |context: Rc<ShardContext>| {
        IS_ENGINE_THREAD.set(true);
        let shard = Shard::new(&context, Arc::clone(&for_shards));
        // The receiver is gone only if another shard has failed.
        let _sent = ready.send(());
        shard.serve()
    };
    let mut mode = RunMode::new(Hosting::Embedded, Handover::Plain);
    // It takes some milliseconds in a new directory. Otherwise each of the first appends would take two device flushes.
    mode.first_file = FirstFile::Now;
    runtime::run_mode(mode, &driver, options, |context| context, |_, _| (), main).map_err(Error::of_start)?;
    lock(&shared.shutdown_error).take().map_or(Ok(()), Err)
}
