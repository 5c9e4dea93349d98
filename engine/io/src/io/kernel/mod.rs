//! What the two real drivers share: everything except the kernel interface that starts operations and waits for them, which is
//! a [`Backend`].
//!
//! Calls block only where the `Driver` trait documents it. File operations are queued by log directory
//! (`isolation`), and those that the backend declines run on threads of that directory (`offload`).

pub(super) mod backend;
pub(super) mod blocking;
mod busy_poll;
mod contention;
pub(super) mod doorbell;
mod event_loop;
pub(super) mod file_call;
mod free_space;
pub(super) mod isolation;
mod link;
mod mapped;
pub(super) mod message;
mod offload;
mod page_cache;
mod pool;
mod scheduling;
mod send_file;

use std::cell::{RefCell, RefMut};
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::time::{ClockId, clock_gettime};

use self::backend::{Backend, Sleeper};
use self::busy_poll::BusyPoll;
use self::contention::SchedulingMode;
use self::event_loop::EventLoop;
use self::free_space::FreeSpace;
use self::mapped::MappedFiles;
use self::message::Message;
use self::page_cache::PageCache;
use super::{
    Capabilities, Completion, DirEntry, Doorbell, Driver, FileId, FileUsers, ListenOptions, ListenerId,
    Monotonic, Op, OpId, Park, PathStatus, PinnedBuffers, Query, RecordType, SharedFile, SocketId, Symlink,
    TlsKey,
};
use super::{PAGE_BYTES, buf, slab, tls};

/// One thread's driver: [`UringDriver`](super::UringDriver) or [`EpollDriver`](super::EpollDriver).
pub struct KernelDriver<B: Backend> {
    event_loop: RefCell<EventLoop<B>>,
    doorbell: Arc<dyn Doorbell>,
    entropy: RefCell<blocking::Entropy>,
    mapped: RefCell<MappedFiles>,
    /// The header of the sends on visits.
    message: RefCell<Box<Message>>,
    page_cache: PageCache,
    free_space: FreeSpace,
    open_files_max: usize,
}

impl<B: Backend> KernelDriver<B> {
    /// A driver for the calling thread, which alone may use it.
    ///
    /// # Errors
    /// As eventfd(2), and io_uring_setup(2) or epoll_create1(2); the probe has reported the usual reasons before.
    pub fn new(capabilities: &Capabilities) -> io::Result<Self> {
        let event_loop = EventLoop::new(capabilities)?;
        if slab::can_prefault() {
            buf::enable_prefault();
        }
        Ok(KernelDriver {
            doorbell: Arc::clone(&event_loop.doorbell) as Arc<dyn Doorbell>,
            event_loop: RefCell::new(event_loop),
            entropy: RefCell::new(blocking::Entropy::new()),
            mapped: RefCell::default(),
            message: RefCell::new(Message::empty()),
            page_cache: PageCache::probe(),
            free_space: FreeSpace::default(),
            open_files_max: usize::try_from(capabilities.open_files_max).unwrap_or(usize::MAX),
        })
    }

    /// Makes the driver busy-poll for up to `window_max` before its thread sleeps, as long as that pays off.
    pub fn with_busy_poll(self, window_max: Duration) -> Self {
        self.event_loop.borrow_mut().busy_poll = BusyPoll::new(window_max);
        self
    }

    /// Allows the thread, which is pinned to one of these CPUs, to move to the others while its own is contended.
    pub fn allow_cpus(&self, cpus: &[usize]) {
        if let Err(error) = self.event_loop.borrow_mut().scheduling.allow(cpus) {
            tracing::debug!("Failed to change the CPU affinity of the shard: {error}");
        }
    }

    /// Lets the kernel run this many blocking calls (creations, allocations, syncs) at a time, if the backend
    /// uses kernel workers.
    pub fn allow_workers(&self, workers: u32) {
        self.event_loop.borrow().backend.allow_workers(workers);
    }

    /// Gives each of these directories its own workers, so that a frozen or hung file system delays no other.
    /// Call it before any file is opened.
    pub fn isolate(&self, dirs: &[PathBuf]) {
        for dir in dirs {
            let workers = self.event_loop.borrow_mut().isolation.add(dir);
            self.allow_workers(u32::try_from(workers).unwrap_or(u32::MAX));
        }
    }

