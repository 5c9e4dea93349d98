//! A partition as its leader sees it: how far its followers are, what that lets consumers see, and who is in sync.
//!
//! Pure: it is told of fetches and of time, and says what follows. Rules as in Kafka 3.2.0 (`Partition.scala`, `Replica.scala`).
//! An offset counts as a follower's once that asks for the one behind it; what is committed counts as the leader's own.

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_engine::canary::Canary;
use thalweg_engine::io::Monotonic;

use crate::metadata::IsrProposal as Alteration;

/// What a controller says of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub leader: i32,
    pub leader_epoch: i32,
    /// Version of the partition's state, which every change depends on.
    pub partition_epoch: i32,
    pub isr: Vec<i32>,
    pub replicas: Vec<i32>,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    /// The follower's log begins here.
    start: i64,
    /// The follower has everything below.
    end: i64,
    /// It had all that there was then.
    caught_up: Option<Monotonic>,
    /// When it last asked, and where the leader's log ended.
    asked: Option<(Monotonic, i64)>,
    /// It has fetched since the last ISR proposal. Only such a fetch admits it to the ISR.
    has_fetched: bool,
}

impl Progress {
    fn unknown(caught_up: Option<Monotonic>) -> Progress {
        Progress { start: 0, end: -1, caught_up, asked: None, has_fetched: false }
    }
}

/// See the module.
#[derive(Debug)]
pub struct Leadership {
    me: i32,
    /// Where the log ended when this epoch began. Who lacks something before that may lack what was acknowledged.
    began_at: i64,
    /// The first of the leader epochs in which this broker has led without interruption.
    first_epoch: i32,
    /// A follower whose log starts below this offset could bring deleted records back.
    start_required: i64,
    assignment: Assignment,
    followers: BTreeMap<i32, Progress>,
    /// Asked of the controller, and not answered.
    asked: Option<Vec<i32>>,
    lag_max: Duration,
}

impl Leadership {
    /// Of broker `me`, whose log ends at `end`.
    pub fn begin(me: i32, assignment: Assignment, end: i64, now: Monotonic, lag_max: Duration) -> Leadership {
        let progress = |id: i32| {
            let is_in_sync = assignment.isr.contains(&id);
            (id, Progress::unknown(is_in_sync.then_some(now)))
        };
        let others = assignment.replicas.iter().copied().filter(|id| *id != me);
        let followers = others.map(progress).collect();
        let first_epoch = assignment.leader_epoch;
        Leadership {
            me,
            began_at: end,
            first_epoch,
            start_required: 0,
            assignment,
            followers,
            asked: None,
            lag_max,
        }
    }

    pub fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    /// The leader stays, in a new epoch. Its log ends at `end`. What followers reported before is void: any of them may have
    /// restarted with less, or followed a leader that this broker never heard of.
    pub fn reassign(&mut self, assignment: Assignment, end: i64, now: Monotonic) {
        let next = Leadership::begin(self.me, assignment, end, now, self.lag_max);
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

    /// Whether others have to have a batch before consumers see it.
    pub fn waits_for_others(&self, now: Monotonic) -> bool {
        self.awaited(now).next().is_some()
    }

    /// The followers that hold the high watermark back. One that keeps pace does so before it is in the ISR: under load it would
    /// otherwise never reach the high watermark, which it must to join.
    fn awaited(&self, now: Monotonic) -> impl Iterator<Item = &Progress> {
        let is_near =
            move |progress: &Progress| progress.caught_up.is_some_and(|at| now.since(at) <= self.lag_max);
        let counts = move |(id, progress): &(&i32, &Progress)| {
            self.counted().any(|one| one == **id) || is_near(progress)
        };
        self.followers.iter().filter(counts).map(|(_, progress)| progress)
    }

    /// Replicas without which nothing is acknowledged to all: also who was asked for counts, and who is to go still does.
    fn counted(&self) -> impl Iterator<Item = i32> + '_ {
        let asked = self.asked.iter().flatten().filter(|id| !self.assignment.isr.contains(id));
        self.assignment.isr.iter().chain(asked).copied()
    }

    /// A follower asks for what comes at `offset`; the leader's log ends at `end`. False if it is no replica.
    pub fn fetched(&mut self, follower: i32, offset: i64, end: i64, now: Monotonic) -> bool {
        let Some(progress) = self.followers.get_mut(&follower) else { return false };
        if offset >= end {
            progress.caught_up = Some(now);
        } else if let Some((asked, end_then)) = progress.asked
            && offset >= end_then
        {
            progress.caught_up = progress.caught_up.max(Some(asked));
        }
        (progress.end, progress.has_fetched) = (offset, true);
        progress.asked = Some((now, end));
        true
    }

    /// A follower's log begins at `offset`. Returns whether that is news.
    pub fn begins_at(&mut self, follower: i32, offset: i64) -> bool {
        self.followers
            .get_mut(&follower)
            .is_some_and(|progress| std::mem::replace(&mut progress.start, offset) != offset)
    }

    /// From now on a follower joins the ISR only once it has deleted the records below `offset`.
    pub fn require_start(&mut self, offset: i64) {
        self.start_required = self.start_required.max(offset);
    }

