//! The changes that `thalweg migrate` makes in the log directories of a single broker. No partition of a topic is touched.
//!
//! Invariant: the metadata log changes only while the [`COMMITTED`] mark keeps all brokers out, in steps that can be repeated.

use std::path::{Path, PathBuf};

use thalweg_engine_core::format::epoch_checkpoint::{self, EpochStart};
use thalweg_engine_core::format::meta_properties::{self, MetaProperties, MetaVersion};
use thalweg_engine_core::format::{partition_metadata, snapshot};
use thalweg_engine_core::handover::KRAFT_MARK_NAME;
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_engine_core::log::FileKind;
use thalweg_lifecycle::DEPARTURE_FILE;
use thalweg_lifecycle::backup::MANIFEST_NAME;
use thalweg_lifecycle::identity::SESSION_FILE;
use thalweg_metadata::{METADATA_LOG, METADATA_TOPIC};
use thalweg_protocol::batch::BatchHeaderWalker;
use thalweg_startup::migration::{COMMITTED, FINISHED, STAGED, marks};

use super::Result;
use super::files::{self, Access};
use super::log_dir::{self, Lock, LogDirs};
use super::restore::checkpoints;
use super::standalone::{self, StoredBroker};
use crate::failure::Failure;

/// An empty file in a metadata log that no KRaft node may use. Kafka takes it for a snapshot, fails to parse the first 20
/// characters as an offset, and exits with a message that quotes them.
const KAFKA_BARRIER: &str = "run.thalweg.migrate.before.starting.kafka.checkpoint";

/// The content of a file in the metadata log's place. Without it, a combined KRaft node that is started by mistake would found an
/// empty cluster, and treat every log as a stray.
const PLACEHOLDER: &str = "This file keeps Kafka's KRaft mode out, because the metadata has moved to etcd or ZooKeeper.\n\
    Delete it once the cluster has moved to KRaft.\n";

/// The prefix of the files of a retired metadata log. Kafka would not start beside a directory with them.
const RETIRED: &str = "thalweg.retired.";

/// The directories of a broker. Only [`lock`](Self::lock) allows changes.
pub(crate) struct Handover {
    dirs: LogDirs,
    /// The directory of a KRaft controller that is not among them.
    controller: Option<(PathBuf, Lock)>,
    /// Metadata has credentials, so only the broker's user may read it.
    private: Access,
}

impl Handover {
    /// Opens the directories to [`read`](Self::read) them, whether the broker runs or not.
    pub fn inspect(paths: &[PathBuf]) -> Result<Handover> {
        let dirs = LogDirs::open(paths)?;
        if let Some(why) = dirs.offline.first() {
            return Err(Failure::message(format!("Cannot use {why}. Mount it, or remove it from log.dirs.")));
        }
        if log_dir::is_unused_backup(&dirs.dirs[0])? {
            return Err(Failure::message(format!(
                "log.dirs is a backup ({MANIFEST_NAME}). Restore it first."
            )));
        }
        let private = Access { mode: 0o600, ..Access::at(&dirs.dirs[0].join(meta_properties::FILE_NAME))? };
        Ok(Handover { dirs, controller: None, private })
    }

    /// Locks the directories of a stopped broker. `controller` is the directory of the source's KRaft controller, if it has one.
    pub fn lock(paths: &[PathBuf], controller: Option<&Path>) -> Result<Handover> {
        let Handover { dirs, private, .. } = Handover::inspect(paths)?;
        dirs.check_stopped()?;
        let dirs = dirs.exclusive()?;
        let controller = controller.map(files::resolve).transpose()?.filter(|dir| !dirs.dirs.contains(dir));
        if let Some(dir) = &controller
            && Lock::shared(dir)?.is_none()
        {
            return Err(Failure::message(format!("{} is in use. Stop its controller first.", dir.display())));
        }
        let controller =
            controller.map(|dir| Lock::exclusive(&dir, private).map(|lock| (dir, lock))).transpose()?;
        Ok(Handover { dirs, controller, private })
    }

    pub fn read(&self, is_standalone: bool) -> Result<StoredBroker> {
        standalone::read(&self.dirs, is_standalone)
    }

    fn home(&self) -> &Path {
        &self.dirs.dirs[0]
    }

    fn mark(&self, kind: &str, token: &str) -> PathBuf {
        self.home().join(format!("{kind}{token}"))
    }

    fn remove_marks(&self, kind: &str) -> Result<()> {
        marks(&self.dirs.dirs, kind).iter().try_for_each(|(path, _)| files::remove(path))?;
        self.dirs.dirs.iter().try_for_each(|dir| files::sync_dir(dir))
    }

    /// Stores the segment of a future metadata log.
    pub fn stage(&self, token: &str, segment: &[u8]) -> Result<()> {
        self.remove_marks(STAGED)?;
        self.private.write(&self.mark(STAGED, token), segment)?;
        files::sync_dir(self.home())
    }

    pub fn staged(&self, token: &str) -> Result<Option<Vec<u8>>> {
        files::read(&self.mark(STAGED, token))
    }

    /// Keeps every broker out until [`finish`](Self::finish).
    pub fn commit(&self, token: &str) -> Result<()> {
        self.private.writable_dir().make_dir(&self.mark(COMMITTED, token))?;
        files::sync_dir(self.home())
    }