    /// The event loop, for a change that takes effect in its next turn.
    fn for_next_turn(&self) -> RefMut<'_, EventLoop<B>> {
        let mut event_loop = self.event_loop.borrow_mut();
        event_loop.has_unstarted = true;
        event_loop
    }

    fn query<T: Send + 'static>(
        &self,
        path: &Path,
        call: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Query<T> {
        let (mut event_loop, owned) = (self.for_next_turn(), path.to_path_buf());
        let directory = event_loop.isolation.directory_of(path);
        event_loop.offload.query(directory, move || call(&owned))
    }
}

impl<B: Backend> Driver for KernelDriver<B> {
    fn submit(&self, id: OpId, op: Op) {
        if let Op::CloseFile { file } = &op {
            self.mapped.borrow_mut().unmap(*file);
        }
        self.for_next_turn().submit(id, op);
    }

    fn submit_gathered(&self, id: OpId, file: FileId, offset: u64, parts: Vec<Bytes>) {
        self.for_next_turn().submit_gathered(id, file, offset, parts);
    }

    fn has_zero_copy(&self) -> bool {
        B::HAS_ZERO_COPY
    }

    fn submit_zero_copy(&self, id: OpId, socket: SocketId, buffers: PinnedBuffers) {
        self.for_next_turn().backend.submit_zero_copy(id, socket, buffers);
    }

    fn submit_writable(&self, id: OpId, socket: SocketId) {
        self.for_next_turn().backend.submit_writable(id, socket);
    }

    fn is_cached(&self, file: FileId, range: Range<u64>) -> bool {
        self.page_cache.has(file, range)
    }

    fn share_file(&self, file: FileId) -> io::Result<SharedFile> {
        // With larger pages, a folio may exceed `FOLIO_BYTES_MAX`.
        if self.page_cache.page_bytes() != PAGE_BYTES as u64 {
            return Err(io::ErrorKind::Unsupported.into());
        }
        send_file::share(file)
    }

    fn send_file(&self, socket: SocketId, file: &SharedFile, range: Range<u64>) -> io::Result<usize> {
        send_file::send(socket, file, range)
    }

    fn read_cached(&self, file: FileId, offset: u64, target: &mut [u8]) -> io::Result<()> {
        file_call::borrowed(file).read_exact_at(target, offset)
    }

    fn blocks_read(&self) -> u64 {
        send_file::blocks_read()
    }

    fn read_shared(&self, path: &Path, file: &SharedFile, range: Range<u64>) -> Query<Vec<u8>> {
        let file = file.clone();
        self.query(path, move |_| send_file::read(&file, range))
    }

    fn cancel(&self, id: OpId) {
        self.for_next_turn().backend.cancel(id);
    }

    fn turn(&self, park: Park, completions: &mut Vec<Completion>) -> io::Result<()> {
        self.turn_around_sleep(park, completions, &|sleep| sleep())
    }

    fn turn_around_sleep(
        &self,
        park: Park,
        completions: &mut Vec<Completion>,
        around: &dyn Fn(&mut dyn FnMut()),
    ) -> io::Result<()> {
        let sleeper = self.event_loop.borrow_mut().begin_turn(park);
        let turned = sleeper.and_then(|sleeper| {
            let mut slept = Ok(());
            if let Some(sleeper) = sleeper {
                around(&mut || slept = sleeper.sleep(park));
                self.event_loop.borrow_mut().end_sleep();
            }
            slept
        });
        self.event_loop.borrow_mut().reap(completions);
        turned
    }

    fn has_unstarted(&self) -> bool {
        self.event_loop.borrow().has_unstarted
    }

