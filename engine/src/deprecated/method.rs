//! The released names of renamed methods.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use crate::disk::{Claim, DiskSpace, FailedMark};
use crate::error::{AppendError, IoFailure, ReadError};
use crate::format::transaction_index::AbortedTransaction;
use crate::id::{PartitionId, ShardId, TopicPartition};
use crate::io::sim::{FaultId, RunError, SimRunner, SimWorld};
use crate::io::{AlignedBuf, EpollDriver, KernelTls, Monotonic, RecordType, TlsKey, UringDriver};
use crate::journal::Journal;
use crate::journal::scan::{FoundCommit, Scan, ValidCommits};
use crate::log::{
    Appended, EpochEnd, EpochHistory, Isolation, Log, OpenTransaction, Producers, Segment, TailCache,
    TimestampedOffset, TransactionMarker, Transactions, VerificationGuard,
};
use crate::reactor::sync::Semaphore;
use crate::reactor::{Io, MeshEnd, Socket};
use crate::runtime::CleanStop;
use crate::storage::Storage;
use crate::volume::Volume;

#[doc(hidden)]
impl AlignedBuf {
    #[deprecated(since = "0.2.0", note = "renamed to `copy_non_temporal`")]
    pub fn stream(&mut self, at: usize, bytes: &[u8]) {
        self.copy_non_temporal(at, bytes)
    }
}

