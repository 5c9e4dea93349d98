//! The released names of renamed methods.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::state::{EpochEnd, TransactionMarker};
use thalweg_engine_io::error::{AppendError, ReadError};
use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::renamed;
use thalweg_engine_journal::disk::Claim;

use crate::log::{Appended, Isolation, Log, Segment, TailCache, TimestampedOffset, VerificationGuard};
use crate::volume::Volume;

#[doc(hidden)]
impl Log {
    renamed! {
        fn let_tell(self: &Self, is_external: bool) = set_external_high_watermark;
        fn tell_high_watermark(self: &Self, offset: i64) = advance_high_watermark;
        fn epoch_reach(self: &Self, epoch: i32) -> EpochEnd = end_offset_for_epoch;
        fn has_room(self: &Self) -> bool = has_disk_space;
        fn transaction_pass(self: &Self, producer_id: i64) -> Option<VerificationGuard> = verification_guard;
        fn last_stable(self: &Self) -> i64 = last_stable_offset;
        fn transaction_of(self: &Self, producer_id: i64) -> Option<i64> = open_transaction_offset;
    }
    renamed! {
        async fn append_copies(self: &Rc<Self>, batches: Bytes) -> Result<i64, AppendError> = append_as_follower;
        async fn compare_copies(self: &Rc<Self>, from: i64, batches: &[u8]) -> Result<Option<i64>, AppendError> = truncate_at_divergence;
        async fn cut(self: &Rc<Self>, end: i64) -> Result<i64, AppendError> = truncate_to;
        async fn begin_at(self: &Rc<Self>, offset: i64) -> Result<(), AppendError> = truncate_fully_and_start_at;
        async fn settle_options(self: &Rc<Self>) -> Result<(), AppendError> = apply_durability;
        async fn end_transaction_raising_epoch(self: &Rc<Self>, marker: TransactionMarker)
            -> Result<Appended, AppendError> = end_transaction_with_epoch_bump;
        async fn look_up_time(self: &Rc<Self>, timestamp_ms: Option<i64>, isolation: Isolation)
            -> Result<Option<TimestampedOffset>, ReadError> = look_up_timestamp;
    }
}

#[doc(hidden)]
impl Segment {
    renamed! {
        fn found(base_offset: i64, bytes: u64) -> Segment = recovered;
        fn note(self: &mut Self, total: usize, last_offset: i64, timestamp_ms: i64, now: Monotonic) = record_append;
    }
}

#[doc(hidden)]
impl TailCache {
    renamed! { fn shared_by(logs: usize, bytes_max: usize) -> Rc<TailCache> = for_recovery; }
}

#[doc(hidden)]
impl Volume {
    renamed! { fn is_pressed(self: &Self) -> bool = needs_flush; }

    #[deprecated(since = "0.2.0", note = "renamed to `wait_while_writable`")]
    pub async fn unless_refused<T>(
        &self,
        claim: Claim,
        what: impl Future<Output = T>,
    ) -> Result<T, AppendError> {
        self.wait_while_writable(claim, what).await
    }
}
