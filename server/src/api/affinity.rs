//! Tracks whether all partitions that a connection uses are on one other shard, to which the connection should then move.

use std::cell::Cell;

use thalweg_engine::id::ShardId;

use crate::bounds::{AFFINITY_BYTES_MAX, AFFINITY_REQUESTS_MIN};

/// The requests in a row whose partitions were all on one other shard.
#[derive(Default)]
pub(crate) struct ShardAffinity {
    latest: Cell<Option<(ShardId, u32)>>,
    fetch_session: Cell<i32>,
}

impl ShardAffinity {
    /// Notes where the partitions of a request live.
    pub(crate) fn note(&self, here: ShardId, mut owners: impl Iterator<Item = ShardId>) {
        let Some(owner) = owners.next() else { return };
        let is_remote = owner != here && owners.all(|other| other == owner);
        let before = self.latest.get().filter(|(to, _)| *to == owner).map_or(0, |(_, count)| count);
        self.latest.set(is_remote.then(|| (owner, before.saturating_add(1))));
    }

    /// Notes how many bytes of records went with the latest request, either way.
    pub(crate) fn carried(&self, bytes: usize) {
        if bytes > AFFINITY_BYTES_MAX {
            self.latest.set(None);
        }
    }

    /// Notes the fetch session that the client uses; 0 for none.
    pub(crate) fn note_fetch_session(&self, id: i32) {
        self.fetch_session.set(id);
    }

    /// The fetch session that moves with the connection; 0 for none.
    pub(crate) fn fetch_session(&self) -> i32 {
        self.fetch_session.get()
    }

    /// Where the connection would better be.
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
    fn only_who_asks_one_other_shard_again_and_again_moves() {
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
    fn a_request_for_elsewhere_begins_the_count_anew() {
        for other in [&[0][..], &[1], &[2, 1], &[2, 0]] {
            let affinity = ShardAffinity::default();
            (1..AFFINITY_REQUESTS_MIN).for_each(|_| note(&affinity, &[2]));
            note(&affinity, other);
            note(&affinity, &[2]);
            assert_eq!(affinity.destination(), None, "{other:?}");
        }
    }

    #[test]
    fn who_carries_much_stays() {
        let affinity = ShardAffinity::default();
        (0..AFFINITY_REQUESTS_MIN).for_each(|_| note(&affinity, &[2]));
        affinity.carried(AFFINITY_BYTES_MAX + 1);
        assert_eq!(affinity.destination(), None);
    }
}
