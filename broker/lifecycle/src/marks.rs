//! The small files by which a standalone broker informs its next start, and it and an embedded engine, which reads no metadata, inform
//! each other.

use std::io;
use std::path::{Path, PathBuf};

use thalweg_config::BrokerConfig;
use thalweg_engine_core::handover::{ENGINE_MARK_NAME, MULTIPLE_DIRS_MARK_NAME};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::small_file::rename_into_place;

use crate::departure::Departure;

/// The broker has run with an authorizer, or was restored from a backup with ACLs.
pub const AUTHORIZER_MARK_NAME: &str = "thalweg.authorizer";

/// The marks in the log directories at startup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryMarks {
    /// An embedded engine has opened one of the directories since a broker last loaded its metadata.
    pub has_engine_run: bool,
    /// See [`AUTHORIZER_MARK_NAME`].
    pub expects_authorizer: bool,
    /// The number of log directories at the last start, if `log.dirs` lists fewer now.
    pub more_dirs: Option<usize>,
    pub departure: Departure,
    /// The marks to write, with their content.
    missing: Vec<(PathBuf, String)>,
    outdated: Vec<PathBuf>,
}

/// The number of log directories that a mark counts. An empty one stands for two, and none for one.
fn dir_count(mark: &Path) -> usize {
    let count = || std::fs::read_to_string(mark).ok()?.trim().parse().ok();
    if mark.symlink_metadata().is_ok() { count().unwrap_or(2) } else { 1 }
}

impl DirectoryMarks {
    /// Looks at the usable directories.
    pub(crate) fn read(dirs: &[PathBuf], config: &BrokerConfig) -> DirectoryMarks {
        let paths = |name| dirs.iter().map(move |dir| dir.join(name));
        let mut outdated: Vec<_> = paths(ENGINE_MARK_NAME).filter(|path| path.exists()).collect();
        let has_engine_run = !outdated.is_empty();
        let (mut missing, mut more_dirs, count) = (Vec::new(), None, config.log_dirs.len());
        for path in paths(MULTIPLE_DIRS_MARK_NAME) {
            let marked = dir_count(&path);
            more_dirs = more_dirs.max((marked > count).then_some(marked));
            match count {
                _ if marked == count => (),
                1 => outdated.push(path),
                2 => missing.push((path, String::new())),
                _ => missing.push((path, format!("{count}\n"))),
            }
        }
        let (marked, unmarked): (Vec<_>, Vec<_>) =
            paths(AUTHORIZER_MARK_NAME).partition(|path| path.exists());
        let expects_authorizer = !marked.is_empty();
        if config.authorizer.is_some() {
            missing.extend(unmarked.into_iter().map(|path| (path, String::new())));
        } else {
            // A broker that may start without an authorizer has no ACLs, or has been told to ignore them.
            outdated.extend(marked);
        }
        let departure = Departure::read(dirs);
        DirectoryMarks { has_engine_run, expects_authorizer, more_dirs, departure, missing, outdated }
    }

    /// Creates and removes marks durably. Call it once the metadata accounts for all logs. A failure is only logged,
    /// because a broker must start on a full disk.
    pub async fn update(&self, io: &Io) {
        for (path, content) in &self.missing {
            // Replaced, because a copy of the directory may share the file by a hard link.
            let created = rename_into_place(io, path, content.clone().into()).await.map_err(io::Error::other);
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
