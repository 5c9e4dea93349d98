//! The empty files by which a standalone broker and an embedded engine, which reads no metadata, inform each other.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_core::handover::{ENGINE_MARK_NAME, MULTIPLE_DIRS_MARK_NAME};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::small_file::write_synced;

use crate::departure::Departure;

/// The marks in the log directories at startup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryMarks {
    /// An embedded engine has opened one of the directories since a broker last loaded its metadata.
    pub has_engine_run: bool,
    pub departure: Departure,
    missing: Vec<PathBuf>,
    outdated: Vec<PathBuf>,
}

impl DirectoryMarks {
    /// Looks at the usable directories. `has_multiple_dirs` also counts those that are offline.
    pub(crate) fn read(dirs: &[PathBuf], has_multiple_dirs: bool) -> DirectoryMarks {
        let paths = |name| dirs.iter().map(move |dir| dir.join(name));
        let mut outdated: Vec<_> = paths(ENGINE_MARK_NAME).filter(|path| path.exists()).collect();
        let has_engine_run = !outdated.is_empty();
        let (present, mut missing): (Vec<_>, Vec<_>) =
            paths(MULTIPLE_DIRS_MARK_NAME).partition(|path| path.symlink_metadata().is_ok());
        if !has_multiple_dirs {
            missing.clear();
            outdated.extend(present);
        }
        DirectoryMarks { has_engine_run, departure: Departure::read(dirs), missing, outdated }
    }

    /// Creates and removes marks durably. Call it once the metadata accounts for all logs. A failure is only logged,
    /// because a broker must start on a full disk.
    pub async fn update(&self, io: &Io) {
        for path in &self.missing {
            let created = write_synced(io, path, Bytes::new()).await.map_err(io::Error::other);
            sync_change(io, path, created).await;
        }
        for path in &self.outdated {
            sync_change(io, path, io.unlink(path).await).await;
        }
    }
}

async fn sync_change(io: &Io, path: &Path, changed: io::Result<()>) {
    let synced = match (changed, path.parent()) {
        (Ok(()), Some(dir)) => io.sync_dir(dir).await,
        (changed, _) => changed,
    };
    if let Err(error) = synced {
        tracing::warn!(
            "Failed to update the marker file {}: {error}. The next start retries.",
            path.display()
        );
    }
}
