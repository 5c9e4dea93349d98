//! The owner of a log's role among its partition's replicas. Replication sets it; appends, reads and retention ask for it.
//!
//! Invariant: the epoch and the leadership change together, and a new epoch begins without early replication. That takes no lock, so
//! an append checks the role in the step in which it assigns offsets.

use std::cell::Cell;

use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::unit::Offset;

pub(crate) struct Replica {
    role: Cell<LogRole>,
    /// Followers may fetch batches before they are committed.
    replicates_early: Cell<bool>,
    /// Whether the log was loaded at the startup of a cluster member and has not become leader or follower yet.
    awaits_role: Cell<bool>,
    /// The partition has other replicas.
    has_peers: Cell<bool>,
    end_at_open: Option<Offset>,
}

/// A log's leader epoch, and whether this broker leads in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogRole {
    leader_epoch: i32,
    leads: bool,
}

impl Replica {
    pub fn new(seed: &LogSeed, leader_epoch: i32) -> Replica {
        let role = Cell::new(LogRole { leader_epoch, leads: seed.high_watermark.is_none() });
        let end_at_open = (seed.corruption.is_none() && seed.unflushed.is_none()).then_some(seed.end());
        let (replicates_early, awaits_role, has_peers) = Default::default();
        Replica { role, replicates_early, awaits_role, has_peers, end_at_open }
    }

    pub fn leads(&self) -> bool {
        self.role.get().leads
    }

    pub fn role(&self) -> LogRole {
        self.role.get()
    }

    pub fn leader_epoch(&self) -> i32 {
        self.role.get().leader_epoch
    }

    pub fn begin_epoch(&self, leader_epoch: i32, leads: bool) {
        self.role.set(LogRole { leader_epoch, leads });
        self.awaits_role.set(false);
        self.replicates_early.set(false);
    }

    pub fn replicates_early(&self) -> bool {
        self.replicates_early.get()
    }

    pub fn allow_early_replication(&self, is_allowed: bool) {
        self.replicates_early.set(is_allowed);
    }

    pub fn has_peers(&self) -> bool {
        self.has_peers.get()
    }

    pub fn set_has_peers(&self, has_peers: bool) {
        self.has_peers.set(has_peers);
    }

    pub fn await_role(&self) {
        self.awaits_role.set(true);
    }

    /// Whether retention must keep the segment at `base_offset` of a log that ends at `end`: the log has no role yet, and no later
    /// segment has a batch. `bases` are those of all segments.
    pub fn keeps_for_epoch(
        &self,
        base_offset: Offset,
        mut bases: impl Iterator<Item = Offset>,
        end: Offset,
    ) -> bool {
        self.awaits_role.get() && !bases.any(|next| (base_offset + 1..end).contains(&next))
    }

    pub fn end_at_open(&self) -> Option<Offset> {
        self.end_at_open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_keeps_the_last_batch_until_the_first_epoch_which_ends_early_replication() {
        let replica = Replica::new(&LogSeed::default(), 0);
        let kept = || {
            [0, 10].map(|base_offset| {
                replica.keeps_for_epoch(
                    Offset::new(base_offset),
                    [0, 10, 20].map(Offset::new).into_iter(),
                    Offset::new(20),
                )
            })
        };
        replica.await_role();
        replica.allow_early_replication(true);
        assert_eq!(kept(), [false, true]);
        replica.begin_epoch(3, false);
        assert_eq!((kept(), replica.replicates_early(), replica.leads()), ([false, false], false, false));
    }
}
