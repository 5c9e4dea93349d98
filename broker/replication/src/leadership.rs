//! The leader's view of a partition: the followers' progress, the high watermark, and the in-sync replicas (ISR).
//!
//! This is a pure state machine without I/O or a clock. Its rules are those of Kafka 3.2.0 (`Partition.scala`, `Replica.scala`). A
//! follower has an offset once it fetches from a later one; the leader has what its log has committed.

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_engine::canary::Canary;
use thalweg_engine::io::Monotonic;
use thalweg_metadata::IsrProposal;

/// A partition's leader, ISR and replicas, as the controller has decided them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub leader: i32,
    pub leader_epoch: i32,
    /// The version of the partition's state. Every change is conditional on it.
    pub partition_epoch: i32,
    pub isr: Vec<i32>,
    pub replicas: Vec<i32>,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    /// The follower's log start offset.
    start: i64,
    /// The follower's last fetch offset: it has all records below.
    end: i64,
    /// The last time at which it had all of the leader's records.
    caught_up: Option<Monotonic>,
    /// The time of its last fetch, and the leader's log end offset at that time.
    last_fetch: Option<(Monotonic, i64)>,
    /// It has fetched since the last ISR proposal. Only such a fetch admits it to the ISR.
    has_fetched: bool,
}

impl Progress {
    fn unknown(caught_up: Option<Monotonic>) -> Progress {
        Progress { start: 0, end: -1, caught_up, last_fetch: None, has_fetched: false }
    }
}

/// The state that the leader of one partition keeps.
#[derive(Debug)]
pub(crate) struct Leadership {
    broker_id: i32,
    /// The log end offset when this epoch began. A follower behind it may lack acknowledged records.
    epoch_start: i64,
    /// The first of the leader epochs in which this broker has led without interruption.
    first_epoch: i32,
    /// A follower whose log starts below this offset could bring deleted records back.
    start_required: i64,
    assignment: Assignment,
    followers: BTreeMap<i32, Progress>,
    /// The ISR of the proposal that is in flight.
    proposed_isr: Option<Vec<i32>>,
    lag_max: Duration,
}

impl Leadership {
    /// Begins the leadership of `broker_id`, whose log ends at `end`.
    pub(crate) fn begin(
        broker_id: i32,
        assignment: Assignment,
        end: i64,
        now: Monotonic,
        lag_max: Duration,
    ) -> Leadership {
        let progress = |id: i32| {
            let is_in_sync = assignment.isr.contains(&id);
            (id, Progress::unknown(is_in_sync.then_some(now)))
        };
        let others = assignment.replicas.iter().copied().filter(|id| *id != broker_id);
        let followers = others.map(progress).collect();
        let first_epoch = assignment.leader_epoch;
        Leadership {
            broker_id,
            epoch_start: end,
            first_epoch,
            start_required: 0,
            assignment,
            followers,
            proposed_isr: None,
            lag_max,
        }
    }

    pub(crate) fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    /// The leader stays, in a new epoch. Its log ends at `end`. What followers reported before is void: any of them may have
    /// restarted with less, or followed a leader that this broker never heard of.
    pub(crate) fn reassign(&mut self, assignment: Assignment, end: i64, now: Monotonic) {
        let next = Leadership::begin(self.broker_id, assignment, end, now, self.lag_max);
        let before = std::mem::replace(self, next);
        (self.first_epoch, self.start_required) = (before.first_epoch, before.start_required);
        if Canary::StaleProgressJoinsIsr.is_active() {
            for (id, progress) in &mut self.followers {
                before
                    .followers
                    .get(id)
                    .inspect(|stale| (progress.start, progress.end) = (stale.start, stale.end));
            }
        }
    }

    /// Whether the high watermark depends on any follower.
    pub(crate) fn waits_for_followers(&self, now: Monotonic) -> bool {
        self.awaited(now).next().is_some()
    }

    /// The followers that hold the high watermark back. One that keeps pace does so before it is in the ISR: under load it would
    /// otherwise never reach the high watermark, which it must to join.
    fn awaited(&self, now: Monotonic) -> impl Iterator<Item = &Progress> {
        let keeps_pace =
            move |progress: &Progress| progress.caught_up.is_some_and(|at| now.since(at) <= self.lag_max);
        let counts = move |(id, progress): &(&i32, &Progress)| {
            self.maximal_isr().any(|one| one == **id) || keeps_pace(progress)
        };
        self.followers.iter().filter(counts).map(|(_, progress)| progress)
    }

