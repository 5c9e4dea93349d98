//! The world: the simulated machine that all shards run on, and the test's handle to it.
//!
//! The test creates a world, takes drivers from it, runs the code under test, and advances time. It injects
//! faults, acts as the clients, and simulates power losses. A crash ends the world: its drivers discard
//! submitted operations, their turns fail, and the next world starts with the disk that the crash left.

mod client;
mod driver;
mod operator;
mod page_cache;
mod perform;
mod stream;
mod submit;
mod zero_copy;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use client::SimClient;
pub use driver::SimDriver;
pub use operator::SimReader;
use page_cache::PageCache;
use submit::{Handle, InFlight};
use thalweg_engine_io::io::{Completion, Doorbell, Monotonic};
pub use zero_copy::ZeroCopyMode;
use zero_copy::ZeroCopySends;

use crate::clock::{Clock, Event};
use crate::disk::{Disk, DiskImage};
use crate::fault::{Fault, FaultId, FaultPlan};
use crate::network::Network;
use crate::options::{OnViolation, SimOptions, SimViolation};
use crate::prng::Prng;
use crate::trace::Trace;

/// A point at which the simulated machine crashes. Counts start at 1 in each world.
///
/// A sync, here, is a `Sync`, a `SyncDir`, or a `Write` with `durable`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPoint {
    /// The n-th operation was submitted and has not completed.
    OpIssued(u64),
    /// The n-th sync was submitted and has not completed.
    SyncIssued(u64),
    /// The n-th sync has taken effect, but its completion is not delivered.
    SyncDone(u64),
}

pub(crate) struct Bell(AtomicBool);

