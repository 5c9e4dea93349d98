//! The file of a segment that is to be copied. An open file stays readable after retention or compaction deletes it, so as many are
//! kept open as the limit allows. The others are opened again for each read, which fails if they are gone by then.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use nix::libc;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::Result;
use super::files::failed;
use super::status::Status;
use crate::bounds::BACKUP_SPARE_FILES;

pub(super) enum SegmentFile {
    Open(Arc<File>),
    Closed(Identity),
}

/// The device, the inode, and the time of its creation, because a new file may get the inode of a deleted one.
type Identity = (u64, u64, Option<SystemTime>);

impl SegmentFile {
    pub fn open(path: &Path) -> Result<(SegmentFile, Metadata)> {
        let file = open_direct(path).map_err(failed("open", path))?;
        let metadata = file.metadata().map_err(failed("read", path))?;
        // A new descriptor has the lowest free number, and the limit applies to that.
        let used = u64::from(file.as_raw_fd().unsigned_abs());
        let is_affordable =
            getrlimit(Resource::RLIMIT_NOFILE).is_ok_and(|(limit, _)| used + BACKUP_SPARE_FILES < limit);
        let file = if is_affordable {
            SegmentFile::Open(Arc::new(file))
        } else {
            SegmentFile::Closed(identity(&metadata))
        };
        Ok((file, metadata))
    }

    /// The file that was at `path` when it was first opened.
    pub fn get(&self, path: &Path) -> Result<Arc<File>> {
        let expected = match self {
            SegmentFile::Open(file) => return Ok(Arc::clone(file)),
            SegmentFile::Closed(identity) => identity,
        };
        // Retention renames a segment, and deletes it only after `file.delete.delay.ms`.
        for path in [path.to_owned(), path.with_added_extension("deleted")] {
            match open_direct(&path).and_then(|file| Ok((identity(&file.metadata()?), file))) {
                Ok((found, file)) if found == *expected => return Ok(Arc::new(file)),
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(failed("open", &path)(error));
                }
                _ => (),
            }
        }
        Err(Status::Busy.because(format!(
            "{} was deleted or replaced before it was copied. Run the tool again. To rule this out, raise the hard limit of open files \
             (ulimit -Hn) above the number of segments.",
            path.display()
        )))
    }
}

/// Uses direct I/O where possible, because cached pages would slow down the broker's direct writes.
fn open_direct(path: &Path) -> io::Result<File> {
    match File::options().read(true).custom_flags(libc::O_DIRECT).open(path) {
        Err(error) if error.kind() == ErrorKind::InvalidInput => File::open(path),
        file => file,
    }
}

fn identity(metadata: &Metadata) -> Identity {
    (metadata.dev(), metadata.ino(), metadata.created().ok())
}

/// Raises the open files limit to the hard limit. If that fails, fewer segments are kept open.
pub(super) fn raise_open_files_limit() {
    let _raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_segment_is_found_after_retention_has_renamed_it_and_not_mistaken_for_its_successor() {
        let dir = tempfile::tempdir().unwrap();
        let (path, deleted) = (dir.path().join("0.log"), dir.path().join("0.log.deleted"));
        std::fs::write(&path, "first").unwrap();
        let segment = SegmentFile::Closed(identity(&path.metadata().unwrap()));
        std::fs::rename(&path, &deleted).unwrap();
        std::fs::write(&path, "its successor").unwrap();
        assert_eq!(segment.get(&path).ok().unwrap().metadata().unwrap().len(), 5);
        std::fs::remove_file(&deleted).unwrap();
        assert!(segment.get(&path).is_err());
    }
}
