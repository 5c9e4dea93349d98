//! Startup checks of the kernel and file systems. Each missing capability is reported with its fix and the
//! fallback that is used instead.
//!
//! Buffers are not registered with the ring. The locked memory limit still matters: Linux 6.18 counts the
//! rings themselves against it, for processes without CAP_IPC_LOCK.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use io_uring::{IoUring, Probe as RingProbe, opcode};
use nix::libc;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::uring::RingMode;
use super::{AlignedBuf, PAGE_BYTES, seccomp};
use crate::error::is_no_space;

/// Probes the kernel, the resource limits and the file systems.
pub struct Probe;

/// The results of the startup probe.
#[derive(Clone, Debug)]
pub struct Capabilities {
    /// Whether io_uring can truncate files (Linux 6.9). Otherwise a thread does.
    pub ring_truncates: bool,
    /// The limit on open files, after raising it as far as allowed.
    pub open_files_max: u64,
    /// A warning for each missing capability and its fallback, to be logged once.
    pub notes: Vec<String>,
    /// Directories that cannot be written to, and why.
    pub failed_dirs: Vec<(PathBuf, String)>,
    /// Directories whose file systems support direct writes, but not of single pages. Their files are opened
    /// without O_DIRECT.
    pub buffered_dirs: Vec<PathBuf>,
}

/// Why the engine cannot run on io_uring on this machine. The text names the remedy.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(
        "io_uring is disabled on this machine (kernel.io_uring_disabled = {0}). Run `sysctl kernel.io_uring_disabled=0`"
    )]
    SwitchedOff(u32),
    #[error(
        "io_uring is not permitted for this process, most likely by a container's seccomp profile. Allow \
         io_uring_setup, io_uring_enter and io_uring_register in the profile (docker: --security-opt \
         seccomp=FILE, systemd: SystemCallFilter=@aio)"
    )]
    Forbidden,
    #[error(
        "this kernel ({0}) does not support io_uring. Linux 5.19 or newer with CONFIG_IO_URING is required"
    )]
    NoRing(String),
    #[error("io_uring in this kernel ({release}) lacks {missing}. Linux 5.19 or newer is required")]
    TooOld { missing: String, release: String },
    #[error(
        "failed to allocate memory for io_uring: {0}. Raise the locked memory limit (`ulimit -l`, \
         LimitMEMLOCK=) or free some memory"
    )]
    NoMemory(io::Error),
    #[error("failed to set up io_uring: {0}")]
    Ring(io::Error),
}

impl StartError {
    /// The error message, with the hint to use epoll instead.
    pub fn with_alternative(&self) -> String {
        format!("{self}. Alternatively, set io.driver=epoll to run without io_uring")
    }
}

/// Operations that the driver cannot do without.
const NEEDED: [(u8, &str); 15] = [
    (opcode::Read::CODE, "READ"),
    (opcode::Write::CODE, "WRITE"),
    (opcode::Fsync::CODE, "FSYNC"),
    (opcode::Fallocate::CODE, "FALLOCATE"),
    (opcode::OpenAt::CODE, "OPENAT"),
    (opcode::Close::CODE, "CLOSE"),
    (opcode::RenameAt::CODE, "RENAMEAT"),
    (opcode::UnlinkAt::CODE, "UNLINKAT"),
    (opcode::MkDirAt::CODE, "MKDIRAT"),
    (opcode::Accept::CODE, "ACCEPT"),
    (opcode::Recv::CODE, "RECV"),
    (opcode::Send::CODE, "SEND"),
    (opcode::SendMsg::CODE, "SENDMSG"),
    (opcode::AsyncCancel::CODE, "ASYNC_CANCEL"),
    (opcode::Nop::CODE, "NOP"),
];

impl Probe {
    /// Probes the machine, for an engine on io_uring whose data lies in `dirs`, and raises the limit on open files.
    /// [`DriverChoice`](super::DriverChoice) does the same for either driver.
    ///
    /// # Errors
    /// If io_uring cannot be used here. A directory that cannot be written to is not an error, but is listed
    /// in the result.
    pub fn run(dirs: &[impl AsRef<Path>]) -> Result<Capabilities, StartError> {
        Ok(machine(Some(ring()?), dirs, OpenFileLimit::Raise))
    }
}

/// What the probe does with the process's soft limit on open files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenFileLimit {
    Raise,
    Keep,
}

/// Probes the limits and the directories. `ring` is None if the engine does not run on io_uring.
pub(super) fn machine(
    ring: Option<RingSupport>,
    dirs: &[impl AsRef<Path>],
    limit: OpenFileLimit,
) -> Capabilities {
    let mut notes = ring.map(RingSupport::notes).unwrap_or_default();
    let open_files_max = open_files_max(limit, &mut notes);
    let (mut failed_dirs, mut buffered_dirs) = (Vec::new(), Vec::new());
    for dir in dirs.iter().map(AsRef::as_ref) {
        match DirectWrites::of(dir) {
            Ok(writes) => {
                notes.extend(writes.note(dir));
                if let DirectWrites::Blocks(_) = writes {
                    buffered_dirs.push(dir.to_path_buf());
                }
            }
            Err(error) => failed_dirs.push((dir.to_path_buf(), error.to_string())),
        }
    }
    let ring_truncates = ring.is_some_and(|ring| ring.truncates);
    Capabilities { ring_truncates, open_files_max, notes, failed_dirs, buffered_dirs }
}

