//! Reads the partitions of one consumer that one broker leads, over one connection.
//!
//! It uses a fetch session (KIP-227), so that a request lists only the partitions whose offset changed. A
//! broker that grants no session gets full requests. Records are not decoded, except for the timestamps in
//! compressed batches, and all of them with `--verify`.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Share;
use super::group::Lease;
use crate::connection::{Connection, Frames};
use crate::log_reader::{BatchView, batches};
use crate::plan::Window;
use crate::route::{Cause, Route, Router};
use crate::wire::request::{self, FetchHead};
use crate::wire::response::{self, Fetched};
use crate::wire::{WireError, error};

const PAUSE: Duration = Duration::from_millis(50);

/// The aborted transactions of one response, which the consumer must filter out.
struct Aborted {
    /// `(first offset, producer id)` of the aborted transactions still ahead, with the next one at the end.
    coming: Vec<(i64, i64)>,
    open: HashSet<i64>,
}

impl Aborted {
    fn new(listed: &[(i64, i64)]) -> Self {
        let mut coming: Vec<_> = listed.iter().map(|(producer, first)| (*first, *producer)).collect();
        coming.sort_unstable_by(|a, b| b.cmp(a));
        Self { coming, open: HashSet::new() }
    }

    /// Whether the batch belongs to an aborted transaction. Must be called for each batch in order.
    fn has(&mut self, batch: &BatchView<'_>) -> bool {
        while let Some((_, producer)) = self.coming.pop_if(|(first, _)| *first < batch.next_offset()) {
            self.open.insert(producer);
        }
        if self.open.is_empty() {
            return false;
        }
        if batch.is_abort_marker() {
            self.open.remove(&batch.producer_id);
            return false;
        }
        batch.is_transactional() && !batch.is_control() && self.open.contains(&batch.producer_id)
    }
}

struct Position {
    index: u32,
    offset: i64,
    high_watermark: i64,
    /// Whether the fetch offset has changed since it was last sent to the broker.
    is_stale: bool,
}

pub struct Fetcher<'a> {
    share: &'a Share,
    route: &'a Route,
    /// When the request that is in flight was sent.
    requested_ns: &'a Cell<Option<u64>>,
    positions: Vec<Position>,
    /// (topic index, partition number) -> index into `positions`.
    by_partition: HashMap<(usize, i32), usize>,
    by_topic: HashMap<String, usize>,
    session_id: i32,
    session_epoch: i32,
    correlation: i32,
}

impl<'a> Fetcher<'a> {
    /// `offsets` holds the index into the run's partitions, and the offset to read next, of each partition.
    pub fn new(
        share: &'a Share,
        route: &'a Route,
        requested_ns: &'a Cell<Option<u64>>,
        offsets: impl Iterator<Item = (u32, i64)>,
    ) -> Self {
        let position = |(index, offset)| Position { index, offset, high_watermark: offset, is_stale: true };
        let positions: Vec<Position> = offsets.map(position).collect();
        let placed = |i: u32| &share.plan.placed[i as usize];
        let by_partition = positions
            .iter()
            .enumerate()
            .map(|(at, p)| ((placed(p.index).topic, placed(p.index).partition), at))
            .collect();
        let by_topic = share.plan.topics.iter().cloned().enumerate().map(|(i, name)| (name, i)).collect();
        Self {
            positions,
            by_partition,
            by_topic,
            session_id: 0,
            session_epoch: 0,
            correlation: 0,
            share,
            route,
            requested_ns,
        }
    }

    pub fn offsets(&self) -> impl Iterator<Item = (u32, i64)> {
        self.positions.iter().map(|p| (p.index, p.offset))
    }

    /// Fetches until the consumer is finished or the route is broken.
    pub async fn run(&mut self, connection: &Connection, router: &Router, window: &Window) {
        let (mut frames, mut earlier_done_ns) = (connection.frames(), 0);
        while !self.route.is_broken() && !self.share.is_finished(window, router, self.offsets()) {
            // Like Java's consumer, it fetches while the application works on the last response, but no further ahead.
            self.share.sleep_until(std::mem::replace(&mut earlier_done_ns, self.share.idle_at())).await;
            let since_ns = self.share.plan.clock.now();
            self.requested_ns.set(Some(since_ns));
            let outcome = self.fetch(connection, &mut frames, window).await;
            self.requested_ns.set(None);
            match outcome {
                Err(error) => {
                    let partitions: Vec<u32> = self.positions.iter().map(|p| p.index).collect();
                    self.route.fail(Cause::Disconnected(error), &partitions, since_ns);
                }
                Ok(_) if self.route.is_broken() => {}
                Ok(true) => tokio::time::sleep(PAUSE).await,
                Ok(false) => router.resume(self.share.plan.clock.now()),
            }
        }
        connection.close();
    }

    async fn fetch(
        &mut self,
        connection: &Connection,
        frames: &mut Frames,
        window: &Window,
    ) -> io::Result<bool> {
        let request = self.request();
        let length = request.len();
        connection.send(request, 0..length).await.0?;
        self.receive(frames, window).await
    }

    fn forget_session(&mut self) {
        (self.session_id, self.session_epoch) = (0, 0);
        self.positions.iter_mut().for_each(|p| p.is_stale = true);
    }

