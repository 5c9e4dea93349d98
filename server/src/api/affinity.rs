//! Tracks whether all partitions that a connection uses are on one other shard, to which the connection should then move.

use std::cell::Cell;

use thalweg_engine_core::id::ShardId;

use crate::bounds::{AFFINITY_BYTES_MAX, AFFINITY_REQUESTS_MIN};

/// Counts a connection's consecutive requests whose partitions were all on the same other shard.
#[derive(Default)]
pub(crate) struct ShardAffinity {
    latest: Cell<Option<(ShardId, u32)>>,
    fetch_session: Cell<i32>,
}

impl ShardAffinity {
    /// Records the owning shards of a request's partitions.
    pub(crate) fn note(&self, here: ShardId, mut owners: impl Iterator<Item = ShardId>) {
        let Some(owner) = owners.next() else { return };
        let is_remote = owner != here && owners.all(|other| other == owner);
        let before = self.latest.get().filter(|(to, _)| *to == owner).map_or(0, |(_, count)| count);
        self.latest.set(is_remote.then(|| (owner, before.saturating_add(1))));
    }

    /// Records the record bytes of the latest request or its response. A large one resets the count.
    pub(crate) fn carried(&self, bytes: usize) {
        if bytes > AFFINITY_BYTES_MAX {
            self.latest.set(None);
        }
    }

    /// Records the client's fetch session id; 0 for none.
    pub(crate) fn note_fetch_session(&self, id: i32) {
        self.fetch_session.set(id);
    }

    /// The fetch session that moves with the connection; 0 for none.
    pub(crate) fn fetch_session(&self) -> i32 {
        self.fetch_session.get()
    }

    /// The shard to which the connection should move, if any.
    pub(crate) fn destination(&self) -> Option<ShardId> {
        self.latest.get().filter(|(_, count)| *count >= AFFINITY_REQUESTS_MIN).map(|(to, _)| to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: ShardId = ShardId(0);

    fn note(affinity: &ShardAffinity, owners: &[u16]) {
        affinity.note(HERE, owners.iter().map(|owner| ShardId(*owner)));
    }

    #[test]
    fn only_a_connection_that_keeps_using_one_other_shard_moves() {
        let affinity = ShardAffinity::default();
        for _ in 1..AFFINITY_REQUESTS_MIN {
            note(&affinity, &[2, 2]);
            affinity.carried(AFFINITY_BYTES_MAX);
            note(&affinity, &[]);
        }
        assert_eq!(affinity.destination(), None);
        note(&affinity, &[2]);
        assert_eq!(affinity.destination(), Some(ShardId(2)));
    }

    #[test]
    fn a_request_for_another_shard_resets_the_count() {
        for other in [&[0][..], &[1], &[2, 1], &[2, 0]] {
            let affinity = ShardAffinity::default();
            (1..AFFINITY_REQUESTS_MIN).for_each(|_| note(&affinity, &[2]));
            note(&affinity, other);
            note(&affinity, &[2]);
            assert_eq!(affinity.destination(), None, "{other:?}");
        }
    }

    #[test]
    fn a_connection_with_large_requests_does_not_move() {
        let affinity = ShardAffinity::default();
        (0..AFFINITY_REQUESTS_MIN).for_each(|_| note(&affinity, &[2]));
        affinity.carried(AFFINITY_BYTES_MAX + 1);
        assert_eq!(affinity.destination(), None);
    }
}
