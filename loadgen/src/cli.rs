//! The command line: options and their units. [`check`] has the rules that span several of them.

mod check;
mod client_files;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use clap::parser::ValueSource;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

use crate::compare::CompareOptions;
use crate::compress::Codec;
use crate::consumer::Assignor;
use crate::driver::DriverChoice;
use crate::fit::{self, FitOptions};
use crate::gate::Limits;
use crate::merge::MergeOptions;
use crate::pace::Burst;
use crate::page::ReportOptions;
use crate::payload::{Delimiter, PayloadFile, Sizes, Source};
use crate::plan::{From, Goal, HotKeys, Keyed, Traffic};
use crate::sweep::options::SweepOptions;
use crate::units::{self, Rate};

#[derive(Debug, Parser)]
#[command(name = "thalweg-loadgen", version, about = "Load generator for any Kafka-compatible broker")]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Parses a command line, with the options that `--producer-config` and `--consumer-config` stand for. Also returns the warnings
    /// about those files.
    pub fn read(mut words: Vec<OsString>, version: &'static str) -> Result<(Self, Vec<String>), clap::Error> {
        let command = Self::command().version(version);
        let given = command.clone().ignore_errors(true).try_get_matches_from(&words).ok();
        let refusal = |why: String| clap::Error::raw(clap::error::ErrorKind::InvalidValue, why + "\n");
        let of_fit = given.as_ref().and_then(|given| given.subcommand_matches("fit"));
        let is_given =
            |id: &&str| of_fit.is_some_and(|given| given.value_source(id) == Some(ValueSource::CommandLine));
        if let Some(id) = fit::REFUSED.into_iter().find(is_given) {
            return Err(refusal(format!(
                "fit measures new topics of its own, and does not take --{}; remove it",
                id.replace('_', "-")
            )));
        }
        let translated = given
            .as_ref()
            .and_then(|given| given.subcommand())
            .map(|(_, given)| client_files::translate(given));
        let translated = translated.transpose().map_err(refusal)?;
        let client_files::Translation { words: more, warnings } = translated.unwrap_or_default();
        words.extend(more.into_iter().map(OsString::from));
        Ok((Self::from_arg_matches(&command.try_get_matches_from(words)?)?, warnings))
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Produce and consume, and report throughput and latency
    Run(Box<RunOptions>),
    /// Say whether a rate, a latency limit and a retention fit a cluster, with how much headroom, and what limits it
    Fit(Box<FitOptions>),
    /// Measure a matrix of options, optionally starting the broker for each point
    Sweep(Box<SweepOptions>),
    /// Compare two stored runs or sweeps, and separate differences from noise
    Compare(CompareOptions),
    /// Add up the results of instances that ran at the same time, histograms included
    Merge(MergeOptions),
    /// Write stored runs and sweeps as one HTML page or as CSV, and print a summary
    Report(ReportOptions),
    /// Read back the acknowledged records in a ledger, and verify every byte
    Verify(VerifyOptions),
    /// Run a fake broker that acknowledges every request, for calibrating the load generator
    #[command(hide = true)]
    FakeBroker(FakeBrokerOptions),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Acks {
    #[value(name = "0")]
    None,
    #[value(name = "1")]
    Leader,
    #[value(name = "all", alias = "-1")]
    All,
}

#[derive(Debug, Clone, Args)]
pub struct RunOptions {
    /// Bootstrap brokers: HOST:PORT[,HOST:PORT...]
    #[arg(long, value_name = "HOST:PORT")]
    pub bootstrap_server: String,
    /// Kafka client properties file with connection settings: security.protocol, ssl.*, sasl.*
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// An application's producer.properties. Its tuning keys replace the defaults of the options
    #[arg(long, value_name = "FILE")]
    pub producer_config: Option<PathBuf>,
    /// An application's consumer.properties, likewise. Its group is never joined
    #[arg(long, value_name = "FILE")]
    pub consumer_config: Option<PathBuf>,
    /// Topic to use; with --topics above 1, the prefix of topic-0, topic-1, ...
    #[arg(long, default_value = "thalweg-loadgen")]
    pub topic: String,
    /// Number of topics
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub topics: u32,
    /// Partitions of each topic that --create-topics creates
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub partitions: u32,
    /// Create the topics first. An existing one is used if it has the named settings and replication factor
    #[arg(long)]
    pub create_topics: bool,
    /// Afterwards, delete the topics that this run has created
    #[arg(long)]
    pub delete_topics: bool,
    /// No other program knows the names of the topics, so they are deleted even with unacknowledged records
    #[arg(long, hide = true, requires = "delete_topics")]
    pub unique_topics: bool,
    /// Topic configuration for --create-topics; sizes and times take units; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub topic_config: Vec<(String, String)>,
    /// Replication factor of created topics; 0 is the cluster's default
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(i16).range(0..))]
    pub replication_factor: i16,

    /// Producers, each with a connection to every leader
    #[arg(long, default_value_t = 1)]
    pub producers: usize,
    /// Consumers; the partitions are divided among them
    #[arg(long, default_value_t = 0)]
    pub consumers: usize,
    /// Groups of --consumers consumers each; every group reads all records
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub groups: u32,
    /// Threads that the producers and consumers are spread over
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub threads: u32,
    /// CPUs to pin the threads to, in turn: 0 or 0,2-3
    #[arg(long, value_name = "LIST", value_parser = cpu_list)]
    pub cpus: Option<CpuList>,
    /// Kernel interface of the load generator; auto uses io_uring where it is available, and epoll elsewhere
    #[arg(long, value_enum, default_value = "auto")]
    pub io_driver: DriverChoice,

    /// Size of a record's value: one size, a range (100B..2KiB), or several with weights (200B:90+4KiB..64KiB:10)
    #[arg(long, default_value = "1KiB")]
    pub record_size: Sizes,
    /// Send the lines of this file as values, unchanged and in turn
    #[arg(long, value_name = "FILE", conflicts_with_all = ["record_size", "compressible", "verify", "ledger"])]
    pub payload_file: Option<PathBuf>,
    /// What separates the values in --payload-file; none makes the file one value [default: line ends]
    #[arg(long, value_name = "TEXT|none", requires = "payload_file", allow_hyphen_values = true)]
    pub payload_delimiter: Option<Delimiter>,
    /// With --keyed: each record of --payload-file begins with its key and this text, such as \t
    #[arg(long, value_name = "TEXT", requires_all = ["payload_file", "keyed"], conflicts_with_all = ["distinct_keys", "hot_keys"],
          allow_hyphen_values = true)]
    pub key_separator: Option<Delimiter>,
    /// Upper bound of an uncompressed batch; a request carries one batch. With --keyed or --sticky: batch.size
    #[arg(long, default_value = "16KiB", value_parser = units::bytes)]
    pub batch_bytes: u64,
    /// With a rate: how long the oldest record of a batch may wait for it to fill
    #[arg(long, default_value = "5ms", value_parser = units::duration)]
    pub linger: Duration,
    /// Requests in flight per producer connection
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub in_flight: u32,
    #[arg(long, value_enum, default_value = "all")]
    pub acks: Acks,
    #[arg(long, value_enum, default_value = "none")]
    pub compression: Codec,
    /// Number of distinct record keys, used round-robin on every partition; 0 for no keys. With --keyed, keys select the partitions
    #[arg(long, default_value_t = 0)]
    pub keys: u64,
    /// Send as the Java producer does: random keys select the partitions, each partition has its own batch, and
    /// a request carries the batches of all partitions of a broker
    #[arg(long, group = "as_java")]
    pub keyed: bool,
    /// Send records without keys as the Java producer does: each topic fills a batch for one partition, and then picks another
    #[arg(long, group = "as_java", conflicts_with_all = ["keys", "transaction"])]
    pub sticky: bool,
    /// With --keyed: draw the keys from this many [default: a new key for each record]
    #[arg(long, value_name = "N", requires = "keyed", value_parser = clap::value_parser!(u64).range(1..))]
    pub distinct_keys: Option<u64>,
    /// With --keyed: skew the keys. With 2:30%, two keys get 30 % of the records
    #[arg(long, value_name = "KEYS:SHARE", requires = "keyed")]
    pub hot_keys: Option<HotKeys>,
    /// With --keyed or --sticky: max.request.size of each producer
    #[arg(long, value_name = "SIZE", default_value = "1MiB", requires = "as_java", value_parser = units::bytes)]
    pub max_request_bytes: u64,
    /// With --keyed or --sticky: buffer.memory of each producer
    #[arg(long, value_name = "SIZE", default_value = "32MiB", requires = "as_java", value_parser = units::bytes)]
    pub buffer_bytes: u64,
    /// With --keyed or --sticky: unacknowledged records of each producer, as in an application that waits for its
    /// acknowledgements. Without a rate, batches then shrink as partitions are added [default: as many as fit]
    #[arg(long, value_name = "N", requires = "as_java", value_parser = clap::value_parser!(u64).range(1..))]
    pub buffer_records: Option<u64>,
    /// This percentage of each value is zeros, and the rest is random [default: values are text]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    pub compressible: Option<u8>,
    /// Total rate of all producers: max, 100000/s (records) or 50MB/s (bytes of record values)
    #[arg(long, default_value = "max", value_parser = units::rate)]
    pub rate: Rate,
    /// With 5x:2s/10s, the first 2 s of every 10 s have five times the rate of the rest. --rate is the mean
    #[arg(long, value_name = "FACTORx:LENGTH/PERIOD")]
    pub burst: Option<Burst>,
    /// Warm-up time before the measurement
    #[arg(long, default_value = "5s", value_parser = units::duration)]
    pub warmup: Duration,
    /// Duration of the measurement
    #[arg(long, default_value = "30s", value_parser = units::duration)]
    pub duration: Duration,
    /// How long to wait for responses after the last send
    #[arg(long, default_value = "10s", value_parser = units::duration)]
    pub drain: Duration,
    /// Stop and fail once the producers have written this many bytes of batches, over all repeats. A run also stops before it
    /// fills the disk of a broker that reports its free space
    #[arg(long, value_name = "SIZE", value_parser = units::bytes)]
    pub max_bytes: Option<u64>,
    /// Number of consecutive measurements, each with its own warm-up
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub repeats: u32,

    /// Where consumers start reading
    #[arg(long, value_enum, default_value = "latest")]
    pub from: From,
    /// Consumers start over at the end of the log, until the window ends; needs --from earliest
    #[arg(long)]
    pub replay: bool,
    /// Consumers start behind: this many bytes of record values are written first, also with --producers 0.
    /// The measurement ends when they have caught up, or after --duration
    #[arg(long, value_name = "SIZE", value_parser = units::bytes,
          conflicts_with_all = ["replay", "share_group", "verify", "ledger"])]
    pub lag: Option<u64>,
    /// With --lag: the backlog is read once before the measurement, as by another consumer group
    #[arg(long, requires = "lag")]
    pub reread: bool,
    /// The time that a consumer takes for each record. End-to-end latency then counts until a record is processed
    #[arg(long, value_name = "TIME", value_parser = units::duration, conflicts_with_all = ["lag", "replay"])]
    pub processing_time: Option<Duration>,
    /// How the partitions are divided among the consumers [default: range with --processing-time or --consumer-config, as in Java;
    /// otherwise evenly]
    #[arg(long, value_enum, conflicts_with = "share_group")]
    pub assignor: Option<Assignor>,
    /// A Fetch waits for this many bytes [default: 1]
    #[arg(long, value_name = "SIZE", value_parser = units::bytes, conflicts_with = "share_group")]
    pub fetch_min_bytes: Option<u64>,
    /// A Fetch waits for at most this long [default: 100ms, or 500ms with --fetch-min-bytes]
    #[arg(long, value_name = "TIME", value_parser = units::duration, conflicts_with = "share_group")]
    pub fetch_max_wait: Option<Duration>,
    /// Maximum bytes of one Fetch response
    #[arg(long, default_value = "8MiB", value_parser = units::bytes)]
    pub fetch_max_bytes: u64,
    /// Maximum bytes of one partition in a Fetch response
    #[arg(long, default_value = "1MiB", value_parser = units::bytes)]
    pub partition_fetch_bytes: u64,

    /// Consumers form a consumer group and commit their offsets. The group is deleted afterwards
    #[arg(long, conflicts_with_all = ["replay", "lag", "share_group"])]
    pub commit: bool,
    /// As --commit, in a group of this name, which is kept and which other instances can share
    #[arg(long, value_name = "NAME", conflicts_with_all = ["replay", "lag", "share_group", "verify"])]
    pub group: Option<String>,
    /// How often each member commits; 0 commits as often as the coordinator responds [default: 1s]
    #[arg(long, value_parser = units::duration)]
    pub commit_interval: Option<Duration>,

    /// Consumers join this share group (KIP-932), and accept every record that they acquire
    #[arg(long, value_name = "NAME", conflicts_with_all = ["replay", "partition_fetch_bytes"])]
    pub share_group: Option<String>,
    /// Join --share-group although it exists already. An application that uses it loses the records that the run accepts
    #[arg(long, requires = "share_group")]
    pub reuse_share_group: bool,
    /// Records that one ShareFetch asks for; the broker rounds up to whole batches
    #[arg(long, value_name = "RECORDS", default_value_t = 500, requires = "share_group",
          value_parser = clap::value_parser!(i32).range(1..))]
    pub share_max_records: i32,

    /// Verify that each acknowledged record comes back once, in order, byte for byte
    #[arg(long)]
    pub verify: bool,
    /// Append each acknowledgement to this file, for `verify --ledger` after a crash
    #[arg(long, value_name = "FILE")]
    pub ledger: Option<PathBuf>,
    /// Reconnect after broker restarts; batches in flight then count as unknown
    #[arg(long)]
    pub reconnect: bool,
    /// Idempotent producers (KIP-98): reconnect and resend the batches in flight
    #[arg(long)]
    pub idempotent: bool,

    /// Write in transactions of this many records (implies --idempotent and read_committed consumers); 0 for none
    #[arg(long, value_name = "RECORDS", default_value_t = 0)]
    pub transaction: u64,
    /// Abort every N-th transaction; 0 for none
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub abort_every: u64,

    #[command(flatten)]
    pub limits: Limits,

    /// Show a live screen while it runs; q ends it early and prints the summary
    #[arg(long)]
    pub live: bool,
    /// Serve the running counters and latencies to Prometheus at HOST:PORT
    #[arg(long, value_name = "HOST:PORT")]
    pub prometheus: Option<SocketAddr>,
    /// Label for reports, such as the broker's name and version
    #[arg(long, value_name = "NAME")]
    pub label: Option<String>,
    /// Ids of the broker processes on this machine whose CPU and memory use are summed
    #[arg(long, value_name = "PID[,PID...]", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(1..))]
    pub server_pid: Vec<i32>,
    /// Write the result, with full histograms, as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write the histograms as an HdrHistogram log
    #[arg(long, value_name = "FILE")]
    pub hdr: Option<PathBuf>,
    /// How often --json and --hdr are saved while the run goes on
    #[arg(long, default_value = "30s", value_parser = units::duration)]
    pub save_interval: Duration,
    /// Begin the warm-up at this Unix time, so that instances on several machines measure the same window
    #[arg(long, value_name = "SECONDS", value_parser = units::unix_time, conflicts_with = "lag")]
    pub start_at: Option<SystemTime>,
}

