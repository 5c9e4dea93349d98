//! The cluster that a seed generates: its size, its settings, and its kinds of faults.
//!
//! Each seed enables only some kinds of faults, so that rare combinations are not drowned by common ones.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use thalweg_controller_model::Settings as QuorumSettings;
use thalweg_engine_sim::{Delay, Prng, SimOptions};

use crate::fault::Fault;
use crate::machine::Host;
use crate::store::StoreFault;

const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ControlPlane {
    Zookeeper,
    Etcd,
    Kraft,
}

impl ControlPlane {
    pub fn of_seed(seed: u64) -> ControlPlane {
        match seed % 4 {
            0 => ControlPlane::Zookeeper,
            2 => ControlPlane::Etcd,
            _ => ControlPlane::Kraft,
        }
    }
}

impl fmt::Display for ControlPlane {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The kind of cluster that the command line asks for.
#[derive(Clone, Copy)]
pub struct Selection {
    /// `None`: the seed decides.
    pub control_plane: Option<ControlPlane>,
    pub is_always_tiered: bool,
}

impl Selection {
    pub fn plan(self, seed: u64) -> Plan {
        let (control_plane, is_tiered) = self.kind(seed);
        let plan = Plan::of_seed(seed, control_plane, is_tiered);
        if is_tiered { plan.tiered() } else { plan }
    }

    /// The control plane, and whether the cluster has tiered storage.
    fn kind(self, seed: u64) -> (ControlPlane, bool) {
        (
            self.control_plane.unwrap_or(ControlPlane::of_seed(seed)),
            self.is_always_tiered || seed.is_multiple_of(3),
        )
    }

