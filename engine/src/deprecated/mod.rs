//! The released names of renamed items, so that code written for an earlier release keeps compiling.
//!
//! Each module here holds the old names of one public module, which re-exports them. The engine itself uses none of them.

mod method;

pub mod bounds {
    use std::time::Duration;

    #[deprecated(since = "0.2.0", note = "renamed to `EMPTY_COMMIT_AFTER_MS`")]
    pub const ATTEST_AFTER_MS: u64 = crate::bounds::EMPTY_COMMIT_AFTER_MS;
    #[deprecated(since = "0.2.0", note = "renamed to `RESERVE_FILE_BYTES`")]
    pub const BALLAST_BYTES: u64 = crate::bounds::RESERVE_FILE_BYTES;
    #[deprecated(since = "0.2.0", note = "renamed to `RESERVE_FILE_UNUSED_BYTES`")]
    pub const BALLAST_UNUSED_BYTES: u64 = crate::bounds::RESERVE_FILE_UNUSED_BYTES;
    #[deprecated(since = "0.2.0", note = "renamed to `CACHED_JOURNAL_BASE_BYTES`")]
    pub const CACHED_JOURNAL_CALM_BYTES: u64 = crate::bounds::CACHED_JOURNAL_BASE_BYTES;
    #[deprecated(since = "0.2.0", note = "renamed to `CACHED_JOURNAL_GROWTH_FACTOR`")]
    pub const CACHED_JOURNAL_ROOM: u64 = crate::bounds::CACHED_JOURNAL_GROWTH_FACTOR;
    #[deprecated(since = "0.2.0", note = "renamed to `CLEAN_BACKOFF_MIN`")]
    pub const CLEAN_REST_MIN: Duration = crate::bounds::CLEAN_BACKOFF_MIN;
    #[deprecated(since = "0.2.0", note = "renamed to `CLEAN_DISK_SPACE_TIMEOUT`")]
    pub const CLEAN_ROOM_WAIT: Duration = crate::bounds::CLEAN_DISK_SPACE_TIMEOUT;
    #[deprecated(since = "0.2.0", note = "renamed to `CLEAN_DISK_SPACE_RETRY`")]
    pub const CLEAN_ROOM_PAUSE: Duration = crate::bounds::CLEAN_DISK_SPACE_RETRY;
    #[deprecated(since = "0.2.0", note = "renamed to `ALLOCATE_FREE_SPACE_DIVISOR`")]
    pub const ALLOCATE_SHARE_OF_ROOM: u64 = crate::bounds::ALLOCATE_FREE_SPACE_DIVISOR;
    #[deprecated(since = "0.2.0", note = "renamed to `CONCURRENT_COMMIT_BYTES_MIN`")]
    pub const COMMIT_BYTES_WORTH_A_WRITE: usize = crate::bounds::CONCURRENT_COMMIT_BYTES_MIN;
    #[deprecated(since = "0.2.0", note = "renamed to `COMMIT_TIMEOUT_MS`")]
    pub const COMMIT_PATIENCE_MS: u64 = crate::bounds::COMMIT_TIMEOUT_MS;
    #[deprecated(since = "0.2.0", note = "renamed to `LARGE_BATCH_TIMEOUT`")]
    pub const LARGE_BATCH_PATIENCE: Duration = crate::bounds::LARGE_BATCH_TIMEOUT;
    #[deprecated(since = "0.2.0", note = "renamed to `RELOCATION_SWITCH_TIMEOUT_MS`")]
    pub const RELOCATION_PATIENCE_MS: u64 = crate::bounds::RELOCATION_SWITCH_TIMEOUT_MS;
    #[deprecated(since = "0.2.0", note = "renamed to `LARGE_BATCH_HEADROOM_DIVISOR`")]
    pub const LARGE_BATCH_SPARES_SHARE: u64 = crate::bounds::LARGE_BATCH_HEADROOM_DIVISOR;
    #[deprecated(since = "0.2.0", note = "renamed to `CPU_SAMPLE_INTERVAL`")]
    pub const CORE_LOOK_EVERY: Duration = crate::bounds::CPU_SAMPLE_INTERVAL;
    #[deprecated(since = "0.2.0", note = "renamed to `CPU_AVERAGE_WINDOW`")]
    pub const CORE_MEMORY: Duration = crate::bounds::CPU_AVERAGE_WINDOW;
    #[deprecated(since = "0.2.0", note = "renamed to `CONCURRENT_REMOVALS_MAX`")]
    pub const DEPARTURES_MAX: usize = crate::bounds::CONCURRENT_REMOVALS_MAX;
    #[deprecated(since = "0.2.0", note = "renamed to `DISK_LOW_BYTES`")]
    pub const DISK_SHORT_BYTES: u64 = crate::bounds::DISK_LOW_BYTES;
    #[deprecated(since = "0.2.0", note = "renamed to `DISK_SPACE_EVERY_MS_WHEN_LOW`")]
    pub const DISK_SPACE_EVERY_MS_WHEN_SHORT: u64 = crate::bounds::DISK_SPACE_EVERY_MS_WHEN_LOW;
    #[deprecated(since = "0.2.0", note = "renamed to `DIRECT_LINGER_MAX`")]
    pub const GATHERING_MAX: Duration = crate::bounds::DIRECT_LINGER_MAX;
    #[deprecated(since = "0.2.0", note = "renamed to `DIRECT_LINGER_TRIAL_WRITES`")]
    pub const GATHERING_TRIED: u32 = crate::bounds::DIRECT_LINGER_TRIAL_WRITES;
    #[deprecated(since = "0.2.0", note = "renamed to `DIRECT_LINGER_KEPT_WRITES`")]
    pub const GATHERING_KEPT: u32 = crate::bounds::DIRECT_LINGER_KEPT_WRITES;
    #[deprecated(since = "0.2.0", note = "renamed to `DIRECT_LINGER_GAIN_MIN`")]
    pub const GATHERING_WORTH: f64 = crate::bounds::DIRECT_LINGER_GAIN_MIN;
    #[deprecated(since = "0.2.0", note = "renamed to `GROWN_JOURNAL_FLUSH_PERCENT`")]
    pub const GATHERING_PRESSED_PERCENT: u64 = crate::bounds::GROWN_JOURNAL_FLUSH_PERCENT;
    #[deprecated(since = "0.2.0", note = "renamed to `JOURNAL_FLUSH_PERCENT`")]
    pub const JOURNAL_PRESSED_PERCENT: u64 = crate::bounds::JOURNAL_FLUSH_PERCENT;
    #[deprecated(since = "0.2.0", note = "renamed to `JOURNAL_NEARLY_FULL_PERCENT`")]
    pub const JOURNAL_SHORT_PERCENT: u64 = crate::bounds::JOURNAL_NEARLY_FULL_PERCENT;
    #[deprecated(since = "0.2.0", note = "renamed to `JOURNAL_INITIAL_BYTES`")]
    pub const JOURNAL_YOUNG_BYTES: u64 = crate::bounds::JOURNAL_INITIAL_BYTES;
    #[deprecated(since = "0.2.0", note = "renamed to `SPILL_COMMIT_BYTES_MAX`")]
    pub const REST_COMMIT_BYTES_MAX: u64 = crate::bounds::SPILL_COMMIT_BYTES_MAX;
    #[deprecated(since = "0.2.0", note = "renamed to `SHARED_SYNC_GAIN_MIN`")]
    pub const SHARING_WORTH: f64 = crate::bounds::SHARED_SYNC_GAIN_MIN;
    #[deprecated(since = "0.2.0", note = "renamed to `SHARED_SYNC_RETRY`")]
    pub const SHARING_AGAIN: Duration = crate::bounds::SHARED_SYNC_RETRY;
    #[deprecated(since = "0.2.0", note = "renamed to `SLAB_IDLE_TRIMS`")]
    pub const SLABS_LOOKS: u32 = crate::bounds::SLAB_IDLE_TRIMS;
    #[deprecated(since = "0.2.0", note = "renamed to `EFFICIENT_FLUSH_BYTES_MIN`")]
    pub const WRITE_WORTH_BYTES: u64 = crate::bounds::EFFICIENT_FLUSH_BYTES_MIN;
    #[deprecated(since = "0.2.0", note = "renamed to `DECOMPRESSED_BYTES_MAX`")]
    pub const UNPACKED_BYTES_MAX: usize = crate::bounds::DECOMPRESSED_BYTES_MAX;
    #[deprecated(since = "0.2.0", note = "renamed to `DECOMPRESSIONS_MAX`")]
    pub const UNPACKING_MAX: usize = crate::bounds::DECOMPRESSIONS_MAX;
    #[deprecated(since = "0.2.0", note = "renamed to `DECOMPRESS_SLICE_BYTES`")]
    pub const UNPACK_SLICE_BYTES: u64 = crate::bounds::DECOMPRESS_SLICE_BYTES;
}

