//! The last session's id and password, in the first log directory: whoever starts after a crash can close it, and need not
//! wait until it has run out. The file also tells that the directories belong to a member of a cluster.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use crate::aside::aside;
use crate::zookeeper::Credentials;

pub(super) const FILE_NAME: &str = "thalweg.session";

/// Only the server's user may read it: with these, anybody may act as the broker.
const MODE: u32 = 0o600;

/// `thalweg.session`, JSON
#[derive(Serialize, Deserialize)]
struct Stored {
    version: i32,
    session: i64,
    password: Vec<u8>,
}

/// Where they are kept.
#[derive(Clone)]
pub enum SessionStore {
    File(PathBuf),
    /// For simulations, which have no threads.
    Memory(Arc<Mutex<Option<Credentials>>>),
}

impl SessionStore {
    pub fn in_directory(dir: &Path) -> SessionStore {
        SessionStore::File(dir.join(FILE_NAME))
    }

    /// What was stored last. A file that cannot be read is as good as none: its session runs out.
    pub(super) async fn load(&self) -> Option<Credentials> {
        let path = match self {
            SessionStore::File(path) => path.clone(),
            SessionStore::Memory(memory) => {
                return memory.lock().unwrap_or_else(PoisonError::into_inner).clone();
            }
        };
        let bytes = aside("session file", move || std::fs::read(path)).await.ok()?.ok()?;
        let stored: Stored = serde_json::from_slice(&bytes).ok()?;
        Some(Credentials { id: stored.session, password: stored.password })
    }

    pub(super) async fn store(&self, credentials: Credentials) {
        let path = match self {
            SessionStore::File(path) => path.clone(),
            SessionStore::Memory(memory) => {
                return drop(memory.lock().unwrap_or_else(PoisonError::into_inner).replace(credentials));
            }
        };
        let stored = Stored { version: 1, session: credentials.id, password: credentials.password };
        let shown = path.display().to_string();
        let written = aside("session file", move || replace(&path, &stored)).await.flatten();
        if let Err(error) = written {
            tracing::warn!(
                "{shown} cannot be written: {error}; after a crash the next start waits until the session has run out"
            );
        }
    }
}

fn replace(path: &Path, stored: &Stored) -> io::Result<()> {
    let beside = path.with_extension("session.tmp");
    match std::fs::remove_file(&beside) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(MODE).open(&beside)?;
    file.write_all(&serde_json::to_vec(stored)?)?;
    file.sync_all()?;
    std::fs::rename(&beside, path)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_the_owner_reads_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        for session in [1, 2] {
            replace(&path, &Stored { version: 1, session, password: vec![7; 16] }).unwrap();
        }
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, MODE);
        let stored: Stored = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        assert_eq!((stored.session, stored.password), (2, vec![7; 16]));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
