//! The receiving half of a producer: it matches responses to requests, in order.

use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::atomic::Ordering;

use super::Assignment;
use super::flight::{InFlight, Sent};
use super::latency::record_ack;
use crate::ledger::Acked;
use crate::plan::Plan;
use crate::route::{Cause, Route, Router};
use crate::wire::response::{self, ProduceAck};
use crate::wire::{WireError, error};

/// Whether the error code is one of Kafka's retriable errors, after which an idempotent producer resends.
fn is_retriable(code: i16) -> bool {
    matches!(
        code,
        error::UNKNOWN_TOPIC_OR_PARTITION
            | error::LEADER_NOT_AVAILABLE
            | error::NOT_LEADER_OR_FOLLOWER
            | error::REQUEST_TIMED_OUT
            | error::BROKER_NOT_AVAILABLE
            | error::REPLICA_NOT_AVAILABLE
            | error::NETWORK_EXCEPTION
            | error::COORDINATOR_LOAD_IN_PROGRESS
            | error::COORDINATOR_NOT_AVAILABLE
            | error::NOT_COORDINATOR
            | error::NOT_ENOUGH_REPLICAS
            | error::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | error::KAFKA_STORAGE_ERROR
            | error::FENCED_LEADER_EPOCH
            | error::UNKNOWN_LEADER_EPOCH
    )
}

/// What the broker's result means for a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The base offset is -1 if the broker only reported a duplicate.
    Stored {
        base_offset: i64,
    },
    /// The batch must be resent on a new route.
    Retry,
    /// The leader has changed. The old one may have appended the batch, and the new one may have replicated it.
    Unknown,
    Rejected,
}

impl Verdict {
    pub fn of(ack: &ProduceAck, plan: &Plan) -> Self {
        match (ack.error, plan.traffic.idempotent) {
            (error::NONE, _) => Self::Stored { base_offset: ack.base_offset },
            (error::DUPLICATE_SEQUENCE_NUMBER, true) => Self::Stored { base_offset: -1 },
            (code, true) if is_retriable(code) => Self::Retry,
            (code, false) if error::is_leader_change(code) && plan.may_reroute() => Self::Unknown,
            _ => Self::Rejected,
        }
    }
}

impl Assignment {
    /// Counts rejected records. An idempotent producer cannot continue after the gap in its sequence numbers.
    pub(super) fn reject(&self, route: &Route, records: u64, code: i16) -> io::Result<()> {
        route.suspect();
        *self.stats.borrow_mut().produce_errors.entry(code).or_default() += records;
        self.progress().errors.fetch_add(records, Ordering::Relaxed);
        if self.plan.traffic.idempotent {
            return Err(invalid(format!("idempotent batch rejected: {} ({code})", error::name(code))));
        }
        Ok(())
    }
}

pub fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

pub fn unexpected_correlation(correlation: i32) -> io::Error {
    invalid(format!(
        "unexpected correlation id {correlation}: the broker sent a response out of order or without a request"
    ))
}

/// Receives the responses of one connection. A new connection gets a new receiver.
pub struct Receiver<'a> {
    pub assignment: &'a Assignment,
    pub flight: &'a InFlight,
    pub router: &'a Router,
    pub route: &'a Route,
    pub link: usize,
}

