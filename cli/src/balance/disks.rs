//! How much a broker's disks can take. Does no I/O.

use super::planner::Room;
use crate::admin::records::LogDir;
use crate::doctor::size;

/// Directories of equal size whose free bytes differ by less are taken for one file system.
const SAME_FILE_SYSTEM_BYTES: u64 = 16 << 20;

/// The log directories of one broker in which it creates replicas.
#[derive(Debug, Clone, Default)]
pub struct Disks {
    is_cordoned: bool,
    /// The free and the total bytes of each file system. Empty if the broker does not report them.
    spaces: Vec<(u64, u64)>,
}

impl Disks {
    pub fn of(dirs: &[LogDir]) -> Disks {
        let usable = dirs.iter().filter(|dir| dir.error.is_none() && !dir.is_cordoned);
        let mut spaces: Vec<(u64, u64)> = usable.clone().filter_map(|dir| dir.space).collect();
        spaces.sort_unstable_by_key(|(free, total)| (*total, *free));
        spaces.dedup_by(|next, kept| next.1 == kept.1 && next.0 - kept.0 < SAME_FILE_SYSTEM_BYTES);
        Disks { is_cordoned: usable.count() == 0 && dirs.iter().any(|dir| dir.is_cordoned), spaces }
    }

    /// What fills no disk beyond `limit_percent`. The broker chooses the directory, so each has to take an equal share.
    pub fn room(&self, limit_percent: u32) -> Room {
        let room =
            |(free, total): &(u64, u64)| free.checked_sub(total / 100 * u64::from(100 - limit_percent));
        match self.spaces.iter().map(room).min() {
            _ if self.is_cordoned => Room::None,
            Some(least) => least.map_or(Room::None, |bytes| Room::Bytes(bytes * self.spaces.len() as u64)),
            None => Room::UNLIMITED,
        }
    }

    pub fn is_fuller_than(&self, percent: u32) -> bool {
        !self.is_cordoned && self.room(percent) == Room::None
    }

    /// The free space, for a table. None if it is unknown.
    pub fn describe(&self) -> Option<String> {
        let fullest = self.spaces.iter().map(|(free, total)| 100 - 100.min(free * 100 / total.max(&1))).max();
        let free = size(self.spaces.iter().map(|(free, _)| free).sum());
        match self.is_cordoned {
            true => Some("cordoned".to_owned()),
            false => fullest.map(|percent| format!("{free} ({percent} % full)")),
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    /// A directory on a disk of 100 GB.
    pub fn dir(free_gb: u64) -> LogDir {
        let space = Some((free_gb * GB, 100 * GB));
        LogDir { path: "/data".to_owned(), error: None, replicas: Vec::new(), space, is_cordoned: false }
    }

    #[test]
    fn the_fullest_directory_limits_the_room_and_a_shared_file_system_counts_once() {
        let room = |dirs: &[LogDir]| Disks::of(dirs).room(90);
        assert_eq!(room(&[dir(30)]), Room::Bytes(20 * GB));
        assert_eq!(room(&[dir(30), dir(30)]), Room::Bytes(20 * GB));
        assert_eq!(room(&[dir(80), dir(15)]), Room::Bytes(10 * GB));
        assert_eq!(room(&[dir(80), dir(9)]), Room::None);
        assert_eq!(Disks::of(&[dir(9)]).room(95), Room::Bytes(4 * GB));
        assert_eq!(room(&[LogDir { space: None, ..dir(0) }]), Room::UNLIMITED);
    }

    #[test]
    fn a_cordoned_directory_offers_no_room_and_limits_none() {
        let cordoned = |free_gb| LogDir { is_cordoned: true, ..dir(free_gb) };
        assert_eq!(Disks::of(&[cordoned(1), dir(30)]).room(90), Room::Bytes(20 * GB));
        let all = Disks::of(&[cordoned(50)]);
        assert_eq!((all.room(90), all.describe().as_deref()), (Room::None, Some("cordoned")));
    }
}
