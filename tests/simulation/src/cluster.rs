//! The simulated cluster: its machines, the scheduler that runs them on one thread, and what a test can do to them.
//!
//! The test itself is a task on the clients' host. It never runs in the middle of a broker's reactor iteration.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_controller::testing::{SessionStore, SimulatedZooKeeper};
use thalweg_controller_model::{EtcdSnapshot, SimulatedEtcd, SimulatedQuorum};
use thalweg_engine_core::io::{Driver, Monotonic};
use thalweg_engine_core::log::{Isolation, Log};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_sim::{Prng, SimOptions, SimWorld};

use crate::check;
use crate::control::{Control, Nodes, Observer};
use crate::history::{History, Partition};
use crate::machine::{BrokerProcess, Exit, Host, Network, Process};
use crate::plan::{Plan, disk_options};
use crate::store::SimulatedStore;
use crate::tripwire::Tripwire;

/// No run takes this much virtual time unless it hangs.
const RUN_TIME_MAX: Duration = Duration::from_secs(1_800);

/// One broker's machine.
struct Machine {
    disk: SimWorld,
    session: SessionStore,
    process: Option<BrokerProcess>,
    started_at: Monotonic,
    last_exit: Option<Exit>,
    /// After a change of the disk, the broker's registration at that time, or -1. It compares its disk before the next one.
    mounted_at: Cell<Option<i64>>,
}

/// How often a follower was seen with batches that its leader had not committed.
#[derive(Default)]
pub struct EarlyCounts {
    /// Cases seen by the periodic invariant check.
    pub sampled: Cell<usize>,
    /// Cases seen when that leader crashed.
    pub crashed: Cell<usize>,
}

/// A simulated cluster of brokers, with its control plane and clients.
pub struct Cluster {
    pub plan: Plan,
    /// The reactor of the test and its clients.
    pub io: Io,
    pub network: Rc<RefCell<Network>>,
    pub store: SimulatedStore,
    pub history: RefCell<History>,
    pub observer: Observer,
    pub early: EarlyCounts,
    pub balancer: check::BalancerWatch,
    pub tripwire: RefCell<Option<Tripwire>>,
    control: Control,
    prng: RefCell<Prng>,
    machines: Vec<RefCell<Machine>>,
    control_process: Process,
    client_process: Process,
}

impl Cluster {
    /// Runs `test` against a cluster in which the control plane runs and no broker has started.
    pub fn run<T: 'static, F: Future<Output = T> + 'static>(
        plan: Plan,
        test: impl FnOnce(Rc<Cluster>) -> F,
    ) -> T {
        let cluster = Rc::new(Cluster::new(plan));
        let output = Rc::new(Cell::new(None));
        let (slot, test) = (Rc::clone(&output), test(Rc::clone(&cluster)));
        let task = cluster.io.spawn("test", async move { slot.set(Some(test.await)) });
        while !task.is_finished() {
            cluster.step();
        }
        cluster.brokers().for_each(|id| cluster.kill(id));
        cluster.client_process.end_reactors();
        output.take().expect("the test has finished")
    }

    fn new(plan: Plan) -> Cluster {
        let mut prng = Prng::new(!plan.seed);
        let network = Rc::new(RefCell::new(Network::new(prng.fork(), plan.latency_max)));
        let mut disk = || SimWorld::new(SimOptions::new(prng.bits()));
        let (control, control_process) = Control::start(&plan, &network, disk());
        let client_process = Process::start(&network, Host::CLIENTS, disk());
        let machines = (0..plan.brokers).map(|_| RefCell::new(Machine::new(&mut prng))).collect();
        network.borrow_mut().has_tiered_storage = plan.tiering.is_some();
        let store_latency = plan.tiering.as_ref().map_or(Duration::ZERO, |tiering| tiering.latency_max);
        Cluster {
            store: SimulatedStore::new(Prng::new(!plan.seed).fork().fork(), store_latency),
            io: client_process.spawn_reactor(),
            history: RefCell::new(History::new(plan.loses_records)),
            observer: control.observer(),
            early: EarlyCounts::default(),
            balancer: check::BalancerWatch::default(),
            tripwire: RefCell::default(),
            prng: RefCell::new(prng),
            plan,
            network,
            control,
            machines,
            control_process,
            client_process,
        }
    }

