//! Finds out whether this broker may delete objects.
//!
//! A broker on a backup, or on restored log directories, lists the same objects as the original broker, which may still run. A file in
//! each log directory marks such a copy until the operator claims the store. A claim only removes those files, so no later backup or
//! restore can inherit it.
//!
//! Invariant: a shard deletes and overwrites no object before it has seen its log directories without a mark.

use std::cell::Cell;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_core::io::{Monotonic, OpenMode};
use thalweg_engine_core::reactor::sync::Latch;
use thalweg_runtime::CONTROLLER_SHARD;

use super::RemoteLogs;
use super::bounds::{CLAIM_CHECK_INTERVAL, UNCLAIMED_WARNING_INTERVAL};

/// What it means that the store is not claimed, and what to do about it.
pub const UNCLAIMED: &str = "This broker runs on a backup or on restored data, so it deletes no object from the store and applies no \
    total retention to tiered topics. Once the original broker is gone for good, run `thalweg claim-store`";

/// What one shard knows about the owner of the store.
pub(super) struct Ownership {
    /// The names of the files that mark a copy.
    marks: &'static [&'static str],
    is_unclaimed: Cell<bool>,
    owned: Latch,
}

impl Ownership {
    pub(super) fn new(marks: &'static [&'static str]) -> Ownership {
        Ownership { marks, is_unclaimed: Cell::new(false), owned: Latch::new() }
    }

    /// False also until the log directories have been examined.
    pub(super) fn is_owner(&self) -> bool {
        self.owned.is_set()
    }

    pub(super) async fn wait(&self) {
        self.owned.wait().await;
    }
}

impl RemoteLogs {
    /// Whether the broker waits for the operator to claim the store.
    pub fn is_unclaimed(&self) -> bool {
        self.ownership.is_unclaimed.get()
    }

    /// Examines the log directories until none has a mark.
    pub(super) async fn wait_for_claim(self: Rc<Self>) {
        let (ownership, mut warned) = (&self.ownership, None::<Monotonic>);
        loop {
            match self.find_mark().await {
                Ok(None) => break,
                Ok(Some(mark)) => {
                    ownership.is_unclaimed.set(true);
                    let is_due =
                        warned.is_none_or(|at| self.io.now().since(at) >= UNCLAIMED_WARNING_INTERVAL);
                    if is_due && self.id == CONTROLLER_SHARD {
                        warned = Some(self.io.now());
                        tracing::warn!(
                            event = "remote_store_unclaimed",
                            "{UNCLAIMED} ({} exists).",
                            mark.display()
                        );
                    }
                }
                Err(Unreadable) => (),
            }
            self.io.sleep(CLAIM_CHECK_INTERVAL).await;
        }
        ownership.owned.set();
        if ownership.is_unclaimed.take() && self.id == CONTROLLER_SHARD {
            tracing::info!(
                event = "remote_store_claimed",
                "This broker now owns the object store, and resumes retention and deletions."
            );
        }
    }

    /// A failed directory must not stop deletions for ever, and need not, because a restore marks them all.
    async fn find_mark(&self) -> Result<Option<PathBuf>, Unreadable> {
        let dirs: Vec<_> = self.storage.volumes().iter().map(|volume| volume.dir().to_path_buf()).collect();
        let mut outcome = Err(Unreadable);
        for dir in dirs {
            let mut is_readable = true;
            for mark in self.ownership.marks.iter().map(|name| dir.join(name)) {
                match self.io.open(&mark, OpenMode::Buffered).await.map_err(|error| error.kind()) {
                    Ok(_) | Err(ErrorKind::PermissionDenied) => return Ok(Some(mark)),
                    Err(ErrorKind::NotFound) => (),
                    Err(_) => is_readable = false,
                }
            }
            if is_readable {
                outcome = Ok(None);
            }
        }
        outcome
    }
}

/// No log directory could be examined.
struct Unreadable;
