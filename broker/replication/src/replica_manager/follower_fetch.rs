//! The leader's side of a follower's Fetch request: its progress, and `leader.replication.throttled.rate`.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::unit::Offset;

use super::{ReplicaManager, isr, metadata_role};
use crate::bounds::{FOLLOWER_RECORDS_PER_LAG, FULL_FETCH_CHECK_INTERVAL, THROTTLED_JOIN_WAIT};
use crate::leadership::{Fetched, Leadership};
use crate::replica::Replica;
use crate::throttle::{Side, Throttle};

impl ReplicaManager {
    /// Whether this broker leads a partition of which `broker` is a replica.
    pub fn has_follower(&self, id: PartitionId, broker: i32) -> bool {
        self.with_leadership(id, |leadership| leadership.assignment().replicas.contains(&broker))
            .unwrap_or(false)
    }

    /// Records a follower's fetch. `broker_epoch` is -1 if the request has none.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER if this broker does not lead the partition, `follower` is not one of its replicas, or the
    /// follower's broker has registered again since it sent the request.
    pub fn record_follower_fetch(
        self: &Rc<Self>,
        id: PartitionId,
        follower: i32,
        broker_epoch: i64,
        log_start: Offset,
        fetched: Fetched,
    ) -> Result<(), ResponseError> {
        let replica = self.table.get(id).ok_or(ResponseError::NotLeaderOrFollower)?;
        let now = self.io.cached_now();
        let has_start_changed = replica.as_leader_mut(|leadership| {
            let registration = || metadata_role::registration(&self.metadata.image(), follower);
            if self.follows_metadata_log() && !leadership.identify(follower, broker_epoch, registration()) {
                return None;
            }
            isr::forget_departed(self, leadership);
            let is_replica = leadership.record_fetch(follower, fetched, replica.log().committed(), now);
            if !leadership.assignment().isr.contains(&follower) {
                self.limit_wait_if_throttled(&replica, leadership, follower);
            }
            is_replica.then(|| leadership.record_log_start(follower, log_start))
        });
        match has_start_changed.flatten().ok_or(ResponseError::NotLeaderOrFollower)? {
            true => replica.note_change(now),
            false => replica.update_high_watermark(now),
        }
        if fetched.stored < replica.log().high_watermark() && replica.log().options().compact {
            self.storage.keep_tombstones(id);
        }
        isr::maybe_expand(self, &replica);
        Ok(())
    }

    /// The follower's own broker may throttle it at any time, and then nothing else would move the high watermark on.
    fn limit_wait_if_throttled(&self, replica: &Rc<Replica>, leadership: &mut Leadership, follower: i32) {
        let (id, image) = (replica.id(), self.metadata.image());
        let is_throttled = image.topic_by_id(id.topic).is_some_and(|topic| {
            topic.config.throttled_followers.contains(id.index, follower)
                || topic.config.throttled_leaders.contains(id.index, image.broker.id)
        });
        let is_throttled = is_throttled
            || self.membership.as_ref().is_some_and(|it| it.throttles.balancer_rate(id, follower).is_some());
        leadership.set_throttled(follower, is_throttled);
        if is_throttled && leadership.is_in_sync_or_joining(follower, self.io.cached_now()) {
            let (io, replica) = (self.io.clone(), Rc::downgrade(replica));
            let end_wait = async move {
                io.sleep(THROTTLED_JOIN_WAIT + Duration::from_millis(1)).await;
                replica.upgrade().inspect(|replica| replica.update_high_watermark(io.now()));
            };
            self.io.spawn("throttled follower", end_wait).detach();
        }
    }

    /// How often a follower's fetch has to be recorded also for its idle partitions. Otherwise it would seem to have lagged for
    /// long when such a partition gets a record. None on a standalone broker.
    pub fn follower_record_interval(&self) -> Option<Duration> {
        let lag_max = self.membership.as_ref()?.lag_max();
        Some((lag_max / FOLLOWER_RECORDS_PER_LAG).min(FULL_FETCH_CHECK_INTERVAL))
    }

    /// Records a fetch that was rejected because this broker is not the leader. For an offline replica, it
    /// proves that another ISR member is alive.
    pub fn record_refused_fetch(&self, id: PartitionId, follower: i32) {
        if let Some(offline) = self.offline.borrow_mut().get_mut(&id)
            && offline.assignment.isr.contains(&follower)
        {
            offline.successor_known_at = self.io.now();
        }
    }

    /// Whether the replication throttle keeps `follower` from getting records of this partition now.
    pub fn is_follower_throttled(&self, id: PartitionId, follower: i32) -> bool {
        let throttle = self.leader_throttle(id, follower);
        throttle.is_some_and(|(throttle, rate)| throttle.is_exceeded(rate, self.io.cached_now()))
    }

    /// Counts `bytes` that are sent to `follower` against the replication throttle.
    pub fn record_sent_bytes(&self, id: PartitionId, follower: i32, bytes: usize) {
        if let Some((throttle, rate)) = self.leader_throttle(id, follower) {
            throttle.record(bytes, rate, self.io.cached_now());
        }
    }

    fn leader_throttle(&self, id: PartitionId, follower: i32) -> Option<(&Throttle, u64)> {
        let throttle =
            self.membership.as_ref()?.throttles.of(Side::Leader, &self.metadata.image(), id, follower)?;
        let is_in_sync = self.with_leadership(id, |leadership| {
            leadership.is_in_sync_or_joining(follower, self.io.cached_now())
        })?;
        (!is_in_sync).then_some(throttle)
    }
}