    /// The first seed of each control plane, and the first with tiered storage.
    pub fn first_of_each_kind(self, seeds: Range<u64>) -> Vec<u64> {
        let is_first = |seed: &u64| {
            let ((plane, is_tiered), earlier) =
                (self.kind(*seed), || (seeds.start..*seed).map(|other| self.kind(other)));
            earlier().all(|other| other.0 != plane) || is_tiered && earlier().all(|other| !other.1)
        };
        // Any four seeds in a row have them all.
        seeds.clone().take(4).filter(is_first).collect()
    }
}

/// The part of a plan that is about tiered storage.
#[derive(Clone, Debug)]
pub struct Tiering {
    pub task_interval_ms: u64,
    /// The time limit for one way to or from the store.
    pub latency_max: Duration,
    pub faults: Vec<StoreFault>,
    /// The setting of the workload's topics that limits their local part.
    pub local_retention: (&'static str, &'static str),
}

/// The configuration of one simulated run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub control_plane: ControlPlane,
    /// The settings of the KRaft controllers, if it has them.
    pub quorum: Option<QuorumSettings>,
    pub brokers: i32,
    pub shards: u16,
    pub log_dirs: u16,
    /// `durability=disk`; otherwise `os`, which does not survive a power loss.
    pub is_durable: bool,
    /// With `os`, a broker that may be elected loses power. Acknowledged records may then be lost, as in Kafka, but the replicas
    /// must not diverge. The workload has no transactions and no share group.
    pub loses_records: bool,
    pub latency_max: Duration,
    pub faults: Vec<Fault>,
    /// How long the workload and the faults run.
    pub duration: Duration,
    /// Multiplies the pauses of producers and consumers. A mostly idle cluster exposes different bugs, and is
    /// cheaper to simulate.
    pub pause_factor: u64,
    /// Broker settings that override the common ones.
    pub settings: Vec<(&'static str, String)>,
    /// Whether the workload has members of a consumer group (KIP-848).
    pub has_consumer_group: bool,
    pub has_share_group: bool,
    pub has_compacted_topic: bool,
    /// Whether a topic has records that are large enough for sendfile.
    pub has_large_records: bool,
    pub tiering: Option<Tiering>,
    /// The balancer acts within seconds, and its moves are checked.
    pub has_balancer: bool,
}

/// Timeouts are short so that little virtual time holds many failovers. Default retention is short so that a log which
/// is maintained without its topic's settings loses records at once.
const COMMON_SETTINGS: &[(&str, &str)] = &[
    ("replica.socket.timeout.ms", "3000"),
    ("auto.create.topics.enable", "false"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "2"),
    ("offsets.topic.replication.factor", "3"),
    ("offsets.topic.segment.bytes", "4096"),
    ("transaction.state.log.num.partitions", "2"),
    ("transaction.state.log.segment.bytes", "8192"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "1000"),
    ("group.initial.rebalance.delay.ms", "100"),
    ("group.consumer.session.timeout.ms", "3000"),
    ("group.consumer.min.session.timeout.ms", "3000"),
    ("group.consumer.heartbeat.interval.ms", "500"),
    ("group.consumer.min.heartbeat.interval.ms", "500"),
    ("group.consumer.assignment.interval.ms", "200"),
    ("group.share.session.timeout.ms", "3000"),
    ("group.share.min.session.timeout.ms", "3000"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.assignment.interval.ms", "200"),
    ("group.share.initialize.retry.interval.ms", "2000"),
    ("group.share.record.lock.duration.ms", "2000"),
    ("group.share.min.record.lock.duration.ms", "2000"),
    ("group.share.max.delivery.count.limit", "25"),
    ("share.coordinator.state.topic.num.partitions", "2"),
    ("share.coordinator.state.topic.replication.factor", "3"),
    ("share.coordinator.state.topic.segment.bytes", "4096"),
    ("share.coordinator.state.topic.prune.interval.ms", "1500"),
    ("share.coordinator.cold.partition.snapshot.interval.ms", "4000"),
    ("share.coordinator.snapshot.update.records.per.snapshot", "5"),
    ("log.retention.ms", "1000"),
    ("log.retention.check.interval.ms", "700"),
    ("log.cleaner.backoff.ms", "3000"),
    ("log.cleaner.dedupe.buffer.size", "1048576"),
    ("cache.bytes", "16777216"),
    ("journal.bytes", "67108864"),
    ("write.behind.bytes", "67108864"),
];

impl Plan {
    /// A plan with three brokers and no faults, for a scenario that injects its own.
    pub fn calm(seed: u64, control_plane: ControlPlane) -> Plan {
        Plan {
            seed,
            control_plane,
            quorum: (control_plane == ControlPlane::Kraft).then(|| quorum(seed)),
            brokers: 3,
            shards: 1 + (seed % 2) as u16,
            log_dirs: 1,
            is_durable: true,
            loses_records: false,
            latency_max: Duration::from_micros(if seed.is_multiple_of(2) { 500 } else { 10_000 }),
            faults: Vec::new(),
            duration: Duration::ZERO,
            pause_factor: 1,
            settings: [
                ("replica.lag.time.max.ms", "4000"),
                ("log.segment.bytes", "2000"),
                ("transaction.state.log.replication.factor", "1"),
                ("transaction.state.log.min.isr", "1"),
            ]
            .map(|(key, value)| (key, value.to_owned()))
            .to_vec(),
            has_consumer_group: false,
            has_share_group: false,
            has_compacted_topic: false,
            has_large_records: false,
            has_balancer: false,
            tiering: None,
        }
    }

    fn of_seed(seed: u64, control_plane: ControlPlane, is_tiered: bool) -> Plan {
        let mut prng = Prng::new(seed);
        let is_durable = prng.chance(0.7);
        let share = prng.pick(&[0.2, 0.4, 0.8]);
        let is_kraft = control_plane == ControlPlane::Kraft;
        let possible = Fault::ALL.into_iter().chain(Fault::OF_QUORUM.into_iter().filter(|_| is_kraft));
        let loses_records = !is_durable && !is_tiered && prng.chance(0.4);
        let has_share_group = prng.chance(0.4) && !loses_records;
        let possible = possible.filter(|fault| match fault {
            // With `os`, recovery cannot tell a missing end from a power loss.
            Fault::DiskDamaged => is_durable,
            // A share group would skip the records while a trimmed replica leads. A tiered log has them in the store.
            Fault::DiskTrimmed => !is_tiered && !loses_records && !has_share_group,
            Fault::PowerLossEverywhere => is_durable || loses_records,
            // Under Kafka 3.2.0's controller, the only ISR member would assign offsets twice in one epoch.
            Fault::RestartMissed => is_kraft || !loses_records,
            _ => true,
        });
        let mut faults: Vec<Fault> = possible.filter(|_| prng.chance(share)).collect();
        faults.push(prng.pick(&[Fault::Kill, Fault::CleanRestart]));
        if loses_records {
            faults.extend([Fault::PowerLoss, Fault::PowerLossEverywhere]);
        }
        if control_plane == ControlPlane::Etcd {
            // From another generator, so that the rest of the plan is the same as with ZooKeeper.
            let mut prng = Prng::new(seed).fork().fork();
            faults.extend(Fault::OF_ETCD.into_iter().filter(|_| prng.chance(share)));
            faults.push(prng.pick(&Fault::OF_ETCD));
        }
        if !is_kraft {
            let mut prng = Prng::new(seed).fork().fork().fork();
            faults.extend(Fault::OF_OLDER_DISKS.into_iter().filter(|_| prng.chance(share)));
        }
        Plan {
            seed,
            control_plane,
            brokers: prng.pick(&[3, 3, 3, 4, 5]),
            shards: prng.pick(&[1, 1, [2, 3, 3, 16][(seed % 4) as usize]]),
            log_dirs: prng.pick(&[1, 1, 1, 2]),
            is_durable,
            loses_records,
            latency_max: Duration::from_micros(prng.pick(&[100, 1_000, 10_000])),
            faults,
            duration: Duration::from_secs(prng.between(5, 15)),
            pause_factor: prng.pick(&[1, 3, 3, 8, 8, 20]),
            settings: vec![
                ("replica.lag.time.max.ms", prng.pick(&["1500", "4000"]).to_owned()),
                ("replica.fetch.wait.max.ms", prng.pick(&["500", "1000"]).to_owned()),
                ("num.replica.fetchers", (1 + seed / 4 % 2).to_string()),
                ("replica.fetch.max.bytes", prng.pick(&["1", "1000", "1048576"]).to_owned()),
                ("log.segment.bytes", prng.pick(&["2000", "10000", "1000000"]).to_owned()),
            ],
            has_consumer_group: prng.chance(0.4),
            has_share_group,
            has_compacted_topic: prng.chance(0.4),
            has_large_records: prng.chance(0.2),
            tiering: None,
            has_balancer: !is_kraft,
            quorum: is_kraft.then(|| QuorumSettings {
                has_elr: prng.chance(0.6),
                snapshot_interval_bytes: prng.pick(&[1_000, 5_000, usize::MAX]),
                response_bytes_max: prng.pick(&[300, 1 << 20]),
                ..quorum(seed)
            }),
        }
    }

    /// Adds tiered storage.
    pub fn tiered(mut self) -> Plan {
        let mut prng = Prng::new(self.seed).fork();
        let mut faults: Vec<StoreFault> = StoreFault::ALL.into_iter().filter(|_| prng.chance(0.5)).collect();
        faults.push(prng.pick(&StoreFault::ALL));
        let tiering = Tiering {
            task_interval_ms: prng.pick(&[250, 500, 1_000]),
            latency_max: Duration::from_millis(prng.pick(&[1, 10, 50])),
            faults,
            local_retention: prng.pick(&[
                ("local.retention.ms", "100"),
                ("local.retention.ms", "1000"),
                ("local.retention.bytes", "1"),
                ("local.retention.bytes", "1500"),
            ]),
        };
        // With a short time in the caches, reads meet the store's faults.
        let cache_ms = prng.pick(&["200", "200", "600000"]);
        let settings = [
            ("remote.log.storage.system.enable", "true"),
            ("rsm.config.storage.root", "/store"),
            ("rsm.config.chunk.size", prng.pick(&["500", "4194304"])),
            ("rsm.config.compression.enabled", prng.pick(&["false", "false", "true"])),
            ("rsm.config.fetch.chunk.cache.retention.ms", cache_ms),
            ("remote.log.index.file.cache.ttl.ms", cache_ms),
            ("remote.log.manager.task.interval.ms", &tiering.task_interval_ms.to_string()),
            ("remote.log.manager.task.retry.backoff.ms", "100"),
            ("remote.log.manager.task.retry.backoff.max.ms", "2000"),
            ("rlmm.config.remote.log.metadata.topic.num.partitions", "2"),
            ("follower.fetch.last.tiered.offset.enable", prng.pick(&["false", "true"])),
            ("log.segment.bytes", prng.pick(&["1000", "2000"])),
        ];
        self.settings.extend(settings.map(|(key, value)| (key, value.to_owned())));
        self.quorum.iter_mut().for_each(|quorum| quorum.has_tiered_storage = true);
        Plan { tiering: Some(tiering), ..self }
    }

    /// The settings of a topic of the workload: `own`, and those that make it tiered.
    pub fn topic_settings(&self, own: &[(&'static str, &'static str)]) -> Vec<(&'static str, &'static str)> {
        let tiered =
            self.tiering.iter().map(|tiering| [("remote.storage.enable", "true"), tiering.local_retention]);
        own.iter().copied().chain(tiered.flatten()).collect()
    }

    pub fn control_hosts(&self) -> &'static [Host] {
        match self.control_plane {
            ControlPlane::Zookeeper => &[Host::ZOOKEEPER],
            ControlPlane::Etcd => &Host::ETCD,
            ControlPlane::Kraft => &Host::CONTROLLERS,
        }
    }

    pub fn has_elr(&self) -> bool {
        self.quorum.as_ref().is_some_and(|quorum| quorum.has_elr)
    }

    pub fn has_disk_faults(&self) -> bool {
        self.faults.iter().any(|fault| fault.affects_disk())
    }

    /// Whether a request can arrive after its sender has timed out.
    pub fn delays_requests(&self) -> bool {
        self.faults.iter().any(|fault| fault.delays_requests())
    }

    /// The `server.properties` of a broker.
    pub fn properties(&self, id: i32) -> Vec<(String, String)> {
        let dirs: Vec<String> = (0..self.log_dirs).map(|dir| format!("/data{dir}")).collect();
        let own = [
            ("listeners", format!("PLAINTEXT://{}", Host::broker(id).address())),
            ("log.dirs", dirs.join(",")),
            ("num.shards", self.shards.to_string()),
            ("durability", if self.is_durable { "disk" } else { "os" }.to_owned()),
        ];
        let common = COMMON_SETTINGS.iter().map(|(key, value)| (*key, (*value).to_owned()));
        let mode = if self.seed % 8 < 4 { "auto" } else { "full" };
        let balancer =
            [("balancer.mode", mode), ("balancer.heal.delay.ms", "1000"), ("balancer.settle.ms", "1000")];
        let balancer =
            balancer.into_iter().filter(|_| self.has_balancer).map(|(key, value)| (key, value.to_owned()));
        let all = common.chain(own).chain(balancer).chain(self.membership(id)).chain(self.settings.clone());
        all.map(|(key, value)| (key.to_owned(), value)).collect()
    }

    fn membership(&self, id: i32) -> Vec<(&'static str, String)> {
        let session_ms = SESSION_TIMEOUT.as_millis().to_string();
        let servers =
            Vec::from_iter(self.control_hosts().iter().map(|host| host.address().to_string())).join(",");
        let Some(quorum) = &self.quorum else {
            let (servers_key, session_key) = match self.control_plane {
                ControlPlane::Etcd => ("etcd.endpoints", "etcd.session.timeout.ms"),
                _ => ("zookeeper.connect", "zookeeper.session.timeout.ms"),
            };
            return vec![
                ("cluster.mode", self.control_plane.to_string()),
                ("broker.id", id.to_string()),
                (servers_key, servers),
                (session_key, session_ms),
            ];
        };
        let controllers = match id % 2 {
            0 => ("controller.quorum.bootstrap.servers", servers),
            _ => ("controller.quorum.voters", quorum.voters_property()),
        };
        vec![
            ("process.roles", "broker".to_owned()),
            ("node.id", id.to_string()),
            controllers,
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("broker.session.timeout.ms", session_ms),
            ("broker.heartbeat.interval.ms", "450".to_owned()),
        ]
    }
}

/// The controllers' settings. They allow the small segments of the internal topics here, which real
/// controllers would refuse.
fn quorum(seed: u64) -> QuorumSettings {
    let voters = Host::CONTROLLERS.map(|host| (host.0.into(), host.address()));
    QuorumSettings {
        session_timeout: SESSION_TIMEOUT,
        min_isr: 2,
        segment_bytes_min: 0,
        seed,
        ..QuorumSettings::new(voters.into())
    }
}

/// A new, empty disk.
pub fn disk_options(prng: &mut Prng) -> SimOptions {
    SimOptions {
        sync_delay: Delay::micros(100, prng.pick(&[500, 3_000, 20_000])),
        ..SimOptions::new(prng.bits())
    }
}
