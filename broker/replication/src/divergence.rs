//! Where a follower truncates its log after a leader change (KIP-101, KIP-279, KIP-595).

/// Where an epoch ends in a log: the largest known epoch up to the requested one, and the offset after its last record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EpochEnd {
    pub epoch: i32,
    pub end_offset: i64,
}

/// The offset to which a follower truncates a log that ends at `end`. `leader` is the leader's end of the follower's last epoch,
/// and `local` the follower's end of the epoch that the leader returned. The next fetch may lead to another truncation.
pub(crate) fn truncation_offset(leader: EpochEnd, local: EpochEnd, end: i64) -> i64 {
    match (leader.epoch, local.epoch) {
        // The follower's log has neither that epoch nor an earlier one.
        (_, ..0) => end.min(leader.end_offset),
        (leader_epoch, local_epoch) if leader_epoch == local_epoch => {
            end.min(leader.end_offset).min(local.end_offset)
        }
        // The leader's epoch is not in the follower's log, so the logs may diverge after the follower's
        // preceding epoch.
        _ => end.min(local.end_offset),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch_end(epoch: i32, end_offset: i64) -> EpochEnd {
        EpochEnd { epoch, end_offset }
    }

    #[test]
    fn a_shared_epoch_truncates_to_the_smaller_end_offset() {
        assert_eq!(truncation_offset(epoch_end(3, 70), epoch_end(3, 90), 90), 70);
        assert_eq!(truncation_offset(epoch_end(3, 90), epoch_end(3, 80), 95), 80);
    }

    #[test]
    fn an_epoch_unknown_to_the_follower_truncates_to_the_end_of_the_preceding_one() {
        assert_eq!(truncation_offset(epoch_end(5, 90), epoch_end(3, 60), 80), 60);
    }

    #[test]
    fn without_epochs_the_follower_truncates_to_the_leaders_end_offset() {
        assert_eq!(truncation_offset(epoch_end(5, 40), epoch_end(-1, -1), 80), 40);
    }
}
