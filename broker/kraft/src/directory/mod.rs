//! Reports this broker's log directories to the controller (KIP-858): their ids, their failures, and which
//! replica is in which.
//!
//! Reports are based on state, not on events: whenever the image or the logs have changed, `assignment`
//! compares the two, and the difference is sent. So a lost request, a deleted topic or a failed move needs no
//! special handling.
//!
//! Each shard has an instance. Only the one on the controller shard has state and sends requests.

mod assignment;
mod identity;
mod report;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::handover;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_lifecycle::FatalError;
use thalweg_runtime::Shard;
use uuid::Uuid;

use crate::bounds::directory::DIRECTORY_CHECK_INTERVAL;
use crate::channel::Channel;
use crate::member::Member;
pub(crate) use assignment::{has_elr_in, partition_epoch};

/// The log directories that were online at startup, with their ids.
type DirectoryIds = Arc<[(PathBuf, Uuid)]>;

/// The service that reports log directories and replica assignments to the controller.
pub(crate) struct Directories {
    member: Rc<Member>,
    channel: Channel,
    ids: OnceCell<DirectoryIds>,
    /// Serializes the reports, so that an older one cannot overtake a newer one.
    reporting: Semaphore,
    /// Replicas that are back in an online directory. Their assignment must be sent a second time for the
    /// controller to elect them.
    returning: RefCell<BTreeSet<PartitionId>>,
    /// Partitions whose epoch must be bumped, each with the partition epoch to end.
    expiring: RefCell<BTreeMap<PartitionId, i32>>,
}

impl Deref for Directories {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.member
    }
}

impl Directories {
    pub(crate) fn new(member: &Rc<Member>) -> Rc<Directories> {
        member.storage.require_move_approval();
        member.register(Directories {
            member: Rc::clone(member),
            channel: member.channel("directory assignments"),
            ids: OnceCell::new(),
            reporting: Semaphore::new(1),
            returning: RefCell::default(),
            expiring: RefCell::default(),
        })
    }

    /// Gives each directory an id if it has none. Returns the broker epoch of the last shutdown if that was
    /// clean, or else -1.
    ///
    /// # Errors
    /// If no directory can be used.
    pub(crate) async fn open(&self) -> Result<i64, FatalError> {
        let ids = identity::identify(self, &self.member.context.identity).await?;
        let epoch = identity::previous_epoch(&self.io, &ids, self.member.config.log_dirs.len()).await;
        assert!(self.ids.set(ids).is_ok(), "a broker starts once");
        Ok(epoch)
    }

    fn ids(&self) -> &[(PathBuf, Uuid)] {
        self.ids.get().map_or(&[], |ids| ids)
    }

    /// The id of `dir`, or None if it was offline at startup.
    pub(crate) fn id_of(&self, dir: &Path) -> Option<Uuid> {
        id_of(self.ids(), dir)
    }

    /// The online directories, for the registration. The controller treats every other directory as offline.
    pub(crate) fn usable(&self) -> Vec<Uuid> {
        self.ids().iter().filter(|(dir, _)| self.works(dir)).map(|(_, id)| *id).collect()
    }

    /// The directories that have failed on any shard since startup. Every heartbeat lists them.
    pub(crate) fn failed(&self) -> Vec<Uuid> {
        self.ids().iter().filter(|(dir, _)| !self.works(dir)).map(|(_, id)| *id).collect()
    }

    fn works(&self, dir: &Path) -> bool {
        self.storage.volumes().iter().any(|volume| volume.dir() == dir && volume.takes_new_logs())
    }

    /// Resolves when more than `known` directories have failed.
    pub(crate) async fn more_failed_than(&self, known: usize) {
        while self.failed().len() <= known {
            self.io.sleep(DIRECTORY_CHECK_INTERVAL).await;
        }
    }

    /// Makes one attempt to have the controller bump a partition's epoch, if that is still `epoch`.
    ///
    /// An AlterPartition that changes nothing writes no record. So the next report assigns the replica to the
    /// unknown directory, which counts as online and leaves the leader and ISR unchanged. The report after it
    /// restores the real directory.
    pub(crate) fn raise_partition_epoch(&self, id: PartitionId, epoch: i32) {
        self.expiring.borrow_mut().insert(id, epoch);
    }

    /// Records the broker epoch. From now on a clean shutdown stores it, and a crash leaves no epoch behind.
    pub(crate) async fn registered(&self, broker_epoch: i64) {
        self.storage.set_broker_epoch(broker_epoch);
        for (dir, _) in self.ids() {
            // A failure is harmless: the controller treats an outdated epoch as an unclean shutdown too.
            if let Err(failure) = handover::forget_previous_broker_epoch(&self.io, dir).await {
                tracing::warn!("Failed to remove the previous broker epoch: {failure}");
            }
        }
    }
}

fn id_of(ids: &[(PathBuf, Uuid)], dir: &Path) -> Option<Uuid> {
    ids.iter().find(|(path, _)| path == dir).map(|(_, id)| *id)
}
