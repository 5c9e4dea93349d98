//! What an operator or another program does to the disk: `ln`, `mv`, `rm`, `mount`, and keeping a file open.
//!
//! Each change takes effect at once and makes all names durable, like [`SimWorld::put_file`]. Unsynced file contents stay unsynced.

use std::io;
use std::path::{Path, PathBuf};

use super::SimWorld;
use crate::directory::{InodeId, Node};
use crate::disk::Disk;

/// A file that another program has open, until this is dropped or the world ends.
pub struct SimReader {
    world: SimWorld,
    inode: InodeId,
}

impl SimReader {
    /// The file's current contents, even if it has been unlinked.
    pub fn read(&self) -> Vec<u8> {
        self.world.world.borrow().disk.contents(self.inode)
    }
}

impl Drop for SimReader {
    fn drop(&mut self) {
        self.world.world.borrow_mut().disk.close(self.inode);
    }
}

impl SimWorld {
    /// `cp -al from to`: a hard link to a file, or a tree of directories with hard links to all files. Symbolic links are copied.
    ///
    /// # Errors
    /// If `from` does not exist, or `to` does.
    pub fn hard_link(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        self.change_names(to.as_ref(), |disk| link_tree(disk, from.as_ref(), to.as_ref()))
    }

    /// `ln -s target link`. The target may be a file or a directory, relative to the link's directory, and need not exist.
    ///
    /// # Errors
    /// If `link` exists.
    pub fn symlink(&self, target: impl AsRef<Path>, link: impl AsRef<Path>) -> io::Result<()> {
        self.change_names(link.as_ref(), |disk| disk.names.symlink(target.as_ref(), link.as_ref()))
    }

    /// `mv -T from to`, for a file, a directory or a symbolic link.
    ///
    /// # Errors
    /// As rename(2).
    pub fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        self.change_names(to.as_ref(), |disk| {
            disk.rename(from.as_ref(), to.as_ref())?;
            disk.assign_devices()
        })
    }

    /// `rm -r path`. A symbolic link is removed, and its target stays.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn remove(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.change_names(Path::new("/"), |disk| remove_tree(disk, path.as_ref()))
    }

    /// Mounts a file system of `bytes` on a directory, which is created if necessary. Another call resizes it.
    ///
    /// # Errors
    /// If a file is in the way.
    pub fn mount(&self, path: impl AsRef<Path>, bytes: u64) -> io::Result<()> {
        self.make_dirs(&path)?;
        self.world.borrow_mut().disk.mount(path.as_ref(), bytes)
    }

    /// The target of a symbolic link; None for anything else.
    pub fn read_link(&self, path: impl AsRef<Path>) -> Option<PathBuf> {
        self.world.borrow().disk.names.read_link(path.as_ref())
    }

    /// Opens a file for reading, as another program.
    ///
    /// # Errors
    /// As open(2).
    pub fn open_reader(&self, path: impl AsRef<Path>) -> io::Result<SimReader> {
        let inode = self.world.borrow_mut().disk.open(path.as_ref(), false)?;
        Ok(SimReader { world: self.clone(), inode })
    }

    /// Creates the parent directories of `new`, applies `change`, and makes all names durable.
    fn change_names(&self, new: &Path, change: impl FnOnce(&mut Disk) -> io::Result<()>) -> io::Result<()> {
        let disk = &mut self.world.borrow_mut().disk;
        new.parent().map_or(Ok(()), |parent| disk.make_dirs(parent))?;
        let changed = change(disk);
        disk.names.sync_all();
        changed
    }
}

fn link_tree(disk: &mut Disk, from: &Path, to: &Path) -> io::Result<()> {
    match disk.names.entry(from)? {
        Node::Dir(_) => {
            let entries = disk.names.list(from)?;
            disk.names.make_dir(to)?;
            entries.iter().try_for_each(|(name, _)| link_tree(disk, &from.join(name), &to.join(name)))
        }
        node => disk.names.add(to, node),
    }
}

fn remove_tree(disk: &mut Disk, path: &Path) -> io::Result<()> {
    if !matches!(disk.names.entry(path)?, Node::Dir(_)) {
        return disk.unlink(path);
    }
    disk.names.list(path)?.iter().try_for_each(|(name, _)| remove_tree(disk, &path.join(name)))?;
    disk.names.remove_dir(path)
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;
    use thalweg_engine_io::io::Driver;

    use super::*;
    use crate::SimOptions;

    fn world() -> SimWorld {
        let world = SimWorld::new(SimOptions::new(1));
        world.put_file("/data/t-0/log", b"abc").unwrap();
        world
    }

    #[test]
    fn hard_links_share_their_contents_and_their_space_across_a_power_loss() {
        let world = world();
        let free = |world: &SimWorld| world.driver().disk_space(Path::new("/")).unwrap().0;
        let before = free(&world);
        world.hard_link("/data", "/backup/monday").unwrap();
        let world = world.power_loss();
        world.corrupt("/data/t-0/log", 0, b'a' ^ b'x').unwrap();
        world.remove("/data").unwrap();
        assert_eq!(world.read_file("/backup/monday/t-0/log").unwrap(), b"xbc");
        assert_eq!(free(&world), before);
        world.remove("/backup").unwrap();
        assert!(free(&world) > before);
    }

    #[test]
    fn a_symbolic_link_is_listed_as_its_target() {
        let world = world();
        world.mount("/other", 8192).unwrap();
        world.rename("/data/t-0", "/other/t-0").unwrap();
        for (target, link) in
            [("../other/t-0", "dir"), ("/data/dir/log", "file"), ("/no", "gone"), ("loop", "loop")]
        {
            world.symlink(target, Path::new("/data").join(link)).unwrap();
        }
        let driver = world.driver();
        let entries = driver.list_dir(Path::new("/data")).unwrap();
        let entries: Vec<_> = entries.iter().map(|entry| (entry.is_dir, entry.len)).collect();
        assert_eq!(entries, [(true, 0), (false, 3), (false, 0), (false, 0)]);
        assert_eq!(driver.disk_space(Path::new("/data/dir")).unwrap(), (4096, 8192));
        let error = driver.path_status(Path::new("/data/loop")).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(Errno::ELOOP as i32));
        world.remove("/data/dir").unwrap();
        assert_eq!(world.read_file("/other/t-0/log").unwrap(), b"abc");
    }
}
