//! Tracks which brokers, including stopped ones, are *capable*: able to read the records of consumer groups
//! (KIP-848) and share groups. Only Thalweg's are.
//!
//! A live broker declares this in its registration. The ledger, which is stored in ZooKeeper, keeps each
//! broker's last declaration. It also stores the number of changes of `/brokers/ids` that it has seen: if
//! ZooKeeper has counted more, a broker has registered and left unobserved. Capable brokers increment a
//! counter when they register. If that counter does not explain the difference, a Kafka broker may have run
//! under any id, and the ledger drops all stopped brokers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thalweg_node_store::Session;

use crate::error::ClusterError;
use crate::node::{self, path};

/// The format version of [`Ledger`].
const VERSION: i32 = 1;

/// A broker's node in `/brokers/ids`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Registration {
    /// The broker epoch: the id of the transaction that created the node.
    pub epoch: i64,
    pub is_capable: bool,
}

/// A snapshot of `/brokers/ids`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Registrations {
    pub brokers: BTreeMap<i32, Registration>,
    /// How many children of `/brokers/ids` were ever created or deleted.
    pub changes: i32,
    /// How often brokers that support the new group types have registered. A registration that could not be
    /// counted looks like a Kafka broker's.
    pub capable_registrations: i32,
}

/// The JSON in `/thalweg/group_support`: which brokers support the new group types.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub version: i32,
    /// The brokers whose latest registration has declared the features.
    pub capable: BTreeSet<i32>,
    /// The broker epochs of the brokers that were registered when the ledger was written.
    registered: BTreeMap<i32, i64>,
    /// [`Registrations::changes`] when the ledger was written.
    changes: i32,
    /// [`Registrations::capable_registrations`] when the ledger was written.
    capable_registrations: Option<i32>,
}

impl Ledger {
    /// Reads the `/thalweg/group_support` node, with its version.
    ///
    /// # Errors
    /// [`ClusterError`]; a connection loss is retried.
    pub(crate) async fn read(zk: &Session) -> Result<Option<(Ledger, i32)>, ClusterError> {
        let found = zk.with_retries(|zk| zk.get(path::GROUP_SUPPORT, false)).await?;
        let Some((data, stat)) = found else { return Ok(None) };
        let ledger: Ledger = node::read(path::GROUP_SUPPORT, &data)?;
        if ledger.version != VERSION {
            let what = format!("version {} is not supported", ledger.version);
            return Err(ClusterError::Malformed { path: path::GROUP_SUPPORT.to_owned(), what });
        }
        Ok(Some((ledger, stat.version)))
    }

    /// The ledger updated with `now`, which must have been read after this ledger.
    pub(crate) fn updated(&self, now: &Registrations) -> Ledger {
        let registered: BTreeMap<i32, i64> = now.brokers.iter().map(|(id, it)| (*id, it.epoch)).collect();
        let is_explained = self.explains(now);
        let stopped = self.capable.iter().filter(|id| is_explained && !registered.contains_key(id));
        let live = now.brokers.iter().filter(|(_, it)| it.is_capable).map(|(id, _)| id);
        Ledger {
            version: VERSION,
            capable: stopped.chain(live).copied().collect(),
            registered,
            changes: now.changes,
            capable_registrations: Some(now.capable_registrations),
        }
    }

    /// Whether every broker that has registered and left unobserved between this ledger and `now` supported
    /// the new group types.
    fn explains(&self, now: &Registrations) -> bool {
        let came = || now.brokers.iter().filter(|(id, it)| self.registered.get(id) != Some(&it.epoch));
        let went = self.registered.len() + came().count() - now.brokers.len();
        let unobserved = |before: i32, after: i32, observed: usize| {
            usize::try_from(after.wrapping_sub(before)).ok()?.checked_sub(observed)
        };
        let came_capable = came().filter(|(_, it)| it.is_capable).count();
        let capable = self
            .capable_registrations
            .and_then(|before| unobserved(before, now.capable_registrations, came_capable));
        // Each unobserved broker accounts for two changes: it has created and deleted a node.
        unobserved(self.changes, now.changes, came().count() + went)
            .is_some_and(|changes| changes == 0 || Some(changes) == capable.map(|count| 2 * count))
    }

    /// The live brokers, and the stopped ones among `replicas`, that are not known to support the new group
    /// types. Broker `own` always does, whatever an earlier process has registered under its id.
    pub(crate) fn incapable(&self, replicas: &BTreeSet<i32>, own: i32) -> (Vec<i32>, Vec<i32>) {
        let all: BTreeSet<i32> = self.registered.keys().chain(replicas).copied().collect();
        let incapable = all.into_iter().filter(|id| *id != own && !self.capable.contains(id));
        incapable.partition(|id| self.registered.contains_key(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ledger_without_the_registration_count_explains_only_observed_changes() {
        let older: Ledger =
            serde_json::from_str(r#"{"version":1,"capable":[2],"registered":{},"changes":2}"#).unwrap();
        let keeps_broker_2 = |changes| {
            let now = Registrations { changes, capable_registrations: 1, ..Registrations::default() };
            older.updated(&now).capable.contains(&2)
        };
        assert_eq!([2, 4].map(keeps_broker_2), [true, false]);
    }
}