pub mod disk {
    #[deprecated(since = "0.2.0", note = "renamed to `DiskSpace`")]
    pub type DiskRoom = crate::disk::DiskSpace;
}

pub mod meta_properties {
    #[deprecated(since = "0.2.0", note = "renamed to `has_date_comment`")]
    pub fn is_dated(bytes: &[u8]) -> bool {
        crate::format::meta_properties::has_date_comment(bytes)
    }
}

pub mod topic_id {
    use uuid::Uuid;

    #[deprecated(since = "0.2.0", note = "renamed to `is_random`")]
    pub fn is_drawn(id: Uuid) -> bool {
        crate::format::topic_id::is_random(id)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `from_name`")]
    pub fn of_name(topic: &str) -> Uuid {
        crate::format::topic_id::from_name(topic)
    }
}

pub mod commit {
    use uuid::Uuid;

    #[deprecated(since = "0.2.0", note = "renamed to `is_remnant`")]
    pub fn is_ruin(page: &[u8], journal: Uuid) -> bool {
        crate::journal::commit::is_remnant(page, journal)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `CommitLink`")]
    pub type Follows = crate::journal::commit::CommitLink;
}

pub mod journal {
    #[deprecated(since = "0.2.0", note = "renamed to `spill`")]
    pub mod rest {
        #[deprecated(since = "0.2.0", note = "renamed to `SpillFileId`")]
        pub type RestId = crate::journal::spill::SpillFileId;

