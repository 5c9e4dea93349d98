//! The reserve file: space and an inode that are released when a full disk has none left for a checkpoint.
//! Without checkpoints, the journal fills up, and then not even a deletion can complete.
//!
//! Each commit stream has one, which its committer keeps; it is allocated and holds no data. Recovery deletes it before
//! writing anything, and it is created again once there is space.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use thalweg_engine_io::id::ShardId;
use thalweg_engine_io::io::{AlignedBuf, OpenMode, PAGE_BYTES};
use thalweg_engine_io::reactor::{File, Io};

use super::{DiskSpace, InodeLoan};
use crate::bounds::RESERVE_FILE_BYTES;

const NAME: &str = "thalweg-ballast.";

/// One stream's reserve file in one log directory.
pub struct ReserveFile {
    io: Io,
    path: PathBuf,
    file: RefCell<Option<File>>,
    /// The bytes currently allocated to the file.
    bytes: Cell<u64>,
    /// The file's size when none of it is released.
    full_bytes: Cell<u64>,
}

/// Whether `name` is the name of a reserve file.
pub fn is_reserve_file(name: &str) -> bool {
    name.starts_with(NAME)
}

impl ReserveFile {
    pub fn new(io: &Io, dir: &Path, shard: ShardId) -> ReserveFile {
        let path = dir.join(format!("{NAME}{}", shard.0));
        ReserveFile {
            io: io.clone(),
            path,
            file: RefCell::default(),
            bytes: Cell::new(0),
            full_bytes: Cell::new(0),
        }
    }

    /// Grows the file to `wanted` bytes if that fits without using the disk's reserve. Released space is
    /// allocated again as soon as it fits, before other files take it: a checkpoint frees the space of the
    /// one that it replaces.
    pub async fn allocate(&self, room: &DiskSpace, wanted: u64) {
        let growth = (wanted > self.full_bytes.get()).then(|| room.claim_spare(wanted)).flatten();
        let bytes = if growth.is_some() { wanted } else { self.full_bytes.get() };
        if self.bytes.get() == bytes {
            return;
        }
        let known = self.file.borrow().clone();
        let file = match known {
            Some(file) => Ok(file),
            None => self.io.open(&*self.path, OpenMode::DirectCreate).await,
        };
        let Ok(file) = file else { return };
        self.full_bytes.set(bytes);
        match self.take_blocks(&file, bytes).await {
            Ok(()) => self.bytes.set(bytes),
            // A partial allocation would take space that checkpoints need.
            Err(_) => drop(file.truncate(self.bytes.get()).await),
        }
        self.file.replace(Some(file));
    }

    /// Without fallocate, only written blocks take space.
    async fn take_blocks(&self, file: &File, bytes: u64) -> io::Result<()> {
        match file.allocate_blocks(bytes).await {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                let from = self.bytes.get();
                let missing = usize::try_from(bytes.saturating_sub(from)).map_err(io::Error::other)?;
                file.write_at(AlignedBuf::zeroed(missing).freeze(), from, true).await
            }
            allocated => allocated,
        }
    }

    /// Deletes the file, so that a checkpoint can be created on a file system without free inodes. That checkpoint frees the inode of
    /// the one that it replaces, which [`allocate`](Self::allocate) takes. None if there is no file.
    pub async fn lend_inode(&self, room: &DiskSpace) -> Option<InodeLoan> {
        // An open file keeps its inode.
        drop(self.file.take()?);
        self.bytes.set(0);
        let loan = InodeLoan::new(&room.account.ledger);
        self.io.unlink(&*self.path).await.ok()?;
        // The close runs in the background, and some file systems reuse an inode only once its release is committed.
        self.io.sync_dir(&room.dir).await.ok()?;
        Some(loan)
    }

    /// Releases enough space for a file of `bytes`, or all that is left. Returns whether any was released.
    pub async fn release(&self, bytes: u64) -> bool {
        let before = self.bytes.get();
        let Some(file) = self.file.borrow().clone().filter(|_| before > 0) else { return false };
        // Directory entries and metadata need some space too.
        let left = before.saturating_sub(bytes.next_multiple_of(PAGE_BYTES as u64) + RESERVE_FILE_BYTES / 16);
        self.bytes.set(left);
        file.truncate(left).await.is_ok()
    }
}
