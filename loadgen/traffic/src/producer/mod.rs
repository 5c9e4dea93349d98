//! One producer. It sends batches round-robin to the partitions that one broker led at the start, or with transactions to all.
//!
//! In a closed loop, a send starts as soon as an in-flight slot is free. In an open loop, every record has a
//! scheduled time, and a batch is sent when it is full or its oldest record has waited for `linger`. Any
//! delay (no free slot, a stalled broker) counts toward the latency of its records.
//!
//! Without idempotence nothing is resent: batches in flight when a connection breaks or a leader changes
//! count as `unknown`. With idempotence, the same batches go to the current leaders in the same order, with
//! the same sequence numbers, until each is acknowledged.
//!
//! With `--keyed`, the producer in [`keyed`] runs instead.

mod flight;
pub mod keyed;
mod latency;
mod receiver;
mod settlement;
mod transaction;

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;

use crate::batch::record::Values;
use crate::batch::{Batches, REQUEST_ROOM, Shape, Stamp};
use crate::ledger::{Acked, TransactionEntry};
use crate::pace::{Alarm, Schedule};
use crate::payload::{Timed, Verifiable};
use crate::plan::{Goal, Plan, ProducerId, Progress, Window};
use crate::route::{Disruption, Route, Router};
use crate::stats::Stats;
use crate::wire::request::{self, ProduceHead};
use flight::{BatchSpec, InFlight, Sent};
use latency::record_ack;
use receiver::Receiver;
pub use settlement::Settlement;
pub use transaction::Transactional;
use transaction::Transactions;

const REQUEST_TIMEOUT_MS: i32 = 30_000;
/// Requests up to this size that are due together are coalesced into one write, of at most
/// [`COALESCED_BYTES_MAX`] plus one request.
const SMALL_REQUEST_BYTES: usize = 8 * 1024;
const COALESCED_BYTES_MAX: usize = 64 * 1024;

/// The partitions and shared state that the worker passes to each of its producers.
#[derive(Clone)]
pub struct Assignment {
    pub plan: Arc<Plan>,
    /// Number of this producer in the run, and how many there are.
    pub number: u32,
    pub of: u32,
    /// Indices into [`Plan::placed`], all led by one broker at the start. A keyed producer has every partition.
    pub partitions: Vec<u32>,
    pub worker: usize,
    pub stats: Rc<RefCell<Stats>>,
    pub acked: Rc<RefCell<Vec<Acked>>>,
    pub transacted: Rc<RefCell<Vec<TransactionEntry>>>,
    pub spun_ns: Rc<Cell<u64>>,
}

impl Assignment {
    fn progress(&self) -> &Progress {
        &self.plan.progress[self.worker]
    }

    /// The records that this producer may send in total.
    fn quota(&self) -> u64 {
        let Goal::Backlog { records } = self.plan.traffic.goal else { return u64::MAX };
        let (number, of) = (u64::from(self.number), u64::from(self.of));
        records / of + u64::from(number < records % of)
    }

    fn producer_id(&self) -> ProducerId {
        let none = ProducerId { id: -1, epoch: -1 };
        self.plan.producer_ids.get(self.number as usize).copied().unwrap_or(none)
    }

    /// This producer's share of the rate, of which each partition gets the same; `None` in a closed loop.
    fn schedule(&self, window: &Window) -> Option<Schedule> {
        let rate = self.plan.traffic.rate.records_per_second(self.plan.traffic.record_bytes)?;
        let share =
            self.partitions.len() as f64 / (self.plan.placed.len() * self.plan.traffic.producers) as f64;
        let even =
            Schedule::new(window.traffic_start_ns, rate * share, self.number as usize, self.of as usize);
        Some(even.with_bursts(self.plan.traffic.burst, window.start_ns))
    }

    fn router(&self, partitions: &[u32]) -> Router {
        Router::new(self.plan.clone(), self.stats.clone(), "producer", partitions)
    }
}

/// The sending half, which also opens the connections.
pub struct Producer {
    assignment: Assignment,
    id: ProducerId,
    values: Values,
    builder: Batches,
    buffer: Vec<u8>,
    /// Coalesced small requests, which are written before the producer next waits.
    coalesced: Vec<u8>,
    coalesced_link: usize,
    router: Rc<Router>,
    alarm: Alarm,
    cursor: usize,
    sequences: Vec<i32>,
    correlation: i32,
    flight: Rc<InFlight>,
    transactions: Option<Transactions>,
}

enum Next {
    Send(BatchSpec),
    WaitUntil(u64),
    Finished,
}

