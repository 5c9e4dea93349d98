//! The share session of one member with one leader. Each fetch accepts what the previous one acquired, and the request
//! that closes the session accepts the rest.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;

use super::{Member, ShareStats};
use crate::connection::Frames;
use crate::log_reader::{BatchView, batches};
use crate::plan::Window;
use crate::route::{Cause, Link, Route, Router};
use crate::wire::share::{self, Acceptance, FetchLimits, PartitionResponse, Sender, SessionResponse};
use crate::wire::{WireError, error, response};

/// The `max_wait_ms` of a fetch. It also bounds how long a member takes to notice the end of the run.
const MAX_WAIT_MS: i32 = 100;
const PAUSE: Duration = Duration::from_millis(50);

/// The records that one response acquired in one partition.
#[derive(Default)]
struct Held {
    offsets: Vec<Range<i64>>,
    records: u64,
    bytes: u64,
}

pub struct Session<'a> {
    member: &'a Member,
    route: &'a Route,
    link: &'a Link,
    window: &'a Window,
    /// When the request that is in flight was sent.
    requested_ns: &'a Cell<Option<u64>>,
    /// The share session epoch; 0 while no session is open.
    epoch: i32,
    correlation: i32,
    /// Acquired records by partition index, kept until the response to their acknowledgement arrives.
    held: BTreeMap<u32, Held>,
}

impl<'a> Session<'a> {
    pub fn new(
        member: &'a Member,
        route: &'a Route,
        link: &'a Link,
        requested_ns: &'a Cell<Option<u64>>,
        window: &'a Window,
    ) -> Self {
        Self { member, route, link, window, requested_ns, epoch: 0, correlation: 0, held: BTreeMap::new() }
    }

    /// Fetches until the member has no more work here or the route is broken.
    pub async fn run(mut self, router: &Router) {
        if let Err(error) = self.fetch_and_close(router).await {
            self.count(|stats| stats.unconfirmed += self.held.values().map(|held| held.records).sum::<u64>());
            self.fail(Cause::Disconnected(error), &self.link.partitions);
        }
        self.requested_ns.set(None);
        self.link.connection.close();
    }

    async fn fetch_and_close(&mut self, router: &Router) -> io::Result<()> {
        let mut frames = self.link.connection.frames();
        while !self.route.is_broken() && self.member.has_work(self.window, router) {
            if self.exchange(&mut frames).await? {
                router.resume(self.now());
                self.requested_ns.set(None);
                self.member.share.sleep_until(self.member.share.idle_at()).await;
            } else if !self.route.is_broken() {
                tokio::time::sleep(PAUSE).await;
            }
        }
        if self.epoch > 0 {
            self.epoch = share::FINAL_EPOCH;
            self.exchange(&mut frames).await?;
        }
        Ok(())
    }

    /// Sends one request and processes its response. Returns true if the response had no fetch error.
    async fn exchange(&mut self, frames: &mut Frames) -> io::Result<bool> {
        self.requested_ns.set(Some(self.now()));
        let request = self.request();
        let length = request.len();
        self.link.connection.send(request, 0..length).await.0?;
        let frame = frames.next().await?.ok_or(io::ErrorKind::ConnectionReset)?;
        let invalid = |e| io::Error::new(io::ErrorKind::InvalidData, format!("share session response: {e}"));
        let response = self.parse(frame).map_err(invalid)?;
        self.member.share.progress().note_throttle(response.throttle_ms);
        self.settle(&response);
        Ok(self.take(&response))
    }

    fn request(&mut self) -> Vec<u8> {
        self.correlation = self.correlation.wrapping_add(1);
        let group = &self.member.group;
        let sender =
            Sender { group: &group.name, member: &group.member_ids[self.member.number], epoch: self.epoch };
        let mut partitions: Vec<Acceptance<'_>> = Vec::new();
        if self.epoch == 0 {
            partitions.extend(self.link.partitions.iter().map(|i| (group.partitions[*i as usize], &[][..])));
        }
        for (&index, held) in &self.held {
            held.offsets.iter().for_each(|offsets| group.acceptances().note_attempt(index, offsets));
            partitions.push((group.partitions[index as usize], &held.offsets));
        }
        if self.epoch == share::FINAL_EPOCH {
            return share::acknowledge(self.correlation, sender, &partitions);
        }
        let max_bytes = self.member.share.plan.traffic.fetch_max_bytes;
        let limits = FetchLimits { max_wait_ms: MAX_WAIT_MS, max_bytes, max_records: group.max_records };
        share::fetch(self.correlation, sender, limits, &partitions)
    }

