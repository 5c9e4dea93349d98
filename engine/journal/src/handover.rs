//! The files by which a log directory passes between Thalweg and a Kafka broker.
//!
//! Kafka cannot read the journals, so it must not start while they hold acknowledged records. It refuses a log directory with a
//! subdirectory that is no partition, and prints its name. The *guard* is such a subdirectory: recovery creates it before the first
//! append, and a clean shutdown removes it last.
//!
//! Invariant: until a KRaft broker has registered, its guard keeps a copy of the clean shutdown marker that
//! was found at startup. So a start that ends before registration neither loses the previous broker epoch nor
//! invents one.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::format::clean_shutdown;
use thalweg_engine_format::format::clean_shutdown::NO_BROKER_EPOCH;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{ensure_dir, read_file, replace_file, sync, unlink};

use crate::disk::purge;

/// The guard of a KRaft broker. It has no `-`, so it is not the name of a partition.
pub const GUARD_NAME: &str = "thalweg.running.stop.thalweg.cleanly.before.starting.kafka";

/// The guard of a broker that is not in a KRaft cluster. Earlier releases treat [`GUARD_NAME`] as the mark of
/// a KRaft cluster.
pub const PLAIN_GUARD_NAME: &str = "thalweg.not.shut.down.stop.thalweg.cleanly.before.starting.kafka";
/// A log directory with either of these guards has not been shut down cleanly.
pub const GUARD_NAMES: [&str; 2] = [GUARD_NAME, PLAIN_GUARD_NAME];

/// A file that says that Thalweg's last run in this directory was as a broker of a KRaft cluster.
pub const KRAFT_MARK_NAME: &str = "thalweg.kraft";

/// An empty file that marks a backup as that of a cluster member.
pub const MEMBER_BACKUP_MARK_NAME: &str = "thalweg.backup.member";

/// An empty file that says that an `Engine` has opened this directory of a standalone broker. The broker's next
/// start keeps the logs of deleted topics, because they may have new records, and then removes the file.
pub const ENGINE_MARK_NAME: &str = "thalweg.embedded";

/// An empty file that says that the directory's standalone broker has other log directories too.
pub const MULTIPLE_DIRS_MARK_NAME: &str = "thalweg.multiple.log.dirs";

/// A directory that exists while a backup or a restore writes to a log directory. It has no `-`, so Kafka refuses to start too.
pub const INCOMPLETE_NAME: &str = "thalweg.incomplete";

/// The directory of the metadata log, Kafka's or a standalone broker's.
pub const METADATA_LOG_NAME: &str = "__cluster_metadata-0";

/// A file in the guard directory: a copy of the clean shutdown marker.
const PREVIOUS_NAME: &str = "previous.shutdown";

/// A file in the guard directory: no broker has registered with this log directory since it got the KRaft mark.
const UNREGISTERED_NAME: &str = "unregistered";

/// A file in the guard directory that explains it. It also keeps backup tools from dropping an empty directory.
const README_NAME: &str = "README";

const README: &str = "Thalweg is running, or was not shut down cleanly. Its write-ahead log may hold acknowledged records that Kafka\n\
    cannot read, so this directory keeps Kafka from starting. Start Thalweg and shut it down cleanly, which removes it.\n\n\
    If you remove it yourself, Kafka starts without those records, and fetches them from other replicas if there are any.\n";

const KRAFT_MARK: &str = "This log directory belongs to a broker of a KRaft cluster.\n";

/// Which kind of Kafka broker may take over the log directories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Handover {
    /// None, or a Kafka broker under ZooKeeper.
    #[default]
    Plain,
    /// A Kafka broker under KRaft controllers. Kafka's metadata log is not opened, the directories are
    /// guarded, and a clean shutdown stores the broker epoch.
    KRaft,
}

