//! Decides from the nodes in the store what happens to a log that the image does not assign to this broker. Pure.

use serde::de::DeserializeOwned;
use thalweg_node_store::Stat;
use thalweg_replication::{FoundLog, StrayReason};

use crate::node::{self, StateNode, TopicNode};

/// A node as it was read.
pub(super) enum Stored<T> {
    Absent,
    Unreadable,
    Present(T),
}

impl<T: DeserializeOwned> Stored<T> {
    pub(super) fn parse(found: Option<(Vec<u8>, Stat)>) -> Stored<T> {
        // The controller logs the nodes that cannot be parsed.
        found.map_or(Stored::Absent, |(data, _)| {
            node::read("", &data).map_or(Stored::Unreadable, Stored::Present)
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The log is this broker's, or the store does not tell.
    Keep,
    /// The log stays for now, and is looked at again.
    Later,
    SetAside(StrayReason),
    /// What the StopReplica would have said that a failed controller has not sent.
    Delete {
        leader_epoch: i32,
    },
}

impl Verdict {
    /// `topic` and `state` are the nodes of the log's name. `has_followed`: the broker has followed the metadata without a gap
    /// since the log was last its own.
    pub(super) fn of(
        broker: i32,
        log: &FoundLog,
        topic: &Stored<TopicNode>,
        state: &Stored<StateNode>,
        has_followed: bool,
    ) -> Verdict {
        let unknown_id = StrayReason::of_unknown_id(log.id.topic, &log.name.topic);
        let (topic, state) = match (topic, state) {
            (Stored::Absent, _) => return Verdict::SetAside(unknown_id),
            (Stored::Unreadable, _) | (_, Stored::Unreadable) => return Verdict::Keep,
            (Stored::Present(topic), Stored::Absent) => (topic, None),
            (Stored::Present(topic), Stored::Present(state)) => (topic, Some(state)),
        };
        let Some(id) = topic.id().filter(|id| !id.is_nil()) else { return Verdict::Keep };
        let is_in_isr = state.is_some_and(|state| state.isr.contains(&broker));
        if id != log.id.topic {
            // A log from before Kafka 2.8 may be this topic's, and the ISR says that its records are needed.
            let may_be_needed = unknown_id == StrayReason::NoTopicId && is_in_isr;
            return if may_be_needed { Verdict::Later } else { Verdict::SetAside(unknown_id) };
        }
        let Some(replicas) = topic.partitions.get(&log.id.index.to_string()) else {
            return Verdict::SetAside(StrayReason::UnknownPartition);
        };
        match (state, log.role_epoch) {
            _ if replicas.contains(&broker) => Verdict::Keep,
            _ if is_in_isr => Verdict::Later,
            (Some(state), Some(role_epoch)) if has_followed && state.leader_epoch > role_epoch => {
                Verdict::Delete { leader_epoch: state.leader_epoch }
            }
            _ => Verdict::SetAside(StrayReason::NotAssigned(replicas.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_core::format::topic_id;
    use thalweg_engine_core::id::{PartitionId, TopicPartition};
    use uuid::Uuid;

    use super::*;

    const ID: Uuid = Uuid::from_u128(200);

    /// Broker 1's log of `t-0`.
    fn log(topic: Uuid, role_epoch: Option<i32>) -> FoundLog {
        let name = TopicPartition { topic: "t".to_owned(), partition: 0 };
        FoundLog { id: PartitionId { topic, index: 0 }, name, role_epoch, end: None }
    }

    fn topic(replicas: &[i32]) -> Stored<TopicNode> {
        Stored::Present(TopicNode::new(ID, &[replicas.to_vec()]))
    }

    fn parsed<T: DeserializeOwned>(text: &str) -> Stored<T> {
        Stored::parse(Some((text.into(), Stat::default())))
    }

    /// A state in leader epoch 5.
    fn state(isr: &[i32]) -> Stored<StateNode> {
        parsed(&format!(r#"{{"version":1,"leader":2,"leader_epoch":5,"controller_epoch":1,"isr":{isr:?}}}"#))
    }

    #[test]
    fn a_replica_that_the_controller_has_omitted_is_kept() {
        for state in [state(&[2]), Stored::Absent] {
            assert_eq!(Verdict::of(1, &log(ID, Some(4)), &topic(&[2, 1]), &state, true), Verdict::Keep);
        }
    }

    #[test]
    fn a_log_is_kept_while_its_nodes_cannot_be_understood() {
        let without_id = parsed(r#"{"version":1,"partitions":{"0":[2]}}"#);
        for (topic, state) in
            [(parsed("{"), state(&[2])), (without_id, state(&[2])), (topic(&[2]), parsed("7"))]
        {
            assert_eq!(Verdict::of(1, &log(ID, Some(4)), &topic, &state, true), Verdict::Keep);
        }
    }

    #[test]
    fn a_log_whose_topic_id_the_store_lacks_is_set_aside_and_never_deleted() {
        let other = Uuid::from_u128(201);
        for (topic, state) in [(Stored::Absent, Stored::Absent), (topic(&[1, 2]), state(&[1, 2]))] {
            let verdict = Verdict::of(1, &log(other, Some(4)), &topic, &state, true);
            assert_eq!(verdict, Verdict::SetAside(StrayReason::UnknownTopic(other)));
        }
    }

    /// Otherwise the store may be an older copy, in which the replica has not been added yet.
    #[test]
    fn a_removed_replica_is_deleted_only_by_a_broker_that_has_seen_the_removal() {
        let verdict = |role_epoch, has_followed| {
            Verdict::of(1, &log(ID, role_epoch), &topic(&[2]), &state(&[2]), has_followed)
        };
        assert_eq!(verdict(Some(4), true), Verdict::Delete { leader_epoch: 5 });
        for (role_epoch, has_followed) in [(Some(4), false), (Some(5), true), (None, true)] {
            assert_eq!(
                verdict(role_epoch, has_followed),
                Verdict::SetAside(StrayReason::NotAssigned(vec![2]))
            );
        }
    }

    #[test]
    fn a_log_that_the_isr_may_rely_on_stays() {
        assert_eq!(Verdict::of(1, &log(ID, Some(4)), &topic(&[2]), &state(&[1]), true), Verdict::Later);
        let without_id = log(topic_id::from_name("t"), None);
        let verdict = |isr: &[i32]| Verdict::of(1, &without_id, &topic(&[1, 2]), &state(isr), false);
        assert_eq!(
            [verdict(&[1, 2]), verdict(&[2])],
            [Verdict::Later, Verdict::SetAside(StrayReason::NoTopicId)]
        );
    }
}