#[derive(Debug, Args)]
pub struct VerifyOptions {
    /// Bootstrap brokers: HOST:PORT[,HOST:PORT...]
    #[arg(long, value_name = "HOST:PORT")]
    pub bootstrap_server: String,
    /// Kafka client properties file with connection settings: security.protocol, ssl.*, sasl.*
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// Ledger that `run --ledger` wrote
    #[arg(long, value_name = "FILE")]
    pub ledger: PathBuf,
    /// Give up reading after this long
    #[arg(long, default_value = "10m", value_parser = units::duration)]
    pub timeout: Duration,
    /// Write the verification result as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct FakeBrokerOptions {
    /// Address to listen on; port 0 picks one. The address is printed
    #[arg(long, default_value = "127.0.0.1:0")]
    pub listen: SocketAddr,
    /// Partitions of every topic
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub partitions: u32,
    /// CPU to pin to
    #[arg(long)]
    pub cpu: Option<usize>,
    /// Keep batches in memory, for consumers
    #[arg(long)]
    pub store: bool,
    /// Stall once, this long after the first Produce ...
    #[arg(long, value_parser = units::duration, requires = "stall_for")]
    pub stall_after: Option<Duration>,
    /// ... and for this long
    #[arg(long, value_parser = units::duration, requires = "stall_after")]
    pub stall_for: Option<Duration>,
    /// Delay of each response; several values are used round-robin
    #[arg(long, value_parser = units::duration)]
    pub delay: Vec<Duration>,
}