    /// Advances time to the next event, and runs the affected processes.
    fn step(&self) {
        let of_broker = |machine: &RefCell<Machine>| machine.borrow().process.as_ref()?.process.due();
        let others = [
            self.control_process.due(),
            self.client_process.due(),
            self.network.borrow().next_due(),
            self.store.state().next_due(),
        ];
        let next = self.machines.iter().map(of_broker).chain(others).flatten().min();
        self.network.borrow_mut().advance(next.expect("the control plane always has a timer"));
        let now = self.now();
        assert!(now.since(Monotonic(0)) < RUN_TIME_MAX, "the run hangs");
        for id in self.store.state().advance(now) {
            self.machine(id).borrow().process.iter().for_each(|broker| broker.process.wake());
        }
        let is_due = |process: &Process| process.due().is_some_and(|due| due <= now);
        for (id, machine) in self.brokers().zip(&self.machines) {
            let mut machine = machine.borrow_mut();
            let running = machine.process.as_mut().filter(|broker| is_due(&broker.process));
            if let Some(exit) = running.and_then(|broker| broker.run(now)) {
                tracing::info!("Broker {id} has exited: {exit:?}");
                machine.end(SimWorld::process_kill);
                machine.last_exit = Some(exit);
            }
        }
        if std::mem::take(&mut self.store.state().has_new_deletion) {
            check::remote_records(self);
        }
        if is_due(&self.control_process) {
            self.control_process.run(now);
            self.observer.observe(self);
            let tripped = self.tripwire.borrow_mut().take_if(Tripwire::is_tripped);
            tripped.into_iter().for_each(|tripwire| self.cut_power(tripwire.broker));
        }
        if is_due(&self.client_process) {
            self.client_process.run(now);
        }
    }

    pub fn now(&self) -> Monotonic {
        self.network.borrow().now()
    }

    /// A reactor with another host's address, in the control plane's process.
    #[cfg(test)]
    pub fn reactor_on(&self, host: Host) -> Io {
        self.control_process.spawn_reactor_on(host)
    }

    pub fn brokers(&self) -> std::ops::RangeInclusive<i32> {
        1..=self.plan.brokers
    }

    /// Draws a random value that the run's seed determines.
    pub fn random<T>(&self, draw: impl FnOnce(&mut Prng) -> T) -> T {
        draw(&mut self.prng.borrow_mut())
    }

    pub fn any_broker(&self) -> i32 {
        self.random(|prng| prng.between(1, self.plan.brokers as u64)) as i32
    }

    pub async fn sleep_ms(&self, ms: u64) {
        self.io.sleep(Duration::from_millis(ms)).await;
    }

    pub async fn sleep_between_ms(&self, least: u64, most: u64) {
        self.sleep_ms(self.random(|prng| prng.between(least, most))).await;
    }

    /// Whether `condition` comes true within `limit_ms`.
    pub async fn within_ms(&self, limit_ms: u64, mut condition: impl FnMut() -> bool) -> bool {
        let deadline = self.now().after(Duration::from_millis(limit_ms));
        while !condition() {
            if self.now() >= deadline {
                return false;
            }
            self.sleep_ms(50).await;
        }
        true
    }

    /// The control plane, for a change that its process must then act on.
    pub fn control(&self) -> &Control {
        self.control_process.wake();
        &self.control
    }

    pub fn nodes(&self) -> Nodes {
        self.control().nodes()
    }

    /// As [`nodes`](Self::nodes), only to read them.
    pub fn stored_nodes(&self) -> Nodes {
        self.control.nodes()
    }

    pub fn etcd(&self) -> &SimulatedEtcd {
        let Control::Etcd(etcd) = self.control() else { panic!("this cluster has no etcd") };
        etcd
    }

    /// Restarts etcd from a snapshot, whose partition states the checks then go by.
    pub fn restore_etcd(&self, snapshot: EtcdSnapshot) {
        tracing::warn!("etcd is restored from a snapshot");
        self.etcd().restore(snapshot);
        self.observer.restart(self);
    }

    pub fn zookeeper(&self) -> &SimulatedZooKeeper {
        let Control::ZooKeeper(zookeeper) = self.control() else { panic!("this cluster has no ZooKeeper") };
        zookeeper
    }

    pub fn quorum(&self) -> &SimulatedQuorum {
        let Control::KRaft(quorum) = self.control() else { panic!("this cluster has no KRaft controllers") };
        quorum
    }

    fn machine(&self, id: i32) -> &RefCell<Machine> {
        &self.machines[id as usize - 1]
    }

    /// Starts a broker, unless it is running.
    pub fn start(&self, id: i32) {
        let machine = &mut *self.machine(id).borrow_mut();
        if machine.process.is_some() {
            return;
        }
        tracing::info!("Starting broker {id}");
        self.network.borrow_mut().set_power(Host::broker(id), true);
        let process = Process::start(&self.network, Host::broker(id), machine.disk.clone());
        let (session, store) = (machine.session.clone(), self.store.connect(id));
        machine.process = Some(BrokerProcess::start(process, &machine.disk, &self.plan, id, session, store));
        machine.started_at = self.now();
        machine.last_exit = None;
    }

