//! Creates topics automatically: for Metadata, the coordinators and dead letters.
//!
//! Clients retry such requests several times a second, on connections that also carry their records. So each
//! topic has one creation attempt at a time, and requests wait only during its first seconds. The controller
//! authorizes and throttles an attempt with the principal of the client that started it, so only that client
//! gets a rejection. Other clients get the error for an unknown topic, and retry.

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::sync::Latch;
use thalweg_metadata::{Caller, Creation, CreationError, CreationFault, ForwardError, TopicSpec};
use thalweg_runtime::{CONTROLLER_SHARD, detached_call_on};

use super::Forwarder;
use super::topics::{self, Created};
use crate::bounds::forward::{CREATION_WAIT_MAX, TIMEOUT};

/// The attempts that are running, by topic name.
#[derive(Default)]
pub(super) struct Creations(RefCell<HashMap<String, Rc<Attempt>>>);

/// One CreateTopics request.
struct Attempt {
    caller: Option<Caller>,
    began: Monotonic,
    ended: Latch,
    results: OnceCell<HashMap<String, Created>>,
}

impl Forwarder {
    /// Creates the topics, and returns one result per topic, in order. Without a `caller` the broker's own
    /// principal is used.
    pub(crate) async fn auto_create_topics(
        self: &Rc<Self>,
        caller: Option<Caller>,
        specs: Vec<TopicSpec>,
    ) -> Vec<Result<Creation, CreationError>> {
        let count = specs.len();
        let create = move |there: Rc<Self>| async move {
            let mut results = Vec::with_capacity(count);
            for (name, attempt) in there.join_or_begin(caller.clone(), specs) {
                results.push(there.result(caller.as_ref(), &name, &attempt).await);
            }
            results
        };
        let results = detached_call_on(self, CONTROLLER_SHARD, create).await;
        results.unwrap_or_else(|_stopped| vec![Err(ForwardError::Closing.into()); count])
    }

    /// Returns the running creation attempt for each topic, and starts one where there is none.
    fn join_or_begin(
        self: &Rc<Self>,
        caller: Option<Caller>,
        specs: Vec<TopicSpec>,
    ) -> Vec<(String, Rc<Attempt>)> {
        let attempt =
            Rc::new(Attempt { caller, began: self.io.now(), ended: Latch::new(), results: OnceCell::new() });
        let (mut attempts, mut new) = (Vec::new(), Vec::new());
        for spec in specs {
            let mut running = self.creations.0.borrow_mut();
            let name = spec.name.clone();
            let running = running.entry(name.clone()).or_insert_with(|| {
                new.push(with_broker_defaults(spec, &self.member.config));
                Rc::clone(&attempt)
            });
            attempts.push((name, Rc::clone(running)));
        }
        if !new.is_empty() {
            self.io.spawn("automatic topic creation", Rc::clone(self).attempt(new, attempt)).detach();
        }
        attempts
    }

    async fn attempt(self: Rc<Self>, specs: Vec<TopicSpec>, attempt: Rc<Attempt>) {
        let names: Vec<String> = specs.iter().map(|spec| spec.name.clone()).collect();
        let request = topics::request(specs, TIMEOUT);
        let results = match self.admit(topics::size(&request)) {
            Ok(_room) => self.create_each(attempt.caller.as_ref(), request).await,
            Err(error) => vec![Err(error.into()); names.len()],
        };
        for name in &names {
            self.creations.0.borrow_mut().remove(name);
        }
        attempt.results.get_or_init(|| names.into_iter().zip(results).collect());
        attempt.ended.set();
    }

    async fn result(
        &self,
        caller: Option<&Caller>,
        name: &str,
        attempt: &Attempt,
    ) -> Result<Creation, CreationError> {
        let left = CREATION_WAIT_MAX.saturating_sub(self.io.now().since(attempt.began));
        if !left.is_zero() {
            let _elapsed = self.io.timeout(left, attempt.ended.wait()).await;
        }
        let applies = |result: &&Created| match result {
            Err(error) if error.fault != CreationFault::Exists => attempt.caller.as_ref() == caller,
            _ => true,
        };
        match attempt.results.get().and_then(|results| results.get(name)).filter(applies) {
            Some(result) => result.clone().map(|(creation, _)| creation),
            None => Err(CreationError::new(
                CreationFault::InProgress,
                format!("The active controller has not created topic '{name}' yet."),
            )),
        }
    }
}

/// As in Kafka 4, the broker's `num.partitions` and `default.replication.factor` apply if they are set,
/// otherwise the controller's.
fn with_broker_defaults(mut spec: TopicSpec, config: &BrokerConfig) -> TopicSpec {
    let set = |key: &str| config.properties.get(key).map(str::trim);
    if spec.partitions == -1 {
        spec.partitions = set("num.partitions").and_then(|text| text.parse().ok()).unwrap_or(-1);
    }
    if spec.replication_factor == -1 {
        spec.replication_factor =
            set("default.replication.factor").and_then(|text| text.parse().ok()).unwrap_or(-1);
    }
    spec
}

#[cfg(test)]
mod tests {
    use thalweg_metadata::MetadataImage;

    use super::*;

    #[test]
    fn the_controllers_defaults_apply_unless_the_broker_has_its_own() {
        let counts = |file: &[(&str, &str)], partitions| {
            let spec = TopicSpec { partitions, ..TopicSpec::with_defaults("t".to_owned()) };
            let spec = with_broker_defaults(spec, &MetadataImage::sample(1, file).config);
            (spec.partitions, spec.replication_factor)
        };
        assert_eq!(counts(&[], -1), (-1, -1));
        assert_eq!(counts(&[("num.partitions", "6 "), ("default.replication.factor", "1")], -1), (6, 1));
        assert_eq!(counts(&[("num.partitions", "6")], 50), (50, -1));
    }
}
