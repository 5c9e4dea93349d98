//! Tests of Kafka's rules for acquiring and acknowledging records.

use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
use kafka_protocol::error::ResponseError::{InvalidRecordState, InvalidRequest};

use super::*;
use crate::bounds::RANGES_MAX;
use crate::failure::Failure;

pub(super) const RULES: Rules = Rules {
    lock_duration: Duration::from_secs(30),
    deliveries_max: 5,
    locks_max: 100,
    may_renew: true,
    has_dead_letters: false,
};

/// First offset, last offset and delivery count.
type Deliveries = Vec<(i64, i64, i16)>;

/// A window over a log of batches of ten records.
struct Queue {
    window: Window,
    log: Vec<LogBatch>,
    rules: Rules,
    now: Monotonic,
}

fn batch(first: i64, last: i64) -> LogBatch {
    LogBatch { span: Span { first, last }, is_aborted: false }
}

fn stored(first_offset: i64, last_offset: i64, delivery_state: i8, delivery_count: i16) -> StateBatch {
    StateBatch { first_offset, last_offset, delivery_state, delivery_count }
}

impl Queue {
    fn new(batches: i64) -> Queue {
        Queue::loaded(batches, 0, &[])
    }

    fn loaded(batches: i64, start: i64, state: &[StateBatch]) -> Queue {
        let log = (0..batches).map(|index| batch(10 * index, 10 * index + 9)).collect();
        Queue { window: Window::load(start, state, &RULES).unwrap(), log, rules: RULES, now: Monotonic(0) }
    }

    fn demand(&mut self, member: &str, demand: Demand) -> Deliveries {
        let Some(from) = self.window.next_offset(&self.rules) else { return Vec::new() };
        let log = &self.log[self.log.partition_point(|batch| batch.span.last < from)..];
        let acquired = self.window.acquire((&member.into(), demand), (from, log), self.now, &self.rules);
        acquired.iter().map(|one| (one.first_offset, one.last_offset, one.delivery_count)).collect()
    }

    fn fetch(&mut self, member: &str, records_max: i64) -> Deliveries {
        self.demand(member, Demand { records_max, is_exact: false, batch_size: 500 })
    }

    fn fetch_exactly(&mut self, member: &str, records_max: i64) -> Deliveries {
        self.demand(member, Demand { records_max, is_exact: true, batch_size: 500 })
    }

    fn begin(
        &mut self,
        member: &str,
        all: &[(i64, i64, &[AcknowledgeType])],
    ) -> Result<Option<Update>, Failure> {
        let all = all
            .iter()
            .map(|(first, last, types)| Acknowledgement::new(*first, *last, types.to_vec()).unwrap());
        self.window.acknowledge(member, &all.collect::<Vec<_>>(), self.now, &self.rules)
    }

    /// Acknowledges a range of records, and completes the write.
    fn acknowledge_and_store(
        &mut self,
        member: &str,
        first: i64,
        last: i64,
        kind: AcknowledgeType,
    ) -> Update {
        let update = self.begin(member, &[(first, last, &[kind])]).unwrap().unwrap();
        self.window.complete(&update, true);
        update
    }

    fn refusal(&mut self, member: &str, first: i64, last: i64) -> (kafka_protocol::ResponseError, String) {
        let failure = self.begin(member, &[(first, last, &[Accept])]).unwrap_err();
        (failure.error, failure.message.unwrap().into())
    }

    fn pass(&mut self, seconds: u64) -> Option<Update> {
        self.now = self.now.after(Duration::from_secs(seconds));
        self.window.expire(self.now, &self.rules).inspect(|update| self.window.complete(update, true))
    }
}

#[test]
fn max_records_is_rounded_up_to_the_end_of_a_batch() {
    let mut queue = Queue::new(5);
    assert_eq!(queue.fetch("a", 11), [(0, 19, 1)]);
    assert_eq!(queue.fetch("b", 10), [(20, 29, 1)]);
    assert_eq!(queue.fetch("a", 500), [(30, 49, 1)]);
    assert_eq!(queue.fetch("a", 500), []);
}

