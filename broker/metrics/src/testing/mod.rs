//! Test support: scrapes a simulated broker from its own shard, where a test cannot block until the shard responds.

#![expect(clippy::unwrap_used, reason = "test support")]

mod parser;

use std::sync::Arc;
use std::time::SystemTime;

use thalweg_metadata::Metadata;

pub use crate::http::{Response, respond};
pub use parser::{Family, parse, value};

use crate::sample_request::SampleResponse;
use crate::sampler::take_sample;
use crate::view::View;
use crate::{Sampler, ShardMetrics, Source, families, http, lag, topics};

/// The body of the response to a GET.
pub async fn scrape(sampler: &Sampler, path: &str) -> String {
    let (metadata, shards) = (Arc::clone(&sampler.metadata), vec![Arc::clone(&sampler.metrics)]);
    let apis = Arc::clone(&sampler.offered_apis);
    let source = Source { metadata, shards, apis, started: SystemTime::now(), driver: None };
    let sample = Some(Arc::new(take_sample(sampler).await));
    let view = || View {
        source: &source,
        image: source.metadata.snapshot(),
        is_serving: source.is_serving(),
        responses: vec![SampleResponse { sample, is_overdue: false }],
    };
    http::respond_with(&source, view, path).body
}

/// Delivers a sample, so that [`respond`] does not wait for the shard. It has the families of tiered storage and etcd too.
pub async fn deliver_sample(sampler: &Sampler) {
    let mut sample = take_sample(sampler).await;
    // The simulated disk uses a different path, so replace it by the configured one.
    sample.directories[0].path.clone_from(&sampler.surveyor.config.log_dirs[0]);
    sample.tiered = Some(Vec::new());
    sampler.metrics.set_etcd(thalweg_etcd::Health::default());
    sampler.metrics.sample_request.respond(sample);
}

/// The topics that have series if at most `max` may.
pub fn busiest_topics(source: &Source, max: usize) -> Vec<String> {
    topics::busiest(&source.view(), max).iter().map(|topic| topic.topic.name.clone()).collect()
}

/// Up to `max` lags, as if `overdue_shards` had not responded: group, topic, records, and partitions whose lag is unknown.
pub fn lags(source: &Source, max: usize, overdue_shards: &[usize]) -> Vec<(String, String, u64, usize)> {
    let mut view = source.view();
    overdue_shards.iter().for_each(|shard| view.responses[*shard].is_overdue = true);
    let lags = lag::of_groups(&view, max).lags;
    lags.iter().map(|lag| (lag.group.to_owned(), lag.topic.to_owned(), lag.records, lag.unknown)).collect()
}

/// The setting that enables Kafka's metric names.
pub const KAFKA_NAMES: (&str, &str) = ("metrics.kafka.names.enable", "true");

/// A response to `/metrics`.
pub struct Scraped(pub String);

impl Scraped {
    pub async fn of(sampler: &Sampler) -> Scraped {
        Scraped(scrape(sampler, "/metrics").await)
    }

    /// Scrapes a broker whose shard is not running yet.
    pub fn before_start(metadata: &Arc<Metadata>) -> Scraped {
        let (metadata, shards) = (Arc::clone(metadata), ShardMetrics::of_shards(1));
        let source =
            Source { metadata, shards, apis: Arc::default(), started: SystemTime::now(), driver: None };
        Scraped(families::write(&source.view()))
    }

    /// The series under Kafka's names, and their values.
    pub fn series(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .lines()
            .filter(|line| !line.starts_with('#') && !line.starts_with("thalweg_"))
            .filter_map(|line| line.rsplit_once(' '))
    }

    /// The value of the one series that ends in `_{suffix}`, if there is one.
    pub fn get(&self, suffix: &str) -> Option<u64> {
        let suffix = format!("_{suffix}");
        let mut found = self.series().filter(|(series, _)| series.ends_with(&suffix));
        let value = found.next().map(|(_, value)| value.parse().unwrap());
        assert_eq!(found.next(), None, "{suffix}");
        value
    }

    /// The values of series that must exist.
    pub fn all<const N: usize>(&self, suffixes: [&str; N]) -> [u64; N] {
        suffixes.map(|suffix| self.get(suffix).unwrap_or_else(|| panic!("no series ends in {suffix}")))
    }
}
