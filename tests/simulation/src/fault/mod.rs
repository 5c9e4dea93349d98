//! Faults, and their schedule. Each fault repairs what it broke, as an operator would, and up to two overlap.

mod control;
mod etcd;
mod never_created;
mod older_disk;
mod stale_elr;
mod store;
mod trimmed;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_sim::{Fault as DiskFault, OpKind};

pub use self::never_created::give_up_missing_logs;
pub use self::stale_elr::clear_stale_elr;
use crate::client::Client;
use crate::cluster::Cluster;
use crate::control::State;
use crate::history::Partition;
use crate::machine::Host;

/// The APIs whose late duplicates a broker detects: Fetch, LeaderAndIsr, StopReplica, UpdateMetadata and
/// AlterPartition, and WriteTxnMarkers from version 2 on. Kafka's other requests between brokers have no such protection.
const DUPLICATED_APIS: [(i16, i16); 6] = [(1, 0), (4, 0), (5, 0), (6, 0), (56, 0), (27, 2)];

/// How long a replica may take to rejoin the ISR, including the repair of the other fault.
const REJOIN_TIME_MAX_MS: u64 = 120_000;

/// Long enough for a session to expire, and for the controller to act on it.
const FAILOVER_TIME_MS: u64 = 4_000;

/// Two passes of the cleaner.
const LONG_ABSENCE_MS: u64 = 7_000;

/// The id that represents the controllers or etcd in the set of victims.
const QUORUM: i32 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill,
    PowerLoss,
    PowerLossEverywhere,
    Pause,
    CleanRestart,
    DiskReplaced,
    /// The end of a segment is missing after a restart.
    DiskDamaged,
    /// The whole disk goes back to a snapshot.
    DiskOlder,
    DiskOlderAfterCrashEverywhere,
    DiskFull,
    DiskReadOnly,
    /// Some operations of the disk take long.
    DiskSlow,
    /// All of them do, or none ends for a while.
    DiskCrawls,
    DiskHangs,
    /// The oldest segment of a log is removed by hand.
    DiskTrimmed,
    /// A broker runs without its disk for a while.
    DiskUnmounted,
    /// A broker stays down for longer than tombstones are kept.
    LongAbsence,
    SessionExpired,
    ControlPlaneUnreachable,
    /// A broker restarts while it cannot reach the control plane.
    ControlPlaneLate,
    ControlPlaneDropsConnections,
    OneWayPartition,
    /// A broker reaches only clients, and perhaps the control plane.
    Isolated,
    ConnectionsStalled,
    ConnectionsReset,
    RequestsDuplicated,
    /// A broker restarts while the controller cannot reach it, or cannot commit.
    ControllerSlow,
    /// A broker crashes with commits in flight, and keeps its leader epochs, as it may under Kafka's controller.
    RestartMissed,
    ControllerFailover,
    ControllerResponsesLate,
    /// A broker sends heartbeats and ISR changes, but receives no metadata records.
    MetadataLogLate,
    MetadataLogCompacted,
    /// Writes time out, and are executed later.
    EtcdWritesLate,
    EtcdMemberFrozen,
    EtcdQuorumLost,
    EtcdEventsLate,
    EtcdCompacted,
    EtcdLeasesExpired,
    EtcdFull,
    EtcdMemberStray,
    EtcdWatchesHang,
}

impl Fault {
    pub const ALL: [Fault; 25] = [
        Fault::Kill,
        Fault::PowerLoss,
        Fault::PowerLossEverywhere,
        Fault::Pause,
        Fault::CleanRestart,
        Fault::DiskReplaced,
        Fault::DiskDamaged,
        Fault::DiskFull,
        Fault::DiskReadOnly,
        Fault::DiskSlow,
        Fault::SessionExpired,
        Fault::ControlPlaneUnreachable,
        Fault::ControlPlaneLate,
        Fault::ControlPlaneDropsConnections,
        Fault::OneWayPartition,
        Fault::Isolated,
        Fault::ConnectionsStalled,
        Fault::ConnectionsReset,
        Fault::RequestsDuplicated,
        Fault::ControllerSlow,
        Fault::RestartMissed,
        Fault::DiskCrawls,
        Fault::DiskHangs,
        Fault::DiskTrimmed,
        Fault::LongAbsence,
    ];

