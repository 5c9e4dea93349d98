//! A producer that batches and sends keyed records as the Java producer does (`--keyed`), or records without keys (`--sticky`).
//!
//! It writes to all partitions of the run. Its [`records`] wait in the [`accumulator`], and each connection
//! has a [`sender`] and a [`receiver`]. In a closed loop, it imitates an application that calls `send` as fast
//! as it can, so the buffer is always full, in bytes or in records.
//!
//! Failures are handled as in the parent module, but the partitions of other brokers go on. Unlike the Java producer,
//! it does not expire batches, split those that are too large, or use transactions.

mod accumulator;
mod receiver;
mod records;
mod sender;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use tokio::sync::Notify;

use super::Assignment;
use super::latency::{Timing, record_latency};
use crate::batch::BATCH_HEAD;
use crate::batch::record::Values;
use crate::compress::Codec;
use crate::pace::{Alarm, Schedule};
use crate::payload::Source;
use crate::plan::{Keyed, Traffic, Window};
use crate::route::{Cause, Disruption, Route, Router};
use accumulator::{Accumulator, Batch, Limits, Record};
use records::Records;

/// The request size and buffer memory that a batch of one record needs.
pub fn single_record_batch_bytes(traffic: &Traffic) -> usize {
    BATCH_HEAD + records::record_bytes_max(value_bytes_max(traffic))
}

/// The size of the largest value, with its header, and of the largest key of a payload file.
fn value_bytes_max(traffic: &Traffic) -> usize {
    let key_bytes = if let Source::File(file) = &traffic.source { file.key_bytes_max() } else { 0 };
    traffic.source.bytes_max() + key_bytes + Values::new(traffic, 0, 0).time_bytes()
}

/// The state of one producer. The worker keeps a reference, to [settle](Self::settle) it after a timeout.
pub struct KeyedProducer {
    assignment: Assignment,
    router: Router,
    records: Records,
    topic_indices: HashMap<String, usize>,
    accumulator: RefCell<Accumulator>,
    /// The send schedule; `None` in a closed loop.
    schedule: Cell<Option<Schedule>>,
    /// The number of the next record to append.
    next_record: Cell<u64>,
    correlation: Cell<i32>,
    /// The requests in flight on each link of the current route, oldest first.
    in_flight: RefCell<Vec<VecDeque<Request>>>,
}

struct Request {
    correlation: i32,
    sent_ns: u64,
    batches: Vec<Batch>,
}

/// What the senders and receivers of one route share. Each link is a node of the accumulator.
struct Session<'a> {
    producer: &'a KeyedProducer,
    route: &'a Route,
    window: &'a Window,
    senders: Vec<SenderState>,
}

#[derive(Default)]
struct SenderState {
    /// Notified when an in-flight slot or buffer memory becomes free, or the route breaks.
    changed: Notify,
    /// When the connection last became able to take a request.
    freed_ns: Cell<u64>,
    is_done: Cell<bool>,
}

impl KeyedProducer {
    /// `assignment` must have all partitions of the run, in order.
    pub fn new(assignment: Assignment, keyed: Keyed) -> Rc<Self> {
        let (plan, traffic) = (&assignment.plan, &assignment.plan.traffic);
        let limits = Limits {
            value_bytes_max: value_bytes_max(traffic),
            batch_bytes: traffic.batch_bytes,
            request_bytes_max: keyed.max_request_bytes,
            buffer_bytes: keyed.buffer_bytes,
            buffer_records: keyed.buffer_records.unwrap_or(u64::MAX),
            linger_ns: traffic.linger.as_nanos() as u64,
            is_sticky: keyed.is_sticky,
            is_compressed: traffic.codec != Codec::None,
        };
        let topic_of: Vec<usize> = plan.placed.iter().map(|placed| placed.topic).collect();
        let start_of = |topic: usize| topic_of.partition_point(|other| *other < topic);
        let records = Records {
            clock: plan.clock,
            run: plan.run,
            producer: assignment.number,
            id: assignment.producer_id(),
            topics: (0..plan.topics.len()).map(|topic| start_of(topic)..start_of(topic + 1)).collect(),
            distinct_keys: keyed.distinct_keys,
            hot_keys: keyed.hot_keys,
            has_keys: !keyed.is_sticky,
            values: Values::new(traffic, plan.run, assignment.number),
            codec: traffic.codec,
        };
        Rc::new(Self {
            router: assignment.router(&assignment.partitions),
            records,
            topic_indices: plan.topics.iter().cloned().zip(0..).collect(),
            accumulator: RefCell::new(Accumulator::new(limits, &topic_of)),
            schedule: Cell::new(None),
            next_record: Cell::new(0),
            correlation: Cell::new(0),
            in_flight: RefCell::default(),
            assignment,
        })
    }

