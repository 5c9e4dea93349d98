//! Which fetcher serves which shards, and where it runs.
//!
//! With `n` fetchers for each leader, fetcher `i` serves the shards whose numbers leave the remainder `i`. By default those are the shards
//! of one journal. Its home is one of them, which the leader's id selects, so that several leaders' bytes arrive on different cores.

use std::cell::Cell;
use std::rc::Rc;

use thalweg_engine_core::id::ShardId;
use thalweg_net::Endpoint;
use thalweg_runtime::{call_on, on_all_shards};

use super::schedule::Schedule;
use super::{Class, Context, Leader, task};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FetcherId {
    pub leader: i32,
    pub number: u16,
}

/// Fetches from one leader. It runs as long as its home does, and has no partitions while it is not needed.
pub(super) struct Fetcher {
    pub id: FetcherId,
    pub leader: Rc<Leader>,
    pub schedule: Schedule,
    /// A failure has been logged, and not all connections have recovered since.
    pub is_failure_logged: Cell<bool>,
}

/// How a broker's shards are divided among the fetchers of each leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Division {
    shards: u16,
    fetchers: u16,
}

impl Division {
    /// `num.replica.fetchers` may change at run time.
    pub(super) fn current(context: &Context) -> Division {
        let wanted = context.metadata.image().config.follower.fetchers.max(context.config.journal_count());
        Division { shards: context.shards, fetchers: wanted.min(context.shards) }
    }

    pub(super) fn number_of(self, shard: ShardId) -> u16 {
        shard.0 % self.fetchers
    }

    fn shards_of(self, number: u16) -> impl ExactSizeIterator<Item = ShardId> {
        (number..self.shards).step_by(self.fetchers.into()).map(ShardId)
    }

    /// The home of the fetcher that serves `shard`.
    fn home(self, leader: i32, shard: ShardId) -> ShardId {
        let mut served = self.shards_of(self.number_of(shard));
        served.nth(leader.unsigned_abs() as usize % served.len()).unwrap_or(shard)
    }

    /// The shards that the fetcher `id` serves, if it runs on `here`. After a change of the division it may have none.
    pub(super) fn served(self, id: FetcherId, here: ShardId) -> Vec<ShardId> {
        let is_needed = self.number_of(here) == id.number && self.home(id.leader, here) == here;
        self.shards_of(id.number).filter(|_| is_needed).collect()
    }
}

impl Context {
    /// Starts or wakes the fetcher for `leader`, after a replica of this shard has become its follower. The role changes of one turn
    /// share a call to the home.
    pub(crate) fn follow(self: &Rc<Self>, leader: i32, endpoint: Endpoint) {
        let leader = self.meet(leader, endpoint);
        if leader.is_announcing.replace(true) {
            return;
        }
        let context = Rc::clone(self);
        let announce = async move {
            leader.is_announcing.set(false);
            let (division, endpoint) = (Division::current(&context), leader.endpoint.borrow().clone());
            let id = FetcherId { leader: leader.id, number: division.number_of(context.id) };
            let wake = move |home: Rc<Context>| async move { home.wake(id, endpoint) };
            let _shutting_down = call_on(&context, division.home(id.leader, context.id), wake).await;
        };
        self.io.spawn("replica fetcher's start", announce).detach();
    }

    /// Starts the fetchers that a new division needs for `leader`.
    pub(super) async fn divide_again(self: &Rc<Self>, leader: &Leader) {
        let (leader, endpoint) = (leader.id, leader.endpoint.borrow().clone());
        let follow = move |there: Rc<Context>| {
            if there.table.any(|replica| replica.epoch_under(leader).is_some()) {
                there.follow(leader, endpoint.clone());
            }
            std::future::ready(())
        };
        on_all_shards(self, follow).await;
    }

    fn wake(self: &Rc<Self>, id: FetcherId, endpoint: Endpoint) {
        let leader = self.meet(id.leader, endpoint);
        let mut fetchers = self.known.fetchers.borrow_mut();
        if let Some(fetcher) = fetchers.get(&id) {
            return fetcher.schedule.changed.notify_all();
        }
        let (schedule, is_failure_logged) = Default::default();
        let fetcher = Rc::new(Fetcher { id, leader, schedule, is_failure_logged });
        fetchers.insert(id, Rc::clone(&fetcher));
        for class in Class::ALL {
            self.io.spawn("replica fetcher", task::run(Rc::clone(self), Rc::clone(&fetcher), class)).detach();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shard_is_served_by_exactly_one_fetcher_wherever_earlier_ones_run() {
        for (shards, fetchers, leader) in [(1, 1, 0), (16, 1, 7), (16, 3, 2), (7, 4, 1001), (3, 3, 5)] {
            let division = Division { shards, fetchers };
            let everywhere = (0..shards).flat_map(|here| (0..shards).map(move |number| (here, number)));
            let mut served = Vec::from_iter(
                everywhere
                    .flat_map(|(here, number)| division.served(FetcherId { leader, number }, ShardId(here))),
            );
            served.sort();
            assert_eq!(served, Vec::from_iter((0..shards).map(ShardId)));
        }
    }

    #[test]
    fn the_fetchers_of_different_leaders_run_on_different_shards() {
        let division = Division { shards: 8, fetchers: 1 };
        assert_eq!([1, 2, 3].map(|leader| division.home(leader, ShardId(5)).0), [1, 2, 3]);
    }
}