/// The broker epoch of the clean shutdown before this start, or [`NO_BROKER_EPOCH`]. Call it after recovery.
///
/// # Errors
/// If the file cannot be read.
pub async fn previous_broker_epoch(io: &Io, dir: &Path) -> Result<i64, IoFailure> {
    let marker = read_file(io, &previous_path(dir)).await?;
    Ok(marker.and_then(|bytes| clean_shutdown::decode(&bytes)).map_or(NO_BROKER_EPOCH, |it| it.broker_epoch))
}

/// Makes the next start see a crash, unless a clean shutdown follows. Call it once the broker has registered.
///
/// # Errors
/// The error of the step that failed.
pub async fn forget_previous_broker_epoch(io: &Io, dir: &Path) -> Result<(), IoFailure> {
    unlink(io, &previous_path(dir)).await?;
    unlink(io, &dir.join(GUARD_NAME).join(UNREGISTERED_NAME)).await?;
    sync(io, &dir.join(GUARD_NAME)).await
}

fn previous_path(dir: &Path) -> PathBuf {
    dir.join(GUARD_NAME).join(PREVIOUS_NAME)
}

/// Creates the guard and then the KRaft mark, durably. `marker`: the content of the clean shutdown marker, if there is one.
pub async fn guard(io: &Io, dir: &Path, marker: Option<Vec<u8>>) -> Result<(), IoFailure> {
    let guard = create_guard(io, dir, GUARD_NAME).await?;
    remove_guard(io, dir, PLAIN_GUARD_NAME).await?;
    if let Some(marker) = marker {
        replace_file(io, &previous_path(dir), marker.into()).await?;
    }
    if !is_kraft(io, dir).await? {
        write_if_missing(io, &guard.join(UNREGISTERED_NAME), "").await?;
    }
    write_if_missing(io, &dir.join(KRAFT_MARK_NAME), KRAFT_MARK).await
}

/// Creates the guard with this name durably, and returns its path.
pub async fn create_guard(io: &Io, dir: &Path, name: &str) -> Result<PathBuf, IoFailure> {
    let guard = dir.join(name);
    ensure_dir(io, &guard).await?;
    sync(io, dir).await?;
    write_if_missing(io, &guard.join(README_NAME), README).await?;
    Ok(guard)
}

/// Lets Kafka start, after a clean shutdown. A directory with which no broker has registered yet may also return to its former mode.
pub async fn hand_back(io: &Io, dir: &Path) -> Result<(), IoFailure> {
    match read_file(io, &dir.join(GUARD_NAME).join(UNREGISTERED_NAME)).await? {
        Some(_) => release(io, dir).await,
        None => remove_guard(io, dir, GUARD_NAME).await,
    }
}

pub async fn remove_guard(io: &Io, dir: &Path, name: &str) -> Result<(), IoFailure> {
    let guard = dir.join(name);
    if io.list_dir(&guard).await.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return Ok(());
    }
    purge(io, &guard).await;
    sync(io, dir).await
}

/// Removes the KRaft mark and the guard from a directory that leaves its KRaft cluster. The mark goes first:
/// without the guard, it would mean that Kafka may have run.
pub async fn release(io: &Io, dir: &Path) -> Result<(), IoFailure> {
    unlink(io, &dir.join(KRAFT_MARK_NAME)).await?;
    sync(io, dir).await?;
    remove_guard(io, dir, GUARD_NAME).await
}

/// Whether the directory has the KRaft mark, which means that it is used by a KRaft broker.
pub async fn is_kraft(io: &Io, dir: &Path) -> Result<bool, IoFailure> {
    Ok(read_file(io, &dir.join(KRAFT_MARK_NAME)).await?.is_some())
}

async fn write_if_missing(io: &Io, path: &Path, text: &'static str) -> Result<(), IoFailure> {
    match read_file(io, path).await? {
        Some(_) => Ok(()),
        None => replace_file(io, path, Bytes::from_static(text.as_bytes())).await,
    }
}
