//! Starts and stops the shards: it probes the machine, runs recovery, starts one thread per shard, and
//! finally writes the clean shutdown markers.

mod cores;
mod hosting;
mod late_write;
mod start_gate;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use cores::Cores;
use hosting::Halt;
pub use hosting::{Hosting, panic_message, spawn_embedded};
use start_gate::StartGate;
use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_io::error::{IoFailure, StartError};
use thalweg_engine_io::id::{PartitionId, ShardId};
use thalweg_engine_io::io::{
    Capabilities, Driver, DriverChoice, DriverOptions, SelectedDriver, available_bytes, disable_prefault,
};
use thalweg_engine_io::reactor::{Io, Mesh, MeshEnd, spawn_shard};
use thalweg_engine_journal::handover::Handover;
use thalweg_engine_journal::journal::{FirstFile, Seat};
use thalweg_engine_log::volume::SharedSyncs;
use thalweg_engine_storage::clean::CleanerOptions;
pub use thalweg_engine_storage::storage::{CleanStop, write_clean_stop};
use thalweg_engine_storage::storage::{Storage, StorageSeed};

use crate::bounds::{LATE_WRITE_TIMEOUT, RECOVERY_WORKERS, WRITE_BEHIND_SHARE};
use crate::recovery::{Recovered, RecoveryMode, RecoveryOptions, RecoveryReport, recover_as};

/// The engine's settings.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    pub dirs: Vec<PathBuf>,
    pub shards: u16,
    /// The number of commit streams in each directory, which the shards share evenly. It must divide `shards`.
    pub journals: u16,
    /// Upper bound of each journal, bytes.
    pub journal_bytes_max: u64,
    /// Maximum dirty bytes in the page cache for logs with `durability=os` or `memory`, over all shards.
    /// None: a share of the available memory.
    pub write_behind_bytes: Option<u64>,
    /// A log with `durability=disk` bypasses the journal, and writes only to its segments, if it has this
    /// many bytes in flight.
    pub direct_bytes_min: u64,
    /// Whether logs that bypass the journal share their syncs.
    pub shared_syncs: SharedSyncs,
    /// Memory for tails, indexes and spans of all shards together, bytes.
    pub cache_bytes: u64,
    /// Throttle for a shard's cold reads for consumers while it receives appends, bytes per second. None: unlimited.
    pub cold_read_rate: Option<u64>,
    /// The logs may have replicas on other brokers, so the caller sets each high watermark
    /// (`Log::advance_high_watermark`).
    pub in_cluster: bool,
    /// The longest time for which a shard busy-polls before its thread sleeps. Zero disables busy polling.
    pub idle_poll: Duration,
    /// The options of partitions found on disk, until the server sets those of their topic.
    pub default_log_options: LogOptions,
    pub retention_check_interval: Duration,
    pub cleaner: CleanerOptions,
}

/// The resources that the engine passes to each shard's code.
pub struct ShardContext {
    pub id: ShardId,
    pub shards: u16,
    pub io: Io,
    pub storage: Rc<Storage>,
}

/// Opens and recovers every directory, then runs `main` once per shard, each on its own pinned thread. `make`
/// builds the shard's context, which cross-shard calls receive; `attach` gives the context its end of the
/// mesh. Returns when every shard's `main` has returned. The shards run on the driver that
/// [`DriverChoice::Auto`] selects.
///
/// # Errors
/// Why the engine cannot start, and what to change.
///
/// A panic on a shard's thread ends the process.
pub fn run<C: 'static>(
    options: EngineOptions,
    make: impl Fn(ShardContext) -> C + Send + Sync + 'static,
    attach: impl Fn(&C, Mesh<C>) + Send + Sync + 'static,
    main: impl AsyncFn(Rc<C>) + Send + Sync + 'static,
) -> Result<(), StartError> {
    let driver = DriverChoice::Auto.select().map_err(|error| StartError::Unsupported(error.to_string()))?;
    run_on(&driver, options, make, attach, main)
}

/// Like [`run`], on this driver.
///
/// # Errors
/// As [`run`].
pub fn run_on<C: 'static>(
    driver: &SelectedDriver,
    options: EngineOptions,
    make: impl Fn(ShardContext) -> C + Send + Sync + 'static,
    attach: impl Fn(&C, Mesh<C>) + Send + Sync + 'static,
    main: impl AsyncFn(Rc<C>) + Send + Sync + 'static,
) -> Result<(), StartError> {
    run_with(driver, options, Handover::Plain, make, attach, main)
}

/// Like [`run_on`], with directories that are shared as `handover` says.
///
/// # Errors
/// As [`run`].
pub fn run_with<C: 'static>(
    driver: &SelectedDriver,
    options: EngineOptions,
    handover: Handover,
    make: impl Fn(ShardContext) -> C + Send + Sync + 'static,
    attach: impl Fn(&C, Mesh<C>) + Send + Sync + 'static,
    main: impl AsyncFn(Rc<C>) + Send + Sync + 'static,
) -> Result<(), StartError> {
    run_as(Hosting::Dedicated, driver, options, handover, make, attach, main)
}