    /// The additional faults of a cluster with KRaft controllers.
    pub const OF_QUORUM: [Fault; 4] = [
        Fault::ControllerFailover,
        Fault::ControllerResponsesLate,
        Fault::MetadataLogLate,
        Fault::MetadataLogCompacted,
    ];

    /// The additional faults of a cluster on etcd or ZooKeeper, which remember the brokers' disks.
    pub const OF_OLDER_DISKS: [Fault; 3] =
        [Fault::DiskOlder, Fault::DiskOlderAfterCrashEverywhere, Fault::DiskUnmounted];

    /// The additional faults of a cluster on etcd.
    pub const OF_ETCD: [Fault; 9] = [
        Fault::EtcdWritesLate,
        Fault::EtcdMemberFrozen,
        Fault::EtcdQuorumLost,
        Fault::EtcdEventsLate,
        Fault::EtcdCompacted,
        Fault::EtcdLeasesExpired,
        Fault::EtcdFull,
        Fault::EtcdMemberStray,
        Fault::EtcdWatchesHang,
    ];

    pub fn affects_disk(self) -> bool {
        use Fault::*;
        matches!(
            self,
            DiskFull | DiskReadOnly | DiskDamaged | DiskSlow | DiskCrawls | DiskHangs | DiskTrimmed
        )
    }

    pub fn delays_requests(self) -> bool {
        use Fault::*;
        matches!(
            self,
            Pause
                | DiskSlow
                | DiskCrawls
                | DiskHangs
                | OneWayPartition
                | Isolated
                | ConnectionsStalled
                | ControllerSlow
                | RestartMissed
        )
    }

    fn destroys_data(self) -> bool {
        matches!(self, Fault::DiskReplaced | Fault::DiskDamaged)
    }
}

/// The state of the fault injection during a run.
struct Schedule {
    cluster: Rc<Cluster>,
    end: Monotonic,
    /// Brokers that a fault is acting on.
    victims: RefCell<BTreeSet<i32>>,
    /// At most one disk per run loses its data, because a second loss could destroy the last copy of an
    /// acknowledged record.
    has_destroyed_data: Cell<bool>,
}

/// Injects the plan's faults for its duration. When it returns, all are repaired and every broker has been started.
pub async fn inject(cluster: &Rc<Cluster>) {
    let end = cluster.now().after(cluster.plan.duration);
    let schedule = Schedule {
        cluster: Rc::clone(cluster),
        end,
        victims: RefCell::default(),
        has_destroyed_data: Cell::new(false),
    };
    let schedule = Rc::new(schedule);
    let second = cluster
        .random(|prng| prng.chance(0.7))
        .then(|| cluster.io.spawn("faults", Rc::clone(&schedule).run()));
    let of_store = cluster.plan.tiering.as_ref().map(|tiering| {
        cluster.io.spawn("store faults", Rc::clone(&schedule).disturb_store(tiering.faults.clone()))
    });
    schedule.run().await;
    for other in second.into_iter().chain(of_store) {
        other.await;
    }
}

