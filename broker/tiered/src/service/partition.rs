//! The state of one partition: what outlasts its roles, and what the tasks of one role share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::TopicConfig;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{LocalSegment, Log};
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_engine_core::unit::Offset;
use uuid::Uuid;

use super::pacing::Backoff;
use super::{RemoteLogs, TopicStatistics};
use crate::list::PartitionSegments;
use crate::plan::{self, LogView};
use crate::segment::RemoteSegment;

/// This broker's replica of a partition.
pub(super) struct Partition {
    pub id: PartitionId,
    pub topic: Arc<str>,
    pub log: Rc<Log>,
    /// Shared by the topic's partitions on this shard.
    pub counters: Rc<RefCell<TopicStatistics>>,
    /// Starts the next round early.
    pub wake: Notify,
    /// The uploads in progress. They are not deleted, because they would store objects after that.
    pub running: RefCell<Vec<Uuid>>,
    /// This process's uploads that have failed or were cancelled before "copy finished" was sent. Nobody can finish them.
    pub failed: RefCell<Vec<Uuid>>,
    /// The segments with records on the disk that this process has uploaded, or has read from its store.
    pub confirmed: RefCell<BTreeSet<Uuid>>,
    pub status: RefCell<Status>,
}

/// What the statistics show of a partition.
#[derive(Default)]
pub(super) struct Status {
    /// The closed segments that were not uploaded when they were last listed, each with the time since which it is due.
    pub waiting: Vec<(LocalSegment, Option<Monotonic>)>,
    /// The bytes and the number of the remote segments that stay.
    pub remote: (u64, u64),
    /// The same of those that are due for deletion.
    pub expired: (u64, u64),
    pub upload_error: Option<String>,
    pub deletion_error: Option<String>,
    pub confirmation_error: Option<String>,
    /// Since the last round that had nothing to confirm.
    pub confirmation_failures: u32,
    pub round_error: Option<String>,
}

