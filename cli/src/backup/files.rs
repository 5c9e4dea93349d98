//! File operations whose errors name the path, and the permissions that copies inherit.

use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::libc;
use nix::unistd::{getegid, geteuid};

use super::Result;
use super::status::Status;
use crate::failure::Failure;

/// Turns the error of an `action` on `path` into a message.
pub(super) fn failed<E: Into<io::Error>>(action: &str, path: &Path) -> impl FnOnce(E) -> Failure {
    move |error| {
        let error = error.into();
        let fix = match error.kind() {
            ErrorKind::PermissionDenied => {
                ". Run the tool as root, or as the broker's user with access to both directories"
            }
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => ". Free some space, and run the tool again",
            _ if error.raw_os_error() == Some(libc::EMFILE) => {
                ". Raise the hard limit of open files (ulimit -Hn)"
            }
            _ => "",
        };
        let message = format!("Failed to {action} {}: {error}{fix}.", path.display());
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Status::NoSpace.because(message),
            _ => Failure::message(message),
        }
    }
}

/// The permissions that no copy gets, whatever its original has: any for other users, and writing for the group.
const WITHHELD_MODE: u32 = 0o027;

/// The permissions and the owner for the copy of a file. Only root can copy the owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Access {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

impl Access {
    pub fn of(metadata: &Metadata) -> Access {
        Access { mode: metadata.mode() & 0o7777 & !WITHHELD_MODE, uid: metadata.uid(), gid: metadata.gid() }
    }

    pub fn at(path: &Path) -> Result<Access> {
        Ok(Access::of(&fs::metadata(path).map_err(failed("read", path))?))
    }

    /// For a directory that is no copy of another.
    pub fn of_user() -> Access {
        Access { mode: 0o750, uid: geteuid().as_raw(), gid: getegid().as_raw() }
    }

    /// The permissions for a new file in a directory that has these permissions.
    pub fn for_files(self) -> Access {
        Access { mode: self.mode & 0o640, ..self }
    }

    /// With the permissions that a broker needs on a file, which a write-protected backup lacks.
    pub fn writable(self) -> Access {
        Access { mode: self.mode | 0o600, ..self }
    }

    /// Like [`writable`](Self::writable), for a directory.
    pub fn writable_dir(self) -> Access {
        Access { mode: self.mode | 0o700, ..self }
    }

    pub fn owned_like(self, owner: Access) -> Access {
        Access { mode: self.mode, ..owner }
    }

    pub fn apply(self, file: &File, path: &Path) -> Result<()> {
        if geteuid().is_root() {
            fchown(file, Some(self.uid), Some(self.gid)).map_err(failed("change the owner of", path))?;
        }
        file.set_permissions(Permissions::from_mode(self.mode))
            .map_err(failed("change the permissions of", path))
    }

    /// Creates an empty file. A file of that name is unlinked and not truncated, since it may have other links.
    pub fn create(self, path: &Path) -> Result<File> {
        remove(path)?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let file = file.map_err(failed("create", path))?;
        self.apply(&file, path)?;
        Ok(file)
    }

    /// Creates a file and fsyncs it. Its name is durable once its directory is synced.
    pub fn write(self, path: &Path, content: &[u8]) -> Result<()> {
        let mut file = self.create(path)?;
        if content.is_empty() {
            return Ok(());
        }
        file.write_all(content).and_then(|()| file.sync_all()).map_err(failed("write", path))
    }

    /// Replaces a file atomically.
    pub fn replace(self, path: &Path, content: &[u8]) -> Result<()> {
        let temporary = path.with_added_extension("tmp");
        self.write(&temporary, content)?;
        rename(&temporary, path)
    }

    /// Creates a directory unless it exists, and sets these permissions on it.
    pub fn make_dir(self, path: &Path) -> Result<()> {
        match DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                return Err(failed("create", path)(error));
            }
            _ => (),
        }
        let dir = File::options().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(path);
        self.apply(&dir.map_err(failed("open", path))?, path)
    }
}

/// The names in a directory, sorted. Empty if the directory does not exist.
pub(super) fn list(dir: &Path) -> Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed("list", dir))?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>().map_err(failed("list", dir))?;
    names.sort_unstable();
    Ok(names)
}

/// Reads a file. Returns None if it does not exist.
pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        content => content.map(Some).map_err(failed("read", path)),
    }
}

/// Removes a file, or a directory with its content, if it exists. Links are not followed.
pub(super) fn remove(path: &Path) -> Result<()> {
    let removed = match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::IsADirectory => fs::remove_dir_all(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    removed.map_err(failed("remove", path))
}

pub(super) fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).map_err(failed(&format!("rename {} to", from.display()), to))
}

/// Hard-links a file, or copies it on a file system without hard links.
pub(super) fn link(from: &Path, to: &Path) -> Result<()> {
    remove(to)?;
    if fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    copy(from, to)
}

/// Like [`link`], for a file that the tool has written. It loses the permissions that no copy gets, under all its names.
pub(super) fn reuse(from: &Path, to: &Path) -> Result<()> {
    link(from, to)?;
    let mode = fs::metadata(to).map_err(failed("read", to))?.mode();
    if mode & WITHHELD_MODE == 0
        || fs::set_permissions(to, Permissions::from_mode(mode & !WITHHELD_MODE)).is_ok()
    {
        return Ok(());
    }
    // The file belongs to another user.
    copy(from, to)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut copy = Access::at(from)?.create(to)?;
    let copied = File::open(from).and_then(|mut file| io::copy(&mut file, &mut copy));
    copied.and_then(|_| copy.sync_all()).map_err(failed("copy", from))
}

pub(super) fn sync_dir(dir: &Path) -> Result<()> {
    File::open(dir).and_then(|open| open.sync_all()).map_err(failed("sync", dir))
}

/// The absolute path with symbolic links resolved. Its last components need not exist.
pub(super) fn resolve(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path).map_err(failed("resolve", path))?;
    match (absolute.canonicalize(), absolute.parent(), absolute.file_name()) {
        (Err(error), Some(parent), Some(name))
            if error.kind() == ErrorKind::NotFound && !absolute.is_symlink() =>
        {
            Ok(resolve(parent)?.join(name))
        }
        (resolved, ..) => resolved.map_err(failed("resolve", path)),
    }
}

/// Durably creates the missing ancestors of `path` with `access`, and returns its parent.
pub(super) fn make_parents(path: &Path, access: Access) -> Result<&Path> {
    let parent = path.parent().unwrap_or(path);
    if !parent.exists() {
        let above = make_parents(parent, access)?;
        access.writable_dir().make_dir(parent)?;
        sync_dir(above)?;
    }
    Ok(parent)
}

/// Fails if one of the two resolved paths contains the other.
pub(super) fn check_apart(backup: &Path, log_dir: &Path) -> Result<()> {
    if !backup.starts_with(log_dir) && !log_dir.starts_with(backup) {
        return Ok(());
    }
    let (backup, log_dir) = (backup.display(), log_dir.display());
    Err(Failure::message(format!(
        "The backup {backup} and the log directory {log_dir} overlap. Keep the backup outside log.dirs."
    )))
}
