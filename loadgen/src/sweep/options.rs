//! Options of `sweep`: lists of values, and what the broker and the measurements have in common.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::parameter;
use crate::units;

#[derive(Debug, Args)]
pub struct SweepOptions {
    /// A built-in scenario or a TOML file; lists given here replace its lists
    #[arg(long, value_name = "NAME|FILE")]
    pub scenario: Option<String>,
    /// Print the built-in scenarios and exit
    #[arg(long)]
    pub list_scenarios: bool,
    /// Directory for the results and the report; an interrupted sweep resumes from it
    #[arg(long, value_name = "DIR", required_unless_present_any = ["list_scenarios", "plan_only"])]
    pub out: Option<PathBuf>,
    /// Discard the sweep's existing results in --out; other files there are kept
    #[arg(long)]
    pub fresh: bool,
    /// Print the points and the estimated time to measure all of them, and exit
    #[arg(long)]
    pub plan_only: bool,

    /// A running broker: HOST:PORT[,HOST:PORT...]
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "server_bin")]
    pub bootstrap_server: Option<String>,
    /// Kafka client properties file with connection settings: security.protocol, ssl.*, sasl.*
    #[arg(long, value_name = "FILE", conflicts_with = "server_bin", value_parser = absolute)]
    pub command_config: Option<PathBuf>,
    /// Process ids of the running brokers, for reporting the sum of their CPU and memory use
    #[arg(long, value_name = "PID,PID", value_delimiter = ',', conflicts_with = "server_bin")]
    pub server_pid: Vec<i32>,
    /// Broker program to start and stop: it must take FILE --override KEY=VALUE...
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    pub server_bin: Option<PathBuf>,
    /// Brokers to start; several form a cluster on an etcd of their own, with up to 3 replicas by default
    #[arg(long, value_name = "N", default_value_t = 1, requires = "server_bin", conflicts_with = "bootstrap_server",
          value_parser = clap::value_parser!(u32).range(1..=16))]
    pub brokers: u32,
    /// The etcd program for --brokers [default: from PATH or scripts/install-etcd]
    #[arg(long, value_name = "FILE", requires = "server_bin", value_parser = absolute)]
    pub etcd_bin: Option<PathBuf>,
    /// A running ZooKeeper, for a --server-bin that needs one, such as Kafka 3. Each start leaves a new chroot
    /// /thalweg-sweep-ID in it
    #[arg(long, value_name = "HOST:PORT", requires = "server_bin", conflicts_with = "etcd_bin")]
    pub server_zookeeper: Option<String>,
    /// CPUs to pin that broker to: 0 or 0,2-3; several brokers get equal shares
    #[arg(long, value_name = "LIST", requires = "server_bin")]
    pub server_cpus: Option<String>,
    /// Properties file of that broker. Its addresses, directories, cluster, security and object store are ignored
    #[arg(long, value_name = "FILE", requires = "server_bin", value_parser = absolute)]
    pub server_config: Option<PathBuf>,
    /// A setting of that broker at every point; may be repeated
    #[arg(long, value_name = "KEY=VALUE", requires = "server_bin")]
    pub server_set: Vec<String>,
    /// Gives that broker TLS, a login with SASL/PLAIN, or both. TLS needs the program openssl
    #[arg(long, value_name = "PROTOCOL", requires = "server_bin", conflicts_with = "bootstrap_server", value_parser = super::security::PROTOCOLS)]
    pub security_protocol: Option<String>,
    /// Directory below which that broker gets a temporary one for its data [default: OUT/data]
    #[arg(long, value_name = "DIR", requires = "server_bin", value_parser = absolute)]
    pub data: Option<PathBuf>,

    /// Partitions of the topic
    #[arg(long, value_name = "LIST")]
    pub partitions: Option<String>,
    /// Replicas of the topic [default: the cluster's default]
    #[arg(long, value_name = "LIST")]
    pub replication_factor: Option<String>,
    /// segment.bytes of the topic
    #[arg(long, value_name = "LIST")]
    pub segment_bytes: Option<String>,
    /// num.shards of the broker: needs --server-bin
    #[arg(long, value_name = "LIST")]
    pub shards: Option<String>,
    /// Threads of the load generator; those of the broker are --shards
    #[arg(long, value_name = "LIST")]
    pub threads: Option<String>,
    #[arg(long, value_name = "LIST")]
    pub record_size: Option<String>,
    #[arg(long, value_name = "LIST")]
    pub batch_bytes: Option<String>,
    #[arg(long, value_name = "LIST")]
    pub producers: Option<String>,
    #[arg(long, value_name = "LIST")]
    pub consumers: Option<String>,
    /// 0, 1, all
    #[arg(long, value_name = "LIST")]
    pub acks: Option<String>,
    /// disk, os, memory (Thalweg)
    #[arg(long, value_name = "LIST")]
    pub durability: Option<String>,
    #[arg(long, value_name = "LIST")]
    pub compression: Option<String>,
    #[arg(long, value_name = "LIST")]
    pub in_flight: Option<String>,
    #[arg(long, value_name = "LIST")]
    pub rate: Option<String>,
    /// Any other option of run, topic.KEY or server.KEY, with its values; sizes and times take units; may be repeated
    #[arg(long, value_name = "NAME=LIST")]
    pub set: Vec<String>,
    /// Only warn if the broker does not know a server.KEY, such as the setting of a plug-in
    #[arg(long, requires = "server_bin")]
    pub allow_unknown_settings: bool,
    /// Parameters to remove from the scenario, for a broker that does not support them: durability,shards
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub without: Vec<String>,
    /// Topic configuration at every point; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub topic_config: Vec<String>,

    /// Warm-up time before each measurement [default: the scenario's, or 2s]
    #[arg(long, value_parser = checked_duration)]
    pub warmup: Option<String>,
    /// Duration of each measurement [default: the scenario's, or 10s]
    #[arg(long, value_parser = checked_duration)]
    pub duration: Option<String>,
    /// Measurements of each point [default: the scenario's, or 3]; a higher
    /// number extends the existing sweep in --out
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub repeats: Option<u32>,
    /// Where the answer is still open, measure on up to this many repeats [default: --repeats, or else twice the usual number]
    #[arg(long, value_name = "REPEATS", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub repeats_max: Option<u32>,
    /// Pause before each measurement
    #[arg(long, default_value = "500ms", value_parser = units::duration)]
    pub pause: Duration,
    /// CPUs to pin the load generator to
    #[arg(long, value_name = "LIST", value_parser = checked_cpus)]
    pub cpus: Option<String>,
    /// Label for reports, such as the broker's name and version
    #[arg(long, value_name = "NAME")]
    pub label: Option<String>,

    /// Find for each point the highest rate at which the backlog does not grow; a scenario's own rates are ignored
    #[arg(long)]
    pub search_max: bool,
    /// With --search-max: the p99 latency limit for a sustained rate
    #[arg(long, value_parser = units::duration, requires = "search_max")]
    pub p99_max: Option<Duration>,
    /// With --search-max and consumers: the p99 limit from a record's scheduled time until it is consumed
    #[arg(long, value_parser = units::duration, requires = "search_max")]
    pub end_to_end_p99_max: Option<Duration>,
}

