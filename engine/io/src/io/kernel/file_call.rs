//! Operations on files and paths as blocking system calls, for the threads of a pool.

use std::ffi::{CStr, CString, OsStr};
use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::mem::ManuallyDrop;
use std::os::fd::{FromRawFd, IntoRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use bytes::Bytes;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::libc::{self, c_int, c_long, off_t};

use super::blocking::uninterrupted;
use super::isolation::Request;
use super::link;
use crate::bounds::{GATHERED_PARTS_MAX, TRANSFER_BYTES_MAX};
use crate::io::{FileId, Op, OpenMode, Outcome, privacy};

const FILE_MODE: libc::mode_t = privacy::FILE_MODE;
pub(in crate::io) const DIRECTORY_MODE: libc::mode_t = privacy::DIRECTORY_MODE;

/// For sync_file_range(2): returns when the device has taken the whole range.
pub(in crate::io) const WRITE_BACK_FLAGS: u32 =
    libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;

pub(in crate::io) fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

pub(in crate::io) fn permissions(path: &CStr, usual: libc::mode_t) -> libc::mode_t {
    privacy::mode(Path::new(OsStr::from_bytes(path.to_bytes())), usual)
}

/// The open(2) flags for an existing file. `direct` adds O_DIRECT, if both the mode and the directory call for it.
pub(in crate::io) fn open_flags(mode: OpenMode, direct: bool) -> c_int {
    let access = if mode == OpenMode::Buffered { libc::O_RDONLY } else { libc::O_RDWR };
    access | libc::O_CLOEXEC | if direct { libc::O_DIRECT } else { 0 }
}

/// Whether an open failed because the file system lacks O_DIRECT. The probe at startup has already warned of that.
pub(in crate::io) fn refuses_direct(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EINVAL)
}

/// Keeps reads from updating the file's access time. That is a change in the file system's journal, for which sendfile and inline reads
/// would block the shard while the disk hangs. As a flag of open(2), O_NOATIME would fail the open of another user's file.
pub(super) fn keep_access_time(file: FileId) {
    let file = borrowed(file);
    let add = |flags| fcntl(&*file, FcntlArg::F_SETFL(OFlag::from_bits_retain(flags) | OFlag::O_NOATIME));
    let _unless_owned_by_another_user = fcntl(&*file, FcntlArg::F_GETFL).and_then(add);
}

pub(in crate::io) fn allocate_mode(extend: bool) -> c_int {
    if extend { 0 } else { libc::FALLOC_FL_KEEP_SIZE }
}

/// Performs a file operation with blocking calls. With `is_buffered`, an open omits O_DIRECT.
pub(super) fn perform(request: &mut Request, is_buffered: bool) -> io::Result<Outcome> {
    let written = match request {
        Request::Gathered { file, offset, parts } => write(*file, *offset, parts, false),
        Request::Op(Op::Write { file, offset, data, durable }) => {
            write(*file, *offset, std::slice::from_ref(data), *durable)
        }
        Request::Op(Op::WriteBoth { file, offset, data, durable }) => write(*file, *offset, data, *durable),
        Request::Op(Op::Read { file, offset, len, buf }) => {
            let len = (*len).min(buf.len()).min(TRANSFER_BYTES_MAX);
            return read(*file, *offset, &mut buf[..len]).map(Outcome::Count);
        }
        Request::Op(Op::Open { path, mode }) => {
            let open = |path: &Path, flags| open(&c_path(path)?, open_flags(*mode, !is_buffered) | flags);
            let file = if mode.creates() { link::create(path, open) } else { open(path, 0) }?;
            return Ok(Outcome::File(FileId(file.into_raw_fd())));
        }
        Request::Op(op) => return change(op).map(|()| Outcome::Done),
    };
    written.map(Outcome::Count)
}

fn change(op: &Op) -> io::Result<()> {
    match op {
        Op::CloseFile { file } => Ok(nix::unistd::close(ManuallyDrop::into_inner(borrowed(*file)))?),
        Op::Sync { file } => borrowed(*file).sync_data(),
        Op::WriteBack { file, offset, len } => write_back(*file, *offset, *len),
        Op::Allocate { file, offset, len, extend } => allocate(*file, *offset, *len, *extend),
        Op::Truncate { file, len } => borrowed(*file).set_len(*len),
        Op::Rename { from, to } => fs::rename(from, to),
        Op::Unlink { path } => fs::remove_file(path),
        Op::MakeDir { path } => make_dir(&c_path(path)?),
        Op::RemoveDir { path } => fs::remove_dir(path),
        Op::SyncDir { path } => {
            File::options().read(true).custom_flags(libc::O_DIRECTORY).open(path)?.sync_all()
        }
        other => unreachable!("{other:?} changes no file"),
    }
}

