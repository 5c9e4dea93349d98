//! Checks liveness, and finally compares the cluster's contents with everything that it has acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;

use super::RECOVERY_TIME_MAX;
use crate::client::{Acks, Client, Isolation, Reply, Resource, Route, check};
use crate::cluster::Cluster;
use crate::history::{Fate, History, Outcome, Partition, RecordId};
use crate::workload::{consumer, eventually, producer};

const IDLE_TIME_MS: u64 = 3_000;
const IDLE_ATTEMPTS_MAX: usize = 5;

/// The request rate limits of an idle cluster. A shard has up to three connections to each leader, each with
/// two long polls a second. The second number is for ZooKeeper or etcd.
const IDLE_REQUESTS_PER_SECOND_MAX: (u64, u64) = (6, 4);

/// A broker probes each other one.
const IDLE_PROBES_PER_SECOND_MAX: u64 = 5;

/// Under KRaft there are two NoOps a second, and each takes one fetch for the record and one for the high
/// watermark. Heartbeats come on top.
const IDLE_METADATA_FETCHES_PER_SECOND_MAX: u64 = 4;

/// With tiered storage, each replica refreshes the list once in a task interval: it asks for its end, and fetches its last batch.
const IDLE_REQUESTS_PER_TIERED_ROUND_MAX: u64 = 2;

/// Waits until every broker is registered and every partition has a leader and a full ISR.
pub async fn settle(cluster: &Cluster) {
    let unsettled = || {
        let absent = cluster.brokers().find(|id| !cluster.is_running(*id) || !cluster.observer.is_live(*id));
        let absent =
            absent.map(|id| format!("broker {id} is not registered; its exit: {:?}", cluster.last_exit(id)));
        absent.or_else(|| cluster.observer.unsettled())
    };
    let is_settled = cluster.within_ms(RECOVERY_TIME_MAX.as_millis() as u64, || unsettled().is_none()).await;
    assert!(is_settled, "the cluster does not recover: {}", unsettled().unwrap_or_default());
}

/// Waits until the running brokers have no open log that the control plane does not assign to them.
pub async fn no_leftover_logs(cluster: &Cluster) {
    let leftover = || {
        let mut logs =
            cluster.brokers().flat_map(|id| cluster.logs(id).into_iter().map(move |log| (id, log)));
        let found = logs.find(|(id, log)| {
            cluster.observer.topic_id(&log.name().topic) != Some(log.id().topic)
                || !cluster.observer.replicas(log.name()).contains(id)
        });
        found.map(|(id, log)| format!("broker {id} keeps a log of {}", log.name()))
    };
    let is_clean = cluster.within_ms(RECOVERY_TIME_MAX.as_millis() as u64, || leftover().is_none()).await;
    assert!(is_clean, "{}, which is not assigned to it", leftover().unwrap_or_default());
}

/// Checks a cluster whose faults are repaired and whose clients have stopped.
pub async fn audit(cluster: &Rc<Cluster>) {
    let client = &mut Client::new(cluster);
    let partitions: Vec<Partition> = cluster.history.borrow().partitions.keys().cloned().collect();
    settle(cluster).await;
    for partition in &partitions {
        let write = async |client: &mut Client| producer::write(client, partition, Acks::All).await;
        eventually(client, &format!("a write to {partition}"), write).await;
        let has_ended = async |client: &mut Client| has_no_open_transaction(client, partition).await;
        eventually(client, &format!("the end of all transactions in {partition}"), has_ended).await;
    }
    settle(cluster).await;
    let mut transactions = BTreeMap::new();
    for partition in &partitions {
        deletions(client, partition).await;
        if cluster.history.borrow_mut().of(partition).is_compacted {
            super::compacted::records(client, partition, &mut transactions).await;
        } else {
            records(client, partition, &mut transactions).await;
        }
    }
    if cluster.plan.tiering.is_some() {
        for partition in &partitions {
            super::tiered::log_starts(client, partition).await;
        }
        super::tiered::deleted_topics(client).await;
    }
    offsets(client).await;
    transactional_offsets(client, &transactions).await;
    settings(client).await;
    topics(client).await;
    no_leftover_logs(cluster).await;
    idle_traffic(cluster).await;
}

async fn has_no_open_transaction(client: &mut Client, partition: &Partition) -> Reply<()> {
    let leader = client.leader(partition).await?;
    let stable = client.list_offset(leader, partition, -1, Isolation::Committed).await?;
    let latest = client.list_offset(leader, partition, -1, Isolation::Uncommitted).await?;
    if stable == latest { Ok(()) } else { Err(ResponseError::ConcurrentTransactions) }
}

/// No replica serves records whose deletion was acknowledged.
async fn deletions(client: &mut Client, partition: &Partition) {
    let deleted_below = client.cluster.history.borrow_mut().of(partition).deletions.log_start();
    for broker in client.cluster.observer.replicas(partition).into_iter().filter(|_| deleted_below > 0) {
        let fetch = async |client: &mut Client| match client
            .fetch(Route::to(broker), partition, deleted_below - 1, Isolation::Uncommitted)
            .await
        {
            Ok(_) => panic!(
                "{partition}: records below {deleted_below} were deleted, and broker {broker} serves them"
            ),
            Err(ResponseError::OffsetOutOfRange) => Ok(()),
            Err(error) => Err(error),
        };
        eventually(client, &format!("a fetch of {partition} from broker {broker}"), fetch).await;
    }
}