        #[deprecated(since = "0.2.0", note = "renamed to `SpillWriter`")]
        pub type RestWriter = crate::journal::spill::SpillWriter;

        #[deprecated(since = "0.2.0", note = "renamed to `SpillReader`")]
        pub type RestReader = crate::journal::spill::SpillReader;

        #[deprecated(since = "0.2.0", note = "renamed to `SpillBatches`")]
        pub type RestPart = crate::journal::spill::SpillBatches;
    }
}

pub mod scan {
    #[deprecated(since = "0.2.0", note = "renamed to `ValidCommits`")]
    pub type SoundCommits<'s> = crate::journal::scan::ValidCommits<'s>;
}

pub mod log {
    use thalweg_protocol::batch::Codec;
    use thalweg_protocol::message_set::Message;

    use crate::reactor::Io;

    #[deprecated(since = "0.2.0", note = "renamed to `VerificationGuard`")]
    pub type TransactionPass = crate::log::VerificationGuard;

    #[deprecated(since = "0.2.0", note = "renamed to `Unflushed`")]
    pub type LeftOut = crate::log::Unflushed;

    #[deprecated(since = "0.2.0", note = "renamed to `decompress`")]
    pub async fn unpack(io: &Io, codec: Codec, body: &[u8]) -> Result<Vec<u8>, String> {
        crate::log::decompress(io, codec, body).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `decompress_message_set`")]
    pub async fn unpack_set(io: &Io, codec: Codec, message: &Message<'_>) -> Result<Vec<u8>, String> {
        crate::log::decompress_message_set(io, codec, message).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `is_legacy_format`")]
    pub fn is_old(records: &[u8]) -> bool {
        crate::log::is_legacy_format(records)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `compress_batch`")]
    pub async fn packed_batch(io: &Io, batch: &[u8], codec: Codec) -> Result<Vec<u8>, String> {
        crate::log::compress_batch(io, batch, codec).await
    }
}

pub mod producer {
    #[deprecated(since = "0.2.0", note = "renamed to `ProducerSequence`")]
    pub type ProducerClaim = crate::log::producer::ProducerSequence;
}

pub mod meter {
    #[deprecated(since = "0.2.0", note = "renamed to `HistogramSnapshot`")]
    pub type Durations = crate::meter::HistogramSnapshot;
}
