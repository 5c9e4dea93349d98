//! One partition's log.
//!
//! One shard owns the log, and its state is in memory. Each part of that state has an owner, whose header states its invariants:
//!
//! | module | owns |
//! |---|---|
//! | `state` | every change of the parts below that are in [`LogState`], and the append and flush locks that guard them |
//! | `offsets` | how far the log is appended, committed, visible, written and synced |
//! | `append`, `producers` | admission and offset assignment; sequence numbers and transactions |
//! | `tail`, `commit` | the newest batches in memory; what they need of the journal |
//! | `flush`, `segment`, `index` | writes and syncs; the list of segments; their indexes |
//! | `read`, `cold`, `watch` | reads; the shard's reads of segments, and their spans; those who wait |
//! | `files`, `history`, `tier` | retention, swaps and moves; truncations; the remote part |
//! | `replica` | the role and the leader epoch |
//!
//! `Log`'s methods are in `partition` and at the top of each area, where they take the locks and order the steps. A procedure that only
//! recovery, the storage layer or the library runs, such as [`remove_log`], is a function in the file that argues its crash safety.
//!
//! It deliberately does not depend on topic configuration keys, requests or other partitions.

mod append;
mod cold;
mod commit;
mod files;
mod flush;
mod history;
mod index;
mod offsets;
mod partition;
mod prefetch;
mod producers;
mod read;
mod replica;
mod segment;
mod shield;
mod state;
mod status;
mod tail;
mod tier;
mod watch;

pub use append::atomic::{AtomicError, AtomicPart, AtomicWrite};
pub use append::pending::PendingAppend;
pub use append::produce::{Appended, Origin};
pub use append::replay::{Replayed, replay_into_segments, write_full_chunks, write_tail};
pub use append::traffic::Traffic;
pub use cold::{ColdReader, ColdTotals};
pub use commit::spill::{resume_after_spill, spill_in_recovery, spill_unflushed};
pub use commit::tombstone::leave_tombstone;
pub use files::backup::{CommittedCut, LogCut};
pub use files::compact::SegmentInfo;
pub use files::cutover::cut_over;
pub use files::deletion::unlink_all;
pub use files::remove::{close_permanently, remove_log};
pub use files::replace::{CleanedSegment, Replacement, create_cleaned, discard_cleaned, replace_segments};
pub use files::retention::{apply_retention, finish_retention, newest_timestamp};
pub use files::throttle::Throttle;
pub use files::{Files, PinExclusion, SegmentPin, relocation};
pub use flush::shutdown::flush_for_shutdown;
pub use flush::sync::Checkpointed;
pub use flush::writer::{Goal, Written};
pub use history::amend::store_state;
pub use history::purge::{free_deleted_records, has_deleted_records};
pub use history::removals::{NewEnd, Removal};
pub use history::rewind::{RewindError, reset_to, rewind_to};
pub use index::writer::spill_indexes;
pub use partition::Log;
pub use prefetch::Upcoming;
pub use producers::budget::ProducerBudget;
pub use producers::rescan::{Rescan, rebuild_epochs};
pub use producers::transaction_index::TransactionIndexes;
pub use producers::verification::VerificationGuard;
pub use read::file_range::FileRange;
pub use read::large::check_memory;
pub use read::lookup::TimestampedOffset;
pub use read::slice::{Isolation, LogSlice, ReadRequest};
pub use replica::LogRole;
pub(crate) use segment::state::{Index, Phase, Segment};
pub use state::{AppendLock, LogState};
pub use tail::cache::TailCache;
pub use thalweg_engine_format::format::names::FileKind;
pub use thalweg_engine_format::options::{
    self, AppendOptions, CompressionLevels, Durability, LogOptions, TimestampType, Validation,
};
pub use thalweg_engine_format::record::{
    BatchHeaderBytes, blocking, compress, compress_batch, decompress, decompress_message_set,
    decompression_permit, first_batch, is_legacy_format,
};
pub use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed, Unflushed};
pub use thalweg_engine_format::state::{
    Anchor, EpochEnd, EpochHistory, EpochStart, LogIdentity, LogPosition, OpenTransaction, Produced,
    ProducedBatch, ProducerEntry, ProducerMarker, ProducerState, Producers, TransactionMarker, Transactions,
    epoch, producer,
};
pub use thalweg_engine_journal::segment_scan::SegmentScan;
pub use tier::Tiering;
pub use tier::export::{LocalSegment, SegmentExport, SegmentIndexes};
pub use watch::{LogWatch, WatchSet};

pub use crate::volume::TailShare;
