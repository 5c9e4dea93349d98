//! Replays the metadata log of a stopped controller from its files, for `thalweg migrate`.
//!
//! Only a quorum's single voter is certain to have all committed records, and no others.

use std::path::{Path, PathBuf};

use thalweg_metadata::MetadataImage;
use thalweg_protocol::batch::{BatchHeaderWalker, BatchView};

use crate::loader::Loader;

/// The digits of the offset with which the name of a segment or a snapshot begins.
const OFFSET_DIGITS: usize = 20;

/// The image after the latest snapshot and the later records in `log`, for the broker of `empty`.
///
/// # Errors
/// If a file is damaged or missing, a record is unknown, or the log names several voters.
pub fn replay(log: &Path, empty: &MetadataImage) -> Result<MetadataImage, String> {
    let (mut loader, mut next) = (Loader::new(empty), 0);
    // The snapshot at offset 0 has the bootstrap records, which the first leader copies to the log.
    if let Some((end @ 1.., path)) = files(log, "checkpoint")?.pop() {
        let mut snapshot = loader.begin_snapshot(end);
        for_each(&path, |batch| snapshot.apply(batch).map_err(|error| error.to_string()))?;
        if !snapshot.is_complete() {
            return Err(format!("{} has no footer", path.display()));
        }
        loader.install(snapshot);
        next = end;
    }
    for (_, path) in files(log, "log")? {
        for_each(&path, |batch| {
            if batch.base_offset() > next {
                return Err(format!("the records from offset {next} are missing"));
            }
            next = next.max(batch.last_offset().saturating_add(1));
            loader.apply(batch).map_err(|error| error.to_string())
        })?;
    }
    if loader.take_voters().is_some_and(|voters| voters.len() > 1) {
        return Err("the quorum has other voters. Remove them with kafka-metadata-quorum.sh".to_owned());
    }
    let image = loader.take(empty).map_err(|error| error.to_string())?.map(|(image, _)| image);
    image.filter(|_| loader.has_metadata_version()).ok_or_else(|| "no controller has run on it".to_owned())
}

/// The files with this extension, ordered by the offset in their names.
fn files(log: &Path, extension: &str) -> Result<Vec<(i64, PathBuf)>, String> {
    let entries: std::io::Result<Vec<_>> = log.read_dir().and_then(Iterator::collect);
    let numbered = |path: PathBuf| {
        let offset = path.file_name()?.to_str()?.get(..OFFSET_DIGITS)?.parse().ok()?;
        (path.extension()? == extension).then_some((offset, path))
    };
    let entries = entries.map_err(|error| error.to_string())?;
    let mut found: Vec<_> = entries.iter().filter_map(|entry| numbered(entry.path())).collect();
    found.sort();
    Ok(found)
}

fn for_each(path: &Path, mut apply: impl FnMut(&BatchView<'_>) -> Result<(), String>) -> Result<(), String> {
    let failed = |why: String| format!("{}: {why}", path.display());
    let bytes = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
    let mut walker = BatchHeaderWalker::checked(&bytes);
    while let Some(step) = walker.next_view() {
        step.map_err(|stop| stop.to_string()).and_then(|(_, batch)| apply(&batch)).map_err(failed)?;
    }
    Ok(())
}
