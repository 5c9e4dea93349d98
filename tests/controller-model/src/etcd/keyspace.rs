//! etcd's replicated state: keys with their history, and leases. Pure.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;

/// A new Raft log begins with entries about the members.
pub const FIRST_RAFT_INDEX: i64 = 4;

/// One revision of a key. A deletion has only `key` and `mod_revision`.
#[derive(Default)]
pub struct KeyValue {
    pub key: String,
    /// In base64.
    pub value: String,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
}

#[derive(Clone)]
pub struct Event {
    pub current: Rc<KeyValue>,
    previous: Option<Rc<KeyValue>>,
}

#[derive(Clone)]
pub struct Lease {
    pub ttl: Duration,
    pub renewed_at: Monotonic,
}

/// The size of the database, relative to its quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    Free,
    /// The next put or grant crosses the quota. It is applied, but fails and raises the alarm.
    AlmostFull,
    /// Puts and grants are refused.
    Alarm,
    /// Every transaction is refused too, as by etcd 3.4 with a file that is larger than the quota.
    Exceeded,
}

pub type Keys = BTreeMap<String, Rc<KeyValue>>;

#[derive(Clone)]
pub struct Keyspace {
    pub keys: Keys,
    pub leases: BTreeMap<i64, Lease>,
    pub revision: i64,
    /// The Raft index minus the revision. Each entry that changes no key raises it.
    pub raft_index_lead: i64,
    /// The oldest revision that can be read or watched.
    pub compacted: i64,
    pub history: Vec<Event>,
    pub space: Space,
    /// The keys that ranges have returned. An empty range counts as one.
    pub keys_read: Cell<usize>,
}

impl Default for Keyspace {
    fn default() -> Keyspace {
        let (keys, leases, history) = Default::default();
        Keyspace {
            keys,
            leases,
            revision: 1,
            raft_index_lead: FIRST_RAFT_INDEX - 1,
            compacted: 0,
            history,
            space: Space::Free,
            keys_read: Cell::default(),
        }
    }
}

impl Keyspace {
    /// All writes of a transaction have the same `revision`.
    pub fn put(&mut self, revision: i64, key: &str, value: String, lease: i64) {
        let (create_revision, version) =
            self.keys.get(key).map_or((revision, 1), |old| (old.create_revision, old.version + 1));
        let current =
            KeyValue { key: key.to_owned(), value, create_revision, mod_revision: revision, version, lease };
        let current = Rc::new(current);
        let previous = self.keys.insert(key.to_owned(), Rc::clone(&current));
        self.history.push(Event { current, previous });
        self.revision = revision;
    }

    /// Deletes a key that exists.
    pub fn delete(&mut self, revision: i64, key: String) {
        let previous = self.keys.remove(&key);
        let current = Rc::new(KeyValue { key, mod_revision: revision, ..KeyValue::default() });
        self.history.push(Event { current, previous });
        self.revision = revision;
    }

    /// The events of `revision` and later ones.
    pub fn events_from(&self, revision: i64) -> &[Event] {
        &self.history[self.history.partition_point(|event| event.current.mod_revision < revision)..]
    }

    pub fn keys_at(&self, revision: i64) -> Keys {
        let mut keys = self.keys.clone();
        for Event { current, previous } in self.events_from(revision + 1).iter().rev() {
            match previous {
                Some(previous) => keys.insert(current.key.clone(), Rc::clone(previous)),
                None => keys.remove(&current.key),
            };
        }
        keys
    }

    /// The deletions of `revision` itself are dropped too, as by releases with etcd#18089.
    pub fn compact(&mut self, revision: i64) {
        self.history.retain(|event| (event.current.mod_revision, event.current.version) > (revision, 0));
        self.compacted = revision;
    }

    /// Deletes a lease with its keys, in one revision.
    pub fn revoke(&mut self, id: i64) -> Option<Lease> {
        let (lease, revision) = (self.leases.remove(&id)?, self.revision + 1);
        let attached =
            self.keys.values().filter(|stored| stored.lease == id).map(|stored| stored.key.clone());
        Vec::from_iter(attached).into_iter().for_each(|key| self.delete(revision, key));
        Some(lease)
    }

    pub fn expire_leases(&mut self, now: Monotonic) {
        let expired = self.leases.iter().filter(|(_, lease)| lease.renewed_at.after(lease.ttl) < now);
        for id in Vec::from_iter(expired.map(|(id, _)| *id)) {
            tracing::info!("Lease {id:x} has expired");
            self.revoke(id);
        }
    }

    /// A new leader does not know when a lease was last renewed.
    pub fn restart_leases(&mut self, now: Monotonic) {
        self.leases.values_mut().for_each(|lease| lease.renewed_at = now);
    }
}
