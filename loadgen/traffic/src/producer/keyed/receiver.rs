//! The receiving half of a keyed producer's connection. Each batch of a request succeeds or fails on its own.

use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::atomic::Ordering;

use super::accumulator::Batch;
use super::{Request, Session};
use crate::ledger::Acked;
use crate::producer::latency::{record_batch_ack, record_request_ack};
use crate::producer::receiver::{Verdict, invalid, unexpected_correlation};
use crate::route::Cause;
use crate::wire::WireError;
use crate::wire::response::{self, ProduceAck};

impl Session<'_> {
    /// Receives responses until the sender is done and all have arrived, or until the route must end. A
    /// returned error is fatal: a new route would not help.
    pub(super) async fn receive(&self, link: usize) -> io::Result<()> {
        let result = self.receive_all(link).await;
        if result.is_err() {
            self.disconnect(link, io::ErrorKind::ConnectionAborted.into());
        }
        self.route.links[link].connection.close();
        self.wake_senders();
        result
    }

    async fn receive_all(&self, link: usize) -> io::Result<()> {
        let mut frames = self.route.links[link].connection.frames();
        while !self.is_over(link) {
            match frames.next().await {
                Ok(Some(frame)) => {
                    let acks = self.decode(link, frame)?;
                    if self.complete(link, &acks)?.is_break() {
                        break;
                    }
                }
                // The sender closes the connection once it is done, which may have happened during the read.
                Ok(None) if self.is_over(link) => break,
                ended => {
                    self.disconnect(
                        link,
                        ended.err().unwrap_or_else(|| io::ErrorKind::ConnectionReset.into()),
                    );
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the result of each batch of the oldest request. A broker may list the partitions in any order.
    fn decode(&self, link: usize, frame: &[u8]) -> io::Result<Vec<ProduceAck>> {
        let unreadable = |e: WireError| invalid(format!("Produce response: {e}"));
        let (correlation, mut decoder) = response::correlation(frame).map_err(unreadable)?;
        let in_flight = self.producer.in_flight.borrow();
        let request = in_flight[link].front().filter(|request| request.correlation == correlation);
        let request = request.ok_or_else(|| unexpected_correlation(correlation))?;
        let mut listed = Vec::with_capacity(request.batches.len());
        let throttle_ms = response::produce_each(&mut decoder, |topic, ack| {
            listed.push(((self.producer.topic_indices.get(topic).copied(), ack.partition), ack));
        })
        .map_err(unreadable)?;
        self.producer.assignment.progress().note_throttle(throttle_ms);
        listed.sort_unstable_by_key(|(partition, _)| *partition);
        let plan = &self.producer.assignment.plan;
        let find = |batch: &Batch| {
            let placed = &plan.placed[batch.partition];
            match listed.binary_search_by_key(&(Some(placed.topic), placed.partition), |(key, _)| *key) {
                Ok(at) => Ok(listed[at].1),
                Err(_) => Err(invalid(format!(
                    "Produce response has no result for {}-{}",
                    plan.topics[placed.topic], placed.partition
                ))),
            }
        };
        request.batches.iter().map(find).collect()
    }

    /// With `acks=0`, a request is complete once it is written.
    pub(super) fn complete_without_response(&self, link: usize) -> io::Result<()> {
        let count = self.producer.in_flight.borrow()[link].front().map_or(0, |request| request.batches.len());
        self.complete(link, &vec![ProduceAck { partition: -1, error: 0, base_offset: -1 }; count]).map(drop)
    }

    /// Applies the results of the oldest request. Batches that need a retry stay in flight, and `Break` then
    /// ends the connection, so that they are requeued in order with all later ones.
    fn complete(&self, link: usize, acks: &[ProduceAck]) -> io::Result<ControlFlow<()>> {
        let (producer, assignment) = (self.producer, &self.producer.assignment);
        let Some(request) = producer.in_flight.borrow_mut()[link].pop_front() else {
            return Ok(Continue(()));
        };
        let now = producer.now();
        let (mut retries, mut acked, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
        for (batch, ack) in request.batches.into_iter().zip(acks) {
            let (verdict, count) = (Verdict::of(ack, &assignment.plan), batch.numbers.len() as u64);
            if matches!(verdict, Verdict::Retry | Verdict::Unknown) {
                self.route.fail(Cause::Refused(ack.error), &[batch.partition as u32], request.sent_ns);
            }
            match verdict {
                Verdict::Retry => {
                    retries.push(batch);
                    continue;
                }
                Verdict::Stored { base_offset } => acked.push(self.acknowledge(&batch, base_offset, now)),
                Verdict::Unknown => assignment.stats.borrow_mut().unknown_records += count,
                Verdict::Rejected => outcome = outcome.and(assignment.reject(self.route, count, ack.error)),
            }
            producer.accumulator.borrow_mut().release(&batch);
        }
        let flow = if retries.is_empty() {
            assignment.progress().settled_batches.fetch_add(1, Ordering::Relaxed);
            Continue(())
        } else {
            producer.in_flight.borrow_mut()[link].push_front(Request { batches: retries, ..request });
            Break(())
        };
        self.keep(acked, now)?;
        self.senders[link].freed_ns.set(now);
        self.wake_senders();
        outcome.map(|()| flow)
    }

    fn acknowledge(&self, batch: &Batch, base_offset: i64, now: u64) -> Acked {
        record_batch_ack(&self.producer.assignment, &self.producer.timing(batch), now);
        Acked {
            producer: self.producer.assignment.number,
            partition: batch.partition as u32,
            first_sequence: batch.first_sequence,
            count: batch.numbers.len() as u32,
            base_offset,
        }
    }

    /// Records the acknowledged batches of one request, and ends a pause once nothing is left to retry.
    fn keep(&self, mut acked: Vec<Acked>, now: u64) -> io::Result<()> {
        let (producer, assignment) = (self.producer, &self.producer.assignment);
        if acked.is_empty() {
            return Ok(());
        }
        record_request_ack(assignment, now);
        if !producer.accumulator.borrow().has_retries() && !self.route.is_broken() {
            producer.router.resume(now);
        }
        if let Some(ledger) = &assignment.plan.ledger {
            ledger.append(&acked)?;
        }
        if assignment.plan.traffic.verifiable {
            assignment.acked.borrow_mut().append(&mut acked);
        }
        Ok(())
    }
}
