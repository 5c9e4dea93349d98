//! Tombstone files, which record for recovery that the broker itself removed a log from its log directory.
//!
//! Without one, the log's journal entries would look like those of a directory that an operator has moved away.

use std::path::PathBuf;

use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::OpenMode;
use thalweg_engine_io::small_file::sync;
use thalweg_engine_journal::journal::sidecar::Tombstone;

use crate::canary::Canary;
use crate::log::Log;
use crate::volume::Volume;

/// Creates the log's tombstone file. Call it after the last append and before the directory is renamed.
/// If the file cannot be created, as on a full disk, the only cost is a needless held file.
///
/// # Errors
/// If the log directory cannot be synced.
pub async fn leave_tombstone(log: &Log) -> Result<(), IoFailure> {
    log.state.borrow_mut().note_tombstone();
    let has_had_no_record =
        log.with_state(|it| it.end() == Offset::ZERO && it.journal().truncated_below == [Sequence::NONE; 2]);
    if has_had_no_record || Canary::RemovalNotRecorded.is_active() {
        return Ok(());
    }
    let volume = log.volume();
    let tombstone =
        Tombstone { generation: volume.generation(), partition: log.id, below: volume.next_sequences() };
    let created = log.io.open(volume.dir().join(tombstone.file_name()), OpenMode::BufferedCreate).await;
    volume.tombstones.borrow_mut().push(tombstone);
    if created.is_ok() {
        sync(&log.io, volume.dir()).await?;
    }
    Ok(())
}

impl Volume {
    /// Per lane, the sequence that the next new commit will have.
    pub fn next_sequences(&self) -> [u64; 2] {
        let mut next = [0, 0];
        self.journals().for_each(|journal| next[journal.lane().index()] = journal.next_sequence());
        next
    }

    /// Whether recovery may still replay entries that a log has left here before it was removed or moved.
    pub fn has_traces_of(&self, id: PartitionId) -> bool {
        let needed = self.seat.checkpointed_sequences();
        self.tombstones
            .borrow()
            .iter()
            .any(|tombstone| tombstone.partition == id && !is_expired(tombstone, needed))
    }

    /// Whether the checkpoints of other shards have made a tombstone obsolete.
    pub fn has_expired_tombstones(&self) -> bool {
        let needed = self.seat.checkpointed_sequences();
        self.tombstones.borrow().iter().any(|tombstone| is_expired(tombstone, needed))
    }

    /// Takes the tombstones that are obsolete once a durable checkpoint starts the journal replay at the
    /// sequences `needed`. There may be thousands, so each path is built when it is needed.
    pub fn take_expired_tombstones(
        &self,
        needed: [u64; 2],
    ) -> impl ExactSizeIterator<Item = PathBuf> + use<> {
        let expired: Vec<_> =
            self.tombstones.borrow_mut().extract_if(.., |it| is_expired(it, needed)).collect();
        let dir = self.dir().to_path_buf();
        expired.into_iter().map(move |it| dir.join(it.file_name()))
    }
}

fn is_expired(tombstone: &Tombstone, needed: [u64; 2]) -> bool {
    needed[0] >= tombstone.below[0] && needed[1] >= tombstone.below[1]
}
