//! Keeps an empty [`Expected`] marker file for each journal file in use, so that recovery detects a missing
//! journal file.
//!
//! Invariant: a marker never exists on disk without its journal file, even after a power loss. A journal file
//! may lack its marker, which only disables the detection.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_io::io::OpenMode;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::reactor::sync::Semaphore;

use super::JournalFileId;
use crate::journal::sidecar::Expected;

pub(super) struct Expectations {
    io: Io,
    dir: PathBuf,
    generation: u64,
    files: RefCell<BTreeSet<JournalFileId>>,
    /// Journal files whose directory sync has not started yet.
    unsynced: RefCell<Vec<JournalFileId>>,
    /// Keeps the removal of a marker from overtaking its creation.
    lock: Semaphore,
}

impl Expectations {
    pub fn new(io: &Io, dir: PathBuf, generation: u64) -> Rc<Expectations> {
        let (files, unsynced, lock) = (RefCell::default(), RefCell::default(), Semaphore::new(1));
        Rc::new(Expectations { io: io.clone(), dir, generation, files, unsynced, lock })
    }

    fn path(&self, file: JournalFileId) -> PathBuf {
        self.dir.join(Expected { generation: self.generation, file }.file_name())
    }

    /// Creates the marker of a journal file whose name is durable.
    pub async fn add(&self, file: JournalFileId) {
        self.files.borrow_mut().insert(file);
        self.create(file).await;
        // If this fails, so does the next checkpoint, which reports it.
        let _ = self.io.sync_dir(&self.dir).await;
    }

    /// Registers a journal file whose name is not durable yet.
    /// [`sync_in_background`](Self::sync_in_background) creates its marker.
    pub fn add_unsynced(&self, file: JournalFileId) {
        self.files.borrow_mut().insert(file);
        self.unsynced.borrow_mut().push(file);
    }

    /// Makes the names of new journal files durable, and then creates their markers. No commit waits for that.
    pub fn sync_in_background(self: &Rc<Self>) {
        let unsynced = self.unsynced.take();
        if unsynced.is_empty() {
            return;
        }
        let this = Rc::clone(self);
        let add = async move {
            if this.io.sync_dir(&this.dir).await.is_ok() {
                for file in unsynced {
                    this.create(file).await;
                }
            }
        };
        self.io.spawn("journal file marker", add).detach();
    }

    async fn create(&self, file: JournalFileId) {
        let _locked = self.lock.acquire(1).await;
        let is_in_use = self.files.borrow().contains(&file);
        if is_in_use && let Err(error) = self.io.open(self.path(file), OpenMode::BufferedCreate).await {
            tracing::debug!("Failed to create {}: {error}", self.path(file).display());
        }
    }

    /// Durably removes a marker. Returns whether its journal file may be deleted now.
    pub async fn remove(&self, file: JournalFileId) -> bool {
        self.unlink(file).await && self.io.sync_dir(&self.dir).await.is_ok()
    }

    /// Removes all markers after the checkpoint of a clean shutdown, which needs no journal file.
    pub async fn remove_all(&self) {
        let files = self.files.borrow().clone();
        for file in files {
            self.unlink(file).await;
        }
    }

    async fn unlink(&self, file: JournalFileId) -> bool {
        self.files.borrow_mut().remove(&file);
        let _locked = self.lock.acquire(1).await;
        self.io.unlink(self.path(file)).await.err().is_none_or(|error| error.kind() == ErrorKind::NotFound)
    }
}
