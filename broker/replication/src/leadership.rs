//! The leader's view of a partition: the followers' progress, the high watermark, and the in-sync replicas (ISR).
//!
//! This is a pure state machine without I/O or a clock. Its rules are those of Kafka 3.2.0
//! (`Partition.scala`, `Replica.scala`). A follower counts as having a record once it fetches from a later
//! offset; the leader counts only the records that its log has committed.
//!
//! KRaft adds three rules, each of which applies only once its method is called: [`update`](Leadership::update) changes the ISR within
//! a leader epoch, [`set_min_isr`](Leadership::set_min_isr) holds the high watermark, and [`identify`](Leadership::identify) ties a
//! follower's progress to its broker's registration.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::unit::Offset;
use thalweg_metadata::IsrProposal;
use uuid::Uuid;

use crate::bounds::THROTTLED_JOIN_WAIT;
use crate::canary::Canary;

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

/// The registration of a follower's broker, according to the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Registration {
    pub epoch: i64,
    /// The broker is neither fenced nor shutting down.
    pub is_active: bool,
}

impl Registration {
    /// Whether a follower that has fetched with `broker_epoch` may join the ISR. As in Kafka, -1 is not compared.
    fn admits(self, broker_epoch: i64) -> bool {
        self.is_active && [-1, self.epoch].contains(&broker_epoch)
    }
}

/// How far a follower's log reaches, according to its fetch.
#[derive(Debug, Clone, Copy)]
pub struct Fetched {
    /// The fetch offset. Only the records below it count as replicated.
    pub stored: Offset,
    /// Beyond `stored` if the follower fetches while it commits. It shows whether the follower keeps up: what that has stored is
    /// always a response behind, and it stops fetching if a commit does not end.
    pub received: Offset,
}

impl From<Offset> for Fetched {
    fn from(offset: Offset) -> Fetched {
        Fetched { stored: offset, received: offset }
    }
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    /// The follower's log start offset.
    start: Offset,
    /// The follower's last fetch offset: it has all records below.
    end: Offset,
    /// The last time at which the follower had all of the leader's records.
    caught_up: Option<Monotonic>,
    /// The time of the follower's last fetch, and the leader's log end offset at that time.
    last_fetch: Option<(Monotonic, Offset)>,
    /// The follower has fetched since the last ISR proposal. It needs such a fetch to join the ISR.
    has_fetched: bool,
    /// The broker epoch in the follower's last fetch, or -1.
    broker_epoch: i64,
    /// According to this broker's metadata, the controller would admit the follower to the ISR.
    is_eligible: bool,
    /// A replication throttle may keep the follower from fetching while it is outside the ISR.
    is_throttled: bool,
}

impl Progress {
    fn unknown(caught_up: Option<Monotonic>) -> Progress {
        Progress {
            start: Offset::ZERO,
            end: Offset::UNKNOWN,
            caught_up,
            last_fetch: None,
            has_fetched: false,
            broker_epoch: -1,
            is_eligible: true,
            is_throttled: false,
        }
    }

    fn keeps_pace(&self, now: Monotonic, lag_max: Duration) -> bool {
        let limit = if self.is_throttled { lag_max.min(THROTTLED_JOIN_WAIT) } else { lag_max };
        self.caught_up.is_some_and(|at| now.since(at) <= limit)
    }
}

/// The state that the leader of one partition keeps.
#[derive(Debug)]
pub(crate) struct Leadership {
    broker_id: i32,
    topic_id: Uuid,
    /// The log end offset when this epoch began. A follower behind it may lack acknowledged records.
    epoch_start: Offset,
    /// The first of the leader epochs in which this broker has led without interruption.
    first_epoch: i32,
    /// The log start offset that a follower needs to join the ISR. With a lower one it could bring deleted
    /// records back.
    start_required: Offset,
    assignment: Assignment,
    followers: BTreeMap<i32, Progress>,
    /// The ISR of the proposal that is in flight.
    proposed_isr: Option<Vec<i32>>,
    /// The high watermark does not advance while the confirmed ISR is smaller than this.
    min_isr: usize,
    /// The followers that are ill. They are in the ISR only if it would otherwise have fewer than `members_min`.
    avoided: Vec<i32>,
    members_min: usize,
    lag_max: Duration,
}