/// Newtype, because clap would take a `Vec` for a repeated option.
#[derive(Debug, Clone)]
pub struct CpuList(pub Vec<usize>);

fn cpu_list(text: &str) -> Result<CpuList, String> {
    units::cpus(text).map(CpuList)
}

fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE, for example segment.bytes=1MiB")?;
    Ok((key.to_string(), units::setting(key, value)?))
}

impl RunOptions {
    pub fn topic_names(&self) -> Vec<String> {
        match self.topics {
            1 => vec![self.topic.clone()],
            n => (0..n).map(|i| format!("{}-{i}", self.topic)).collect(),
        }
    }

    /// The files that no result may overwrite.
    pub fn inputs(&self) -> Vec<&Path> {
        let all = [
            &self.ledger,
            &self.command_config,
            &self.payload_file,
            &self.producer_config,
            &self.consumer_config,
        ];
        all.into_iter().flatten().map(PathBuf::as_path).collect()
    }

    /// The processes of `--server-pid`, each once.
    pub fn server_pids(&self) -> Vec<i32> {
        BTreeSet::from_iter(self.server_pid.iter().copied()).into_iter().collect()
    }

    /// Validates combinations of options, and returns the workload. An error names the option to change.
    pub fn traffic(&self) -> Result<Traffic, String> {
        let source = self.source()?;
        let traffic = Traffic {
            driver: self.io_driver.resolve(),
            producers: self.producers,
            consumers: self.consumers,
            groups: self.groups as usize,
            record_bytes: source.mean_bytes().round() as usize,
            source,
            batch_bytes: self.batch_bytes as usize,
            linger: self.linger,
            in_flight: self.in_flight as usize,
            acks: match self.acks {
                Acks::None => 0,
                Acks::Leader => 1,
                Acks::All => -1,
            },
            codec: self.compression,
            keys: self.keys,
            keyed: self.keyed_settings(),
            compressible_percent: self.compressible,
            rate: self.rate,
            burst: self.burst,
            processing_time: self.processing_time.unwrap_or_default(),
            assignor: self.effective_assignor(),
            fetch_min_bytes: self.fetch_min_bytes.unwrap_or(1).min(i32::MAX as u64) as i32,
            fetch_max_wait_ms: self.effective_fetch_wait().as_millis() as i32,
            warmup: self.warmup,
            duration: self.duration,
            goal: Goal::None,
            drain: self.drain,
            from: self.from,
            replay: self.replay,
            fetch_max_bytes: self.fetch_max_bytes.min(i32::MAX as u64) as i32,
            partition_fetch_bytes: self.partition_fetch_bytes.min(i32::MAX as u64) as i32,
            verifiable: self.verify || self.ledger.is_some(),
            reconnect: self.reconnect,
            idempotent: self.is_idempotent(),
            transaction_records: self.transaction,
            abort_every: self.abort_every,
            committed: self.transaction > 0,
            shares_clock: self.start_at.is_some(),
        };
        self.check(&traffic).map(|()| traffic)
    }

