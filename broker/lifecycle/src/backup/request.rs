//! Detects a backup tool that is listening in a log directory, and hands the connection to the controller shard.

use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::thread;
use std::time::Duration;

use thalweg_engine_core::reactor::explain_thread_failure;

use super::SOCKET_NAME;

/// Shared by the thread that [polls for](Self::polled) backup tools and the task that serves them. Clones share
/// their state.
#[derive(Clone, Default)]
pub struct BackupRequests(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    dirs: Vec<PathBuf>,
    tool: Option<UnixStream>,
    waker: Option<Waker>,
}

impl BackupRequests {
    /// Starts a thread that looks for backup tools until the process exits. It does nothing else, because a
    /// hung mount blocks it.
    ///
    /// # Errors
    /// As pthread_create(3).
    pub fn polled(interval: Duration) -> io::Result<BackupRequests> {
        let requests = BackupRequests::default();
        let polled = requests.clone();
        let poll = move || {
            loop {
                thread::sleep(interval);
                polled.look();
            }
        };
        thread::Builder::new().name("backup-poll".to_owned()).spawn(poll).map_err(explain_thread_failure)?;
        Ok(requests)
    }

    /// Sets the log directories, once this broker has locked them.
    pub fn watch(&self, dirs: &[PathBuf]) {
        self.state().dirs = dirs.to_vec();
    }

    /// Connects to a waiting backup tool, unless one is being served. It costs one `lstat` per log directory,
    /// and may block.
    fn look(&self) {
        let dirs = match &*self.state() {
            State { dirs, waker: Some(_), .. } => dirs.clone(),
            _ => return,
        };
        let has_socket = |dir: &&PathBuf| dir.join(SOCKET_NAME).symlink_metadata().is_ok();
        if let Some(tool) = dirs.iter().filter(has_socket).find_map(|dir| connect(dir).ok()) {
            let mut state = self.state();
            state.tool = Some(tool);
            state.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    pub(super) async fn next(&self) -> UnixStream {
        std::future::poll_fn(|context| {
            let mut state = self.state();
            let tool = state.tool.take();
            state.waker = tool.is_none().then(|| context.waker().clone());
            tool.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Connects to the tool's socket and unlinks it. A stale socket, of a dead tool or in a copied directory, is
/// unlinked too.
fn connect(dir: &Path) -> io::Result<UnixStream> {
    // The address of a socket has at most 107 bytes, and the path of a log directory may be longer.
    let open_dir = std::fs::File::open(dir)?;
    let socket = format!("/proc/self/fd/{}/{SOCKET_NAME}", open_dir.as_raw_fd());
    let connected = UnixStream::connect(&socket);
    if connected.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused) {
        // On a read-only file system the socket file stays, and the tool refuses further connections.
        let _removed = std::fs::remove_file(&socket);
    }
    connected
}
