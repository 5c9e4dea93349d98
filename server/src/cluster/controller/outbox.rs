//! What one broker has yet to be told. Pure.
//!
//! It is told in Kafka's order: who is live, since it follows nobody else; its roles; what clients should know; what to stop. What
//! was sent and not answered is to be told again. The first UpdateMetadata has all partitions, however many: a broker takes it
//! as the complete picture.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use thalweg_protocol::control::{LeaderAndIsrRequest, StopReplicaRequest, UpdateMetadataRequest};

/// Name of the topic and index of the partition.
pub type Name = (Rc<str>, i32);

/// Partitions of one request; a broker answers when it has applied all of them.
const NAMED_MAX: usize = 10_000;

/// A request to a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    LeaderAndIsr(LeaderAndIsrRequest),
    UpdateMetadata(UpdateMetadataRequest),
    StopReplica(StopReplicaRequest),
}

/// What a message is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topic {
    /// With whether the broker cannot have the replica yet.
    Roles(Vec<(Name, bool)>),
    Metadata(Vec<Name>),
    /// With whether the log goes too.
    Stops(Vec<(Name, bool)>),
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Outbox {
    roles: BTreeMap<Name, bool>,
    metadata: BTreeSet<Name>,
    /// What the broker is being told of those.
    being_told: BTreeSet<Rc<str>>,
    /// The live brokers have changed: a message of its own, without any partition.
    brokers: bool,
    stops: BTreeMap<Name, bool>,
    /// The broker has answered the first UpdateMetadata.
    is_informed: bool,
}

impl Outbox {
    pub fn role(&mut self, name: &Name, is_new: bool) {
        *self.roles.entry(name.clone()).or_default() |= is_new;
        self.stops.remove(name);
    }

    pub fn metadata(&mut self, name: &Name) {
        self.metadata.insert(name.clone());
    }

    pub fn brokers(&mut self) {
        self.brokers = true;
    }

    pub fn stop(&mut self, name: &Name, delete: bool) {
        *self.stops.entry(name.clone()).or_default() |= delete;
        self.roles.remove(name);
    }

    /// What is to be said next.
    pub fn take(&mut self) -> Option<Topic> {
        if !self.is_informed {
            self.brokers = false;
            return Some(self.take_metadata(BTreeSet::new()));
        }
        if std::mem::take(&mut self.brokers) {
            return Some(Topic::Metadata(Vec::new()));
        }
        if !self.roles.is_empty() {
            let rest = self.roles.keys().nth(NAMED_MAX).cloned();
            let rest = rest.map(|first| self.roles.split_off(&first)).unwrap_or_default();
            return Some(Topic::Roles(std::mem::replace(&mut self.roles, rest).into_iter().collect()));
        }
        if !self.metadata.is_empty() {
            let rest = self.metadata.iter().nth(NAMED_MAX).cloned();
            let rest = rest.map(|first| self.metadata.split_off(&first)).unwrap_or_default();
            return Some(self.take_metadata(rest));
        }
        let stops = std::mem::take(&mut self.stops);
        (!stops.is_empty()).then(|| Topic::Stops(stops.into_iter().collect()))
    }

    fn take_metadata(&mut self, rest: BTreeSet<Name>) -> Topic {
        let now = std::mem::replace(&mut self.metadata, rest);
        self.being_told = now.iter().map(|(topic, _)| Rc::clone(topic)).collect();
        Topic::Metadata(now.into_iter().collect())
    }

    /// The last message was answered.
    pub fn answered(&mut self) {
        self.is_informed = true;
        self.being_told.clear();
    }

    /// Whether the broker has been told everything that clients should know of a topic.
    pub fn is_told(&self, topic: &Rc<str>) -> bool {
        let first = (Rc::clone(topic), i32::MIN);
        let is_waiting = self.metadata.range(first..).next().is_some_and(|(next, _)| next == topic);
        !is_waiting && !self.being_told.contains(topic)
    }

    /// It was not answered.
    pub fn put_back(&mut self, topic: Topic) {
        self.being_told.clear();
        match topic {
            Topic::Roles(roles) => {
                for (name, is_new) in roles {
                    // What was decided since counts.
                    if !self.stops.contains_key(&name) {
                        self.role(&name, is_new);
                    }
                }
            }
            Topic::Metadata(names) => {
                self.brokers |= names.is_empty();
                self.metadata.extend(names);
            }
            Topic::Stops(stops) => {
                for (name, delete) in stops {
                    if !self.roles.contains_key(&name) {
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
        Outbox { is_informed: true, ..Outbox::default() }
    }

    #[test]
    fn the_first_metadata_has_all_partitions_until_it_is_answered() {
        let mut outbox = Outbox::default();
        outbox.brokers();
        outbox.role(&name(0), false);
        let all: Vec<Name> = (0..=NAMED_MAX as i32).map(name).collect();
        all.iter().for_each(|name| outbox.metadata(name));
        let first = outbox.take().unwrap();
        assert!(first == Topic::Metadata(all));
        outbox.put_back(first.clone());
        assert!(outbox.take() == Some(first));
        outbox.answered();
        assert_eq!(outbox.take(), Some(Topic::Roles(vec![(name(0), false)])));
    }

    #[test]
    fn roles_come_first_and_what_failed_is_said_again() {
        let mut outbox = informed();
        outbox.stop(&name(3), true);
        outbox.metadata(&name(1));
        outbox.role(&name(1), true);
        outbox.role(&name(1), false);
        let roles = outbox.take().unwrap();
        assert_eq!(roles, Topic::Roles(vec![(name(1), true)]));
        outbox.put_back(roles.clone());
        assert_eq!(outbox.take(), Some(roles));
        assert!(!outbox.is_told(&Rc::from("t")) && outbox.is_told(&Rc::from("s")));
        assert_eq!(outbox.take(), Some(Topic::Metadata(vec![name(1)])));
        assert!(!outbox.is_told(&Rc::from("t")), "nobody knows whether it has arrived");
        outbox.answered();
        assert!(outbox.is_told(&Rc::from("t")));
        let stops = outbox.take().unwrap();
        // It is to come back before the stop has arrived.
        outbox.role(&name(3), false);
        outbox.put_back(stops);
        assert_eq!(outbox.take(), Some(Topic::Roles(vec![(name(3), false)])));
        assert_eq!(outbox.take(), None);
    }

    /// Kafka 3.2.0 does not follow a leader that it has not been told to be live, and does not look again.
    #[test]
    fn who_is_live_comes_before_any_role() {
        let mut outbox = informed();
        outbox.role(&name(1), false);
        outbox.brokers();
        let live = outbox.take().unwrap();
        assert_eq!(live, Topic::Metadata(Vec::new()));
        outbox.put_back(live.clone());
        assert_eq!(outbox.take(), Some(live));
        assert_eq!(outbox.take(), Some(Topic::Roles(vec![(name(1), false)])));
    }

    #[test]
    fn a_message_has_a_bound() {
        let mut outbox = informed();
        (0..NAMED_MAX as i32 + 1).for_each(|index| outbox.role(&name(index), false));
        let Some(Topic::Roles(first)) = outbox.take() else { panic!("roles") };
        let Some(Topic::Roles(rest)) = outbox.take() else { panic!("more roles") };
        assert_eq!((first.len(), rest.len()), (NAMED_MAX, 1));
    }
}