#[test]
fn batch_size_divides_new_records_at_the_boundaries_of_batches() {
    let demand = |batch_size| Demand { records_max: 50, is_exact: false, batch_size };
    assert_eq!(Queue::new(5).demand("a", demand(15)), [(0, 19, 1), (20, 39, 1), (40, 49, 1)]);
    assert_eq!(Queue::new(2).demand("a", demand(-1)), [(0, 9, 1), (10, 19, 1)]);
}

#[test]
fn record_limit_mode_is_exact_and_leaves_the_rest_of_the_batch_to_others() {
    let mut queue = Queue::new(2);
    assert_eq!(queue.fetch_exactly("a", 3), [(0, 2, 1)]);
    assert_eq!(queue.fetch_exactly("b", 9), [(3, 9, 1), (10, 11, 1)]);
    queue.acknowledge_and_store("a", 0, 2, Release);
    assert_eq!(queue.fetch_exactly("b", 2), [(0, 1, 2)]);
    assert_eq!(queue.fetch("a", 2), [(2, 2, 2), (12, 19, 1)]);
}

#[test]
fn released_records_come_before_new_ones() {
    let mut queue = Queue::new(3);
    queue.fetch("a", 10);
    let update = queue.begin("a", &[(0, 3, &[Accept, Release, Release, Gap])]).unwrap().unwrap();
    assert_eq!(update.batches, [stored(0, 0, 2, 1), stored(1, 2, 0, 1), stored(3, 3, 4, 1)]);
    queue.window.complete(&update, true);
    assert_eq!(queue.fetch("b", 5), [(1, 2, 2), (10, 19, 1)]);
}

#[test]
fn the_finished_count_compensates_for_a_trailing_stored_start_offset() {
    let mut queue = Queue::new(3);
    queue.fetch("a", 30);
    let figures = |update: Update| (update.start_offset, update.finished);
    assert_eq!(figures(queue.acknowledge_and_store("a", 0, 9, Accept)), (0, 10));
    assert_eq!(figures(queue.acknowledge_and_store("a", 20, 24, Reject)), (10, 5));
    assert_eq!(figures(queue.acknowledge_and_store("a", 10, 19, Accept)), (10, 15));
    assert_eq!(queue.window.start_offset(), 25);
}

#[test]
fn the_lock_limit_counts_from_the_oldest_unfinished_record() {
    let mut queue = Queue::new(20);
    assert_eq!(queue.fetch("a", 500), [(0, 99, 1)]);
    queue.acknowledge_and_store("a", 1, 99, Accept);
    assert_eq!(queue.fetch("b", 500), []);
    queue.acknowledge_and_store("a", 0, 0, Release);
    assert_eq!(queue.fetch("b", 500), [(0, 0, 2)], "what is in flight is delivered again, and nothing new");
    queue.acknowledge_and_store("b", 0, 0, Accept);
    assert_eq!(queue.fetch("b", 500), [(100, 199, 1)]);
}

#[test]
fn an_acceptance_that_is_being_stored_frees_locks_but_does_not_move_the_start_offset() {
    let mut queue = Queue::new(20);
    queue.fetch("a", 500);
    let first = queue.begin("a", &[(0, 99, &[Accept])]).unwrap().unwrap();
    assert_eq!(queue.fetch("b", 10), [(100, 109, 1)]);
    queue.acknowledge_and_store("b", 100, 104, Accept);
    assert_eq!(
        queue.acknowledge_and_store("b", 105, 109, Accept).start_offset,
        0,
        "or a failure of the first would lose records"
    );
    queue.window.complete(&first, false);
    queue.pass(30);
    assert_eq!(queue.fetch("b", 500), [(0, 99, 2)]);
}

#[test]
fn a_released_record_is_not_redelivered_before_the_release_is_stored() {
    let mut queue = Queue::new(1);
    queue.fetch("a", 10);
    let update = queue.begin("a", &[(0, 9, &[Release])]).unwrap().unwrap();
    assert_eq!((queue.pass(60), queue.fetch("b", 10)), (None, vec![]));
    queue.window.complete(&update, true);
    assert_eq!(queue.fetch("b", 10), [(0, 9, 2)]);
}

#[test]
fn after_a_failed_write_the_member_still_holds_its_records() {
    let mut queue = Queue::new(1);
    queue.fetch("a", 10);
    let update = queue.begin("a", &[(0, 9, &[Accept])]).unwrap().unwrap();
    queue.window.complete(&update, false);
    assert_eq!(queue.fetch("b", 10), []);
    queue.acknowledge_and_store("a", 0, 9, Accept);
    assert_eq!(queue.window.start_offset(), 10);
}