impl Schedule {
    async fn run(self: Rc<Self>) {
        let cluster = &self.cluster;
        while cluster.now() < self.end {
            cluster.sleep_between_ms(0, cluster.random(|prng| prng.pick(&[100, 1_000, 3_000]))).await;
            let (fault, victim) =
                (cluster.random(|prng| prng.pick(&cluster.plan.faults)), cluster.any_broker());
            let victims = match fault {
                Fault::PowerLossEverywhere | Fault::DiskOlderAfterCrashEverywhere => {
                    cluster.brokers().collect()
                }
                Fault::ControllerFailover
                | Fault::EtcdWritesLate
                | Fault::EtcdFull
                | Fault::EtcdMemberStray => BTreeSet::from([QUORUM]),
                _ => BTreeSet::from([victim]),
            };
            if !self.victims.borrow().is_disjoint(&victims)
                || fault.destroys_data() && !self.may_destroy(victim)
            {
                continue;
            }
            tracing::warn!("Fault {fault:?} begins on broker {victim}");
            self.victims.borrow_mut().extend(&victims);
            self.apply(fault, victim).await;
            // A broker exits when its last log directory fails.
            cluster.brokers().filter(|id| victims.contains(id)).for_each(|id| cluster.start(id));
            self.victims.borrow_mut().retain(|id| !victims.contains(id));
            tracing::warn!("Fault {fault:?} on broker {victim} is repaired");
        }
    }

    /// Whether every partition has another replica in its ISR. Records on only one replica are lost with that
    /// replica's disk.
    fn may_destroy(&self, victim: i32) -> bool {
        self.cluster.observer.states().values().all(|state| state.isr != [victim])
            && !self.has_destroyed_data.replace(true)
    }

    /// A random fault duration: shorter than every timeout, close to the timeouts, or longer.
    fn duration_ms(&self) -> u64 {
        self.cluster.random(|prng| {
            let most = prng.pick(&[300, 3_000, 6_000]);
            prng.between(1, most)
        })
    }

    async fn wait(&self) {
        self.cluster.sleep_ms(self.duration_ms()).await;
    }

    async fn apply(&self, fault: Fault, victim: i32) {
        let (cluster, host, control) =
            (&self.cluster, Host::broker(victim), self.cluster.plan.control_hosts());
        let both_ways = |other: Host| [(host, other), (other, host)];
        match fault {
            Fault::Kill => cluster.kill(victim),
            Fault::PowerLoss => self.cut_power(victim).await,
            Fault::PowerLossEverywhere => return self.cut_power_everywhere().await,
            Fault::CleanRestart => cluster.stop(victim).await,
            Fault::DiskReplaced => cluster.replace_disk(victim),
            Fault::DiskDamaged => return self.damage_disk(victim).await,
            Fault::DiskOlder => self.restore_snapshot(victim).await,
            Fault::DiskOlderAfterCrashEverywhere => return self.restore_snapshot_after_crash(victim).await,
            Fault::DiskFull => return self.fill_disk(victim).await,
            Fault::DiskReadOnly => return self.make_read_only(victim).await,
            Fault::DiskSlow => return self.slow_down_disk(victim, self.duration_ms() / 4, 0.3).await,
            Fault::DiskCrawls => return self.slow_down_disk(victim, 500, 1.0).await,
            Fault::DiskHangs => return self.slow_down_disk(victim, 6_000, 1.0).await,
            Fault::DiskTrimmed => return self.trim_log(victim).await,
            Fault::DiskUnmounted => self.run_without_disk(victim).await,
            Fault::LongAbsence => {
                cluster.kill(victim);
                cluster.sleep_ms(LONG_ABSENCE_MS).await;
            }
            Fault::Pause => {
                cluster.set_paused(victim, true);
                self.wait().await;
                return cluster.set_paused(victim, false);
            }
            Fault::SessionExpired => self.expire_session(victim),
            Fault::ControlPlaneUnreachable => {
                let brokers =
                    cluster.brokers().filter(|id| *id == victim || cluster.random(|prng| prng.chance(0.5)));
                let links = brokers.flat_map(|id| control.iter().map(move |to| (Host::broker(id), *to)));
                return self.block(&links.collect::<Vec<_>>()).await;
            }
            Fault::ControlPlaneLate => {
                let links = control.iter().copied().flat_map(both_ways);
                return self.restart_behind(victim, &links.collect::<Vec<_>>()).await;
            }
            Fault::ControlPlaneDropsConnections => return self.drop_connections().await,
            Fault::OneWayPartition => {
                let other = [Host::broker(cluster.any_broker())];
                let (others, way) =
                    (if other == [host] { control } else { &other }, cluster.random(|prng| prng.below(2)));
                let links = others.iter().map(|other| both_ways(*other)[way as usize]);
                return self.block(&links.collect::<Vec<_>>()).await;
            }
            Fault::Isolated => {
                let control = if cluster.random(|prng| prng.chance(0.6)) { control } else { &[] };
                let others = cluster
                    .brokers()
                    .filter(|id| *id != victim)
                    .map(Host::broker)
                    .chain(control.iter().copied());
                return self.block(&others.flat_map(both_ways).collect::<Vec<_>>()).await;
            }
            Fault::ConnectionsStalled => {
                let time = Duration::from_millis(self.duration_ms());
                cluster.network.borrow_mut().stall_some(host, time);
                return cluster.io.sleep(time).await;
            }
            Fault::ConnectionsReset => return cluster.network.borrow_mut().reset_some(host),
            Fault::RequestsDuplicated => return self.duplicate_requests().await,
            Fault::ControllerSlow => return self.restart_with_slow_controller(victim).await,
            Fault::RestartMissed => return self.miss_restart(victim).await,
            Fault::ControllerFailover => return self.fail_over().await,
            Fault::ControllerResponsesLate => return self.delay_responses().await,
            Fault::MetadataLogLate => return self.withhold_metadata_log(victim).await,
            Fault::MetadataLogCompacted => return self.compact_metadata_log(victim).await,
            Fault::EtcdWritesLate => return self.delay_writes().await,
            Fault::EtcdMemberFrozen => return self.freeze_member().await,
            Fault::EtcdQuorumLost => return self.lose_quorum().await,
            Fault::EtcdEventsLate => return self.withhold_events(victim).await,
            Fault::EtcdCompacted => return self.compact_history(victim).await,
            Fault::EtcdLeasesExpired => self.expire_all_leases().await,
            Fault::EtcdFull => return self.fill_quota().await,
            Fault::EtcdMemberStray => return self.make_member_stray().await,
            Fault::EtcdWatchesHang => return self.hang_watches().await,
        }
        self.wait().await;
    }

