//! How much a broker's disks can take, and how much they have to give up.

use serde::{Deserialize, Serialize};

use crate::planner::Room;

/// If a broker does not name its file systems, directories of equal size whose free bytes differ by less are taken for one file system.
const SAME_FILE_SYSTEM_BYTES: u64 = 16 << 20;

/// A log directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    pub path: String,
    /// The free and the total bytes of its file system, if the broker reports them.
    pub space: Option<(u64, u64)>,
    /// The device number of its file system. DescribeLogDirs does not have it.
    pub device: Option<u64>,
    pub is_offline: bool,
    pub is_cordoned: bool,
    /// It refuses records for lack of space.
    pub is_full: bool,
}

impl Disk {
    /// Rounded up, as by `df`.
    pub fn used_percent(&self) -> Option<u64> {
        self.space
            .map(|(free, total)| 100 - 100.min(u128::from(free) * 100 / u128::from(total.max(1))) as u64)
    }

    pub fn is_fuller_than(&self, percent: u32) -> bool {
        !self.is_offline && self.space.is_some_and(|(free, total)| free < free_bytes_at(total, percent))
    }
}

fn free_bytes_at(total: u64, percent: u32) -> u64 {
    total / 100 * u64::from(100_u32.saturating_sub(percent))
}

/// The log directories of one broker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disks(pub Vec<Disk>);

impl Disks {
    /// The directories in which the broker creates replicas.
    pub fn usable(&self) -> impl Iterator<Item = &Disk> {
        self.0.iter().filter(|disk| !disk.is_offline && !disk.is_cordoned)
    }

    pub fn is_cordoned(&self) -> bool {
        self.usable().count() == 0 && self.0.iter().any(|disk| disk.is_cordoned)
    }

    pub fn has_offline(&self) -> bool {
        self.0.iter().any(|disk| disk.is_offline)
    }

    /// Whether every usable directory refuses records.
    pub fn is_full(&self) -> bool {
        self.usable().count() > 0 && self.usable().all(|disk| disk.is_full)
    }

    pub fn free_bytes(&self) -> u64 {
        file_systems(self.usable()).iter().map(|(free, _)| free).sum()
    }

    /// What fills no disk beyond `limit_percent`. The broker chooses the directory, so each has to take an equal share.
    pub fn room(&self, limit_percent: u32) -> Room {
        let spaces = file_systems(self.usable());
        let room = |(free, total): &(u64, u64)| free.checked_sub(free_bytes_at(*total, limit_percent));
        match spaces.iter().map(room).min() {
            _ if self.is_cordoned() || self.usable().any(|disk| disk.is_full) => Room::None,
            Some(None) => Room::None,
            Some(Some(bytes)) if spaces.len() == 1 => Room::Bytes(bytes),
            Some(Some(each)) => Room::Split { bytes: each.saturating_mul(spaces.len() as u64), each },
            None => Room::UNLIMITED,
        }
    }

    /// Whether a usable directory is.
    pub fn is_fuller_than(&self, percent: u32) -> bool {
        !self.is_cordoned() && self.room(percent) == Room::None
    }

    /// The bytes that have to leave for no disk to be fuller than `percent`.
    pub fn excess_bytes(&self, percent: u32) -> u64 {
        let spaces = file_systems(self.0.iter().filter(|disk| !disk.is_offline));
        spaces.iter().map(|(free, total)| free_bytes_at(*total, percent).saturating_sub(*free)).sum()
    }
}

fn file_systems<'a>(disks: impl Iterator<Item = &'a Disk>) -> Vec<(u64, u64)> {
    let mut spaces = Vec::from_iter(disks.filter_map(|disk| Some((disk.device, disk.space?))));
    spaces.sort_unstable_by_key(|(device, (free, total))| (*device, *total, *free));
    spaces.dedup_by(|(device, next), (kept_device, kept)| {
        device == kept_device
            && (device.is_some() || next.1 == kept.1 && next.0 - kept.0 < SAME_FILE_SYSTEM_BYTES)
    });
    spaces.into_iter().map(|(_, space)| space).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    /// A directory on a disk of 100 GB.
    fn dir(free_gb: u64) -> Disk {
        Disk { space: Some((free_gb * GB, 100 * GB)), ..Disk::default() }
    }

    #[test]
    fn the_fullest_directory_limits_the_room_and_a_shared_file_system_counts_once() {
        let room = |dirs: &[Disk]| Disks(dirs.to_vec()).room(90);
        assert_eq!(room(&[dir(30)]), Room::Bytes(20 * GB));
        assert_eq!(room(&[dir(30), dir(30)]), Room::Bytes(20 * GB));
        let two = room(&[dir(80), dir(15)]);
        assert_eq!(
            [(5, 5), (6, 5), (0, 6)].map(|(incoming, replica)| two.takes(incoming * GB, replica * GB)),
            [true, false, false]
        );
        assert_eq!(room(&[dir(80), dir(9)]), Room::None);
        assert_eq!(Disks(vec![dir(9)]).room(95), Room::Bytes(4 * GB));
        assert_eq!(room(&[Disk::default()]), Room::UNLIMITED);
        assert_eq!(Disks(vec![dir(10), dir(10), dir(20), dir(80)]).excess_bytes(75), 20 * GB);
    }

    #[test]
    fn two_devices_count_twice_although_they_are_equally_full() {
        let free = |devices: [u64; 2]| {
            Disks(devices.map(|device| Disk { device: Some(device), ..dir(30) }).into()).free_bytes()
        };
        assert_eq!([free([1, 2]), free([1, 1])], [60 * GB, 30 * GB]);
    }

    #[test]
    fn a_cordoned_directory_offers_no_room_and_limits_none() {
        let cordoned = |free_gb| Disk { is_cordoned: true, ..dir(free_gb) };
        assert_eq!(Disks(vec![cordoned(1), dir(30)]).room(90), Room::Bytes(20 * GB));
        assert_eq!(Disks(vec![cordoned(50)]).room(90), Room::None);
    }
}