    /// Whether the ISR, and every live follower that fetches, has deleted the records below `offset`.
    pub fn has_deleted_below(&self, offset: i64, is_live: impl Fn(i32) -> bool) -> bool {
        let counts = |id: i32, progress: &Progress| {
            self.counted().any(|one| one == id) || progress.end >= 0 && is_live(id)
        };
        self.followers.iter().all(|(id, progress)| progress.start >= offset || !counts(*id, progress))
    }

    /// The offset at which this leader epoch began.
    pub fn epoch_start(&self) -> i64 {
        self.began_at
    }

    /// Whether this broker has led since `epoch`, so that what it appended then is still in its log.
    pub fn has_led_since(&self, epoch: i32) -> bool {
        let since = if Canary::EpochChangeFailsWrites.is_active() {
            self.assignment.leader_epoch
        } else {
            self.first_epoch
        };
        since <= epoch
    }

    /// Who of `near` serves a consumer that reads at `offset`, if the leader is not near itself: of those in sync the one that
    /// has most.
    pub fn nearest(&self, near: &[i32], offset: i64) -> Option<i32> {
        let serves = |id: &i32, progress: &Progress| {
            let has_it = (progress.start..=progress.end).contains(&offset);
            has_it && near.contains(id) && self.assignment.isr.contains(id)
        };
        let able = self.followers.iter().filter(|(id, progress)| serves(id, progress));
        let most = able.max_by_key(|(id, progress)| (progress.end, progress.caught_up, **id));
        most.map(|(id, _)| *id).filter(|_| !near.contains(&self.me))
    }

    /// Up to where consumers may see a log of which the leader has everything below `end`.
    pub fn high_watermark(&self, end: i64, now: Monotonic) -> i64 {
        self.awaited(now).map(|progress| progress.end).fold(end, i64::min)
    }

    /// Who may join the in-sync replicas, if somebody may. `high_watermark` is what consumers see.
    pub fn expansion(&self, high_watermark: i64) -> Option<Alteration> {
        let has_all = |progress: &Progress| {
            let is_fresh = progress.has_fetched || Canary::StaleProgressJoinsIsr.is_active();
            is_fresh
                && progress.end >= high_watermark.max(self.began_at)
                && progress.start >= self.start_required
        };
        let joins = |(id, progress): (&i32, &Progress)| {
            (!self.assignment.isr.contains(id) && has_all(progress)).then_some(*id)
        };
        let joining: Vec<i32> = self.followers.iter().filter_map(joins).collect();
        (self.asked.is_none() && !joining.is_empty())
            .then(|| self.alteration([&self.assignment.isr[..], &joining].concat()))
    }

    /// Who has not kept up for too long leaves.
    pub fn shrinkage(&self, end: i64, now: Monotonic) -> Option<Alteration> {
        let keeps_up = |id: &i32| {
            *id == self.me
                || self.followers.get(id).is_some_and(|progress| {
                    progress.end >= end || progress.caught_up.is_some_and(|at| now.since(at) <= self.lag_max)
                })
        };
        let left: Vec<i32> = self.assignment.isr.iter().copied().filter(keeps_up).collect();
        (self.asked.is_none() && left.len() < self.assignment.isr.len()).then(|| self.alteration(left))
    }

    fn alteration(&self, isr: Vec<i32>) -> Alteration {
        let Assignment { leader_epoch, partition_epoch, .. } = self.assignment;
        Alteration { leader_epoch, partition_epoch, isr }
    }

    /// The controller is being asked for this.
    pub fn ask(&mut self, alteration: &Alteration) {
        self.asked = Some(alteration.isr.clone());
        self.followers.values_mut().for_each(|progress| progress.has_fetched = false);
    }

    /// The controller has answered. None: it has not attempted the change.
    pub fn answered(&mut self, now_is: Option<(Vec<i32>, i32)>) {
        self.asked = None;
        if let Some((isr, partition_epoch)) = now_is
            && partition_epoch > self.assignment.partition_epoch
        {
            (self.assignment.isr, self.assignment.partition_epoch) = (isr, partition_epoch);
        }
    }

    /// How far behind a follower is, and since when, for the line that says who left.
    pub fn lag(&self, follower: i32, end: i64, now: Monotonic) -> Option<(i64, Duration)> {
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
        assert!(leader.fetched(2, 8, 10, at(1)));
        assert_eq!(leader.high_watermark(12, at(1)), 8);
        assert!(leader.fetched(2, 12, 12, at(2)));
        assert_eq!(leader.high_watermark(15, at(2)), 12, "3 is not in sync, and holds up nobody");
        assert!(!leader.fetched(9, 12, 12, at(2)), "no replica");
    }

