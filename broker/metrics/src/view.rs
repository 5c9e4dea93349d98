//! A snapshot of the broker, assembled from its shards and its metadata.
//!
//! Invariant: nothing here touches a log directory, so a hung file system does not block a scrape or a health probe.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use thalweg_engine_core::disk::DelayTotals;
use thalweg_engine_core::io::SelectedDriver;
use thalweg_engine_core::log::Traffic;
use thalweg_engine_core::meter::HistogramSnapshot;
use thalweg_metadata::{Metadata, MetadataImage};
use uuid::Uuid;

use crate::bounds::SAMPLE_TIMEOUT;
use crate::sample::Sample;
use crate::sample_request::SampleResponse;
use crate::{ApiName, ShardMetrics};

/// What stands in for a name, or for a text that may contain one, unless the broker shows details.
pub(crate) const HIDDEN: &str = "(hidden)";

/// `text`, which may name a topic, a group or a client, if the broker shows such details.
pub(crate) fn detail<'a>(image: &MetadataImage, text: &'a str) -> &'a str {
    if image.config.shows_details() { text } else { HIDDEN }
}

/// The cause of a failure, which may contain the path or the object key of a partition.
pub(crate) fn cause<'a>(image: &MetadataImage, text: &'a str) -> &'a str {
    if image.config.shows_details() { text } else { "see the broker's log" }
}

/// The shared state that a view is built from.
pub struct Source {
    pub metadata: Arc<Metadata>,
    pub shards: Vec<Arc<ShardMetrics>>,
    /// Every supported API.
    pub apis: Arc<[ApiName]>,
    /// When the process started.
    pub started: SystemTime,
    /// The selected I/O driver. None in a simulation.
    pub driver: Option<SelectedDriver>,
}

/// A snapshot of the broker for one HTTP request.
pub(crate) struct View<'a> {
    pub source: &'a Source,
    pub image: Arc<MetadataImage>,
    pub is_serving: bool,
    /// The sample of each shard.
    pub responses: Vec<SampleResponse>,
}

/// The requests of one API, summed over all shards.
pub(crate) struct ApiRequests {
    pub name: &'static str,
    pub latency: HistogramSnapshot,
    /// The requests that closed their connection.
    pub closed: u64,
}

/// A log directory, combined over all shards.
#[derive(Default)]
pub(crate) struct Directory<'a> {
    pub failure: Option<&'a str>,
    pub is_slow: bool,
    pub is_full: bool,
    pub write_latency: HistogramSnapshot,
    pub delays: DelayTotals,
    /// Free and total bytes, as a shard last measured them.
    pub space: Option<(u64, u64)>,
}

impl Source {
    /// Whether clients are served.
    pub(crate) fn is_serving(&self) -> bool {
        self.shards.first().is_some_and(|shard| shard.is_serving())
    }

    /// Why a broker that has started is not ready, as a line for operators.
    pub(crate) fn not_ready(&self) -> Option<String> {
        let slow = || {
            Some(format!("the disk of log directory {} is slow or hangs", self.slow_dirs().next()?.display()))
        };
        let why = self.shards.first()?.not_ready().map(|why| why.to_string()).or_else(slow);
        why.filter(|_| self.is_serving()).map(|why| format!("this broker is not ready: {why}"))
    }

    pub(crate) fn slow_dirs(&self) -> impl Iterator<Item = &Path> {
        let disks = self.shards.first().and_then(|shard| shard.disks.get()).into_iter().flatten();
        disks.filter(|(_, pulse)| pulse.is_slow()).map(|(path, _)| path.as_path())
    }

    /// Keeps the shards measuring the lag on partitions that other brokers lead. It does not wait.
    pub(crate) fn demand_lag(&self) {
        self.shards.iter().filter(|_| self.is_serving()).for_each(|shard| shard.lag_demand.signal());
    }

    /// Keeps shard 0 polling the controller for reassignments. It does not wait.
    pub(crate) fn demand_reassignments(&self) {
        if let Some(shard) = self.shards.first().filter(|_| self.is_serving()) {
            shard.reassignment_demand.signal();
        }
    }

    /// Keeps shard 0 asking for the cluster's load and the balancer's status. It does not wait.
    pub(crate) fn demand_overview(&self) {
        self.shards.first().filter(|_| self.is_serving()).inspect(|shard| shard.overview_demand.signal());
    }

