//! Recovery of an ISR member that has lost its log, in a partition that has no other leader.
//!
//! If it led, all other replicas would truncate to nothing. So it asks every other replica where its log ends:
//! - If all are empty, nothing is lost, and it creates its log. That is also the case of a new partition whose first
//!   LeaderAndIsr never arrived.
//! - If a member of the ISR has records, that one is elected when it can serve.
//! - Otherwise it lets itself be elected, serves nothing, adds the most complete replica to the ISR, and reports a storage
//!   error, so that this replica leads (the unclean recovery of KIP-966). Kafka 3.2.0's controller holds that
//!   election only when some broker starts or stops, or on request, so the log tells the operator when to ask.
//!
//! While a replica does not respond, the partition stays offline: that replica may be the one with the records.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, ListOffsetsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::{PartitionId, TopicPartition};
use thalweg_metadata::IsrProposal;
use thalweg_net::Peer;
use thalweg_runtime::join_all;

use super::{DEBUGGING_REPLICA, ReplicaManager, eligibility};
use crate::bounds::{DISK_CHECK_INTERVAL, LOG_RECOVERY_TIMEOUT, LOST_LOG_ELECTION_ROUNDS};
use crate::fetcher::{LATEST_TIMESTAMP, LIST_OFFSETS};
use crate::leadership::Assignment;

/// What a replica without its log does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    Wait,
    Create,
    /// It accepts leadership in name only.
    HandOver,
}

/// The last leader epoch of a replica's log, and its end offset. The greater is the more complete.
type LogEnd = (i32, i64);

/// Starts the task that recovers the shard's lost logs, unless it is running. It ends when none is left.
pub(super) fn start(replicas: &Rc<ReplicaManager>) {
    if replicas.is_recovering.replace(true) {
        return;
    }
    let (io, replicas) = (&replicas.io, Rc::clone(replicas));
    let recover = async move {
        let (mut reported, mut unelected) = (BTreeSet::new(), BTreeMap::new());
        while replicas.offline.borrow().keys().any(|id| replicas.storage.log(*id).is_none()) {
            replicas.io.sleep(DISK_CHECK_INTERVAL).await;
            survey(&replicas, &mut reported, &mut unelected).await;
        }
        replicas.is_recovering.set(false);
    };
    io.spawn("lost log recovery", recover).detach();
}

/// One round. `reported`: partitions whose unreachable replica has been logged. `unelected`: for how many rounds in a row this
/// broker has been ready to hand a partition over, and has not been elected.
async fn survey(
    replicas: &Rc<ReplicaManager>,
    reported: &mut BTreeSet<PartitionId>,
    unelected: &mut BTreeMap<PartitionId, u32>,
) {
    let rounds_before = std::mem::take(unelected);
    let broker_id = replicas.metadata.image().broker.id;
    let lost = leaderless(replicas, broker_id);
    let others: BTreeSet<i32> =
        lost.iter().flat_map(|(.., now)| &now.replicas).copied().filter(|id| *id != broker_id).collect();
    let mut ends = BTreeMap::new();
    for broker in others {
        let names = lost.iter().filter(|(.., now)| now.replicas.contains(&broker)).map(|(_, name, _)| name);
        match log_ends(replicas, broker, names).await {
            Ok(found) => ends.extend(found.into_iter().map(|(name, end)| ((name, broker), end))),
            Err(error) => tracing::debug!("Failed to fetch the log end offsets of broker {broker}: {error}"),
        }
    }
    let mut handovers = Vec::new();
    for (id, name, now) in lost {
        let of_others = now.replicas.iter().filter(|id| **id != broker_id);
        let found: Result<Vec<_>, i32> =
            of_others.map(|id| ends.get(&(name.clone(), *id)).map(|end| (*id, *end)).ok_or(*id)).collect();
        let remedy = match found.map(|ends| most_complete(&ends, &now)) {
            Ok(None) => Remedy::Create,
            Ok(Some(best)) if now.isr.contains(&best) => Remedy::Wait,
            Ok(Some(best)) => {
                if now.leader == broker_id {
                    tracing::warn!(
                        "No ISR member of partition {name} has its log. Leadership moves to broker {best}, which has the most complete log. \
                         Acknowledged records may be lost."
                    );
                    let (leader_epoch, partition_epoch) = (now.leader_epoch, now.partition_epoch);
                    handovers.push((
                        name,
                        IsrProposal { leader_epoch, partition_epoch, isr: vec![broker_id, best] },
                    ));
                } else {
                    let rounds = rounds_before.get(&id).map_or(1, |rounds| rounds.saturating_add(1));
                    unelected.insert(id, rounds);
                    if rounds == LOST_LOG_ELECTION_ROUNDS {
                        tracing::warn!(
                            "Partition {name} is offline until a leader election runs, and a Kafka controller does not start one by \
                             itself. Run kafka-leader-election.sh --election-type unclean for the partition. That elects this broker, \
                             which then moves leadership to broker {best}, the replica with the most complete log."
                        );
                    }
                }
                Remedy::HandOver
            }
            Err(unreachable) => {
                if reported.insert(id) {
                    tracing::warn!(
                        "Partition {name} is offline: this broker has lost its log, and broker {unreachable}, which may have the records, \
                         does not respond. Start that broker. If its data is lost too, run an unclean leader election."
                    );
                }
                Remedy::Wait
            }
        };
        replicas.offline.borrow_mut().entry(id).and_modify(|offline| offline.remedy = remedy);
    }
    // The next round sees in the metadata whether the controller has agreed.
    let proposals =
        handovers.into_iter().map(|(name, proposal)| replicas.control_plane.alter_isr(name, proposal));
    join_all(proposals.collect()).await;
}

