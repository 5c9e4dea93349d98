//! One shard's simulated driver: a handle to the simulated machine (the world).
//!
//! A turn with `Park::Poll` never advances time. A parked turn advances it, event by event, until this driver
//! has a completion or reaches its deadline. That is enough for one reactor under `block_on`. With several
//! reactors on one thread, the runner steps them with `Park::Poll`, and advances time once all are idle.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use nix::errno::Errno;
use thalweg_engine_io::io::{
    AlignedBuf, Completion, DirEntry, Doorbell, Driver, FileId, FileUsers, ListenOptions, ListenerId,
    Monotonic, Op, OpId, Park, PathStatus, PinnedBuffers, Query, SharedFile, SocketId, Symlink,
};

use super::World;

pub struct SimDriver {
    pub(super) world: Rc<RefCell<World>>,
    pub(super) index: usize,
}

impl SimDriver {
    /// Takes the driver's completions. Returns whether there was a completion or a wake-up, so that the turn
    /// must not wait.
    fn take_ready(world: &mut World, index: usize, completions: &mut Vec<Completion>) -> bool {
        let driver = &mut world.drivers[index];
        let rung = driver.bell.0.swap(false, Ordering::Acquire);
        let ready = !driver.ready.is_empty();
        completions.append(&mut driver.ready);
        rung || ready
    }
}

impl Driver for SimDriver {
    fn submit(&self, id: OpId, op: Op) {
        let op = match op {
            // For a device, a write of two parts is the same as one write.
            Op::WriteBoth { file, offset, data: [first, second], durable } => {
                let mut data = AlignedBuf::zeroed(first.len() + second.len());
                data[..first.len()].copy_from_slice(&first);
                data[first.len()..first.len() + second.len()].copy_from_slice(&second);
                let len = first.len() + second.len();
                Op::Write { file, offset, data: data.freeze().slice(..len), durable }
            }
            op => op,
        };
        self.world.borrow_mut().submit(self.index, id, op);
    }

    fn has_zero_copy(&self) -> bool {
        true
    }

    fn submit_zero_copy(&self, id: OpId, socket: SocketId, buffers: PinnedBuffers) {
        self.world.borrow_mut().submit_zero_copy(self.index, id, socket, buffers);
    }

    fn is_cached(&self, file: FileId, range: Range<u64>) -> bool {
        self.world.borrow().is_cached(self.index, file, &range)
    }

    fn read_cached(&self, file: FileId, offset: u64, target: &mut [u8]) -> io::Result<()> {
        self.world.borrow_mut().read_cached(self.index, file, offset, target)
    }

    fn blocks_read(&self) -> u64 {
        self.world.borrow().page_cache.readaheads
    }

    fn share_file(&self, file: FileId) -> io::Result<SharedFile> {
        self.world.borrow_mut().share_file(self.index, file)
    }

    fn send_file(&self, socket: SocketId, file: &SharedFile, range: Range<u64>) -> io::Result<usize> {
        self.world.borrow_mut().send_file(socket, file, range)
    }

    fn read_shared(&self, _path: &Path, file: &SharedFile, range: Range<u64>) -> Query<Vec<u8>> {
        Box::pin(std::future::ready(self.world.borrow_mut().read_shared(file, range)))
    }

    fn cancel(&self, id: OpId) {
        self.world.borrow_mut().cancel(self.index, id);
    }

    /// # Errors
    /// If the simulated machine has crashed, or a parked turn would wait forever.
    fn turn(&self, park: Park, completions: &mut Vec<Completion>) -> io::Result<()> {
        let world = &mut *self.world.borrow_mut();
        let deadline = match park {
            Park::Until(deadline) => Some(deadline),
            Park::Poll | Park::Forever => None,
        };
        world.run_due();
        loop {
            if world.dead {
                return Err(io::Error::other("the simulated machine has crashed"));
            }
            let done = SimDriver::take_ready(world, self.index, completions);
            if done || park == Park::Poll || deadline.is_some_and(|deadline| deadline <= world.clock.now()) {
                return Ok(());
            }
            if !world.advance(deadline) {
                let seed = world.options.seed;
                return Err(io::Error::other(format!(
                    "simulation, seed {seed}: parked, and nothing will happen"
                )));
            }
        }
    }

    fn now(&self) -> Monotonic {
        self.world.borrow().clock.now()
    }

    fn is_cpu_contended(&self) -> bool {
        self.world.borrow().options.is_cpu_contended
    }

    /// Does nothing, because simulated shards do not compete for a CPU.
    fn yield_cpu(&self) {}

    fn wall_clock_ms(&self) -> i64 {
        self.world.borrow().clock.wall_ms()
    }

    fn random(&self) -> u64 {
        self.world.borrow_mut().drivers[self.index].prng.bits()
    }

    fn doorbell(&self) -> Arc<dyn Doorbell> {
        self.world.borrow().drivers[self.index].bell.clone()
    }

    fn listen(&self, address: SocketAddr, options: ListenOptions) -> io::Result<(ListenerId, SocketAddr)> {
        self.world.borrow_mut().listen(self.index, address, options)
    }

    fn close_listener(&self, listener: ListenerId) {
        self.world.borrow_mut().close_listener(listener.0);
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.world.borrow().disk.list(path)
    }

    fn list_links(&self, path: &Path) -> io::Result<Vec<Symlink>> {
        self.world.borrow().disk.list_links(path)
    }

    fn path_status(&self, path: &Path) -> io::Result<PathStatus> {
        self.world.borrow().disk.status(path)
    }

    fn file_users(&self, file: FileId) -> io::Result<FileUsers> {
        let world = self.world.borrow();
        let handle = world.drivers[self.index].files.get(&file.0).ok_or(Errno::EBADF)?;
        Ok(world.disk.users(handle.inode))
    }

    fn is_unlinked(&self, file: FileId) -> bool {
        let world = self.world.borrow();
        let handle = world.drivers[self.index].files.get(&file.0);
        handle.is_some_and(|handle| world.disk.names.is_unlinked(handle.inode))
    }

    fn file_len(&self, file: FileId) -> io::Result<u64> {
        let world = self.world.borrow();
        let handle = world.drivers[self.index].files.get(&file.0).ok_or(Errno::EBADF)?;
        Ok(world.disk.file(handle.inode).len())
    }

    fn map(&self, file: FileId, len: u64) -> io::Result<()> {
        let world = self.world.borrow();
        let handle = world.drivers[self.index].files.get(&file.0).ok_or(Errno::EBADF)?;
        if !world.options.maps_files {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let missing = world.disk.file(handle.inode).missing_pages(0, len);
        assert_eq!(missing, 0, "a store into what was not allocated may end a process");
        Ok(())
    }

    fn store(&self, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.world.borrow_mut().store(self.index, file, offset, bytes)
    }

    fn disk_space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.world.borrow().disk.space(path)
    }

    fn free_inodes(&self, _path: &Path) -> Option<u64> {
        self.world.borrow().disk.free_inodes()
    }

    fn open_files_max(&self) -> usize {
        self.world.borrow().options.open_files_max
    }

    fn memory_available(&self) -> u64 {
        self.world.borrow().options.memory_bytes
    }
}
