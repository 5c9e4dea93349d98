//! The last ZooKeeper session's id and password, in the first log directory. After a crash the next start closes that session
//! and need not wait for its expiry. The file also marks the directories as a cluster member's.
//!
//! Invariant: a session is closed only if its process is certainly dead. That holds if the file was written
//! in this same directory since this machine booted, because this process holds the directory's lock. A
//! copied directory may hold the session of a running broker.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use thalweg_engine_core::reactor::Io;
use thalweg_lifecycle::Origin;
use thalweg_lifecycle::identity::SESSION_FILE;
use thalweg_node_store::Credentials;
use thalweg_runtime::run_blocking;

use crate::bounds::SESSION_STORE_MAX;

/// Only the owner may read the file, because the session's credentials allow acting as the broker.
const MODE: u32 = 0o600;

/// The JSON in `thalweg.session`.
#[derive(Serialize, Deserialize)]
struct Stored {
    version: i32,
    session: i64,
    password: Vec<u8>,
    /// Where and when the file was written. Missing in the files of earlier versions.
    #[serde(default)]
    origin: Option<Origin>,
}

/// Where the session's credentials are stored.
#[derive(Clone)]
pub enum SessionStore {
    File(PathBuf),
    /// In memory, for simulations, which have no threads for file I/O.
    Memory(Arc<Mutex<Option<Credentials>>>),
    /// Simulates a file on a hanging file system.
    #[cfg(test)]
    Frozen,
}

impl SessionStore {
    pub fn in_directory(dir: &Path) -> SessionStore {
        SessionStore::File(dir.join(SESSION_FILE))
    }

    /// The session of the previous process on this directory. None if it could be a running broker's: such a
    /// session is left to expire.
    pub(super) async fn load(&self) -> Option<Credentials> {
        let path = match self {
            SessionStore::File(path) => path.clone(),
            SessionStore::Memory(memory) => {
                return memory.lock().unwrap_or_else(PoisonError::into_inner).clone();
            }
            #[cfg(test)]
            SessionStore::Frozen => return None,
        };
        run_blocking("session file", move || read(&path)).await.ok()?
    }

    /// Stores the credentials, with a timeout: a hanging log directory must not keep the broker from
    /// registering. A write that completes late may leave an older, expired session in the file.
    pub(super) async fn store_or_give_up(&self, io: &Io, credentials: Credentials) {
        if io.timeout(SESSION_STORE_MAX, self.store(credentials)).await.is_err() {
            tracing::warn!(
                "Writing {SESSION_FILE} to the first log directory takes more than {SESSION_STORE_MAX:?}. Continuing without \
                 it. Check that disk."
            );
        }
    }

    async fn store(&self, credentials: Credentials) {
        let path = match self {
            SessionStore::File(path) => path.clone(),
            SessionStore::Memory(memory) => {
                return drop(memory.lock().unwrap_or_else(PoisonError::into_inner).replace(credentials));
            }
            #[cfg(test)]
            SessionStore::Frozen => std::future::pending().await,
        };
        let shown = path.display().to_string();
        let written = run_blocking("session file", move || replace(&path, credentials)).await.flatten();
        if let Err(error) = written {
            tracing::warn!(
                "Failed to write {shown}: {error}. After a crash, the next start will have to wait for the session \
                 to expire."
            );
        }
    }
}

fn read(path: &Path) -> Option<Credentials> {
    let stored: Stored = serde_json::from_slice(&std::fs::read(path).ok()?).ok()?;
    (stored.origin? == Origin::of(path.parent()?)?)
        .then_some(Credentials { id: stored.session, password: stored.password })
}

fn replace(path: &Path, Credentials { id, password }: Credentials) -> io::Result<()> {
    let stored = Stored { version: 1, session: id, password, origin: path.parent().and_then(Origin::of) };
    let beside = path.with_extension("session.tmp");
    match std::fs::remove_file(&beside) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(MODE).open(&beside)?;
    file.write_all(&serde_json::to_vec(&stored)?)?;
    file.sync_all()?;
    std::fs::rename(&beside, path)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_the_owner_can_read_the_session_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(SESSION_FILE);
        for session in [1, 2] {
            replace(&path, Credentials { id: session, password: vec![7; 16] }).unwrap();
        }
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, MODE);
        assert_eq!(read(&path), Some(Credentials { id: 2, password: vec![7; 16] }));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_session_that_may_belong_to_a_running_broker_is_not_closed() {
        let (original, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (original, copy) = (original.path().join(SESSION_FILE), copy.path().join(SESSION_FILE));
        replace(&original, Credentials { id: 1, password: vec![7] }).unwrap();
        std::fs::copy(&original, &copy).unwrap();
        assert_eq!((read(&original).is_some(), read(&copy)), (true, None));
        let text = std::fs::read_to_string(&original).unwrap();
        let of_another_machine = text.replace(r#""boot_id":""#, r#""boot_id":"other"#);
        for text in [&of_another_machine, r#"{"version":1,"session":1,"password":[7]}"#] {
            std::fs::write(&original, text).unwrap();
            assert_eq!(read(&original), None, "{text}");
        }
    }
}
