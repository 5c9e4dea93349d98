//! The connections of one producer or consumer to the leaders of its partitions, and their replacement after a failure.
//!
//! A lane (one producer or consumer task) starts with the partitions of one broker, and keeps them when their
//! leaders change. After a [`Disruption`] it pauses all of them, refreshes the metadata, and continues on a
//! new [`Route`] once each partition has a leader. A lane that spans brokers takes a *detour* meanwhile: a route to the other brokers only.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;

use crate::connection::Connection;
use crate::pause::Stop;
use crate::plan::Plan;
use crate::stats::Stats;
use crate::wire::error;

const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// If a response takes longer than this, the client checks whether the broker is still the leader.
const OVERDUE_NS: u64 = 1_000_000_000;

/// Why a producer or consumer cannot continue on its connections.
#[derive(Debug)]
pub enum Cause {
    /// A retriable Kafka error code.
    Refused(i16),
    Disconnected(io::Error),
    /// The broker has closed a connection whose login was too old.
    SessionExpired,
    Leaderless,
    /// The broker keeps the connection open but does not serve it, and another one leads now.
    Replaced,
    /// The partitions that a detour has left out can be reached.
    DetourOver,
}

impl Cause {
    fn name(&self) -> &'static str {
        match self {
            Self::Refused(code) => error::name(*code),
            Self::Disconnected(_) => "connection lost",
            Self::SessionExpired => "session expired",
            Self::Leaderless | Self::DetourOver => "no leader",
            Self::Replaced => "leader unresponsive",
        }
    }
}

#[derive(Debug)]
pub struct Disruption {
    pub cause: Cause,
    /// Indices into [`Plan::placed`].
    pub partitions: Vec<u32>,
    /// When the oldest affected request was sent.
    pub since_ns: u64,
}

/// The connection to one leader.
pub struct Link {
    pub connection: Connection,
    /// Indices into [`Plan::placed`].
    pub partitions: Vec<u32>,
}

/// A producer's or consumer's connections: one to each broker that leads any of its partitions.
pub struct Route {
    pub links: Vec<Link>,
    /// The index into `links` for each of the client's partitions. It is the number of links for those that are left out.
    pub link_of: Vec<usize>,
    left_out: Vec<u32>,
    disruption: RefCell<Option<Disruption>>,
    has_errors: Cell<bool>,
}

impl Route {
    /// Ends the route. The first disruption counts, because later ones follow from it.
    pub fn fail(&self, cause: Cause, partitions: &[u32], since_ns: u64) {
        let disruption = || Disruption { cause, partitions: partitions.to_vec(), since_ns };
        self.disruption.borrow_mut().get_or_insert_with(disruption);
    }

    /// Notes an error that does not end the route, but may come from a broker that is about to lose its partitions.
    pub fn suspect(&self) {
        self.has_errors.set(true);
    }

    pub fn is_broken(&self) -> bool {
        self.disruption.borrow().is_some()
    }

    pub fn close(&self) {
        self.links.iter().for_each(|link| link.connection.close());
    }

    /// `None` if the client has finished with all its partitions.
    pub fn into_disruption(self) -> Option<Disruption> {
        let rest = Disruption { cause: Cause::Leaderless, partitions: self.left_out, since_ns: 0 };
        self.disruption.into_inner().or(Some(rest).filter(|rest| !rest.partitions.is_empty()))
    }
}

/// Connects one producer or consumer to its leaders, and records the time that it waits for them.
pub struct Router {
    plan: Arc<Plan>,
    stats: Rc<RefCell<Stats>>,
    /// `producer` or `consumer`.
    client: &'static str,
    partitions: Vec<u32>,
    /// The leader of each of `partitions` on the latest route.
    leaders: RefCell<Vec<SocketAddr>>,
    /// Index into [`Stats::stops`] while the client waits for a leader.
    stop: Cell<Option<usize>>,
    /// When the client last began to connect.
    opened_ns: Cell<u64>,
    /// The brokers that the current detour leaves out.
    avoided: RefCell<BTreeSet<SocketAddr>>,
}

impl Router {
    pub fn new(plan: Arc<Plan>, stats: Rc<RefCell<Stats>>, client: &'static str, partitions: &[u32]) -> Self {
        let known = plan.leaders.of(partitions).into_iter().zip(partitions);
        let leaders =
            RefCell::new(known.map(|(known, i)| known.unwrap_or(plan.placed[*i as usize].leader)).collect());
        let (stop, opened_ns, avoided) = Default::default();
        Self { plan, stats, client, partitions: partitions.to_vec(), leaders, stop, opened_ns, avoided }
    }

