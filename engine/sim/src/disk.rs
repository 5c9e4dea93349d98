//! The simulated disk: files, directories and space accounting.
//!
//! Operations take effect here at once. The world decides when that happens, between submission and
//! completion. A file uses space while it has a name or is open.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use nix::errno::Errno;
use thalweg_engine_io::io::{DirEntry, FileUsers, PAGE_BYTES, PathStatus, Symlink};

use super::directory::{DirId, InodeId, Namespace, Node};
use super::file::SimFile;
use super::image::SparseImage;
use super::prng::Prng;
use crate::canary::Canary;

/// The contents of every file on stable storage, by path: what a disk holds after a power loss. A file
/// appears under each of its hard links. Symbolic links do not appear.
pub type DiskImage = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    files: BTreeMap<InodeId, SimFile>,
    pub(super) names: Namespace,
    next_inode: InodeId,
    /// The most files on all file systems together. Directories do not count.
    files_max: Option<usize>,
    /// No file can be opened for writing.
    pub(super) is_read_only: bool,
    /// The file systems, by device number. The first holds everything that is not below a mount point.
    devices: Vec<Device>,
    /// The device of each file that is not on the root file system.
    mounted_files: BTreeMap<InodeId, usize>,
    /// Descriptors and operations that refer to each file.
    open: BTreeMap<InodeId, u32>,
    descriptors: BTreeMap<InodeId, u32>,
    /// The most pages that one operation has freed.
    freed_pages_max: u64,
    /// When each file was last written, by the wall clock.
    modified_ms: BTreeMap<InodeId, i64>,
}

/// A file system.
#[derive(Clone, Debug)]
struct Device {
    mount_point: Option<DirId>,
    capacity_pages: u64,
    used_pages: u64,
}

fn pages_of(bytes: u64) -> u64 {
    bytes / PAGE_BYTES as u64
}

impl Disk {
    pub(super) fn new(capacity_bytes: u64) -> Disk {
        let device = Device { mount_point: None, capacity_pages: pages_of(capacity_bytes), used_pages: 0 };
        Disk { next_inode: 1, devices: vec![device], ..Disk::default() }
    }

    pub(super) fn set_capacity(&mut self, bytes: u64) {
        self.devices[0].capacity_pages = pages_of(bytes);
    }

    pub(super) fn set_free_inodes(&mut self, count: usize) {
        self.files_max = Some(self.used_inodes() + count);
    }

    pub(super) fn free_inodes(&self) -> Option<u64> {
        Some(self.files_max?.saturating_sub(self.used_inodes()) as u64)
    }

    fn used_inodes(&self) -> usize {
        self.files.keys().filter(|inode| self.is_used(**inode)).count()
    }

    fn is_used(&self, inode: InodeId) -> bool {
        self.open.contains_key(&inode) || self.names.hard_links(inode) > 0
    }

    /// Mounts a file system of `bytes` on a directory, or resizes the one that is mounted there.
    pub(super) fn mount(&mut self, path: &Path, bytes: u64) -> io::Result<()> {
        let (mount_point, capacity_pages) = (Some(self.names.lookup_dir(path)?), pages_of(bytes));
        match self.devices.iter_mut().find(|device| device.mount_point == mount_point) {
            Some(device) => device.capacity_pages = capacity_pages,
            None => self.devices.push(Device { mount_point, capacity_pages, used_pages: 0 }),
        }
        self.assign_devices()
    }

    /// Charges each file to the device that its path is on, as after `mv` between file systems.
    pub(super) fn assign_devices(&mut self) -> io::Result<()> {
        for (path, inode) in self.names.live_files() {
            let (pages, from, to) = (self.file(inode).pages(), self.device_of(inode), self.device_at(&path)?);
            self.devices[from].used_pages -= pages;
            self.devices[to].used_pages += pages;
            self.mounted_files.insert(inode, to);
        }
        Ok(())
    }

    fn device_of(&self, inode: InodeId) -> usize {
        self.mounted_files.get(&inode).copied().unwrap_or(0)
    }