/// Like [`run_with`], in a process that may belong to another program.
///
/// # Errors
/// As [`run`]. With [`Hosting::Embedded`], also if a shard panics.
pub fn run_as<C: 'static>(
    hosting: Hosting,
    driver: &SelectedDriver,
    options: EngineOptions,
    handover: Handover,
    make: impl Fn(ShardContext) -> C + Send + Sync + 'static,
    attach: impl Fn(&C, Mesh<C>) + Send + Sync + 'static,
    main: impl AsyncFn(Rc<C>) + Send + Sync + 'static,
) -> Result<(), StartError> {
    run_mode(RunMode::new(hosting, handover), driver, options, make, attach, main)
}

/// The kind of program that runs the engine.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RunMode {
    pub hosting: Hosting,
    pub handover: Handover,
    /// Whether the program has tiered storage: see [`RecoveryMode`].
    pub is_tiered: bool,
    /// How a shard creates its first journal file.
    pub first_file: FirstFile,
    /// Whether a shard's thread may run the tasks of sleeping shards, which must then obey [`Io::with_lending`]. It has no effect if the
    /// engine is embedded.
    pub lends_shards: bool,
}

impl RunMode {
    /// A program without tiered storage.
    pub fn new(hosting: Hosting, handover: Handover) -> RunMode {
        RunMode { hosting, handover, is_tiered: false, first_file: hosting.first_file(), lends_shards: false }
    }
}

/// Like [`run_as`], for any kind of program.
///
/// # Errors
/// As [`run_as`].
pub fn run_mode<C: 'static>(
    mode: RunMode,
    driver: &SelectedDriver,
    options: EngineOptions,
    make: impl Fn(ShardContext) -> C + Send + Sync + 'static,
    attach: impl Fn(&C, Mesh<C>) + Send + Sync + 'static,
    main: impl AsyncFn(Rc<C>) + Send + Sync + 'static,
) -> Result<(), StartError> {
    let hosting = mode.hosting;
    let capabilities = match hosting {
        Hosting::Dedicated => driver.probe(&options.dirs),
        Hosting::Embedded => driver.probe_within_limits(&options.dirs),
    };
    capabilities.notes.iter().for_each(|note| tracing::warn!(event = "capability_missing", "{note}"));
    let shared = Arc::new(ShardCode {
        make,
        attach,
        main,
        hosting,
        first_file: mode.first_file,
        is_lent: mode.lends_shards && hosting == Hosting::Dedicated && options.shards > 1,
        halt: Halt::for_shards(options.shards),
    });
    let cores = Cores::claim(usize::from(options.shards), hosting);
    let linger = if cores.may_busy_poll { options.idle_poll } else { Duration::ZERO };
    // The threads start before recovery, so a start that fails to create them changes no file. They exit if
    // they get no seed.
    let mut threads = ShardThreads::default();
    let gates = StartGate::for_shards(usize::from(options.shards));
    for ((shard, end), gate) in (0..options.shards).zip(MeshEnd::for_shards(options.shards)).zip(gates) {
        let (shared, driver, capabilities) = (Arc::clone(&shared), driver.clone(), capabilities.clone());
        let (isolate, allow_cpus) = (options.dirs.clone(), cores.shared());
        let driver_options = DriverOptions { isolate, allow_cpus, busy_poll: linger, allow_workers: None };
        let driver = move || driver.open(&capabilities, &driver_options);
        let (sender, receiver) = mpsc::channel();
        threads.senders.push(sender);
        let body = move || {
            let _guard = (hosting == Hosting::Dedicated).then(|| AbortOnUnwind { shard });
            let Ok(seed) = receiver.recv() else { return Ok(None) };
            run_shard(seed, end, gate, &driver, &shared)
        };
        let thread = spawn_shard(format!("shard-{shard}"), cores.of(usize::from(shard)), body);
        let thread =
            thread.map_err(|error| IoFailure::new("start the thread", format!("shard-{shard}"), error))?;
        threads.handles.push(thread);
    }
    let recovered = recover_all(driver, &options, mode, &capabilities)?;
    report(&recovered.report, recovered.leader_epoch);
    for (sender, seed) in threads.senders.iter().zip(seeds(&options, &recovered)) {
        // The send cannot fail, because a thread exits only after it has received its seed.
        let _ = sender.send(seed);
    }
    let clean: Option<Vec<_>> = threads.join()?.into_iter().collect();
    if let Some(shards) = clean {
        with_reactor(driver, &capabilities, 1, |io| async move { write_clean_stop(&io, &shards).await })??;
    }
    Ok(())
}

