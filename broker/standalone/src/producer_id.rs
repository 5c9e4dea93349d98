//! The producer ids that a standalone broker allocates.
//!
//! A log keeps producer state, and treats a batch with a known id and sequence as a duplicate. If two brokers
//! allocate the same id and a log moves from one to the other, a record is acknowledged but not stored. Kafka
//! counts from 0, so this broker begins at a random id far above that, which also keeps two Thalweg brokers
//! apart.
//!
//! The metadata log may be a restored copy, which lacks the blocks that were allocated later. So each start
//! skips a random number of ids.

use std::ops::Range;

use crate::bounds::{PRODUCER_ID_SKIPS, PRODUCER_ID_STARTS};

/// The first id of a run's first block, given that every id below `next` may be in use. A broker that has counted from 0 jumps to a
/// random start; its producers keep their ids.
pub fn first_block_start(next: i64, random: [u8; 16]) -> i64 {
    let within = |range: Range<i64>| {
        let place = u128::from_le_bytes(random) % u128::from(range.end.abs_diff(range.start));
        range.start + i64::try_from(place).unwrap_or(0)
    };
    if next < PRODUCER_ID_STARTS.start {
        within(PRODUCER_ID_STARTS)
    } else {
        next + within(PRODUCER_ID_SKIPS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If ids began at 0 as Kafka's do, a Kafka broker that the log is moved to would drop its first
    /// producer's records as duplicates.
    #[test]
    fn producer_ids_begin_at_a_random_high_value() {
        let starts = [0, 1, 2].map(|seed| first_block_start(0, [seed; 16]));
        assert!(starts.iter().all(|start| PRODUCER_ID_STARTS.contains(start)));
        assert!(starts[0] != starts[1] && starts[1] != starts[2]);
        assert_eq!(first_block_start(3000, [1; 16]), starts[1], "after an upgrade");
    }

    /// A broker on a restored metadata log must not reuse the ids of producers that started after the backup.
    #[test]
    fn two_starts_on_the_same_metadata_allocate_different_ids() {
        for next in [PRODUCER_ID_STARTS.start, PRODUCER_ID_STARTS.end + 5000] {
            let starts = [7, 8].map(|seed| first_block_start(next, [seed; 16]));
            assert!(starts.iter().all(|start| PRODUCER_ID_SKIPS.contains(&(start - next))));
            assert_ne!(starts[0], starts[1]);
        }
    }
}
