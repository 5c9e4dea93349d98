//! Applies the effect of a simulated operation when it is due, and completes it.

use std::io;

use bytes::Bytes;
use nix::errno::Errno;
use thalweg_engine_io::io::{Buffer, Completion, FileId, Op, OpenMode, Outcome, PAGE_BYTES};

use super::submit::{Handle, InFlight, Target};
use super::{CrashPoint, World};
use crate::directory::InodeId;
use crate::disk::Disk;
use crate::options::SimOptions;
use crate::prng::Prng;

impl World {
    /// Some sectors of a write in flight reach the file early.
    pub(crate) fn land(&mut self, key: u64) {
        let Some(flight) = self.in_flight.get(&key) else { return };
        let keep = self.prng.pick(&[0.1, 0.5, 0.9]);
        land_part(&mut self.disk, flight, keep, &mut self.prng);
    }

    /// Applies an operation's effect, and delivers its completion.
    pub(crate) fn complete(&mut self, key: u64) {
        let Some(mut flight) = self.in_flight.remove(&key) else { return };
        self.dequeue_stream_op(key, &flight.op);
        let result = match flight.forced_error {
            Some(errno) => {
                self.fail(&flight, errno);
                if let Op::Send { socket, .. } = flight.op {
                    self.zero_copy_sent(key, socket.0, 0);
                }
                Err(errno.into())
            }
            None => self.perform(&mut flight),
        };
        self.finish(flight, result);
    }

    /// Delivers the result to the driver, and releases the operation's reference to its file.
    pub(crate) fn finish(&mut self, flight: InFlight, result: io::Result<Outcome>) {
        if let Target::File(handle) = &flight.target {
            self.disk.release(handle.inode);
        }
        self.note(format_args!("d{} {:?}", flight.driver, Shown(&flight.op, &result)));
        if flight.is_sync() && result.is_ok() {
            self.syncs_done += 1;
            self.reach(CrashPoint::SyncDone(self.syncs_done));
        }
        if self.dead {
            return;
        }
        let buffer = match flight.op {
            Op::Read { buf, .. } => Buffer::Aligned(buf),
            Op::Recv { buf, .. } => Buffer::Stream(buf),
            _ => Buffer::None,
        };
        self.drivers[flight.driver].ready.push(Completion { id: flight.id, result, buffer });
    }

    /// Applies the side effects of an operation that fails.
    fn fail(&mut self, flight: &InFlight, errno: Errno) {
        match (&flight.op, &flight.target) {
            (Op::Write { .. }, Target::File(_)) if !matches!(errno, Errno::EINVAL | Errno::EBADF) => {
                let keep = self.prng.pick(&[0.0, 0.5, 1.0]);
                land_part(&mut self.disk, flight, keep, &mut self.prng);
            }
            (Op::Sync { .. }, Target::File(handle)) => {
                let prng = &mut self.prng;
                self.disk.change(handle.inode, |file| file.fail_sync(flight.mark, prng));
                self.page_cache.evict(handle.inode);
            }
            (Op::CloseFile { .. }, Target::File(handle)) => self.close(flight.driver, handle.inode),
            (Op::Recv { socket, .. } | Op::Send { socket, .. }, _)
                if !matches!(errno, Errno::ECANCELED | Errno::EBADF | Errno::EBUSY) =>
            {
                self.reset_connection(socket.0);
            }
            _ => (),
        }
    }

    fn close(&mut self, driver: usize, inode: InodeId) {
        self.disk.close(inode);
        self.descriptor_closed(self.drivers[driver].process);
    }

    /// Applies the effect of an operation that has no injected error.
    fn perform(&mut self, flight: &mut InFlight) -> io::Result<Outcome> {
        match (&mut flight.op, &flight.target) {
            (Op::Open { path, mode }, _) => return self.open(flight.driver, path.clone(), *mode),
            (Op::CloseFile { .. }, Target::File(handle)) => self.close(flight.driver, handle.inode),
            (Op::Read { offset, len, buf, .. }, Target::File(handle)) => {
                let count = self.read(handle, *offset, &mut buf[..*len]);
                return Ok(Outcome::Count(count));
            }
            (Op::Write { .. }, Target::File(_)) => return self.write(flight),
            (Op::Sync { .. }, Target::File(handle)) if !self.options.lie_about_sync => {
                self.disk.change(handle.inode, |file| file.sync(flight.mark));
            }
            (Op::SyncDir { .. }, Target::Dir(dir)) if !self.options.lie_about_sync => {
                self.disk.names.sync(*dir, flight.mark);
            }
            (Op::Allocate { offset, len, extend, .. }, Target::File(handle)) => {
                if !self.disk.has_room(handle.inode, *offset, *len) {
                    return Err(Errno::ENOSPC.into());
                }
                self.disk.change(handle.inode, |file| file.allocate(*offset, *len, *extend));
            }
            (Op::Truncate { len, .. }, Target::File(handle)) => {
                self.note_truncation(handle.inode, *len);
                self.disk.change(handle.inode, |file| file.truncate(*len));
            }
            (Op::Rename { from, to }, _) => self.disk.rename(from, to)?,
            (Op::Unlink { path }, _) => self.disk.unlink(path)?,
            (Op::MakeDir { path }, _) => self.disk.names.make_dir(path)?,
            (Op::Connect { address }, _) => return self.connect_socket(flight.driver, *address),
            (Op::RemoveDir { path }, _) => self.disk.names.remove_dir(path)?,
            // A socket was already closed at submission, and with `lie_about_sync` a sync does nothing.
            _ => (),
        }
        Ok(Outcome::Done)
    }