impl Producer {
    pub fn new(assignment: Assignment) -> io::Result<Self> {
        let traffic = &assignment.plan.traffic;
        let values = Values::new(traffic, assignment.plan.run, assignment.number);
        let shape = Shape {
            record_bytes: traffic.record_bytes,
            batch_bytes: traffic.batch_bytes,
            codec: traffic.codec,
            keys: traffic.keys,
            first_key: traffic.keys / u64::from(assignment.of) * u64::from(assignment.number),
            verifiable: traffic.verifiable,
            compressible_percent: traffic.compressible_percent,
            timed: traffic.is_timed(),
        };
        let builder = Batches::new(shape, &values);
        let id = assignment.producer_id();
        let alarm = Alarm::new(traffic.driver, assignment.plan.clock, assignment.spun_ns.clone())?;
        let cursor = assignment.partitions.len() * assignment.number as usize / assignment.of as usize;
        let flight = Rc::new(InFlight::default());
        Ok(Self {
            transactions: Transactions::new(assignment.clone(), flight.clone(), id),
            id,
            buffer: builder.buffer(),
            coalesced: Vec::new(),
            coalesced_link: 0,
            router: Rc::new(assignment.router(&assignment.partitions)),
            values,
            builder,
            alarm,
            cursor: cursor % assignment.partitions.len(),
            sequences: vec![0; assignment.partitions.len()],
            correlation: 0,
            flight,
            assignment,
        })
    }

    pub async fn connect(&self) -> io::Result<Route> {
        self.router.connect().await
    }

    /// A handle that outlives the producer's future, to account for the batches still in flight when the run times out.
    pub fn settlement(&self) -> Settlement {
        Settlement {
            plan: self.assignment.plan.clone(),
            stats: self.assignment.stats.clone(),
            flight: self.flight.clone(),
        }
    }

    /// Sends until the measurement window ends and every response has arrived. `route` was connected before
    /// the run started.
    pub async fn run(mut self, mut route: Route, window: &Window) -> io::Result<()> {
        self.flight.schedule.set(self.assignment.schedule(window));
        self.alarm.until(window.traffic_start_ns).await?;
        while let Some(disruption) = self.session(route, window).await? {
            let Some(next) = self.router.reroute(disruption, || self.has_work(window)).await? else { break };
            route = next;
            // The wait for a leader must not count as the load generator's own send delay.
            self.flight.freed_ns.set(self.assignment.plan.clock.now());
        }
        Ok(())
    }

    /// Whether anything is left to send or retry. A wait for a leader that outlasts the measurement window
    /// continues in the drain.
    fn has_work(&self, window: &Window) -> bool {
        let next_ns = match self.flight.schedule.get() {
            Some(schedule) => schedule.at(self.flight.next_record.get()),
            None => self.assignment.plan.clock.now(),
        };
        (next_ns < window.end_ns() && self.flight.next_record.get() < self.assignment.quota())
            || self.router.is_paused()
            || !self.flight.resend.borrow().is_empty()
            || self.transactions.as_ref().is_some_and(Transactions::is_open)
    }

    /// Sends over one route until the work is done, or until a disruption requires a new route.
    async fn session(&mut self, route: Route, window: &Window) -> io::Result<Option<Disruption>> {
        let (assignment, flight, router) =
            (self.assignment.clone(), self.flight.clone(), self.router.clone());
        flight.sender_done.set(false);
        let receiver = |link| Receiver {
            assignment: &assignment,
            flight: &flight,
            router: &router,
            route: &route,
            link,
        };
        let receive = join_all((0..route.links.len()).map(|link| receiver(link).run()));
        let send = async {
            let result = self.send_all(&route, window).await;
            self.flush(&route).await;
            flight.sender_done.set(true);
            let idle = (0..route.links.len()).filter(|link| result.is_err() || flight.is_over(*link));
            idle.for_each(|link| route.links[link].connection.close());
            result
        };
        let (received, sent) = tokio::select! {
            biased;
            both = async { tokio::join!(receive, send) } => both,
            never = router.watch(&route, || flight.queue.borrow().front().map(|s| s.sent_ns)) => match never {},
        };
        let lost: Vec<Sent> = flight.queue.borrow_mut().drain(..).collect();
        assignment.progress().settled_batches.fetch_add(lost.len() as u64, Ordering::Relaxed);
        self.requeue_or_abandon(lost);
        received.into_iter().try_for_each(|result| result).and(sent)?;
        if !route.is_broken() {
            // Nothing is left to retry, even if this route had nothing left to send.
            router.resume(assignment.plan.clock.now());
        }
        Ok(route.into_disruption())
    }

    /// Handles the batches that were in flight on a broken route.
    fn requeue_or_abandon(&mut self, lost: Vec<Sent>) {
        if self.assignment.plan.traffic.idempotent {
            for sent in lost.into_iter().rev() {
                self.flight.resend.borrow_mut().push_front(sent);
            }
        } else {
            let records: u64 = lost.iter().map(|s| u64::from(s.batch.count)).sum();
            self.assignment.stats.borrow_mut().unknown_records += records;
        }
    }