impl Leadership {
    /// Begins the leadership of `broker_id`, whose log ends at `end`.
    pub(crate) fn begin(
        broker_id: i32,
        topic_id: Uuid,
        assignment: Assignment,
        end: Offset,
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
            topic_id,
            epoch_start: end,
            first_epoch,
            start_required: Offset::ZERO,
            assignment,
            followers,
            proposed_isr: None,
            min_isr: 0,
            avoided: Vec::new(),
            members_min: 0,
            lag_max,
        }
    }

    pub(crate) fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    /// Continues leading in a new epoch, with a log that ends at `end`. The followers' progress is reset: any
    /// of them may have restarted with a shorter log, or followed a leader in an epoch that this broker has
    /// missed.
    pub(crate) fn reassign(&mut self, assignment: Assignment, end: Offset, now: Monotonic) {
        let next = Leadership::begin(self.broker_id, self.topic_id, assignment, end, now, self.lag_max);
        let before = std::mem::replace(self, next);
        (self.first_epoch, self.start_required) = (before.first_epoch, before.start_required);
        self.min_isr = before.min_isr;
        if Canary::StaleProgressJoinsIsr.is_active() {
            for (id, progress) in &mut self.followers {
                before
                    .followers
                    .get(id)
                    .inspect(|stale| (progress.start, progress.end) = (stale.start, stale.end));
            }
        }
    }

    /// Applies a partition state with the same leader epoch. The followers' progress stays valid
    /// (KAFKA-13790). A later partition epoch ends the proposal in flight, which has either led to this state
    /// or can no longer succeed. Any other state is ignored.
    pub(crate) fn update(&mut self, assignment: Assignment) {
        if assignment.partition_epoch <= self.assignment.partition_epoch {
            return;
        }
        self.followers.retain(|id, _| assignment.replicas.contains(id));
        for id in assignment.replicas.iter().filter(|id| **id != self.broker_id) {
            let progress = self.followers.entry(*id).or_insert(Progress::unknown(None));
            if self.assignment.isr.contains(id) && !assignment.isr.contains(id) {
                // The controller has removed this follower from the ISR, so its earlier fetches must neither
                // hold back the high watermark nor let it rejoin.
                (progress.caught_up, progress.last_fetch, progress.has_fetched) = (None, None, false);
            }
        }
        (self.assignment, self.proposed_isr) = (assignment, None);
    }

    /// Sets the effective `min.insync.replicas`. While the ISR is smaller, the replicas that have left it
    /// remain eligible leaders (KIP-966), so the high watermark must not advance beyond their logs.
    pub(crate) fn set_min_isr(&mut self, min_isr: usize) {
        self.min_isr = min_isr;
    }

    /// Sets the brokers that are ill. `members_min` is `min.insync.replicas`, and is called only if any is a follower.
    pub(crate) fn avoid(&mut self, ill: &BTreeSet<i32>, members_min: impl FnOnce() -> usize) {
        // A follower that has recovered counts again only once it fetches. Its connections may take longer to recover.
        let recovered = Vec::from_iter(self.avoided.iter().copied().filter(|id| !ill.contains(id)));
        if !recovered.is_empty() {
            self.forget_departed(|id| !recovered.contains(&id));
        }
        self.avoided = ill.iter().copied().filter(|id| self.followers.contains_key(id)).collect();
        self.members_min = if self.avoided.is_empty() { 0 } else { members_min() };
    }

    fn is_unwanted(&self, follower: i32) -> bool {
        self.avoided.contains(&follower) && self.assignment.isr.len() >= self.members_min
    }

    /// The proposal that removes as many ill followers as the ISR can spare, if there are any.
    pub(crate) fn isr_without_avoided(&self) -> Option<IsrProposal> {
        let isr = &self.assignment.isr;
        let ill = self.avoided.iter().filter(|id| isr.contains(id));
        let leaving = Vec::from_iter(ill.take(isr.len().saturating_sub(self.members_min)));
        (self.proposed_isr.is_none() && !leaving.is_empty())
            .then(|| self.proposal(isr.iter().copied().filter(|id| !leaving.contains(&id)).collect()))
    }

    fn is_under_min_isr(&self) -> bool {
        self.assignment.isr.len() < self.min_isr && !Canary::HighWatermarkIgnoresMinIsr.is_active()
    }

    /// Checks and stores the broker epoch of a follower's fetch, before the fetch is recorded. `registration`
    /// is that broker's registration in the metadata. Returns false if the fetch comes from an earlier
    /// incarnation, which may have had another disk (KIP-903).
    pub(crate) fn identify(
        &mut self,
        follower: i32,
        broker_epoch: i64,
        registration: Option<Registration>,
    ) -> bool {
        let Some(progress) = self.followers.get_mut(&follower) else { return false };
        let broker_epoch = if Canary::StaleBrokerEpochJoinsIsr.is_active() { -1 } else { broker_epoch };
        let latest = progress.broker_epoch.max(registration.map_or(-1, |registered| registered.epoch));
        if (0..latest).contains(&broker_epoch) {
            return false;
        }
        progress.broker_epoch = broker_epoch;
        progress.is_eligible = registration.is_some_and(|registered| registered.admits(broker_epoch));
        true
    }

    /// Updates the followers' ISR eligibility after brokers have registered, been fenced or unfenced, or
    /// begun to shut down.
    pub(crate) fn update_registrations(&mut self, registration: impl Fn(i32) -> Option<Registration>) {
        for (id, progress) in &mut self.followers {
            progress.is_eligible =
                registration(*id).is_some_and(|registered| registered.admits(progress.broker_epoch));
        }
    }

    /// Stops waiting for followers outside the ISR whose brokers have left the cluster, as Kafka 4 does. Under ZooKeeper's rules nothing
    /// else does: the controller begins a new leader epoch only for a member of the ISR.
    pub(crate) fn forget_departed(&mut self, is_live: impl Fn(i32) -> bool) {
        let is_member = |id: i32| {
            self.assignment.isr.iter().chain(self.proposed_isr.iter().flatten()).any(|one| *one == id)
        };
        for (id, progress) in &mut self.followers {
            if progress.caught_up.is_some() && !is_member(*id) && !is_live(*id) {
                (progress.caught_up, progress.last_fetch, progress.has_fetched) = (None, None, false);
            }
        }
    }

    /// The followers that have fetched from beyond `offset` in this epoch, or not at all.
    pub(crate) fn followers_that_may_have(&self, offset: Offset) -> Vec<i32> {
        let lacks = |progress: &Progress| (Offset::ZERO..=offset).contains(&progress.end);
        self.followers.iter().filter(|(_, progress)| !lacks(progress)).map(|(id, _)| *id).collect()
    }

    /// Whether the high watermark depends on any follower.
    pub(crate) fn waits_for_followers(&self, now: Monotonic) -> bool {
        self.is_under_min_isr() || self.awaited(now).next().is_some()
    }

    /// The followers that the high watermark waits for. That includes a caught-up follower outside the ISR:
    /// under load it would otherwise never reach the high watermark, which it must do to join.
    fn awaited(&self, now: Monotonic) -> impl Iterator<Item = &Progress> {
        let counts = move |(id, progress): &(&i32, &Progress)| {
            self.maximal_isr().any(|one| one == **id)
                || progress.is_eligible && progress.keeps_pace(now, self.lag_max) && !self.is_unwanted(**id)
        };
        self.followers.iter().filter(counts).map(|(_, progress)| progress)
    }

    pub(crate) fn set_throttled(&mut self, follower: i32, is_throttled: bool) {
        self.followers.entry(follower).and_modify(|progress| progress.is_throttled = is_throttled);
    }

    /// Whether a follower is in the ISR, or about to join it. `acks=all` may wait for it then, so no throttle must hold it up.
    pub(crate) fn is_in_sync_or_joining(&self, follower: i32, now: Monotonic) -> bool {
        self.maximal_isr().any(|id| id == follower)
            || self.followers.get(&follower).is_some_and(|progress| progress.keeps_pace(now, self.lag_max))
    }

    /// The replicas that `acks=all` waits for: the union of the confirmed and the proposed ISR.
    pub(crate) fn maximal_isr(&self) -> impl Iterator<Item = i32> + '_ {
        let proposed_isr = self.proposed_isr.iter().flatten().filter(|id| !self.assignment.isr.contains(id));
        self.assignment.isr.iter().chain(proposed_isr).copied()
    }

    /// Records a follower's fetch while the leader's log ends at `end`. Returns false if the broker is not a replica.
    pub(crate) fn record_fetch(
        &mut self,
        follower: i32,
        fetched: impl Into<Fetched>,
        end: Offset,
        now: Monotonic,
    ) -> bool {
        let Some(progress) = self.followers.get_mut(&follower) else { return false };
        let Fetched { stored, received } = fetched.into();
        if received >= end {
            progress.caught_up = Some(now);
        } else if let Some((fetched_at, end_then)) = progress.last_fetch
            && received >= end_then
        {
            progress.caught_up = progress.caught_up.max(Some(fetched_at));
        }
        (progress.end, progress.has_fetched) = (stored, true);
        progress.last_fetch = Some((now, end));
        true
    }

    /// Records a follower's log start offset. Returns whether it has changed.
    pub(crate) fn record_log_start(&mut self, follower: i32, offset: Offset) -> bool {
        self.followers
            .get_mut(&follower)
            .is_some_and(|progress| std::mem::replace(&mut progress.start, offset) != offset)
    }

    /// From now on a follower joins the ISR only once it has deleted the records below `offset`.
    pub(crate) fn require_start(&mut self, offset: Offset) {
        self.start_required = self.start_required.max(offset);
    }

    pub(crate) fn start_required(&self) -> Offset {
        self.start_required
    }

    /// Whether the ISR, and every live follower that fetches or is `eligible` to lead, has deleted the records below `offset`.
    pub(crate) fn has_deleted_below(
        &self,
        offset: Offset,
        eligible: &[i32],
        is_live: impl Fn(i32) -> bool,
    ) -> bool {
        let counts = |id: i32, progress: &Progress| {
            self.maximal_isr().any(|one| one == id)
                || (progress.end >= Offset::ZERO || eligible.contains(&id)) && is_live(id)
        };
        self.followers.iter().all(|(id, progress)| progress.start >= offset || !counts(*id, progress))
    }

    /// The offset at which this leader epoch began.
    pub(crate) fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// Whether this broker has been the leader continuously since `epoch`, so that the records it appended
    /// then are still in its log.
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
    pub(crate) fn preferred_read_replica(&self, same_rack: &[i32], offset: Offset) -> Option<i32> {
        let serves = |id: &i32, progress: &Progress| {
            let has_it = (progress.start..=progress.end).contains(&offset);
            has_it && same_rack.contains(id) && self.assignment.isr.contains(id)
        };
        let able = self.followers.iter().filter(|(id, progress)| serves(id, progress));
        let most = able.max_by_key(|(id, progress)| (progress.end, progress.caught_up, **id));
        most.map(|(id, _)| *id).filter(|_| !same_rack.contains(&self.broker_id))
    }

    /// The offset up to which all awaited followers have replicated a log that ends at `end`, or -1 while the
    /// high watermark must not advance. The high watermark also waits for the leader's own commit.
    pub(crate) fn high_watermark(&self, end: Offset, now: Monotonic) -> Offset {
        if self.is_under_min_isr() {
            return Offset::UNKNOWN;
        }
        self.awaited(now).map(|progress| progress.end).fold(end, Offset::min)
    }

    /// The proposal that adds the followers that have caught up, if there are any.
    pub(crate) fn isr_expansion(&self, high_watermark: Offset) -> Option<IsrProposal> {
        let is_caught_up = |progress: &Progress| {
            let is_fresh = progress.has_fetched || Canary::StaleProgressJoinsIsr.is_active();
            is_fresh
                && progress.is_eligible
                && progress.end >= high_watermark.max(self.epoch_start)
                && progress.start >= self.start_required
        };
        let joins = |(id, progress): (&i32, &Progress)| {
            (!self.assignment.isr.contains(id) && is_caught_up(progress) && !self.is_unwanted(*id))
                .then_some(*id)
        };
        let joining: Vec<i32> = self.followers.iter().filter_map(joins).collect();
        (self.proposed_isr.is_none() && !joining.is_empty())
            .then(|| self.proposal([&self.assignment.isr[..], &joining].concat()))
    }

    /// The proposal that removes the followers that have lagged for longer than `replica.lag.time.max.ms`, if there are any.
    pub(crate) fn isr_shrink(&self, end: Offset, now: Monotonic) -> Option<IsrProposal> {
        let keeps_up = |id: &i32| {
            *id == self.broker_id
                || self.followers.get(id).is_some_and(|progress| {
                    progress.end >= end || progress.caught_up.is_some_and(|at| now.since(at) <= self.lag_max)
                })
        };
        let left: Vec<i32> = self.assignment.isr.iter().copied().filter(keeps_up).collect();
        (self.proposed_isr.is_none() && left.len() < self.assignment.isr.len()).then(|| self.proposal(left))
    }

    /// Builds a proposal for `isr`. The leader's own broker epoch is left at -1, because the request carries it.
    pub(crate) fn proposal(&self, isr: Vec<i32>) -> IsrProposal {
        let Assignment { leader_epoch, partition_epoch, .. } = self.assignment;
        let broker_epoch = |id| self.followers.get(id).map_or(-1, |progress| progress.broker_epoch);
        let broker_epochs = isr.iter().map(broker_epoch).collect();
        IsrProposal { topic_id: self.topic_id, leader_epoch, partition_epoch, isr, broker_epochs }
    }

    /// Whether the state on which `proposal` is based is still the latest one known.
    pub(crate) fn is_based_on(&self, proposal: &IsrProposal) -> bool {
        let Assignment { leader_epoch, partition_epoch, .. } = self.assignment;
        (leader_epoch, partition_epoch) == (proposal.leader_epoch, proposal.partition_epoch)
    }

    /// Notes that this proposal is being sent to the controller.
    pub(crate) fn begin_proposal(&mut self, proposal: &IsrProposal) {
        self.proposed_isr = Some(proposal.isr.clone());
        self.followers.values_mut().for_each(|progress| progress.has_fetched = false);
    }

    /// Ends the proposal with the ISR and partition epoch from the controller's response. None means that the
    /// controller has not attempted the change.
    pub(crate) fn end_proposal(&mut self, confirmed: Option<(Vec<i32>, i32)>) {
        self.proposed_isr = None;
        if let Some((isr, partition_epoch)) = confirmed
            && partition_epoch > self.assignment.partition_epoch
        {
            (self.assignment.isr, self.assignment.partition_epoch) = (isr, partition_epoch);
        }
    }

    /// A follower's lag in records, and the time since it was last caught up.
    pub(crate) fn lag(&self, follower: i32, end: Offset, now: Monotonic) -> Option<(i64, Duration)> {
        let progress = self.followers.get(&follower)?;
        let since = progress.caught_up.map_or(Duration::ZERO, |at| now.since(at));
        Some((end - progress.end.max(Offset::ZERO), since))
    }
}

#[cfg(test)]
mod tests;