/// The lost logs that no other broker leads. For all others there is nothing to do but wait.
fn leaderless(replicas: &ReplicaManager, broker_id: i32) -> Vec<(PartitionId, TopicPartition, Assignment)> {
    let mut lost = Vec::new();
    for (id, offline) in
        replicas.offline.borrow_mut().iter_mut().filter(|(id, _)| replicas.storage.log(**id).is_none())
    {
        let now = eligibility::latest_assignment(replicas, *id, &offline.assignment);
        match now.filter(|now| now.isr.contains(&broker_id) && [-1, broker_id].contains(&now.leader)) {
            Some(now) => lost.push((*id, offline.name.clone(), now)),
            None => offline.remedy = Remedy::Wait,
        }
    }
    lost
}

/// The replica that is to lead, a member of the ISR if one has records. None: all logs are empty.
fn most_complete(ends: &[(i32, LogEnd)], now: &Assignment) -> Option<i32> {
    // Kafka responds with the partition's current epoch, which says nothing about its log.
    let has_epochs = ends.iter().all(|(_, (epoch, _))| *epoch < now.leader_epoch);
    // Retention takes the last epoch with the last record, and deletes only what was committed.
    let committed = ends.iter().filter(|(_, (epoch, _))| *epoch < 0).map(|(_, (_, end))| *end).max();
    let rank = |(id, (epoch, end)): &&(i32, LogEnd)| {
        (now.isr.contains(id), Some(*end) >= committed, has_epochs.then_some(*epoch), *end)
    };
    ends.iter().filter(|(_, (_, end))| *end > 0).max_by_key(rank).map(|(id, _)| *id)
}

async fn log_ends(
    replicas: &ReplicaManager,
    broker: i32,
    names: impl Iterator<Item = &TopicPartition>,
) -> io::Result<Vec<(TopicPartition, LogEnd)>> {
    let endpoint = replicas.metadata.image().endpoint(broker, replicas.config.inter_broker_listener).cloned();
    let endpoint = endpoint.ok_or_else(|| io::Error::other("the broker is not registered"))?;
    let mut by_topic: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for name in names {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(name.partition)
            .with_timestamp(LATEST_TIMESTAMP);
        by_topic.entry(&name.topic).or_default().push(partition.with_current_leader_epoch(-1));
    }
    let topics = by_topic.into_iter().map(|(topic, partitions)| {
        ListOffsetsTopic::default()
            .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
            .with_partitions(partitions)
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(DEBUGGING_REPLICA))
        .with_topics(topics.collect());
    let mut peer =
        Peer::connect(&replicas.io, &replicas.connector, &endpoint, "log-recovery", LOG_RECOVERY_TIMEOUT)
            .await?;
    let response: ListOffsetsResponse = peer.client_request(LIST_OFFSETS.0, LIST_OFFSETS.1, &request).await?;
    let ends = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter(|found| found.error_code == 0).map(|found| {
            (
                TopicPartition { topic: topic.name.to_string(), partition: found.partition_index },
                (found.leader_epoch, found.offset),
            )
        })
    });
    Ok(ends.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_isr_counts_before_the_epoch_and_the_epoch_before_the_length() {
        let now = |isr: &[i32]| Assignment {
            leader: -1,
            leader_epoch: 9,
            partition_epoch: 0,
            isr: isr.to_vec(),
            replicas: vec![1, 2, 3],
        };
        assert_eq!(most_complete(&[(2, (-1, 0)), (3, (-1, 0))], &now(&[1])), None);
        assert_eq!(most_complete(&[(2, (4, 10)), (3, (4, 12))], &now(&[1])), Some(3));
        assert_eq!(most_complete(&[(2, (5, 10)), (3, (4, 12))], &now(&[1])), Some(2));
        assert_eq!(most_complete(&[(2, (5, 10)), (3, (4, 8))], &now(&[1, 3])), Some(3));
        assert_eq!(most_complete(&[(2, (9, 10)), (3, (4, 12))], &now(&[1])), Some(3), "2 is a Kafka broker");
    }

    #[test]
    fn a_log_that_retention_has_emptied_counts_before_a_shorter_one() {
        let now = Assignment {
            leader: -1,
            leader_epoch: 9,
            partition_epoch: 0,
            isr: vec![1],
            replicas: vec![1, 2, 3],
        };
        assert_eq!(most_complete(&[(2, (6, 7)), (3, (-1, 10))], &now), Some(3));
        assert_eq!(most_complete(&[(2, (6, 12)), (3, (-1, 10))], &now), Some(2));
    }
}
