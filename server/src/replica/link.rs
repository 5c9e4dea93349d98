//! The way to a leader, for all partitions of a shard that follow it: three connections, with one question at a time on each.
//!
//! One asks about partitions that had something new lately, one about those that have to catch up, in small pieces with rests between
//! them, and one about all the rest: so thousands of quiet partitions cost a busy one nothing, and producers notice little of a
//! broker that was away. Each partition is asked for on one of them at least; on two for a moment, and then only the first response counts.
//!
//! What an answer brings is on its way to the disk for all partitions together, in one commit as a rule; the next question says by
//! its offsets that it is there.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine::error::AppendError;
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::Monotonic;
use thalweg_engine::reactor::sync::Notify;
use thalweg_runtime::join_all;

use super::divergence::{EpochReach, cut_at};
use super::pace::Pace;
use super::{Replica, Role};
use crate::bounds::{BUSY_FOR, CATCH_UP_BYTES, HELD_BACK_PAUSE, LINK_IDLE_MAX};
use crate::errors;
use crate::metadata::Endpoint;
use crate::peer::Peer;
use crate::shard::ServerShard;

/// Of Kafka 3.2.0, with topics by id.
const FETCH: (i16, i16) = (1, 13);
pub(super) const LIST_OFFSETS: (i16, i16) = (2, 7);
pub(super) const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// See the module.
pub(super) struct Link {
    leader: i32,
    at: RefCell<Endpoint>,
    /// Other partitions follow this leader or had something new, or it is elsewhere.
    changed: Notify,
    /// When partitions last had something new.
    busy: RefCell<HashMap<PartitionId, Monotonic>>,
    /// Those of them that the busy side asks about.
    taken: RefCell<HashSet<PartitionId>>,
    /// Partitions that lack something that consumers see.
    behind: RefCell<HashSet<PartitionId>>,
    /// It did not answer last time.
    is_silent: Cell<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Busy,
    Behind,
    Quiet,
}

impl Link {
    /// What one side is to ask about now, with the epochs that are followed.
    fn partitions_of(&self, shard: &ServerShard, side: Side) -> Vec<(Rc<Replica>, i32)> {
        let now = shard.io.now();
        let busy_for = BUSY_FOR.max(2 * shard.config.follower.wait_max);
        let followed = |id: &PartitionId| shard.replicas.follower_of(self.leader, *id);
        // A leader fills its response in the order of the request, so the partition that has waited longest comes first.
        let in_turns = |mut partitions: Vec<(Rc<Replica>, i32)>| {
            let busy = self.busy.borrow();
            partitions.sort_by_cached_key(|(replica, _)| (busy.get(&replica.id).copied(), replica.id));
            partitions
        };
        match side {
            Side::Behind => {
                let mut behind = self.behind.borrow_mut();
                behind.retain(|id| followed(id).is_some());
                in_turns(behind.iter().filter_map(followed).collect())
            }
            Side::Busy => {
                let (busy, behind) = (self.busy.borrow(), self.behind.borrow());
                let partitions: Vec<_> =
                    busy.keys().filter(|id| !behind.contains(id)).filter_map(followed).collect();
                self.taken.replace(partitions.iter().map(|(replica, _)| replica.id).collect());
                in_turns(partitions)
            }
            Side::Quiet => {
                let (mut busy, mut taken) = (self.busy.borrow_mut(), self.taken.borrow_mut());
                busy.retain(|id, last| {
                    let stays = now.since(*last) < busy_for;
                    if !stays {
                        taken.remove(id);
                    }
                    stays
                });
                let behind = self.behind.borrow();
                let mut partitions = shard.replicas.followers_of(self.leader);
                partitions
                    .retain(|(replica, _)| !taken.contains(&replica.id) && !behind.contains(&replica.id));
                partitions
            }
        }
    }

    fn note_news(&self, id: PartitionId, now: Monotonic) {
        if self.busy.borrow_mut().insert(id, now).is_none() {
            self.changed.notify_all();
        }
    }

    /// Whether a partition is to catch up from now on.
    fn note_lag(&self, id: PartitionId, is_behind: bool) {
        let mut behind = self.behind.borrow_mut();
        let has_changed = if is_behind { behind.insert(id) } else { behind.remove(&id) };
        if has_changed {
            self.changed.notify_all();
        }
    }
}

/// A partition follows `leader` from now on, which is `at` that address.
pub(super) fn follow(shard: &Rc<ServerShard>, leader: i32, at: Endpoint) {
    let mut links = shard.replicas.links.borrow_mut();
    if let Some(link) = links.get(&leader) {
        link.at.replace(at);
        return link.changed.notify_all();
    }
    let link = Rc::new(Link {
        leader,
        at: RefCell::new(at),
        changed: Notify::new(),
        busy: RefCell::default(),
        taken: RefCell::default(),
        behind: RefCell::default(),
        is_silent: Cell::new(false),
    });
    links.insert(leader, Rc::clone(&link));
    for side in [Side::Busy, Side::Behind, Side::Quiet] {
        shard.io.spawn("link to a leader", run(Rc::clone(shard), Rc::clone(&link), side)).detach();
    }
}

