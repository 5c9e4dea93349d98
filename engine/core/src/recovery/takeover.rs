//! Takes a log directory over from a Kafka broker in KRaft mode, before anything else of it is recovered.
//!
//! Kafka truncates, compacts and recreates logs without regard to Thalweg's checkpoints and journals. So if it has run since Thalweg
//! did, those are discarded, and the directory is recovered as one that only Kafka has written.

use std::path::Path;

use thalweg_engine_format::checkpoint::BASE_NAME;
use thalweg_engine_format::format::clean_shutdown;
use thalweg_engine_format::format::offset_checkpoint::{
    CLEANER_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, RECOVERY_POINT_FILE_NAME,
};
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file, rename, sync, unlink};
use thalweg_engine_journal::handover;
use thalweg_engine_journal::handover::{GUARD_NAME, Handover, KRAFT_MARK_NAME};
use thalweg_engine_journal::journal::JournalFileId;
use thalweg_engine_journal::journal::sidecar::Expected;
use thalweg_engine_journal::journal::spill::SpillFileId;

use super::checkpoints::Checkpoints;
use super::directory::has;

/// The suffix of journal and spill files that a run of Kafka has made obsolete, and that may hold records
/// which no segment has.
pub(super) const STALE_SUFFIX: &str = ".stale";

/// Kafka's offset checkpoint files, which Thalweg deletes at startup and writes at a clean shutdown. They
/// have no topic ids, so after a crash Kafka would apply them to a topic that was recreated since.
pub(crate) const KAFKAS_CHECKPOINTS: [&str; 4] =
    [RECOVERY_POINT_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, CLEANER_FILE_NAME];

/// Takes the directory over. Returns whether its entries may have changed.
pub(super) async fn take_over(
    io: &Io,
    dir: &Path,
    entries: &[DirEntry],
    handover: Handover,
) -> Result<bool, IoFailure> {
    if handover == Handover::Plain && !has(entries, KRAFT_MARK_NAME) && !has(entries, GUARD_NAME) {
        return Ok(false);
    }
    let marker = read_file(io, &dir.join(clean_shutdown::FILE_NAME)).await?;
    if !has(entries, GUARD_NAME) {
        discard_if_stale(io, dir, entries, marker.as_deref()).await?;
    }
    match handover {
        Handover::KRaft => handover::guard(io, dir, marker).await?,
        Handover::Plain => handover::release(io, dir).await?,
    }
    Ok(true)
}

async fn discard_if_stale(
    io: &Io,
    dir: &Path,
    entries: &[DirEntry],
    marker: Option<&[u8]>,
) -> Result<(), IoFailure> {
    let is_own_marker =
        |bytes| clean_shutdown::decode(bytes).is_some_and(|marker| !marker.is_written_by_kafka);
    // An empty marker is from a run under ZooKeeper, for which recovery compares each log with its checkpoint.
    if !has(entries, BASE_NAME) || marker.is_some_and(|bytes| bytes.is_empty() || is_own_marker(bytes)) {
        return Ok(());
    }
    let was_clean = Checkpoints::read(io, dir, entries).await?.clean;
    // The operator has removed the guard after a crash. Every start of Kafka creates this checkpoint.
    let was_forced = has(entries, KRAFT_MARK_NAME) && has(entries, RECOVERY_POINT_FILE_NAME);
    // Kafka has written its own marker, or removed Thalweg's.
    if marker.is_some() || was_clean || was_forced {
        report(dir, was_clean);
        discard(io, dir, entries, was_clean).await?;
    }
    Ok(())
}

fn report(dir: &Path, was_clean: bool) {
    let dir = dir.display();
    if was_clean {
        tracing::info!(
            event = "kafka_has_run",
            "Kafka has used log directory {dir} since Thalweg did. Loading the logs from Kafka's files"
        );
    } else {
        tracing::warn!(
            event = "journal_discarded",
            "Kafka has used log directory {dir} after an unclean shutdown of Thalweg, so Thalweg's journals no longer match the \
             segments. They are not replayed, and are kept as *{STALE_SUFFIX} files, which may have the only copy of \
             acknowledged records"
        );
    }
}

/// Discards Thalweg's journals and checkpoints. The base checkpoint is deleted last, so that a recovery after
/// a crash in between decides the same. Running checkpoints are ignored without it.
async fn discard(io: &Io, dir: &Path, entries: &[DirEntry], was_clean: bool) -> Result<(), IoFailure> {
    for entry in entries.iter().filter(|entry| Expected::parse(&entry.name).is_some()) {
        unlink(io, &dir.join(&entry.name)).await?;
    }
    sync(io, dir).await?;
    let holds_records =
        |name: &str| JournalFileId::parse(name).is_some() || SpillFileId::parse(name).is_some();
    for entry in entries.iter().filter(|entry| holds_records(&entry.name)) {
        let path = dir.join(&entry.name);
        if was_clean {
            unlink(io, &path).await?;
        } else {
            let kept = dir.join(format!("{}{STALE_SUFFIX}", entry.name));
            rename(io, &path, &kept).await?;
        }
    }
    sync(io, dir).await?;
    unlink(io, &dir.join(BASE_NAME)).await?;
    sync(io, dir).await
}
