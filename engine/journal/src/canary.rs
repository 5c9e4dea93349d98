//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_io::canaries! {
    pub(crate) enum Canary {
        /// Paced deletion truncates a file that has another link or reader.
        SharedFileTruncated,
        /// A journal file is reused although it has another link or reader.
        SharedJournalReused,
        /// A read treats zeros as the end of a closed segment, and does not skip damage.
        ZeroedBlockEndsSegment,
        /// A checkpoint starts its replay at the first commit that the committer needs, whatever other shards need.
        CheckpointIgnoresOtherShards,
        /// The cached journal frees what the committer has released, whatever other shards need.
        ReleaseIgnoresOtherShards,
        /// A held file is replaced by a later one of the same name.
        HeldFileReplaced,
    }
}
