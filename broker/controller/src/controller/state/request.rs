//! Validates the requests of clients and brokers against the controller's state.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_protocol::control::{
    AlterPartitionRequest, AlterPartitionResponse, AlteredPartition, AlteredTopic, PartitionAlteration,
};

use super::super::outbox::Name;
use super::super::partition::{Leadership, Partition};
use super::{Change, State};

pub(crate) use thalweg_metadata::Election;

impl State {
    /// The change or the error for each of the given partitions, or for all that need an election.
    pub(crate) fn elect(
        &self,
        election: Election,
        requested: Option<&[(String, i32)]>,
    ) -> Vec<(Name, Result<Change, ResponseError>)> {
        let Some(requested) = requested else {
            let staying = self.names().filter(|((topic, _), _)| !self.is_deleting(topic));
            let all = staying.map(|(name, partition)| self.elect_one(election, name, Some(partition)));
            return all
                .filter(|(_, validated)| *validated != Err(ResponseError::ElectionNotNeeded))
                .collect();
        };
        let names = requested.iter().map(|(topic, index)| (Rc::from(topic.as_str()), *index));
        names
            .map(|name| (self.partition(&name), name))
            .map(|(there, name)| self.elect_one(election, name, there))
            .collect()
    }

    fn elect_one(
        &self,
        election: Election,
        name: Name,
        partition: Option<&Partition>,
    ) -> (Name, Result<Change, ResponseError>) {
        let Some(partition) = partition else { return (name, Err(ResponseError::UnknownTopicOrPartition)) };
        if self.is_deleting(&name.0) {
            return (name, Err(ResponseError::InvalidTopicException));
        }
        let leader = partition.leadership.as_ref().map(|there| there.leader);
        let (elected, is_led) = match election {
            Election::Preferred => (
                partition.preferred(&self.brokers, self.epoch),
                leader == partition.assigned.replicas.first().copied(),
            ),
            Election::Unclean => (
                partition.unclean_election(&self.brokers, self.epoch),
                leader.is_some_and(|leader| partition.is_live(leader, &self.brokers)),
            ),
        };
        let validated = match elected {
            Some(new) => Ok(Change { name: name.clone(), new, is_first: false, by_leader: false }),
            None if is_led => Err(ResponseError::ElectionNotNeeded),
            None => Err(election.refusal()),
        };
        (name, validated)
    }

    /// Begins a broker's controlled shutdown.
    ///
    /// # Errors
    /// If the broker is not registered, or `epoch` is stale.
    pub(crate) fn stop_broker(&mut self, id: i32, epoch: i64) -> Result<(), ResponseError> {
        let broker = self.brokers.get_mut(&id).ok_or(ResponseError::BrokerNotAvailable)?;
        if epoch != -1 && epoch < broker.epoch {
            return Err(ResponseError::StaleBrokerEpoch);
        }
        broker.stopping = true;
        let affected = self.names().filter(|(_, there)| {
            let replicas = &there.assigned.replicas;
            replicas.len() > 1 && replicas.contains(&id)
        });
        let affected: Vec<Name> = affected.map(|(name, _)| name).collect();
        self.unsettled.extend(affected);
        Ok(())
    }

    /// The replicated partitions that a broker still leads.
    pub(crate) fn remaining(&self, id: i32) -> Vec<Name> {
        let leads =
            |partition: &Partition| partition.leadership.as_ref().is_some_and(|there| there.leader == id);
        let led = self.names().filter(|(_, there)| there.assigned.replicas.len() > 1 && leads(there));
        // A topic that is being deleted gets no elections.
        led.map(|(name, _)| name).filter(|(topic, _)| !self.is_deleting(topic)).collect()
    }

    /// Validates one partition of an AlterPartition request. Returns the change to write, or the response.
    pub(crate) fn validate_alteration(
        &self,
        request: &AlterPartitionRequest,
        topic: &str,
        requested: &PartitionAlteration,
    ) -> Result<Change, AlteredPartition> {
        let rejected = |error: ResponseError| AlteredPartition {
            index: requested.index,
            error_code: error.code(),
            ..AlteredPartition::default()
        };
        let name: Name = (Rc::from(topic), requested.index);
        let is_there = self.topics.get(topic).is_some_and(|topic| topic.deletion.is_none());
        let partition = self.partition(&name).filter(|_| is_there);
        let Some((partition, now)) = partition.and_then(|there| Some((there, there.leadership.as_ref()?)))
        else {
            return Err(rejected(ResponseError::UnknownTopicOrPartition));
        };
        if requested.leader_epoch != now.leader_epoch || request.broker_id != now.leader {
            return Err(rejected(ResponseError::FencedLeaderEpoch));
        }
        // This also covers a retry whose first response was lost.
        if requested.new_isr == now.isr && requested.leader_recovery_state == now.recovery {
            return Err(altered(requested.index, now));
        }
        if requested.partition_epoch != now.version {
            return Err(rejected(ResponseError::InvalidUpdateVersion));
        }
        let recovers = requested.leader_recovery_state != 0;
        if !requested.new_isr.contains(&now.leader)
            || recovers && (now.recovery == 0 || requested.new_isr.len() > 1)
        {
            return Err(rejected(ResponseError::InvalidRequest));
        }
        let may_join = |id: &i32| {
            let is_new =
                || partition.assigned.replicas.contains(id) && partition.is_available(*id, &self.brokers);
            now.isr.contains(id) || is_new()
        };
        // After a replica's restart, the request may be based on fetches of its earlier incarnation.
        if !requested.new_isr.iter().all(may_join) || partition.needs_fencing(&self.brokers) {
            // Reject the ISR as in KIP-841, but respond with the current state instead of an error: a Kafka
            // 3.2 leader would retry at once after an unknown error code.
            return Err(altered(requested.index, now));
        }
        let new = Leadership {
            isr: requested.new_isr.clone(),
            recovery: requested.leader_recovery_state,
            controller_epoch: self.epoch,
            ..now.clone()
        };
        Ok(Change { name, new, is_first: false, by_leader: true })
    }

    /// Whether `epoch` is that of the broker's current registration.
    pub(crate) fn is_current(&self, broker: i32, epoch: i64) -> bool {
        self.brokers.get(&broker).is_some_and(|known| known.epoch == epoch)
    }

    /// The AlterPartition response with a partition's current state.
    pub(crate) fn altered(&self, name: &Name) -> AlteredPartition {
        match self.partition(name).and_then(|partition| partition.leadership.as_ref()) {
            Some(now) => altered(name.1, now),
            None => AlteredPartition {
                index: name.1,
                error_code: ResponseError::UnknownTopicOrPartition.code(),
                ..AlteredPartition::default()
            },
        }
    }
}

fn altered(index: i32, now: &Leadership) -> AlteredPartition {
    AlteredPartition {
        index,
        error_code: 0,
        leader: now.leader,
        leader_epoch: now.leader_epoch,
        isr: now.isr.clone(),
        leader_recovery_state: now.recovery,
        partition_epoch: now.version,
    }
}

/// A response with a top-level error.
pub(crate) fn refused_alteration(error: ResponseError) -> AlterPartitionResponse {
    AlterPartitionResponse { throttle_time_ms: 0, error_code: error.code(), topics: Vec::new() }
}

/// A response from its topics, in the order of the request.
pub(crate) fn alteration_response(parts: Vec<(String, Vec<AlteredPartition>)>) -> AlterPartitionResponse {
    let topics = parts.into_iter().map(|(name, partitions)| AlteredTopic { name, partitions });
    AlterPartitionResponse { throttle_time_ms: 0, error_code: 0, topics: topics.collect() }
}
