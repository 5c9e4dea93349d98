//! Applies members' acknowledgements of acquired records. One request's acknowledgements for a partition
//! apply atomically.

use kafka_protocol::error::ResponseError::{InvalidRecordState, InvalidRequest};
use thalweg_coordinator::share_state::StateBatch;
use thalweg_engine_core::io::Monotonic;

use super::range::{Range, Span, State};
use super::{Rules, Update, Window, discarded, earlier, returned};
use crate::bounds::RANGES_MAX;
use crate::failure::Failure;

/// How a member acknowledges a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// There is no record at that offset, or only a transaction marker.
    Gap,
    Accept,
    Release,
    Reject,
    /// Restarts the acquisition lock's timeout (KIP-1222).
    Renew,
}

impl AcknowledgeType {
    /// Decodes the type from its value in Kafka's protocol.
    pub fn from_wire(number: i8) -> Option<AcknowledgeType> {
        use AcknowledgeType::*;
        [Gap, Accept, Release, Reject, Renew].get(usize::try_from(number).ok()?).copied()
    }
}

/// A range of offsets, with one type for all or one for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledgement {
    span: Span,
    types: Vec<AcknowledgeType>,
}

impl Acknowledgement {
    /// Creates an acknowledgement. None if the range is empty, or the number of types does not fit it.
    pub fn new(first: i64, last: i64, types: Vec<AcknowledgeType>) -> Option<Acknowledgement> {
        let count = last.checked_sub(first).filter(|_| first <= last)?.checked_add(1)?;
        let fits = types.len() == 1 || i64::try_from(types.len()) == Ok(count);
        fits.then_some(Acknowledgement { span: Span { first, last }, types })
    }

    /// Splits the acknowledgement into maximal ranges of one type.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (Span, AcknowledgeType)> {
        let mut done = 0;
        self.types.chunk_by(PartialEq::eq).map(move |run| {
            let rest = Span { first: self.span.first + done, ..self.span };
            done += run.len() as i64;
            (if self.types.len() == 1 { rest } else { rest.take(run.len() as i64) }, run[0])
        })
    }
}

const NOTHING_IN_FLIGHT: Failure = Failure::new(
    InvalidRecordState,
    "Batch record not found. The request batch offsets are not found in the cache.",
);
const FIRST_TOO_HIGH: Failure = Failure::new(
    InvalidRequest,
    "Batch record not found. The first offset in request is past acquired records.",
);
const LAST_TOO_HIGH: Failure = Failure::new(
    InvalidRequest,
    "Batch record not found. The last offset in request is past acquired records.",
);
const RENEWAL_DISABLED: Failure =
    Failure::new(InvalidRecordState, "Renewing acquisition locks is not enabled for the group.");
const TOO_MANY_RANGES: Failure = Failure::new(
    InvalidRequest,
    "The acknowledgements divide the in-flight records into too many ranges. Use share.acquire.mode=record_limit.",
);

/// The changes that one request's acknowledgements have made so far.
#[derive(Default)]
struct Changes {
    pending: Vec<StateBatch>,
    renewed: Vec<Span>,
}

impl Window {
    /// Applies `acknowledgements`. Returns the update to store, or None if there is nothing to store.
    ///
    /// # Errors
    /// If one of them names a record that `member` does not hold. Nothing has changed then.
    pub(crate) fn acknowledge(
        &mut self,
        member: &str,
        acknowledgements: &[Acknowledgement],
        now: Monotonic,
        rules: &Rules,
    ) -> Result<Option<Update>, Failure> {
        let mut changes = Changes::default();
        let applied =
            acknowledgements.iter().try_for_each(|one| self.apply(member, one, rules, &mut changes));
        if let Err(failure) = applied {
            self.settle(&changes.pending, false);
            return Err(failure);
        }
        let expires = now.after(rules.lock_duration);
        for span in changes.renewed {
            let locks = self.ranges.isolate(span).filter_map(|range| range.lock.as_mut());
            locks.for_each(|lock| lock.expires = expires);
            self.next_expiry = Some(earlier(self.next_expiry, expires));
        }
        let must_store = !changes.pending.is_empty() || self.accepts_unstored(acknowledgements);
        Ok(must_store.then(|| self.update_with(changes.pending, true)))
    }

