//! The receiving half: matches answers to what was sent, in order.

use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use super::Assignment;
use super::flight::{Flight, Sent};
use super::latency::record_ack;
use crate::connection::Frames;
use crate::ledger::Acked;
use crate::wire::response;
use crate::wire::{WireError, error};

/// Refusals that pass by themselves, so an idempotent producer sends again (Kafka's retriable errors).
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

/// Of one connection; the next one has a receiver of its own.
pub struct Receiver {
    pub assignment: Assignment,
    pub flight: Rc<Flight>,
}

impl Receiver {
    /// Takes answers until the sender is done and has them all. After an [`io::ErrorKind::InvalidData`]
    /// another connection would not help.
    pub async fn run(&self, mut frames: Frames) -> io::Result<()> {
        let mut fresh = Vec::new();
        while !self.flight.is_over() {
            let Some(frame) = frames.next().await? else {
                // The sender closes the connection once it is done, and that may have been meanwhile.
                return if self.flight.is_over() {
                    Ok(())
                } else {
                    Err(io::ErrorKind::ConnectionReset.into())
                };
            };
            let now = self.assignment.plan.clock.now();
            let outcome = self.answer(frame, now, &mut fresh);
            if outcome.is_err() || !frames.has_buffered() {
                self.keep(&mut fresh)?;
            }
            outcome?;
            self.flight.freed_ns.set(now);
            self.flight.changed.notify_one();
        }
        Ok(())
    }

    /// Hands acknowledgements to the ledger before any later one is waited for.
    fn keep(&self, fresh: &mut Vec<Acked>) -> io::Result<()> {
        if fresh.is_empty() {
            return Ok(());
        }
        if self.assignment.plan.traffic.transaction_records > 0 {
            // Nothing is promised before the commit.
            self.flight.in_transaction.borrow_mut().append(fresh);
            return Ok(());
        }
        if let Some(ledger) = &self.assignment.plan.ledger {
            ledger.append(fresh)?;
        }
        self.assignment.acked.borrow_mut().append(fresh);
        Ok(())
    }

    fn answer(&self, frame: &[u8], now: u64, fresh: &mut Vec<Acked>) -> io::Result<()> {
        let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
        let unreadable = |e: WireError| invalid(format!("Produce response: {e}"));
        let (correlation, mut d) = response::correlation(frame).map_err(unreadable)?;
        let ack = response::produce(&mut d).map_err(unreadable)?;
        let front = self.flight.queue.borrow().front().copied();
        let Some(sent) = front.filter(|s| s.correlation == correlation) else {
            return Err(invalid(format!(
                "unexpected correlation id {correlation}: the broker sent a response out of order or without a request"
            )));
        };
        let idempotent = self.assignment.plan.traffic.idempotent;
        if idempotent && is_retriable(ack.error) {
            return Err(io::Error::other(format!("retriable error: {}", error::name(ack.error))));
        }
        self.flight.queue.borrow_mut().pop_front();
        if ack.error == 0 || (idempotent && ack.error == error::DUPLICATE_SEQUENCE_NUMBER) {
            let offset = if ack.error == 0 { ack.base_offset } else { -1 };
            self.acknowledge(&sent, offset, now, fresh);
            return Ok(());
        }
        self.refuse(&sent, ack.error);
        if idempotent {
            let name = error::name(ack.error);
            return Err(invalid(format!("idempotent batch rejected: {name} ({})", ack.error)));
        }
        Ok(())
    }

    fn acknowledge(&self, sent: &Sent, base_offset: i64, now: u64, fresh: &mut Vec<Acked>) {
        record_ack(&self.assignment, sent, self.flight.schedule.get().as_ref(), now);
        if self.assignment.plan.traffic.proved {
            fresh.push(Acked {
                producer: self.assignment.number,
                partition: self.assignment.partitions[sent.batch.target],
                first_sequence: sent.batch.first_record,
                count: sent.batch.count,
                base_offset,
            });
        }
    }

    fn refuse(&self, sent: &Sent, code: i16) {
        let count = u64::from(sent.batch.count);
        *self.assignment.stats.borrow_mut().produce_errors.entry(code).or_default() += count;
        let live = self.assignment.progress();
        live.errors.fetch_add(count, Ordering::Relaxed);
        live.settled_batches.fetch_add(1, Ordering::Relaxed);
    }
}