    /// Opens the first route, to the leaders that were known at the start.
    pub async fn connect(&self) -> io::Result<Route> {
        let leaders = self.leaders.borrow().clone();
        self.open(&leaders).await.map_err(|(_, error)| error)
    }

    async fn open(&self, leaders: &[SocketAddr]) -> Result<Route, (Vec<u32>, io::Error)> {
        self.opened_ns.set(self.plan.clock.now());
        let mut slots: BTreeMap<SocketAddr, Vec<usize>> = BTreeMap::new();
        leaders.iter().enumerate().for_each(|(slot, leader)| slots.entry(*leader).or_default().push(slot));
        let avoided =
            Vec::from_iter(slots.extract_if(.., |leader, _| self.avoided.borrow().contains(leader)));
        let left_out =
            avoided.iter().flat_map(|(_, slots)| slots).map(|slot| self.partitions[*slot]).collect();
        let (mut links, mut link_of) = (Vec::new(), vec![slots.len(); leaders.len()]);
        for (leader, slots) in slots {
            slots.iter().for_each(|slot| link_of[*slot] = links.len());
            let partitions = slots.iter().map(|slot| self.partitions[*slot]).collect();
            match Connection::open(self.plan.traffic.driver, leader, &self.plan.access).await {
                Ok(connection) => links.push(Link { connection, partitions }),
                Err(error) => {
                    return Err((partitions, io::Error::new(error.kind(), format!("{leader}: {error}"))));
                }
            }
        }
        Ok(Route { links, link_of, left_out, disruption: RefCell::new(None), has_errors: Cell::new(false) })
    }

    /// Waits for a new route as long as `has_work` returns true; otherwise returns `None`.
    ///
    /// # Errors
    /// If a connection is lost, no other broker can take over, and the run does not wait for restarts.
    pub async fn reroute(
        &self,
        mut disruption: Disruption,
        has_work: impl Fn() -> bool,
    ) -> io::Result<Option<Route>> {
        let leaders = &self.plan.leaders;
        loop {
            disruption = self.unless_fatal(disruption, leaders.has_peers())?;
            if !has_work() {
                return Ok(None);
            }
            if matches!(disruption.cause, Cause::Disconnected(_)) && self.has_session_expired() {
                // The leaders are the same, and a backoff would count in the latencies.
                self.pause(&Disruption { cause: Cause::SessionExpired, ..disruption });
            } else {
                self.pause(&disruption);
                leaders.refresh().await;
                self.unless_fatal(disruption, leaders.is_reachable())?;
            }
            match self.follow().await {
                Ok(route) => return Ok(Some(route)),
                Err(next) => disruption = next,
            }
        }
    }

    /// As [`reroute`](Self::reroute), but goes on with the other brokers while one has failed, as Java's clients do. The client must run
    /// [`end_detour`](Self::end_detour) beside the route.
    pub async fn reroute_around(
        &self,
        mut disruption: Disruption,
        has_work: impl Fn() -> bool,
    ) -> io::Result<Option<Route>> {
        let mut avoided = self.avoided.take();
        if matches!(disruption.cause, Cause::DetourOver) && has_work() {
            match self.follow().await {
                Ok(route) => return Ok(Some(route)),
                Err(next) => (disruption, avoided) = (next, BTreeSet::new()),
            }
        }
        disruption = self.unless_fatal(disruption, self.plan.leaders.has_peers())?;
        let (leaders, failed) = (self.leaders.borrow().clone(), BTreeSet::from_iter(&disruption.partitions));
        let before = avoided.len();
        avoided.extend(
            self.partitions.iter().zip(&leaders).filter(|(index, _)| failed.contains(index)).map(|it| it.1),
        );
        let has_others = leaders.iter().any(|leader| !avoided.contains(leader));
        if avoided.len() > before && has_others && !self.has_session_expired() && has_work() {
            self.avoided.replace(avoided);
            if let Ok(route) = self.open(&leaders).await {
                self.pause(&disruption);
                return Ok(Some(route));
            }
            self.avoided.take();
        }
        self.reroute(disruption, has_work).await
    }

