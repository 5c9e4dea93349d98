//! Keeps a connection's session in step with the partitions that it should fetch.
//!
//! Before a request, it looks only at the partitions of the last response, and at those whose class has changed or whose backoff
//! has ended. It looks at all of them after any change of a role or a log directory, so that no request speaks for a replica that
//! no longer follows, and otherwise once a second. For idle partitions, of which there may be thousands, it takes turns with other tasks,
//! and the check of each second covers only the next slice of them.

use thalweg_engine_core::id::{ByPartition, PartitionId};
use thalweg_engine_core::io::Monotonic;
use thalweg_runtime::Turns;

use super::request::PartitionFetch;
use super::schedule::Class;
use super::session::Session;
use super::{Context, Fetcher};
use crate::bounds::{
    ACTIVE_PARTITION_WINDOW, FULL_FETCH_CHECK_INTERVAL, IDLE_PARTITIONS_PER_CHECK, THROTTLED_BACKOFF,
};

pub(super) struct Selection {
    class: Class,
    /// Partitions that are left out of requests, and until when.
    delayed: ByPartition<Monotonic>,
    /// The partitions of the last response.
    answered: Vec<PartitionId>,
    /// When it last looked at all partitions, with the table's version and the number of failed log directories then.
    last_full: Option<(Monotonic, (u64, usize))>,
    /// The last idle partition of the last slice.
    slice_end: Option<PartitionId>,
}

/// Why more partitions are looked at than those with news.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    Periodic,
    /// A role or a log directory has changed.
    Changed,
}

impl Selection {
    pub(super) fn new(class: Class) -> Selection {
        Selection {
            class,
            delayed: ByPartition::default(),
            answered: Vec::new(),
            last_full: None,
            slice_end: None,
        }
    }

    /// Notes that a response has been applied to a partition.
    pub(super) fn note_answered(&mut self, id: PartitionId) {
        self.answered.push(id);
    }

    pub(super) fn delay(&mut self, id: PartitionId, until: Monotonic) {
        self.delayed.insert(id, until);
    }

    /// When the first delay ends.
    pub(super) fn first_due(&self) -> Option<Monotonic> {
        self.delayed.values().min().copied()
    }

    /// Brings `session` up to date for the next request.
    pub(super) async fn update(
        &mut self,
        context: &Context,
        fetcher: &Fetcher,
        session: &mut Session,
        now: Monotonic,
    ) {
        let ended = self.delayed.extract_if(|_, until| *until <= now);
        let mut confirmed: Vec<PartitionId> = ended.map(|(id, _)| id).collect();
        let mut rechecked = Vec::new();
        if let Some(check) = self.due_check(context, now) {
            let mut all = self.all(context, fetcher, now);
            all.extend(session.members().map(|fetch| fetch.replica.id()));
            if self.class == Class::Idle {
                all.sort_unstable();
                all.dedup();
                let slice = next_slice(&all, self.slice_end);
                self.slice_end = slice.last().copied();
                confirmed.extend(slice);
                if check == Check::Changed && slice.len() < all.len() {
                    rechecked = all;
                }
            } else {
                confirmed.extend(all);
            }
        }
        confirmed.sort_unstable();
        confirmed.dedup();
        let (event_loop, version) =
            ((self.class == Class::Idle).then_some(&context.io), context.table.version());
        let mut turns = Turns::new(&event_loop);
        for id in std::mem::take(&mut self.answered).into_iter().chain(rechecked) {
            session.set(id, self.wanted(context, fetcher, id, now));
            turns.step().await;
        }
        for id in fetcher.schedule.take_touched(self.class) {
            session.set(id, self.wanted(context, fetcher, id, now));
            session.repeat(id);
            turns.step().await;
        }
        for id in confirmed {
            session.set(id, self.wanted(context, fetcher, id, now));
            session.confirm(id);
            turns.step().await;
        }
        // Roles have changed between the turns. The next update looks at all partitions again.
        if context.table.version() != version {
            let stale = session.members().filter(|fetch| !fetch.replica.follows_in(fetch.leader_epoch));
            for id in Vec::from_iter(stale.map(|fetch| fetch.replica.id())) {
                session.set(id, None);
            }
        }
    }

