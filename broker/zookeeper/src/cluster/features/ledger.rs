//! Which brokers can read the records of consumer groups (KIP-848) and share groups, also while they are stopped. Pure.
//!
//! A live broker says so in its registration. The ledger remembers what each broker said last. It also counts the changes of
//! `/brokers/ids` that it has seen: if ZooKeeper has counted more, a broker has come and gone unobserved. That may have been Kafka
//! under any id, so the ledger forgets every stopped broker.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The format of [`Ledger`].
pub(super) const VERSION: i32 = 1;

/// A broker's node in `/brokers/ids`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Registration {
    /// The transaction that created it.
    pub epoch: i64,
    pub is_capable: bool,
}

/// `/brokers/ids` at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Registrations {
    pub brokers: BTreeMap<i32, Registration>,
    /// How many children were ever created or deleted.
    pub changes: i32,
}

/// `/thalweg/group_support`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ledger {
    pub version: i32,
    /// The brokers whose latest registration has declared the features.
    pub capable: BTreeSet<i32>,
    /// The broker epochs of the registrations that it was written for.
    registered: BTreeMap<i32, i64>,
    /// [`Registrations::changes`] at that time.
    changes: i32,
}

impl Ledger {
    /// The ledger for `now`, which was read after this ledger.
    pub(super) fn updated(&self, now: &Registrations) -> Ledger {
        let registered: BTreeMap<i32, i64> = now.brokers.iter().map(|(id, it)| (*id, it.epoch)).collect();
        let only_in = |one: &BTreeMap<i32, i64>, other: &BTreeMap<i32, i64>| {
            one.iter().filter(|(id, epoch)| other.get(id) != Some(epoch)).count()
        };
        let observed = only_in(&registered, &self.registered) + only_in(&self.registered, &registered);
        let has_seen_all = usize::try_from(now.changes.wrapping_sub(self.changes)) == Ok(observed);
        let stopped = self.capable.iter().filter(|id| has_seen_all && !registered.contains_key(id));
        let live = now.brokers.iter().filter(|(_, it)| it.is_capable).map(|(id, _)| id);
        Ledger {
            version: VERSION,
            capable: stopped.chain(live).copied().collect(),
            registered,
            changes: now.changes,
        }
    }

    /// The live brokers, and the stopped ones among `replicas`, that are not known to be capable. Broker `own` is, whatever an
    /// earlier process has registered under its id.
    pub(super) fn incapable(&self, replicas: &BTreeSet<i32>, own: i32) -> (Vec<i32>, Vec<i32>) {
        let all: BTreeSet<i32> = self.registered.keys().chain(replicas).copied().collect();
        let incapable = all.into_iter().filter(|id| *id != own && !self.capable.contains(id));
        incapable.partition(|id| self.registered.contains_key(id))
    }
}