    fn send_while_asleep(
        &self,
        socket: SocketId,
        data: &[Bytes],
        more: bool,
        record: Option<RecordType>,
    ) -> Option<io::Result<usize>> {
        let event_loop = self.event_loop.borrow();
        if !event_loop.is_asleep || event_loop.has_unstarted {
            return None;
        }
        match self.message.borrow_mut().try_send(socket.0, data, more, record) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
            sent => Some(sent),
        }
    }

    fn thread_cpu(&self) -> Duration {
        clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default()
    }

    fn now(&self) -> Monotonic {
        blocking::monotonic()
    }

    fn cpu_wait(&self) -> Duration {
        self.event_loop.borrow().scheduling.times().waited
    }

    fn cpu_wanted(&self) -> Duration {
        let times = self.event_loop.borrow().scheduling.times();
        times.ran + times.waited
    }

    fn process_cpu(&self) -> Duration {
        clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).map(Duration::from).unwrap_or_default()
    }

    fn busy_polled(&self) -> Duration {
        self.event_loop.borrow().busy_poll.polled
    }

    fn is_cpu_contended(&self) -> bool {
        let event_loop = self.event_loop.borrow();
        !event_loop.is_asleep && event_loop.scheduling.scheduling_mode() == SchedulingMode::Yielding
    }

    fn yield_cpu(&self) {
        std::thread::yield_now();
    }

    fn yield_to_write(&self) -> bool {
        let is_writing = self.event_loop.borrow_mut().take_write_yield();
        if is_writing {
            self.yield_cpu();
        }
        is_writing
    }

    fn wall_clock_ms(&self) -> i64 {
        blocking::wall_clock_ms()
    }

    fn random(&self) -> u64 {
        self.entropy.borrow_mut().next()
    }

    fn doorbell(&self) -> Arc<dyn Doorbell> {
        Arc::clone(&self.doorbell)
    }

    fn listen(&self, address: SocketAddr, options: ListenOptions) -> io::Result<(ListenerId, SocketAddr)> {
        blocking::listen(address, options)
    }

    fn close_listener(&self, listener: ListenerId) {
        self.for_next_turn().backend.cancel_accepts(listener);
        blocking::shut_down(listener.0);
        blocking::close(listener.0);
    }

    fn release_socket(&self, socket: SocketId) {
        self.for_next_turn().backend.release_socket(socket);
    }

    fn offer_tls(&self, socket: SocketId) -> io::Result<()> {
        tls::offer(&blocking::connection(socket))
    }

    fn encrypt(&self, socket: SocketId, sends: &TlsKey, receives: &TlsKey) -> io::Result<()> {
        self.for_next_turn().backend.note_encrypted(socket);
        tls::encrypt(&blocking::connection(socket), sends, receives)
    }

    fn take_record(&self, socket: SocketId) -> io::Result<(RecordType, Vec<u8>)> {
        blocking::take_record(socket)
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        blocking::list_dir(path)
    }

    fn query_dir(&self, path: &Path) -> Query<Vec<DirEntry>> {
        self.query(path, blocking::list_dir)
    }

    fn list_links(&self, path: &Path) -> io::Result<Vec<Symlink>> {
        link::list_links(path)
    }

    fn path_status(&self, path: &Path) -> io::Result<PathStatus> {
        link::path_status(path)
    }

    fn file_users(&self, file: FileId) -> io::Result<FileUsers> {
        link::file_users(&file_call::borrowed(file))
    }

    fn is_unlinked(&self, file: FileId) -> bool {
        link::is_unlinked(&file_call::borrowed(file))
    }

    fn file_len(&self, file: FileId) -> io::Result<u64> {
        blocking::file_len(file)
    }

    fn map(&self, file: FileId, len: u64) -> io::Result<()> {
        self.mapped.borrow_mut().map(file, len)
    }

    fn store(&self, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.mapped.borrow_mut().store(file, offset, bytes);
        Ok(())
    }

    fn disk_space(&self, path: &Path) -> io::Result<(u64, u64)> {
        blocking::disk_space(path)
    }

    fn free_inodes(&self, path: &Path) -> Option<u64> {
        let found = nix::sys::statvfs::statvfs(path).ok()?;
        (found.files() > 0).then(|| found.files_available())
    }

    fn query_space(&self, path: &Path) -> Query<(u64, u64)> {
        self.free_space.query(path)
    }

    fn open_files_max(&self) -> usize {
        self.open_files_max
    }

    fn memory_available(&self) -> u64 {
        super::memory::available_bytes()
    }
}

#[cfg(test)]
pub(super) mod tests;