    #[test]
    fn who_lacks_what_an_earlier_leader_acknowledged_does_not_join() {
        let mut leader = leads(&[1], 10);
        leader.fetched(3, 5, 10, at(1));
        assert_eq!(leader.expansion(5), None, "the epoch began at 10");
        leader.fetched(3, 10, 12, at(2));
        let joined = leader.expansion(10).unwrap();
        assert_eq!((joined.isr.as_slice(), joined.partition_epoch), (&[1, 3][..], 7));
        leader.ask(&joined);
        assert_eq!(leader.high_watermark(12, at(2)), 10, "it counts from the moment of asking");
        assert_eq!(leader.expansion(10), None, "one question at a time");
        leader.answered(Some((joined.isr, 8)));
        assert_eq!(leader.assignment().isr, [1, 3]);
    }

    #[test]
    fn who_falls_behind_for_long_leaves_and_counts_until_that_is_confirmed() {
        let mut leader = leads(&[1, 2], 10);
        leader.fetched(2, 10, 10, at(1));
        assert_eq!(leader.shrinkage(20, at(31)), None, "it had everything 30 s ago");
        assert_eq!(leader.shrinkage(10, at(99)), None, "there was nothing to fetch since");
        let left = leader.shrinkage(20, at(32)).unwrap();
        assert_eq!(left.isr, [1]);
        leader.ask(&left);
        assert_eq!(leader.high_watermark(20, at(32)), 10);
        leader.answered(None);
        assert_eq!(leader.assignment().isr, [1, 2], "a refusal changes nothing");
        leader.ask(&left);
        leader.answered(Some((left.isr, 8)));
        assert_eq!(leader.high_watermark(20, at(32)), 20);
        assert!(!leader.waits_for_others(at(32)));
    }

    #[test]
    fn consumers_are_sent_to_a_replica_near_them_that_has_what_they_read() {
        let mut leader = leads(&[1, 2, 3], 10);
        assert_eq!(leader.nearest(&[2, 3], 5), None, "nothing is known of them");
        leader.fetched(2, 10, 10, at(1));
        leader.fetched(3, 8, 10, at(1));
        assert_eq!(leader.nearest(&[2, 3], 5), Some(2), "who has most");
        assert_eq!(leader.nearest(&[3], 8), Some(3));
        assert_eq!(leader.nearest(&[3], 9), None, "3 does not have it yet");
        assert_eq!(leader.nearest(&[1, 2], 5), None, "the leader is there itself");
        leader.begins_at(2, 6);
        assert_eq!(leader.nearest(&[2], 5), None, "2 has deleted it");
        leader.answered(Some((vec![1, 2], 8)));
        assert_eq!(leader.nearest(&[3], 5), None, "3 is not in sync");
    }

    #[test]
    fn nobody_waits_for_whom_the_controller_has_taken_out() {
        let mut leader = leads(&[1, 2, 3], 10);
        leader.fetched(2, 10, 10, at(1));
        leader.fetched(3, 10, 10, at(1));
        assert_eq!(leader.high_watermark(12, at(2)), 10);
        let assignment = Assignment { leader_epoch: 5, isr: vec![1, 2], ..leader.assignment().clone() };
        leader.reassign(assignment, 12, at(2));
        leader.fetched(2, 12, 12, at(2));
        assert_eq!(leader.high_watermark(12, at(2)), 12, "3 had everything a second ago, and died");
    }

    /// A broker came back with an empty disk, and joined the ISR on what it had fetched before.
    #[test]
    fn progress_from_an_earlier_epoch_admits_nobody() {
        let mut leader = leads(&[1, 2], 10);
        leader.fetched(2, 10, 10, at(1));
        leader.reassign(
            Assignment { leader_epoch: 5, isr: vec![1], ..leader.assignment().clone() },
            10,
            at(2),
        );
        assert_eq!(leader.expansion(10), None);
        leader.fetched(2, 0, 10, at(3));
        assert_eq!(leader.expansion(10), None);
        leader.fetched(2, 10, 10, at(4));
        assert_eq!(leader.expansion(10).unwrap().isr, [1, 2]);
    }

    #[test]
    fn a_refused_follower_is_proposed_again_only_after_another_fetch() {
        let mut leader = leads(&[1], 10);
        leader.fetched(2, 10, 10, at(1));
        leader.ask(&leader.expansion(10).unwrap());
        leader.answered(Some((vec![1], 7)));
        assert_eq!(leader.expansion(10), None);
        leader.fetched(2, 10, 10, at(2));
        assert!(leader.expansion(10).is_some());
    }

    #[test]
    fn a_follower_that_still_has_deleted_records_does_not_join() {
        let mut leader = leads(&[1], 10);
        leader.require_start(4);
        leader.fetched(2, 10, 10, at(1));
        assert_eq!(leader.expansion(10), None);
        assert!(!leader.has_deleted_below(4, |_| true) && leader.has_deleted_below(4, |_| false));
        leader.begins_at(2, 4);
        assert!(leader.expansion(10).is_some() && leader.has_deleted_below(4, |_| true));
    }

    #[test]
    fn who_keeps_pace_without_ever_reaching_the_end_is_in_sync() {
        let mut leader = leads(&[1, 2], 0);
        for second in 1..100 {
            let end = i64::try_from(second).unwrap() * 10;
            leader.fetched(2, end - 10, end, at(second));
        }
        assert_eq!(leader.shrinkage(1_000, at(100)), None);
    }
}