/// The threads of the shards. Dropping it ends those that have no seed, and waits for them.
#[derive(Default)]
struct ShardThreads {
    senders: Vec<mpsc::Sender<StorageSeed>>,
    handles: Vec<JoinHandle<Result<Option<CleanStop>, StartError>>>,
}

impl ShardThreads {
    /// Waits for all threads, also if one has failed.
    fn join(&mut self) -> Result<Vec<Option<CleanStop>>, StartError> {
        self.senders.clear();
        let outcomes: Vec<_> = self.handles.drain(..).map(JoinHandle::join).collect();
        let outcomes = (0..).zip(outcomes);
        outcomes
            .map(|(shard, outcome)| outcome.unwrap_or_else(|panic| Err(panicked(shard, &*panic))))
            .collect()
    }
}

impl Drop for ShardThreads {
    fn drop(&mut self) {
        // Threads are left only if the start has failed, and that error is reported.
        drop(self.join());
    }
}

fn panicked(shard: u16, panic: &(dyn std::any::Any + Send)) -> StartError {
    StartError::Shard { shard, what: format!("the thread panicked: {}", panic_message(panic)) }
}

fn recover_all(
    driver: &SelectedDriver,
    options: &EngineOptions,
    mode: RunMode,
    capabilities: &Capabilities,
) -> Result<Recovered, StartError> {
    let mut failed_dirs = capabilities.failed_dirs.clone();
    let mut usable = options.dirs.clone();
    usable.retain(|dir| failed_dirs.iter().all(|(failed, _)| failed != dir));
    failed_dirs.extend(late_write::wait_for_all(&usable, LATE_WRITE_TIMEOUT));
    let recovery = RecoveryOptions {
        dirs: options.dirs.clone(),
        failed_dirs,
        journals: options.journals,
        options: Arc::new(options.default_log_options.clone()),
        // Recovery may use the whole cache budget, because no shard has a cache yet.
        memory_bytes_max: options.cache_bytes,
    };
    let mode =
        RecoveryMode { handover: mode.handover, is_tiered: mode.is_tiered, in_cluster: options.in_cluster };
    with_reactor(driver, capabilities, RECOVERY_WORKERS, |io| async move {
        recover_as(&io, &recovery, mode).await
    })?
}

/// Runs one future on a temporary reactor on this thread, with up to `workers` blocking calls at a time.
/// That reactor reports no stalls.
pub fn with_reactor<T, F: Future<Output = T>>(
    driver: &SelectedDriver,
    capabilities: &Capabilities,
    workers: u32,
    work: impl FnOnce(Io) -> F,
) -> Result<T, StartError> {
    let failed = |error| StartError::Io(IoFailure::new("set up", "the I/O driver", error));
    let options = DriverOptions { allow_workers: Some(workers), ..DriverOptions::default() };
    let io = Io::without_stall_detection(driver.open(capabilities, &options).map_err(failed)?);
    let outcome = io.block_on(work(io.clone())).map_err(failed);
    io.shutdown();
    outcome
}

fn report(report: &RecoveryReport, leader_epoch: i32) {
    if report.clean {
        tracing::info!(
            event = "recovery_not_needed",
            "Loaded {} partitions. No recovery is needed. Leader epoch {leader_epoch}",
            report.partitions
        );
    } else {
        tracing::info!(
            event = "recovery_completed",
            "Recovered {} partitions after an unclean shutdown or a change of their files: replayed {} batches ({} bytes) from the \
             journals and skipped {} batches of deleted or missing partitions. Leader epoch {leader_epoch}",
            report.partitions,
            report.replayed_batches,
            report.replayed_bytes,
            report.dropped_batches
        );
    }
    for (name, corruption) in
        report.offline_partitions.iter().filter(|(_, cause)| !crate::recovery::is_conflict(cause))
    {
        tracing::error!(event = "partition_corrupt", "Partition {name} is offline: {corruption}");
    }
}

