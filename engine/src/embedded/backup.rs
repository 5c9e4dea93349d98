//! The engine's own backup: each shard takes a cut of its logs, and copies them beside its other work.

use std::cell::RefCell;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine_core::error::{IoContext, IoFailure};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::{OwnedPermit, Semaphore};
use thalweg_engine_core::recovery::snapshot::{
    BackupTarget, CopiedLog, PinnedLogs, SnapshotError, check_is_whole,
};

use super::bounds::EMBEDDED_REMOVALS_MAX;
use super::snapshot::{absolute, on_reactor};
use super::{Engine, Error, Pending, lock};

impl Engine {
    /// Copies all that is acknowledged to the new directory `path`, with the result that [`Snapshot::backup`](super::Snapshot::backup)
    /// has. It blocks, and [`close`](Self::close) waits for it.
    ///
    /// The copy has each shard's logs as they were at one moment of this call. Nothing that the program does later can disturb it, and
    /// appends, truncations and deletions go on meanwhile. A log frees no disk space until it is copied. A truncation of such a log
    /// copies the segment in which it ends. If the truncated and deleted logs have more files than a quarter of the open file limit,
    /// the next one waits until it is copied, which then happens first.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let (dir, backups) = (tempfile::tempdir()?, tempfile::tempdir()?);
    /// # let (engine, path) = (Engine::open(&dir, Options::default())?, backups.path().join("monday"));
    /// engine.log("events", 0)?.append([Record::new("a")]).wait()?;
    /// engine.backup(&path)?;
    /// assert_eq!(Snapshot::open(&path)?.offsets("events", 0)?, 0..1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Unusable`] if `path` exists, or a broker has used the engine's directory. [`Error::Corrupt`] if any log is damaged or
    /// missing. Nothing is left of the copy then.
    pub fn backup(&self, path: impl AsRef<Path>) -> Result<(), Error> {
        let _alone = lock(&self.shared().backup);
        let dir = self.shared().queues[0].run(async |shard| Ok(shard.dir().to_owned())).wait()?;
        let path = target_outside(&dir, path.as_ref())?;
        let engine = self.clone();
        on_reactor(async move |io| {
            check_is_whole(io, &dir).await.map_err(Error::of_snapshot)?;
            let target = BackupTarget::create(io, &path, like(dir)).await.map_err(Error::of_snapshot)?;
            let mut outcomes = Vec::new();
            for copy in engine.copy_to(&target) {
                outcomes.push(copy.await);
            }
            match outcomes.into_iter().collect::<Result<Vec<_>, _>>() {
                Ok(logs) => target
                    .finish(io, &Vec::from_iter(logs.into_iter().flatten()))
                    .await
                    .map_err(Error::of_snapshot),
                Err(error) => {
                    target.discard(io).await;
                    Err(error)
                }
            }
        })
    }

    /// Starts the copy on every shard.
    pub(super) fn copy_to(&self, target: &BackupTarget) -> Vec<Pending<Vec<CopiedLog>>> {
        let copies = self.shared().queues.iter().zip(std::iter::repeat(target.clone()));
        copies
            .map(|(queue, target)| {
                queue.run(async move |shard| shard.copy_to(&target).await.map_err(Error::of_snapshot))
            })
            .collect()
    }
}

/// Keeps a shard's truncations and deletions from destroying what its backup has not copied yet.
pub(super) struct Backups {
    /// Each truncation or deletion holds a permit, after its log's append lock. A cut takes all.
    removals: Semaphore,
    running: RefCell<Option<Rc<PinnedLogs>>>,
}

impl Backups {
    pub fn new() -> Backups {
        Backups { removals: Semaphore::new(EMBEDDED_REMOVALS_MAX), running: RefCell::default() }
    }

    pub async fn run(
        &self,
        cut: impl Future<Output = Result<Rc<PinnedLogs>, SnapshotError>>,
        target: &BackupTarget,
    ) -> Result<Vec<CopiedLog>, SnapshotError> {
        let no_removals = self.removals.acquire(EMBEDDED_REMOVALS_MAX).await;
        let logs = cut.await?;
        assert!(self.running.replace(Some(Rc::clone(&logs))).is_none(), "two backups of one shard overlap");
        drop(no_removals);
        let copied = logs.copy_to(target).await;
        self.running.take();
        copied
    }

    /// Returns once records of these logs may be removed, for as long as the permit is held.
    pub async fn begin_removal(&self, ids: impl IntoIterator<Item = PartitionId>) -> OwnedPermit {
        let permit = self.removals.acquire(1).await;
        let running = self.running.borrow().clone();
        if let Some(logs) = running {
            for id in ids {
                logs.release(id).await;
            }
        }
        permit
    }

    /// As [`begin_removal`](Self::begin_removal), for work that can wait until no backup runs.
    pub fn try_begin_removal(&self) -> Option<OwnedPermit> {
        self.removals.try_acquire(1).filter(|_| self.running.borrow().is_none())
    }
}

/// The absolute form of `path`, unless that is inside `dir`.
pub(super) fn target_outside(dir: &Path, path: &Path) -> Result<PathBuf, Error> {
    let path = absolute(path)?;
    if let Some(parent) = path.parent()
        && canonical(parent)?.starts_with(canonical(dir)?)
    {
        return Err(Error::Unusable(format!(
            "cannot write a backup to {}: name a new directory outside that of the logs",
            path.display()
        )));
    }
    Ok(path)
}

/// Returns a function that makes a directory permit others no more than `original` does.
pub(super) fn like(original: PathBuf) -> impl FnOnce(&Path) -> std::io::Result<()> {
    move |copy| {
        let (mode, allowed) = (copy.metadata()?.mode(), original.metadata()?.mode() | !0o077);
        if mode & allowed == mode {
            Ok(())
        } else {
            std::fs::set_permissions(copy, PermissionsExt::from_mode(mode & allowed))
        }
    }
}

fn canonical(path: &Path) -> Result<PathBuf, IoFailure> {
    path.canonicalize().context("resolve", path)
}
