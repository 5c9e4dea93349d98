//! The safety rules that these tests disable. Each is described in the `canary.rs` of the crate that has it.

thalweg_engine_core::canaries! {
    pub enum Canary {
        AgeFromFileTime, AnchorNotCompared, BrokenLinkIgnored, CheckpointIgnoresOtherShards,
        DerivedFilesNotRebuilt, EmptySegmentHidesGap,
        EvictedPagesTrusted, EvictedRangeNotValidated, HeldFileEndsLog, HeldFileReplaced, HeldRecordsHidden,
        LinksNotFollowed, MissingDirectoryForgotten, MissingJournalIgnored, MovedLogForgotten,
        MovesRestarted, OldEntriesKeptByMove,
        ReleaseIgnoresOtherShards, RemovalNotRecorded,
        RestoredSegmentsDeleted, SegmentsNotCompared, SentPagesTruncated, SharedFileRecreated,
        SharedFileTruncated, SharedJournalReused, SharedSegmentOverwritten, StaleCheckpointTrusted,
        TornBatchCountsAsCopy, ZeroedBlockEndsSegment,
    }
}
