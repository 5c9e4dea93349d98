//! Ranges of offsets with a delivery state, and how overlapping ranges combine.

/// Consecutive offsets that have the same state and delivery count.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct StateBatch {
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// The state: 0 available, 2 acknowledged, 3 archiving, 4 archived.
    pub delivery_state: i8,
    pub delivery_count: i16,
}

/// Which of two overlapping ranges wins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Precedence {
    /// The higher delivery count wins, and then the higher state. This is Kafka's rule, so it defines what a
    /// stored update means.
    Count,
    /// An acknowledged or archived range wins, and otherwise as `Count`. A write that has timed out may
    /// arrive after its share partition was reloaded, and have a higher delivery count than a later
    /// acceptance.
    Finished,
}

impl StateBatch {
    /// Where ranges overlap, the higher rank wins.
    fn rank(&self, precedence: Precedence) -> (bool, i16, i8) {
        (self.is_finished() && precedence == Precedence::Finished, self.delivery_count, self.delivery_state)
    }

    pub(super) fn is_finished(&self) -> bool {
        matches!(self.delivery_state, 2 | 4)
    }

    pub(super) fn is_valid(&self) -> bool {
        self.first_offset <= self.last_offset && self.last_offset < i64::MAX
    }
}

/// Combines [valid](StateBatch::is_valid) ranges, in any order, into ascending and disjoint ones from `start_offset` on.
pub(super) fn combine(stored: &[StateBatch], added: &[StateBatch], start_offset: i64) -> Vec<StateBatch> {
    combine_by(Precedence::Count, stored, added, start_offset)
}

/// As [`combine`], with a choice of the precedence.
pub(super) fn combine_by(
    precedence: Precedence,
    stored: &[StateBatch],
    added: &[StateBatch],
    start_offset: i64,
) -> Vec<StateBatch> {
    let sort = |batches: &[StateBatch]| {
        let (front, back) = batches.split_at(batches.len() / 2);
        combine_by(precedence, front, back, start_offset)
    };
    let is_sorted =
        |batches: &[StateBatch]| batches.windows(2).all(|pair| pair[0].last_offset < pair[1].first_offset);
    match (is_sorted(stored), is_sorted(added)) {
        (true, true) => overlay(precedence, stored, added, start_offset),
        _ => overlay(precedence, &sort(stored), &sort(added), start_offset),
    }
}

/// Merges two lists, each of which is ascending and disjoint.
fn overlay(
    precedence: Precedence,
    mut left: &[StateBatch],
    mut right: &[StateBatch],
    mut offset: i64,
) -> Vec<StateBatch> {
    let mut merged = Vec::with_capacity(left.len() + right.len());
    loop {
        (left, right) = (skip_below(left, offset), skip_below(right, offset));
        let heads = || left.first().into_iter().chain(right.first());
        // The next offset at which a range begins or ends.
        let boundary = |head: &StateBatch| match head.first_offset > offset {
            true => head.first_offset,
            false => head.last_offset + 1,
        };
        let Some(end) = heads().map(boundary).min() else { return merged };
        if let Some(winner) =
            heads().filter(|head| head.first_offset <= offset).max_by_key(|head| head.rank(precedence))
        {
            append(&mut merged, StateBatch { first_offset: offset, last_offset: end - 1, ..*winner });
        }
        offset = end;
    }
}

fn skip_below(batches: &[StateBatch], offset: i64) -> &[StateBatch] {
    &batches[batches.iter().take_while(|batch| batch.last_offset < offset).count()..]
}

fn append(merged: &mut Vec<StateBatch>, next: StateBatch) {
    match merged.last_mut() {
        Some(last)
            if last.last_offset + 1 == next.first_offset
                && last.rank(Precedence::Count) == next.rank(Precedence::Count) =>
        {
            last.last_offset = next.last_offset;
        }
        _ => merged.push(next),
    }
}

/// Converts ranges between the message and record types, which all have the same four fields.
macro_rules! convert {
    ($batches:expr => $target:ty) => {
        $batches
            .iter()
            .map(|batch| {
                let mut converted = <$target>::default();
                (converted.first_offset, converted.last_offset) = (batch.first_offset, batch.last_offset);
                (converted.delivery_state, converted.delivery_count) =
                    (batch.delivery_state, batch.delivery_count);
                converted
            })
            .collect::<Vec<$target>>()
    };
}

pub(super) use convert;