/// The open file of a FileId, borrowed.
pub(super) fn borrowed(file: FileId) -> ManuallyDrop<File> {
    // SAFETY: a FileId is an open descriptor until its CloseFile runs, which is after all other operations on it.
    ManuallyDrop::new(unsafe { File::from_raw_fd(file.0) })
}

fn open(path: &CStr, flags: c_int) -> io::Result<File> {
    let permissions = permissions(path, FILE_MODE);
    // SAFETY: the path ends with a zero and outlives the call.
    match uninterrupted(|| unsafe { libc::open(path.as_ptr(), flags, permissions) } as isize) {
        // The refused call may have created the file.
        Err(error) if flags & libc::O_DIRECT != 0 && refuses_direct(&error) => {
            open(path, flags & !(libc::O_DIRECT | libc::O_EXCL))
        }
        // SAFETY: the descriptor is new, and nothing else owns it.
        opened => opened.map(|descriptor| unsafe { File::from_raw_fd(descriptor as c_int) }),
    }
}

fn make_dir(path: &CStr) -> io::Result<()> {
    let permissions = permissions(path, DIRECTORY_MODE);
    // SAFETY: the path ends with a zero and outlives the call.
    uninterrupted(|| unsafe { libc::mkdir(path.as_ptr(), permissions) } as isize).map(drop)
}

fn read(file: FileId, offset: u64, target: &mut [u8]) -> io::Result<usize> {
    loop {
        match borrowed(file).read_at(target, offset) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
            result => return result,
        }
    }
}

/// Writes a prefix of the concatenation of `parts`, and returns its length.
fn write(file: FileId, offset: u64, parts: &[Bytes], durable: bool) -> io::Result<usize> {
    let parts: Vec<IoSlice<'_>> =
        parts.iter().take(GATHERED_PARTS_MAX).map(|part| IoSlice::new(part)).collect();
    if !durable {
        return write_plainly(file, offset, &parts);
    }
    match write_with_dsync(file, offset, &parts) {
        // qemu-user lacks pwritev2, and gVisor lacks RWF_DSYNC.
        Err(error) if is_unsupported(&error) => {
            let written = write_plainly(file, offset, &parts)?;
            borrowed(file).sync_data().map(|()| written)
        }
        written => written,
    }
}

fn write_plainly(file: FileId, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<usize> {
    let (first, count) = (parts.as_ptr().cast(), parts.len() as c_int);
    // SAFETY: an IoSlice is an iovec, and the bytes outlive the call.
    uninterrupted(|| unsafe { libc::pwritev(file.0, first, count, offset as off_t) })
}

/// The kernel is called directly, since musl before 1.2.5 has no pwritev2.
fn write_with_dsync(file: FileId, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<usize> {
    let (file, flags) = (c_long::from(file.0), c_long::from(libc::RWF_DSYNC));
    // A 64-bit kernel takes the whole offset from `low`.
    let (low, high) = (offset as c_long, (offset >> 32) as c_long);
    // SAFETY: an IoSlice is an iovec, and the bytes outlive the call.
    let call =
        || unsafe { libc::syscall(libc::SYS_pwritev2, file, parts.as_ptr(), parts.len(), low, high, flags) };
    uninterrupted(|| call() as isize)
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::ENOSYS | Errno::EOPNOTSUPP))
}

fn write_back(file: FileId, offset: u64, len: u64) -> io::Result<()> {
    // SAFETY: the call takes no pointers.
    let call = || unsafe { libc::sync_file_range(file.0, offset as off_t, len as off_t, WRITE_BACK_FLAGS) };
    match uninterrupted(|| call() as isize) {
        Err(error) if is_unsupported(&error) => borrowed(file).sync_data(),
        written => written.map(drop),
    }
}

fn allocate(file: FileId, offset: u64, len: u64, extend: bool) -> io::Result<()> {
    // SAFETY: the call takes no pointers.
    let call = || unsafe { libc::fallocate(file.0, allocate_mode(extend), offset as off_t, len as off_t) };
    uninterrupted(|| call() as isize).map(drop)
}