    fn source(&self) -> Result<Source, String> {
        Ok(match &self.payload_file {
            Some(path) => Source::File(Arc::new(PayloadFile::read(
                path,
                self.payload_delimiter.as_ref(),
                self.key_separator.as_ref(),
            )?)),
            None => {
                Source::Generated { sizes: self.record_size.clone(), compressible_percent: self.compressible }
            }
        })
    }

    pub fn keyed_settings(&self) -> Option<Keyed> {
        (self.keyed || self.sticky).then_some(Keyed {
            is_sticky: self.sticky,
            distinct_keys: self.distinct_keys,
            max_request_bytes: self.max_request_bytes as usize,
            buffer_bytes: self.buffer_bytes as usize,
            buffer_records: self.buffer_records,
            hot_keys: self.hot_keys,
        })
    }

    /// Whether the consumers form a consumer group.
    pub fn commits(&self) -> bool {
        self.commit || self.group.is_some()
    }

    /// The interval between a member's commits; `None` if the consumers commit nothing.
    pub fn effective_commit_interval(&self) -> Option<Duration> {
        self.commits().then(|| self.commit_interval.unwrap_or(Duration::from_secs(1)))
    }

    pub fn effective_assignor(&self) -> Option<Assignor> {
        let is_application = self.processing_time.is_some() || self.consumer_config.is_some();
        self.assignor.or((is_application && self.share_group.is_none()).then_some(Assignor::Range))
    }

    /// It also bounds how long a consumer takes to notice the end of the run, so it is Java's default only where that matters.
    fn effective_fetch_wait(&self) -> Duration {
        let waits_for_bytes = self.fetch_min_bytes.is_some_and(|bytes| bytes > 1);
        self.fetch_max_wait.unwrap_or(Duration::from_millis(if waits_for_bytes { 500 } else { 100 }))
    }

    pub fn is_idempotent(&self) -> bool {
        self.idempotent || self.transaction > 0
    }
}
