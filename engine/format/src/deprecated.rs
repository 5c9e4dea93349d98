//! The released names of renamed methods.

use std::ops::Range;

use thalweg_engine_io::renamed;

use crate::format::transaction_index::AbortedTransaction;
use crate::state::{EpochHistory, OpenTransaction, Producers, Transactions};

#[doc(hidden)]
impl EpochHistory {
    renamed! {
        fn note(self: &mut Self, epoch: i32, offset: i64) = assign;
        fn trim_above(self: &mut Self, end: i64) = truncate_from_end;
        fn trim_below(self: &mut Self, log_start: i64) = truncate_from_start;
    }
}

#[doc(hidden)]
impl Producers {
    renamed! {
        fn learn(self: &mut Self, others: Producers) = merge_missing;
        fn trim_above(self: &mut Self, end: i64) = truncate_to;
    }
}

#[doc(hidden)]
impl Transactions {
    renamed! {
        fn cut(self: &mut Self, end: i64) = truncate_to;
        fn settle(self: &mut Self, high_watermark: i64) = advance_high_watermark;
        fn unstored(self: &Self, end: i64) -> Vec<AbortedTransaction> = unindexed;
        fn note_stored(self: &mut Self, offsets: &Range<i64>) = mark_indexed;
    }

    #[deprecated(since = "0.2.0", note = "renamed to `recovered`")]
    pub fn found(
        open: impl IntoIterator<Item = OpenTransaction>,
        stored: impl IntoIterator<Item = AbortedTransaction>,
        noted: impl IntoIterator<Item = AbortedTransaction>,
    ) -> Transactions {
        Self::recovered(open, stored, noted)
    }
}
