//! A standalone control plane for tests that start only a part of a broker.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_lifecycle::{BrokerContext, StopRequest, identity};
use thalweg_metadata::Metadata;
use thalweg_net::Connector;
use thalweg_runtime::Shard;

pub use crate::plane::StandalonePlane;

/// The control plane of `shard`, on directories that no other server has used. Start it with [`StandalonePlane::load`].
pub fn plane(shard: &Rc<Shard>, config: &Arc<BrokerConfig>, metadata: &Arc<Metadata>) -> Rc<StandalonePlane> {
    let Ok(identity) = identity::read_with(config, &config.log_dirs, |_| Ok(None)) else {
        unreachable!("empty directories contradict nothing")
    };
    let context = BrokerContext {
        config: Arc::clone(config),
        identity,
        metadata: Arc::clone(metadata),
        connector: Arc::new(Connector::plain("PLAINTEXT")),
        stop: StopRequest::default(),
    };
    Rc::new(StandalonePlane::new(shard, &Arc::new(context), String::new()))
}