/// The leader, and the range of offsets that all replicas have.
pub(super) async fn common_range(client: &mut Client, partition: &Partition) -> Reply<(i32, (i64, i64))> {
    let (leader, cluster) = (client.leader(partition).await?, Rc::clone(&client.cluster));
    let start = client.list_offset(leader, partition, -2, Isolation::Uncommitted).await?;
    // A deletion that was not acknowledged may have reached only some replicas.
    let logs = cluster.observer.replicas(partition).into_iter().filter_map(|id| cluster.log(id, partition));
    let start = logs.map(|log| log.log_start().get()).fold(start, i64::max);
    let deletable_below = cluster.history.borrow_mut().of(partition).deletable_below;
    assert!(start <= deletable_below, "{partition} starts at {start}");
    Ok((leader.broker, (start, client.list_offset(leader, partition, -1, Isolation::Uncommitted).await?)))
}

/// One replica's records from `start` to `end`, and the bytes of their batches.
pub(super) async fn read(
    client: &mut Client,
    broker: i32,
    partition: &Partition,
    range: (i64, i64),
    isolation: Isolation,
) -> Reply<(BTreeMap<i64, RecordId>, Vec<u8>)> {
    let (mut offset, mut records, mut bytes) = (range.0, BTreeMap::new(), Vec::new());
    while offset < range.1 {
        let read = consumer::fetch(client, Route::to(broker), partition, offset, isolation).await?;
        // A late transaction marker may still arrive.
        if read.next_offset == offset || read.high_watermark > range.1 {
            return Err(ResponseError::OffsetNotAvailable);
        }
        records.extend(read.records);
        bytes.extend_from_slice(&read.batches);
        offset = read.next_offset;
    }
    Ok((records, bytes))
}

/// Reads a partition from all replicas. Returns its log start offset, all records, and those visible with
/// `read_committed`.
async fn read_replicas(
    client: &mut Client,
    partition: &Partition,
) -> Reply<(i64, [BTreeMap<i64, RecordId>; 2])> {
    let (leader, (start, end)) = common_range(client, partition).await?;
    let mut views = [BTreeMap::new(), BTreeMap::new()];
    for isolation in [Isolation::Uncommitted, Isolation::Committed] {
        let at_leader = read(client, leader, partition, (start, end), isolation).await?;
        for follower in client.cluster.observer.replicas(partition).into_iter().filter(|id| *id != leader) {
            let copy = read(client, follower, partition, (start, end), isolation).await?;
            let first_difference =
                at_leader.0.iter().chain(&copy.0).find(|(at, _)| at_leader.0.get(at) != copy.0.get(at));
            assert!(
                copy == at_leader,
                "{partition}: broker {follower} and its leader differ ({isolation:?}) at {first_difference:?}"
            );
        }
        views[isolation as usize] = at_leader.0;
    }
    Ok((start, views))
}

/// Checks a partition's records. `transactions` says whether each transaction was visible in the partitions
/// checked so far.
async fn records(client: &mut Client, partition: &Partition, transactions: &mut BTreeMap<usize, bool>) {
    let all_replicas = async |client: &mut Client| read_replicas(client, partition).await;
    let (start, [all, visible]) =
        eventually(client, &format!("reading the replicas of {partition}"), all_replicas).await;
    let history = client.cluster.history.borrow();
    let promises = &history.partitions[partition];
    for (offset, record) in promises.committed.range(start..) {
        assert!(
            all.get(offset) == Some(record),
            "{partition}: record {record} was committed at offset {offset}, and is lost"
        );
    }
    let mut seen = BTreeSet::new();
    for (offset, record) in &all {
        assert!(seen.insert(record), "{partition}: record {record} is duplicated at offset {offset}");
        check_visibility(&history, partition, (*offset, *record), visible.contains_key(offset), transactions);
    }
}

/// Checks that `read_committed` consumers see a record if they should, and all of its transaction or nothing.
pub(super) fn check_visibility(
    history: &History,
    partition: &Partition,
    (offset, record): (i64, RecordId),
    is_visible: bool,
    transactions: &mut BTreeMap<usize, bool>,
) {
    if is_visible {
        history.check_visible(partition, offset, record);
    }
    let must_be_visible = match history.fate(record) {
        Fate::InTransaction(number) if history.transactions[number] == Outcome::Committed => true,
        Fate::InTransaction(number) => *transactions.entry(number).or_insert(is_visible),
        Fate::Possible | Fate::Refused(_) => true,
    };
    assert!(
        is_visible == must_be_visible,
        "{partition}: offset {offset} ({:?}) is visible: {is_visible}",
        history.fate(record)
    );
}