#[doc(hidden)]
impl DiskSpace {
    #[deprecated(since = "0.2.0", note = "renamed to `fits_above_reserve`")]
    pub fn has_beside_reserve(&self, bytes: u64) -> bool {
        self.fits_above_reserve(bytes)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `discarded`")]
    pub fn written(&self, bytes: u64) {
        self.discarded(bytes)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `timed_write`")]
    pub async fn awaited<T>(&self, write: impl Future<Output = T>) -> T {
        self.timed_write(write).await
    }
}

#[doc(hidden)]
impl EpochHistory {
    #[deprecated(since = "0.2.0", note = "renamed to `assign`")]
    pub fn note(&mut self, epoch: i32, offset: i64) {
        self.assign(epoch, offset)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `truncate_from_end`")]
    pub fn trim_above(&mut self, end: i64) {
        self.truncate_from_end(end)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `truncate_from_start`")]
    pub fn trim_below(&mut self, log_start: i64) {
        self.truncate_from_start(log_start)
    }
}

#[doc(hidden)]
impl EpollDriver {
    #[deprecated(since = "0.2.0", note = "renamed to `with_busy_poll`")]
    pub fn lingering(self, window_max: Duration) -> Self {
        self.with_busy_poll(window_max)
    }
}

#[doc(hidden)]
impl FailedMark {
    #[deprecated(since = "0.2.0", note = "renamed to `set`")]
    pub fn note(&self) {
        self.set()
    }
}

#[doc(hidden)]
impl Io {
    #[deprecated(since = "0.2.0", note = "renamed to `cached_now`")]
    pub fn recent(&self) -> Monotonic {
        self.cached_now()
    }
}

#[doc(hidden)]
impl Journal {
    #[deprecated(since = "0.2.0", note = "renamed to `delete_unused_file`")]
    pub async fn give_back(&self) -> bool {
        self.delete_unused_file().await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `note_forced_flush`")]
    pub fn gathered(&self, logs: usize, bytes: u64) {
        self.note_forced_flush(logs, bytes)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `needs_flush`")]
    pub fn is_pressed(&self) -> bool {
        self.needs_flush()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `is_nearly_full`")]
    pub fn is_short(&self) -> bool {
        self.is_nearly_full()
    }
}

#[doc(hidden)]
impl KernelTls {
    #[deprecated(since = "0.2.0", note = "renamed to `probe`")]
    pub fn ask() -> KernelTls {
        Self::probe()
    }
}

#[doc(hidden)]
impl Log {
    #[deprecated(since = "0.2.0", note = "renamed to `set_external_high_watermark`")]
    pub fn let_tell(&self, is_external: bool) {
        self.set_external_high_watermark(is_external)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `advance_high_watermark`")]
    pub fn tell_high_watermark(&self, offset: i64) {
        self.advance_high_watermark(offset)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `end_offset_for_epoch`")]
    pub fn epoch_reach(&self, epoch: i32) -> EpochEnd {
        self.end_offset_for_epoch(epoch)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `append_as_follower`")]
    pub async fn append_copies(self: &Rc<Self>, batches: Bytes) -> Result<i64, AppendError> {
        self.append_as_follower(batches).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `truncate_at_divergence`")]
    pub async fn compare_copies(
        self: &Rc<Self>,
        from: i64,
        batches: &[u8],
    ) -> Result<Option<i64>, AppendError> {
        self.truncate_at_divergence(from, batches).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `has_disk_space`")]
    pub fn has_room(&self) -> bool {
        self.has_disk_space()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `truncate_to`")]
    pub async fn cut(self: &Rc<Self>, end: i64) -> Result<i64, AppendError> {
        self.truncate_to(end).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `truncate_fully_and_start_at`")]
    pub async fn begin_at(self: &Rc<Self>, offset: i64) -> Result<(), AppendError> {
        self.truncate_fully_and_start_at(offset).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `verification_guard`")]
    pub fn transaction_pass(&self, producer_id: i64) -> Option<VerificationGuard> {
        self.verification_guard(producer_id)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `end_transaction_with_epoch_bump`")]
    pub async fn end_transaction_raising_epoch(
        self: &Rc<Self>,
        marker: TransactionMarker,
    ) -> Result<Appended, AppendError> {
        self.end_transaction_with_epoch_bump(marker).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `apply_durability`")]
    pub async fn settle_options(self: &Rc<Self>) -> Result<(), AppendError> {
        self.apply_durability().await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `look_up_timestamp`")]
    pub async fn look_up_time(
        self: &Rc<Self>,
        timestamp_ms: Option<i64>,
        isolation: Isolation,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        self.look_up_timestamp(timestamp_ms, isolation).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `last_stable_offset`")]
    pub fn last_stable(&self) -> i64 {
        self.last_stable_offset()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `open_transaction_offset`")]
    pub fn transaction_of(&self, producer_id: i64) -> Option<i64> {
        self.open_transaction_offset(producer_id)
    }
}

#[doc(hidden)]
impl<C: 'static> MeshEnd<C> {
    #[deprecated(since = "0.2.0", note = "renamed to `for_shards`")]
    pub fn wire(shards: u16) -> Vec<MeshEnd<C>> {
        Self::for_shards(shards)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `for_shards_bounded`")]
    pub fn wire_bounded(shards: u16, calls_per_pair: usize) -> Vec<MeshEnd<C>> {
        Self::for_shards_bounded(shards, calls_per_pair)
    }
}

#[doc(hidden)]
impl PartitionId {
    #[deprecated(since = "0.2.0", note = "renamed to `owning_shard`")]
    pub fn home(self, shards: u16) -> ShardId {
        self.owning_shard(shards)
    }
}

#[doc(hidden)]
impl Producers {
    #[deprecated(since = "0.2.0", note = "renamed to `merge_missing`")]
    pub fn learn(&mut self, others: Producers) {
        self.merge_missing(others)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `truncate_to`")]
    pub fn trim_above(&mut self, end: i64) {
        self.truncate_to(end)
    }
}

#[doc(hidden)]
impl Scan {
    #[deprecated(since = "0.2.0", note = "renamed to `remnant_after`")]
    pub fn ruin_behind(&self, last: Option<&FoundCommit>) -> Option<(&Path, u64)> {
        self.remnant_after(last)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `bytes_of_remnant`")]
    pub async fn bytes_of_ruin(&self, path: &Path, position: u64) -> Result<Bytes, IoFailure> {
        self.bytes_of_remnant(path, position).await
    }

    #[deprecated(since = "0.2.0", note = "renamed to `damaged_after`")]
    pub fn damaged_behind<'s>(
        &'s self,
        expected: u64,
        last: Option<&'s FoundCommit>,
    ) -> impl Iterator<Item = (&'s FoundCommit, &'s str)> {
        self.damaged_after(expected, last)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `durable_sequence`")]
    pub fn attested(&self) -> u64 {
        self.durable_sequence()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `valid_from`")]
    pub fn sound_from<'s>(&'s self, io: &'s Io, needed: u64) -> ValidCommits<'s> {
        self.valid_from(io, needed)
    }
}

#[doc(hidden)]
impl Segment {
    #[deprecated(since = "0.2.0", note = "renamed to `recovered`")]
    pub fn found(base_offset: i64, bytes: u64) -> Segment {
        Self::recovered(base_offset, bytes)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `record_append`")]
    pub fn note(&mut self, total: usize, last_offset: i64, timestamp_ms: i64, now: Monotonic) {
        self.record_append(total, last_offset, timestamp_ms, now)
    }
}

#[doc(hidden)]
impl Semaphore {
    #[deprecated(since = "0.2.0", note = "renamed to `has_waiters`")]
    pub fn is_awaited(&self) -> bool {
        self.has_waiters()
    }
}

#[doc(hidden)]
impl SimRunner {
    #[deprecated(since = "0.2.0", note = "renamed to `run_until_idle`")]
    pub fn run_to_rest(&self, limit: Duration) -> Result<bool, RunError> {
        self.run_until_idle(limit)
    }
}

#[doc(hidden)]
impl SimWorld {
    #[deprecated(since = "0.2.0", note = "renamed to `remove_fault`")]
    pub fn lift(&self, fault: FaultId) {
        self.remove_fault(fault)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `clear_faults`")]
    pub fn lift_all(&self) {
        self.clear_faults()
    }
}

#[doc(hidden)]
impl Socket {
    #[deprecated(since = "0.2.0", note = "renamed to `prepare_kernel_tls`")]
    pub fn offer_tls(&self) -> io::Result<()> {
        self.prepare_kernel_tls()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `enable_kernel_tls`")]
    pub fn encrypt(&mut self, sends: &TlsKey, receives: &TlsKey) -> io::Result<()> {
        self.enable_kernel_tls(sends, receives)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `read_tls_control_record`")]
    pub fn take_record(&self) -> io::Result<(RecordType, Vec<u8>)> {
        self.read_tls_control_record()
    }
}

#[doc(hidden)]
impl Storage {
    #[deprecated(since = "0.2.0", note = "renamed to `start_maintenance`")]
    pub fn maintain(self: &Rc<Self>) {
        self.start_maintenance()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `clean_shutdown_state`")]
    pub fn clean_stop(&self) -> Option<CleanStop> {
        self.clean_shutdown_state()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `failed_removals`")]
    pub fn unremoved(&self) -> Vec<(TopicPartition, PartitionId)> {
        self.failed_removals()
    }
}

#[doc(hidden)]
impl TailCache {
    #[deprecated(since = "0.2.0", note = "renamed to `for_recovery`")]
    pub fn shared_by(logs: usize, bytes_max: usize) -> Rc<TailCache> {
        Self::for_recovery(logs, bytes_max)
    }
}

#[doc(hidden)]
impl Transactions {
    #[deprecated(since = "0.2.0", note = "renamed to `truncate_to`")]
    pub fn cut(&mut self, end: i64) {
        self.truncate_to(end)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `recovered`")]
    pub fn found(
        open: impl IntoIterator<Item = OpenTransaction>,
        stored: impl IntoIterator<Item = AbortedTransaction>,
        noted: impl IntoIterator<Item = AbortedTransaction>,
    ) -> Transactions {
        Self::recovered(open, stored, noted)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `advance_high_watermark`")]
    pub fn settle(&mut self, high_watermark: i64) {
        self.advance_high_watermark(high_watermark)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `unindexed`")]
    pub fn unstored(&self, end: i64) -> Vec<AbortedTransaction> {
        self.unindexed(end)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `mark_indexed`")]
    pub fn note_stored(&mut self, offsets: &Range<i64>) {
        self.mark_indexed(offsets)
    }
}

#[doc(hidden)]
impl UringDriver {
    #[deprecated(since = "0.2.0", note = "renamed to `with_busy_poll`")]
    pub fn lingering(self, window_max: Duration) -> Self {
        self.with_busy_poll(window_max)
    }
}

#[doc(hidden)]
impl Volume {
    #[deprecated(since = "0.2.0", note = "renamed to `needs_flush`")]
    pub fn is_pressed(&self) -> bool {
        self.needs_flush()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `wait_while_writable`")]
    pub async fn unless_refused<T>(
        &self,
        claim: Claim,
        what: impl Future<Output = T>,
    ) -> Result<T, AppendError> {
        self.wait_while_writable(claim, what).await
    }
}
