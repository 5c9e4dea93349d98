//! Scrapes a simulated broker from its own shard, where a test cannot block until the shard responds.

use std::sync::Arc;
use std::time::SystemTime;

use thalweg_metadata::Metadata;

use super::sample::{TrafficSums, take_sample};
use super::sample_request::SampleResponse;
use super::view::View;
use super::{Sampler, ShardMetrics, Source, families, http};

/// The body of the response to a GET.
pub(crate) async fn scrape(sampler: &Sampler, path: &str) -> String {
    let (metadata, shards) = (Arc::clone(&sampler.metadata), vec![Arc::clone(&sampler.metrics)]);
    let source = Source { metadata, shards, started: SystemTime::now(), driver: None };
    let sample = Some(Arc::new(take_sample(sampler, &mut TrafficSums::default()).await));
    let view = || View {
        source: &source,
        image: source.metadata.snapshot(),
        is_serving: source.is_serving(),
        responses: vec![SampleResponse { sample, is_overdue: false }],
    };
    http::respond_with(&source, view, path).body
}

/// The setting that enables Kafka's metric names.
pub(crate) const KAFKA_NAMES: (&str, &str) = ("metrics.kafka.names.enable", "true");

/// A response to `/metrics`.
pub(crate) struct Scraped(pub String);

impl Scraped {
    pub(crate) async fn of(sampler: &Sampler) -> Scraped {
        Scraped(scrape(sampler, "/metrics").await)
    }

    /// Scrapes a broker whose shard is not running yet.
    pub(crate) fn before_start(metadata: &Arc<Metadata>) -> Scraped {
        let (metadata, shards) = (Arc::clone(metadata), ShardMetrics::of_shards(1));
        let source = Source { metadata, shards, started: SystemTime::now(), driver: None };
        Scraped(families::write(&source.view()))
    }

    /// The series under Kafka's names, and their values.
    pub(crate) fn series(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .lines()
            .filter(|line| !line.starts_with('#') && !line.starts_with("thalweg_"))
            .filter_map(|line| line.rsplit_once(' '))
    }

    /// The value of the one series that ends in `_{suffix}`, if there is one.
    pub(crate) fn get(&self, suffix: &str) -> Option<u64> {
        let suffix = format!("_{suffix}");
        let mut found = self.series().filter(|(series, _)| series.ends_with(&suffix));
        let value = found.next().map(|(_, value)| value.parse().unwrap());
        assert_eq!(found.next(), None, "{suffix}");
        value
    }

    /// The values of series that must exist.
    pub(crate) fn all<const N: usize>(&self, suffixes: [&str; N]) -> [u64; N] {
        suffixes.map(|suffix| self.get(suffix).unwrap_or_else(|| panic!("no series ends in {suffix}")))
    }
}
