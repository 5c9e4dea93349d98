//! Keeps a connection's session in step with the partitions that it should fetch.
//!
//! A response brings the new positions of its partitions. Before a request, the owning shards are asked only about the partitions whose
//! class has changed or whose backoff has ended. They are asked about all after any change of a role or a log directory, so that a replica
//! that no longer follows leaves the session, and otherwise once a second. For idle partitions, of which there may be thousands, the work
//! takes turns with other tasks, and the check of each second covers only the next slice of them.

use std::rc::Rc;

use thalweg_engine_core::id::{ByPartition, PartitionId, ShardId};
use thalweg_engine_core::io::Monotonic;
use thalweg_runtime::Turns;

use super::Context;
use super::home::{Division, Fetcher};
use super::position::{self, Position, Readiness};
use super::schedule::Class;
use super::session::Session;
use crate::bounds::{
    ACTIVE_PARTITION_WINDOW, FULL_FETCH_CHECK_INTERVAL, IDLE_PARTITIONS_PER_CHECK, THROTTLED_BACKOFF,
};

pub(super) struct Selection {
    class: Class,
    /// Partitions that are left out of requests, and until when.
    delayed: ByPartition<Monotonic>,
    /// The partitions of the last response.
    answered: Vec<(PartitionId, Readiness)>,
    /// When it last looked at all partitions, and in what circumstances.
    last_full: Option<(Monotonic, Circumstances)>,
    /// The shards that the fetcher serves, in order.
    served: Vec<ShardId>,
    /// The last idle partition of the last slice.
    slice_end: Option<PartitionId>,
}

/// What concerns all partitions if it changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Circumstances {
    roles_version: u64,
    failed_directories: usize,
    division: Division,
}

/// Why more partitions are looked at than those with news.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    Periodic,
    /// The [`Circumstances`] have changed.
    Changed,
}

impl Selection {
    pub(super) fn new(class: Class) -> Selection {
        Selection {
            class,
            delayed: ByPartition::default(),
            answered: Vec::new(),
            last_full: None,
            served: Vec::new(),
            slice_end: None,
        }
    }

    /// Notes that a response has been applied to a partition.
    pub(super) fn note_answer(&mut self, id: PartitionId, readiness: Readiness) {
        self.answered.push((id, readiness));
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
        context: &Rc<Context>,
        fetcher: &Fetcher,
        session: &mut Session,
        now: Monotonic,
    ) {
        let ended = self.delayed.extract_if(|_, until| *until <= now);
        let mut confirmed: Vec<PartitionId> = ended.map(|(id, _)| id).collect();
        let mut rechecked = Vec::new();
        if let Some(check) = self.due_check(context, fetcher, now).await {
            let mut all = self.all(context, fetcher, now).await;
            all.extend(session.members().map(|position| position.id));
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
        let touched = Vec::from_iter(fetcher.schedule.take_touched(self.class));
        let asked = [&rechecked[..], &touched, &confirmed].concat();
        let found = position::look_up(context, fetcher.id.leader, &asked).await;
        let event_loop = (self.class == Class::Idle).then_some(&context.io);
        let mut turns = Turns::new(&event_loop);
        for (id, readiness) in
            std::mem::take(&mut self.answered).into_iter().chain(asked.into_iter().zip(found))
        {
            session.set(id, self.wanted(context, fetcher, id, readiness, now));
            turns.step().await;
        }
        touched.into_iter().for_each(|id| session.repeat(id));
        confirmed.into_iter().for_each(|id| session.confirm(id));
    }

    async fn due_check(&mut self, context: &Rc<Context>, fetcher: &Fetcher, now: Monotonic) -> Option<Check> {
        let circumstances = Circumstances {
            roles_version: context.table.version(),
            failed_directories: context
                .storage
                .volumes()
                .iter()
                .filter(|volume| !volume.takes_new_logs())
                .count(),
            division: Division::current(context),
        };
        let check = match self.last_full.filter(|(_, last)| *last == circumstances) {
            None => Check::Changed,
            // The throttle may stop a lagging partition at any time.
            Some(_) if self.class == Class::Lagging => Check::Periodic,
            Some((at, _)) if now.since(at) >= FULL_FETCH_CHECK_INTERVAL => Check::Periodic,
            Some(_) => return None,
        };
        let before = self.last_full.replace((now, circumstances));
        if before.is_none_or(|(_, before)| before.division != circumstances.division) {
            self.served = circumstances.division.served(fetcher.id, context.id);
            // Only this connection never stops looking. Its first look counts too, since the division may be newer than the fetcher.
            if self.class == Class::Idle {
                context.divide_again(&fetcher.leader).await;
            }
        }
        Some(check)
    }

    /// All partitions that may be of this class.
    async fn all(&self, context: &Rc<Context>, fetcher: &Fetcher, now: Monotonic) -> Vec<PartitionId> {
        match self.class {
            Class::Active => fetcher.schedule.busy(),
            Class::Lagging => fetcher.schedule.lagging(),
            Class::Idle => {
                fetcher
                    .schedule
                    .expire(ACTIVE_PARTITION_WINDOW.max(2 * context.config.follower.wait_max), now);
                position::followers_of(context, fetcher.id.leader, &self.served).await
            }
        }
    }

    /// None unless the partition is of this fetcher and class, is ready, and is not backing off.
    fn wanted(
        &mut self,
        context: &Context,
        fetcher: &Fetcher,
        id: PartitionId,
        readiness: Readiness,
        now: Monotonic,
    ) -> Option<Position> {
        if matches!(readiness, Readiness::Gone)
            || self.served.binary_search(&context.owning_shard(id)).is_err()
        {
            fetcher.schedule.remove(id);
            return None;
        }
        if !fetcher.schedule.claim(self.class, id) {
            return None;
        }
        let Readiness::Ready(position) = readiness else {
            self.delayed.entry(id).or_insert(now.after(THROTTLED_BACKOFF));
            return None;
        };
        (!self.delayed.contains_key(&id)).then_some(position)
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
