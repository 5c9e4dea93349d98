//! Recovery: turns the content of the log directories into logs that can be served.
//!
//! Each log directory goes through these phases. A phase gets what earlier ones have found as values, and knows of no later one.
//!
//! | phase | gives |
//! |---|---|
//! | `directory`, `past_run` | the checkpoints, and how the last run ended |
//! | `inventory` | the partition directories |
//! | `survey` | each partition's batches in the journals |
//! | `reconciliation` | for each partition, which of its directory, the journal and held files make up its log |
//! | `opening` | the `logs`, as far as checkpoints and segments have them |
//! | `replay` | the same with the batches of the journals |
//! | `settle` | the same, durable in segments |
//! | `seal` | a new base checkpoint, which opens the next generation. Only then may the old journal files be reused. |
//!
//! A crash during recovery is harmless, because the old files stay valid until the new base checkpoint is durable.
//!
//! Recovery runs on one reactor before the shards start. It does not depend on topic configurations or requests.

mod checkpoints;
mod comparison;
mod completeness;
mod derived;
mod directory;
mod holding;
mod inventory;
mod journals;
mod kafkas_offsets;
mod links;
mod logs;
mod loss;
mod opening;
mod past_run;
pub mod preview;
mod put_back;
mod reconciliation;
mod recovery_points;
mod relocation;
mod repairs;
mod replacement;
mod replay;
pub mod resolve;
mod room;
mod scan;
mod seal;
mod settle;
pub mod snapshot;
mod stale;
mod survey;
mod surveyed;
mod takeover;
mod topic_ids;
mod writeback;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use std::sync::Arc;

use directory::Directory;
pub(crate) use directory::REFUSED_MARK;
use holding::Holdings;
pub use links::broken_links;
use logs::OpenLog;
use seal::Settled;
use surveyed::{Surroundings, Surveyed};
pub(crate) use takeover::KAFKAS_CHECKPOINTS;
use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_io::error::{Corruption, StartError};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::handover::Handover;
use thalweg_engine_log::volume::VolumeSeed;
use topic_ids::TopicIds;

/// What to recover, and for how many journals.
#[derive(Clone, Debug)]
pub struct RecoveryOptions {
    pub dirs: Vec<PathBuf>,
    /// The log directories that are known to have failed, and why.
    pub failed_dirs: Vec<(PathBuf, String)>,
    /// The number of commit streams that each directory gets. The files call them shards.
    pub journals: u16,
    pub options: Arc<LogOptions>,
    /// The memory limit for replayed data that is not flushed yet, in bytes.
    pub memory_bytes_max: u64,
}

/// The kind of program that recovers.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryMode {
    pub handover: Handover,
    /// Whether the broker has tiered storage. In a directory that Kafka wrote, a log start offset below the first segment then starts
    /// the log's [remote part](thalweg_engine_log::log::Log::is_remote). After a crash, that offset may be outdated, and so may give a
    /// remote part to a log that is not tiered. Thalweg's own checkpoints keep a remote part in any case.
    pub is_tiered: bool,
    /// Whether the logs may have replicas on other brokers.
    pub in_cluster: bool,
}

/// What recovery did, for the summary that is logged at startup.
#[derive(Clone, Debug, Default)]
pub struct RecoveryReport {
    /// Whether the last shutdown was clean, so that nothing had to be recovered.
    pub clean: bool,
    pub partitions: usize,
    pub replayed_batches: u64,
    pub replayed_bytes: u64,
    /// Journal batches of partitions that no longer exist.
    pub dropped_batches: u64,
    /// Partitions that are not served, and why.
    pub offline_partitions: Vec<(TopicPartition, Corruption)>,
    /// Directories that could not be used, and why.
    pub failed_dirs: Vec<(PathBuf, String)>,
}

impl RecoveryReport {
    fn leave_out(&mut self, dir: &Path, what: &str) {
        tracing::error!(
            event = "log_dir_offline",
            "Log directory {} is offline, and so are its partitions: {what}",
            dir.display()
        );
        self.failed_dirs.push((dir.to_path_buf(), what.to_owned()));
    }

