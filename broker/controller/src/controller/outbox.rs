//! The pending updates for one broker. Pure.
//!
//! They are sent in Kafka's order: the list of live brokers, because a broker follows only a live leader; its
//! roles; the metadata for clients; the replicas to stop. A failed request is queued again. The first
//! UpdateMetadata has all partitions, however many, because a broker treats it as the complete metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use thalweg_metadata::OFFSETS_TOPIC;
use thalweg_protocol::control::{LeaderAndIsrRequest, StopReplicaRequest, UpdateMetadataRequest};

/// A topic name and a partition index.
pub(super) type Name = (Rc<str>, i32);

/// The most partitions in one request. Both sides encode and decode it at once, and a broker responds only after it has applied all.
const PARTITIONS_PER_REQUEST_MAX: usize = 1_000;

/// A request to a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message {
    LeaderAndIsr(LeaderAndIsrRequest),
    UpdateMetadata(UpdateMetadataRequest),
    StopReplica(StopReplicaRequest),
}

/// The partitions that a request is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Roles(Vec<Name>),
    Metadata(Vec<Name>),
    /// The partitions of a StopReplica, each with whether to delete the log.
    Stops(Vec<(Name, bool)>),
}

/// The pending updates for one broker.
#[derive(Clone, Debug, Default)]
pub(super) struct Outbox {
    roles: BTreeSet<Name>,
    metadata: BTreeSet<Name>,
    /// The topics of the UpdateMetadata that is in flight.
    in_flight_topics: BTreeSet<Rc<str>>,
    /// The LeaderAndIsr that is in flight may have partitions of `__consumer_offsets`.
    in_flight_coordinator_roles: bool,
    /// The set of live brokers has changed. That is sent as a separate UpdateMetadata without partitions.
    brokers: bool,
    stops: BTreeMap<Name, bool>,
    /// The first UpdateMetadata has succeeded.
    has_full_metadata: bool,
}

impl Outbox {
    pub(super) fn role(&mut self, name: &Name) {
        self.roles.insert(name.clone());
        self.stops.remove(name);
    }

    pub(super) fn metadata(&mut self, name: &Name) {
        self.metadata.insert(name.clone());
    }

    pub(super) fn brokers(&mut self) {
        self.brokers = true;
    }

    pub(super) fn stop(&mut self, name: &Name, delete: bool) {
        *self.stops.entry(name.clone()).or_default() |= delete;
        self.roles.remove(name);
    }

    /// Removes and returns the partitions for the next request.
    pub(super) fn take(&mut self) -> Option<Subject> {
        if let Some(all) = self.take_complete_metadata() {
            return Some(Subject::Metadata(all));
        }
        if std::mem::take(&mut self.brokers) {
            return Some(Subject::Metadata(Vec::new()));
        }
        if !self.roles.is_empty() {
            self.in_flight_coordinator_roles = self.has_coordinator_roles();
            let rest = self.roles.iter().nth(PARTITIONS_PER_REQUEST_MAX).cloned();
            let rest = rest.map(|first| self.roles.split_off(&first)).unwrap_or_default();
            return Some(Subject::Roles(std::mem::replace(&mut self.roles, rest).into_iter().collect()));
        }
        if !self.metadata.is_empty() {
            // A topic is never split, or clients would see some of its new partitions without the others.
            let mut later = self.metadata.iter().skip(PARTITIONS_PER_REQUEST_MAX - 1);
            let rest = later.next().and_then(|last| later.find(|name| name.0 != last.0)).cloned();
            let rest = rest.map(|first| self.metadata.split_off(&first)).unwrap_or_default();
            return Some(Subject::Metadata(self.take_metadata(rest)));
        }
        let stops: Vec<_> =
            std::iter::from_fn(|| self.stops.pop_first()).take(PARTITIONS_PER_REQUEST_MAX).collect();
        (!stops.is_empty()).then_some(Subject::Stops(stops))
    }

    /// Removes and returns all partitions, unless the first UpdateMetadata has succeeded.
    pub(super) fn take_complete_metadata(&mut self) -> Option<Vec<Name>> {
        if self.has_full_metadata {
            return None;
        }
        self.brokers = false;
        Some(self.take_metadata(BTreeSet::new()))
    }

    fn take_metadata(&mut self, rest: BTreeSet<Name>) -> Vec<Name> {
        let now = std::mem::replace(&mut self.metadata, rest);
        self.in_flight_topics = now.iter().map(|(topic, _)| Rc::clone(topic)).collect();
        now.into_iter().collect()
    }

    /// Notes that the last request has succeeded.
    pub(super) fn note_success(&mut self) {
        self.has_full_metadata = true;
        self.in_flight_topics.clear();
        self.in_flight_coordinator_roles = false;
    }

    /// Whether the broker has the latest metadata of a topic.
    pub(super) fn is_propagated(&self, topic: &Rc<str>) -> bool {
        let first = (Rc::clone(topic), i32::MIN);
        let is_waiting = self.metadata.range(first..).next().is_some_and(|(next, _)| next == topic);
        !is_waiting && !self.in_flight_topics.contains(topic)
    }

