//! Consumers as the members of a consumer group that commits its offsets (`--commit`).
//!
//! Each member has a thread for its [`heartbeat`]s, rebalances and commits, and a task on a worker that fetches. The
//! thread gives the task a [`Lease`] on its partitions. The task counts a response only while it holds the lease, so
//! a rebalance hands each partition over at an exact offset. [`membership`] starts and ends all of that.

mod coordinator;
mod heartbeat;
mod membership;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Consumer, Share, locked};
use crate::plan::Window;
use crate::stats::add_all;
pub use membership::{APIS, GroupMembership, GroupOptions, delete, numbered};

const UNASSIGNED_PAUSE: Duration = Duration::from_millis(10);

/// The state of one group that its members' threads and tasks share.
#[derive(Debug)]
pub struct ConsumerGroup {
    name: String,
    slots: Vec<Mutex<Slot>>,
    /// The next offset to read, for each partition index of the run.
    positions: Vec<AtomicI64>,
    /// A member has met an error that no retry can fix.
    is_left: AtomicBool,
}

#[derive(Debug, Default)]
pub struct Slot {
    /// Rises with each revocation.
    epoch: u64,
    /// The member's generation and partition indices; `None` during a rebalance.
    assignment: Option<(i32, Vec<u32>)>,
}

/// A member's right to read the partitions of one assignment.
pub struct Lease {
    group: Arc<ConsumerGroup>,
    member: usize,
    epoch: u64,
}

impl Lease {
    /// Keeps the lease from being revoked while the guard lives; `None` if it has been.
    pub fn hold(&self) -> Option<MutexGuard<'_, Slot>> {
        Some(locked(&self.group.slots[self.member])).filter(|slot| slot.epoch == self.epoch)
    }

    pub fn position(&self, index: u32) -> i64 {
        self.group.positions[index as usize].load(Ordering::Relaxed)
    }

    pub fn advance(&self, index: u32, offset: i64) {
        self.group.positions[index as usize].fetch_max(offset, Ordering::Relaxed);
    }
}

/// Reads whatever `member` is assigned, until the run needs no more of it.
pub async fn consume(
    share: Share,
    group: Arc<ConsumerGroup>,
    member: usize,
    window: &Window,
) -> io::Result<()> {
    loop {
        let (epoch, assignment) = {
            let slot = locked(&group.slots[member]);
            (slot.epoch, slot.assignment.clone())
        };
        match assignment {
            Some((_, partitions)) if !partitions.is_empty() => {
                let lease = Lease { group: group.clone(), member, epoch };
                Consumer::leased(share.with(partitions, lease), window).await?;
                if locked(&group.slots[member]).epoch == epoch {
                    return Ok(());
                }
            }
            None if group.is_left.load(Ordering::Relaxed) => {
                return Err(io::Error::other(format!("it has left group {}", group.name)));
            }
            None if share.plan.traffic.producers > 0 => tokio::time::sleep(UNASSIGNED_PAUSE).await,
            _ if share.has_nothing_left(window, false, std::iter::empty()) => return Ok(()),
            _ => tokio::time::sleep(UNASSIGNED_PAUSE).await,
        }
    }
}

/// What the groups of a run did from its warm-up to its end.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct GroupStats {
    pub commits: u64,
    /// Failed commits, by Kafka error code.
    pub commit_errors: BTreeMap<i16, u64>,
    pub rebalances: u64,
}

impl GroupStats {
    pub fn merge(&mut self, other: &Self) {
        self.commits += other.commits;
        self.rebalances += other.rebalances;
        add_all(&mut self.commit_errors, &other.commit_errors);
    }

    pub fn describe(&self) -> String {
        let failed: u64 = self.commit_errors.values().sum();
        format!("{} commits, {failed} failed, {} rebalances", self.commits, self.rebalances)
    }
}