/// The initial state of each shard. Every recovered log is assigned to its owning shard.
pub fn seeds(options: &EngineOptions, recovered: &Recovered) -> Vec<StorageSeed> {
    let shards = options.shards;
    let default_options = Arc::new(options.default_log_options.clone());
    let mut logs: Vec<Vec<LogSeed>> = vec![Vec::new(); usize::from(shards)];
    for log in &recovered.logs {
        if let Some(home) = log.id.map(|id: PartitionId| id.owning_shard(shards)) {
            logs[usize::from(home.0)].push(log.clone());
        }
    }
    let of_shard = |shard| {
        let is_here = move |(id, _): &&(PartitionId, PathBuf)| id.owning_shard(shards) == ShardId(shard);
        recovered.relocations.iter().filter(is_here).cloned().collect()
    };
    let write_behind_bytes =
        options.write_behind_bytes.unwrap_or_else(|| available_bytes() / WRITE_BEHIND_SHARE);
    let mut seats = Vec::from_iter(
        recovered.volumes.iter().map(|_| Seat::for_shards(shards, recovered.journals).into_iter()),
    );
    let seed = |(shard, logs): (u16, Vec<LogSeed>)| StorageSeed {
        shard: ShardId(shard),
        shards,
        journals: recovered.journals,
        leader_epoch: recovered.leader_epoch,
        volumes: recovered.volumes.iter().cloned().zip(seats.iter_mut().filter_map(Iterator::next)).collect(),
        logs,
        relocations: of_shard(shard),
        removed: if shard == 0 { recovered.removed.clone() } else { Vec::new() },
        journal_bytes_max: options.journal_bytes_max,
        write_behind_bytes: write_behind_bytes / u64::from(shards),
        direct_bytes_min: options.direct_bytes_min,
        shared_syncs: options.shared_syncs,
        in_cluster: options.in_cluster,
        cold_read_rate: options.cold_read_rate,
        cache_bytes: usize::try_from(options.cache_bytes / u64::from(shards)).unwrap_or(usize::MAX),
        options: Arc::clone(&default_options),
        retention_check_interval: options.retention_check_interval,
        cleaner: options.cleaner.clone(),
    };
    (0..shards).zip(logs).map(seed).collect()
}

/// Aborts the process when its shard panics. Otherwise the other shards would wait forever for this one's
/// responses, and clients would see a half-working broker. Recovery treats the abort like any other crash.
struct AbortOnUnwind {
    shard: u16,
}

impl Drop for AbortOnUnwind {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(
                event = "panic",
                shard = self.shard,
                "A shard panicked. Aborting the process; the next start recovers the logs"
            );
            std::process::abort();
        }
    }
}

/// What each shard's thread runs: see [`run`].
struct ShardCode<Make, Attach, Main> {
    make: Make,
    attach: Attach,
    main: Main,
    hosting: Hosting,
    first_file: FirstFile,
    is_lent: bool,
    halt: Halt,
}

/// Runs one shard from start to shutdown. Returns its partitions if it stopped cleanly.
fn run_shard<C: 'static>(
    seed: StorageSeed,
    end: MeshEnd<C>,
    gate: StartGate,
    driver: &impl Fn() -> std::io::Result<Rc<dyn Driver>>,
    code: &ShardCode<impl Fn(ShardContext) -> C, impl Fn(&C, Mesh<C>), impl AsyncFn(Rc<C>)>,
) -> Result<Option<CleanStop>, StartError> {
    let failed = |error| StartError::Io(IoFailure::new("run", "the I/O driver", error));
    let io = driver().map(if code.is_lent { Io::with_lending } else { Io::new }).map_err(failed)?;
    let (id, shards, is_embedded) = (seed.shard, seed.shards, code.hosting == Hosting::Embedded);
    if is_embedded {
        // The prefault thread has the lowest priority, so a shutdown could not wait for it.
        disable_prefault();
    }
    let mut mesh = None;
    let served = catch_unwind(AssertUnwindSafe(|| {
        let storage = io.block_on(Storage::open_with(code.first_file, &io, seed)).map_err(failed)??;
        if !gate.pass() {
            return Ok(None);
        }
        let context =
            Rc::new((code.make)(ShardContext { id, shards, io: io.clone(), storage: Rc::clone(&storage) }));
        (code.attach)(&context, mesh.insert(end.attach(&io, Rc::clone(&context))).clone());
        let main = async {
            (code.main)(context).await;
            storage.outlast_other_shards().await;
        };
        io.block_on(code.halt.unless_set(id.0, main)).map_err(failed)?;
        Ok(storage.clean_shutdown_state())
    }));
    let served =
        served.unwrap_or_else(
            |panic| if is_embedded { Err(panicked(id.0, &*panic)) } else { resume_unwind(panic) },
        );
    if is_embedded && served.is_err() {
        code.halt.set();
    }
    io.shutdown();
    if let Some(mesh) = mesh.filter(|_| is_embedded) {
        mesh.release_context();
    }
    served
}

#[cfg(test)]
mod tests {
    use thalweg_engine_io::bounds::STALL_WARN;

    use super::*;

    #[test]
    fn a_recovery_that_blocks_is_not_a_stalled_shard() {
        let driver = DriverChoice::Auto.select().unwrap();
        let capabilities = driver.probe_within_limits(&[] as &[PathBuf]);
        let stalls = with_reactor(&driver, &capabilities, 1, |io| async move {
            std::thread::sleep(4 * STALL_WARN);
            // A poll is judged when it has ended.
            io.yield_now().await;
            io.stalls()
        });
        assert_eq!(stalls.unwrap().over_warn, 0);
    }
}