impl Receiver<'_> {
    /// Receives responses until the sender is done and all have arrived, or until the connection fails, which
    /// ends the route. A returned error is fatal: a new route would not help.
    pub async fn run(self) -> io::Result<()> {
        let result = self.receive().await;
        if result.is_err() {
            self.disconnect(io::ErrorKind::ConnectionAborted.into());
        }
        self.route.links[self.link].connection.close();
        self.flight.changed.notify_one();
        result
    }

    async fn receive(&self) -> io::Result<()> {
        let mut frames = self.route.links[self.link].connection.frames();
        let mut fresh = Vec::new();
        while !self.flight.is_over(self.link) {
            let frame = match frames.next().await {
                Ok(Some(frame)) => frame,
                // The sender closes the connection once it is done, which may have happened during the read.
                Ok(None) if self.flight.is_over(self.link) => break,
                ended => {
                    self.disconnect(ended.err().unwrap_or_else(|| io::ErrorKind::ConnectionReset.into()));
                    break;
                }
            };
            let now = self.assignment.plan.clock.now();
            let outcome = self.handle_response(frame, now, &mut fresh);
            if !matches!(outcome, Ok(Continue(()))) || !frames.has_buffered() {
                self.keep(&mut fresh)?;
            }
            if outcome?.is_break() {
                break;
            }
            self.flight.freed_ns.set(now);
            self.flight.changed.notify_one();
        }
        self.keep(&mut fresh)
    }

    fn disconnect(&self, error: io::Error) {
        self.flight.disconnect(self.route, self.link, error, self.assignment.plan.clock.now());
    }

    /// Writes acknowledgements to the ledger before the receiver waits for more responses.
    fn keep(&self, fresh: &mut Vec<Acked>) -> io::Result<()> {
        if fresh.is_empty() {
            return Ok(());
        }
        if self.assignment.plan.traffic.transaction_records > 0 {
            // Transactional records count as acknowledged only after the commit.
            self.flight.in_transaction.borrow_mut().append(fresh);
            return Ok(());
        }
        if let Some(ledger) = &self.assignment.plan.ledger {
            ledger.append(fresh)?;
        }
        self.assignment.acked.borrow_mut().append(fresh);
        Ok(())
    }

    /// Handles one response. Returns `Break` if this batch and all later ones on the connection must be resent.
    fn handle_response(&self, frame: &[u8], now: u64, fresh: &mut Vec<Acked>) -> io::Result<ControlFlow<()>> {
        let unreadable = |e: WireError| invalid(format!("Produce response: {e}"));
        let (correlation, mut d) = response::correlation(frame).map_err(unreadable)?;
        let (ack, throttle_ms) = response::produce(&mut d).map_err(unreadable)?;
        self.assignment.progress().note_throttle(throttle_ms);
        let oldest = self.flight.oldest(self.link);
        let Some((position, sent)) = oldest.filter(|(_, s)| s.correlation == correlation) else {
            return Err(unexpected_correlation(correlation));
        };
        let (verdict, count) = (Verdict::of(&ack, &self.assignment.plan), u64::from(sent.batch.count));
        if verdict != Verdict::Retry {
            self.flight.queue.borrow_mut().remove(position);
        }
        let settled = &self.assignment.progress().settled_batches;
        match verdict {
            Verdict::Retry => {
                self.end_route(&sent, ack.error);
                return Ok(Break(()));
            }
            Verdict::Stored { base_offset } => self.acknowledge(&sent, base_offset, now, fresh),
            Verdict::Unknown => {
                self.assignment.stats.borrow_mut().unknown_records += count;
                settled.fetch_add(1, Ordering::Relaxed);
                self.end_route(&sent, ack.error);
            }
            Verdict::Rejected => {
                settled.fetch_add(1, Ordering::Relaxed);
                self.assignment.reject(self.route, count, ack.error)?;
            }
        }
        Ok(Continue(()))
    }

    fn end_route(&self, sent: &Sent, code: i16) {
        let partition = self.assignment.partitions[sent.batch.target];
        self.route.fail(Cause::Refused(code), &[partition], sent.sent_ns);
    }

    fn acknowledge(&self, sent: &Sent, base_offset: i64, now: u64, fresh: &mut Vec<Acked>) {
        record_ack(self.assignment, sent, self.flight.schedule.get(), now);
        if self.router.is_paused() && self.flight.resend.borrow().is_empty() && !self.route.is_broken() {
            self.router.resume(now);
        }
        if self.assignment.plan.traffic.verifiable {
            fresh.push(Acked {
                producer: self.assignment.number,
                partition: self.assignment.partitions[sent.batch.target],
                first_sequence: sent.batch.first_record,
                count: sent.batch.count,
                base_offset,
            });
        }
    }
}