/// The optional io_uring features of this kernel.
#[derive(Clone, Copy, Debug)]
pub(super) struct RingSupport {
    mode: RingMode,
    truncates: bool,
}

pub(super) fn ring() -> Result<RingSupport, StartError> {
    let calls = [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register];
    // A process that cannot start a child cannot start its shards either, and that error names the fix.
    if seccomp::survives(&calls) == Some(false) {
        return Err(StartError::Forbidden);
    }
    let refused = |error| explain_refusal(error, io_uring_disabled(), seccomp::is_filtered());
    let (ring, mode) = RingMode::best(8, 16).map_err(refused)?;
    check_features(&ring)?;
    // A seccomp profile may allow only some of the three calls.
    ring.submit().map_err(refused)?;
    let mut probe = RingProbe::new();
    ring.submitter().register_probe(&mut probe).map_err(refused)?;
    if let Some((_, missing)) = NEEDED.iter().find(|(code, _)| !probe.is_supported(*code)) {
        return Err(StartError::TooOld { missing: format!("the operation {missing}"), release: release() });
    }
    Ok(RingSupport { mode, truncates: probe.is_supported(opcode::Ftruncate::CODE) })
}

impl RingSupport {
    fn notes(self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.mode != RingMode::Deferred {
            notes.push(format!(
                "Linux {} does not support deferred io_uring completions (added in 6.1). Completions interrupt \
                 the shard threads, which reduces performance",
                release()
            ));
        }
        if !self.truncates {
            notes.push(format!(
                "Linux {} cannot truncate files through io_uring (added in 6.9). Using a helper thread instead",
                release()
            ));
        }
        notes
    }
}

fn check_features(ring: &IoUring) -> Result<(), StartError> {
    let features = ring.params();
    let missing = match () {
        () if !features.is_feature_nodrop() => "the feature IORING_FEAT_NODROP",
        () if !features.is_feature_fast_poll() => "the feature IORING_FEAT_FAST_POLL",
        () if !features.is_feature_ext_arg() => "the feature IORING_FEAT_EXT_ARG",
        () => return Ok(()),
    };
    Err(StartError::TooOld { missing: missing.into(), release: release() })
}

/// Determines why io_uring was refused. `disabled` is the value of kernel.io_uring_disabled, if it exists,
/// and `filtered` says whether the process has a seccomp filter.
fn explain_refusal(error: io::Error, disabled: Option<u32>, filtered: bool) -> StartError {
    match error.raw_os_error() {
        // Podman's seccomp profile returns ENOSYS for forbidden calls.
        Some(libc::ENOSYS) if filtered => StartError::Forbidden,
        Some(libc::EPERM | libc::EACCES) => match disabled {
            Some(value) if value > 0 => StartError::SwitchedOff(value),
            _ => StartError::Forbidden,
        },
        Some(libc::ENOSYS) => StartError::NoRing(release()),
        Some(libc::ENOMEM) => StartError::NoMemory(error),
        Some(libc::EINVAL) => StartError::TooOld {
            missing: "the setup flag IORING_SETUP_COOP_TASKRUN".into(),
            release: release(),
        },
        _ => StartError::Ring(error),
    }
}

/// Adds the remedy to an error from setting up a ring. The probe's small ring may have fitted in the locked
/// memory limit although this one does not.
pub(super) fn with_remedy(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(libc::ENOMEM) => io::Error::other(StartError::NoMemory(error).with_alternative()),
        _ => error,
    }
}

fn io_uring_disabled() -> Option<u32> {
    std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok()?.trim().parse().ok()
}

fn release() -> String {
    match nix::sys::utsname::uname() {
        Ok(name) => name.release().to_string_lossy().into_owned(),
        Err(error) => format!("unknown ({error})"),
    }
}

/// Below this open file limit, segments and connections soon run out of descriptors.
const OPEN_FILES_COMFORTABLE: u64 = 10_000;

fn open_files_max(limit: OpenFileLimit, notes: &mut Vec<String>) -> u64 {
    let (soft, hard) = match getrlimit(Resource::RLIMIT_NOFILE) {
        Ok(limits) => limits,
        Err(error) => {
            notes.push(format!("Failed to read the open file limit: {error}. Assuming 1024"));
            return 1024;
        }
    };
    if limit == OpenFileLimit::Keep {
        return soft;
    }
    let limit = match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(error) => {
            notes.push(format!(
                "Failed to raise the open file limit from {soft} to {hard}: {error}. Using {soft}"
            ));
            soft
        }
    };
    if limit < OPEN_FILES_COMFORTABLE {
        notes.push(format!(
            "The open file limit is only {limit}, which restricts the number of client connections. Raise \
             the hard limit (`ulimit -Hn`, LimitNOFILE=)"
        ));
    }
    limit
}