    /// Ends `route` and calls `notify`, once the partitions that it leaves out have leaders that accept connections.
    pub async fn end_detour(&self, route: &Route, notify: impl Fn()) -> Infallible {
        while !route.left_out.is_empty() && !route.is_broken() {
            self.plan.leaders.refresh().await;
            let leaders = self.plan.leaders.of(&route.left_out).into_iter().collect::<Option<BTreeSet<_>>>();
            let open = |leader| Connection::open(self.plan.traffic.driver, leader, &self.plan.access);
            if let Some(leaders) = leaders
                && try_join_all(leaders.into_iter().map(open)).await.is_ok()
            {
                route.fail(Cause::DetourOver, &route.left_out, self.plan.clock.now());
                notify();
            }
        }
        std::future::pending().await
    }

    fn has_session_expired(&self) -> bool {
        let age = Duration::from_nanos(self.plan.clock.now() - self.opened_ns.get());
        self.plan.access.lifetime().is_some_and(|lifetime| age >= lifetime)
    }

    fn unless_fatal(&self, disruption: Disruption, can_fail_over: bool) -> io::Result<Disruption> {
        let may_continue = can_fail_over || self.plan.traffic.may_reconnect();
        match disruption.cause {
            Cause::Disconnected(e) if !may_continue || e.kind() == io::ErrorKind::InvalidData => Err(e),
            Cause::Leaderless if !may_continue => Err(io::Error::other("no broker is reachable")),
            _ => Ok(disruption),
        }
    }

    /// Connects to the latest known leaders.
    async fn follow(&self) -> Result<Route, Disruption> {
        let since_ns = self.plan.clock.now();
        let found = self.plan.leaders.of(&self.partitions);
        let Some(leaders) = found.iter().copied().collect::<Option<Vec<_>>>() else {
            let leaderless = self.partitions.iter().zip(found).filter(|(_, leader)| leader.is_none());
            let partitions = leaderless.map(|(index, _)| *index).collect();
            return Err(Disruption { cause: Cause::Leaderless, partitions, since_ns });
        };
        let route = self.open(&leaders).await.map_err(|(partitions, error)| Disruption {
            cause: Cause::Disconnected(error),
            partitions,
            since_ns,
        })?;
        let mut stats = self.stats.borrow_mut();
        stats.reconnects += 1;
        if let Some(stop) = self.stop.get() {
            stats.stops[stop].moved.extend(self.moved(&found));
        }
        self.leaders.replace(leaders);
        Ok(route)
    }

    /// The partitions whose leader in `found` is not that of the latest route.
    fn moved(&self, found: &[Option<SocketAddr>]) -> Vec<u32> {
        let leaders = self.leaders.borrow();
        let has_moved = |slot: &usize| found[*slot].is_some_and(|leader| leader != leaders[*slot]);
        (0..found.len()).filter(has_moved).map(|slot| self.partitions[slot]).collect()
    }

    /// Ends `route` if a broker that hangs or returns errors has lost its leadership. A broker that loses
    /// power or its network does not close its connections. `oldest_request` returns when the oldest request
    /// in flight was sent.
    pub async fn watch(&self, route: &Route, oldest_request: impl Fn() -> Option<u64>) -> Infallible {
        while self.plan.leaders.has_peers() {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let now = self.plan.clock.now();
            let since_ns = oldest_request().unwrap_or(now);
            if !route.has_errors.take() && now.saturating_sub(since_ns) < OVERDUE_NS {
                continue;
            }
            self.plan.leaders.refresh().await;
            let moved = self.moved(&self.plan.leaders.of(&self.partitions));
            if !moved.is_empty() {
                route.fail(Cause::Replaced, &moved, since_ns);
                route.close();
            }
        }
        std::future::pending().await
    }

    /// Begins a pause, or extends the one that is under way.
    pub fn pause(&self, disruption: &Disruption) {
        let stops = &mut self.stats.borrow_mut().stops;
        let index = self.stop.get().unwrap_or_else(|| {
            stops.push(Stop::new(self.client, disruption.since_ns));
            stops.len() - 1
        });
        self.stop.set(Some(index));
        let stop = &mut stops[index];
        stop.causes.insert(disruption.cause.name());
        stop.partitions.extend(&disruption.partitions);
        stop.last_error = match &disruption.cause {
            Cause::Disconnected(error) => error.to_string(),
            cause => cause.name().to_string(),
        };
    }

    pub fn is_paused(&self) -> bool {
        self.stop.get().is_some()
    }

    /// Ends the pause, if there is one and no partition is left out.
    pub fn resume(&self, now_ns: u64) {
        if self.avoided.borrow().is_empty()
            && let Some(stop) = self.stop.take()
        {
            self.stats.borrow_mut().stops[stop].end_ns = Some(now_ns);
        }
    }
}
