//! The follower's side of a fetch session (KIP-227): the partitions that a connection fetches, and what the leader knows of them.
//!
//! An incremental request has only the changes, and its response only the partitions with news. If the leader omits a partition,
//! it accepts its fetch offset, and has the offsets that it sent last. A replica needs to learn that too, for example after a
//! truncation or in a new leader epoch, so the session supplies the omitted result. Without a session, every request is full.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use thalweg_engine_core::id::{ByPartition, PartitionId};
use thalweg_protocol::fetch::{FINAL_EPOCH, INITIAL_EPOCH, next_session_epoch};

use super::position::Position;
use super::schedule::{Class, Schedule};

#[derive(Default)]
pub(super) struct Session {
    /// The leader's id for it, or 0. It outlasts a restart, so that the next full request closes the session there.
    id: i32,
    /// The epoch of the next request; None if that is a full one.
    epoch: Option<i32>,
    members: ByPartition<Member>,
    /// The members that need a result from the next response, and whether the request has to carry them.
    pending: BTreeMap<PartitionId, bool>,
    forgotten: BTreeSet<PartitionId>,
}

struct Member {
    position: Position,
    /// The high watermark and the log start offset in the leader's last result, unless that was an error.
    leader_offsets: Option<(i64, i64)>,
}

/// What one request tells the leader.
pub(super) struct Update {
    pub session_id: i32,
    pub session_epoch: i32,
    pub changed: Vec<Position>,
    /// In order.
    pub forgotten: Vec<PartitionId>,
}

impl Session {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn members(&self) -> impl Iterator<Item = Position> {
        self.members.values().map(|member| member.position)
    }

    /// Adds, changes or removes a partition.
    pub(super) fn set(&mut self, id: PartitionId, position: Option<Position>) {
        let Some(position) = position else {
            if self.members.remove(&id).is_some() {
                self.pending.remove(&id);
                self.forgotten.insert(id);
            }
            return;
        };
        match self.members.get_mut(&id) {
            Some(member) if member.position == position => return,
            Some(member) => member.position = position,
            None => {
                if self.forgotten.remove(&id) {
                    // The leader still has the partition, and would omit offsets that are no longer known here.
                    self.restart();
                }
                self.members.insert(id, Member { position, leader_offsets: None });
            }
        }
        self.pending.insert(id, true);
    }

    /// Asks for a member's result from the next response, even if nothing has changed.
    pub(super) fn confirm(&mut self, id: PartitionId) {
        if self.members.contains_key(&id) {
            self.pending.entry(id).or_insert(false);
        }
    }

    /// Sends a member with the next request, even if it has not changed.
    pub(super) fn repeat(&mut self, id: PartitionId) {
        if self.members.contains_key(&id) {
            self.pending.insert(id, true);
        }
    }

    /// Makes the next request a full one.
    pub(super) fn restart(&mut self) {
        self.epoch = None;
        self.forgotten.clear();
    }

    /// The content of the next request. Its response, or a [restart](Self::restart), must follow.
    pub(super) fn next_update(&mut self, class: Class, schedule: &Schedule) -> Update {
        let forgotten = std::mem::take(&mut self.forgotten);
        if let Some(session_epoch) = self.epoch {
            let sent = self.pending.iter().filter(|(_, is_sent)| **is_sent);
            let changed = sent.filter_map(|(id, _)| Some(self.members.get(id)?.position)).collect();
            return Update {
                session_id: self.id,
                session_epoch,
                changed,
                forgotten: Vec::from_iter(forgotten),
            };
        }
        let mut changed: Vec<Position> = self.members().collect();
        // A leader fills its response in the order of the request, so the partition that has waited longest comes first.
        changed.sort_by_cached_key(|position| (schedule.served_at(position.id), position.id));
        // A leader has a limited number of sessions, and one saves nothing if every partition changes with each request.
        let session_epoch =
            if class != Class::Lagging && changed.len() > 1 { INITIAL_EPOCH } else { FINAL_EPOCH };
        Update { session_id: self.id, session_epoch, changed, forgotten: Vec::new() }
    }

    /// Whether an error of the whole request only means that the leader has lost or dropped the session.
    pub(super) fn is_lost(&self, error: ResponseError) -> bool {
        use ResponseError::{FetchSessionIdNotFound, FetchSessionTopicIdError, InvalidFetchSessionEpoch};
        self.epoch.is_some()
            && matches!(error, FetchSessionIdNotFound | InvalidFetchSessionEpoch | FetchSessionTopicIdError)
    }

    /// Takes a response without an error of its own. Returns the results to apply, in the order of their partitions.
    pub(super) fn results(&mut self, response: FetchResponse) -> Vec<(Position, PartitionData)> {
        let is_incremental = self.epoch.is_some() && response.session_id == self.id;
        self.epoch =
            (response.session_id != 0).then(|| next_session_epoch(self.epoch.unwrap_or(INITIAL_EPOCH)));
        self.id = response.session_id;
        let (mut omitted, mut results) = (std::mem::take(&mut self.pending), Vec::new());
        for topic in response.responses {
            for data in topic.partitions {
                let id = PartitionId { topic: topic.topic_id, index: data.partition_index };
                let Some(member) = self.members.get_mut(&id) else { continue };
                member.leader_offsets =
                    (data.error_code == 0).then_some((data.high_watermark, data.log_start_offset));
                omitted.remove(&id);
                results.push((member.position, data));
            }
        }
        let unchanged = omitted.keys().filter(|_| is_incremental).filter_map(|id| {
            let member = self.members.get(id)?;
            let (high_watermark, log_start) = member.leader_offsets?;
            let data =
                PartitionData::default().with_high_watermark(high_watermark).with_log_start_offset(log_start);
            Some((member.position, data))
        });
        results.extend(unchanged);
        results.sort_by_key(|(position, _)| position.id);
        results.dedup_by_key(|(position, _)| position.id);
        results
    }
}
