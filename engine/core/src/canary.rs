//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_io::canaries! {
    pub(crate) enum Canary {
        /// A partition behind a dangling or duplicate symbolic link counts as missing or as healthy.
        BrokenLinkIgnored,
        /// Recovery does not rebuild missing or damaged transaction indexes, producer snapshots and leader epoch
        /// checkpoints.
        DerivedFilesNotRebuilt,
        /// Recovery applies a checkpoint to a directory that lacks its last synced batch.
        AnchorNotCompared,
        /// Recovery replays the journal without comparing it with the segment data after the checkpoint.
        SegmentsNotCompared,
        /// Recovery drops the journal's batches of a partition whose directory is missing.
        MissingDirectoryForgotten,
        /// Recovery does not look for missing journal files.
        MissingJournalIgnored,
        /// Recovery trusts a checkpoint that is older than the journals.
        StaleCheckpointTrusted,
        /// Recovery deletes restored segments below the log start offset.
        RestoredSegmentsDeleted,
        /// A gap before an empty last segment does not count as a gap.
        EmptySegmentHidesGap,
        /// A journal entry counts as a copy of a segment's batch although its payload is torn.
        TornBatchCountsAsCopy,
        /// A held file that is set aside is applied although the log then ends before later segments.
        HeldFileEndsLog,
    }
}
