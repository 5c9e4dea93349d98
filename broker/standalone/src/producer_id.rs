//! The producer ids that a standalone broker hands out.
//!
//! A log remembers its producers, and takes a batch with a known id and sequence for a duplicate. If two brokers hand out the
//! same id and a log moves from one to the other, a record is acknowledged and not stored. Kafka counts from 0, so this broker
//! begins at a random id far above that, which also keeps two Thalweg brokers apart.

use crate::bounds::PRODUCER_ID_STARTS;

/// The first id of the next block, given that every id below `next` may be in use. A broker that has counted from 0 jumps to a
/// random start; its producers keep their ids.
pub(crate) fn block_start(next: i64, random: [u8; 16]) -> i64 {
    if next >= PRODUCER_ID_STARTS.start {
        return next;
    }
    let places = PRODUCER_ID_STARTS.end.abs_diff(PRODUCER_ID_STARTS.start);
    let place = u128::from_le_bytes(random) % u128::from(places);
    PRODUCER_ID_STARTS.start + i64::try_from(place).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ids began at 0, as Kafka's do: the first producer of a Kafka that the log was moved to lost its records.
    #[test]
    fn a_server_begins_where_no_other_one_does() {
        let starts = [0, 1, 2].map(|seed| block_start(0, [seed; 16]));
        assert!(starts.iter().all(|start| PRODUCER_ID_STARTS.contains(start)));
        assert!(starts[0] != starts[1] && starts[1] != starts[2]);
        assert_eq!(block_start(3000, [1; 16]), starts[1], "after an upgrade");
    }

    #[test]
    fn then_it_counts() {
        for next in [PRODUCER_ID_STARTS.start, PRODUCER_ID_STARTS.end + 5000] {
            assert_eq!(block_start(next, [7; 16]), next);
        }
    }
}
