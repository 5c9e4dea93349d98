//! Where a follower truncates its log after a leader change (KIP-101, KIP-279, KIP-595).

use thalweg_engine_core::log::EpochEnd;
use thalweg_engine_core::unit::Offset;

/// The offset to which a follower truncates a log that ends at `end`. `leader` is the leader's end of the follower's last epoch,
/// and `local` the follower's end of the epoch that the leader returned. The next fetch may lead to another truncation.
pub(crate) fn truncation_offset(leader: EpochEnd, local: EpochEnd, end: Offset) -> Offset {
    end.min(Offset::new(match local.epoch {
        // The follower's log has neither that epoch nor an earlier one.
        ..0 => leader.end_offset,
        epoch if epoch == leader.epoch => leader.end_offset.min(local.end_offset),
        // The leader's epoch is not in the follower's log, so the logs may diverge after the follower's
        // preceding epoch.
        _ => local.end_offset,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch_end(epoch: i32, end_offset: i64) -> EpochEnd {
        EpochEnd { epoch, end_offset }
    }

    #[test]
    fn a_shared_epoch_truncates_to_the_smaller_end_offset() {
        assert_eq!(truncation_offset(epoch_end(3, 70), epoch_end(3, 90), Offset::new(90)).get(), 70);
        assert_eq!(truncation_offset(epoch_end(3, 90), epoch_end(3, 80), Offset::new(95)).get(), 80);
    }

    #[test]
    fn an_epoch_unknown_to_the_follower_truncates_to_the_end_of_the_preceding_one() {
        assert_eq!(truncation_offset(epoch_end(5, 90), epoch_end(3, 60), Offset::new(80)).get(), 60);
    }

    #[test]
    fn without_epochs_the_follower_truncates_to_the_leaders_end_offset() {
        assert_eq!(truncation_offset(epoch_end(5, 40), epoch_end(-1, -1), Offset::new(80)).get(), 40);
    }
}