#[test]
fn a_lock_that_expires_during_a_failing_write_is_released_afterwards() {
    let mut queue = Queue::new(1);
    queue.fetch("a", 10);
    let update = queue.begin("a", &[(0, 9, &[Accept])]).unwrap().unwrap();
    assert_eq!(queue.pass(31), None);
    queue.window.complete(&update, false);
    assert_eq!(queue.pass(0).unwrap().batches, [stored(0, 9, 0, 1)]);
}

#[test]
fn the_acknowledgements_of_a_request_apply_atomically() {
    let mut queue = Queue::new(2);
    queue.fetch("a", 10);
    queue.fetch("b", 10);
    queue.pass(20);
    assert!(queue.begin("a", &[(0, 4, &[Accept]), (5, 9, &[Renew]), (10, 10, &[Accept])]).is_err());
    assert_eq!(queue.pass(10).unwrap().batches, [stored(0, 19, 0, 1)]);
}

#[test]
fn errors_have_kafkas_codes_and_messages() {
    let mut queue = Queue::new(3);
    let check = |queue: &mut Queue, member, first, last, error, text: &str| {
        let (found, message) = queue.refusal(member, first, last);
        assert!(found == error && message.contains(text), "{first}-{last}: {found:?} {message}");
    };
    check(&mut queue, "a", 0, 0, InvalidRecordState, "not found in the cache");
    queue.fetch("a", 10);
    queue.fetch("a", 10);
    check(&mut queue, "a", 20, 25, InvalidRequest, "first offset in request is past");
    check(&mut queue, "a", 15, 25, InvalidRequest, "last offset in request is past");
    check(&mut queue, "b", 0, 4, InvalidRecordState, "not the owner of batch record");
    queue.acknowledge_and_store("a", 10, 19, Accept);
    check(&mut queue, "a", 10, 19, InvalidRecordState, "The batch is not in the acquired state");
    queue.acknowledge_and_store("a", 5, 9, Release);
    check(&mut queue, "b", 0, 4, InvalidRecordState, "not the owner of offset");
    check(&mut queue, "a", 0, 5, InvalidRecordState, "The offset is not acquired");
}

#[test]
fn any_member_may_acknowledge_records_before_the_start_offset() {
    let mut queue = Queue::loaded(3, 15, &[]);
    assert_eq!(queue.begin("b", &[(0, 14, &[Release])]), Ok(None));
    assert_eq!(queue.fetch("a", 1), [(15, 19, 1)]);
    assert_eq!(queue.acknowledge_and_store("a", 0, 19, Accept).batches, [stored(15, 19, 2, 1)]);
}

#[test]
fn accepting_a_record_whose_archiving_was_not_stored_first_stores_the_start_offset() {
    let mut queue = Queue::loaded(1, 0, &[stored(0, 0, 0, 4)]);
    assert_eq!(queue.fetch("a", 1), [(0, 0, 5)]);
    let archiving = queue.window.expire(queue.now.after(RULES.lock_duration), &RULES).unwrap();
    queue.window.complete(&archiving, false);
    for is_stored in [false, true] {
        let update =
            queue.begin("a", &[(0, 0, &[Accept])]).unwrap().expect("a reload would deliver it again");
        assert_eq!((update.start_offset, update.batches.len()), (1, 0));
        queue.window.complete(&update, is_stored);
    }
    assert_eq!(queue.begin("a", &[(0, 0, &[Accept])]), Ok(None));
}

#[test]
fn a_renewal_restarts_only_its_own_locks_and_stores_nothing() {
    let mut queue = Queue::new(1);
    queue.fetch("a", 10);
    queue.pass(20);
    assert_eq!(queue.begin("a", &[(0, 4, &[Renew])]), Ok(None));
    assert_eq!(queue.pass(9), None);
    assert_eq!(queue.pass(1).unwrap().batches, [stored(5, 9, 0, 1)]);
    queue.rules.may_renew = false;
    assert_eq!(queue.begin("a", &[(0, 4, &[Renew])]).unwrap_err().error, InvalidRecordState);
    assert_eq!(queue.pass(20).unwrap().batches, [stored(0, 4, 0, 1)]);
}

