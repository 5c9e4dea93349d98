//! A log's part of a clean shutdown. It reads no segment, and rewrites no file that is already up to date.

use std::rc::Rc;

use thalweg_engine_format::format::epoch_checkpoint;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::reactor::Boxed;

use super::segment_file::SegmentFile;
use crate::log::index::writer::{IndexWrite, WriteReason};
use crate::log::producers::snapshot::{write_if_changed, write_snapshot};
use crate::log::{Goal, Log, TransactionIndexes};

/// Flushes and syncs everything, trims the active segment, and writes the index, snapshot and leader
/// epoch files that Kafka expects.
///
/// # Errors
/// The first failed step.
pub fn flush_for_shutdown(log: &Rc<Log>) -> Boxed<'_, Result<(), IoFailure>> {
    Box::pin(async move {
        log.state().unflushed_cause().map_or(Ok(()), Err)?;
        log.wait_direct().await;
        drop(log.files.lock_deletions().await);
        let _ = log.flush(Goal::Committed).await?;
        let (segment, bytes, is_created, is_only) = log.with_state(|state| {
            let active = state.active();
            (active.base(), active.bytes(), active.created(), state.segments().len() == 1)
        });
        // Once retention has deleted every record, only the name of an empty segment keeps the log end offset.
        if is_created || is_only && segment > Offset::ZERO {
            trim_active(log, segment, bytes).await?;
        }
        if is_created || log.end() > Offset::ZERO {
            TransactionIndexes::of(log).write_all().await?;
            // The snapshot at the local start is durable, and a new one would not be.
            if !log.is_remote(log.end() - 1) {
                write_snapshot(log, log.offsets().end()).await?;
            }
            let epochs = log.with_state(|state| state.epochs().encode());
            write_if_changed(&log.io, &log.directory().join(epoch_checkpoint::FILE_NAME), epochs).await?;
        }
        let reached = log.sync().await?;
        log.note_synced(reached);
        Ok(())
    })
}

async fn trim_active(log: &Rc<Log>, segment: Offset, bytes: u64) -> Result<(), IoFailure> {
    let lock = log.flusher.lock().await;
    let path = log.files.path_of(FileKind::Log, segment);
    let file = match log.with_state(|state| state.active().created()) {
        true => log.volume().files.open(&path).await?,
        false => SegmentFile::of(log, segment).open_or_create(&lock).await?,
    };
    // Truncate only if necessary: it updates the modification time, which retention uses for records
    // without timestamps.
    if file.len().context("stat", &path)? != bytes {
        drop(file);
        SegmentFile::of(log, segment).trim(&lock, bytes).await?;
        log.state.borrow_mut().note_unsynced(&lock, segment);
    }
    drop(lock);
    let lock = log.indexer.lock().await;
    IndexWrite::of(log, &lock, segment, WriteReason::Shutdown).run().await
}