    pub fn is_running(&self, id: i32) -> bool {
        self.machine(id).borrow().process.is_some()
    }

    /// When the broker's process has started; `None` if it is not running.
    pub fn started_at(&self, id: i32) -> Option<Monotonic> {
        self.is_running(id).then(|| self.machine(id).borrow().started_at)
    }

    /// The broker's exit result, if it exited by itself.
    pub fn last_exit(&self, id: i32) -> Option<Exit> {
        self.machine(id).borrow().last_exit.clone()
    }

    /// Kills the broker, like SIGKILL.
    pub fn kill(&self, id: i32) {
        self.crash(id, SimWorld::process_kill);
    }

    pub fn cut_power(&self, id: i32) {
        self.network.borrow_mut().set_power(Host::broker(id), false);
        self.crash(id, SimWorld::power_loss);
    }

    /// Cuts a broker's power as soon as the store has applied this many more writes of admin operations.
    pub fn cut_power_after_writes(&self, id: i32, writes: usize) {
        self.tripwire.replace(Some(Tripwire::new(self.nodes(), id, writes)));
    }

    fn crash(&self, id: i32, how: fn(&SimWorld) -> SimWorld) {
        self.early.crashed.update(|count| count + self.partitions_replicated_early(id));
        self.machine(id).borrow_mut().end(how);
    }

    /// Stops the broker, like SIGTERM, and waits for its exit.
    pub async fn stop(&self, id: i32) {
        self.machine(id).borrow().process.iter().for_each(BrokerProcess::request_stop);
        assert!(self.within_ms(120_000, || !self.is_running(id)).await, "broker {id} does not shut down");
    }

    /// Pauses or resumes the broker, like SIGSTOP and SIGCONT.
    pub fn set_paused(&self, id: i32, is_paused: bool) {
        self.machine(id).borrow().process.iter().for_each(|broker| broker.process.set_paused(is_paused));
    }

    /// Kills the broker and gives it an empty disk.
    pub fn replace_disk(&self, id: i32) {
        self.kill(id);
        *self.machine(id).borrow_mut() = self.random(Machine::new);
        self.history
            .borrow_mut()
            .partitions
            .values_mut()
            .for_each(|promises| promises.deletions.lose_disk(id));
    }

    /// A copy of the broker's disk as it is now.
    pub fn snapshot_disk(&self, id: i32) -> SimWorld {
        self.disk(id).fork(self.random(Prng::bits))
    }

    /// Kills the broker and gives it another disk.
    pub fn mount_disk(&self, id: i32, disk: SimWorld) {
        self.replace_disk(id);
        let mut machine = self.machine(id).borrow_mut();
        machine.disk = disk;
        machine.mounted_at.set(self.observer.registration(id).or(Some(-1)));
    }

    /// Whether the broker has been given another disk, and has not registered with it yet.
    pub fn has_uncompared_disk(&self, id: i32) -> bool {
        let mounted_at = &self.machine(id).borrow().mounted_at;
        mounted_at.update(|at| at.filter(|at| self.observer.registration(id) <= Some(*at)));
        mounted_at.get().is_some()
    }

    /// The broker's disk. The handle, and any faults injected through it, last until the broker's process ends.
    pub fn disk(&self, id: i32) -> SimWorld {
        self.machine(id).borrow().disk.clone()
    }

    pub fn has_directory(&self, id: i32, directory: &Path) -> bool {
        self.disk(id).driver().list_dir(directory).is_ok()
    }

    /// Truncates the oldest or newest segment of a partition to half its size, on the disk of a stopped broker.
    pub fn truncate_segment(&self, id: i32, directory: &Path, is_newest: bool) {
        let disk = self.disk(id);
        let files = disk.driver().list_dir(directory).unwrap_or_default();
        let mut segments = files.iter().filter(|file| file.name.ends_with(".log") && file.len > 0);
        let Some(segment) = (if is_newest { segments.next_back() } else { segments.next() }) else { return };
        let path = directory.join(&segment.name);
        let bytes = disk.read_file(&path).expect("a listed file can be read");
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        disk.put_file(&path, &bytes[..used / 2]).expect("a file can be replaced");
    }

