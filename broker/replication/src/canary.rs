//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_core::canaries! {
    pub(crate) enum Canary {
        /// A replica joins the ISR on progress that it reported in an earlier leader epoch.
        StaleProgressJoinsIsr,
        /// A replica in the ISR replaces its lost log with an empty one.
        EmptyReplicaLeads,
        /// A replica whose log is damaged accepts leadership.
        DamagedReplicaLeads,
        /// A leader whose disk is full keeps leadership.
        FullDiskLeads,
        /// A new epoch under the same leader fails the writes that wait for `acks=all`.
        EpochChangeFailsWrites,
        /// A restarted leader continues in the epoch in which followers may have fetched batches that it has lost.
        RestartedLeaderKeepsEpoch,
        /// Followers fetch uncommitted batches from a leader that may be the only member of the ISR.
        SoleIsrMemberReplicatesEarly,
        /// A leader shrinks the ISR to itself before it has committed what followers have fetched.
        IsrShrinksBeforeCommit,
        /// The high watermark advances while the ISR is below `min.insync.replicas`, so an eligible leader replica lacks records.
        HighWatermarkIgnoresMinIsr,
        /// A replica joins the ISR on a fetch of its broker's previous incarnation.
        StaleBrokerEpochJoinsIsr,
        /// A leader stops waiting for a proposed ISR member although the proposal may have succeeded.
        UnclearProposalForgotten,
        /// The replica that succeeds a lost log keeps records that other replicas have deleted.
        SuccessorKeepsDeletedRecords,
        /// A replica whose first segments are missing reports their records as deleted.
        MissingSegmentsCountAsDeleted,
        /// A replica that a reassignment adds counts as new, although the controller has elected it.
        ElectedReplicaCountsAsNew,
        /// A replica of a new partition counts as lost once it is an eligible leader replica.
        NewReplicaCountsAsLost,
        /// An added replica without records reports its directory, although that completes the reassignment.
        ReassignmentCompletedWithoutLog,
        /// A follower that fetches ahead reports records as stored that it has not committed yet.
        ReceivedCountsAsStored,
        /// A follower appends a response, or takes a new role, before the commit of the last response has ended.
        FollowerRunsAhead,
        /// A partition goes on without a disk that is not mounted, although that may have the only copy of acknowledged records.
        DisplacedLogGivenUp,
        /// A follower copies past tombstones and markers that the leader has removed.
        PurgedTombstonesMissed,
    }
}
