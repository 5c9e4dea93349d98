//! The checks of tiered storage: the store has what the disks lack, and loses what belongs to deleted topics.

use std::collections::BTreeSet;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::log::Log;
use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC;
use thalweg_protocol::batch::BatchView;
use thalweg_tiered::list::record::{self, Record};
use uuid::Uuid;

use super::RECOVERY_TIME_MAX;
use crate::client::{Client, Isolation, Reply, Route};
use crate::cluster::Cluster;
use crate::history::Partition;
use crate::workload::eventually;

/// Every offset between a replica's two starts is in the store, unless some replica has durably moved its log start past it.
///
/// It must also run whenever a broker has sent a deletion, so that it sees the log start that allows it.
pub fn remote_records(cluster: &Cluster) {
    let (mut history, store) = (cluster.history.borrow_mut(), cluster.store.state());
    let logs: Vec<(i32, Rc<Log>)> =
        cluster.brokers().flat_map(|id| cluster.logs(id).into_iter().map(move |log| (id, log))).collect();
    for (_, log) in &logs {
        if let Some(promises) = history.partitions.get_mut(log.name()) {
            promises.highest_log_start = promises.highest_log_start.max(log.durable_log_start().get());
        }
    }
    for (id, log) in logs.iter().filter(|(_, log)| log.corruption().is_none()) {
        let Some(promises) = history.partitions.get(log.name()) else { continue };
        let remote = log.log_start().get().max(promises.highest_log_start)..log.local_start().get();
        if let Some(offset) = store.bucket.first_missing(log, remote) {
            panic!("{}: offset {offset} is neither on the disk of broker {id} nor in the store", log.name());
        }
    }
}

/// A replica whose log start is below objects that are gone must move it: consumers would wait there for ever.
pub(super) async fn log_starts(client: &mut Client, partition: &Partition) {
    for broker in client.cluster.observer.replicas(partition) {
        let is_readable = async |client: &mut Client| {
            let log = client.cluster.log(broker, partition).ok_or(ResponseError::ReplicaNotAvailable)?;
            let (start, is_remote) = (log.log_start().get(), log.is_remote(log.log_start()));
            let read = client.fetch(Route::to(broker), partition, start, Isolation::Uncommitted).await?;
            if is_remote && read.next_offset == start {
                Err(ResponseError::OffsetNotAvailable)
            } else {
                Ok(())
            }
        };
        eventually(client, &format!("reading the start of {partition} at broker {broker}"), is_readable)
            .await;
    }
}

/// The objects of a deleted topic go. They may stay only if each of its replicas has ended before it could record the deletion.
pub(super) async fn deleted_topics(client: &mut Client) {
    let cluster = Rc::clone(&client.cluster);
    let marked = eventually(client, "reading the list of remote segments", marked_topics).await;
    let topics = cluster.history.borrow().deleted_topics.clone();
    for topic in topics {
        let has_witness = topic.replicas.iter().any(|(id, start)| cluster.started_at(*id) == Some(*start));
        if has_witness || marked.contains(&topic.id) {
            let left = || cluster.store.state().bucket.never_deleted(&topic.name, topic.id);
            let is_gone = cluster.within_ms(RECOVERY_TIME_MAX.as_millis() as u64, || left().is_none()).await;
            assert!(is_gone, "topic {} was deleted, and the store still has {:?}", topic.name, left());
        }
    }
}

/// The topics whose deletion the list has recorded.
async fn marked_topics(client: &mut Client) -> Reply<BTreeSet<Uuid>> {
    let (states, mut marked) = (client.cluster.observer.states(), BTreeSet::new());
    for (partition, state) in states.iter().filter(|(one, _)| one.topic == REMOTE_LOG_METADATA_TOPIC) {
        let mut offset = 0;
        loop {
            let read =
                client.fetch(Route::to(state.leader), partition, offset, Isolation::Uncommitted).await?;
            let mut rest = &read.batches[..];
            while let Ok(batch) = BatchView::parse(rest) {
                rest = &rest[batch.total_bytes()..];
                for stored in batch.records().expect("batches are not compressed") {
                    let value = stored.expect("a record is whole").value.unwrap_or_default();
                    if let Record::PartitionDeletion(mark) = record::decode(value).expect("a list record") {
                        marked.insert(mark.partition.topic);
                    }
                }
            }
            offset = read.next_offset;
            if offset >= read.high_watermark {
                break;
            }
        }
    }
    Ok(marked)
}