    /// The replicas that `acks=all` waits for: the union of the confirmed and the proposed ISR.
    fn maximal_isr(&self) -> impl Iterator<Item = i32> + '_ {
        let proposed_isr = self.proposed_isr.iter().flatten().filter(|id| !self.assignment.isr.contains(id));
        self.assignment.isr.iter().chain(proposed_isr).copied()
    }

    /// Records a follower's fetch at `offset` while the leader's log ends at `end`. Returns false if the broker is not a replica.
    pub(crate) fn record_fetch(&mut self, follower: i32, offset: i64, end: i64, now: Monotonic) -> bool {
        let Some(progress) = self.followers.get_mut(&follower) else { return false };
        if offset >= end {
            progress.caught_up = Some(now);
        } else if let Some((fetched_at, end_then)) = progress.last_fetch
            && offset >= end_then
        {
            progress.caught_up = progress.caught_up.max(Some(fetched_at));
        }
        (progress.end, progress.has_fetched) = (offset, true);
        progress.last_fetch = Some((now, end));
        true
    }

    /// Records a follower's log start offset. Returns whether it has changed.
    pub(crate) fn record_log_start(&mut self, follower: i32, offset: i64) -> bool {
        self.followers
            .get_mut(&follower)
            .is_some_and(|progress| std::mem::replace(&mut progress.start, offset) != offset)
    }

    /// From now on a follower joins the ISR only once it has deleted the records below `offset`.
    pub(crate) fn require_start(&mut self, offset: i64) {
        self.start_required = self.start_required.max(offset);
    }

    /// Whether the ISR, and every live follower that fetches, has deleted the records below `offset`.
    pub(crate) fn has_deleted_below(&self, offset: i64, is_live: impl Fn(i32) -> bool) -> bool {
        let counts = |id: i32, progress: &Progress| {
            self.maximal_isr().any(|one| one == id) || progress.end >= 0 && is_live(id)
        };
        self.followers.iter().all(|(id, progress)| progress.start >= offset || !counts(*id, progress))
    }

    /// The offset at which this leader epoch began.
    pub(crate) fn epoch_start(&self) -> i64 {
        self.epoch_start
    }

    /// Whether this broker has led since `epoch`, so that what it appended then is still in its log.
    pub(crate) fn has_led_since(&self, epoch: i32) -> bool {
        let since = if Canary::EpochChangeFailsWrites.is_active() {
            self.assignment.leader_epoch
        } else {
            self.first_epoch
        };
        since <= epoch
    }

    /// The replica that serves a consumer at `offset` (KIP-392): the most advanced in-sync follower in the consumer's rack. None if
    /// the leader is in that rack itself.
    pub(crate) fn preferred_read_replica(&self, same_rack: &[i32], offset: i64) -> Option<i32> {
        let serves = |id: &i32, progress: &Progress| {
            let has_it = (progress.start..=progress.end).contains(&offset);
            has_it && same_rack.contains(id) && self.assignment.isr.contains(id)
        };
        let able = self.followers.iter().filter(|(id, progress)| serves(id, progress));
        let most = able.max_by_key(|(id, progress)| (progress.end, progress.caught_up, **id));
        most.map(|(id, _)| *id).filter(|_| !same_rack.contains(&self.broker_id))
    }

    /// The offset below which every awaited follower has the records of a log that ends at `end`. The high watermark also waits for
    /// the leader's own commit.
    pub(crate) fn high_watermark(&self, end: i64, now: Monotonic) -> i64 {
        self.awaited(now).map(|progress| progress.end).fold(end, i64::min)
    }

    /// The proposal that adds the followers that have caught up, if there are any.
    pub(crate) fn isr_expansion(&self, high_watermark: i64) -> Option<IsrProposal> {
        let is_caught_up = |progress: &Progress| {
            let is_fresh = progress.has_fetched || Canary::StaleProgressJoinsIsr.is_active();
            is_fresh
                && progress.end >= high_watermark.max(self.epoch_start)
                && progress.start >= self.start_required
        };
        let joins = |(id, progress): (&i32, &Progress)| {
            (!self.assignment.isr.contains(id) && is_caught_up(progress)).then_some(*id)
        };
        let joining: Vec<i32> = self.followers.iter().filter_map(joins).collect();
        (self.proposed_isr.is_none() && !joining.is_empty())
            .then(|| self.proposal([&self.assignment.isr[..], &joining].concat()))
    }

    /// The proposal that removes the followers that have lagged for longer than `replica.lag.time.max.ms`, if there are any.
    pub(crate) fn isr_shrink(&self, end: i64, now: Monotonic) -> Option<IsrProposal> {
        let keeps_up = |id: &i32| {
            *id == self.broker_id
                || self.followers.get(id).is_some_and(|progress| {
                    progress.end >= end || progress.caught_up.is_some_and(|at| now.since(at) <= self.lag_max)
                })
        };
        let left: Vec<i32> = self.assignment.isr.iter().copied().filter(keeps_up).collect();
        (self.proposed_isr.is_none() && left.len() < self.assignment.isr.len()).then(|| self.proposal(left))
    }

    fn proposal(&self, isr: Vec<i32>) -> IsrProposal {
        let Assignment { leader_epoch, partition_epoch, .. } = self.assignment;
        IsrProposal { leader_epoch, partition_epoch, isr }
    }

    /// Notes that this proposal is being sent to the controller.
    pub(crate) fn begin_proposal(&mut self, proposal: &IsrProposal) {
        self.proposed_isr = Some(proposal.isr.clone());
        self.followers.values_mut().for_each(|progress| progress.has_fetched = false);
    }

    /// Takes the ISR and partition epoch from the controller's response. None: it has not attempted the change.
    pub(crate) fn end_proposal(&mut self, confirmed: Option<(Vec<i32>, i32)>) {
        self.proposed_isr = None;
        if let Some((isr, partition_epoch)) = confirmed
            && partition_epoch > self.assignment.partition_epoch
        {
            (self.assignment.isr, self.assignment.partition_epoch) = (isr, partition_epoch);
        }
    }

    /// A follower's lag in records, and the time since it was last caught up.
    pub(crate) fn lag(&self, follower: i32, end: i64, now: Monotonic) -> Option<(i64, Duration)> {
        let progress = self.followers.get(&follower)?;
        let since = progress.caught_up.map_or(Duration::ZERO, |at| now.since(at));
        Some((end - progress.end.max(0), since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG_MAX: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> Monotonic {
        Monotonic(0).after(Duration::from_secs(seconds))
    }

    fn leads(isr: &[i32], end: i64) -> Leadership {
        let assignment = Assignment {
            leader: 1,
            leader_epoch: 4,
            partition_epoch: 7,
            isr: isr.to_vec(),
            replicas: vec![1, 2, 3],
        };
        Leadership::begin(1, assignment, end, at(0), LAG_MAX)
    }

    #[test]
    fn consumers_see_what_every_in_sync_replica_has() {
        let mut leader = leads(&[1, 2], 10);
        assert_eq!(leader.high_watermark(10, at(0)), -1, "nothing is known of 2");
        assert!(leader.record_fetch(2, 8, 10, at(1)));
        assert_eq!(leader.high_watermark(12, at(1)), 8);
        assert!(leader.record_fetch(2, 12, 12, at(2)));
        assert_eq!(leader.high_watermark(15, at(2)), 12, "3 is not in sync, and holds up nobody");
        assert!(!leader.record_fetch(9, 12, 12, at(2)), "no replica");
    }

    #[test]
    fn a_follower_behind_the_epoch_start_does_not_join() {
        let mut leader = leads(&[1], 10);
        leader.record_fetch(3, 5, 10, at(1));
        assert_eq!(leader.isr_expansion(5), None, "the epoch began at 10");
        leader.record_fetch(3, 10, 12, at(2));
        let joined = leader.isr_expansion(10).unwrap();
        assert_eq!((joined.isr.as_slice(), joined.partition_epoch), (&[1, 3][..], 7));
        leader.begin_proposal(&joined);
        assert_eq!(leader.high_watermark(12, at(2)), 10, "it counts from the moment of asking");
        assert_eq!(leader.isr_expansion(10), None, "one proposal at a time");
        leader.end_proposal(Some((joined.isr, 8)));
        assert_eq!(leader.assignment().isr, [1, 3]);
    }

    #[test]
    fn a_lagging_follower_leaves_and_counts_until_that_is_confirmed() {
        let mut leader = leads(&[1, 2], 10);
        leader.record_fetch(2, 10, 10, at(1));
        assert_eq!(leader.isr_shrink(20, at(31)), None, "it had everything 30 s ago");
        assert_eq!(leader.isr_shrink(10, at(99)), None, "there was nothing to fetch since");
        let left = leader.isr_shrink(20, at(32)).unwrap();
        assert_eq!(left.isr, [1]);
        leader.begin_proposal(&left);
        assert_eq!(leader.high_watermark(20, at(32)), 10);
        leader.end_proposal(None);
        assert_eq!(leader.assignment().isr, [1, 2], "a refusal changes nothing");
        leader.begin_proposal(&left);
        leader.end_proposal(Some((left.isr, 8)));
        assert_eq!(leader.high_watermark(20, at(32)), 20);
        assert!(!leader.waits_for_followers(at(32)));
    }

    #[test]
    fn consumers_are_sent_to_a_replica_near_them_that_has_what_they_read() {
        let mut leader = leads(&[1, 2, 3], 10);
        assert_eq!(leader.preferred_read_replica(&[2, 3], 5), None, "nothing is known of them");
        leader.record_fetch(2, 10, 10, at(1));
        leader.record_fetch(3, 8, 10, at(1));
        assert_eq!(leader.preferred_read_replica(&[2, 3], 5), Some(2), "who has most");
        assert_eq!(leader.preferred_read_replica(&[3], 8), Some(3));
        assert_eq!(leader.preferred_read_replica(&[3], 9), None, "3 does not have it yet");
        assert_eq!(leader.preferred_read_replica(&[1, 2], 5), None, "the leader is there itself");
        leader.record_log_start(2, 6);
        assert_eq!(leader.preferred_read_replica(&[2], 5), None, "2 has deleted it");
        leader.end_proposal(Some((vec![1, 2], 8)));
        assert_eq!(leader.preferred_read_replica(&[3], 5), None, "3 is not in sync");
    }

    #[test]
    fn a_follower_that_the_controller_has_removed_is_not_awaited() {
        let mut leader = leads(&[1, 2, 3], 10);
        leader.record_fetch(2, 10, 10, at(1));
        leader.record_fetch(3, 10, 10, at(1));
        assert_eq!(leader.high_watermark(12, at(2)), 10);
        let assignment = Assignment { leader_epoch: 5, isr: vec![1, 2], ..leader.assignment().clone() };
        leader.reassign(assignment, 12, at(2));
        leader.record_fetch(2, 12, 12, at(2));
        assert_eq!(leader.high_watermark(12, at(2)), 12, "3 had everything a second ago, and died");
    }

    /// A broker came back with an empty disk, and joined the ISR on what it had fetched before.
    #[test]
    fn progress_from_an_earlier_epoch_admits_nobody() {
        let mut leader = leads(&[1, 2], 10);
        leader.record_fetch(2, 10, 10, at(1));
        leader.reassign(
            Assignment { leader_epoch: 5, isr: vec![1], ..leader.assignment().clone() },
            10,
            at(2),
        );
        assert_eq!(leader.isr_expansion(10), None);
        leader.record_fetch(2, 0, 10, at(3));
        assert_eq!(leader.isr_expansion(10), None);
        leader.record_fetch(2, 10, 10, at(4));
        assert_eq!(leader.isr_expansion(10).unwrap().isr, [1, 2]);
    }

    #[test]
    fn a_refused_follower_is_proposed_again_only_after_another_fetch() {
        let mut leader = leads(&[1], 10);
        leader.record_fetch(2, 10, 10, at(1));
        leader.begin_proposal(&leader.isr_expansion(10).unwrap());
        leader.end_proposal(Some((vec![1], 7)));
        assert_eq!(leader.isr_expansion(10), None);
        leader.record_fetch(2, 10, 10, at(2));
        assert!(leader.isr_expansion(10).is_some());
    }

    #[test]
    fn a_follower_that_still_has_deleted_records_does_not_join() {
        let mut leader = leads(&[1], 10);
        leader.require_start(4);
        leader.record_fetch(2, 10, 10, at(1));
        assert_eq!(leader.isr_expansion(10), None);
        assert!(!leader.has_deleted_below(4, |_| true) && leader.has_deleted_below(4, |_| false));
        leader.record_log_start(2, 4);
        assert!(leader.isr_expansion(10).is_some() && leader.has_deleted_below(4, |_| true));
    }

    #[test]
    fn a_follower_that_keeps_pace_without_ever_reaching_the_end_is_in_sync() {
        let mut leader = leads(&[1, 2], 0);
        for second in 1..100 {
            let end = i64::try_from(second).unwrap() * 10;
            leader.record_fetch(2, end - 10, end, at(second));
        }
        assert_eq!(leader.isr_shrink(1_000, at(100)), None);
    }
}
