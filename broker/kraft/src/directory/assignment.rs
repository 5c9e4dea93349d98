//! Finds the replicas that the controller has recorded in the wrong log directory, and builds the requests
//! that correct that. Pure.

use std::collections::{BTreeMap, HashSet};

use kafka_protocol::messages::AssignReplicasToDirsRequest;
use kafka_protocol::messages::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::directory::{LOST, MIGRATING, UNASSIGNED};
use thalweg_metadata::{MetadataImage, feature};
use uuid::Uuid;

/// The first `metadata.version` of Kafka 4.4. Older controllers may handle AssignReplicasToDirs as if there
/// were no eligible leader replicas: Kafka 4.1 then erases them, and does not elect the last known leader.
const KEEPS_ELR_VERSION: i16 = 31;

/// A replica of this broker, and the id of its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Assignment {
    pub directory: Uuid,
    pub partition: PartitionId,
}

/// The directory that the controller has recorded for this broker's replica. None if there is no such replica.
pub(super) fn recorded(image: &MetadataImage, id: PartitionId) -> Option<Uuid> {
    image.partition_state(id)?.placement.directory_of(image.broker.id)
}

/// The partition's epoch, or None if the partition is not in the image.
pub(crate) fn partition_epoch(image: &MetadataImage, id: PartitionId) -> Option<i32> {
    Some(image.partition_state(id)?.partition_epoch)
}

/// Whether the partition has eligible leader replicas in this partition epoch. If so, its high watermark
/// cannot advance until the next epoch.
pub(crate) fn has_elr_in(image: &MetadataImage, id: PartitionId, epoch: i32) -> bool {
    let state = image.partition_state(id);
    state.is_some_and(|state| state.partition_epoch == epoch && !state.placement.elr.is_empty())
}

/// Whether the controller may mishandle eligible leader replicas. See [`KEEPS_ELR_VERSION`].
pub(super) fn may_ignore_elr(image: &MetadataImage) -> bool {
    image.feature_level(feature::ELR) > 0 && image.feature_level(feature::METADATA) < KEEPS_ELR_VERSION
}

/// Whether the partition has no leader, and only other brokers are electable.
fn awaits_other_replica(image: &MetadataImage, id: PartitionId) -> bool {
    let topic = image.topic_by_id(id.topic).filter(|topic| !topic.config.allows_unclean_election);
    topic.and_then(|topic| topic.state(id.index)).is_some_and(|state| {
        let elr = &state.placement.elr;
        !state.has_leader() && !elr.is_empty() && !elr.contains(&image.broker.id)
    })
}

/// Assignments whose only effect is to bump the partition epoch, for the partitions that are still in the given epochs.
pub(super) fn epoch_changes(
    image: &MetadataImage,
    epochs: BTreeMap<PartitionId, i32>,
) -> impl Iterator<Item = Assignment> {
    let current = epochs.into_iter().filter(|(id, epoch)| partition_epoch(image, *id) == Some(*epoch));
    let current = current.filter(|(id, epoch)| !has_elr_in(image, *id, *epoch));
    current.map(|(partition, _)| Assignment { directory: MIGRATING, partition })
}

/// The assignments to send, sorted. `logs` has the actual directory of each log.
///
/// An `offline` replica is assigned to the directory `LOST`, which makes the controller remove it from the
/// ISR and elect another leader. A log whose topic is deleted or whose replica has moved away is left out
/// (KAFKA-17190). So is one whose assignment could erase the eligible leader replicas that its partition
/// waits for.
pub(super) fn corrections(
    image: &MetadataImage,
    logs: Vec<Assignment>,
    offline: &HashSet<PartitionId>,
) -> Vec<Assignment> {
    let online = logs.into_iter().filter(|log| !offline.contains(&log.partition));
    let lost = offline.iter().map(|partition| Assignment { directory: LOST, partition: *partition });
    let is_needed = |wanted: &Assignment| wanted.differs_from(image) || wanted.resigns(image);
    let mut wrong: Vec<_> = online.chain(lost).filter(is_needed).collect();
    if may_ignore_elr(image) {
        wrong.retain(|wanted| !awaits_other_replica(image, wanted.partition));
    }
    wrong.sort_unstable();
    wrong
}

impl Assignment {
    fn differs_from(&self, image: &MetadataImage) -> bool {
        recorded(image, self.partition).is_some_and(|directory| directory != self.directory)
    }

    /// Whether this assignment ends the broker's leadership. The controller's elections use the directories from
    /// before a request, so it may elect a replica in the same change that records it as lost.
    fn resigns(&self, image: &MetadataImage) -> bool {
        let leader = image.partition_state(self.partition).map(|state| state.leader);
        self.directory == LOST && leader == Some(image.broker.id)
    }

    /// Whether this assignment moves the replica from an offline directory to one of the `usable` ones.
    pub(super) fn brings_online(&self, image: &MetadataImage, usable: &[Uuid]) -> bool {
        let is_online =
            |directory| usable.contains(&directory) || [MIGRATING, UNASSIGNED].contains(&directory);
        usable.contains(&self.directory)
            && recorded(image, self.partition).is_some_and(|before| !is_online(before))
    }
}