    /// The in-flight limit, which is 1 while the producer resends. Otherwise a new leader that knows no
    /// earlier sequence number of this producer could reject one batch, accept the next, and so store them
    /// out of order.
    fn in_flight_max(&self) -> usize {
        let traffic = &self.assignment.plan.traffic;
        if self.router.is_paused() { 1 } else { traffic.in_flight }
    }

    /// Sends until the work is done or the route is broken.
    async fn send_all(&mut self, route: &Route, window: &Window) -> io::Result<()> {
        loop {
            while self.flight.queue.borrow().len() >= self.in_flight_max() && !route.is_broken() {
                self.flush(route).await;
                self.flight.changed.notified().await;
            }
            if route.is_broken() {
                return Ok(());
            }
            let again = self.flight.resend.borrow_mut().pop_front();
            if let Some(again) = again {
                self.assignment.stats.borrow_mut().resent_batches += 1;
                self.transmit(route, again.batch, again.sent_ns).await?;
                continue;
            }
            if self
                .transactions
                .as_ref()
                .is_some_and(|transactions| transactions.is_open() && transactions.is_full())
            {
                self.end_transaction(route).await?;
                continue;
            }
            let now = self.assignment.plan.clock.now();
            match self.decide(now, window.end_ns()) {
                Next::Finished => {
                    self.flush(route).await;
                    if self.transactions.as_ref().is_some_and(Transactions::is_open) {
                        self.end_transaction(route).await?;
                    }
                    return Ok(());
                }
                Next::WaitUntil(due) => {
                    self.flush(route).await;
                    self.alarm.until(due).await?;
                }
                Next::Send(batch) => {
                    self.note_slip(&batch, now, window);
                    if let Some(transactions) = &mut self.transactions {
                        transactions
                            .include(batch.target, self.builder.records_max(batch.first_record))
                            .await?;
                        transactions.note(batch.count);
                    }
                    self.flight.next_record.set(batch.first_record + u64::from(batch.count));
                    self.advance(&batch);
                    self.assignment.stats.borrow_mut().sent_records += u64::from(batch.count);
                    self.transmit(route, batch, now).await?;
                }
            }
        }
    }

    /// Ends the transaction once all its batches are acknowledged. On a broken route it stays open.
    async fn end_transaction(&mut self, route: &Route) -> io::Result<()> {
        while !self.flight.queue.borrow().is_empty() && !route.is_broken() {
            self.flight.changed.notified().await;
        }
        if route.is_broken() {
            return Ok(());
        }
        if let Some(transactions) = &mut self.transactions {
            transactions.end().await?;
        }
        self.flight.freed_ns.set(self.assignment.plan.clock.now());
        Ok(())
    }

    fn decide(&self, now: u64, end: u64) -> Next {
        if self.assignment.plan.budget.is_spent() {
            return Next::Finished;
        }
        let first = self.flight.next_record.get();
        let batch = |count: u32, intended_ns| {
            Next::Send(BatchSpec {
                target: self.cursor,
                first_record: first,
                count,
                value_bytes: self.values.total_bytes((0..count).map(|index| first + u64::from(index))),
                base_sequence: if self.id.id < 0 { -1 } else { self.sequences[self.cursor] },
                intended_ns,
            })
        };
        let traffic = &self.assignment.plan.traffic;
        let transaction_max = u32::try_from(traffic.transaction_records).ok().filter(|records| *records > 0);
        let max = self.builder.records_max(first).min(transaction_max.unwrap_or(u32::MAX));
        let Some(schedule) = self.flight.schedule.get() else {
            let count = (self.assignment.quota() - first).min(max.into()) as u32;
            return if now >= end || count == 0 { Next::Finished } else { batch(count, now) };
        };
        let first_due = schedule.at(first);
        if first_due >= end {
            return Next::Finished;
        }
        let ready = self.ready_at(schedule);
        if now < ready {
            return Next::WaitUntil(ready);
        }
        let due = schedule.due(now.min(end - 1)) - first;
        batch(due.min(u64::from(max)) as u32, first_due)
    }

    /// When the next batch is due: once it is full, or its first record has waited for `linger`.
    fn ready_at(&self, schedule: Schedule) -> u64 {
        let first = self.flight.next_record.get();
        let full = schedule.at(first + u64::from(self.builder.records_max(first)) - 1);
        full.min(schedule.at(first) + self.assignment.plan.traffic.linger.as_nanos() as u64)
    }

    fn note_slip(&self, batch: &BatchSpec, now: u64, window: &Window) {
        if let Some(schedule) = self.flight.schedule.get()
            && window.contains(batch.intended_ns)
        {
            let could = self.ready_at(schedule).max(self.flight.freed_ns.get());
            self.assignment.stats.borrow_mut().slip.record(now.saturating_sub(could), 1);
        }
    }