    fn parse<'f>(&self, frame: &'f [u8]) -> Result<SessionResponse<'f>, WireError> {
        let (correlation, mut d) = response::correlation(frame)?;
        if correlation != self.correlation {
            return Err(WireError::Invalid { field: "correlation id", value: correlation.into() });
        }
        match self.epoch {
            share::FINAL_EPOCH => share::acknowledge_response(&mut d),
            _ => share::fetch_response(&mut d),
        }
    }

    /// Notes the outcome of the request's acknowledgements.
    fn settle(&mut self, response: &SessionResponse<'_>) {
        let group = &self.member.group;
        for (index, held) in std::mem::take(&mut self.held) {
            let partition =
                response.partitions.iter().find(|p| p.partition == group.partitions[index as usize]);
            match (response.status.code, partition.map(|p| p.acknowledge_error)) {
                (error::NONE, Some(error::NONE)) => {
                    held.offsets
                        .iter()
                        .for_each(|offsets| group.acceptances().note_confirmation(index, offsets));
                    self.member.share.count_consumed(held.records, held.bytes, self.now(), self.window);
                }
                (error::NONE, None) => self.count(|stats| stats.unconfirmed += held.records),
                (error::NONE, Some(code)) | (code, _) => self.note_acknowledge_error(index, &held, code),
            }
        }
    }

    fn note_acknowledge_error(&self, index: u32, held: &Held, code: i16) {
        // After a transient error, such as a timeout of the share state write, the acceptance may still be stored.
        if !error::is_transient_for_share_group(code) && code != error::UNKNOWN_SERVER_ERROR {
            held.offsets
                .iter()
                .for_each(|offsets| self.member.group.acceptances().note_refusal(index, offsets));
        }
        self.member.share.count_error();
        self.count(|stats| {
            *stats.acknowledge_errors.entry(code).or_default() += held.records;
            stats.has_failed |= !self.member.share.plan.may_reroute();
        });
    }

    /// Processes the acquired records. Returns true if the response had no fetch error.
    fn take(&mut self, response: &SessionResponse<'_>) -> bool {
        match response.status.code {
            error::NONE => self.epoch = self.epoch.checked_add(1).unwrap_or(1),
            error::SHARE_SESSION_NOT_FOUND | error::INVALID_SHARE_SESSION_EPOCH => self.epoch = 0,
            code => {
                self.epoch = 0;
                self.note_fetch_error(code, &self.link.partitions);
            }
        }
        let mut is_clean = response.status.code == error::NONE;
        for partition in &response.partitions {
            match (self.member.group.indices.get(&partition.partition), partition.fetch_error) {
                (Some(&index), error::NONE) => self.take_partition(index, partition),
                (Some(&index), code) => self.note_fetch_error(code, &[index]),
                (None, _) => self.note_fetch_error(error::UNKNOWN_TOPIC_ID, &[]),
            }
            is_clean &= partition.fetch_error == error::NONE;
        }
        is_clean
    }

    fn note_fetch_error(&self, code: i16, partitions: &[u32]) {
        let share = &self.member.share;
        if error::is_transient_for_share_group(code) && share.plan.may_reroute() {
            return self.fail(Cause::Refused(code), partitions);
        }
        self.route.suspect();
        *share.stats.borrow_mut().fetch_errors.entry(code).or_default() += 1;
        share.count_error();
    }

    fn take_partition(&mut self, index: u32, response: &PartitionResponse<'_>) {
        if response.acquired.is_empty() {
            return;
        }
        let share = &self.member.share;
        let readable =
            batches(response.records, share.checks()).filter_map(|b| b.map_err(|e| share.corrupt(&e)).ok());
        let batches: Vec<BatchView<'_>> = readable.collect();
        let mut held = Held::default();
        for acquired in &response.acquired {
            self.member.group.acceptances().note_delivery(index, &acquired.offsets);
            let records = self.read(index, &batches, &acquired.offsets);
            if acquired.delivery_count > 1 {
                self.count(|stats| stats.redelivered += records);
            }
            held.records += records;
            held.offsets.push(acquired.offsets.clone());
        }
        held.offsets.sort_unstable_by_key(|offsets| offsets.start);
        // A response may also hold records that other members have acquired.
        let sent: u64 = batches.iter().map(|batch| batch.count.max(0) as u64).sum();
        held.bytes = (response.records.len() as u64).saturating_mul(held.records) / sent.max(1);
        self.held.insert(index, held);
    }

    /// Times or verifies the records at `offsets`, and returns their number.
    fn read(&self, index: u32, batches: &[BatchView<'_>], offsets: &Range<i64>) -> u64 {
        let (now, first) =
            (self.now(), batches.partition_point(|batch| batch.next_offset() <= offsets.start));
        let overlapping = batches[first..].iter().take_while(|batch| batch.base_offset < offsets.end);
        overlapping.map(|batch| self.member.share.take_batch(index, batch, offsets, now, self.window)).sum()
    }

    fn fail(&self, cause: Cause, partitions: &[u32]) {
        self.route.fail(cause, partitions, self.requested_ns.get().unwrap_or_else(|| self.now()));
    }

    fn count(&self, update: impl FnOnce(&mut ShareStats)) {
        update(self.member.share.stats.borrow_mut().share.get_or_insert_default());
    }

    fn now(&self) -> u64 {
        self.member.share.plan.clock.now()
    }
}
