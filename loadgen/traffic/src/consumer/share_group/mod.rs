//! Consumers as the members of a share group (KIP-932).
//!
//! One thread keeps the [`membership`] of all of them. Each [`member`] runs on a worker, with a [`session`] for each
//! leader of its assignment, and notes what it has accepted in the [`acceptances`] that all members share.

mod acceptances;
mod control;
mod member;
mod membership;
mod ranges;
mod session;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use serde_json::{Value, json};

use super::locked;
use crate::cluster::Cluster;
use crate::wire::share::TopicPartition;
pub use acceptances::Acceptances;
pub use control::{check_support, check_unused};
pub use member::Member;
pub use membership::{Membership, ShareGroupOptions};

/// The share group's state that the workers, the heartbeat thread and the main thread share.
#[derive(Debug)]
pub struct ShareGroup {
    name: String,
    max_records: i32,
    member_ids: Vec<String>,
    /// The topic id and partition number for each partition index of the run.
    partitions: Vec<TopicPartition>,
    indices: HashMap<TopicPartition, u32>,
    /// Each member's assignment, as ascending indices into the run's partitions.
    assignments: Vec<Mutex<Vec<u32>>>,
    acceptances: Mutex<Acceptances>,
    is_drained: AtomicBool,
}

impl ShareGroup {
    pub fn acceptances(&self) -> MutexGuard<'_, Acceptances> {
        locked(&self.acceptances)
    }

    /// Lets the members stop once the group is done with the records from `begin` to `ends`, the end of each log.
    pub fn check_drained(&self, cluster: &mut Cluster<'_>, begin: &[i64], ends: &[i64]) {
        if !self.acceptances().is_complete(begin, ends) {
            // A failed request is retried by the next call, until the drain ends.
            for offset in cluster.share_group_offsets(&self.name).unwrap_or_default() {
                let Some(&index) = self.indices.get(&offset.partition) else { continue };
                // Kafka's stored start offset trails the last acknowledgement, but the reported lag is current.
                let start = if offset.lag == 0 { ends[index as usize] } else { offset.start_offset };
                self.acceptances().note_start_offset(index, start);
            }
        }
        if self.acceptances().is_complete(begin, ends) {
            self.is_drained.store(true, Ordering::Release);
        }
    }
}

/// Counters specific to share consumers, in records and over the whole run.
#[derive(Debug, Clone, Default)]
pub struct ShareStats {
    /// Records acquired with a delivery count above 1.
    pub redelivered: u64,
    /// Records acknowledged on a connection that was lost before the response.
    pub unconfirmed: u64,
    /// Records whose acknowledgement failed, by Kafka error code.
    pub acknowledge_errors: BTreeMap<i16, u64>,
    /// Whether an acknowledgement failed in a run that expects neither a restart nor a leader change.
    pub has_failed: bool,
}

impl ShareStats {
    pub fn merge(&mut self, other: &Self) {
        self.redelivered += other.redelivered;
        self.unconfirmed += other.unconfirmed;
        self.has_failed |= other.has_failed;
        crate::stats::add_all(&mut self.acknowledge_errors, &other.acknowledge_errors);
    }

    pub fn describe(&self) -> String {
        let errors: u64 = self.acknowledge_errors.values().sum();
        format!(
            "{} records redelivered, {errors} with acknowledgement errors, {} unconfirmed",
            self.redelivered, self.unconfirmed
        )
    }

    pub fn json(&self) -> Value {
        json!({
            "redelivered_records": self.redelivered,
            "unconfirmed_records": self.unconfirmed,
            "acknowledge_errors": self.acknowledge_errors,
        })
    }
}
