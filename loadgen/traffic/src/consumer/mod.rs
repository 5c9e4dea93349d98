//! One consumer. It reads the partitions assigned to it, with a [`fetcher`] for each broker that leads any of
//! them. Each partition has only one consumer in each group. After a leader change it continues at the
//! offsets that it had reached.

mod assignor;
mod fetcher;
pub mod group;
mod processing;
mod records;
pub mod share_group;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;

use crate::audit::Seen;
use crate::plan::{Goal, Plan, Progress, Window};
use crate::route::{Cause, Disruption, Route, Router};
use crate::stats::Stats;
pub use assignor::Assignor;
use fetcher::Fetcher;
use group::Lease;
pub use processing::Processors;

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The partitions and shared state that the worker passes to each of its consumers.
pub struct Share {
    pub plan: Arc<Plan>,
    /// Indices into [`Plan::placed`], all led by one broker at the start.
    pub partitions: Vec<u32>,
    /// The number of the consumer among those of all groups.
    pub consumer: usize,
    pub worker: usize,
    pub stats: Rc<RefCell<Stats>>,
    pub seen: Rc<RefCell<Seen>>,
    /// For a member of a consumer group, its right to `partitions`.
    pub lease: Option<Lease>,
}

impl Share {
    fn progress(&self) -> &Progress {
        &self.plan.progress[self.worker]
    }

    /// The share of a group member for one assignment.
    fn with(&self, partitions: Vec<u32>, lease: Lease) -> Self {
        let (plan, stats, seen) = (self.plan.clone(), self.stats.clone(), self.seen.clone());
        Self {
            plan,
            partitions,
            consumer: self.consumer,
            worker: self.worker,
            stats,
            seen,
            lease: Some(lease),
        }
    }

    /// When this consumer will have processed what it has received.
    fn idle_at(&self) -> u64 {
        self.plan.processors.idle_at(self.consumer)
    }

    async fn sleep_until(&self, ns: u64) {
        if ns > 0
            && let Some(left @ 1..) = ns.checked_sub(self.plan.clock.now())
        {
            tokio::time::sleep(Duration::from_nanos(left)).await;
        }
    }

    fn is_revoked(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.hold().is_none())
    }

    fn is_finished(
        &self,
        window: &Window,
        router: &Router,
        offsets: impl Iterator<Item = (u32, i64)>,
    ) -> bool {
        self.is_revoked() || self.has_nothing_left(window, router.is_paused(), offsets)
    }

    /// Whether the consumer is done. With producers, it must have read all acknowledged records. Without
    /// producers, or with `--replay` or `--lag`, the measurement window must be over and no failover pause in
    /// progress.
    fn has_nothing_left(
        &self,
        window: &Window,
        is_paused: bool,
        mut offsets: impl Iterator<Item = (u32, i64)>,
    ) -> bool {
        let time_is_up = self.plan.clock.now() >= window.end_ns() && !is_paused;
        if self.plan.traffic.replay || self.plan.traffic.goal == Goal::CatchUp {
            return time_is_up;
        }
        match self.plan.targets.get() {
            Some(targets) => offsets.all(|(index, offset)| offset >= targets[index as usize]),
            None => self.plan.traffic.producers == 0 && time_is_up,
        }
    }
}

pub struct Consumer {
    share: Share,
    router: Router,
    /// The next offset to read, by index into [`Plan::placed`].
    offsets: HashMap<u32, i64>,
}

impl Consumer {
    pub fn new(share: Share) -> Self {
        let router = Router::new(share.plan.clone(), share.stats.clone(), "consumer", &share.partitions);
        let begin = |index| {
            share.lease.as_ref().map_or(share.plan.begin[index as usize], |lease| lease.position(index))
        };
        let offsets = share.partitions.iter().map(|&index| (index, begin(index))).collect();
        Self { share, router, offsets }
    }

    pub async fn connect(&self) -> io::Result<Route> {
        self.router.connect().await
    }

    /// Consumes until it is finished. `route` was connected before the run started.
    pub async fn run(self, route: Route, window: &Window) -> io::Result<()> {
        self.follow(Ok(route), window).await
    }

    /// Consumes one assignment of a group member, until it is finished or the lease is revoked.
    async fn leased(share: Share, window: &Window) -> io::Result<()> {
        let (partitions, since_ns) = (share.partitions.clone(), share.plan.clock.now());
        let consumer = Self::new(share);
        let route = consumer.connect().await.map_err(|error| Disruption {
            cause: Cause::Disconnected(error),
            partitions,
            since_ns,
        });
        consumer.follow(route, window).await
    }

    /// Reads from each route in turn, as the leaders change.
    async fn follow(mut self, mut route: Result<Route, Disruption>, window: &Window) -> io::Result<()> {
        while let Some(disruption) = match route {
            Ok(route) => self.session(route, window).await,
            Err(disruption) => Some(disruption),
        } {
            let has_work =
                || !self.share.is_finished(window, &self.router, self.offsets.iter().map(|(i, o)| (*i, *o)));
            let Some(next) = self.router.reroute_around(disruption, has_work).await? else { break };
            route = Ok(next);
        }
        let plan = &self.share.plan;
        if self.share.is_revoked() || (plan.targets.get().is_some() && !plan.traffic.replay) {
            // The consumer has nothing more to read, so it need not wait for a leader.
            self.router.resume(plan.clock.now());
        }
        Ok(())
    }

    async fn session(&mut self, route: Route, window: &Window) -> Option<Disruption> {
        let requests = vec![Cell::new(None); route.links.len()];
        let mut fetchers = Vec::new();
        for (link, requested_ns) in route.links.iter().zip(&requests) {
            let offsets = link.partitions.iter().map(|index| (*index, self.offsets[index]));
            fetchers.push(Fetcher::new(&self.share, &route, requested_ns, offsets));
        }
        let links = fetchers.iter_mut().zip(&route.links);
        let read = join_all(links.map(|(fetcher, link)| fetcher.run(&link.connection, &self.router, window)));
        tokio::select! {
            biased;
            _ = read => {}
            never = self.router.watch(&route, || requests.iter().filter_map(Cell::get).min()) => match never {},
            never = self.router.end_detour(&route, || route.close()) => match never {},
        }
        self.offsets.extend(fetchers.iter().flat_map(Fetcher::offsets));
        route.into_disruption()
    }
}
