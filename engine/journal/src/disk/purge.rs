//! Deletes the directory of a removed partition. Behind a symbolic link, it deletes only the files that a broker writes.

use std::path::Path;

use thalweg_engine_format::format::{epoch_checkpoint, partition_metadata};
use thalweg_engine_io::reactor::Io;

use super::Discarder;

/// As [`purge`], but throttled, so that it does not delay commits on the same device.
pub async fn purge_slowly(discarder: &Discarder, directory: &Path) {
    purge_with(discarder.io(), directory, async |path| discarder.discard_file(path).await).await;
}

/// Deletes a removed partition's files and its directory.
pub async fn purge(io: &Io, directory: &Path) {
    purge_with(io, directory, async |path| io.unlink(path).await).await;
}

async fn purge_with(io: &Io, directory: &Path, delete: impl AsyncFn(&Path) -> std::io::Result<()>) {
    let entries = match io.list_dir(directory).await {
        Ok(entries) => entries,
        Err(error) => {
            tracing::warn!("Failed to list {}: {error}", directory.display());
            return;
        }
    };
    let is_link = io.driver().path_status(directory).is_ok_and(|status| status.link_target.is_some());
    for entry in entries.iter().filter(|entry| !is_link || is_partition_file(&entry.name)) {
        let path = directory.join(&entry.name);
        if let Err(error) = delete(&path).await {
            tracing::warn!("Failed to delete {}: {error}", path.display());
        }
    }
    let removed = if is_link { io.unlink(directory).await } else { io.remove_dir(directory).await };
    if let Err(error) = removed {
        tracing::warn!("Failed to delete {}: {error}", directory.display());
    }
}

/// Whether a broker writes files with this name, also in their temporary forms.
fn is_partition_file(name: &str) -> bool {
    let is_of_segment =
        name.split_once('.').is_some_and(|(base, _)| base.len() == 20 && base.parse::<u64>().is_ok());
    let others = [partition_metadata::FILE_NAME, epoch_checkpoint::FILE_NAME, "thalweg."];
    is_of_segment || others.iter().any(|prefix| name.starts_with(prefix))
}
