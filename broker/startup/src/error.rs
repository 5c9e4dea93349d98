//! The reasons for which a start is refused before recovery.

use std::path::PathBuf;

use thalweg_config::{ConfigError, PropertiesError, VariableError};
use thalweg_engine_core::dir_lock::LockError;
use thalweg_lifecycle::FatalError;
use thalweg_lifecycle::backup::BackupError;
use thalweg_lifecycle::identity::IdentityError;

use crate::default_dir::DefaultDirError;
use crate::listeners::LoadError;

/// Why a broker must not start. The message says what to change.
#[derive(Debug, thiserror::Error)]
pub enum StartupError {
    #[error(transparent)]
    Properties(#[from] PropertiesError),
    #[error(transparent)]
    Variable(#[from] VariableError),
    /// A configuration error. `place` names the file or the environment variables.
    #[error("{place}: {source}")]
    Config { place: String, source: ConfigError },
    #[error("cannot determine the number of available CPUs: {0}")]
    Cores(std::io::Error),
    #[error(transparent)]
    DefaultDir(#[from] DefaultDirError),
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error("Duplicate log directory found: {} and {} are the same directory. Remove one from log.dirs", one.display(), other.display())]
    DuplicateDirectory { one: PathBuf, other: PathBuf },
    #[error("the symbolic link {} leads to {}, which cannot be opened: {source}. Mount or restore the target", link.display(), target.display())]
    DanglingLink { link: PathBuf, target: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The configured I/O driver is not available.
    #[error("{0}")]
    Driver(String),
    #[error(transparent)]
    ControlPlane(#[from] FatalError),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("`thalweg migrate --execute` was interrupted, and has left {}. Run it again with the same files", _0.display())]
    MigrationUnfinished(PathBuf),
    #[error(
        "log.dirs have no metadata log, and {} says where `thalweg migrate` has moved the metadata. Start with the file that it \
         got as --to. To serve the records standalone instead, without topic settings and ACLs, remove that mark", _0.display()
    )]
    Migrated(PathBuf),
    #[error("cannot set up tiered storage: {0}")]
    TieredStorage(String),
    #[error(transparent)]
    Listeners(#[from] LoadError),
}

impl StartupError {
    /// The event code of the log line that reports this error, if it has one.
    pub fn event(&self) -> Option<&'static str> {
        match self {
            Self::DefaultDir(_) => Some("log_dirs_required"),
            Self::Lock(LockError::Taken { .. }) => Some("log_dir_locked"),
            Self::Identity(IdentityError::Cluster { .. }) => Some("cluster_id_mismatch"),
            Self::ControlPlane(error) => error.event(),
            Self::Backup(BackupError::Incomplete(_)) => Some("log_dir_incomplete"),
            Self::Backup(BackupError::Member(_)) => Some("member_backup_refused"),
            Self::Backup(BackupError::Library(_)) => Some("library_dir_refused"),
            Self::MigrationUnfinished(_) => Some("migration_unfinished"),
            Self::Migrated(_) => Some("metadata_migrated"),
            _ => None,
        }
    }
}
