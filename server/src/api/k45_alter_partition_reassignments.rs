//! AlterPartitionReassignments (key 45), versions 0 and 1: the controller starts or cancels partition reassignments.
//!
//! The response is sent once they have started. A standalone broker accepts only the current assignment, and rejects
//! everything else with Kafka's messages. From version 1 on, a request can forbid changes of the replication factor (KIP-860).

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition,
};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    AlterPartitionReassignmentsResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{
    Dialect, MetadataImage, Reassignment, ReassignmentError, ReassignmentTarget, check_replicas,
};
use thalweg_runtime::{EventLoop, InTurns, Turns};

use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::errors;

pub(crate) static API: Api = Api {
    key: 45,
    name: "AlterPartitionReassignments",
    versions: (0, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

/// Kafka's code and message for a partition that is not moved.
type Refusal = (ResponseError, String);

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut AlterPartitionReassignmentsRequest) -> &mut Vec<_> = |body| &mut body.topics;
    let requested = request.decode_in_turns(&services.io, request.version, list).await?;
    let validated = if services.control_plane.is_controller() {
        validate(&services, &requested, request.dialect()).await
    } else {
        None
    };
    let Some(validated) = validated else {
        let refused = AlterPartitionReassignmentsResponse::default()
            .with_error_code(ResponseError::NotController.code())
            .with_error_message(Some(StrBytes::from_static_str(errors::NOT_CONTROLLER)));
        return request.reply(&refused);
    };
    let (mut validated, image) = (validated.into_iter(), services.metadata.snapshot());
    let topics = requested.topics.into_iter().map(|topic| {
        let results = topic.partitions.iter().zip(validated.by_ref());
        let partitions = results
            .map(|(partition, validated)| {
                let worded = validated.map_err(|refusal| match request.dialect() {
                    Dialect::Kafka3 => (refusal.0, Some(refusal.1)),
                    Dialect::Kafka4 => in_kafka4_dialect(refusal, &image, &topic.name, partition),
                });
                build_response(partition.partition_index, worded)
            })
            .collect();
        ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
    });
    let response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(requested.allow_replication_factor_change)
        .with_error_message(None);
    let reply = |topics| request.reply(&response.clone().with_responses(topics));
    request.reply_in_turns(&services.io, topics.map(Some), reply).await
}

/// Rewords the errors for Kafka 4, which looks up the partition before it validates the replicas.
fn in_kafka4_dialect(
    (error, message): Refusal,
    image: &MetadataImage,
    name: &str,
    requested: &ReassignablePartition,
) -> (ResponseError, Option<String>) {
    let (index, unknown) = (requested.partition_index, ResponseError::UnknownTopicOrPartition);
    let Some(topic) = image.topic(name) else {
        return (unknown, Some(format!("Unable to find a topic named {name}.")));
    };
    let Some(partition) = topic.state(index) else {
        return (unknown, Some(format!("Unable to find partition {name}:{index}.")));
    };
    match error {
        ResponseError::NoReassignmentInProgress => (error, None),
        ResponseError::InvalidReplicaAssignment if checked(requested).is_err() => {
            let replicas: Vec<i32> = requested.replicas.iter().flatten().map(|id| id.0).collect();
            let is_known =
                |id| image.brokers().contains_key(&id) || partition.placement.replicas.contains(&id);
            (error, check_replicas(&replicas, replicas.len(), is_known).err().or(Some(message)))
        }
        _ => (error, Some(message)),
    }
}

fn build_response(
    index: i32,
    validated: Result<(), (ResponseError, Option<String>)>,
) -> ReassignablePartitionResponse {
    let response = ReassignablePartitionResponse::default().with_partition_index(index);
    match validated {
        Ok(()) => response.with_error_message(None),
        Err((error, message)) => {
            response.with_error_code(error.code()).with_error_message(message.map(StrBytes::from_string))
        }
    }
}

