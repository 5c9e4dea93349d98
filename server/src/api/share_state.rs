//! Code shared by the share state APIs. Other brokers send those of the share coordinator (keys 83 to 87),
//! which need ClusterAction.

use std::collections::HashSet;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::Refusal;
use thalweg_coordinator::share_state::{Operation, Outcome, ShareKey, StateError};
use uuid::Uuid;

use super::shape::check_repeated_names;
use super::{RequestError, TransactionServices};
use crate::authorizer::{self, Access};
use crate::errors;

/// One value per partition, grouped by topic id.
pub(super) type ByTopic<T> = Vec<(Uuid, Vec<T>)>;

/// The result for one partition.
pub(super) struct Served {
    pub partition: i32,
    pub error_code: i16,
    pub error_message: Option<StrBytes>,
    pub outcome: Outcome,
}

/// Runs the operations of a request. As in Kafka, one without a group id or with an empty topic gets an empty response.
///
/// # Errors
/// If the request is too large: the group id is a part of the key of every partition.
pub(super) async fn serve(
    services: &TransactionServices,
    access: Access,
    group: StrBytes,
    mut topics: ByTopic<(i32, Operation)>,
) -> Result<ByTopic<Served>, RequestError> {
    check_repeated_names(group.len() * topics.iter().map(|(_, partitions)| partitions.len()).sum::<usize>())?;
    if !access.allows_cluster(authorizer::Operation::ClusterAction) {
        return Ok(collect(
            &topics,
            std::iter::repeat(Err(ResponseError::ClusterAuthorizationFailed.into())),
        ));
    }
    if group.is_empty() || topics.iter().any(|(_, partitions)| partitions.is_empty()) {
        return Ok(Vec::new());
    }
    drop_repeated_reads(&mut topics);
    let operations = topics.iter().flat_map(|(topic, partitions)| {
        partitions.iter().map(|(partition, operation)| {
            (ShareKey { group: group.clone(), topic: *topic, partition: *partition }, operation.clone())
        })
    });
    let results = services.share_state.serve(operations.collect()).await;
    Ok(collect(&topics, results.into_iter()))
}

/// Drops duplicate reads, or a small request could fetch a large state any number of times.
fn drop_repeated_reads(topics: &mut ByTopic<(i32, Operation)>) {
    let mut seen = HashSet::new();
    for (topic, partitions) in topics {
        partitions.retain(|(index, operation)| {
            !matches!(operation, Operation::Read { .. }) || seen.insert((*topic, *index))
        });
    }
}

fn collect(
    topics: &ByTopic<(i32, Operation)>,
    mut results: impl Iterator<Item = Result<Outcome, StateError>>,
) -> ByTopic<Served> {
    let served = |((partition, _), result): (&(i32, Operation), Result<Outcome, StateError>)| {
        let (error_code, error_message) = error_fields(result.as_ref().err());
        Served { partition: *partition, error_code, error_message, outcome: result.unwrap_or_default() }
    };
    topics
        .iter()
        .map(|(topic, partitions)| (*topic, partitions.iter().zip(results.by_ref()).map(served).collect()))
        .collect()
}

/// The error code and the error message of a response.
pub(super) fn error_fields(error: Option<&StateError>) -> (i16, Option<StrBytes>) {
    error.map_or((0, None), |error| (error.error.code(), Some(StrBytes::from_string(error.to_string()))))
}

/// The error fields for a code with Kafka's standard message.
pub(super) fn standard_error(error: ResponseError) -> (i16, Option<StrBytes>) {
    error_fields(Some(&error.into()))
}

/// The error fields for a refusal by the group coordinator, with the standard message unless it has its own.
pub(super) fn refusal_fields(refusal: Refusal) -> (i16, Option<StrBytes>) {
    let (code, standard) = standard_error(errors::of_group(refusal.error));
    (code, refusal.message.map(StrBytes::from_string).or(standard))
}
