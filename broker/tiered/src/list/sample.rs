//! Segments, histories and a list in memory, for tests.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{EpochHistory, EpochStart};
use thalweg_engine_sim::Prng;
use thalweg_runtime::testing::Seeds;
use uuid::Uuid;

use super::catalog::{Catalog, Replay};
use super::record::Record;
use super::segments::PartitionSegments;
use crate::segment::{RemoteSegment, SegmentId, SegmentState};

pub(crate) const ORDERS: PartitionId =
    PartitionId { topic: Uuid::from_u128(0x0123456789abcdeffedcba9876543210), index: 7 };

/// A finished segment with a new id. It has one byte for each offset, and its end as its timestamp.
pub(crate) fn segment(offsets: Range<i64>, epochs: &[(i32, i64)]) -> RemoteSegment {
    thread_local!(static LAST_ID: Cell<u128> = const { Cell::new(0) });
    LAST_ID.set(LAST_ID.get() + 1);
    RemoteSegment {
        id: SegmentId { topic: "orders".into(), partition: ORDERS, uuid: Uuid::from_u128(LAST_ID.get()) },
        start_offset: offsets.start,
        end_offset: offsets.end - 1,
        max_timestamp_ms: offsets.end,
        broker_id: 4,
        event_timestamp_ms: 0,
        epochs: epochs.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }).collect(),
        size_bytes: (offsets.end - offsets.start) as u32,
        custom: None,
        state: SegmentState::CopyFinished,
        is_transaction_index_empty: false,
    }
}

pub(crate) fn in_state(state: SegmentState, segment: RemoteSegment) -> RemoteSegment {
    RemoteSegment { state, ..segment }
}

pub(crate) fn history(epochs: &[(i32, i64)]) -> EpochHistory {
    EpochHistory::from_starts(epochs.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }))
}

/// The record that gives `segment` this state.
pub(crate) fn record(segment: &RemoteSegment, state: SegmentState) -> Record {
    Record::of(in_state(state, segment.clone()))
}

/// A list that applies records as they are written.
#[derive(Default)]
pub(crate) struct Listed(pub(super) Replay);

impl Listed {
    pub(crate) fn write(&mut self, segment: &RemoteSegment, states: &[SegmentState]) {
        states.iter().for_each(|state| self.0.apply(record(segment, *state)));
    }

    pub(crate) fn segments(&self) -> Arc<PartitionSegments> {
        let catalog = Catalog::default();
        catalog.publish(ORDERS, self.0.state());
        catalog.segments(ORDERS, ORDERS).unwrap()
    }
}

pub(crate) fn seeds(test: &'static str, count: u64) -> Seeds {
    Seeds { package: env!("CARGO_PKG_NAME"), test, variable: "TIERED_SEED", count }
}

/// Random offsets and counts.
pub(crate) struct Random(Prng);

impl Random {
    pub(crate) fn new(seed: u64) -> Random {
        Random(Prng::new(seed))
    }

    pub(crate) fn below(&mut self, end: i64) -> i64 {
        self.0.below(end.unsigned_abs()).cast_signed()
    }
}