/// One result per partition, in request order, or `None` if another broker is the controller.
async fn validate(
    services: &AdminServices,
    requested: &AlterPartitionReassignmentsRequest,
    dialect: Dialect,
) -> Option<Vec<Result<(), Refusal>>> {
    let io = &services.io;
    let partitions =
        requested.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
    let wanted = partitions.map(|(topic, partition)| {
        let name = (topic.name.to_string(), partition.partition_index);
        checked(partition).map(|target| (name, target))
    });
    let mut wanted: Vec<Result<ReassignmentTarget, Refusal>> = wanted.collect_in_turns(io).await;
    if !requested.allow_replication_factor_change {
        let running = services.control_plane.reassignments(None).await.transpose().ok()?;
        keep_replication_factors(
            io,
            &mut wanted,
            &services.metadata.snapshot(),
            &running.unwrap_or_default(),
        )
        .await;
    }
    let valid = wanted.iter().flatten().cloned().collect_in_turns(io).await;
    let moved = match services.control_plane.reassign(valid).await {
        Some(moved) => moved.ok()?,
        None => {
            let image = services.metadata.snapshot();
            wanted.iter().flatten().map(|wanted| stay(&image, wanted)).collect_in_turns(io).await
        }
    };
    let mut moved = moved.into_iter();
    let verdict = |wanted: Result<ReassignmentTarget, Refusal>| {
        let target = wanted?;
        let moved = moved.next().unwrap_or(Err(ReassignmentError::NotStored));
        moved.map_err(|refusal| match (dialect, &refusal) {
            (Dialect::Kafka4, ReassignmentError::NotAlive { adding, live }) => {
                let unknown = check_replicas(adding, adding.len(), |id| live.contains(&id)).err();
                (ResponseError::InvalidReplicaAssignment, unknown.unwrap_or_default())
            }
            _ => reported(refusal, &target),
        })
    };
    Some(wanted.into_iter().map(verdict).collect_in_turns(io).await)
}

/// The target replicas of a partition, if the list is well-formed.
fn checked(requested: &ReassignablePartition) -> Result<Option<Vec<i32>>, Refusal> {
    let Some(replicas) = &requested.replicas else { return Ok(None) };
    let invalid = |message| Err((ResponseError::InvalidReplicaAssignment, message));
    let distinct: HashSet<&BrokerId> = replicas.iter().collect();
    let replicas: Vec<i32> = replicas.iter().map(|id| id.0).collect();
    if replicas.is_empty() {
        return invalid("Empty replica list specified in partition reassignment.".to_owned());
    }
    if distinct.len() < replicas.len() {
        let shown = shown(&replicas);
        return invalid(format!("Duplicate replica ids in partition reassignment replica list: {shown}"));
    }
    if replicas.iter().any(|id| *id < 0) {
        return invalid(format!("Invalid broker id in replica list: {}", shown(&replicas)));
    }
    Ok(Some(replicas))
}

/// Rejects each target that would change its partition's replication factor. A running reassignment counts
/// with its target.
async fn keep_replication_factors(
    event_loop: &impl EventLoop,
    wanted: &mut [Result<ReassignmentTarget, Refusal>],
    image: &MetadataImage,
    running: &[Reassignment],
) {
    let running: HashMap<_, _> =
        running.iter().map(|one| (&one.partition, one.replicas.len() - one.removing.len())).collect();
    let mut turns = Turns::new(event_loop);
    for entry in wanted {
        turns.step().await;
        let Ok((partition @ (topic, index), Some(target))) = &*entry else { continue };
        let assigned = image
            .topic(topic)
            .and_then(|topic| topic.state(*index))
            .map(|state| state.placement.replicas.len());
        let refusal = match running.get(partition).copied().or(assigned) {
            Some(factor) if factor == target.len() => continue,
            Some(factor) => (
                ResponseError::InvalidReplicationFactor,
                format!("The replication factor is changed from {factor} to {}", target.len()),
            ),
            None => reported(ReassignmentError::Unknown, &(partition.clone(), None)),
        };
        *entry = Err(refusal);
    }
}

/// On a standalone broker a partition can only keep its assignment.
fn stay(
    image: &MetadataImage,
    ((topic, index), target): &ReassignmentTarget,
) -> Result<(), ReassignmentError> {
    let target = target.as_ref().ok_or(ReassignmentError::NotInProgress)?;
    let partition = image.topic(topic).and_then(|topic| topic.state(*index));
    let there = partition.map_or(&[][..], |partition| &partition.placement.replicas);
    let live: Vec<i32> = image.brokers().keys().copied().collect();
    let adding: Vec<i32> = target.iter().copied().filter(|id| !there.contains(id)).collect();
    match partition {
        _ if !adding.iter().all(|id| live.contains(id)) => Err(ReassignmentError::NotAlive { adding, live }),
        Some(_) if adding.is_empty() => Ok(()),
        Some(_) => Err(ReassignmentError::NoLeader { remaining: target.clone() }),
        None => Err(ReassignmentError::Unknown),
    }
}

