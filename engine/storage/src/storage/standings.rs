//! Keeps the [`Standing`] of each of a shard's logs, in memory and in its file.
//!
//! Every detector of a loss calls [`lower_standing`](Storage::lower_standing), and only replication raises a standing. A change is in
//! effect at once. The new file is durable before the old one goes, so a crash in between leaves the lower standing.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::reactor::sync::Notify;
use thalweg_engine_io::small_file::{sync, unlink, write_synced};
use thalweg_engine_journal::journal::standing::Standing;

use super::Storage;

#[derive(Default)]
pub(super) struct Standings {
    /// Logs against which nothing is known have no entry.
    known: RefCell<HashMap<PartitionId, Standing>>,
    /// The files that exist.
    files: RefCell<HashMap<PartitionId, BTreeSet<PathBuf>>>,
    /// The partitions whose files are being changed.
    storing: RefCell<HashSet<PartitionId>>,
    stored: Notify,
}

struct Storing<'a>(&'a Standings, PartitionId);

impl Drop for Storing<'_> {
    fn drop(&mut self) {
        self.0.storing.borrow_mut().remove(&self.1);
        self.0.stored.notify_all();
    }
}

impl Standings {
    /// Takes in a file that was found at startup.
    pub fn load(&self, id: PartitionId, standing: Standing, path: PathBuf) {
        self.change(id, |known| known.merged(standing));
        self.files.borrow_mut().entry(id).or_default().insert(path);
    }

    /// Returns whether that is a change.
    fn change(&self, id: PartitionId, change: impl FnOnce(Standing) -> Standing) -> bool {
        let mut known = self.known.borrow_mut();
        let before = known.remove(&id).unwrap_or_default();
        let after = change(before);
        if after != Standing::COMPLETE {
            known.insert(id, after);
        }
        after != before
    }

    async fn lock(&self, id: PartitionId) -> Storing<'_> {
        loop {
            let stored = self.stored.notified();
            if self.storing.borrow_mut().insert(id) {
                return Storing(self, id);
            }
            stored.await;
        }
    }
}

impl Storage {
    /// What is known against the partition's log, which may be missing.
    #[inline]
    pub fn standing(&self, id: PartitionId) -> Standing {
        let known = self.standings.known.borrow();
        if known.is_empty() { Standing::COMPLETE } else { known.get(&id).copied().unwrap_or_default() }
    }

    /// The partitions whose standings satisfy `is_wanted`, which the default one must not. They are in order.
    pub fn partitions_with(&self, is_wanted: impl Fn(&Standing) -> bool) -> Vec<PartitionId> {
        let known = self.standings.known.borrow();
        let mut ids = Vec::from_iter(known.iter().filter(|(_, it)| is_wanted(it)).map(|(id, _)| *id));
        ids.sort_unstable();
        ids
    }

    /// Adds `facts` to a standing, in memory. It is [stored](Self::store_standing) with the next change, or on request.
    pub fn note_standing(&self, id: PartitionId, facts: Standing) {
        self.standings.change(id, |known| known.merged(facts));
    }

    /// Durably adds `facts` to a standing. Of a partition without a log, they are only kept in memory.
    ///
    /// # Errors
    /// If the file cannot be written. The facts hold until the process ends, and the next call tries again.
    pub async fn lower_standing(&self, id: PartitionId, facts: Standing) -> Result<(), IoFailure> {
        self.note_standing(id, facts);
        self.store_standing(id).await
    }

    /// Takes facts back. If the file cannot be changed, the next start only finds the lower standing again.
    pub async fn raise_standing(&self, id: PartitionId, raised: impl FnOnce(Standing) -> Standing) {
        if self.standings.change(id, raised) {
            let _errs_on_the_safe_side = Box::pin(self.store_standing(id)).await;
        }
    }

    /// Makes the partition's files show its standing.
    ///
    /// # Errors
    /// If a file cannot be written or removed.
    pub async fn store_standing(&self, id: PartitionId) -> Result<(), IoFailure> {
        self.store_standing_also_in(id, None).await
    }

    /// Every log directory that has a file keeps one, because the log may be moving there.
    pub(super) async fn store_standing_also_in(
        &self,
        id: PartitionId,
        target: Option<&Path>,
    ) -> Result<(), IoFailure> {
        let _storing = self.standings.lock(id).await;
        let existing = self.standings.files.borrow().get(&id).cloned().unwrap_or_default();
        let (standing, log) = (self.standing(id), self.log(id));
        let volume = log.as_ref().map(|log| log.volume());
        let moving_to = log.as_ref().and_then(|log| log.relocation());
        let dirs =
            existing.iter().chain(moving_to.iter().map(|it| &it.directory)).filter_map(|it| it.parent());
        let dirs = dirs.chain(volume.as_deref().map(|volume| volume.dir())).chain(target);
        let wanted =
            dirs.filter(|_| standing != Standing::COMPLETE).map(|dir| dir.join(standing.file_name(id)));
        let wanted = BTreeSet::from_iter(wanted);
        for path in wanted.difference(&existing) {
            write_synced(&self.io, path, Bytes::new()).await?;
            sync(&self.io, path.parent().unwrap_or(path)).await?;
            self.standings.files.borrow_mut().entry(id).or_default().insert(path.clone());
        }
        for path in existing.difference(&wanted) {
            unlink(&self.io, path).await?;
            sync(&self.io, path.parent().unwrap_or(path)).await?;
            self.standings.files.borrow_mut().entry(id).or_default().remove(path);
        }
        if wanted.is_empty() {
            self.standings.files.borrow_mut().remove(&id);
        }
        Ok(())
    }
}
