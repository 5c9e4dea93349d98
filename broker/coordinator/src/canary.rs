//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_core::canaries! {
    pub(crate) enum Canary {
        /// The transaction coordinator treats a topic that is not in its metadata yet as deleted.
        UnknownTopicIsDeleted,
        /// A member of a consumer group gets a partition that its previous owner has not revoked.
        PartitionAssignedBeforeRevoked,
        /// An initialization of share state is repeated with the same state epoch.
        InitializationKeepsEpoch,
        /// A transaction coordinator confirms a repeated request from its memory, although it may have been replaced.
        RetryConfirmedFromMemory,
        /// A coordinator does not tell the partitions that its marker must raise the producer's epoch.
        LateMarkerAccepted,
        /// A new transaction coordinator writes the markers of a decision that its followers do not have yet.
        MarkersBeforeReplication,
    }
}