    /// Whether an accepted record lies between the stored and the in-memory start offset. The write that
    /// archived it may have failed, so the start offset must be stored before the acceptance is confirmed.
    fn accepts_unstored(&self, acknowledgements: &[Acknowledgement]) -> bool {
        let unstored = Span { first: self.stored_start, last: self.start - 1 };
        let mut runs = acknowledgements.iter().flat_map(Acknowledgement::runs);
        runs.any(|(span, kind)| {
            kind == AcknowledgeType::Accept && span.first.max(unstored.first) <= span.last.min(unstored.last)
        })
    }

    /// Releases all records that `member` holds, at the end of its session.
    pub(crate) fn release_all(&mut self, member: &str, rules: &Rules) -> Option<Update> {
        let mut batches = Vec::new();
        for range in self.ranges.iter_mut().filter(|range| range.is_held_by(member)) {
            begin_transition(range, AcknowledgeType::Release, rules);
            range.store_in(&mut batches);
        }
        self.update(batches, true)
    }

    fn apply(
        &mut self,
        member: &str,
        acknowledgement: &Acknowledgement,
        rules: &Rules,
        changes: &mut Changes,
    ) -> Result<(), Failure> {
        // Records before the start offset are finished or deleted, so any member may acknowledge them.
        if acknowledgement.span.last < self.start {
            return Ok(());
        }
        self.check_in_flight(acknowledgement.span)?;
        for (span, kind) in acknowledgement.runs() {
            let span = Span { first: span.first.max(self.start), ..span };
            self.ranges.overlapping(span).try_for_each(|range| check_holder(range, member))?;
            if self.ranges.len() >= RANGES_MAX && self.would_split(span) {
                return Err(TOO_MANY_RANGES);
            }
            for range in self.ranges.isolate(span) {
                range.is_split |= acknowledgement.types.len() > 1;
                match kind {
                    AcknowledgeType::Renew if rules.may_renew => changes.renewed.push(range.span),
                    AcknowledgeType::Renew => return Err(RENEWAL_DISABLED),
                    _ => {
                        begin_transition(range, kind, rules);
                        range.store_in(&mut changes.pending);
                    }
                }
            }
        }
        Ok(())
    }

    fn check_in_flight(&self, span: Span) -> Result<(), Failure> {
        match () {
            () if self.ranges.is_empty() => Err(NOTHING_IN_FLIGHT),
            () if span.first >= self.end => Err(FIRST_TOO_HIGH),
            () if span.last >= self.end => Err(LAST_TOO_HIGH),
            () => Ok(()),
        }
    }

    fn would_split(&self, span: Span) -> bool {
        self.ranges.overlapping(span).any(|range| range.span.within(span) != range.span)
    }
}

fn check_holder(range: &Range, member: &str) -> Result<(), Failure> {
    let message = match (range.state == State::Acquired, range.is_split) {
        _ if range.is_held_by(member) => return Ok(()),
        (true, true) => "Member is not the owner of offset",
        (true, false) => "Member is not the owner of batch record",
        (false, true) => "The offset cannot be acknowledged. The offset is not acquired.",
        (false, false) => "The batch cannot be acknowledged. The batch is not in the acquired state.",
    };
    Err(Failure::new(InvalidRecordState, message))
}

fn begin_transition(range: &mut Range, kind: AcknowledgeType, rules: &Rules) {
    range.state = match kind {
        AcknowledgeType::Gap => State::Archived,
        AcknowledgeType::Accept => State::Acknowledged,
        AcknowledgeType::Reject => discarded(rules),
        AcknowledgeType::Release => returned(range, rules),
        AcknowledgeType::Renew => unreachable!("a renewal changes no state"),
    };
    (range.is_pending, range.is_rejected) = (true, kind != AcknowledgeType::Release);
}
