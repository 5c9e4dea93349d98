//! Marks a directory as a partition of a topic, with a `partition.metadata` file that has the topic id.
//!
//! A topic whose id is derived from its name has no such file, as under the old Kafka version that created
//! it. A newer Kafka assigns the topic its own id, and would refuse partitions with any other. Their mark is
//! a segment file.

use std::path::Path;

use bytes::Bytes;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::{Malformed, partition_metadata, topic_id};
use thalweg_engine_io::error::{IoContext, IoFailure, StartError};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file, replace_file, sync, write_synced};
use uuid::Uuid;

/// The topic id in a partition's directory, if there is one.
///
/// # Errors
/// If the file cannot be read or parsed.
pub async fn topic_of(io: &Io, directory: &Path) -> Result<Option<Uuid>, StartError> {
    let file = directory.join(partition_metadata::FILE_NAME);
    let Some(bytes) = read_file(io, &file).await? else { return Ok(None) };
    let damaged = |fault: Malformed| {
        let what = format!("{fault}. Copy that file from another partition of the topic, on any broker");
        StartError::Format { path: file, what }
    };
    partition_metadata::decode(&bytes).map(Some).map_err(damaged)
}

/// Marks a directory without segments as a partition of `topic`. The mark is durable on return, but the
/// caller has to sync the parent directory.
///
/// # Errors
/// The error of the step that failed.
pub async fn mark(io: &Io, directory: &Path, topic: &str, id: Uuid) -> Result<(), IoFailure> {
    if id != topic_id::from_name(topic) {
        return mark_with_id(io, directory, id).await;
    }
    write_synced(io, &FileKind::Log.path(directory, 0), Bytes::new()).await?;
    sync(io, directory).await
}

/// Writes the topic's id into a partition's directory.
///
/// # Errors
/// The error of the step that failed.
pub async fn mark_with_id(io: &Io, directory: &Path, id: Uuid) -> Result<(), IoFailure> {
    let content = Bytes::from(partition_metadata::encode(id));
    replace_file(io, &directory.join(partition_metadata::FILE_NAME), content).await
}

/// Removes `partition.metadata` from a partition's directory, which must have a segment.
///
/// # Errors
/// The error of the step that failed.
pub async fn unmark(io: &Io, directory: &Path) -> Result<(), IoFailure> {
    let file = directory.join(partition_metadata::FILE_NAME);
    io.unlink(&file).await.context("remove", &file)?;
    sync(io, directory).await
}

/// Whether the directory has nothing but what an unfinished [`mark`] leaves.
pub fn is_unmarked(entries: &[DirEntry]) -> bool {
    let unfinished = |name: &str| name.strip_suffix(".tmp") == Some(partition_metadata::FILE_NAME);
    entries.iter().all(|entry| unfinished(&entry.name))
}
