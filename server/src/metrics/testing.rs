//! Scrapes a simulated broker from its own shard, where a test cannot block until the shard responds.

use std::sync::Arc;
use std::time::SystemTime;

use super::sample::{TrafficSums, take_sample};
use super::sample_request::SampleResponse;
use super::view::View;
use super::{Sampler, Source, http};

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