/// A partition that is asked about.
struct Asked {
    replica: Rc<Replica>,
    leader_epoch: i32,
    /// The fetch offset, and the epoch of the log's last batch.
    position: (i64, i32),
}

impl Asked {
    /// Whether a response is still about the log as it is. A late one would truncate what was fetched since, and acknowledged.
    fn is_current(&self) -> bool {
        self.replica.follows(self.leader_epoch) && self.replica.position() == self.position
    }
}

/// What to do with a partition after an answer.
enum Next {
    GoOn,
    /// Ask again in a while: what is wrong passes, or the controller says more.
    Rest,
    /// The leader has nothing at that offset.
    FindPlace,
}

async fn run(shard: Rc<ServerShard>, link: Rc<Link>, side: Side) {
    let mut peer: Option<Peer> = None;
    let mut resting: HashMap<PartitionId, Monotonic> = HashMap::new();
    let mut pace = Pace::default();
    let pause = shard.config.follower.pause;
    loop {
        let changed = link.changed.notified();
        let now = shard.io.now();
        resting.retain(|_, until| *until > now);
        let partitions = link.partitions_of(&shard, side);
        for (replica, _) in partitions.iter().filter(|(replica, _)| replica.is_held_back(&shard)) {
            resting.entry(replica.id).or_insert(now.after(HELD_BACK_PAUSE));
        }
        let due = partitions.into_iter().filter(|(replica, _)| !resting.contains_key(&replica.id));
        let asked: Vec<Asked> = due
            .map(|(replica, leader_epoch)| Asked { position: replica.position(), replica, leader_epoch })
            .collect();
        if asked.is_empty() {
            match side {
                Side::Busy | Side::Behind if resting.is_empty() => {
                    changed.await;
                    if shard.io.now().since(now) > LINK_IDLE_MAX {
                        peer = None;
                    }
                }
                // Whoever rests has its turn then.
                _ => drop(shard.io.timeout(pause.min(HELD_BACK_PAUSE), changed).await),
            }
            continue;
        }
        let had = (side == Side::Behind).then(|| records(&asked, |replica| replica.log.end()));
        match ask(&shard, &link, &mut peer, &asked, side).await {
            Ok(nexts) => {
                if link.is_silent.replace(false) {
                    tracing::info!("Broker {} answers: its partitions are followed again", link.leader);
                }
                for (asked, next) in asked.iter().zip(nexts) {
                    if matches!(next, Next::Rest) {
                        resting.insert(asked.replica.id, shard.io.now().after(pause));
                    }
                }
                if let Some(had) = had {
                    let copied = records(&asked, |replica| replica.log.end()) - had;
                    let lacking = records(&asked, |replica| replica.lacking.get());
                    let answered = shard.io.now();
                    shard.io.sleep(pace.rest(copied, lacking, answered.since(now), answered)).await;
                }
            }
            Err(error) => {
                peer = None;
                if !link.is_silent.replace(true) {
                    let Endpoint { host, port } = link.at.borrow().clone();
                    tracing::warn!(
                        "Broker {} at {host}:{port} cannot be followed: {error}; it is tried again until it answers, or another leads",
                        link.leader
                    );
                }
                let changed = link.changed.notified();
                let _ = shard.io.timeout(pause, changed).await;
            }
        }
    }
}

fn records(asked: &[Asked], of: impl Fn(&Replica) -> i64) -> i64 {
    asked.iter().map(|asked| of(&asked.replica)).sum()
}