    /// Whether the broker has still to take a role in `__consumer_offsets`.
    pub(super) fn has_coordinator_roles(&self) -> bool {
        let next = || self.roles.range((Rc::from(OFFSETS_TOPIC), i32::MIN)..).next();
        self.in_flight_coordinator_roles || next().is_some_and(|(topic, _)| **topic == *OFFSETS_TOPIC)
    }

    pub(super) fn is_all_propagated(&self) -> bool {
        self.roles.is_empty() && self.metadata.is_empty() && self.in_flight_topics.is_empty()
    }

    /// Queues the partitions of a failed request again.
    pub(super) fn requeue(&mut self, subject: Subject) {
        self.in_flight_topics.clear();
        self.in_flight_coordinator_roles = false;
        match subject {
            Subject::Roles(roles) => {
                for name in roles {
                    // A later decision takes precedence.
                    if !self.stops.contains_key(&name) {
                        self.role(&name);
                    }
                }
            }
            Subject::Metadata(names) => {
                self.brokers |= names.is_empty();
                self.metadata.extend(names);
            }
            Subject::Stops(stops) => {
                for (name, delete) in stops {
                    if !self.roles.contains(&name) {
                        self.stop(&name, delete);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(index: i32) -> Name {
        (Rc::from("t"), index)
    }

    fn informed() -> Outbox {
        Outbox { has_full_metadata: true, ..Outbox::default() }
    }

    #[test]
    fn the_first_update_metadata_has_all_partitions_until_it_succeeds() {
        let mut outbox = Outbox::default();
        outbox.brokers();
        outbox.role(&name(0));
        let all: Vec<Name> = (0..=PARTITIONS_PER_REQUEST_MAX as i32).map(name).collect();
        all.iter().for_each(|name| outbox.metadata(name));
        let first = outbox.take().unwrap();
        assert!(first == Subject::Metadata(all));
        outbox.requeue(first.clone());
        assert!(outbox.take() == Some(first));
        outbox.note_success();
        assert_eq!(outbox.take(), Some(Subject::Roles(vec![name(0)])));
    }

    #[test]
    fn roles_come_first_and_a_failed_request_is_sent_again() {
        let mut outbox = informed();
        outbox.stop(&name(3), true);
        outbox.metadata(&name(1));
        outbox.role(&name(1));
        let roles = outbox.take().unwrap();
        assert_eq!(roles, Subject::Roles(vec![name(1)]));
        outbox.requeue(roles.clone());
        assert_eq!(outbox.take(), Some(roles));
        assert!(!outbox.is_propagated(&Rc::from("t")) && outbox.is_propagated(&Rc::from("s")));
        assert_eq!(outbox.take(), Some(Subject::Metadata(vec![name(1)])));
        assert!(!outbox.is_propagated(&Rc::from("t")), "nobody knows whether it has arrived");
        outbox.note_success();
        assert!(outbox.is_propagated(&Rc::from("t")));
        let stops = outbox.take().unwrap();
        // The replica gets a role again before the StopReplica has been delivered.
        outbox.role(&name(3));
        outbox.requeue(stops);
        assert_eq!(outbox.take(), Some(Subject::Roles(vec![name(3)])));
        assert_eq!(outbox.take(), None);
    }

    /// Kafka 3.2.0 does not follow a leader that is not in its list of live brokers, and does not check again later.
    #[test]
    fn the_live_brokers_come_before_any_role() {
        let mut outbox = informed();
        outbox.role(&name(1));
        outbox.brokers();
        let live = outbox.take().unwrap();
        assert_eq!(live, Subject::Metadata(Vec::new()));
        outbox.requeue(live.clone());
        assert_eq!(outbox.take(), Some(live));
        assert_eq!(outbox.take(), Some(Subject::Roles(vec![name(1)])));
    }

    #[test]
    fn metadata_is_split_only_between_topics() {
        let mut outbox = informed();
        (0..PARTITIONS_PER_REQUEST_MAX as i32 + 1).for_each(|index| outbox.metadata(&name(index)));
        outbox.metadata(&(Rc::from("u"), 0));
        let Some(Subject::Metadata(first)) = outbox.take() else { panic!("metadata") };
        assert_eq!(first.len(), PARTITIONS_PER_REQUEST_MAX + 1);
        assert_eq!(outbox.take(), Some(Subject::Metadata(vec![(Rc::from("u"), 0)])));
    }

    #[test]
    fn a_request_has_a_bounded_number_of_partitions() {
        let mut outbox = informed();
        (0..PARTITIONS_PER_REQUEST_MAX as i32 + 1).for_each(|index| outbox.role(&name(index)));
        let Some(Subject::Roles(first)) = outbox.take() else { panic!("roles") };
        let Some(Subject::Roles(rest)) = outbox.take() else { panic!("more roles") };
        assert_eq!((first.len(), rest.len()), (PARTITIONS_PER_REQUEST_MAX, 1));
    }
}