    /// Retires the old metadata log, installs the staged one if there is one, and lets brokers in. `target` is for the operator.
    pub fn finish(&self, token: &str, target: &str, is_for_store: bool) -> Result<()> {
        if let Some((dir, _)) = &self.controller {
            self.bar_kafka(&dir.join(METADATA_LOG))?;
        }
        remove_placeholders(&self.dirs.dirs)?;
        for dir in &self.dirs.dirs {
            self.retire_log(dir)?;
            [SESSION_FILE, KRAFT_MARK_NAME, DEPARTURE_FILE]
                .iter()
                .try_for_each(|name| files::remove(&dir.join(name)))?;
            if is_for_store {
                downgrade_identity(dir)?;
                if log_dir::is_kafkas(dir)?
                    && log_dir::identity(dir)?.is_some_and(|it| it.directory_id.is_some())
                {
                    self.private.write(&dir.join(METADATA_LOG), PLACEHOLDER.as_bytes())?;
                }
            }
            checkpoints::forget(dir, &[METADATA_TOPIC.to_owned()].into())?;
            let access = Access::at(&dir.join(meta_properties::FILE_NAME))?;
            log_dir::write_clean_shutdown(dir, access, &[], |topic| topic != METADATA_TOPIC)?;
        }
        if let Some(segment) = self.staged(token)? {
            self.install(&segment)?;
        }
        self.remove_marks(FINISHED)?;
        self.private.write(
            &self.mark(FINISHED, token),
            format!("The metadata has moved to {target}.\n").as_bytes(),
        )?;
        files::sync_dir(self.home())?;
        [COMMITTED, STAGED].into_iter().try_for_each(|kind| self.remove_marks(kind))
    }

    /// Removes the metadata log in `dir`, and keeps its segments and snapshots.
    fn retire_log(&self, dir: &Path) -> Result<()> {
        let (log, time) = (dir.join(METADATA_LOG), jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ"));
        let has_records = |name: &&String| {
            name.ends_with(".log") || name.ends_with(".checkpoint") && *name != KAFKA_BARRIER
        };
        for name in files::list(&log)?.iter().filter(has_records) {
            let content = files::read(&log.join(name))?.unwrap_or_default();
            self.private.write(&dir.join(format!("{RETIRED}{time}.{name}")), &content)?;
        }
        files::sync_dir(dir)?;
        files::remove(&log)
    }

    /// Creates a metadata log as a clean shutdown leaves it.
    fn install(&self, segment: &[u8]) -> Result<()> {
        let log = self.home().join(METADATA_LOG);
        let mut walker = BatchHeaderWalker::checked(segment);
        let batches = std::iter::from_fn(|| walker.next_view()).flatten();
        let (epoch, end) =
            batches.last().map_or((0, 0), |(_, last)| (last.leader_epoch(), last.last_offset() + 1));
        self.private.writable_dir().make_dir(&log)?;
        for (path, content) in [
            (log.join(partition_metadata::FILE_NAME), &partition_metadata::encode(METADATA_TOPIC_ID)[..]),
            (
                log.join(epoch_checkpoint::FILE_NAME),
                &epoch_checkpoint::encode(&[EpochStart { epoch, start_offset: 0 }]),
            ),
            (FileKind::Snapshot.path(&log, end), &snapshot::encode(&[])),
            (FileKind::Index.path(&log, 0), &[]),
            (FileKind::Log.path(&log, 0), segment),
        ] {
            self.private.write(&path, content)?;
        }
        self.bar_kafka(&log)
    }

    fn bar_kafka(&self, log: &Path) -> Result<()> {
        self.private.write(&log.join(KAFKA_BARRIER), &[])?;
        files::sync_dir(log)
    }
}

/// Lets a metadata log be created again, in those of the directories that are on this machine.
pub(crate) fn remove_placeholders(dirs: &[PathBuf]) -> Result<()> {
    dirs.iter()
        .map(|dir| dir.join(METADATA_LOG))
        .filter(|log| log.is_file())
        .try_for_each(|log| files::remove(&log))
}

/// Whether a migration has retired this metadata log of a KRaft controller.
pub(crate) fn is_retired(log: &Path) -> bool {
    log.join(KAFKA_BARRIER).exists()
}

/// Rewrites `meta.properties` in version 0, the only one that Kafka accepts with ZooKeeper.
fn downgrade_identity(dir: &Path) -> Result<()> {
    let Some(old) = log_dir::identity(dir)?.filter(|old| old.version == MetaVersion::KRaft) else {
        return Ok(());
    };
    // A comment shows that Kafka has used the directory.
    let comment: &[u8] = if log_dir::is_kafkas(dir)? { b"#Converted from Kafka's version 1\n" } else { b"" };
    let new = meta_properties::encode(&MetaProperties { version: MetaVersion::ZooKeeper, ..old });
    let path = dir.join(meta_properties::FILE_NAME);
    Access::at(&path)?.replace(&path, &[comment, &new].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_migration_is_not_taken_for_a_broker_and_plans_run_side_by_side() {
        let home = tempfile::tempdir().unwrap();
        let dirs = [home.path().to_owned()];
        std::fs::write(dirs[0].join(meta_properties::FILE_NAME), "version=0\nbroker.id=1\ncluster.id=c\n")
            .unwrap();
        let refusal = || Handover::lock(&dirs, None).err().unwrap().text();
        let executing = Handover::lock(&dirs, None).unwrap();
        assert!(refusal().contains("another thalweg migrate"), "{}", refusal());
        drop(executing);
        let _plans = [Handover::inspect(&dirs).unwrap(), Handover::inspect(&dirs).unwrap()];
        assert!(refusal().contains("migration"), "{}", refusal());
    }
}