    async fn slow_down_disk(&self, victim: i32, stall_ms: u64, probability: f64) {
        let disk = self.cluster.disk(victim);
        let slow = disk.inject(DiskFault::stall(Duration::from_millis(stall_ms)).probability(probability));
        self.wait().await;
        disk.remove_fault(slow);
    }

    async fn block(&self, links: &[(Host, Host)]) {
        links.iter().for_each(|(from, to)| self.cluster.network.borrow_mut().block(*from, *to));
        self.wait().await;
        links.iter().for_each(|(from, to)| self.cluster.network.borrow_mut().unblock(*from, *to));
    }

    async fn restart_behind(&self, victim: i32, links: &[(Host, Host)]) {
        self.cluster.kill(victim);
        self.cluster.start(victim);
        self.block(links).await;
    }

    /// Cuts the power of all brokers. They restart one by one, and one of them may have an empty disk.
    async fn cut_power_everywhere(&self) {
        let cluster = &self.cluster;
        let mut order: Vec<i32> = cluster.brokers().collect();
        order.iter().for_each(|id| cluster.cut_power(*id));
        cluster.random(|prng| prng.shuffle(&mut order));
        if cluster.plan.faults.contains(&Fault::DiskReplaced) && self.may_destroy(order[0]) {
            cluster.replace_disk(order[0]);
        }
        for id in order {
            cluster.sleep_ms(self.duration_ms() / 2).await;
            cluster.start(id);
        }
    }

