//! ConsumerGroupHeartbeat (KIP-848): routes it from any shard to its group, which it may create or convert from a classic one.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;

use super::consumer::{ConsumerGroup, Heartbeat, HeartbeatResponse};
use super::coordinator::{GroupCoordinator, GroupPartition};
use super::error::{GroupError, Refusal};
use super::leadership::confirm_not_found;
use super::regex::{self, TopicFilter};
use super::slot::{Group, Slot};

/// Joins or leaves a consumer group, or renews a session. The state in the response is stored when this returns.
///
/// If the heartbeat causes the group's regular expressions to be resolved, they match only topics that `filter` allows.
///
/// # Errors
/// Kafka's error and message.
pub async fn consumer_heartbeat(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    mut request: Heartbeat,
    filter: TopicFilter,
) -> Result<HeartbeatResponse, Refusal> {
    request.validate(&group, &groups.config.groups.consumer.assignors)?;
    request.regex_error = request.regex.as_ref().and_then(|pattern| regex::check(pattern).err());
    let member_epoch = request.member_epoch;
    let answered = groups.with_group_deferred(group.clone(), move |owner, partition, name| {
        let result = heartbeat_local(owner, partition, name, &request);
        if let Some(slot) = partition.slot(name) {
            start_resolution(owner, partition, slot, filter);
        }
        result
    });
    confirm_not_found(groups, group, member_epoch, answered.await).await
}

fn heartbeat_local(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    name: &str,
    request: &Heartbeat,
) -> Result<HeartbeatResponse, Refusal> {
    if !groups.metadata.image().features().consumer_groups {
        return Err(GroupError::UnsupportedVersion.into());
    }
    let log_refusal = |refusal: &Refusal| groups.log_if_out_of_memory(name, refusal.error);
    let is_unknown_kind = partition.state.has_unknown_records(name);
    let Some(slot) = partition.slot(name).filter(|slot| !slot.group.borrow().is_dead()) else {
        return match request.member_epoch {
            _ if is_unknown_kind => Err(not_a_consumer_group(name)),
            // The client retries until the deletion is stored.
            0 if partition.slot(name).is_some() => Err(GroupError::NotAvailable.into()),
            0 => groups.create(partition, name, |environment, out| {
                let mut group = ConsumerGroup::new();
                let result = group.heartbeat(request, &environment.consumer(), out);
                (Group::Consumer(group), result.inspect_err(log_refusal))
            }),
            1.. => Err(GroupError::NotFound.with(format!("Consumer group {name} not found."))),
            _ => Err(not_found(name)),
        };
    };
    let mut actions = Vec::new();
    let result = groups.change(partition, &slot, |group, environment, out| match group {
        Group::Consumer(group) => group.heartbeat(request, &environment.consumer(), out),
        Group::Classic(classic) if request.member_epoch == 0 && !is_unknown_kind => {
            let (upgraded, response) =
                ConsumerGroup::upgrade(&classic.to_state(), request, &environment.consumer(), out)?;
            classic.close(GroupError::Rebalance, environment.clock, &mut actions);
            *group = Group::Consumer(upgraded);
            Ok(response)
        }
        Group::Classic(_) | Group::Share(_) => Err(not_a_consumer_group(name)),
    });
    groups.execute(partition, &slot, actions);
    result.inspect_err(log_refusal)
}

pub(super) fn not_found(name: &str) -> Refusal {
    GroupError::NotFound.with(format!("Group {name} not found."))
}

pub(super) fn not_a_consumer_group(name: &str) -> Refusal {
    GroupError::NotFound.with(format!("Group {name} is not a consumer group."))
}

/// Resolves the group's regular expressions in the background, if the group has requested that.
fn start_resolution(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: Rc<Slot>,
    filter: TopicFilter,
) {
    let requested = match &mut *slot.group.borrow_mut() {
        Group::Consumer(group) => group.take_regex_request(),
        Group::Classic(_) | Group::Share(_) => None,
    };
    let Some(patterns) = requested else { return };
    let (owner, partition, conversions) = (Rc::clone(groups), Rc::clone(partition), slot.conversions.get());
    let resolution = async move {
        let resolved = regex::resolve(&owner.io, &owner.metadata.snapshot(), patterns, &filter).await;
        if !owner.is_current(&partition) || !partition.is_ready() || slot.conversions.get() != conversions {
            return;
        }
        owner.change(&partition, &slot, |group, environment, out| {
            if let Group::Consumer(group) = group {
                let resolved = if environment.features().consumer_groups { resolved } else { Vec::new() };
                group.resolve_regexes(resolved, &environment.consumer(), out);
            }
        });
    };
    groups.io.spawn("regex resolution", resolution).detach();
}
