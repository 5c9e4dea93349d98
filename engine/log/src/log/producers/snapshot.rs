//! Writes Kafka's producer snapshots.

use std::path::Path;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::{Boxed, Io};
use thalweg_engine_io::small_file::{read_file, unlink, write_file};

use crate::log::{Log, LogState};

/// Writes `NNN.snapshot`: the producer state at `offset`, as Kafka does on a roll and at shutdown.
pub(crate) async fn write_snapshot(log: &Log, offset: Offset) -> Result<(), IoFailure> {
    let path = log.files.path_of(FileKind::Snapshot, offset);
    write_if_changed(&log.io, &path, log.with_state(|state| state.producer_snapshot(offset))).await
}

/// Writes a file unless it already has this content. The old file is unlinked and not truncated, because
/// a backup may have a hard link to it.
pub(crate) fn write_if_changed<'a>(
    io: &'a Io,
    path: &'a Path,
    content: Vec<u8>,
) -> Boxed<'a, Result<(), IoFailure>> {
    Box::pin(async move {
        match read_file(io, path).await {
            Ok(Some(old)) if old == content => return Ok(()),
            Ok(None) => (),
            _ => unlink(io, path).await?,
        }
        write_file(io, path, content.into()).await
    })
}

impl LogState {
    /// Encodes the producer snapshot at `offset`.
    pub(crate) fn producer_snapshot(&self, offset: Offset) -> Vec<u8> {
        let current = || self.producers().snapshot(offset);
        self.rolled_snapshot(offset).unwrap_or_else(current)
    }
}