async fn offsets(client: &mut Client) {
    let offsets = client.cluster.history.borrow().offsets.clone();
    for (group, (partition, offset)) in offsets {
        let found = eventually(client, "an offset fetch", async |client| {
            client.committed_offset(&group, &partition).await
        })
        .await;
        assert!(found == offset, "{group} committed offset {offset}, and has {found}");
    }
}

/// A group has the offset of its last committed transaction. `transactions` says which ones were visible in the partitions.
async fn transactional_offsets(client: &mut Client, transactions: &BTreeMap<usize, bool>) {
    let offsets = client.cluster.history.borrow().transactional_offsets.clone();
    for ((group, partition), numbers) in offsets {
        let fetch = async |client: &mut Client| client.stable_offset(&group, &partition).await;
        let found = eventually(client, &format!("the end of the transactions of {group}"), fetch).await;
        let outcomes = &client.cluster.history.borrow().transactions;
        let is_committed = |number: usize| match outcomes[number] {
            Outcome::CommitRequested => transactions.get(&number).copied(),
            outcome => Some(outcome == Outcome::Committed),
        };
        let mut has_found = found == -1;
        for number in numbers {
            has_found |= number as i64 == found && is_committed(number) != Some(false);
            assert!(
                number as i64 <= found || is_committed(number) != Some(true),
                "{partition}: {group} committed offset {number} in a transaction, and has {found}"
            );
        }
        assert!(has_found, "{partition}: {group} has offset {found}, whose transaction is not committed");
    }
}

/// Checks that every broker applies the settings that the control plane has stored.
async fn settings(client: &mut Client) {
    let cluster = Rc::clone(&client.cluster);
    super::settings(&cluster);
    let keys: Vec<_> = cluster.history.borrow().settings.keys().cloned().collect();
    for (topic, key) in keys {
        let Some(stored) = cluster.observer.topic_setting(&topic, key) else { continue };
        for broker in cluster.brokers() {
            let applied = eventually(client, "DescribeConfigs", async |client| {
                client.setting(broker, Resource::Topic(&topic), key).await
            })
            .await;
            assert!(
                applied.as_ref() == Some(&stored),
                "broker {broker} has {key}={applied:?}, and the control plane {stored}"
            );
        }
    }
}

/// Every broker's metadata has the topics that were created, and not those that were deleted.
async fn topics(client: &mut Client) {
    let cluster = Rc::clone(&client.cluster);
    let topics = cluster.history.borrow().topics.clone();
    for (topic, must_exist) in topics {
        let exists = cluster.observer.topics().contains(&topic);
        assert!(
            exists == must_exist,
            "topic {topic} was {}",
            if exists { "deleted, and exists" } else { "created, and is gone" }
        );
        for broker in cluster.brokers() {
            let agrees = async |client: &mut Client| match check(
                client.metadata(broker, &topic).await?.topics[0].error_code,
            ) {
                Ok(()) if !exists => Err(ResponseError::TopicAlreadyExists),
                Err(ResponseError::UnknownTopicOrPartition) if !exists => Ok(()),
                other => other,
            };
            eventually(client, &format!("the metadata of {topic} at broker {broker}"), agrees).await;
        }
    }
}

/// The requests that the brokers send while they are idle. After the last append, retention still rolls, uploads and deletes
/// the segments of tiered topics, and that is replicated in the list. The balancer moves replicas when a probation ends.
async fn idle_requests(cluster: &Cluster) -> u64 {
    let counts = || {
        let store = cluster.store.state().bucket.counts;
        (
            cluster.network.borrow().broker_requests,
            (store.uploads + store.deletions, cluster.balancer.changed_at.get()),
        )
    };
    for _ in 0..IDLE_ATTEMPTS_MAX {
        let (requests, changes) = counts();
        cluster.sleep_ms(IDLE_TIME_MS).await;
        if counts().1 == changes {
            return counts().0 - requests;
        }
    }
    panic!("the idle cluster does not stop moving replicas, or uploading or deleting remote segments");
}

async fn idle_traffic(cluster: &Cluster) {
    let sent = idle_requests(cluster).await;
    let (brokers, shards) = (cluster.plan.brokers as u64, u64::from(cluster.plan.shards));
    let (per_leader, per_broker) = IDLE_REQUESTS_PER_SECOND_MAX;
    let per_broker =
        per_broker + cluster.plan.quorum.as_ref().map_or(0, |_| IDLE_METADATA_FETCHES_PER_SECOND_MAX);
    let per_broker = per_broker + (brokers - 1) * IDLE_PROBES_PER_SECOND_MAX;
    let limit = IDLE_TIME_MS / 1_000 * brokers * (shards * (brokers - 1) * per_leader + per_broker);
    let tiered = cluster.brokers().flat_map(|id| cluster.logs(id)).filter(|log| log.tiering().is_some());
    let rounds =
        cluster.plan.tiering.as_ref().map_or(0, |tiering| IDLE_TIME_MS / tiering.task_interval_ms + 1);
    let limit = limit + tiered.count() as u64 * rounds * IDLE_REQUESTS_PER_TIERED_ROUND_MAX;
    assert!(
        sent <= limit,
        "the idle cluster sent {sent} requests in {IDLE_TIME_MS} ms; the limit is {limit}"
    );
}