/// Kafka's error code and message for a rejected reassignment.
fn reported(refusal: ReassignmentError, ((topic, index), _): &ReassignmentTarget) -> Refusal {
    match refusal {
        ReassignmentError::Unknown => {
            (ResponseError::UnknownTopicOrPartition, "The partition does not exist.".to_owned())
        }
        ReassignmentError::NotInProgress => {
            (ResponseError::NoReassignmentInProgress, "No partition reassignment is in progress.".to_owned())
        }
        ReassignmentError::NotAlive { adding, live } => {
            let live = live.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
            let message = format!(
                "Replica assignment has brokers that are not alive. Replica list: {}, live broker list: Set({live})",
                shown(&adding)
            );
            (ResponseError::InvalidReplicaAssignment, message)
        }
        ReassignmentError::NoLeader { remaining } => {
            let message = format!(
                "Partition {topic}-{index} would have no leader: none of the remaining replicas {remaining:?} is alive and in sync. \
                 Start one of these brokers, and retry once it has caught up."
            );
            (ResponseError::InvalidReplicaAssignment, message)
        }
        ReassignmentError::NotStored => {
            let message = "Timed out storing the reassignment. Retry the request.".to_owned();
            (ResponseError::RequestTimedOut, message)
        }
    }
}

/// Formats the replicas as Scala prints a list.
fn shown(replicas: &[i32]) -> String {
    format!("ArrayBuffer({})", replicas.iter().map(i32::to_string).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use thalweg_runtime::bounds::STEPS_PER_TURN_MAX;
    use thalweg_runtime::testing::{FakeLoop, at_once};

    use super::*;

    fn refusal(image: &MetadataImage, topic: &str, ids: Option<&[i32]>) -> String {
        let ids = ids.map(|ids| ids.iter().copied().map(BrokerId).collect());
        let partition = ReassignablePartition::default().with_partition_index(0).with_replicas(ids);
        let validated = checked(&partition).and_then(|target| {
            let wanted = ((topic.to_owned(), 0), target);
            stay(image, &wanted).map_err(|refusal| reported(refusal, &wanted))
        });
        validated.err().map(|(_, message)| message).unwrap_or_default()
    }

    #[test]
    fn an_assignment_without_a_possible_leader_is_invalid() {
        let (error, message) =
            reported(ReassignmentError::NoLeader { remaining: vec![7] }, &(("t".to_owned(), 0), None));
        assert!(message.contains("[7]"), "a cancellation names the original replicas: {message}");
        assert_eq!(error, ResponseError::InvalidReplicaAssignment);
    }

    #[test]
    fn errors_match_kafka() {
        let image = MetadataImage::sample_cluster();
        let there = image.topic("t").unwrap().state(0).unwrap().placement.replicas.clone();
        let error_text = |ids: &[i32]| refusal(&image, "t", Some(ids));
        assert_eq!(error_text(&there), "");
        assert_eq!(error_text(&[]), "Empty replica list specified in partition reassignment.");
        assert_eq!(
            error_text(&[0, 0]),
            "Duplicate replica ids in partition reassignment replica list: ArrayBuffer(0, 0)"
        );
        assert_eq!(error_text(&[-1]), "Invalid broker id in replica list: ArrayBuffer(-1)");
        let live: Vec<String> = image.brokers().keys().map(i32::to_string).collect();
        let dead = format!(
            "Replica assignment has brokers that are not alive. Replica list: ArrayBuffer(77), live broker list: Set({})",
            live.join(", ")
        );
        assert_eq!(error_text(&[77]), dead);
        assert_eq!(refusal(&image, "no", Some(&[1, 2])), "The partition does not exist.");
        assert_eq!(refusal(&image, "t", None), "No partition reassignment is in progress.");
    }

    #[test]
    fn many_replication_factors_are_checked_in_turns() {
        let targets = [vec![3, 2, 1], vec![1]].map(|target| Ok((("t".to_owned(), 0), Some(target))));
        let mut wanted: Vec<_> = targets.into_iter().cycle().take(2 * STEPS_PER_TURN_MAX).collect();
        let fake = FakeLoop::default();
        at_once(keep_replication_factors(&fake, &mut wanted, &MetadataImage::sample_cluster(), &[]));
        assert!(wanted.chunks(2).all(|pair| matches!(pair, [Ok(_), Err(_)])));
        assert_eq!(fake.pauses.get(), 2);
    }

    /// A quadratic duplicate check of a list that fills a request would block the shard for seconds.
    #[test]
    fn the_longest_replica_list_is_validated_quickly() {
        let longest = Some((0..100_000).map(BrokerId).collect());
        let cpu_time = || nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap();
        let started = cpu_time();
        assert!(checked(&ReassignablePartition::default().with_replicas(longest)).is_ok());
        assert!((cpu_time() - started).tv_sec() < 1);
    }
}
