//! The SCRAM users that `kafka-storage.sh format --add-scram` has left in a file.
//!
//! The file is removed when its users are durable in the metadata log, and before a listener opens. So it never undoes a later change.

use std::path::{Path, PathBuf};

use thalweg_config::initial_users::{self, FILE_NAME, InitialUser};
use thalweg_engine_core::format::metadata_record::MetadataRecord;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::small_file::read_file;
use thalweg_metadata::user_record;

/// Why the users of the file cannot be created.
#[derive(Debug, thiserror::Error)]
#[error(
    "Failed to create SCRAM users from {}: {why}. Fix the file, or remove it to start without them", dir.join(FILE_NAME).display()
)]
pub struct InitialUsersError {
    dir: PathBuf,
    why: String,
}

fn failed(dir: &Path, why: impl ToString) -> InitialUsersError {
    InitialUsersError { dir: dir.to_owned(), why: why.to_string() }
}

/// The records that create the users of the file in `dir`; None if there is no file.
pub(crate) async fn read(io: &Io, dir: &Path) -> Result<Option<Vec<MetadataRecord>>, InitialUsersError> {
    let found = read_file(io, &dir.join(FILE_NAME)).await.map_err(|error| failed(dir, error))?;
    let Some(bytes) = found else { return Ok(None) };
    let users =
        initial_users::decode(&bytes).map_err(|line| failed(dir, format!("line {line} is malformed")))?;
    let record =
        |user: &InitialUser| user_record(&user.name, user.mechanism.name(), Some(user.credential.write()));
    Ok(Some(users.iter().map(record).collect()))
}

/// Removes the file in `dir`, durably.
pub(crate) async fn remove(io: &Io, dir: &Path) -> Result<(), InitialUsersError> {
    io.unlink(dir.join(FILE_NAME)).await.map_err(|error| failed(dir, error))?;
    io.sync_dir(dir).await.map_err(|error| failed(dir, error))
}