    /// Where nothing may be lost with `durability=os`, the victim is killed, and loses power only once others have taken over.
    async fn cut_power(&self, victim: i32) {
        let cluster = &self.cluster;
        if !cluster.plan.is_durable && !cluster.plan.loses_records {
            cluster.kill(victim);
            let may_lead = |state: &State| {
                state.isr.contains(&victim) || state.elr.contains(&victim) || state.leader < 0
            };
            let is_replaced =
                || !cluster.observer.is_live(victim) && !cluster.observer.states().values().any(may_lead);
            if !cluster.within_ms(FAILOVER_TIME_MS, is_replaced).await || self.has_destroyed_data.get() {
                return;
            }
        }
        cluster.cut_power(victim);
    }

    async fn damage_disk(&self, victim: i32) {
        let cluster = &self.cluster;
        let Some(log) =
            cluster.logs(victim).into_iter().find(|log| log.name().topic == crate::workload::KEPT)
        else {
            return;
        };
        let partition = log.name().clone();
        let directory = log.directory();
        drop(log);
        cluster.kill(victim);
        cluster.truncate_segment(victim, &directory, cluster.random(|prng| prng.chance(0.7)));
        cluster.start(victim);
        self.wait().await;
        if cluster.log(victim, &partition).is_some_and(|log| log.corruption().is_some()) {
            crate::check::hands_over(cluster, victim, &partition, "is damaged").await;
        }
        // Since its restart, the victim may have become the only ISR member of another partition.
        let is_damaged = || cluster.log(victim, &partition).is_some_and(|log| log.corruption().is_some());
        let is_only_copy = |(other, state): (&Partition, &State)| {
            state.isr == [victim] && (*other != partition || !is_damaged())
        };
        if cluster.within_ms(REJOIN_TIME_MAX_MS, || !cluster.observer.states().iter().any(is_only_copy)).await
        {
            cluster.replace_disk(victim);
        }
    }

    async fn fill_disk(&self, victim: i32) {
        let (cluster, disk) = (&self.cluster, self.cluster.disk(victim));
        disk.set_disk_bytes(1 << 20);
        self.wait().await;
        let states = cluster.observer.states();
        if let Some(partition) = states.keys().find(|partition| states[partition].leader == victim) {
            crate::check::hands_over(cluster, victim, partition, "is on a full disk").await;
        }
        // A restart has given the disk a new handle.
        cluster.disk(victim).set_disk_bytes(1 << 40);
        // A directory that was full during a start stays offline until the next one.
        cluster
            .within_ms(10_000, || !cluster.is_running(victim) || cluster.open_log_dirs(victim).is_some())
            .await;
        if cluster.open_log_dirs(victim).is_some_and(|open| open < usize::from(cluster.plan.log_dirs)) {
            cluster.kill(victim);
        }
    }

    /// Makes the victim's disk read-only until the machine restarts.
    async fn make_read_only(&self, victim: i32) {
        let writes = [
            OpKind::Write,
            OpKind::Allocate,
            OpKind::Truncate,
            OpKind::Rename,
            OpKind::Unlink,
            OpKind::MakeDir,
        ];
        let fault = writes.into_iter().fold(DiskFault::error(Errno::EROFS).path("/data0"), DiskFault::on);
        self.cluster.disk(victim).inject(fault);
        self.wait().await;
        self.cluster.kill(victim);
    }

    /// Sends recent requests of brokers once more, late and on other connections.
    async fn duplicate_requests(&self) {
        let cluster = &self.cluster;
        let requests = cluster.network.borrow().recent_requests();
        cluster.sleep_ms(self.duration_ms() / 4).await;
        for (to, frame) in requests {
            let [key, version] = [4, 6].map(|at| i16::from_be_bytes([frame[at], frame[at + 1]]));
            if DUPLICATED_APIS.iter().any(|(api, first_version)| key == *api && version >= *first_version) {
                let mut client = Client::new(cluster);
                cluster
                    .io
                    .spawn("duplicate", async move { client.exchange(to.0.into(), frame).await })
                    .detach();
            }
        }
    }
}