    fn device_at(&self, path: &Path) -> io::Result<usize> {
        let mounted = |dir| self.devices.iter().position(|device| device.mount_point == Some(dir));
        Ok(self.names.resolve(path)?.1.into_iter().rev().find_map(mounted).unwrap_or(0))
    }

    /// Free and total bytes of the file system that holds `path`.
    pub(super) fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        let Device { capacity_pages, used_pages, .. } = self.devices[self.device_at(path)?];
        Ok((
            capacity_pages.saturating_sub(used_pages) * PAGE_BYTES as u64,
            capacity_pages * PAGE_BYTES as u64,
        ))
    }

    /// The most bytes that one operation has freed.
    pub(super) fn freed_bytes_max(&self) -> u64 {
        self.freed_pages_max * PAGE_BYTES as u64
    }

    fn take(&mut self, inode: InodeId, pages: u64) {
        let device = self.device_of(inode);
        self.devices[device].used_pages += pages;
    }

    fn free(&mut self, inode: InodeId, pages: u64) {
        let device = self.device_of(inode);
        self.devices[device].used_pages -= pages;
        self.freed_pages_max = self.freed_pages_max.max(pages);
    }

    /// # Panics
    /// If there is no such file: files stay while anything refers to them.
    pub(super) fn file(&self, inode: InodeId) -> &SimFile {
        &self.files[&inode]
    }

    /// Changes a file, and updates the space accounting.
    pub(super) fn change<T>(&mut self, inode: InodeId, change: impl FnOnce(&mut SimFile) -> T) -> T {
        let Some(file) = self.files.get_mut(&inode) else { panic!("no inode {inode}") };
        let before = file.pages();
        let result = change(file);
        let after = file.pages();
        self.take(inode, after.saturating_sub(before));
        self.free(inode, before.saturating_sub(after));
        result
    }

    /// Whether the disk has space to allocate this range of the file.
    pub(super) fn has_room(&self, inode: InodeId, offset: u64, len: u64) -> bool {
        let missing = self.file(inode).missing_pages(offset, len);
        let device = &self.devices[self.device_of(inode)];
        missing == 0 || device.used_pages.saturating_add(missing) <= device.capacity_pages
    }

    /// Opens the file at `path`. With `create` it is empty afterwards; see [`OpenMode`](thalweg_engine_io::io::OpenMode).
    pub(super) fn open(&mut self, path: &Path, create: bool) -> io::Result<InodeId> {
        let inode = match self.names.lookup_file(path) {
            Ok(inode) if create && self.is_shared(inode) => self.create(path)?,
            Err(error) if create && error.kind() == io::ErrorKind::NotFound => self.create(path)?,
            found => found?,
        };
        if create && self.file(inode).len() > 0 {
            self.change(inode, |file| file.truncate(0));
        }
        self.duplicate(inode);
        Ok(inode)
    }

    /// Adds a descriptor to the file, until it is [closed](Disk::close).
    pub(super) fn duplicate(&mut self, inode: InodeId) {
        self.hold(inode);
        *self.descriptors.entry(inode).or_default() += 1;
    }

    /// Whether a file that the caller has not opened has a descriptor or a second hard link.
    fn is_shared(&self, inode: InodeId) -> bool {
        !Canary::SharedFileRecreated.is_active()
            && (self.descriptors.contains_key(&inode) || self.names.hard_links(inode) > 1)
    }

    /// Undoes one [`Disk::open`].
    pub(super) fn close(&mut self, inode: InodeId) {
        match self.descriptors.get_mut(&inode) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.descriptors.remove(&inode)),
        }
        self.release(inode);
    }

    /// The hard links and other descriptors of a file that the caller has open.
    pub(super) fn users(&self, inode: InodeId) -> FileUsers {
        let is_open_elsewhere = Some(self.descriptors.get(&inode).is_some_and(|count| *count > 1));
        FileUsers { hard_links: self.names.hard_links(inode), is_open_elsewhere }
    }

    pub(super) fn status(&self, path: &Path) -> io::Result<PathStatus> {
        let link_target = self.names.read_link(path);
        let (inode, hard_links) = match self.names.lookup_file(path) {
            Ok(inode) => (2 * inode, self.names.hard_links(inode)),
            Err(_) => (2 * self.names.lookup_dir(path)? + 1, 1),
        };
        Ok(PathStatus { device: self.device_at(path)? as u64, inode, hard_links, link_target })
    }

    /// Creates a file, which replaces any file or link of that name.
    fn create(&mut self, path: &Path) -> io::Result<InodeId> {
        if self.free_inodes() == Some(0) {
            return Err(Errno::ENOSPC.into());
        }
        let inode = self.next_inode;
        let replaced = self.names.replace(path, inode)?;
        self.next_inode += 1;
        self.files.insert(inode, SimFile::default());
        if self.devices.len() > 1 {
            self.mounted_files.insert(inode, self.device_at(path)?);
        }
        replaced.into_iter().for_each(|replaced| self.free_if_unused(replaced));
        Ok(inode)
    }

    /// Adds a reference that keeps the file's space allocated, for an operation or a descriptor.
    pub(super) fn hold(&mut self, inode: InodeId) {
        *self.open.entry(inode).or_default() += 1;
    }

    /// Undoes one [`Disk::hold`].
    pub(super) fn release(&mut self, inode: InodeId) {
        let Some(count) = self.open.get_mut(&inode) else { return };
        *count -= 1;
        if *count == 0 {
            self.open.remove(&inode);
            self.free_if_unused(inode);
        }
    }

    /// Frees the space of a file that has neither a name nor a descriptor. Its contents are kept, because a
    /// power loss may restore the name.
    fn free_if_unused(&mut self, inode: InodeId) {
        if !self.is_used(inode) {
            self.free(inode, self.file(inode).pages());
        }
    }

    pub(super) fn unlink(&mut self, path: &Path) -> io::Result<()> {
        if let Some(inode) = self.names.unlink(path)? {
            self.free_if_unused(inode);
        }
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if let Some(replaced) = self.names.rename(from, to)? {
            self.free_if_unused(replaced);
        }
        Ok(())
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let followed = |name: &str, node| match node {
            Node::Symlink(_) if !Canary::LinksNotFollowed.is_active() => {
                self.names.lookup(&path.join(name)).unwrap_or(node)
            }
            node => node,
        };
        let entry = |(name, node): (String, Node)| match followed(&name, node) {
            Node::Symlink(_) => DirEntry { name, is_dir: false, len: 0, modified_ms: 0 },
            Node::File(inode) => {
                let modified_ms = self.modified_ms.get(&inode).copied().unwrap_or_default();
                DirEntry { name, is_dir: false, len: self.file(inode).len(), modified_ms }
            }
            Node::Dir(_) => DirEntry { name, is_dir: true, len: 0, modified_ms: 0 },
        };
        Ok(self.names.list(path)?.into_iter().map(entry).collect())
    }

    pub(super) fn list_links(&self, path: &Path) -> io::Result<Vec<Symlink>> {
        let link = |(name, node)| match node {
            Node::Symlink(link) => Some(Symlink { name, target: self.names.target(link).to_path_buf() }),
            _ => None,
        };
        Ok(self.names.list(path)?.into_iter().filter_map(link).collect())
    }

    /// The disk after the process is killed: all descriptors are closed, and all written data stays.
    pub(super) fn after_process_kill(mut self) -> Disk {
        self.descriptors.clear();
        for inode in std::mem::take(&mut self.open).into_keys() {
            self.free_if_unused(inode);
        }
        self
    }

    /// The disk as a power loss leaves it.
    pub(super) fn after_power_loss(self, tear: bool, prng: &mut Prng) -> Disk {
        let names = self.names.after_power_loss(prng);
        let mut files = self.files;
        let reachable: BTreeMap<InodeId, SimFile> = names
            .stable_files()
            .into_iter()
            .filter_map(|(_, inode)| Some((inode, files.remove(&inode)?.after_power_loss(tear, prng))))
            .collect();
        let mut devices = self.devices;
        devices.iter_mut().for_each(|device| device.used_pages = 0);
        for (inode, file) in &reachable {
            devices[self.mounted_files.get(inode).copied().unwrap_or(0)].used_pages += file.pages();
        }
        Disk { files: reachable, names, devices, open: BTreeMap::new(), descriptors: BTreeMap::new(), ..self }
    }

    /// Makes a directory and those above it, durably; for set-up.
    pub(super) fn make_dirs(&mut self, path: &Path) -> io::Result<()> {
        let above: Vec<&Path> = path.ancestors().collect();
        for dir in above.into_iter().rev() {
            match self.names.lookup(dir) {
                Ok(Node::Dir(_)) => (),
                Ok(_) => return Err(Errno::ENOTDIR.into()),
                Err(_) => self.names.make_dir(dir)?,
            }
        }
        self.names.sync_all();
        Ok(())
    }

    /// Puts a file on stable storage, in place of one of that name; for set-up.
    pub(super) fn put_file(&mut self, path: &Path, contents: &[u8]) -> io::Result<()> {
        if let Some(dir) = path.parent() {
            self.make_dirs(dir)?;
        }
        if self.names.entry(path).is_ok() {
            self.unlink(path)?;
        }
        let inode = self.create(path)?;
        self.files.insert(inode, SimFile::stable_from(SparseImage::from_bytes(contents)));
        self.take(inode, self.file(inode).pages());
        self.names.sync_all();
        Ok(())
    }

    /// A file as the process sees it.
    pub(super) fn read_file(&self, path: &Path) -> Option<Vec<u8>> {
        Some(self.contents(self.names.lookup_file(path).ok()?))
    }

    pub(super) fn contents(&self, inode: InodeId) -> Vec<u8> {
        let mut contents = vec![0; self.file(inode).len() as usize];
        self.file(inode).read(0, &mut contents);
        contents
    }

    /// Flips bits of one byte of a file.
    pub(super) fn corrupt(&mut self, path: &Path, offset: u64, bits: u8) -> io::Result<InodeId> {
        let inode = self.names.lookup_file(path)?;
        if self.change(inode, |file| file.corrupt(offset, bits)) {
            Ok(inode)
        } else {
            Err(Errno::ERANGE.into())
        }
    }

    /// The files that survive if all unsynced changes are lost.
    pub(super) fn stable_image(&self) -> DiskImage {
        let contents = |(path, inode)| (path, self.file(inode).stable_image().to_vec());
        self.names.stable_files().into_iter().map(contents).collect()
    }

    /// The files as the process sees them now.
    pub(super) fn live_image(&self) -> DiskImage {
        self.names.live_files().into_iter().map(|(path, inode)| (path, self.contents(inode))).collect()
    }

    pub(super) fn note_modified(&mut self, inode: InodeId, now_ms: i64) {
        self.modified_ms.insert(inode, now_ms);
    }

    /// Applies a completed write.
    pub(super) fn write(&mut self, inode: InodeId, offset: u64, data: Bytes, durable: bool) {
        self.change(inode, |file| file.write(offset, data, durable));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_freed_when_the_last_name_and_descriptor_are_gone() {
        let mut disk = Disk::new(10 * PAGE_BYTES as u64);
        let inode = disk.open(Path::new("/a"), true).unwrap();
        assert!(disk.has_room(inode, 0, 10 * 4096) && !disk.has_room(inode, 0, 10 * 4096 + 1));
        disk.write(inode, 0, Bytes::from(vec![1; 3 * 4096]), false);
        assert_eq!(disk.space(Path::new("/")).unwrap(), (7 * 4096, 10 * 4096));
        disk.unlink(Path::new("/a")).unwrap();
        assert_eq!(disk.space(Path::new("/")).unwrap().0, 7 * 4096);
        disk.close(inode);
        assert_eq!(disk.space(Path::new("/")).unwrap().0, 10 * 4096);
    }

    #[test]
    fn an_unlinked_file_comes_back_if_its_removal_was_not_synced() {
        let mut disk = Disk::new(1 << 20);
        disk.put_file(Path::new("/d/a"), b"abc").unwrap();
        disk.unlink(Path::new("/d/a")).unwrap();
        let back = (0..50).filter(|seed| {
            let image = disk.clone().after_power_loss(false, &mut Prng::new(*seed)).stable_image();
            image.get(Path::new("/d/a")).is_some_and(|bytes| bytes == b"abc")
        });
        assert!((5..45).contains(&back.count()));
    }
}
