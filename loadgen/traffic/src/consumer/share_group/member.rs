//! One share consumer. It follows its assignment and the leaders; when either changes, it opens new sessions.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use super::session::Session;
use super::{ShareGroup, locked};
use crate::consumer::Share;
use crate::plan::Window;
use crate::route::{Cause, Disruption, Route, Router};

const UNASSIGNED_PAUSE: Duration = Duration::from_millis(50);

pub struct Member {
    /// `share.partitions` is the member's current assignment.
    pub(super) share: Share,
    pub(super) group: Arc<ShareGroup>,
    pub(super) number: usize,
}

impl Member {
    pub fn new(share: Share, group: Arc<ShareGroup>, number: usize) -> Self {
        share.stats.borrow_mut().share.get_or_insert_default();
        Self { share, group, number }
    }

    pub async fn run(mut self, window: &Window) -> io::Result<()> {
        loop {
            self.share.partitions.clone_from(&locked(&self.group.assignments[self.number]));
            let Share { plan, stats, partitions, .. } = &self.share;
            let router = Router::new(plan.clone(), stats.clone(), "consumer", partitions);
            if self.is_finished(window, &router) {
                return Ok(());
            }
            if partitions.is_empty() {
                tokio::time::sleep(UNASSIGNED_PAUSE).await;
                continue;
            }
            self.follow_assignment(&router, window).await?;
            router.resume(plan.clock.now());
        }
    }

    /// Whether the member is done. With producers, the group must have consumed their records. Without, the
    /// measurement window must be over and no failover pause in progress.
    fn is_finished(&self, window: &Window, router: &Router) -> bool {
        match self.share.plan.traffic.producers {
            0 => self.share.plan.clock.now() >= window.end_ns() && !router.is_paused(),
            _ => self.group.is_drained.load(Ordering::Acquire),
        }
    }

    pub(super) fn has_work(&self, window: &Window, router: &Router) -> bool {
        !self.is_finished(window, router)
            && *locked(&self.group.assignments[self.number]) == self.share.partitions
    }

    async fn follow_assignment(&self, router: &Router, window: &Window) -> io::Result<()> {
        let since_ns = self.share.plan.clock.now();
        let mut disruption = match router.connect().await {
            Ok(route) => self.consume(route, router, window).await,
            Err(error) => {
                let partitions = self.share.partitions.clone();
                Some(Disruption { cause: Cause::Disconnected(error), partitions, since_ns })
            }
        };
        while let Some(cause) = disruption {
            let Some(route) = router.reroute(cause, || self.has_work(window, router)).await? else { break };
            disruption = self.consume(route, router, window).await;
        }
        Ok(())
    }

    async fn consume(&self, route: Route, router: &Router, window: &Window) -> Option<Disruption> {
        let requests = vec![Cell::new(None); route.links.len()];
        let sessions = (route.links.iter().zip(&requests))
            .map(|(link, requested_ns)| Session::new(self, &route, link, requested_ns, window).run(router));
        tokio::select! {
            biased;
            _ = join_all(sessions) => {}
            never = router.watch(&route, || requests.iter().filter_map(Cell::get).min()) => match never {},
        }
        route.into_disruption()
    }
}
