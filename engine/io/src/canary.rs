//! Known faults that the cluster simulation switches on, one at a time, to prove that it finds them.
//!
//! Each [`Canary`] disables one safety rule at the place that enforces it. Release builds contain none of them:
//! without debug assertions [`Canary::is_active`] is the constant `false`.

use std::cell::Cell;

/// A safety rule that can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Canary {
    /// A former leader keeps the epoch in which it wrote nothing.
    EmptyEpochKept,
    /// A replica joins the ISR on progress that it reported in an earlier leader epoch.
    StaleProgressJoinsIsr,
    /// Retention runs before the topic's settings are known.
    RetentionWithDefaults,
    /// A truncation does not rebuild producer and transaction state.
    ProducerStateNotRebuilt,
    /// The transaction coordinator treats a topic that is not in its metadata yet as deleted.
    UnknownTopicIsDeleted,
    /// A replica in the ISR replaces its lost log with an empty one.
    EmptyReplicaLeads,
    /// A replica whose log is damaged accepts leadership.
    DamagedReplicaLeads,
    /// A leader whose disk is full keeps leadership.
    FullDiskLeads,
    /// A setting is altered in the broker's cached copy, which then overwrites ZooKeeper's.
    SettingsOverwritten,
    /// A new epoch under the same leader fails the writes that wait for `acks=all`.
    EpochChangeFailsWrites,
    /// A new leader responds to ListOffsets before its high watermark has caught up.
    LatestOffsetGoesBack,
    /// DeleteRecords does not wait for followers.
    DeleteRecordsOnLeaderOnly,
    /// The controller keeps the deletion mark of a topic that does not exist.
    StaleDeletionMarkKept,
    /// A restarted leader continues in the epoch in which followers may have fetched batches that it has lost.
    RestartedLeaderKeepsEpoch,
    /// Followers fetch uncommitted batches before the log has a committed batch of the epoch.
    FirstBatchReplicatedEarly,
    /// A deletion removes the epoch's last committed batch while followers can fetch uncommitted ones.
    DeletionErasesEpoch,
    /// Followers fetch uncommitted batches from a leader that may be the only member of the ISR.
    SoleIsrMemberReplicatesEarly,
    /// A leader shrinks the ISR to itself before it has committed what followers have fetched.
    IsrShrinksBeforeCommit,
    /// The high watermark does not wait for the leader's own commit.
    HighWatermarkPassesLeader,
    /// A controller's request is applied although later ones have overtaken it.
    LateRequestApplied,
    /// A member of a consumer group gets a partition that its previous owner has not revoked.
    PartitionAssignedBeforeRevoked,
    /// The response to a share acknowledgement is sent before the acknowledgement is stored.
    AcknowledgedBeforeStored,
    /// A share partition's new leader skips the records that were in flight.
    InFlightRecordsSkipped,
    /// An initialization of share state is repeated with the same state epoch.
    InitializationKeepsEpoch,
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
    /// A transaction coordinator confirms a repeated request from its memory, although it may have been replaced.
    RetryConfirmedFromMemory,
    /// A coordinator does not tell the partitions that its marker must raise the producer's epoch.
    LateMarkerAccepted,
    /// A new transaction coordinator writes the markers of a decision that its followers do not have yet.
    MarkersBeforeReplication,
    /// Paced deletion truncates a file that has another link or reader.
    SharedFileTruncated,
    /// A file is created by truncating one of that name that has another link or reader.
    SharedFileRecreated,
    /// A journal file is reused although it has another link or reader.
    SharedJournalReused,
    /// A segment that has another link is written and truncated in place after a start.
    SharedSegmentOverwritten,
    /// A directory listing describes a symbolic link instead of its target.
    LinksNotFollowed,
    /// A partition behind a dangling or duplicate symbolic link counts as missing or as healthy.
    BrokenLinkIgnored,
    /// Recovery does not rebuild missing or damaged transaction indexes, producer snapshots and leader epoch
    /// checkpoints.
    DerivedFilesNotRebuilt,
    /// A read treats zeros as the end of a closed segment, and does not skip damage.
    ZeroedBlockEndsSegment,
    /// Retention takes the age of the active segment from its file's modification time after a restart.
    AgeFromFileTime,
    /// Recovery applies a checkpoint to a directory that lacks its last synced batch.
    AnchorNotCompared,
    /// Recovery replays the journal without comparing it with the segment data after the checkpoint.
    SegmentsNotCompared,
    /// Recovery drops the journal's batches of a partition whose directory is missing.
    MissingDirectoryForgotten,
    /// A partition gets an empty log although records of its missing directory are held.
    HeldRecordsHidden,
    /// A removal leaves no tombstone, so that recovery holds the records of a deleted partition.
    RemovalNotRecorded,
    /// Recovery does not look for missing journal files.
    MissingJournalIgnored,
    /// Recovery trusts a checkpoint that is older than the journals.
    StaleCheckpointTrusted,
    /// Recovery deletes restored segments below the log start offset.
    RestoredSegmentsDeleted,
    /// Pages that the kernel has evicted and read ahead again count as validated.
    EvictedPagesTrusted,
    /// A response whose pages were evicted is read again and sent without validation.
    EvictedRangeNotValidated,
    /// A truncation changes a segment in place although sockets may hold its pages.
    SentPagesTruncated,
    /// A held file is replaced by a later one of the same name.
    HeldFileReplaced,
    /// A gap before an empty last segment does not count as a gap.
    EmptySegmentHidesGap,
    /// A replica that a reassignment adds counts as new, although the controller has elected it.
    ElectedReplicaCountsAsNew,
    /// A replica of a new partition counts as lost once it is an eligible leader replica.
    NewReplicaCountsAsLost,
    /// An added replica without records reports its directory, although that completes the reassignment.
    ReassignmentCompletedWithoutLog,
    /// A journal entry counts as a copy of a segment's batch although its payload is torn.
    TornBatchCountsAsCopy,
    /// A held file that is set aside is applied although the log then ends before later segments.
    HeldFileEndsLog,
    /// A stray log that cannot be renamed at the start keeps its name.
    StrayRenameNotRetried,
}

thread_local! {
    static ACTIVE: Cell<Option<Canary>> = const { Cell::new(None) };
}

impl Canary {
    /// Whether this build has canaries.
    pub const ARE_BUILT_IN: bool = cfg!(debug_assertions);

    /// Whether the rule is disabled on this thread.
    #[inline]
    pub fn is_active(self) -> bool {
        Canary::ARE_BUILT_IN && ACTIVE.get() == Some(self)
    }

    /// Disables the rule on this thread, and enables all others.
    pub fn activate(self) {
        ACTIVE.set(Some(self));
    }
}
