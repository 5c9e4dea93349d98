//! The released names of renamed methods.

use std::rc::Rc;

use bytes::Bytes;

use crate::disk::Claim;
use crate::error::{AppendError, ReadError};
use crate::io::Monotonic;
use crate::log::{
    Appended, EpochEnd, Isolation, Log, Segment, TailCache, TimestampedOffset, TransactionMarker,
    VerificationGuard,
};
use crate::volume::Volume;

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
impl TailCache {
    #[deprecated(since = "0.2.0", note = "renamed to `for_recovery`")]
    pub fn shared_by(logs: usize, bytes_max: usize) -> Rc<TailCache> {
        Self::for_recovery(logs, bytes_max)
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