    fn open(&mut self, driver: usize, path: std::path::PathBuf, mode: OpenMode) -> io::Result<Outcome> {
        if self.disk.is_read_only && mode != OpenMode::Buffered {
            return Err(Errno::EROFS.into());
        }
        let process = self.drivers[driver].process;
        self.descriptor_opened(process)?;
        let inode = self.disk.open(&path, mode.creates()).inspect_err(|_| self.descriptor_closed(process))?;
        let id = self.fresh_id();
        self.drivers[driver].files.insert(id, Handle { inode, mode, path });
        Ok(Outcome::File(FileId(id)))
    }

    fn read(&mut self, handle: &Handle, offset: u64, target: &mut [u8]) -> usize {
        let len = shortened(target.len(), handle, &self.options, &mut self.prng);
        let count = self.disk.file(handle.inode).read(offset, &mut target[..len]);
        if !handle.is_direct() {
            self.note_buffered_read(handle.inode, offset..offset + count as u64);
        }
        count
    }

    fn write(&mut self, flight: &InFlight) -> io::Result<Outcome> {
        let (Op::Write { offset, data, durable, .. }, Target::File(handle)) = (&flight.op, &flight.target)
        else {
            unreachable!("called for writes");
        };
        let wanted = shortened(data.len(), handle, &self.options, &mut self.prng);
        let len = fitting(&self.disk, handle.inode, *offset, wanted);
        if len == 0 && !data.is_empty() {
            return Err(Errno::ENOSPC.into());
        }
        let durable = *durable && !self.options.lie_about_sync;
        self.note_write(handle, *offset, &data[..len]);
        self.disk.write(handle.inode, *offset, data.slice(..len), durable);
        self.disk.note_modified(handle.inode, self.clock.wall_ms());
        Ok(Outcome::Count(len))
    }

    /// Stores bytes in a mapped file at once. If this is the crash point, only a prefix is stored.
    pub(crate) fn store(&mut self, driver: usize, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let down = || io::Error::other("the simulated machine has crashed");
        if self.dead {
            return Err(down());
        }
        let Some(handle) = self.drivers[driver].files.get(&file.0) else {
            panic!("a store into a closed file")
        };
        let inode = handle.inode;
        self.note(format_args!("d{driver} store {offset}+{}", bytes.len()));
        self.ops_issued += 1;
        self.reach(CrashPoint::OpIssued(self.ops_issued));
        let len = if self.dead { self.prng.below(bytes.len() as u64 + 1) as usize } else { bytes.len() };
        self.disk.write(inode, offset, Bytes::copy_from_slice(&bytes[..len]), false);
        if self.dead { Err(down()) } else { Ok(()) }
    }

    /// Resolves the operations in flight at a crash: each takes effect fully, partly, or not at all.
    pub(crate) fn settle_in_flight(&mut self) {
        let mut flights: Vec<InFlight> = std::mem::take(&mut self.in_flight).into_values().collect();
        self.prng.shuffle(&mut flights);
        for mut flight in flights {
            let is_open = matches!(flight.op, Op::Open { .. });
            if flight.forced_error.is_some() || (is_open && self.prng.chance(0.5)) {
                continue;
            }
            if matches!(flight.op, Op::Write { .. }) && self.prng.chance(0.7) {
                let keep = self.prng.pick(&[0.0, 0.5, 1.0]);
                land_part(&mut self.disk, &flight, keep, &mut self.prng);
            } else if self.prng.chance(0.5) {
                // The result is irrelevant after the crash.
                drop(self.perform(&mut flight));
            }
        }
    }
}

/// Applies a random subset of a write's sectors, as far as the disk has space.
fn land_part(disk: &mut Disk, flight: &InFlight, keep: f64, prng: &mut Prng) {
    let (Op::Write { offset, data, .. }, Target::File(handle)) = (&flight.op, &flight.target) else { return };
    let len = fitting(disk, handle.inode, *offset, data.len());
    disk.change(handle.inode, |file| file.land_some(*offset, &data.slice(..len), keep, prng));
}

/// How many of `len` bytes at `offset` fit on the disk, up to a page boundary if not all.
fn fitting(disk: &Disk, inode: InodeId, offset: u64, len: usize) -> usize {
    if disk.has_room(inode, offset, len as u64) {
        return len;
    }
    let first = PAGE_BYTES - (offset % PAGE_BYTES as u64) as usize;
    let boundaries = (0..).map(|page| first + page * PAGE_BYTES).take_while(|end| *end < len);
    boundaries.take_while(|end| disk.has_room(inode, offset, *end as u64)).last().unwrap_or(0)
}

/// Sometimes shortens a transfer of `len` bytes, to at least one byte, or to whole pages for direct I/O.
fn shortened(len: usize, handle: &Handle, options: &SimOptions, prng: &mut Prng) -> usize {
    let unit = if handle.is_direct() { PAGE_BYTES } else { 1 };
    if len <= unit || !prng.chance(options.short_file_io) {
        return len;
    }
    prng.between(1, (len / unit - 1) as u64) as usize * unit
}

/// Formats an operation's result for the trace.
struct Shown<'a>(&'a Op, &'a io::Result<Outcome>);

impl std::fmt::Debug for Shown<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} ended: ", crate::fault::OpKind::of(self.0))?;
        match self.1 {
            Ok(outcome) => write!(f, "{outcome:?}"),
            Err(error) => write!(f, "{:?}", error.raw_os_error().map(Errno::from_raw)),
        }
    }
}
