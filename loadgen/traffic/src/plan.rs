//! The plan of a run: the workload options, the partitions and their leaders, and the measurement window.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::access::Access;
use crate::buckets::LiveHistogram;
use crate::budget::Budget;
use crate::catch_up::Lagging;
use crate::clock::Clock;
use crate::cluster::Placed;
use crate::compress::Codec;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::share_group::ShareGroup;
use crate::consumer::{Assignor, Processors};
use crate::driver::Driver;
use crate::leaders::Leaders;
use crate::ledger::LedgerWriter;
use crate::pace::Burst;
use crate::payload::Source;
use crate::producer::Transactional;
use crate::units::Rate;

/// Where consumers begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum From {
    Earliest,
    Latest,
}

/// A condition that ends the measurement window before its duration is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    None,
    /// The producers have written this many records in total.
    Backlog {
        records: u64,
    },
    /// The consumers have reached the high watermark of every partition. They start with the window.
    CatchUp,
}

/// The settings of producers that batch as the Java producer does.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct Keyed {
    /// The records have no keys, and stay with one partition for a batch's worth of bytes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_sticky: bool,
    /// `None` for a new random key in each record.
    pub distinct_keys: Option<u64>,
    pub max_request_bytes: usize,
    pub buffer_bytes: usize,
    /// Left out if it is unset, so that `compare` pairs the result with those of earlier versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub buffer_records: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hot_keys: Option<HotKeys>,
}

/// A few keys that get a large share of the records.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct HotKeys {
    pub keys: u64,
    pub percent: u64,
}

impl std::str::FromStr for HotKeys {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |(keys, share): (&str, &str)| {
            Some(Self { keys: keys.parse().ok()?, percent: share.strip_suffix('%')?.parse().ok()? })
        };
        let hot = text
            .split_once(':')
            .and_then(parse)
            .filter(|hot| hot.keys > 0 && (1..=100).contains(&hot.percent));
        hot.ok_or_else(|| "write a number of keys and their share of the records, such as 2:30%".into())
    }
}

/// The workload options; sizes are in bytes.
#[derive(Debug, Clone)]
pub struct Traffic {
    pub driver: Driver,
    pub producers: usize,
    /// Consumers in each group.
    pub consumers: usize,
    /// Sets of consumers, each of which reads every record.
    pub groups: usize,
    pub source: Source,
    /// The mean size of the source's values.
    pub record_bytes: usize,
    pub batch_bytes: usize,
    pub linger: Duration,
    /// Requests in flight per producer connection.
    pub in_flight: usize,
    pub acks: i16,
    pub codec: Codec,
    pub keys: u64,
    pub keyed: Option<Keyed>,
    /// See [`fill_value`](crate::payload::fill_value).
    pub compressible_percent: Option<u8>,
    pub rate: Rate,
    pub burst: Option<Burst>,
    pub warmup: Duration,
    pub duration: Duration,
    pub goal: Goal,
    /// How long to wait for responses after the last send.
    pub drain: Duration,
    pub from: From,
    pub replay: bool,
    pub processing_time: Duration,
    /// Without one, consumers that are not in a group divide each leader's partitions evenly.
    pub assignor: Option<Assignor>,
    pub fetch_min_bytes: i32,
    pub fetch_max_wait_ms: i32,
    pub fetch_max_bytes: i32,
    pub partition_fetch_bytes: i32,
    /// Whether records carry an identity and a checksum, and acknowledgements are kept for verification.
    pub verifiable: bool,
    pub reconnect: bool,
    pub idempotent: bool,
    /// Records of each transaction; 0 for none.
    pub transaction_records: u64,
    /// Every n-th transaction is aborted; 0 for none.
    pub abort_every: u64,
    /// Whether consumers use `read_committed`.
    pub committed: bool,
    /// Whether other instances have the same wall clock, so that consumers can time their records too.
    pub shares_clock: bool,
}

impl Traffic {
    /// The total rate of the producers; `None` in a closed loop, and without producers.
    pub fn offered_records_per_second(&self) -> Option<f64> {
        self.rate.records_per_second(self.record_bytes).filter(|_| self.producers > 0)
    }

    /// Whether compressed batches of this many records often hold a value of the payload file twice. Those of a keyed producer are a
    /// random part of what it sends to all `partitions` meanwhile, and a tenth of their values repeat at a fifth of the file.
    pub fn repeats_values_in(&self, batch_records: f64, partitions: usize) -> bool {
        let Source::File(file) = &self.source else { return false };
        let spread = if self.keyed.is_some() { partitions.min(5) } else { 1 };
        self.codec != Codec::None && batch_records * spread as f64 > file.sizes().len() as f64
    }

    /// Whether a consumer may measure the age of the records, so that each needs its send time.
    pub fn is_timed(&self) -> bool {
        self.consumers > 0 || self.shares_clock
    }

    /// Whether producers and consumers wait for a broker to restart if no other broker can take over.
    pub fn may_reconnect(&self) -> bool {
        self.reconnect || self.idempotent
    }

    /// Whether a producer may give up on a batch and continue on another connection. The broker may then append
    /// that batch after newer ones.
    pub fn may_abandon_batches(&self, has_peers: bool) -> bool {
        !self.idempotent && (self.reconnect || has_peers)
    }
}