    /// Removes the oldest segment of a partition from the disk of a stopped broker, unless it is the only one. Returns the offset at which
    /// the next one begins.
    pub fn remove_first_segment(&self, id: i32, directory: &Path) -> Option<i64> {
        let next_base = self.segment_bases(id, directory).get(1).copied()?;
        let is_older = |name: &str| {
            name.get(..20).and_then(|base| base.parse().ok()).is_some_and(|base: i64| base < next_base)
        };
        for file in
            self.disk(id).driver().list_dir(directory).ok()?.iter().filter(|file| is_older(&file.name))
        {
            self.disk(id).remove(directory.join(&file.name)).expect("a listed file");
        }
        Some(next_base)
    }

    pub fn segment_bases(&self, id: i32, directory: &Path) -> Vec<i64> {
        let files = self.disk(id).driver().list_dir(directory).unwrap_or_default();
        files.iter().filter_map(|file| file.name.strip_suffix(".log")?.parse().ok()).collect()
    }

    /// Whether a running broker knows that its log starts after records that nobody has deleted.
    pub fn is_trimmed(&self, id: i32, log: &Log) -> bool {
        let shards = self.machine(id).borrow().process.as_ref().map(BrokerProcess::shards);
        shards.iter().flatten().any(|shard| shard.storage.standing(log.id()).is_trimmed(log.log_start()))
    }

    /// Whether a running broker knows that its log is corrupt or unreadable.
    pub fn is_damaged(&self, id: i32, partition: &Partition) -> bool {
        let Some(log) = self.log(id, partition) else { return false };
        let shards = self.machine(id).borrow().process.as_ref().map(BrokerProcess::shards);
        shards.iter().flatten().any(|shard| shard.storage.standing(log.id()).damaged_at.is_some())
    }

    /// The logs that a running broker has open.
    pub fn logs(&self, id: i32) -> Vec<Rc<Log>> {
        let shards = self.machine(id).borrow().process.as_ref().map(BrokerProcess::shards);
        shards.iter().flatten().flat_map(|shard| shard.storage.logs()).collect()
    }

    /// How many log directories a broker has opened; `None` if it is not running or is still recovering.
    pub fn open_log_dirs(&self, id: i32) -> Option<usize> {
        let shards = self.machine(id).borrow().process.as_ref()?.shards();
        shards.iter().map(|shard| shard.storage.volumes().len()).min()
    }

    /// Whether a broker runs, and `/readyz` has no complaint about its contact with the cluster.
    pub fn is_ready(&self, id: i32) -> bool {
        let shards = self.machine(id).borrow().process.as_ref().map(BrokerProcess::shards);
        shards.is_some_and(|shards| shards.iter().all(|shard| shard.metrics.not_ready().is_none()))
    }

    /// Whether a running broker has found one of its disks to be slow, and so may hand over by itself.
    pub fn has_slow_disk(&self, id: i32) -> bool {
        let shards = self.machine(id).borrow().process.as_ref().map(BrokerProcess::shards);
        let mut volumes = shards.iter().flatten().flat_map(|shard| shard.storage.volumes());
        volumes.any(|volume| volume.disk_space.delays().pulse().is_slow())
    }

    pub fn log(&self, id: i32, partition: &Partition) -> Option<Rc<Log>> {
        self.logs(id).into_iter().find(|log| log.name() == partition)
    }

    /// Whether a running broker has detected that its log is an older or unfinished copy, and so does not lead with it.
    pub fn is_incomplete(&self, id: i32, log: &Log) -> bool {
        let shards = self.machine(id).borrow().process.as_ref().map(BrokerProcess::shards);
        shards.iter().flatten().any(|shard| {
            shard.storage.standing(log.id()).is_incomplete || shard.storage.aside(log.id()).is_some()
        })
    }

    /// The number of partitions in which a follower has fetched batches that `leader` has not committed.
    pub fn partitions_replicated_early(&self, leader: i32) -> usize {
        let is_fetched_early = |log: &Rc<Log>| {
            let early = log.committed().get() + 1..=log.visible_end(Isolation::Replica).get();
            let mut copies =
                self.brokers().filter(|id| *id != leader).filter_map(|id| self.log(id, log.name()));
            !early.is_empty()
                && copies
                    .any(|copy| copy.last_epoch() == log.last_epoch() && early.contains(&copy.end().get()))
        };
        self.logs(leader).into_iter().filter(is_fetched_early).count()
    }
}

impl Machine {
    fn new(prng: &mut Prng) -> Machine {
        let session = SessionStore::Memory(Arc::default());
        Machine {
            disk: SimWorld::new(disk_options(prng)),
            session,
            process: None,
            started_at: Monotonic(0),
            last_exit: None,
            mounted_at: Cell::new(None),
        }
    }

    /// Ends the process. The disk stops first, so that the process's destructors cannot change it.
    fn end(&mut self, crash: fn(&SimWorld) -> SimWorld) {
        self.disk = crash(&self.disk);
        self.process = None;
    }
}