#[test]
fn deliveries_shrink_from_half_the_delivery_limit_down_to_a_single_record() {
    let mut queue = Queue::new(1);
    let mut deliveries = Vec::new();
    for _ in 0..7 {
        deliveries.push(queue.fetch("a", 500));
        queue.pass(30);
    }
    let expected: [&[_]; 7] =
        [&[(0, 9, 1)], &[(0, 9, 2)], &[(0, 9, 3)], &[(0, 4, 4)], &[(0, 0, 5)], &[(1, 1, 5)], &[(2, 2, 5)]];
    assert_eq!(deliveries, expected);
    assert_eq!((queue.window.start_offset(), queue.window.take_exhausted()), (3, 3));
}

#[test]
fn a_shrunk_delivery_has_no_other_records() {
    let mut queue = Queue::loaded(3, 0, &[stored(0, 4, 0, 1), stored(5, 9, 0, 3)]);
    assert_eq!(queue.fetch("a", 500), [(0, 4, 2)]);
    assert_eq!(queue.fetch("a", 500), [(5, 6, 4)]);
}

/// Regression: a read in `record_limit` mode ended within an in-flight batch, and missed the record that
/// should have shrunk the delivery.
#[test]
fn a_read_covers_the_whole_batch_of_a_record_that_is_available_again() {
    let mut queue = Queue::new(3);
    queue.fetch("a", 30);
    queue.acknowledge_and_store("a", 0, 29, Release);
    let demand = Demand { records_max: 1, is_exact: true, batch_size: 1 };
    assert_eq!(queue.window.last_offset_needed(0, demand, &RULES), 29);
}

#[test]
fn deliveries_do_not_shrink_with_a_delivery_limit_of_two() {
    let mut queue = Queue::loaded(1, 0, &[stored(0, 9, 0, 1)]);
    queue.rules.deliveries_max = 2;
    assert_eq!(queue.fetch("a", 500), [(0, 9, 2)]);
    assert_eq!(queue.acknowledge_and_store("a", 0, 9, Release).batches, [stored(0, 9, 4, 2)]);
}

#[test]
fn the_end_of_a_session_releases_only_its_members_records() {
    let mut queue = Queue::new(3);
    ["a", "b", "a"].iter().for_each(|member| drop(queue.fetch(member, 10)));
    let update = queue.window.release_all("a", &RULES).unwrap();
    assert_eq!(update.batches, [stored(0, 9, 0, 1), stored(20, 29, 0, 1)]);
    queue.window.complete(&update, true);
    assert_eq!(queue.fetch("c", 500), [(0, 9, 2), (20, 29, 2)]);
}

#[test]
fn a_revoked_acquisition_does_not_count_as_a_delivery() {
    let mut queue = Queue::new(1);
    queue.fetch("a", 10);
    queue.window.revoke("a", &[Acquired { first_offset: 0, last_offset: 9, delivery_count: 1 }]);
    assert_eq!(queue.fetch("b", 10), [(0, 9, 1)]);
}

#[test]
fn a_new_leader_delivers_the_records_between_the_stored_ranges() {
    let mut queue = Queue::loaded(4, 0, &[stored(0, 4, 2, 1), stored(12, 19, 2, 1), stored(20, 24, 0, 2)]);
    assert_eq!(queue.window.start_offset(), 5);
    assert_eq!(queue.fetch("a", 500), [(5, 11, 1), (20, 24, 3), (25, 39, 1)]);
}

#[test]
fn invalid_stored_state_is_rejected() {
    for state in
        [&[stored(0, 4, 5, 1)][..], &[stored(5, 9, 2, 1), stored(0, 5, 2, 1)], &[stored(0, i64::MAX, 2, 1)]]
    {
        assert!(Window::load(0, state, &RULES).is_err(), "{state:?}");
    }
}

#[test]
fn retention_removes_records_in_any_state() {
    let mut queue = Queue::new(3);
    queue.fetch("a", 20);
    let pending = queue.begin("a", &[(0, 14, &[Release])]).unwrap().unwrap();
    assert!(queue.window.move_log_start(12) && !queue.window.move_log_start(12));
    queue.window.complete(&pending, true);
    assert_eq!(queue.fetch("b", 1), [(12, 14, 2)]);
    assert!(queue.window.move_log_start(25));
    assert_eq!(queue.fetch("b", 1), [(25, 29, 1)]);
}