/// Makes a path absolute, so that the commands in a report work from any directory, and a program is never
/// looked up in PATH.
fn absolute(text: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(text)
}

fn checked_duration(text: &str) -> Result<String, String> {
    units::duration(text).map(|_| text.to_string())
}

fn checked_cpus(text: &str) -> Result<String, String> {
    units::cpus(text).map(|_| text.to_string())
}

fn pair(text: &str) -> Result<(&str, &str), String> {
    text.split_once('=').ok_or_else(|| format!("`{text}`: expected NAME=VALUE"))
}

fn plain_settings(pairs: &[String]) -> Result<BTreeMap<String, String>, String> {
    let mut settings = BTreeMap::new();
    for text in pairs {
        let (key, value) = pair(text)?;
        let value = units::setting(key, value)?;
        if let Some(first) = settings.insert(key.to_string(), value.clone()).filter(|first| *first != value) {
            return Err(format!("{key} is given twice, as {first} and as {value}: remove one of them"));
        }
    }
    Ok(settings)
}

impl SweepOptions {
    pub fn out(&self) -> &Path {
        self.out.as_deref().unwrap_or(Path::new("."))
    }

    pub fn check(&self) -> Result<(), String> {
        if self.bootstrap_server.is_none() && self.server_bin.is_none() {
            return Err(
                "specify --server-bin FILE, or --bootstrap-server HOST:PORT of a running broker".into()
            );
        }
        for (option, program) in [("--server-bin", &self.server_bin), ("--etcd-bin", &self.etcd_bin)] {
            if let Some(program) = program.as_ref().filter(|program| !program.is_file()) {
                return Err(format!("{option} {}: no such file", program.display()));
            }
        }
        if self.etcd_bin.is_some() && self.brokers == 1 {
            return Err("--etcd-bin needs --brokers above 1: a single broker runs standalone".into());
        }
        if let Some(pid) = self.server_pid.iter().find(|pid| crate::host::process_cpu_ns(**pid).is_none()) {
            return Err(format!("--server-pid {pid}: no such process on this machine"));
        }
        self.server_cpus().map(drop)
    }

    pub fn server_cpus(&self) -> Result<Vec<usize>, String> {
        self.server_cpus.as_deref().map_or(Ok(Vec::new()), units::cpus)
    }

    /// The broker settings that are the same at every point.
    pub fn fixed_settings(&self) -> Result<BTreeMap<String, String>, String> {
        plain_settings(&self.server_set)
    }

    /// The topic settings that are the same at every point.
    pub fn fixed_topic_settings(&self) -> Result<BTreeMap<String, String>, String> {
        plain_settings(&self.topic_config)
    }

    /// Values given on the command line, by name.
    pub fn lists(&self) -> Result<BTreeMap<String, Vec<String>>, String> {
        let named = [
            ("partitions", &self.partitions),
            ("replication-factor", &self.replication_factor),
            ("segment-bytes", &self.segment_bytes),
            ("shards", &self.shards),
            ("threads", &self.threads),
            ("record-size", &self.record_size),
            ("batch-bytes", &self.batch_bytes),
            ("producers", &self.producers),
            ("consumers", &self.consumers),
            ("acks", &self.acks),
            ("durability", &self.durability),
            ("compression", &self.compression),
            ("in-flight", &self.in_flight),
            ("rate", &self.rate),
        ];
        let named = named.into_iter().filter_map(|(name, list)| Some(Ok((name, list.as_deref()?))));
        let mut lists = Vec::new();
        for given in named.chain(self.set.iter().map(|text| pair(text))) {
            let (name, list) = given?;
            lists.push((name.to_string(), list.split(',').map(|value| value.trim().to_string()).collect()));
        }
        parameter::check_distinct(lists.iter().map(|(name, _)| name))?;
        Ok(lists.into_iter().collect())
    }
}
