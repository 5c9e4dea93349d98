//! Stores the broker epoch of the running process in the first log directory. After a crash, the next start
//! makes the controller fence that registration, so that leadership fails over at once instead of after the
//! session timeout.
//!
//! Invariant: an epoch is used only from a file of the same [`Origin`], because a copied directory may hold
//! the epoch of a running broker. The file is only an optimization, so no failure to read or write it stops
//! the broker.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_engine_core::small_file::{read_file_within, replace_file};
use thalweg_lifecycle::Origin;

use crate::bounds::lifecycle::{SESSION_BYTES_MAX, SESSION_READ_MAX};

const FILE_NAME: &str = "thalweg.registration";

/// The contents of the session file, as JSON.
#[derive(Serialize, Deserialize)]
struct Stored {
    version: i32,
    broker_epoch: i64,
    origin: Origin,
}

/// The file that holds the broker epoch of the running process.
pub(super) struct SessionFile {
    io: Io,
    /// The file's path and its directory's origin. None if the origin is unknown.
    place: Option<(PathBuf, Origin)>,
    /// Serializes the writes in call order.
    lock: Semaphore,
}

impl SessionFile {
    pub(super) fn new(io: &Io, dir: Option<&PathBuf>, origin: Option<Origin>) -> SessionFile {
        let place = dir.map(|dir| dir.join(FILE_NAME)).zip(origin);
        SessionFile { io: io.clone(), place, lock: Semaphore::new(1) }
    }

    pub(super) async fn load(&self) -> Option<i64> {
        let (path, origin) = self.place.as_ref()?;
        let read = self.io.timeout(SESSION_READ_MAX, read_file_within(&self.io, path, SESSION_BYTES_MAX));
        epoch_in(&read.await.ok()?.ok()??, origin)
    }

    /// Stores `epoch`. None removes the file, after the controller has fenced that registration.
    pub(super) async fn store(&self, epoch: Option<i64>) {
        let Some((path, origin)) = &self.place else { return };
        let _lock = self.lock.acquire(1).await;
        let Some(content) = epoch.and_then(|epoch| encode(epoch, origin)) else {
            return drop(self.io.unlink(path).await);
        };
        if let Err(error) = replace_file(&self.io, path, content.into()).await {
            tracing::warn!(
                "Failed to store the broker epoch: {error}. After a crash, this broker's partitions get new leaders only when its \
                 session has expired."
            );
        }
    }
}

fn encode(broker_epoch: i64, origin: &Origin) -> Option<Vec<u8>> {
    serde_json::to_vec(&Stored { version: 1, broker_epoch, origin: origin.clone() }).ok()
}

fn epoch_in(content: &[u8], origin: &Origin) -> Option<i64> {
    let stored: Stored = serde_json::from_slice(content).ok()?;
    (stored.version == 1 && stored.origin == *origin).then_some(stored.broker_epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_in_a_copied_or_torn_file_is_not_used() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [own, copy] = dirs.each_ref().map(|dir| Origin::of(dir.path()).unwrap());
        let content = encode(29, &own).unwrap();
        assert_eq!((epoch_in(&content, &own), epoch_in(&content, &copy)), (Some(29), None));
        assert!((0..content.len()).all(|length| epoch_in(&content[..length], &own).is_none()));
    }
}
