//! The committer's task that writes a stream's running checkpoint from the [parts](super::checkpoints) of its shards.
//!
//! Invariant: the durable journal is freed exactly up to the commit at which the durable file starts its replay. Recovery takes a later
//! commit that is missing for corruption, even if no shard has an entry in it.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_format::checkpoint::{self, Checkpoint, Encoder};
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_journal::bounds::CHECKPOINT_EVERY_MS;
use thalweg_engine_journal::journal::{Draft, Lane};
use thalweg_engine_journal::remote_part;
use thalweg_engine_log::volume::Volume;

use super::Storage;
use crate::bounds::CHECKPOINT_GATHERING_MAX;

impl Storage {
    /// It outlives this shard's own shutdown, because other shards may close later. It also keeps the reserve file, which it draws on.
    pub(super) async fn write_checkpoint_files(self: Rc<Self>, volume: Rc<Volume>) {
        let seat = &volume.seat;
        loop {
            if !self.closing.get() {
                volume.allocate_reserve_file().await;
            }
            let _ = self.io.timeout(Duration::from_millis(CHECKPOINT_EVERY_MS), seat.parts_changed()).await;
            let gathered = async {
                while seat.expects_more_parts() {
                    seat.parts_changed().await;
                }
            };
            let _ = self.io.timeout(CHECKPOINT_GATHERING_MAX, gathered).await;
            if let Some(mut draft) = seat.take_draft() {
                let outcome = self.write_draft(&volume, &mut draft).await;
                seat.end_draft(draft, outcome);
            }
        }
    }

    /// Returns the size of the durable file.
    async fn write_draft(&self, volume: &Rc<Volume>, draft: &mut Draft) -> Result<usize, IoFailure> {
        let bytes = Bytes::from(self.merge(volume, draft).await.finish(draft.needed));
        volume.checkpoints.pace.note_size(bytes.len());
        // A checkpoint that is not beside the journal's files must not free them.
        volume.fence_if_gone().await;
        if let Some(failure) = volume.failure() {
            return Err(failure);
        }
        if checkpoint::has_remote_parts(&bytes) {
            remote_part::mark(&self.io, volume.dir()).await?;
        }
        let path = volume.dir().join(checkpoint::running_name(volume.seat.number().0));
        volume.replace_checkpoint(&path, bytes.clone()).await?;
        // The journal grows for a large checkpoint, so that it is rare under load too.
        let interval_bytes = volume.checkpoints.pace.interval_bytes();
        volume.journal(Lane::Durable).free(
            draft.needed[Lane::Durable.index()],
            draft.began_bytes,
            interval_bytes,
        );
        if draft.is_clean {
            for journal in volume.journals() {
                journal.mark_unneeded().await;
            }
        }
        Ok(bytes.len())
    }

    async fn merge(&self, volume: &Volume, draft: &mut Draft) -> Encoder {
        let parts = match <[_; 1]>::try_from(std::mem::take(&mut draft.entries)) {
            Ok([only]) => return Arc::unwrap_or_clone(only),
            Err(parts) => parts,
        };
        let mut all = Encoder::new(&Checkpoint { clean: draft.is_clean, ..self.checkpoint_head(volume) });
        for part in parts {
            all.append(&part);
            self.io.yield_in_background().await;
        }
        all
    }
}