    fn advance(&mut self, batch: &BatchSpec) {
        // Sequence numbers wrap from i32::MAX to 0 (KIP-98).
        let next = (i64::from(self.sequences[self.cursor]) + i64::from(batch.count)) & i64::from(i32::MAX);
        self.sequences[self.cursor] = next as i32;
        self.cursor = (self.cursor + 1) % self.assignment.partitions.len();
    }

    async fn transmit(&mut self, route: &Route, batch: BatchSpec, sent_ns: u64) -> io::Result<()> {
        let plan = self.assignment.plan.clone();
        let bytes = self.builder.write(&self.stamp(&batch), &mut self.buffer)?;
        self.correlation = self.correlation.wrapping_add(1);
        let placed = &plan.placed[self.assignment.partitions[batch.target] as usize];
        let head = request::produce_head(
            self.correlation,
            &ProduceHead {
                acks: plan.traffic.acks,
                timeout_ms: REQUEST_TIMEOUT_MS,
                topic: &plan.topics[placed.topic],
                partition: placed.partition,
                batch_bytes: bytes,
                transactional_id: self.transactions.as_ref().map(Transactions::id),
            },
        );
        let from = REQUEST_ROOM - head.len();
        self.buffer[from..REQUEST_ROOM].copy_from_slice(&head);
        let link = route.link_of[batch.target];
        let sent = Sent { batch, sent_ns, correlation: self.correlation, link, bytes };
        if plan.traffic.acks != 0 {
            self.flight.queue.borrow_mut().push_back(sent);
        }
        self.assignment.progress().sent_batches.fetch_add(1, Ordering::Relaxed);
        let request = from..REQUEST_ROOM + bytes;
        let may_coalesce = self.may_coalesce(request.len());
        if !may_coalesce || link != self.coalesced_link {
            self.flush(route).await;
        }
        if may_coalesce {
            self.coalesced_link = link;
            self.coalesced.extend_from_slice(&self.buffer[request]);
            if self.coalesced.len() >= COALESCED_BYTES_MAX {
                self.flush(route).await;
            }
            return Ok(());
        }
        let buffer = std::mem::take(&mut self.buffer);
        self.buffer = self.write(route, link, buffer, request).await;
        if plan.traffic.acks == 0 && !route.is_broken() {
            let now = plan.clock.now();
            record_ack(&self.assignment, &sent, self.flight.schedule.get(), now);
            self.router.resume(now);
        }
        Ok(())
    }

    /// Whether a request may be coalesced with others that are due now. That is ruled out if the producer
    /// must wait between two requests (one in flight, or transactions), and with `acks=0`, where a request is
    /// complete once it is sent.
    fn may_coalesce(&self, request_bytes: usize) -> bool {
        let traffic = &self.assignment.plan.traffic;
        request_bytes <= SMALL_REQUEST_BYTES
            && traffic.in_flight > 1
            && traffic.acks != 0
            && self.transactions.is_none()
    }

    async fn flush(&mut self, route: &Route) {
        if self.coalesced.is_empty() {
            return;
        }
        let (all, buffer) = (0..self.coalesced.len(), std::mem::take(&mut self.coalesced));
        self.coalesced = self.write(route, self.coalesced_link, buffer, all).await;
        self.coalesced.clear();
    }

    /// Writes to the connection and returns the buffer. A failure breaks the route.
    async fn write(&self, route: &Route, link: usize, buffer: Vec<u8>, range: Range<usize>) -> Vec<u8> {
        let (result, buffer) = route.links[link].connection.send(buffer, range).await;
        let now = self.assignment.plan.clock.now();
        // A write takes as long as the broker leaves the socket full.
        self.flight.freed_ns.set(now);
        if let Err(error) = result {
            self.flight.disconnect(route, link, error, now);
        }
        buffer
    }

    fn stamp(&self, batch: &BatchSpec) -> Stamp {
        let plan = &self.assignment.plan;
        let unix_us = plan.clock.unix_us(batch.intended_ns);
        let schedule = self.flight.schedule.get();
        let step_ns = schedule.map_or(0, |s| {
            s.interval_ns(batch.first_record, batch.count.into()).min(f64::from(u32::MAX)) as u32
        });
        Stamp {
            count: batch.count,
            is_transactional: self.transactions.is_some(),
            producer_id: self.id.id,
            producer_epoch: self.id.epoch,
            base_sequence: batch.base_sequence,
            timed: Timed { run: plan.run, first_unix_us: unix_us, step_ns, is_per_record: false },
            verifiable: Verifiable {
                run: plan.run,
                producer: self.assignment.number,
                partition: self.assignment.partitions[batch.target],
                sequence: batch.first_record,
                unix_us,
            },
        }
    }
}
