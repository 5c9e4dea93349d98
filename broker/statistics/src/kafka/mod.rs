//! The counts of one shard that only Kafka's metric names need: requests by version and by topic, and their recent latency. They
//! exist only with `metrics.kafka.names.enable`.
//!
//! Invariant: clients cannot make them grow. The keys are supported APIs and versions, and the ids of topics that exist.

mod latency;
mod request;
mod topic;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::Metadata;

pub use latency::RecentLatency;
pub use request::{RequestCounts, RequestKind, RequestTable, RequestTimer};
pub use topic::{TopicCounts, TopicTable};

/// One shard's counts for Kafka's metric names. A request is counted on the shard of its connection.
pub struct Statistics {
    io: Io,
    metadata: Arc<Metadata>,
    requests: RefCell<RequestTable>,
    topics: RefCell<TopicTable>,
}

impl Statistics {
    pub fn if_enabled(io: &Io, config: &BrokerConfig, metadata: &Arc<Metadata>) -> Option<Rc<Statistics>> {
        config.metrics.has_kafka_names.then(|| {
            let (requests, topics) = Default::default();
            Rc::new(Statistics { io: io.clone(), metadata: Arc::clone(metadata), requests, topics })
        })
    }
}
