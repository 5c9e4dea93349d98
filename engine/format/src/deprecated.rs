//! The released names of renamed methods.

use std::ops::Range;

use crate::format::transaction_index::AbortedTransaction;
use crate::state::{EpochHistory, OpenTransaction, Producers, Transactions};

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