/// The request for `assignments`, without the broker's id and epoch.
pub(super) fn request(assignments: &[Assignment]) -> AssignReplicasToDirsRequest {
    let mut grouped: BTreeMap<Uuid, BTreeMap<Uuid, Vec<PartitionData>>> = BTreeMap::new();
    for Assignment { directory, partition } in assignments {
        let partitions = grouped.entry(*directory).or_default().entry(partition.topic).or_default();
        partitions.push(PartitionData::default().with_partition_index(partition.index));
    }
    let topic = |(id, partitions)| TopicData::default().with_topic_id(id).with_partitions(partitions);
    let directory = |(id, topics): (Uuid, BTreeMap<_, _>)| {
        DirectoryData::default().with_id(id).with_topics(topics.into_iter().map(topic).collect())
    };
    AssignReplicasToDirsRequest::default().with_directories(grouped.into_iter().map(directory).collect())
}

#[cfg(test)]
mod tests {
    use thalweg_messages::metadata::{PartitionChangeRecord, PartitionRecord, Record, TopicRecord};

    use super::*;

    const TOPIC: Uuid = Uuid::from_u128(1_000);
    const DISK: Uuid = Uuid::from_u128(101);
    const OTHER_DISK: Uuid = Uuid::from_u128(102);

    /// An image for broker 1, in which partition N is assigned to `directories[N]`.
    fn image(directories: &[Uuid]) -> MetadataImage {
        let partition = |(partition_id, directory): (i32, &Uuid)| {
            let (replicas, isr, directories) = (vec![2, 1], vec![2], vec![Uuid::from_u128(200), *directory]);
            PartitionRecord {
                topic_id: TOPIC,
                partition_id,
                replicas,
                isr,
                directories,
                leader: 2,
                ..Default::default()
            }
            .into()
        };
        let topic: Record = TopicRecord { name: "orders".into(), topic_id: TOPIC }.into();
        let records: Vec<_> = [topic].into_iter().chain((0..).zip(directories).map(partition)).collect();
        MetadataImage::sample(1, &[]).for_quorum().after_quorum(&records)
    }

    fn at(index: i32, directory: Uuid) -> Assignment {
        Assignment { directory, partition: PartitionId { topic: TOPIC, index } }
    }

    #[test]
    fn every_wrong_assignment_is_corrected_even_with_one_directory() {
        let logs: Vec<_> = (0..5).map(|index| at(index, DISK)).collect();
        let image = image(&[DISK, UNASSIGNED, MIGRATING, LOST, OTHER_DISK]);
        assert_eq!(corrections(&image, logs.clone(), &HashSet::new()), logs[1..]);
    }

    #[test]
    fn the_epoch_of_a_partition_with_eligible_leader_replicas_is_not_raised() {
        let raised = |image: &MetadataImage| {
            let id = at(0, DISK).partition;
            epoch_changes(image, [(id, partition_epoch(image, id).unwrap())].into()).count()
        };
        let eligible_leader_replicas = Some(vec![1]);
        let change = PartitionChangeRecord {
            topic_id: TOPIC,
            partition_id: 0,
            eligible_leader_replicas,
            ..Default::default()
        };
        assert_eq!((raised(&image(&[DISK])), raised(&image(&[DISK]).after_quorum(&[change.into()]))), (1, 0));
    }

    /// See KAFKA-17190.
    #[test]
    fn a_deleted_topic_does_not_hold_up_the_others() {
        let deleted = PartitionId { topic: Uuid::from_u128(2_000), index: 0 };
        let logs = vec![Assignment { directory: DISK, partition: deleted }, at(0, DISK)];
        assert_eq!(corrections(&image(&[UNASSIGNED]), logs, &HashSet::from([deleted])), [at(0, DISK)]);
    }

    #[test]
    fn an_offline_replica_is_reported_as_lost_once_with_or_without_a_log() {
        let offline = (0..3).map(|index| at(index, DISK).partition).collect();
        let corrected = corrections(&image(&[DISK, DISK, LOST]), vec![at(0, DISK), at(2, DISK)], &offline);
        assert_eq!(corrected, [at(0, LOST), at(1, LOST)]);
    }

    #[test]
    fn a_leader_that_is_recorded_as_lost_is_reported_again() {
        let election =
            PartitionChangeRecord { topic_id: TOPIC, partition_id: 0, leader: 1, ..Default::default() };
        let (image, offline) =
            (image(&[LOST]).after_quorum(&[election.into()]), [at(0, LOST).partition].into());
        assert_eq!(corrections(&image, Vec::new(), &offline), [at(0, LOST)]);
    }

    #[test]
    fn only_a_replica_that_was_in_an_offline_directory_needs_an_election() {
        let image = image(&[LOST, OTHER_DISK, UNASSIGNED, MIGRATING]);
        assert_eq!(
            [0, 1, 2, 3].map(|index| at(index, DISK).brings_online(&image, &[DISK])),
            [true, true, false, false]
        );
        assert!(!at(1, DISK).brings_online(&image, &[DISK, OTHER_DISK]), "a move");
        assert!(!at(1, LOST).brings_online(&image, &[DISK]));
    }

    #[test]
    fn a_request_names_each_directory_and_topic_once() {
        let request = request(&[at(0, DISK), at(1, OTHER_DISK), at(2, DISK)]);
        let sizes = |dir: &DirectoryData| {
            (dir.id, dir.topics.iter().map(|topic| topic.partitions.len()).collect::<Vec<_>>())
        };
        assert_eq!(
            request.directories.iter().map(sizes).collect::<Vec<_>>(),
            [(DISK, vec![2]), (OTHER_DISK, vec![1])]
        );
    }
}
