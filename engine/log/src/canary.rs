//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_io::canaries! {
    pub(crate) enum Canary {
        /// A former leader keeps the epoch in which it wrote nothing.
        EmptyEpochKept,
        /// Retention runs before the topic's settings are known.
        RetentionWithDefaults,
        /// A truncation does not rebuild producer and transaction state.
        ProducerStateNotRebuilt,
        /// Followers fetch uncommitted batches before the log has a committed batch of the epoch.
        FirstBatchReplicatedEarly,
        /// A deletion removes the epoch's last committed batch while followers can fetch uncommitted ones.
        DeletionErasesEpoch,
        /// The high watermark does not wait for the leader's own commit.
        HighWatermarkPassesLeader,
        /// A segment that has another link is written and truncated in place after a start.
        SharedSegmentOverwritten,
        /// A read treats zeros as the end of a closed segment, and does not skip damage.
        ZeroedBlockEndsSegment,
        /// Retention takes the age of the active segment from its file's modification time after a restart.
        AgeFromFileTime,
        /// A removal leaves no tombstone, so that recovery holds the records of a deleted partition.
        RemovalNotRecorded,
        /// Pages that the kernel has evicted and read ahead again count as validated.
        EvictedPagesTrusted,
        /// A response whose pages were evicted is read again and sent without validation.
        EvictedRangeNotValidated,
        /// A truncation changes a segment in place although sockets may hold its pages.
        SentPagesTruncated,
    }
}