    fn check_any_works(&self, working: usize) -> Result<(), StartError> {
        if working > 0 {
            return Ok(());
        }
        let what = |(dir, what): &(PathBuf, String)| format!("{}: {what}", dir.display());
        let what = self.failed_dirs.iter().map(what).collect::<Vec<_>>().join("; ");
        Err(StartError::Unsupported(format!("all log directories have failed: {what}")))
    }
}

/// The result of recovery: plain data for the shards to start from.
#[derive(Clone, Debug)]
pub struct Recovered {
    pub volumes: Vec<VolumeSeed>,
    /// See [`RecoveryOptions::journals`].
    pub journals: u16,
    pub logs: Vec<LogSeed>,
    /// The moves to another log directory that the last shutdown or crash interrupted. They start again.
    pub relocations: Vec<(PartitionId, PathBuf)>,
    /// The directories of removed partitions. Deleting them may take long, so it happens while the broker runs.
    pub removed: Vec<PathBuf>,
    /// The leader epoch for this run's appends.
    pub leader_epoch: i32,
    pub report: RecoveryReport,
}

/// Recovers all directories.
///
/// # Errors
/// If a partition is in two directories, or no directory can be used. A directory that fails is reported and skipped.
pub async fn recover(io: &Io, options: &RecoveryOptions) -> Result<Recovered, StartError> {
    recover_with(io, options, Handover::Plain).await
}

/// As [`recover`], for directories that are shared as `handover` says.
///
/// # Errors
/// As [`recover`].
pub async fn recover_with(
    io: &Io,
    options: &RecoveryOptions,
    handover: Handover,
) -> Result<Recovered, StartError> {
    recover_as(io, options, RecoveryMode { handover, is_tiered: false, in_cluster: false }).await
}

/// As [`recover`], for any kind of program.
///
/// # Errors
/// As [`recover`].
pub async fn recover_as(
    io: &Io,
    options: &RecoveryOptions,
    mode: RecoveryMode,
) -> Result<Recovered, StartError> {
    let RecoveryMode { handover, is_tiered, in_cluster } = mode;
    let mut report = RecoveryReport { clean: true, ..RecoveryReport::default() };
    for (dir, what) in &options.failed_dirs {
        report.leave_out(dir, what);
    }
    let has_failed = |dir: &&PathBuf| options.failed_dirs.iter().any(|(failed, _)| failed == *dir);
    let mut dirs: Vec<&PathBuf> = options.dirs.iter().filter(|dir| !has_failed(dir)).collect();
    let (links, broken_dirs) = links::report(io, &dirs);
    for (failed, what) in &broken_dirs {
        report.leave_out(failed, what);
        dirs.retain(|dir| *dir != failed);
    }
    let mut topic_ids = TopicIds::read(io, &dirs, handover).await;
    // Check this before anything is written.
    topic_ids.check_no_duplicates(io)?;
    let settled =
        relocation::settle(io, &dirs, report.failed_dirs.is_empty() && links.is_empty(), handover).await;
    let is_outdated = settled.had_copies || !settled.failed.is_empty();
    for (failed, failure) in settled.failed {
        if dirs.contains(&&failed) {
            report.leave_out(&failed, &failure.to_string());
            dirs.retain(|dir| **dir != failed);
        }
    }
    if is_outdated {
        topic_ids = TopicIds::read(io, &dirs, handover).await;
    }
    let mut directories = Vec::new();
    for path in dirs {
        let survey = async {
            Surveyed::of(Directory::read(io, path, options.journals, handover, &links).await?, &topic_ids)
                .await
        };
        directories.extend(survey.await.inspect_err(|error| report.leave_out(path, &explained(io, error))));
    }
    let found: HashSet<_> = directories.iter().flat_map(Surveyed::partitions).collect();
    let taken = directories.iter().flat_map(Surveyed::externally_removed);
    let written_elsewhere = taken.map(|stored| (stored.id, stored.synced.end())).collect();
    let directories =
        run_on_each(io, directories, &mut report, async |it, _| it.hold_missing(&found, in_cluster).await)
            .await;
    let held = Holdings::of_all(directories.iter().map(Surveyed::holdings));
    let all = Surroundings { options, is_tiered, in_cluster, held, written_elsewhere };
    let directories =
        run_on_each(io, directories, &mut report, async |it, report| it.recover(&all, report).await).await;
    report.check_any_works(directories.len())?;
    check_no_partition_is_twice(&directories)?;
    recovery_points::report_losses(&directories).await;
    report.clean = directories.iter().all(|it| it.is_clean);
    let known = directories.iter().map(|directory| directory.logs.leader_epoch()).max().unwrap_or(-1);
    // A log that was lost during a clean stop starts again at offset 0. In the same epoch, its old remote segments would pass
    // for copies of the new records.
    let leader_epoch = if report.clean && !is_tiered { known.max(0) } else { known + 1 };
    let mut recovered = Recovered {
        volumes: Vec::new(),
        journals: options.journals,
        logs: Vec::new(),
        relocations: settled.intents,
        removed: directories.iter().flat_map(|directory| directory.renamed.removed.iter().cloned()).collect(),
        leader_epoch,
        report,
    };
    for directory in directories {
        let dir = directory.dir.path.clone();
        let (volume, logs) = match directory.seal(leader_epoch, options.journals).await {
            Ok(sealed) => sealed,
            Err(error) => {
                recovered.report.leave_out(&dir, &explained(io, &error));
                continue;
            }
        };
        for log in &logs {
            if let (Some(name), Some(corruption)) = (&log.name, &log.corruption) {
                recovered.report.offline_partitions.push((name.clone(), corruption.clone()));
            }
        }
        recovered.volumes.push(volume);
        recovered.logs.extend(logs);
    }
    recovered.report.check_any_works(recovered.volumes.len())?;
    links::share(&links, &mut recovered.volumes);
    recovered.report.partitions = recovered.logs.len();
    Ok(recovered)
}