/// One question about all of them, and what its answer brings.
async fn ask(
    shard: &Rc<ServerShard>,
    link: &Link,
    peer: &mut Option<Peer>,
    asked: &[Asked],
    side: Side,
) -> io::Result<Vec<Next>> {
    let connected = match peer {
        Some(peer) => peer,
        None => {
            let at = link.at.borrow().clone();
            let name = format!("broker-{}-fetcher-{}", shard.metadata.image().broker.id, shard.id.0);
            let patience = shard.config.follower.patience;
            let connected = Peer::connect(&shard.io, &shard.connector, &at, &name, patience).await;
            // No LeaderAndIsr tells of a leader whose listener was moved while it ran.
            if connected.is_err()
                && *link.at.borrow() == at
                && let Some(now) =
                    shard.metadata.image().endpoint(link.leader, shard.config.inter_broker_listener)
            {
                link.at.replace(now.clone());
            }
            peer.insert(connected?)
        }
    };
    let request = question(shard, asked, side);
    let answer: FetchResponse = connected.ask_as_client(FETCH.0, FETCH.1, &request).await?;
    if let Some(error) = ResponseError::try_from_code(answer.error_code) {
        return Err(io::Error::other(format!("it refuses: {error}")));
    }
    let mut found: HashMap<PartitionId, PartitionData> = HashMap::new();
    for topic in answer.responses {
        for data in topic.partitions {
            found.insert(PartitionId { topic: topic.topic_id, index: data.partition_index }, data);
        }
    }
    let taken = asked.iter().map(|asked| {
        let data = found.remove(&asked.replica.id);
        async move {
            let Some(data) = data else { return Next::GoOn };
            if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
                link.note_news(asked.replica.id, shard.io.now());
            }
            let next = take(shard, asked, data).await;
            link.note_lag(asked.replica.id, asked.replica.lacking.get() > 0);
            next
        }
    });
    let mut nexts = join_all(taken.collect()).await;
    for (asked, next) in asked.iter().zip(&mut nexts) {
        if matches!(next, Next::FindPlace) {
            *next = Box::pin(find_place(shard, connected, asked)).await?;
        }
    }
    Ok(nexts)
}

