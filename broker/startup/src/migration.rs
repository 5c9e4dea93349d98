//! The marks that `thalweg migrate` leaves in a log directory, and the starts that they rule out. Each name ends with the token of
//! the run that made it.

use std::path::PathBuf;

use thalweg_metadata::METADATA_LOG;

use crate::error::StartupError;

/// A file with the metadata log of a future standalone broker. The source is still valid.
pub const STAGED: &str = "thalweg.migration.staged.";
/// A directory, which keeps Kafka out too. The source is retired, and the target may not be ready.
pub const COMMITTED: &str = "thalweg.migration.committed.";
/// A file that names the target of the last migration.
pub const FINISHED: &str = "thalweg.migration.finished.";

/// The path and the token of each mark of one kind. A directory that cannot be listed has none.
pub fn marks(dirs: &[PathBuf], kind: &str) -> Vec<(PathBuf, String)> {
    let entries = dirs.iter().flat_map(|dir| dir.read_dir()).flatten().flatten();
    // A topic may have such a name too, but a partition's directory has a dash.
    let token = |name: &str| name.strip_prefix(kind).filter(|token| !token.contains('-')).map(str::to_owned);
    entries.filter_map(|entry| Some((entry.path(), token(entry.file_name().to_str()?)?))).collect()
}

/// Refuses every start between a migration's commit point and its end.
pub(crate) fn check_finished(dirs: &[PathBuf]) -> Result<(), StartupError> {
    marks(dirs, COMMITTED).pop().map_or(Ok(()), |(mark, _)| Err(StartupError::MigrationUnfinished(mark)))
}

/// Refuses a standalone start that would serve the logs without their settings and ACLs, which are elsewhere.
pub(crate) fn check_standalone(dirs: &[PathBuf]) -> Result<(), StartupError> {
    if dirs.iter().any(|dir| dir.join(METADATA_LOG).is_dir()) {
        return Ok(());
    }
    match [STAGED, FINISHED].map(|kind| marks(dirs, kind).pop()) {
        [Some((mark, _)), _] => Err(StartupError::MigrationUnfinished(mark)),
        [_, Some((mark, _))] => Err(StartupError::Migrated(mark)),
        [None, None] => Ok(()),
    }
}