    fn request(&mut self) -> Vec<u8> {
        let mut by_topic: BTreeMap<usize, Vec<(i32, i64)>> = BTreeMap::new();
        for p in self.positions.iter_mut().filter(|p| p.is_stale) {
            let placed = &self.share.plan.placed[p.index as usize];
            by_topic.entry(placed.topic).or_default().push((placed.partition, p.offset));
            p.is_stale = false;
        }
        let topics: Vec<_> =
            by_topic.into_iter().map(|(t, p)| (self.share.plan.topics[t].as_str(), p)).collect();
        let head = FetchHead {
            max_wait_ms: self.share.plan.traffic.fetch_max_wait_ms,
            min_bytes: self.share.plan.traffic.fetch_min_bytes,
            max_bytes: self.share.plan.traffic.fetch_max_bytes,
            partition_max_bytes: self.share.plan.traffic.partition_fetch_bytes,
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            committed: self.share.plan.traffic.committed,
        };
        self.correlation = self.correlation.wrapping_add(1);
        request::fetch(self.correlation, &head, &topics)
    }

    /// Processes one response. Returns true if it had errors, so that the next request should back off.
    async fn receive(&mut self, frames: &mut Frames, window: &Window) -> io::Result<bool> {
        let Some(frame) = frames.next().await? else { return Err(io::ErrorKind::ConnectionReset.into()) };
        let now = self.share.plan.clock.now();
        let bad = |e: WireError| io::Error::new(io::ErrorKind::InvalidData, format!("Fetch response: {e}"));
        let (correlation, mut d) = response::correlation(frame).map_err(bad)?;
        if correlation != self.correlation {
            let text =
                format!("Fetch response has correlation id {correlation}, expected {}", self.correlation);
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let share = self.share;
        let held = share.lease.as_ref().map(Lease::hold);
        if matches!(held, Some(None)) {
            // These partitions may have another owner already, which reads the same records.
            return Ok(false);
        }
        let mut troubled = false;
        let outcome = response::fetch(&mut d, |fetched| {
            troubled |= self.take_partition(&fetched, now, window);
            Ok(())
        });
        let (error, session, throttle_ms) = outcome.map_err(bad)?;
        self.share.progress().note_throttle(throttle_ms);
        match error {
            0 if session == 0 => self.forget_session(),
            0 => {
                self.session_id = session;
                self.session_epoch = self.session_epoch.checked_add(1).unwrap_or(1);
            }
            error::FETCH_SESSION_ID_NOT_FOUND | error::INVALID_FETCH_SESSION_EPOCH => self.forget_session(),
            code => {
                self.note_error(code);
                troubled = true;
            }
        }
        Ok(troubled)
    }

    fn note_error(&self, code: i16) {
        self.route.suspect();
        *self.share.stats.borrow_mut().fetch_errors.entry(code).or_default() += 1;
        self.share.count_error();
        self.share.progress().is_out_of_range.fetch_or(code == error::OFFSET_OUT_OF_RANGE, Ordering::Relaxed);
    }

    fn take_partition(&mut self, f: &Fetched<'_>, now: u64, window: &Window) -> bool {
        let topic = self.by_topic.get(f.topic).copied();
        let Some(&at) = topic.and_then(|t| self.by_partition.get(&(t, f.partition))) else {
            self.note_error(error::UNKNOWN_TOPIC_OR_PARTITION);
            return true;
        };
        if error::is_leader_change(f.error) && self.share.plan.may_reroute() {
            let since_ns = self.requested_ns.get().unwrap_or(now);
            self.route.fail(Cause::Refused(f.error), &[self.positions[at].index], since_ns);
            return true;
        }
        if f.error != 0 {
            self.note_error(f.error);
            self.positions[at].is_stale = true;
            if f.error == error::OFFSET_OUT_OF_RANGE && self.share.plan.traffic.replay {
                self.positions[at].offset = self.share.plan.begin[self.positions[at].index as usize];
            }
            return true;
        }
        self.positions[at].high_watermark = f.high_watermark;
        self.take_records(at, f, now, window);
        let is_at_end = self.positions[at].offset >= f.high_watermark;
        if is_at_end && window.contains(now) && self.share.plan.lagging.caught_up(self.positions[at].index) {
            window.cut(self.share.plan.clock.now());
        }
        if is_at_end && self.share.plan.traffic.replay {
            self.positions[at].offset = self.share.plan.begin[self.positions[at].index as usize];
            self.positions[at].is_stale = true;
        }
        false
    }

    fn take_records(&mut self, at: usize, fetched: &Fetched<'_>, now: u64, window: &Window) {
        let (mut count, before) = (0u64, self.positions[at].offset);
        let mut aborted = Aborted::new(&fetched.aborted);
        for batch in batches(fetched.records, self.share.checks()) {
            match batch {
                Ok(batch) if aborted.has(&batch) => {
                    self.positions[at].offset = self.positions[at].offset.max(batch.next_offset());
                }
                Ok(batch) if batch.next_offset() <= self.positions[at].offset => {}
                Ok(batch) => {
                    let Position { index, offset, .. } = self.positions[at];
                    count += self.share.take_batch(index, &batch, &(offset..i64::MAX), now, window);
                    self.positions[at].offset = batch.next_offset();
                }
                Err(e) => {
                    self.share.corrupt(&e);
                    // The rest of the response cannot be parsed. Skip an offset, or the consumer would be
                    // stuck here forever.
                    self.positions[at].offset += 1;
                }
            }
        }
        if self.positions[at].offset == before {
            return;
        }
        self.positions[at].is_stale = true;
        if let Some(lease) = &self.share.lease {
            lease.advance(self.positions[at].index, self.positions[at].offset);
        }
        self.share.count_consumed(count, fetched.records.len() as u64, now, window);
    }
}
