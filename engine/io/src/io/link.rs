//! The types by which a driver reports links, and a file's other readers.

use std::path::PathBuf;

/// The extension of the temporary file that replaces a file with another link or reader.
pub const UNSHARED_EXTENSION: &str = "unshared";

/// The file or directory that a path leads to, after symbolic links are followed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathStatus {
    /// Identifies the file system.
    pub device: u64,
    /// Identifies the file or directory within its file system.
    pub inode: u64,
    /// The number of a file's hard links. Meaningless for a directory.
    pub hard_links: u64,
    /// If the last component of the path is a symbolic link, its [target](Symlink::target).
    pub link_target: Option<PathBuf>,
}

/// A symbolic link in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Symlink {
    pub name: String,
    /// The target path as stored in the link. It may be relative, and need not exist.
    pub target: PathBuf,
}

/// The hard links and other descriptors of an open file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileUsers {
    /// The number of hard links: 0 once the last name is removed.
    pub hard_links: u64,
    /// Whether any other descriptor or mapping refers to the file, in this process or another. None if that
    /// is unknown: it is not a regular file, it has another owner, or its file system has no leases.
    pub is_open_elsewhere: Option<bool>,
}

impl FileUsers {
    /// Whether the file is known to have a second name or descriptor.
    pub fn is_shared(self) -> bool {
        self.hard_links > 1 || self.is_open_elsewhere == Some(true)
    }
}