const PROBE_FILE: &str = ".thalweg-probe";

/// Largest block that the probe tries a direct write with, bytes. No disk has larger logical blocks.
const BLOCK_BYTES_MAX: usize = 1 << 20;

/// How a directory's file system supports O_DIRECT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DirectWrites {
    /// Direct writes of single pages work.
    Pages,
    /// Direct writes need at least this many bytes, because the disk's logical blocks are larger than a page.
    Blocks(usize),
    /// Opening a file with O_DIRECT fails.
    Absent,
}

impl DirectWrites {
    /// Probes with test writes, because statx(2) reports STATX_DIOALIGN only since Linux 6.1, and not for
    /// every file system.
    fn of(dir: &Path) -> io::Result<DirectWrites> {
        let path = dir.join(PROBE_FILE);
        let tried = DirectWrites::tried_with(&path);
        match std::fs::remove_file(&path) {
            // NotFound is fine: a full disk may have had no space to create the probe file.
            Err(error) if error.kind() != io::ErrorKind::NotFound => tried.and(Err(error)),
            _ => tried,
        }
    }

    fn tried_with(path: &Path) -> io::Result<DirectWrites> {
        let mut options = OpenOptions::new();
        let opened = options.write(true).create(true).truncate(true).custom_flags(libc::O_DIRECT).open(path);
        let file = match opened {
            Ok(file) => file,
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => return Ok(DirectWrites::Absent),
            // A full disk can still be read from.
            Err(error) if is_no_space(&error) => return Ok(DirectWrites::Pages),
            Err(error) => return Err(error),
        };
        let is_taken = |bytes| match file.write_all_at(&AlignedBuf::zeroed(bytes), 0) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(false),
            Err(error) if !is_no_space(&error) => Err(error),
            _ => Ok(true),
        };
        let mut bytes = PAGE_BYTES;
        while bytes < BLOCK_BYTES_MAX && !is_taken(bytes)? {
            bytes *= 2;
        }
        Ok(if bytes == PAGE_BYTES { DirectWrites::Pages } else { DirectWrites::Blocks(bytes) })
    }

    /// The warning for the operator, if direct writes of single pages do not work.
    fn note(self, dir: &Path) -> Option<String> {
        let what = match self {
            DirectWrites::Pages => return None,
            DirectWrites::Absent => "does not support O_DIRECT".to_owned(),
            DirectWrites::Blocks(bytes) => {
                format!(
                    "requires direct writes to be aligned to {bytes} bytes, but the broker aligns them to {PAGE_BYTES}"
                )
            }
        };
        Some(format!(
            "The file system of {} {what}. Falling back to buffered writes with a sync after each, which is \
             slower. Use ext4 or XFS on a disk with logical blocks of at most {PAGE_BYTES} bytes",
            dir.display()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::DriverChoice;

    #[test]
    fn the_probe_succeeds_on_this_machine_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let found = DriverChoice::Auto.select().unwrap().probe(&[dir.path()]);
        assert!(found.open_files_max > 0 && found.failed_dirs.is_empty());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "the probe leaves nothing behind");
    }

    #[test]
    fn io_uring_setup_errors_name_their_remedy() {
        let explained = |number, disabled, filtered| {
            explain_refusal(io::Error::from_raw_os_error(number), disabled, filtered).to_string()
        };
        let refusal = |number, disabled| explained(number, disabled, false);
        assert!(refusal(libc::EPERM, Some(2)).contains("sysctl kernel.io_uring_disabled=0"));
        assert!(refusal(libc::EPERM, Some(0)).contains("seccomp"));
        assert!(refusal(libc::EPERM, None).contains("seccomp"));
        assert!(refusal(libc::ENOMEM, None).contains("ulimit -l"));
        assert!(refusal(libc::ENOSYS, None).contains("5.19"));
        assert!(refusal(libc::EINVAL, None).contains("5.19"));
        assert!(explained(libc::ENOSYS, None, true).contains("seccomp"));
    }

    #[test]
    fn missing_support_for_direct_writes_gives_a_warning() {
        let note = |writes: DirectWrites| writes.note(Path::new("/data")).unwrap_or_default();
        assert_eq!(note(DirectWrites::Pages), "");
        assert!(note(DirectWrites::Absent).contains("/data does not support O_DIRECT"));
        assert!(
            note(DirectWrites::Blocks(16_384))
                .contains("/data requires direct writes to be aligned to 16384 bytes")
        );
    }

    #[test]
    fn a_missing_directory_is_reported_as_failed() {
        let found = DriverChoice::Epoll.select().unwrap().probe(&["/nonexistent/thalweg"]);
        let [(dir, _)] = &found.failed_dirs[..] else { panic!("{:?}", found.failed_dirs) };
        assert_eq!(dir, Path::new("/nonexistent/thalweg"));
    }
}
