//! The canaries by their released names, and those that the engine's tests use. Each is described in the `canary.rs` of the crate that
//! has its rule.

thalweg_engine_core::canaries! {
    /// A safety rule that can be disabled.
    #[non_exhaustive]
    pub enum Canary {
        AcknowledgedBeforeStored, AgeFromFileTime, AnchorNotCompared, BrokenLinkIgnored, DamagedReplicaLeads,
        DeleteRecordsOnLeaderOnly, DeletionErasesEpoch, DerivedFilesNotRebuilt, EmptyEpochKept, EmptyReplicaLeads,
        EmptySegmentHidesGap, EpochChangeFailsWrites, EvictedPagesTrusted, EvictedRangeNotValidated,
        FirstBatchReplicatedEarly, FullDiskLeads, HeldFileEndsLog, HeldFileReplaced, HeldRecordsHidden,
        HighWatermarkIgnoresMinIsr, HighWatermarkPassesLeader, InFlightRecordsSkipped, InitializationKeepsEpoch,
        IsrShrinksBeforeCommit, LateRequestApplied, LatestOffsetGoesBack, LinksNotFollowed,
        MissingDirectoryForgotten, MissingJournalIgnored, PartitionAssignedBeforeRevoked, ProducerStateNotRebuilt,
        RemovalNotRecorded, RestartedLeaderKeepsEpoch, RestoredSegmentsDeleted, RetentionWithDefaults,
        SegmentsNotCompared, SentPagesTruncated, SettingsOverwritten, SharedFileRecreated, SharedFileTruncated,
        SharedJournalReused, SharedSegmentOverwritten, SoleIsrMemberReplicatesEarly, StaleBrokerEpochJoinsIsr,
        StaleCheckpointTrusted, StaleDeletionMarkKept, StaleProgressJoinsIsr, TornBatchCountsAsCopy,
        UnclearProposalForgotten, UnknownTopicIsDeleted, ZeroedBlockEndsSegment,
    }
}