    fn due_check(&mut self, context: &Context, now: Monotonic) -> Option<Check> {
        let failed = context.storage.volumes().iter().filter(|volume| !volume.takes_new_logs()).count();
        let state = (context.table.version(), failed);
        let check = match self.last_full.filter(|(_, last)| *last == state) {
            None => Check::Changed,
            // The throttle may stop a lagging partition at any time.
            Some(_) if self.class == Class::Lagging => Check::Periodic,
            Some((at, _)) if now.since(at) >= FULL_FETCH_CHECK_INTERVAL => Check::Periodic,
            Some(_) => return None,
        };
        self.last_full = Some((now, state));
        Some(check)
    }

    /// All partitions that may be of this class.
    fn all(&self, context: &Context, fetcher: &Fetcher, now: Monotonic) -> Vec<PartitionId> {
        match self.class {
            Class::Active => fetcher.schedule.busy(),
            Class::Lagging => fetcher.schedule.lagging(),
            Class::Idle => {
                fetcher
                    .schedule
                    .expire(ACTIVE_PARTITION_WINDOW.max(2 * context.config.follower.wait_max), now);
                context.table.followers_of(fetcher.leader)
            }
        }
    }

    /// None unless the partition is of this class, and is not throttled, backing off, restarting from tiered storage or in a failed
    /// log directory.
    fn wanted(
        &mut self,
        context: &Context,
        fetcher: &Fetcher,
        id: PartitionId,
        now: Monotonic,
    ) -> Option<PartitionFetch> {
        let Some((replica, leader_epoch)) = context.table.follower_of(fetcher.leader, id) else {
            fetcher.schedule.remove(id);
            return None;
        };
        if !fetcher.schedule.claim(self.class, id) {
            return None;
        }
        // A KRaft controller removes the replicas of a failed directory from their ISRs only once. A later fetch
        // would put the replica of an idle partition back into the ISR permanently.
        let has_failed = context.follows_metadata_log() && !replica.log().volume().takes_new_logs();
        if has_failed || context.is_throttled(&replica) {
            self.delayed.entry(id).or_insert(now.after(THROTTLED_BACKOFF));
        }
        let is_due = !self.delayed.contains_key(&id) && !replica.is_restarting_in(leader_epoch);
        is_due.then(|| PartitionFetch::new(replica, leader_epoch))
    }
}

/// The partitions that follow `after` in `sorted`, or the first ones if none does. If all fit into a slice, it has all.
fn next_slice(sorted: &[PartitionId], after: Option<PartitionId>) -> &[PartitionId] {
    let next = sorted.partition_point(|id| Some(*id) <= after);
    let goes_on = next < sorted.len() && sorted.len() > IDLE_PARTITIONS_PER_CHECK;
    let rest = if goes_on { &sorted[next..] } else { sorted };
    &rest[..rest.len().min(IDLE_PARTITIONS_PER_CHECK)]
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn partitions(count: usize) -> Vec<PartitionId> {
        (0..).take(count).map(|index| PartitionId { topic: Uuid::nil(), index }).collect()
    }

    #[test]
    fn the_slices_cover_every_partition_and_begin_again() {
        let all = partitions(2 * IDLE_PARTITIONS_PER_CHECK + 1);
        let first = next_slice(&all, None);
        let slices = std::iter::successors(Some(first), |last| Some(next_slice(&all, last.last().copied())));
        let slices = Vec::from_iter(slices.take(4));
        assert_eq!(slices[..3].concat(), all);
        assert_eq!((first.len(), slices[3]), (IDLE_PARTITIONS_PER_CHECK, first));
    }

    #[test]
    fn few_partitions_are_all_checked_each_time() {
        let all = partitions(5);
        assert_eq!(next_slice(&all, Some(all[2])), all);
    }
}