/// The start and end times of a run's phases, in nanoseconds of its clock.
#[derive(Debug)]
pub struct Window {
    pub traffic_start_ns: u64,
    pub start_ns: u64,
    /// The end of the measurement. It moves to the current time when the user interrupts the run.
    end_ns: AtomicU64,
}

impl Window {
    pub fn new(traffic_start_ns: u64, traffic: &Traffic) -> Self {
        let start_ns = traffic_start_ns + traffic.warmup.as_nanos() as u64;
        let end_ns = AtomicU64::new(start_ns + traffic.duration.as_nanos() as u64);
        Self { traffic_start_ns, start_ns, end_ns }
    }

    pub fn end_ns(&self) -> u64 {
        self.end_ns.load(Ordering::Relaxed)
    }

    pub fn cut(&self, now_ns: u64) {
        self.end_ns.fetch_min(now_ns, Ordering::Relaxed);
    }

    pub fn contains(&self, ns: u64) -> bool {
        ns >= self.start_ns && ns < self.end_ns()
    }
}

/// Counters that a worker publishes for the progress line, the live view and the time series.
#[derive(Debug, Default)]
pub struct Progress {
    pub acked_records: AtomicU64,
    /// Bytes of batches, and of their values alone.
    pub acked_bytes: AtomicU64,
    pub acked_value_bytes: AtomicU64,
    pub acked_batches: AtomicU64,
    pub acked_requests: AtomicU64,
    pub consumed_records: AtomicU64,
    pub consumed_bytes: AtomicU64,
    /// In a run without producers: the batches read, and the records and value bytes of a sample of them.
    pub read_batches: AtomicU64,
    pub sampled_records: AtomicU64,
    pub sampled_value_bytes: AtomicU64,
    pub errors: AtomicU64,
    /// Whether a fetch has failed with OFFSET_OUT_OF_RANGE.
    pub is_out_of_range: AtomicBool,
    pub throttled_responses: AtomicU64,
    pub throttle_ms_max: AtomicU64,
    /// Requests sent, and requests finished: acknowledged, rejected or lost with their connection.
    pub sent_batches: AtomicU64,
    pub settled_batches: AtomicU64,
    /// The latency of every acknowledged record, including the warm-up.
    pub latency: LiveHistogram,
    pub end_to_end: LiveHistogram,
    /// Largest latency since the line was last drawn.
    pub latency_ns_max: AtomicU64,
    /// Thread CPU and spin nanoseconds, published about ten times a second.
    pub cpu_ns: AtomicI64,
    pub spin_ns: AtomicU64,
}

impl Progress {
    /// Notes the `throttle_time_ms` of a response, with which a broker reports that a quota was exceeded.
    pub fn note_throttle(&self, ms: i32) {
        if ms > 0 {
            self.throttled_responses.fetch_add(1, Ordering::Relaxed);
            self.throttle_ms_max.fetch_max(ms as u64, Ordering::Relaxed);
        }
    }
}

/// The producer identities of KIP-98, one per producer when idempotent.
#[derive(Debug, Clone, Copy)]
pub struct ProducerId {
    pub id: i64,
    pub epoch: i16,
}

/// The plan of one run, shared by all its workers.
#[derive(Debug)]
pub struct Plan {
    pub access: Arc<Access>,
    pub clock: Clock,
    /// The run id, which distinguishes this run's records from others in the topic.
    pub run: u32,
    pub traffic: Traffic,
    pub topics: Vec<String>,
    /// The partitions with their leaders at the start; `leaders` has the current ones.
    pub placed: Vec<Placed>,
    pub leaders: Leaders,
    /// Offset each consumer begins at, by partition index.
    pub begin: Vec<i64>,
    /// The share group that the consumers are members of.
    pub share_group: Option<Arc<ShareGroup>>,
    /// With `--commit`, one for each of `--groups`.
    pub consumer_groups: Vec<Arc<ConsumerGroup>>,
    pub producer_ids: Vec<ProducerId>,
    /// One per producer when there are transactions.
    pub transactional: Vec<Transactional>,
    pub window: OnceLock<Window>,
    pub progress: Vec<Progress>,
    pub producers_left: AtomicUsize,
    /// End offsets after the last acknowledgement: consumers stop there.
    pub targets: OnceLock<Vec<i64>>,
    /// Empty unless the goal is to catch up.
    pub lagging: Lagging,
    pub processors: Processors,
    pub ledger: Option<LedgerWriter>,
    pub budget: Arc<Budget>,
    pub failed: AtomicBool,
}

impl Plan {
    /// The mean size of the values: as configured, or in a run without producers as its consumers found them.
    pub fn value_bytes(&self) -> f64 {
        let sum = |counter: fn(&Progress) -> &AtomicU64| {
            self.progress.iter().map(|p| counter(p).load(Ordering::Relaxed)).sum::<u64>()
        };
        match sum(|p| &p.sampled_records) {
            0 => self.traffic.source.mean_bytes(),
            records => sum(|p| &p.sampled_value_bytes) as f64 / records as f64,
        }
    }

    /// Whether the send times in the records of `run` can be compared with this run's clock.
    pub fn can_time(&self, run: u32) -> bool {
        run == self.run || self.traffic.shares_clock
    }

    /// Whether an error such as NOT_LEADER_OR_FOLLOWER starts a wait for a new leader. Otherwise it is a
    /// failure, because a single broker that does not restart leads every partition.
    pub fn may_reroute(&self) -> bool {
        self.leaders.has_peers() || self.traffic.may_reconnect()
    }
}
