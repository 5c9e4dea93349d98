//! The sending half of a keyed producer's connection, after the Java producer's `Sender`. Once the leader is
//! ready, the previous request is written and an in-flight slot is free, it drains one request.

use std::io;
use std::sync::atomic::Ordering;

use super::accumulator::Batch;
use super::{Request, Session};
use crate::pace::Schedule;
use crate::producer::REQUEST_TIMEOUT_MS;
use crate::wire::request::{self, PartitionBatch};

/// Bounds how long a sleeping sender takes to notice a broken route or the end of the run.
const SLEEP_NS_MAX: u64 = 20_000_000;

enum Next {
    Send { ready_ns: u64 },
    WaitUntil(u64),
    WaitForResponse,
    Finished,
}

impl Session<'_> {
    /// Sends until the work is done or the route is broken.
    pub(super) async fn send(&self, link: usize) -> io::Result<()> {
        let result = self.send_all(link).await;
        self.senders[link].is_done.set(true);
        if result.is_err() {
            self.disconnect(link, io::ErrorKind::ConnectionAborted.into());
        } else if self.is_over(link) {
            self.route.links[link].connection.close();
        }
        self.wake_senders();
        result
    }

    async fn send_all(&self, link: usize) -> io::Result<()> {
        let mut alarm = self.producer.alarm()?;
        while !self.route.is_broken() {
            let now = self.producer.now();
            match self.decide(link, now) {
                Next::Send { ready_ns } => {
                    self.note_slip(link, ready_ns, now);
                    self.transmit(link, now).await?;
                }
                Next::WaitUntil(ns) => alarm.until(ns).await?,
                Next::WaitForResponse => self.senders[link].changed.notified().await,
                Next::Finished => break,
            }
        }
        Ok(())
    }

    fn decide(&self, link: usize, now: u64) -> Next {
        let producer = self.producer;
        // A retry is alone in flight, for the reason given at `Producer::in_flight_max`.
        let limit = if producer.router.is_paused() { 1 } else { producer.assignment.plan.traffic.in_flight };
        if producer.in_flight.borrow()[link].len() >= limit {
            return Next::WaitForResponse;
        }
        let has_more = producer.append_due(now, self.window);
        let (accumulator, schedule) = (producer.accumulator.borrow(), producer.schedule.get());
        // An application flushes its producer at the end.
        let is_flushing = now >= self.window.end_ns() || (schedule.is_none() && !has_more);
        match (accumulator.ready_ns(link), schedule) {
            (Some(ready_ns), _) if ready_ns <= now || is_flushing => Next::Send { ready_ns },
            (None, _) if !has_more => Next::Finished,
            (ready_ns, Some(schedule)) if !accumulator.is_exhausted() => {
                let by_new_records =
                    has_more.then(|| self.earliest_ready_ns(schedule, accumulator.headroom(link)));
                let times = ready_ns.into_iter().chain(by_new_records);
                Next::WaitUntil(times.fold(now + SLEEP_NS_MAX, u64::min))
            }
            _ => Next::WaitForResponse,
        }
    }

    /// The earliest time at which records that are not due yet can make a leader ready.
    fn earliest_ready_ns(&self, schedule: Schedule, headroom: u64) -> u64 {
        let next = self.producer.next_record.get();
        let linger_ns = self.producer.assignment.plan.traffic.linger.as_nanos() as u64;
        schedule.at(next + headroom).min(schedule.at(next).saturating_add(linger_ns))
    }

    fn note_slip(&self, link: usize, ready_ns: u64, now: u64) {
        let is_blocked = self.producer.accumulator.borrow().is_exhausted();
        if self.producer.schedule.get().is_some() && self.window.contains(now) && !is_blocked {
            let could = ready_ns.max(self.senders[link].freed_ns.get());
            self.producer.assignment.stats.borrow_mut().slip.record(now.saturating_sub(could), 1);
        }
    }

    async fn transmit(&self, link: usize, now: u64) -> io::Result<()> {
        let producer = self.producer;
        let (request, bytes) = self.drain(link, now)?;
        producer.in_flight.borrow_mut()[link].push_back(request);
        producer.assignment.progress().sent_batches.fetch_add(1, Ordering::Relaxed);
        let all = 0..bytes.len();
        match self.route.links[link].connection.send(bytes, all).await.0 {
            Err(error) => self.disconnect(link, error),
            Ok(()) if producer.assignment.plan.traffic.acks == 0 => self.complete_without_response(link)?,
            Ok(()) => {}
        }
        self.senders[link].freed_ns.set(producer.now());
        Ok(())
    }

    /// Drains the batches of one request, and encodes it.
    fn drain(&self, link: usize, now: u64) -> io::Result<(Request, Vec<u8>)> {
        let (producer, plan) = (self.producer, &self.producer.assignment.plan);
        let schedule = producer.schedule.get();
        let time_ns = |number| schedule.map_or(now, |schedule| schedule.at(number));
        let encode = |batch: &Batch| producer.records.encode(batch, time_ns);
        let mut batches = producer.accumulator.borrow_mut().drain(link, now, encode)?;
        let mut stats = producer.assignment.stats.borrow_mut();
        for batch in &batches {
            match batch.is_retry {
                true => stats.resent_batches += 1,
                false => stats.sent_records += batch.numbers.len() as u64,
            }
        }
        batches.sort_by_key(|batch| plan.placed[batch.partition].topic);
        let parts = Vec::from_iter(batches.iter().map(|batch| {
            let placed = &plan.placed[batch.partition];
            PartitionBatch {
                topic: &plan.topics[placed.topic],
                partition: placed.partition,
                bytes: &batch.bytes,
            }
        }));
        let correlation = producer.correlation.get().wrapping_add(1);
        producer.correlation.set(correlation);
        let bytes = request::produce(correlation, plan.traffic.acks, REQUEST_TIMEOUT_MS, &parts);
        Ok((Request { correlation, sent_ns: now, batches }, bytes))
    }
}
