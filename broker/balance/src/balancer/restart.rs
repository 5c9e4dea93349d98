//! The balancer's part in a rolling restart: it ends the permit to stop and what an absence has left, and measures how far replicas are behind.

use std::collections::BTreeMap;

use super::meter::Speed;
use super::presence::Standing;
use super::survey::Survey;
use crate::bounds::{LEADER_CHANGES_MAX, PERMIT_DURATION, URGENT_SETTLE, USED_PERMIT_DURATION};
use crate::planner::Move;
use crate::stop::time_left;
use crate::{Intent, PartitionState, Permit, TopicPartition};

/// Notes the brokers that moves take replicas from, because one may miss the end of its move. That note and a maintenance end once their
/// broker has run well for a while.
pub(super) fn follow_returns(survey: &Survey<'_>, starting: &[Move], intent: &mut Intent) {
    let (seen, permitted) = (survey.seen, intent.permit.as_ref().map(|permit| permit.broker));
    let is_back = |id: i32| survey.presence.soundness(id, seen.now) >= seen.config.settle.max(URGENT_SETTLE);
    intent.maintenance.retain(|id, until| *until > seen.now_ms && (permitted == Some(*id) || !is_back(*id)));
    intent.replaced.retain(|id| seen.brokers.contains_key(id) && !is_back(*id));
    let starting = starting.iter().flat_map(|one| one.from.iter().filter(|id| !one.to.contains(id)));
    let running = seen.partitions.iter().filter(|one| one.reason.is_some());
    let running =
        running.flat_map(|one| one.replicas.iter().filter(|id| !one.future_replicas().contains(id)));
    intent.replaced.extend(starting.chain(running));
    let is_awaited =
        |id: &i32| seen.brokers.get(id).is_some_and(|broker| broker.is_member && broker.epoch.is_none());
    intent.stopped.retain(|id| permitted == Some(*id) || is_awaited(id));
}

/// Removes a permit that has expired, and that of a broker that has done its restart. That includes leading its partitions again, once it
/// has caught up as a whole. Returns the next few of those.
pub(super) fn follow_permit(survey: &Survey<'_>, intent: &mut Intent) -> Vec<TopicPartition> {
    let seen = survey.seen;
    intent.permit.take_if(|permit| permit.expires_ms <= seen.now_ms);
    let Some(&Permit { broker: id, started_ms: granted_ms, expires_ms, .. }) = intent.permit.as_ref() else {
        return Vec::new();
    };

    let mut elect = Vec::new();
    let is_over = match seen.brokers.get(&id).and_then(|broker| broker.started_ms) {
        None if survey.replica_count(id) == 0 => true,
        None => {
            let age = PERMIT_DURATION.saturating_sub(time_left(expires_ms, seen.now_ms));
            survey.presence.absence(id, seen.now).min(age) >= USED_PERMIT_DURATION
        }
        started_ms
            if started_ms == granted_ms
                || !matches!(survey.standing(id), Standing::Running | Standing::Older) =>
        {
            false
        }
        Some(_) => {
            let is_served = |one: &&PartitionState| {
                one.replicas.contains(&id) && one.leader.is_some() && !one.failed.contains(&id)
            };
            let own = seen.partitions.iter().filter(is_served);
            let has_caught_up = own.clone().all(|one| one.isr.contains(&id));
            if has_caught_up && seen.returns_leaders {
                let led_elsewhere =
                    own.filter(|one| one.replicas[0] == id && one.leader != Some(id) && one.target.is_none());
                elect.extend(led_elsewhere.take(LEADER_CHANGES_MAX).map(|one| one.name.clone()));
            }
            has_caught_up && elect.is_empty()
        }
    };
    intent.permit.take_if(|_| is_over);
    elect
}

/// What the replicas of running brokers have yet to copy.
#[derive(Debug, Clone, Default)]
pub struct Backlog {
    bytes: BTreeMap<TopicPartition, u64>,
    speed: Speed,
}

impl Backlog {
    /// The bytes that these partitions' replicas lack, and the seconds in which all replicas will have caught up.
    pub fn of(&self, partitions: &[TopicPartition]) -> (u64, Option<u64>) {
        let bytes: u64 = partitions.iter().filter_map(|name| self.bytes.get(name)).sum();
        (bytes, self.speed.seconds_for(self.bytes.values().sum()).filter(|_| bytes > 0))
    }
}

#[derive(Default)]
pub(super) struct CatchUp(Backlog);

impl CatchUp {
    pub(super) fn backlog(&mut self, survey: &Survey<'_>) -> Backlog {
        let behind = |(one, size): (&PartitionState, u64)| {
            let lagging = one.holders().filter(|id| !one.isr.contains(id) && survey.load(*id).is_some());
            let bytes: u64 = lagging.map(|id| size.saturating_sub(survey.bytes_on(id, one))).sum();
            (bytes > 0).then(|| (one.name.clone(), bytes))
        };
        let bytes = BTreeMap::from_iter(survey.partitions().filter_map(behind));
        let gained = self.0.bytes.values().sum::<u64>().saturating_sub(bytes.values().sum());
        let mut speed = if self.0.bytes.is_empty() { Speed::default() } else { self.0.speed };
        speed.add(gained, survey.seen.now);
        self.0 = Backlog { bytes, speed };
        self.0.clone()
    }
}