#[test]
fn offsets_that_compaction_has_removed_are_skipped() {
    let mut queue = Queue::new(2);
    queue.fetch("a", 20);
    queue.acknowledge_and_store("a", 0, 19, Release);
    queue.log = vec![batch(10, 19), batch(1000, 1009)];
    assert_eq!(queue.fetch("a", 10), [(10, 19, 2)]);
    queue.acknowledge_and_store("a", 10, 19, Accept);
    assert_eq!(queue.fetch("a", 10), [(1000, 1009, 1)], "a gap wider than the limit of locks");
}

#[test]
fn aborted_batches_are_archived_instead_of_delivered() {
    let mut queue = Queue::new(4);
    (queue.log[1].is_aborted, queue.log[3].is_aborted) = (true, true);
    assert_eq!(queue.fetch("a", 500), [(0, 9, 1), (20, 29, 1)]);
    queue.acknowledge_and_store("a", 0, 9, Accept);
    queue.acknowledge_and_store("a", 20, 29, Accept);
    assert_eq!(queue.window.start_offset(), 40);
}

#[test]
fn a_gap_behind_an_aborted_batch_is_not_locked() {
    let mut queue = Queue::new(0);
    queue.log = vec![LogBatch { is_aborted: true, ..batch(0, 9) }, batch(1000, 1009)];
    assert_eq!((queue.fetch("a", 500), queue.window.has_locks()), (vec![], false));
    assert_eq!(queue.fetch("a", 500), [(1000, 1009, 1)]);
}

#[test]
fn aborted_records_beyond_the_lock_limit_neither_stall_the_queue_nor_pile_up() {
    let mut queue = Queue::new(51);
    queue.log[..50].iter_mut().for_each(|batch| batch.is_aborted = true);
    let deliveries: Vec<_> = (0..51).flat_map(|_| queue.fetch("a", 10)).collect();
    assert_eq!((deliveries, queue.window.start_offset()), (vec![(500, 509, 1)], 500));
}

#[test]
fn a_record_is_archived_only_after_its_dead_letter() {
    let mut queue = Queue::loaded(1, 0, &[stored(0, 0, 0, 4)]);
    queue.rules.has_dead_letters = true;
    queue.fetch("a", 500);
    assert_eq!(queue.pass(30).unwrap().batches, [stored(0, 0, 3, 5)]);
    queue.fetch("a", 500);
    let rejection = queue.begin("a", &[(1, 9, &[Reject])]).unwrap().unwrap();
    let letters = |first, last, deliveries, is_rejected| DeadLetters {
        span: Span { first, last },
        deliveries,
        is_rejected,
    };
    assert_eq!(queue.window.dead_letters(4), [letters(0, 0, 5, false)], "the rejection may still fail");
    queue.window.complete(&rejection, true);
    assert_eq!(queue.window.dead_letters(4), [letters(0, 0, 5, false), letters(1, 3, 1, true)]);
    assert_eq!(queue.window.start_offset(), 0);
    let archived = queue.window.archive([Span { first: 0, last: 3 }].into_iter()).unwrap();
    queue.window.complete(&archived, true);
    assert_eq!(queue.window.start_offset(), 4);
    let reloaded = Window::load(4, &[stored(4, 8, 3, 1), stored(9, 9, 3, 5)], &queue.rules).unwrap();
    assert_eq!(reloaded.dead_letters(99), [letters(4, 8, 1, true), letters(9, 9, 5, false)]);
}

#[test]
fn acknowledgements_cannot_divide_a_huge_batch_without_bound() {
    let mut queue = Queue::new(0);
    let last = RANGES_MAX as i64 + 9;
    queue.log = vec![batch(0, last)];
    queue.fetch("a", 1);
    let types: Vec<_> = (0..=last).map(|offset| [Accept, Release][offset as usize % 2]).collect();
    assert_eq!(queue.begin("a", &[(0, last, &types)]).unwrap_err().error, InvalidRequest);
    assert!(queue.window.ranges.len() <= RANGES_MAX + 1);
    assert_eq!(queue.acknowledge_and_store("a", 0, last, Accept).batches, [stored(0, last, 2, 1)]);
}