/// Fails if a partition is in two directories, because it is unknown which has the acknowledged records. This
/// catches the duplicates that only a checkpoint or a completed move reveals.
fn check_no_partition_is_twice(directories: &[Settled]) -> Result<(), StartError> {
    let mut seen: HashMap<PartitionId, PathBuf> = HashMap::new();
    for log in directories.iter().flat_map(|directory| directory.logs.iter()).map(OpenLog::log) {
        if let Some(other) = seen.insert(log.id(), log.directory()) {
            return Err(duplicate(&other, &log.directory()));
        }
    }
    Ok(())
}

fn duplicate(one: &Path, other: &Path) -> StartError {
    StartError::Unsupported(format!(
        "Duplicate log directories for one partition: {} and {}. Move the unwanted one out of log.dirs",
        one.display(),
        other.display()
    ))
}

/// Whether a partition is offline because its directory and the journal disagree, and not because of damage.
pub(crate) fn is_conflict(cause: &Corruption) -> bool {
    cause.is_of_file() && !cause.path.ends_with(REFUSED_MARK)
}

/// Why a directory's recovery has failed, with the fix where it is known.
fn explained(io: &Io, error: &StartError) -> String {
    match error {
        StartError::Io(failure) if failure.is_no_space() => format!(
            "{failure}. Startup needs disk space to flush the journal to segments and to write a \
             checkpoint. No record is lost. {}, and start again",
            room::advice(io, failure)
        ),
        error => error.to_string(),
    }
}

/// Runs one step of recovery on each directory, and takes those offline on which it fails.
async fn run_on_each<T>(
    io: &Io,
    directories: Vec<Surveyed>,
    report: &mut RecoveryReport,
    step: impl AsyncFn(Surveyed, &mut RecoveryReport) -> Result<T, StartError>,
) -> Vec<T> {
    let mut working = Vec::new();
    for directory in directories {
        let path = directory.path().to_owned();
        match step(directory, report).await {
            Ok(next) => working.push(next),
            Err(error) => report.leave_out(&path, &explained(io, &error)),
        }
    }
    working
}
