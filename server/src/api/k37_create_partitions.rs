//! CreatePartitions (key 37), versions 0 to 3: adds partitions to topics.
//!
//! All valid topics of a request become durable together, and the new logs exist before the response is sent,
//! regardless of `timeout_ms`. In a cluster `timeout_ms` limits the wait for their leaders. Reducing the count returns
//! INVALID_PARTITIONS.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use kafka_protocol::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::Expansion;
use thalweg_runtime::{InTurns, Turns};

use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::quota;

pub(crate) static API: Api = Api {
    key: 37,
    name: "CreatePartitions",
    versions: (0, 3),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut CreatePartitionsRequest) -> &mut Vec<_> = |body| &mut body.topics;
    let requested = request.decode_in_turns(&services.io, request.version, list).await?;
    let mut named: HashMap<&str, usize> = HashMap::with_capacity(requested.topics.len());
    let mut turns = Turns::new(&services.io);
    for topic in &requested.topics {
        turns.step().await;
        *named.entry(topic.name.as_str()).or_default() += 1;
    }
    let access = request.access(&services.authorizer);
    let (mut once, mut refused) = (Vec::new(), Vec::new());
    for topic in requested.topics.iter().filter(|topic| named[topic.name.as_str()] == 1) {
        turns.step().await;
        match access.allows_topic(Operation::Alter, &topic.name) {
            true => once.push(topic),
            false => refused.push(topic),
        }
    }
    let expansions = once.iter().map(|topic| expansion(topic)).collect_in_turns(&services.io).await;
    let limit = Duration::from_millis(u64::try_from(requested.timeout_ms).unwrap_or(0));
    let validate_only = requested.validate_only;
    let create = async |expansions: Vec<Expansion>, dry: bool| {
        services.control_plane.create_partitions(expansions, dry, limit).await
    };
    let outcomes = if validate_only {
        create(expansions, true).await
    } else {
        let strictly = (request.version >= STRICT_FROM, services.io.now());
        let added = |expansion: &Expansion, (): &()| {
            let there =
                services.metadata.image().topic(&expansion.topic).map_or(0, |topic| topic.partitions.len());
            usize::try_from(expansion.count).unwrap_or(0).saturating_sub(there)
        };
        quota::change(&request.client.quota_state, strictly, expansions, added, create).await
    };
    let dialect = request.dialect();
    let results = once.iter().zip(outcomes).map(|(topic, response)| match response {
        Ok(()) => result(topic.name.clone(), None),
        Err(error) => result(topic.name.clone(), Some((error.code(), error.message(&topic.name, dialect)))),
    });
    let twice = named.into_iter().filter(|(_, times)| *times > 1).map(|(name, _)| {
        let message = dialect.choose("Duplicate topic in request.", "Duplicate topic name.");
        let refusal = (ResponseError::InvalidRequest, Some(message.to_owned()));
        result(TopicName(StrBytes::from_string(name.to_owned())), Some(refusal))
    });
    let refused = refused.into_iter().map(|topic| {
        let message = dialect.choose(Some("The topic authorization is failed.".to_owned()), None);
        result(topic.name.clone(), Some((ResponseError::TopicAuthorizationFailed, message)))
    });
    let reply = |results| request.reply(&CreatePartitionsResponse::default().with_results(results));
    request.reply_in_turns(&services.io, results.chain(twice).chain(refused).map(Some), reply).await
}

/// First version that supports THROTTLING_QUOTA_EXCEEDED.
const STRICT_FROM: i16 = 3;

fn expansion(topic: &CreatePartitionsTopic) -> Expansion {
    let assignments = topic.assignments.as_ref().map(|assignments| {
        assignments.iter().map(|one| one.broker_ids.iter().map(|id| id.0).collect()).collect()
    });
    Expansion { topic: topic.name.to_string(), count: topic.count, assignments }
}

fn result(name: TopicName, refusal: Option<(ResponseError, Option<String>)>) -> CreatePartitionsTopicResult {
    let result = CreatePartitionsTopicResult::default().with_name(name);
    match refusal {
        None => result.with_error_message(None),
        Some((error @ ResponseError::NotController, _)) => {
            result.with_error_code(error.code()).with_error_message(None)
        }
        Some((error, message)) => {
            result.with_error_code(error.code()).with_error_message(message.map(StrBytes::from_string))
        }
    }
}
