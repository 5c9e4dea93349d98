//! What the engine may do to its process, and how an embedded engine's shards stop when one of them fails.

use std::any::Any;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::task::{Poll, Waker};
use std::thread::JoinHandle;

use nix::sys::signal::{SigSet, Signal};
use thalweg_engine_io::reactor::explain_thread_failure;
use thalweg_engine_journal::journal::FirstFile;

/// Whose process the shards run in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hosting {
    /// The process exists for the engine. Shards are pinned to CPUs, the open file limit is raised, a shard's panic aborts
    /// the process, and what the shards hold is freed only by its exit.
    Dedicated,
    /// The process belongs to another program, and none of its settings changes. A shard's panic stops all shards as a
    /// crash would, and is returned as an error. Afterwards no thread or descriptor is left.
    Embedded,
}

impl Hosting {
    /// How a broker's shard creates its first journal file. One in another program, often a test, prefers a quick start.
    pub fn first_file(self) -> FirstFile {
        if self == Hosting::Embedded { FirstFile::Unwritten } else { FirstFile::Now }
    }
}

/// The usual stack size of a process's main thread, on which a dedicated broker runs recovery.
const STACK_BYTES: usize = 8 << 20;

/// Starts the thread that runs an embedded engine. It blocks signals for itself and the threads that it starts. So the
/// program's signals go to the program's threads, and sendfile(2) to a closed socket cannot end it with SIGPIPE.
///
/// # Errors
/// As pthread_create(3).
pub fn spawn_embedded<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let builder = std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES);
    let thread = builder.spawn(move || {
        use Signal::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGPROF, SIGSEGV, SIGSYS, SIGTRAP};
        let mut signals = SigSet::all();
        // Faults and profilers address the running thread.
        [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGPROF, SIGSEGV, SIGSYS, SIGTRAP]
            .into_iter()
            .for_each(|it| signals.remove(it));
        // It fails only for invalid arguments.
        let _blocked = signals.thread_block();
        run()
    });
    thread.map_err(explain_thread_failure)
}

/// The message of a caught panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let owned = || panic.downcast_ref::<String>().map(String::as_str);
    panic.downcast_ref::<&str>().copied().or_else(owned).unwrap_or("no message")
}

/// Stops all shards after one has failed. They would wait forever for its responses.
pub(super) struct Halt {
    is_set: AtomicBool,
    /// The waker of each shard's main task.
    shards: Mutex<Vec<Option<Waker>>>,
}

impl Halt {
    pub fn for_shards(shards: u16) -> Halt {
        Halt { is_set: AtomicBool::new(false), shards: Mutex::new(vec![None; usize::from(shards)]) }
    }

    pub fn set(&self) {
        self.is_set.store(true, Ordering::SeqCst);
        self.shards
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .flatten()
            .for_each(Waker::wake_by_ref);
    }

    /// Runs a shard's main task until it ends or the halt is set.
    pub async fn unless_set(&self, shard: u16, main: impl Future<Output = ()>) {
        // The waker of a reactor's main task never changes.
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        self.shards.lock().unwrap_or_else(PoisonError::into_inner)[usize::from(shard)] = Some(waker);
        let mut main = pin!(main);
        poll_fn(|context| {
            if self.is_set.load(Ordering::SeqCst) { Poll::Ready(()) } else { main.as_mut().poll(context) }
        })
        .await;
    }
}