    pub async fn connect(&self) -> io::Result<Route> {
        self.router.connect().await
    }

    /// Sends until the measurement window ends and every response has arrived. `route` was connected before
    /// the run started.
    pub async fn run(&self, mut route: Route, window: &Window) -> io::Result<()> {
        self.schedule.set(self.assignment.schedule(window));
        self.alarm()?.until(window.traffic_start_ns).await?;
        while let Some(disruption) = self.session(route, window).await? {
            let Some(next) = self.router.reroute_around(disruption, || self.has_work(window)).await? else {
                break;
            };
            route = next;
        }
        Ok(())
    }

    fn now(&self) -> u64 {
        self.assignment.plan.clock.now()
    }

    fn alarm(&self) -> io::Result<Alarm> {
        let plan = &self.assignment.plan;
        Alarm::new(plan.traffic.driver, plan.clock, self.assignment.spun_ns.clone())
    }

    fn has_work(&self, window: &Window) -> bool {
        self.append_due(self.now(), window)
            || !self.accumulator.borrow().is_empty()
            || self.router.is_paused()
    }

    /// Appends the records that are due, as far as the buffer memory allows. Returns whether more will follow.
    fn append_due(&self, now: u64, window: &Window) -> bool {
        let (mut accumulator, schedule) = (self.accumulator.borrow_mut(), self.schedule.get());
        let end = window.end_ns();
        let (due, total) = match schedule {
            Some(_) if self.assignment.plan.budget.is_spent() => return false,
            Some(schedule) => (schedule.due(now), schedule.due(end.saturating_sub(1))),
            None if now < end => (u64::MAX, self.assignment.quota()),
            None => {
                // No schedule asks for these records, and a full buffer could outlast the drain.
                accumulator.discard_unsent();
                return false;
            }
        };
        for number in self.next_record.get()..due.min(total) {
            let scheduled_ns = schedule.map_or(0, |schedule| schedule.at(number));
            let (partition, value_bytes) =
                (self.records.partition(number), self.records.payload_bytes(number));
            let record = Record { number, partition, value_bytes, scheduled_ns };
            if !accumulator.append(record, now) {
                break;
            }
            self.next_record.set(number + 1);
        }
        self.next_record.get() < total
    }

    /// Sends over one route until the work is done, or until a disruption requires a new route.
    async fn session(&self, route: Route, window: &Window) -> io::Result<Option<Disruption>> {
        let links = 0..route.links.len();
        self.accumulator.borrow_mut().assign(&route.link_of);
        self.in_flight.borrow_mut().resize_with(links.len(), VecDeque::new);
        let sender = |_| SenderState { freed_ns: Cell::new(self.now()), ..SenderState::default() };
        let senders = links.clone().map(sender).collect();
        let session = Session { producer: self, route: &route, window, senders };
        let receive = join_all(links.clone().map(|link| session.receive(link)));
        let send = join_all(links.clone().map(|link| session.send(link)));
        let oldest_request = || links.clone().filter_map(|link| self.oldest_sent_ns(link)).min();
        let (received, sent) = tokio::select! {
            biased;
            both = async { tokio::join!(receive, send) } => both,
            never = self.router.watch(&route, oldest_request) => match never {},
            never = self.router.end_detour(&route, || session.wake_senders()) => match never {},
        };
        self.requeue_or_abandon();
        received.into_iter().chain(sent).try_for_each(|result| result)?;
        if !route.is_broken() {
            self.router.resume(self.now());
        }
        Ok(route.into_disruption())
    }