impl Doorbell for Bell {
    fn ring(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// One driver's part of the world.
pub(crate) struct DriverState {
    pub(crate) process: u32,
    bell: Arc<Bell>,
    pub(crate) ready: Vec<Completion>,
    pub(crate) files: BTreeMap<i32, Handle>,
    pub(crate) prng: Prng,
}

pub(crate) struct World {
    pub(crate) options: SimOptions,
    pub(crate) prng: Prng,
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    pub(crate) page_cache: PageCache,
    pub(crate) network: Network,
    pub(crate) zero_copy: ZeroCopySends,
    pub(crate) faults: FaultPlan,
    pub(crate) trace: Trace,
    pub(crate) drivers: Vec<DriverState>,
    pub(crate) in_flight: BTreeMap<u64, InFlight>,
    /// Descriptors that each process has open.
    pub(crate) descriptors: BTreeMap<u32, usize>,
    pub(crate) violations: Vec<SimViolation>,
    pub(crate) crash_point: Option<CrashPoint>,
    pub(crate) dead: bool,
    pub(crate) ops_issued: u64,
    pub(crate) syncs_issued: u64,
    pub(crate) syncs_done: u64,
    next_id: i32,
}

impl World {
    fn new(options: SimOptions, prng: Prng, disk: Disk, start: Monotonic) -> World {
        World {
            clock: Clock::new(start, options.epoch_ms),
            trace: Trace::new(options.keep_trace),
            options,
            prng,
            disk,
            page_cache: PageCache::default(),
            network: Network::default(),
            zero_copy: ZeroCopySends::default(),
            faults: FaultPlan::default(),
            drivers: Vec::new(),
            in_flight: BTreeMap::new(),
            descriptors: BTreeMap::new(),
            violations: Vec::new(),
            crash_point: None,
            dead: false,
            ops_issued: 0,
            syncs_issued: 0,
            syncs_done: 0,
            next_id: 100,
        }
    }

    /// A new descriptor number. Numbers are never reused, so a use after close cannot reach another file or socket.
    pub(crate) fn fresh_id(&mut self) -> i32 {
        self.next_id += 1;
        self.next_id
    }

    pub(crate) fn note(&mut self, event: std::fmt::Arguments<'_>) {
        self.trace.record(self.clock.now(), event);
    }

    pub(crate) fn violate(&mut self, violation: SimViolation) {
        self.note(format_args!("violation {violation:?}"));
        match self.options.on_violation {
            OnViolation::Panic => panic!("simulation, seed {}: {violation:?}", self.options.seed),
            OnViolation::Record => self.violations.push(violation),
        }
    }

    pub(crate) fn reach(&mut self, point: CrashPoint) {
        if self.crash_point == Some(point) {
            self.note(format_args!("crash at {point:?}"));
            self.die();
        }
    }

    fn die(&mut self) {
        self.dead = true;
        for connection in self.network.connections.values_mut() {
            connection.reset = true;
        }
    }

    /// Processes all events that are due.
    pub(crate) fn run_due(&mut self) {
        if !self.dead {
            self.close_unused_shared_files();
        }
        while !self.dead
            && let Some(event) = self.clock.take_due()
        {
            match event {
                Event::Land(key) => self.land(key),
                Event::Complete(key) => self.complete(key),
                Event::Socket(id) => self.serve(id),
                Event::Release(key) => self.release(key),
            }
        }
    }

    /// Advances time to the next event or to `limit`, whichever is earlier, and processes the due events.
    /// Returns false if there is neither.
    pub(crate) fn advance(&mut self, limit: Option<Monotonic>) -> bool {
        let Some(target) = self.clock.next_due().into_iter().chain(limit).min() else { return false };
        self.clock.advance(target);
        self.run_due();
        true
    }

    /// Crashes the machine, and returns its disk. Operations in flight take effect fully, partly, or not at all.
    fn crash(&mut self, what: &str) -> Disk {
        self.note(format_args!("{what}"));
        self.die();
        self.settle_in_flight();
        std::mem::replace(&mut self.disk, Disk::new(0))
    }
}

/// The test's handle to a simulated machine. Clones are the same machine.
#[derive(Clone)]
pub struct SimWorld {
    pub(crate) world: Rc<RefCell<World>>,
}

impl SimWorld {
    /// A machine with an empty disk.
    pub fn new(options: SimOptions) -> SimWorld {
        let disk = Disk::new(options.disk_bytes);
        let prng = Prng::new(options.seed);
        SimWorld::from_world(World::new(options, prng, disk, Monotonic(1_000_000_000)))
    }

    /// A machine whose disk holds these files and nothing else, durably.
    ///
    /// # Errors
    /// If the paths contradict each other.
    pub fn load_image(options: SimOptions, image: &DiskImage) -> io::Result<SimWorld> {
        let world = SimWorld::new(options);
        for (path, contents) in image {
            world.put_file(path, contents)?;
        }
        Ok(world)
    }

    fn from_world(world: World) -> SimWorld {
        SimWorld { world: Rc::new(RefCell::new(world)) }
    }

    /// A driver for one more shard of the first process.
    pub fn driver(&self) -> Rc<SimDriver> {
        self.driver_of(0)
    }

    /// A driver for a shard of `process`. Each process has its own descriptors.
    pub fn driver_of(&self, process: u32) -> Rc<SimDriver> {
        let mut world = self.world.borrow_mut();
        let prng = world.prng.fork();
        world.drivers.push(DriverState {
            process,
            bell: Arc::new(Bell(AtomicBool::new(false))),
            ready: Vec::new(),
            files: BTreeMap::new(),
            prng,
        });
        Rc::new(SimDriver { world: Rc::clone(&self.world), index: world.drivers.len() - 1 })
    }

    /// Virtual time now.
    pub fn now(&self) -> Monotonic {
        self.world.borrow().clock.now()
    }

    /// Advances time to the next event and processes it. Returns false if no event is scheduled: then only
    /// the test, or a timer of the code under test, can change anything.
    pub fn advance_to_next_event(&self) -> bool {
        self.world.borrow_mut().advance(None)
    }

    /// Moves time to the next event, or to `limit` if that is sooner, and handles
    /// what is due. Returns the time.
    pub fn advance_until(&self, limit: Monotonic) -> Monotonic {
        let mut world = self.world.borrow_mut();
        world.advance(Some(limit));
        world.clock.now()
    }

    /// When the next event is due.
    pub fn next_event(&self) -> Option<Monotonic> {
        self.world.borrow().clock.next_due()
    }

    /// Moves the wall clock, not the monotonic one.
    pub fn step_wall_clock(&self, delta_ms: i64) {
        self.world.borrow_mut().clock.step_wall(delta_ms);
    }

    /// Random bits for the test's own decisions, from the same seed.
    pub fn random(&self) -> u64 {
        self.world.borrow_mut().prng.bits()
    }

    /// Connects a client to a listener. The connection waits in the backlog until it is accepted.
    ///
    /// # Errors
    /// ECONNREFUSED without a listener there, or with a full backlog.
    pub fn connect(&self, address: SocketAddr) -> io::Result<SimClient> {
        let id = self.world.borrow_mut().connect(address)?;
        Ok(SimClient { world: Rc::clone(&self.world), id })
    }

    /// Activates a fault.
    pub fn inject(&self, fault: Fault) -> FaultId {
        self.world.borrow_mut().faults.add(fault)
    }

    /// Removes one injected fault.
    pub fn remove_fault(&self, fault: FaultId) {
        self.world.borrow_mut().faults.lift(fault);
    }

    /// Removes all injected faults.
    pub fn clear_faults(&self) {
        self.world.borrow_mut().faults.lift_all();
    }

    /// Changes the size of the disk, in bytes. A size below the used space makes it full.
    pub fn set_disk_bytes(&self, bytes: u64) {
        self.world.borrow_mut().disk.set_capacity(bytes);
    }

    /// Makes every open for writing fail with EROFS. Files that are open stay writable.
    pub fn forbid_writing(&self) {
        self.world.borrow_mut().disk.is_read_only = true;
    }

    /// Lets the disk have only `count` more files than it has now.
    pub fn set_free_inodes(&self, count: usize) {
        self.world.borrow_mut().disk.set_free_inodes(count);
    }

    /// The most bytes of disk space that one operation has freed so far. With `mount -o discard`, a device is
    /// busy in proportion to that.
    pub fn freed_bytes_max(&self) -> u64 {
        self.world.borrow().disk.freed_bytes_max()
    }

    /// Changes how many descriptors a process may have open.
    pub fn set_open_files_max(&self, open_files_max: usize) {
        self.world.borrow_mut().options.open_files_max = open_files_max;
    }

    /// Changes what happens to zero-copy sends.
    pub fn set_zero_copy(&self, mode: ZeroCopyMode) {
        self.world.borrow_mut().zero_copy.mode = mode;
    }

    /// Changes the available memory that drivers report, bytes.
    pub fn set_memory_bytes(&self, bytes: u64) {
        self.world.borrow_mut().options.memory_bytes = bytes;
    }

    /// Makes a directory and those above it, durably.
    ///
    /// # Errors
    /// If a file is in the way.
    pub fn make_dirs(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.world.borrow_mut().disk.make_dirs(path.as_ref())
    }

    /// Puts a file on stable storage, with its directories, in place of one of that name. All
    /// names so far become durable.
    ///
    /// # Errors
    /// If the path is invalid.
    pub fn put_file(&self, path: impl AsRef<Path>, contents: &[u8]) -> io::Result<()> {
        self.world.borrow_mut().disk.put_file(path.as_ref(), contents)
    }

    /// Flips `bits` of the byte at `offset` of a file, to simulate bit rot.
    ///
    /// # Errors
    /// ENOENT without such a file, ERANGE past its end.
    pub fn corrupt(&self, path: impl AsRef<Path>, offset: u64, bits: u8) -> io::Result<()> {
        let mut world = self.world.borrow_mut();
        let inode = world.disk.corrupt(path.as_ref(), offset, bits)?;
        // A process sees the changed disk only after the file is evicted from the page cache.
        world.page_cache.evict(inode);
        Ok(())
    }

    /// Every file, with the contents that are certain to survive a power loss now.
    pub fn dump_image(&self) -> DiskImage {
        self.world.borrow().disk.stable_image()
    }

    /// Every file as the process sees it now.
    pub fn live_image(&self) -> DiskImage {
        self.world.borrow().disk.live_image()
    }

    /// One file as the process sees it now.
    pub fn read_file(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        self.world.borrow().disk.read_file(path.as_ref())
    }

    /// Makes the machine crash when it reaches `point`; see [`SimWorld::is_dead`].
    pub fn crash_at(&self, point: CrashPoint) {
        self.world.borrow_mut().crash_point = Some(point);
    }

    /// Whether the machine has crashed. Its drivers then fail in their next turn.
    pub fn is_dead(&self) -> bool {
        self.world.borrow().dead
    }

    /// Simulates a power loss, and restarts the machine with the data that survived.
    pub fn power_loss(&self) -> SimWorld {
        let mut world = self.world.borrow_mut();
        let disk = world.crash("power loss");
        let tear = world.options.tear_within_sectors;
        let disk = disk.after_power_loss(tear, &mut world.prng);
        world.successor(disk)
    }

    /// Ends the process as SIGKILL does. Completed writes stay in the page cache, and unsynced ones can still
    /// be lost in a later power loss.
    pub fn process_kill(&self) -> SimWorld {
        let mut world = self.world.borrow_mut();
        let disk = world.crash("process kill").after_process_kill();
        world.successor(disk)
    }

    /// Another machine with a copy of the disk as it is now, unsynced effects included, and a seed of its
    /// own: one state can be crashed in many ways. Operations in flight are not part of the copy.
    pub fn fork(&self, seed: u64) -> SimWorld {
        let world = self.world.borrow();
        let disk = world.disk.clone().after_process_kill();
        let options = SimOptions { seed, ..world.options.clone() };
        SimWorld::from_world(World::new(options, Prng::new(seed), disk, world.clock.now()))
    }

    /// Operations submitted to this world so far.
    pub fn ops_issued(&self) -> u64 {
        self.world.borrow().ops_issued
    }

    /// Syncs submitted so far, as [`CrashPoint`] counts them.
    pub fn syncs_issued(&self) -> u64 {
        self.world.borrow().syncs_issued
    }

    /// Syncs that completed without an error so far.
    pub fn syncs_done(&self) -> u64 {
        self.world.borrow().syncs_done
    }

    /// Operations that have not completed.
    pub fn ops_in_flight(&self) -> usize {
        self.world.borrow().in_flight.len()
    }

    /// The rules that were broken, when the options say to record them.
    pub fn violations(&self) -> Vec<SimViolation> {
        self.world.borrow().violations.clone()
    }

    /// The trace, with one line per event. It is empty unless `keep_trace` is set.
    pub fn trace(&self) -> Vec<String> {
        self.world.borrow().trace.lines().to_vec()
    }

    /// A hash over everything that happened, with its times.
    pub fn trace_hash(&self) -> u64 {
        self.world.borrow().trace.hash()
    }

    /// The seed that replays this world.
    pub fn seed(&self) -> u64 {
        self.world.borrow().options.seed
    }
}

impl World {
    fn successor(&mut self, disk: Disk) -> SimWorld {
        let restart = self.clock.now().after(Duration::from_secs(1));
        let mut next = World::new(self.options.clone(), self.prng.fork(), disk, restart);
        next.clock.step_wall(self.clock.wall_ms() + 1_000 - next.clock.wall_ms());
        SimWorld::from_world(next)
    }
}