    /// Requests a sample from every shard, and waits for a bounded time.
    pub(crate) fn view(&self) -> View<'_> {
        let is_serving = self.is_serving();
        if is_serving {
            self.shards.iter().for_each(|shard| shard.sample_request.request(Instant::now()));
        }
        let deadline = Instant::now() + SAMPLE_TIMEOUT;
        let responses = self.shards.iter().map(|shard| shard.sample_request.wait(deadline));
        View { source: self, image: self.metadata.snapshot(), is_serving, responses: responses.collect() }
    }
}

impl View<'_> {
    /// How many topics, and how many groups, may be listed by name.
    pub(crate) fn topics_max(&self) -> usize {
        if self.image.config.shows_details() { self.image.config.metrics.topics_max } else { 0 }
    }

    /// How many topics, and how many partitions, may have series under Kafka's names.
    pub(crate) fn kafka_partitions_max(&self) -> usize {
        if self.image.config.shows_details() { self.image.config.metrics.kafka_partitions_max } else { 0 }
    }

    pub(crate) fn samples(&self) -> impl Iterator<Item = &Sample> {
        self.responses.iter().filter_map(|response| response.sample.as_deref())
    }

    /// The samples of the shards that responded in time.
    pub(crate) fn current_samples(&self) -> impl Iterator<Item = &Sample> {
        self.responses
            .iter()
            .filter(|response| !response.is_overdue)
            .filter_map(|response| response.sample.as_deref())
    }

    /// The sample of shard 0, if it has responded in time. Only it has what concerns the whole broker.
    pub(crate) fn first_sample(&self) -> Option<&Sample> {
        self.responses.first().filter(|response| !response.is_overdue)?.sample.as_deref()
    }

    /// The sum of one value over all shards.
    pub(crate) fn sum(&self, of: impl Fn(&Sample) -> u64) -> u64 {
        self.samples().map(of).sum()
    }

    /// The request counts of every API that has been used.
    pub(crate) fn requests(&self) -> Vec<ApiRequests> {
        let of_api = |api: &ApiName| {
            let mut found = ApiRequests { name: api.name, latency: HistogramSnapshot::default(), closed: 0 };
            for requests in self.source.shards.iter().filter_map(|shard| shard.counters.requests(api.key)) {
                found.latency += requests.latency.read();
                found.closed += requests.closed.get();
            }
            found
        };
        let used = |api: &ApiRequests| api.latency.count() + api.closed > 0;
        self.source.apis.iter().map(of_api).filter(used).collect()
    }

    /// Every configured log directory. One that no shard reports has failed to open.
    pub(crate) fn directories(&self) -> BTreeMap<&Path, Directory<'_>> {
        let config = &self.image.config;
        let mut all: BTreeMap<&Path, Directory<'_>> =
            config.log_dirs.iter().map(|dir| (dir.as_path(), Directory::default())).collect();
        all.iter_mut().for_each(|(path, it)| it.is_slow = self.source.slow_dirs().any(|slow| slow == *path));
        for sample in self.samples() {
            for (path, directory) in &mut all {
                let part = sample.directories.iter().find(|part| part.path == *path);
                let failure = match part {
                    Some(part) => part.failure.as_deref(),
                    None => Some("it could not be opened at startup"),
                };
                directory.failure = directory.failure.or(failure);
                directory.is_full |= part.is_some_and(|part| part.is_full);
                directory.space = directory.space.or(part.and_then(|part| part.space));
                directory.write_latency += part.map(|part| part.write_latency).unwrap_or_default();
                directory.delays += part.map(|part| part.delays).unwrap_or_default();
            }
        }
        all
    }

    /// The produce and fetch traffic of all topics.
    pub(crate) fn all_traffic(&self) -> Traffic {
        let mut all = Traffic::default();
        self.samples().for_each(|sample| all += sample.traffic.all);
        all
    }

    /// The produce and fetch traffic of each topic.
    pub(crate) fn traffic(&self) -> HashMap<Uuid, Traffic> {
        let mut traffic: HashMap<Uuid, Traffic> = HashMap::new();
        for (topic, more) in self.samples().flat_map(|sample| &sample.traffic.by_topic) {
            *traffic.entry(*topic).or_default() += *more;
        }
        traffic
    }

    /// False if other brokers may have taken over this broker's partitions and groups without its knowledge.
    pub(crate) fn has_current_roles(&self) -> bool {
        let is_confirmed = || self.current_samples().any(|sample| sample.survey.is_confirmed_alive);
        self.is_serving
            && (self.source.shards.iter().all(|shard| shard.not_ready().is_none()) || is_confirmed())
    }

    /// Whether this broker is the controller. The image alone is not enough: until the broker has joined its
    /// cluster, the image names it as the controller.
    pub(crate) fn is_controller(&self) -> bool {
        self.is_serving && self.image.controller() == Some(self.image.broker.id)
    }
}