fn question(shard: &ServerShard, asked: &[Asked], side: Side) -> FetchRequest {
    let config = &shard.config.follower;
    let (partition_bytes_max, bytes_max) = match side {
        Side::Behind => {
            let bytes_max = config.response_bytes_max.min(CATCH_UP_BYTES);
            (config.partition_bytes_max.min(CATCH_UP_BYTES / 4), bytes_max)
        }
        Side::Busy | Side::Quiet => (config.partition_bytes_max, config.response_bytes_max),
    };
    let mut topics: Vec<FetchTopic> = Vec::new();
    for Asked { replica, leader_epoch, position } in asked {
        let partition = FetchPartition::default()
            .with_partition(replica.id.index)
            .with_current_leader_epoch(*leader_epoch)
            .with_fetch_offset(position.0)
            .with_last_fetched_epoch(position.1)
            .with_log_start_offset(replica.log.durable_log_start())
            .with_partition_max_bytes(partition_bytes_max);
        match topics.last_mut().filter(|topic| topic.topic_id == replica.id.topic) {
            Some(topic) => topic.partitions.push(partition),
            None => {
                let topic = FetchTopic::default().with_topic_id(replica.id.topic);
                topics.push(topic.with_partitions(vec![partition]));
            }
        }
    }
    FetchRequest::default()
        .with_replica_id(BrokerId(shard.metadata.image().broker.id))
        .with_max_wait_ms(i32::try_from(config.wait_max.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(config.bytes_min)
        .with_max_bytes(bytes_max)
        .with_session_epoch(-1)
        .with_topics(topics)
}

/// Takes what the leader says of one partition.
async fn take(shard: &ServerShard, asked: &Asked, data: PartitionData) -> Next {
    let replica = &asked.replica;
    let _turn = replica.turn.acquire(1).await;
    if !asked.is_current() {
        return Next::GoOn;
    }
    match ResponseError::try_from_code(data.error_code) {
        None => (),
        Some(ResponseError::OffsetOutOfRange) => return Next::FindPlace,
        Some(error) => {
            tracing::debug!("{}: its leader says {error}", replica.name);
            return Next::Rest;
        }
    }
    let log = &replica.log;
    // The leader has checked the log only up to the fetch offset. Its batches for the offsets above would be skipped as duplicates.
    if replica.is_new_follower.get() && log.committed() < log.end() {
        return Next::Rest;
    }
    replica.is_new_follower.set(false);
    let diverging = data.diverging_epoch;
    replica.receives(shard, data.records.as_ref().map_or(0, |records| records.len()));
    let diverges = diverging.epoch >= 0 || diverging.end_offset >= 0;
    let outcome = if diverges {
        let theirs = EpochReach { epoch: diverging.epoch, end_offset: diverging.end_offset };
        let ours = log.epoch_reach(theirs.epoch);
        let ours = EpochReach { epoch: ours.epoch, end_offset: ours.end_offset };
        // Rare steps are boxed: this future is moved for every partition of every response.
        Box::pin(log.cut(cut_at(theirs, ours, log.end()))).await.map(drop)
    } else {
        replica.copy(data.records.unwrap_or_default(), data.log_start_offset).await
    };
    if let Err(error) = outcome {
        if matches!(error, AppendError::Closing | AppendError::Removed) {
            return Next::Rest;
        }
        if !replica.is_stuck.replace(true) {
            tracing::error!(
                "Failed to append records fetched from the leader to {}: {error}. Retrying",
                replica.name
            );
        }
        return Next::Rest;
    }
    replica.is_stuck.set(false);
    replica.lacking.set((data.high_watermark - log.end()).max(0));
    if diverges {
        // It may take further truncations until the log is a prefix of the leader's.
        return Next::GoOn;
    }
    let known = replica.doubted_from.get().unwrap_or(i64::MAX);
    log.tell_high_watermark(data.high_watermark.min(known));
    if data.log_start_offset > log.log_start() {
        // What is deleted there goes here too, once consumers could have seen it.
        let _ = Box::pin(log.delete_records(data.log_start_offset.min(log.high_watermark()))).await;
    }
    replica.persist_start(shard, data.log_start_offset);
    Next::GoOn
}

impl Replica {
    fn position(&self) -> (i64, i32) {
        let end = self.log.committed();
        (self.doubted_from.get().map_or(end, |from| from.min(end)), self.log.last_epoch())
    }

    /// The leader answers DeleteRecords by the log start offsets that followers report, so they report what survives a restart.
    /// Fetching does not wait for the checkpoint.
    fn persist_start(self: &Rc<Self>, shard: &ServerShard, of_leader: i64) {
        let is_durable = self.log.durable_log_start() >= self.log.log_start().min(of_leader);
        if is_durable || self.is_persisting_start.replace(true) {
            return;
        }
        let replica = Rc::clone(self);
        let persist = async move {
            let _retried_with_the_next_response = replica.log.volume().try_checkpointed().await;
            replica.is_persisting_start.set(false);
        };
        shard.io.spawn("log start offset", persist).detach();
    }

    /// Takes what the leader has at the offset that it was asked for.
    async fn copy(&self, batches: Bytes, leader_start: i64) -> Result<(), AppendError> {
        // DeleteRecords has left the leader's start inside a batch, where this log ends with other records: all are deleted.
        let base_offset = batches.first_chunk().map(|bytes| i64::from_be_bytes(*bytes));
        if let Some(base_offset) = base_offset.filter(|base| *base < leader_start)
            && self.log.end() == leader_start
            && self.log.log_start() < leader_start
            && self.doubted_from.get().is_none()
        {
            Box::pin(self.log.begin_at(base_offset)).await?;
        }
        if let Some(from) = self.doubted_from.get() {
            let doubted_from = Box::pin(self.log.compare_copies(from, &batches)).await?;
            self.doubted_from.set(doubted_from);
            if doubted_from.is_some() {
                return Ok(());
            }
        }
        self.log.append_copies(batches).await.map(drop)
    }

    fn follows(&self, leader_epoch: i32) -> bool {
        !self.is_stopped.get()
            && matches!(&*self.role.borrow(), Role::Follows { leader_epoch: epoch, .. } if *epoch == leader_epoch)
    }
}

/// The leader's log begins behind the end of ours, or ends before it.
async fn find_place(shard: &ServerShard, peer: &mut Peer, asked: &Asked) -> io::Result<Next> {
    let log = &asked.replica.log;
    // Before the lock: a leader that does not answer must not hold up the role change that replaces it.
    let Some(end) = offset_at(shard, peer, asked, LATEST).await? else { return Ok(Next::Rest) };
    let Some(start) = offset_at(shard, peer, asked, EARLIEST).await? else { return Ok(Next::Rest) };
    let _turn = asked.replica.turn.acquire(1).await;
    if !asked.is_current() {
        return Ok(Next::GoOn);
    }
    let outcome = if end < log.end() {
        log.cut(end).await.map(drop)
    } else {
        if start <= log.end() {
            let doubted_from = asked.replica.doubted_from.get().map(|from| from.max(start));
            asked.replica.doubted_from.set(doubted_from);
            return Ok(Next::GoOn);
        }
        log.begin_at(start).await
    };
    Ok(match outcome {
        Ok(()) => Next::GoOn,
        Err(error) => {
            tracing::error!("{}: {error}", asked.replica.name);
            Next::Rest
        }
    })
}

async fn offset_at(
    shard: &ServerShard,
    peer: &mut Peer,
    asked: &Asked,
    timestamp: i64,
) -> io::Result<Option<i64>> {
    let name = TopicName(StrBytes::from_string(asked.replica.name.topic.clone()));
    let partition = ListOffsetsPartition::default()
        .with_partition_index(asked.replica.id.index)
        .with_current_leader_epoch(asked.leader_epoch)
        .with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(name).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(shard.metadata.image().broker.id))
        .with_topics(vec![topic]);
    let answer: ListOffsetsResponse = peer.ask_as_client(LIST_OFFSETS.0, LIST_OFFSETS.1, &request).await?;
    let found = answer.topics.first().and_then(|topic| topic.partitions.first());
    Ok(found.filter(|found| found.error_code == errors::NONE).map(|found| found.offset))
}
