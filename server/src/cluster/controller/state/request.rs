//! What clients and brokers ask for, judged.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_protocol::control::{
    AlterPartitionRequest, AlterPartitionResponse, AlteredPartition, AlteredTopic, PartitionAlteration,
};

use super::super::outbox::Name;
use super::super::partition::{Leadership, Partition};
use super::{Change, State};

/// Whom a client wants to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    Preferred,
    /// Any replica, where nobody that is in sync can: records may be lost.
    Unclean,
}

impl Election {
    /// What a client is told where nobody can be elected.
    pub fn refusal(self) -> ResponseError {
        match self {
            Election::Preferred => ResponseError::PreferredLeaderNotAvailable,
            Election::Unclean => ResponseError::EligibleLeadersNotAvailable,
        }
    }
}

impl State {
    /// What gives partitions other leaders, or why that is not to be; all that need one, if none are named.
    pub fn elect(
        &self,
        election: Election,
        asked: Option<&[(String, i32)]>,
    ) -> Vec<(Name, Result<Change, ResponseError>)> {
        let Some(asked) = asked else {
            let staying = self.names().filter(|((topic, _), _)| !self.is_deleting(topic));
            let all = staying.map(|(name, partition)| self.elect_one(election, name, Some(partition)));
            return all.filter(|(_, judged)| *judged != Err(ResponseError::ElectionNotNeeded)).collect();
        };
        let names = asked.iter().map(|(topic, index)| (Rc::from(topic.as_str()), *index));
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
                partition.rescued(&self.brokers, self.epoch),
                leader.is_some_and(|leader| partition.is_live(leader, &self.brokers)),
            ),
        };
        let judged = match elected {
            Some(new) => Ok(Change { name: name.clone(), new, is_first: false, by_leader: false }),
            None if is_led => Err(ResponseError::ElectionNotNeeded),
            None => Err(election.refusal()),
        };
        (name, judged)
    }

    /// A broker wants to stop; from now on others take over.
    ///
    /// # Errors
    /// If it is not the one that is registered.
    pub fn stop_broker(&mut self, id: i32, epoch: i64) -> Result<(), ResponseError> {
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

    /// What a broker leads although there are other replicas.
    pub fn remaining(&self, id: i32) -> Vec<Name> {
        let leads =
            |partition: &Partition| partition.leadership.as_ref().is_some_and(|there| there.leader == id);
        let led = self.names().filter(|(_, there)| there.assigned.replicas.len() > 1 && leads(there));
        // A topic that is being deleted gets no elections.
        led.map(|(name, _)| name).filter(|(topic, _)| !self.is_deleting(topic)).collect()
    }

    /// Judges what a leader wants with one partition: a change to write, or the answer.
    pub fn judge(
        &self,
        request: &AlterPartitionRequest,
        topic: &str,
        asked: &PartitionAlteration,
    ) -> Result<Change, AlteredPartition> {
        let refused = |error: ResponseError| AlteredPartition {
            index: asked.index,
            error_code: error.code(),
            ..AlteredPartition::default()
        };
        let name: Name = (Rc::from(topic), asked.index);
        let is_there = self.topics.get(topic).is_some_and(|topic| topic.deletion.is_none());
        let partition = self.partition(&name).filter(|_| is_there);
        let Some((partition, now)) = partition.and_then(|there| Some((there, there.leadership.as_ref()?)))
        else {
            return Err(refused(ResponseError::UnknownTopicOrPartition));
        };
        if asked.leader_epoch != now.leader_epoch || request.broker_id != now.leader {
            return Err(refused(ResponseError::FencedLeaderEpoch));
        }
        // Also when the answer to it got lost.
        if asked.new_isr == now.isr && asked.leader_recovery_state == now.recovery {
            return Err(altered(asked.index, now));
        }
        if asked.partition_epoch != now.version {
            return Err(refused(ResponseError::InvalidUpdateVersion));
        }
        let recovers = asked.leader_recovery_state != 0;
        if !asked.new_isr.contains(&now.leader) || recovers && (now.recovery == 0 || asked.new_isr.len() > 1)
        {
            return Err(refused(ResponseError::InvalidRequest));
        }
        let may_join = |id: &i32| {
            let is_new =
                || partition.assigned.replicas.contains(id) && partition.is_steady(*id, &self.brokers);
            now.isr.contains(id) || is_new()
        };
        // After a replica's restart the request may rest on fetches of its earlier incarnation.
        if !asked.new_isr.iter().all(may_join) || partition.needs_fencing(&self.brokers) {
            // KIP-841. A leader of 3.2 would repeat at once what it gets an unknown error for; told what is, it goes on from there.
            return Err(altered(asked.index, now));
        }
        let new = Leadership {
            isr: asked.new_isr.clone(),
            recovery: asked.leader_recovery_state,
            controller_epoch: self.epoch,
            ..now.clone()
        };
        Ok(Change { name, new, is_first: false, by_leader: true })
    }

    /// Whether the request is of the broker that is registered.
    pub fn is_current(&self, broker: i32, epoch: i64) -> bool {
        self.brokers.get(&broker).is_some_and(|known| known.epoch == epoch)
    }

    /// The answer to a leader about a partition as it is now.
    pub fn altered(&self, name: &Name) -> AlteredPartition {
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

/// An answer whose error is for the whole request.
pub fn refused_alteration(error: ResponseError) -> AlterPartitionResponse {
    AlterPartitionResponse { throttle_time_ms: 0, error_code: error.code(), topics: Vec::new() }
}

/// An answer from its parts, in the order of the request.
pub fn alteration_response(parts: Vec<(String, Vec<AlteredPartition>)>) -> AlterPartitionResponse {
    let topics = parts.into_iter().map(|(name, partitions)| AlteredTopic { name, partitions });
    AlterPartitionResponse { throttle_time_ms: 0, error_code: 0, topics: topics.collect() }
}