impl Partition {
    pub(super) fn new(log: Rc<Log>, counters: &Rc<RefCell<TopicStatistics>>) -> Rc<Partition> {
        Rc::new(Partition {
            id: log.id(),
            topic: Arc::clone(&counters.borrow().topic),
            log,
            counters: Rc::clone(counters),
            wake: Notify::new(),
            running: RefCell::default(),
            failed: RefCell::default(),
            confirmed: RefCell::default(),
            status: RefCell::default(),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Role {
    pub leads: bool,
    pub leader_epoch: i32,
}

impl Role {
    pub(super) fn of(logs: &RemoteLogs, log: &Log) -> Role {
        Role { leads: logs.replicas.is_leader(log.id()), leader_epoch: log.leader_epoch() }
    }
}

/// Does the work on a partition for as long as that has one role.
pub(super) struct RoleWorker {
    pub logs: Rc<RemoteLogs>,
    pub partition: Rc<Partition>,
    pub role: Role,
    pub deletion_backoff: Backoff,
    /// An upload has failed because its segment could not be read.
    pub has_read_failed: Cell<bool>,
}

impl RoleWorker {
    pub(super) fn begin(logs: &Rc<RemoteLogs>, partition: &Rc<Partition>, role: Role) -> Rc<RoleWorker> {
        partition.status.take();
        Rc::new(RoleWorker {
            logs: Rc::clone(logs),
            partition: Rc::clone(partition),
            role,
            deletion_backoff: Backoff::default(),
            has_read_failed: Cell::new(false),
        })
    }

    /// The topic's current settings. A role change cancels the tasks, but the image that causes it is published earlier.
    ///
    /// # Errors
    /// If the topic is gone, or the role has ended.
    pub(super) fn topic(&self) -> Result<Arc<TopicConfig>, String> {
        let (image, Partition { id, log, .. }) = (self.logs.metadata.image(), &*self.partition);
        let topic = image.topic_by_id(id.topic).ok_or("the topic was deleted")?;
        let is_replaced = topic.state(id.index).is_some_and(|state| {
            self.role.leads && state.leader != image.broker.id && state.leader_epoch > self.role.leader_epoch
        });
        match is_replaced || Role::of(&self.logs, log) != self.role {
            true => Err("the partition's leader has changed".to_owned()),
            false => Ok(Arc::clone(&topic.config)),
        }
    }

    /// The partition's part of the list. The first round has loaded it.
    pub(super) fn remote(&self) -> Result<Arc<PartitionSegments>, String> {
        Ok(self.logs.list.loaded(self.partition.id)?)
    }

    /// Tells the log which of its records it may delete from the disk. Returns the segments whose confirmation would add to those.
    pub(super) fn note_uploads(&self) -> Result<Vec<Arc<RemoteSegment>>, String> {
        let Partition { id, log, confirmed, .. } = &*self.partition;
        if !(self.topic()?.tiering.enabled && self.logs.replicas.has_leaders_history(*id)) {
            return Ok(Vec::new());
        }
        let (remote, history) = (self.remote()?, log.epoch_history());
        let listed = remote.uploaded_end(log.log_start().get(), log.local_start().get(), &history);
        // Beyond its high watermark, a follower cannot tell whether a segment belongs to its leader's history.
        let mut end = listed.map_or(log.log_start().get(), |end| end.min(log.high_watermark().get()));
        let (known, mut unconfirmed) = (confirmed.take(), Vec::new());
        let covering = remote.covering(log.local_start().get().max(log.log_start().get()), &history);
        for (offset, segment) in covering.take_while(|(offset, _)| *offset < log.high_watermark().get()) {
            if known.contains(&segment.id.uuid) {
                confirmed.borrow_mut().insert(segment.id.uuid);
            } else {
                end = end.min(offset);
                unconfirmed.push(Arc::clone(segment));
            }
        }
        log.set_uploaded_end(Offset::new(end));
        Ok(unconfirmed)
    }

    /// Calls `decide` with one consistent view of both tiers, the topic's settings, and the segments to upload now. Without
    /// the list, it only updates the upload lag, in which everything counts that is not known to be uploaded.
    pub(super) async fn plan<T>(
        &self,
        decide: impl FnOnce(&LogView<'_>, &TopicConfig, Vec<LocalSegment>) -> T,
    ) -> Result<T, String> {
        let log = &self.partition.log;
        let local = log.local_segments().await.map_err(|error| error.to_string())?;
        let (topic, listed, history) = (self.topic()?, self.remote(), log.epoch_history());
        let remote = listed.clone().unwrap_or_default();
        let view = LogView {
            now_ms: self.logs.io.wall_clock_ms(),
            log_start: log.log_start().get(),
            local_start: log.local_start().get(),
            high_watermark: log.high_watermark().get(),
            history: &history,
            local: &local,
            remote: &remote,
        };
        let copies = topic.tiering.enabled && !topic.tiering.copy_disabled;
        let due = if copies { plan::uploads(&view, &topic.tiering) } else { Vec::new() };
        let is_due = |segment: &LocalSegment| due.binary_search(&segment.base_offset).is_ok();
        self.note_backlog(if copies { &local } else { &[] }, is_due);
        listed.map(|_| decide(&view, &topic, local.iter().filter(|one| is_due(one)).cloned().collect()))
    }

    fn note_backlog(&self, local: &[LocalSegment], is_due: impl Fn(&LocalSegment) -> bool) {
        let (log, mut status) = (&self.partition.log, self.partition.status.borrow_mut());
        let uploaded_end = log.uploaded_end().map(Offset::get).unwrap_or(log.log_start().get());
        let since = |segment: &LocalSegment| {
            let known =
                status.waiting.binary_search_by_key(&segment.base_offset, |(known, _)| known.base_offset);
            let before = known.ok().and_then(|index| status.waiting[index].1);
            is_due(segment).then(|| before.unwrap_or(self.logs.io.now()))
        };
        let waiting = local.iter().filter(|segment| !segment.is_active && segment.next_offset > uploaded_end);
        status.waiting = waiting.map(|segment| (*segment, since(segment))).collect();
    }
}
