//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_core::canaries! {
    pub(crate) enum Canary {
        /// A new leader responds to ListOffsets before its high watermark has caught up.
        LatestOffsetGoesBack,
        /// DeleteRecords does not wait for followers.
        DeleteRecordsOnLeaderOnly,
    }
}