    fn oldest_sent_ns(&self, link: usize) -> Option<u64> {
        self.in_flight.borrow()[link].front().map(|request| request.sent_ns)
    }

    /// Handles the requests that were in flight on a broken route.
    fn requeue_or_abandon(&self) {
        let mut accumulator = self.accumulator.borrow_mut();
        for request in self.in_flight.take().into_iter().flatten().rev() {
            self.assignment.progress().settled_batches.fetch_add(1, Ordering::Relaxed);
            for batch in request.batches {
                if self.assignment.plan.traffic.idempotent {
                    accumulator.requeue(batch);
                } else {
                    self.assignment.stats.borrow_mut().unknown_records += batch.numbers.len() as u64;
                    accumulator.release(&batch);
                }
            }
        }
    }

    fn timing<'b>(&self, batch: &'b Batch) -> Timing<impl Iterator<Item = u64> + Clone + use<'b>> {
        let schedule = self.schedule.get();
        Timing {
            numbers: batch.numbers.iter().copied(),
            count: batch.numbers.len() as u64,
            bytes: batch.bytes.len(),
            value_bytes: self.records.values.total_bytes(batch.numbers.iter().copied()),
            intended_ns: schedule.map_or(batch.sent_ns, |schedule| schedule.at(batch.numbers[0])),
            sent_ns: batch.sent_ns,
            schedule,
        }
    }

    /// Accounts for the records without a response, as [`Settlement`](super::Settlement) does.
    pub fn settle(&self) {
        let Some(window) = self.assignment.plan.window.get() else { return };
        let (now, mut stats) = (self.now(), self.assignment.stats.borrow_mut());
        let (accumulator, in_flight) = (self.accumulator.borrow(), self.in_flight.borrow());
        let (retries, unsent): (Vec<_>, Vec<_>) = accumulator.queued().partition(|batch| batch.is_retry);
        for batch in in_flight.iter().flatten().flat_map(|request| &request.batches).chain(retries) {
            let inside = record_latency(window, &mut stats, &self.timing(batch), now);
            stats.censored_records += inside;
            stats.unknown_records += batch.numbers.len() as u64;
        }
        let Some(schedule) = self.schedule.get() else { return };
        let never_appended = self.next_record.get()..schedule.due(window.end_ns().saturating_sub(1));
        let numbers = unsent.iter().flat_map(|batch| batch.numbers.iter().copied()).chain(never_appended);
        for scheduled_ns in numbers.map(|number| schedule.at(number)).filter(|ns| window.contains(*ns)) {
            stats.latency.record(now.saturating_sub(scheduled_ns), 1);
            stats.unsent_records += 1;
        }
    }
}

impl Session<'_> {
    /// Whether the link's sender is done, and each of its requests has a response.
    fn is_over(&self, link: usize) -> bool {
        self.senders[link].is_done.get() && self.producer.oldest_sent_ns(link).is_none()
    }

    fn wake_senders(&self) {
        self.senders.iter().for_each(|sender| sender.changed.notify_one());
    }

    /// Ends the route because the connection of `link` failed.
    fn disconnect(&self, link: usize, error: io::Error) {
        let since_ns = self.producer.oldest_sent_ns(link).unwrap_or_else(|| self.producer.now());
        self.route.fail(Cause::Disconnected(error), &self.route.links[link].partitions, since_ns);
        self.route.links[link].connection.close();
    }
}
