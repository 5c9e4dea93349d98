//! Process statistics from the kernel.

use std::time::Duration;

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeValLike;

/// The resident memory of the process, in bytes.
pub(crate) fn resident_bytes() -> Option<u64> {
    of_status(&std::fs::read_to_string("/proc/self/status").ok()?)
}

/// Parses the resident memory from proc_pid_status(5).
fn of_status(status: &str) -> Option<u64> {
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"));
    kib?.parse::<u64>().ok()?.checked_mul(1024)
}

/// CPU time of all threads.
pub(crate) fn cpu_time() -> Option<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_SELF).ok()?;
    let micros = (usage.user_time() + usage.system_time()).num_microseconds();
    Some(Duration::from_micros(u64::try_from(micros).ok()?))
}

/// Bytes that the process has read from storage devices, and has written to them.
pub(crate) fn disk_bytes() -> Option<(u64, u64)> {
    of_io(&std::fs::read_to_string("/proc/self/io").ok()?)
}

/// Parses the bytes read and written from proc_pid_io(5).
fn of_io(io: &str) -> Option<(u64, u64)> {
    let field = |name| io.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    field("read_bytes:").zip(field("write_bytes:"))
}

pub(crate) fn open_descriptors() -> Option<usize> {
    Some(std::fs::read_dir("/proc/self/fd").ok()?.count())
}

pub(crate) fn descriptors_max() -> Option<u64> {
    getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proc_files_are_parsed() {
        assert_eq!(of_status("VmHWM:\t  9 kB\nVmRSS:\t    7 kB\n"), Some(7168));
        assert_eq!(of_status("Threads:\t1\n"), None);
        assert_eq!(
            of_io("rchar: 1\nread_bytes: 2\nwrite_bytes: 3\ncancelled_write_bytes: 4\n"),
            Some((2, 3))
        );
        assert!(resident_bytes().is_some_and(|bytes| bytes > 0) && cpu_time().is_some());
    }
}
