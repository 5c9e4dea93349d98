//! The driver of one reactor: sockets and time come from the cluster's network, files from the machine's simulated disk.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use thalweg_engine_core::io::{
    Buffer, Completion, DirEntry, Doorbell, Driver, FileId, FileUsers, ListenOptions, ListenerId, Monotonic,
    Op, OpId, Outcome, Park, PathStatus, Query, SharedFile, SocketId, Symlink,
};
use thalweg_engine_sim::SimDriver;

use super::network::{Network, Port, Waiter};

/// The wall clock at monotonic time zero.
pub const EPOCH_MS: i64 = 1_700_000_000_000;

/// The I/O driver of a simulated reactor. It never blocks, because the cluster's scheduler advances time.
pub struct HostDriver {
    network: Rc<RefCell<Network>>,
    port: Rc<Port>,
    disk: Rc<SimDriver>,
    /// The socket that each operation slot last received on.
    receives: RefCell<BTreeMap<usize, i32>>,
}

impl HostDriver {
    pub fn new(network: Rc<RefCell<Network>>, port: Port, disk: Rc<SimDriver>) -> HostDriver {
        HostDriver { network, port: Rc::new(port), disk, receives: RefCell::default() }
    }
}

impl Driver for HostDriver {
    fn submit(&self, id: OpId, op: Op) {
        let (mut network, waiter) = (self.network.borrow_mut(), Waiter(Rc::clone(&self.port), id));
        match op {
            Op::Accept { .. } => network.accept(waiter),
            Op::Connect { address } => network.connect(waiter, address),
            Op::Send { socket, data, .. } => network.send(waiter, socket.0, &data),
            Op::Recv { socket, buf, max } => {
                self.receives.borrow_mut().insert(id.index(), socket.0);
                network.receive(waiter, socket.0, buf, max);
            }
            Op::CloseSocket { socket } => {
                network.close(socket.0);
                waiter.complete(Ok(Outcome::Done), Buffer::None);
            }
            op => self.disk.submit(id, op),
        }
    }

    fn is_cached(&self, file: FileId, range: Range<u64>) -> bool {
        self.disk.is_cached(file, range)
    }

    fn read_cached(&self, file: FileId, offset: u64, target: &mut [u8]) -> io::Result<()> {
        self.disk.read_cached(file, offset, target)
    }

    fn blocks_read(&self) -> u64 {
        self.disk.blocks_read()
    }

    fn share_file(&self, file: FileId) -> io::Result<SharedFile> {
        self.disk.share_file(file)
    }

    fn send_file(&self, socket: SocketId, file: &SharedFile, range: Range<u64>) -> io::Result<usize> {
        assert!(self.is_cached(file.id(), range.clone()), "a sendfile would wait for the disk");
        let mut read = self.read_shared(Path::new(""), file, range);
        let Poll::Ready(bytes) = read.as_mut().poll(&mut Context::from_waker(Waker::noop())) else {
            unreachable!("the simulated disk reads a shared file at once")
        };
        self.network.borrow_mut().files_sent += 1;
        Ok(self.network.borrow_mut().write(socket.0, bytes?.into())?)
    }

    fn read_shared(&self, path: &Path, file: &SharedFile, range: Range<u64>) -> Query<Vec<u8>> {
        self.disk.read_shared(path, file, range)
    }

    fn cancel(&self, id: OpId) {
        let socket = self.receives.borrow().get(&id.index()).copied();
        self.network.borrow_mut().cancel(&self.port, id, socket);
    }

    fn turn(&self, _park: Park, completions: &mut Vec<Completion>) -> io::Result<()> {
        completions.append(&mut self.port.completions.borrow_mut());
        self.disk.turn(Park::Poll, completions)
    }

    fn now(&self) -> Monotonic {
        self.network.borrow().now()
    }

    fn wall_clock_ms(&self) -> i64 {
        EPOCH_MS + (self.now().0 / 1_000_000) as i64
    }

    fn listen(&self, address: SocketAddr, _options: ListenOptions) -> io::Result<(ListenerId, SocketAddr)> {
        self.network.borrow_mut().listen(self.port.host);
        Ok((ListenerId(0), address))
    }

    fn close_listener(&self, _listener: ListenerId) {
        self.network.borrow_mut().close_listener(self.port.host);
    }

    fn is_cpu_contended(&self) -> bool {
        false
    }

    fn yield_cpu(&self) {}

    fn random(&self) -> u64 {
        self.disk.random()
    }

    fn doorbell(&self) -> Arc<dyn Doorbell> {
        self.disk.doorbell()
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list_dir(path)
    }

    fn list_links(&self, path: &Path) -> io::Result<Vec<Symlink>> {
        self.disk.list_links(path)
    }

    fn path_status(&self, path: &Path) -> io::Result<PathStatus> {
        self.disk.path_status(path)
    }

    fn file_users(&self, file: FileId) -> io::Result<FileUsers> {
        self.disk.file_users(file)
    }

    fn is_unlinked(&self, file: FileId) -> bool {
        self.disk.is_unlinked(file)
    }

    fn file_len(&self, file: FileId) -> io::Result<u64> {
        self.disk.file_len(file)
    }

    fn map(&self, file: FileId, len: u64) -> io::Result<()> {
        self.disk.map(file, len)
    }

    fn store(&self, file: FileId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk.store(file, offset, bytes)
    }

    fn disk_space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.disk.disk_space(path)
    }

    fn open_files_max(&self) -> usize {
        self.disk.open_files_max()
    }

    fn memory_available(&self) -> u64 {
        self.disk.memory_available()
    }
}
