//! The free space of file systems that hold partitions of a log directory, but not the directory itself: the partition is a symbolic
//! link or a mount point.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use thalweg_engine_journal::disk::DiskSpace;

use super::Volume;

/// The free space of each other file system, by device number.
pub(super) type OtherDisks = RefCell<BTreeMap<u64, Rc<DiskSpace>>>;

impl Volume {
    /// The free space of the file system that holds a partition's directory.
    pub(crate) fn disk_space_for(&self, directory: &Path) -> Rc<DiskSpace> {
        let status = self.io.driver().path_status(directory);
        let Some(status) = status.ok().filter(|status| status.device != self.device) else {
            return Rc::clone(&self.disk_space);
        };
        let open = || {
            // Queries use the link's target, which outlives the partition: other partitions may be on the
            // same file system.
            let path =
                status.link_target.map_or_else(|| directory.to_path_buf(), |target| self.dir().join(target));
            let ledger = self.seed.has_failed.ledgers.of_device(status.device);
            Rc::new(DiskSpace::with_ledger(&self.io, &path, ledger))
        };
        Rc::clone(self.other_disks.borrow_mut().entry(status.device).or_insert_with(open))
    }

    /// Whether all file systems that hold this volume's partitions have space for appends.
    pub fn all_disks_have_space(&self) -> bool {
        self.disk_space.check().is_ok() && self.other_disks.borrow().values().all(|room| room.check().is_ok())
    }

    /// Refreshes the free space of all file systems in use. Call it several times a second.
    pub fn refresh_disk_space(&self) {
        self.disk_space.refresh();
        self.other_disks.borrow_mut().retain(|_, room| {
            room.refresh();
            Rc::strong_count(room) > 1
        });
    }

    /// Bytes that were appended and are in no segment yet.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        self.disk_space.unwritten_bytes()
            + self.other_disks.borrow().values().map(|room| room.unwritten_bytes()).sum::<u64>()
    }
}
