//! Finds out whether a seccomp filter kills the process for a system call that the broker can do without.
//!
//! systemd's `SystemCallFilter` kills by default instead of returning an error. A filter cannot be read, so
//! a child process makes the call first.

use std::sync::OnceLock;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::libc::{self, c_long};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, fork, pipe2, read, write};

/// Whether threads may set their CPU affinity, scheduling policy and priority. The filter
/// `SystemCallFilter=~@resources` kills for that.
pub fn may_change_scheduling() -> bool {
    static ALLOWED: OnceLock<bool> = OnceLock::new();
    let calls = [libc::SYS_sched_setaffinity, libc::SYS_sched_setscheduler, libc::SYS_setpriority];
    *ALLOWED.get_or_init(|| survives(&calls) == Some(true))
}

/// Whether the calling thread has a seccomp filter.
pub(super) fn is_filtered() -> bool {
    // SAFETY: the call takes no pointers.
    unsafe { libc::prctl(libc::PR_GET_SECCOMP) > 0 }
}

/// Whether the calling thread can make these calls without being killed. Each must fail for a first argument
/// of -1. None if no process could be started to try them.
pub(super) fn survives(calls: &[c_long]) -> Option<bool> {
    if !is_filtered() {
        return Some(true);
    }
    // The child reports through a pipe, because its exit status is lost if the process ignores SIGCHLD.
    let (reader, writer) = pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).ok()?;
    // SAFETY: the child makes only system calls, which are safe after a fork of a process with threads.
    match unsafe { fork() }.ok()? {
        // SAFETY: as above. The arguments are invalid, so the calls change nothing.
        ForkResult::Child => unsafe {
            libc::prctl(libc::PR_SET_DUMPABLE, 0);
            for call in calls {
                libc::syscall(*call, -1, 0, 0, 0, 0, 0);
            }
            libc::_exit(write(&writer, &[0]).is_err().into())
        },
        ForkResult::Parent { child } => {
            while waitpid(child, None) == Err(Errno::EINTR) {}
            Some(read(&reader, &mut [0]) == Ok(1))
        }
    }
}
