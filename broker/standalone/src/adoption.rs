//! Reconciles the metadata with the log directories at startup.
//!
//! Kafka may have used the directories since this broker last did. Its changes can be inferred:
//!
//! | found | means |
//! |---|---|
//! | logs of an unknown topic | it was created: it is adopted, with retention and compaction off |
//! | more partitions than a topic has | they were added |
//! | another topic id under a name, and no log of the old one | it was deleted and created again |
//! | no log of a topic, and another broker process has run since | it was deleted |
//! | logs of a topic that *this* broker deleted | a crash interrupted the deletion: they are removed, if nothing else has run |
//! | several topic ids under one name | ambiguous: not served, and left unchanged |
//!
//! Nothing is concluded from a missing log while a directory is offline. No I/O: [`start`](crate::start) acts on the findings.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;

use thalweg_engine_core::format::metadata_record::{MetadataRecord, RemoveTopicRecord};
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_metadata::bounds::PARTITIONS_PER_CREATION_MAX;
use thalweg_metadata::{InternalTopic, MetadataImage, creation, pending_deletion};
use uuid::Uuid;

/// The settings of an adopted topic. Its configuration is not in the directory, and a wrong deletion cannot be undone.
const KEEP_EVERYTHING: [(&str, &str); 2] = [("retention.bytes", "-1"), ("retention.ms", "-1")];
/// Added to [`KEEP_EVERYTHING`] if the broker's default is to compact.
const NO_COMPACTION: (&str, &str) = ("cleanup.policy", "delete");

/// A log that recovery found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FoundLog {
    pub shard: ShardId,
    pub id: PartitionId,
    pub topic: String,
    pub directory: PathBuf,
    pub leader_epoch: i32,
}

/// The state of the log directories, apart from their logs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DirectoryState {
    /// No log directory is offline or unmounted.
    pub is_complete: bool,
    /// When Kafka last started on the directories, in wall-clock ms.
    pub foreign_start_ms: Option<i64>,
    /// An embedded engine has opened a directory since the last start. It may have appended to any log.
    pub has_engine_run: bool,
}

impl DirectoryState {
    /// Whether this broker has deleted the topic, and nothing else can have written to its logs since.
    pub(crate) fn may_finish_deletion(self, image: &MetadataImage, id: Uuid) -> bool {
        !self.has_engine_run && image.pending_deletions.has(id, self.foreign_start_ms)
    }
}

/// The result of reconciling the metadata with the log directories.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The records that bring the metadata up to date.
    pub records: Vec<MetadataRecord>,
    /// Logs of topics that this server deleted.
    pub remains: Vec<FoundLog>,
    /// Logs that are not served, and must not be touched.
    pub withheld: Vec<FoundLog>,
}

/// The logs of one topic name, grouped by topic id.
type ById<'a> = BTreeMap<Uuid, Vec<&'a FoundLog>>;

/// Compares the logs that were `found` with the metadata.
pub(crate) fn reconcile(image: &MetadataImage, found: &[FoundLog], directories: DirectoryState) -> Findings {
    let mut findings = Findings::default();
    let mut known: HashMap<Uuid, Vec<&FoundLog>> = HashMap::new();
    let mut unknown: BTreeMap<&str, ById<'_>> = BTreeMap::new();
    for log in found {
        let id = log.id.topic;
        match image.topic_by_id(id) {
            Some(topic) if topic.name == log.topic => known.entry(id).or_default().push(log),
            None if directories.may_finish_deletion(image, id) => findings.remains.push(log.clone()),
            _ => unknown.entry(&log.topic).or_default().entry(id).or_default().push(log),
        }
    }
    let adoptable = adoptable(image, &unknown);
    for topic in image.topics() {
        let (id, there) = (topic.id, topic.partitions.len());
        let logs = known.get(&id).map_or(&[][..], Vec::as_slice);
        let is_gone = match unknown.contains_key(&*topic.name) {
            true => adoptable.contains_key(&*topic.name),
            false => directories
                .foreign_start_ms
                .is_some_and(|foreign_start_ms| foreign_start_ms > topic.created_ms),
        };
        if logs.is_empty() && directories.is_complete && is_gone {
            tracing::warn!(
                topic = topic.name,
                "Removing a topic from the metadata: another broker process has used log.dirs since the last start, and the \
                 topic's logs are gone"
            );
            findings.records.extend([RemoveTopicRecord { topic_id: id }.into(), pending_deletion::gone(id)]);
            continue;
        }
        let count = count_with(there, logs, &mut findings.withheld);
        if count > there {
            tracing::warn!(
                topic = topic.name,
                partitions = count,
                "Adopted partitions that another broker process has added to log.dirs"
            );
            let added = (0..).take(count).skip(there);
            let record = |index| creation::partition_record(index, id, image.broker.id).into();
            findings.records.extend(added.map(record));
        }
    }
    for (name, by_id) in &unknown {
        let holder = image.topic(name).map(|topic| topic.id);
        let is_free = holder.is_none_or(|id| directories.is_complete && !known.contains_key(&id));
        match adoptable.get(name) {
            Some(id) if is_free => {
                let count = count_with(0, &by_id[id], &mut findings.withheld);
                if count > 0 {
                    findings.records.extend(adopt(name, *id, count, image));
                }
            }
            _ => {
                withhold(name, holder.filter(|id| known.contains_key(id)), by_id);
                findings.withheld.extend(by_id.values().flatten().copied().cloned());
            }
        }
    }
    findings
}

/// The topic names that have exactly one topic id, which no other name uses.
fn adoptable<'a>(image: &MetadataImage, unknown: &BTreeMap<&'a str, ById<'_>>) -> HashMap<&'a str, Uuid> {
    let mut names: HashMap<Uuid, usize> = HashMap::new();
    unknown.values().flat_map(BTreeMap::keys).for_each(|id| *names.entry(*id).or_default() += 1);
    let only = |(name, by_id): (&&'a str, &ById<'_>)| match by_id.keys().collect::<Vec<_>>()[..] {
        [id] if names[id] == 1 && image.topic_by_id(*id).is_none() => Some((*name, *id)),
        _ => None,
    };
    unknown.iter().filter_map(only).collect()
}

/// The new partition count of a topic that had `before` partitions. A directory whose index is far beyond all
/// others, such as `photos-2024`, is not treated as a partition and is added to `withheld`.
fn count_with(before: usize, logs: &[&FoundLog], withheld: &mut Vec<FoundLog>) -> usize {
    let count_max = before.max(logs.len()) + PARTITIONS_PER_CREATION_MAX;
    let mut count = before;
    for log in logs {
        match usize::try_from(log.id.index) {
            Ok(index) if index < count_max => count = count.max(index + 1),
            _ => {
                let directory = log.directory.display();
                tracing::error!(
                    event = "partition_index_unknown",
                    "{directory} is not served: its topic has no partition with that index. Move the directory out of \
                     log.dirs."
                );
                withheld.push((*log).clone());
            }
        }
    }
    count
}

/// Logs why the directories are not served, and what to do.
fn withhold(name: &str, holder: Option<Uuid>, by_id: &ById<'_>) {
    let described = |(id, logs): (&Uuid, &Vec<&FoundLog>)| {
        let directory = logs.first().map(|log| log.directory.display().to_string());
        format!("{} in {}", topic_id::format(*id), directory.unwrap_or_default())
    };
    let mut ids: Vec<String> = by_id.iter().map(described).collect();
    ids.extend(holder.map(|id| format!("{} in the others", topic_id::format(id))));
    tracing::error!(
        event = "topic_ids_differ",
        topic = name,
        "Directories of one topic name in log.dirs have different topic IDs ({}). They are not served, and left unchanged. \
         If they are partitions of one topic, remove the file partition.metadata from all of them. Otherwise move those of \
         the wrong topic out of log.dirs. Then restart the broker.",
        ids.join(", ")
    );
}

pub(crate) fn adopt(name: &str, id: Uuid, count: usize, image: &MetadataImage) -> Vec<MetadataRecord> {
    let config = &image.config;
    let settings = InternalTopic::named(name).map(|topic| topic.settings(config));
    let keep = match settings {
        Some(settings) => {
            let settings = settings.iter().map(|(key, value)| (*key, value.as_str()));
            config.topic_defaults.with_stored_overrides(settings, |_, _| {})
        }
        None => {
            let policy = config.topic_defaults.log.compact.then_some(NO_COMPACTION);
            config.topic_defaults.with_stored_overrides(KEEP_EVERYTHING.into_iter().chain(policy), |_, _| {})
        }
    };
    tracing::warn!(
        topic = name,
        id = topic_id::format(id),
        partitions = count,
        "Adopted a topic that another broker process has written to log.dirs. Its configuration is unknown, so retention is \
         off for it (retention.ms=-1, retention.bytes=-1), and it does not inherit compaction."
    );
    creation::records(name, id, &keep, count, image.broker.id)
}

/// The names of topics that are withheld as a whole. Clients cannot create topics with these names.
pub(crate) fn withheld_names(withheld: &[FoundLog]) -> BTreeSet<String> {
    withheld.iter().map(|log| log.topic.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::elect_all;
    use thalweg_metadata::ImageBuilder;

    const WITHOUT_KAFKA: DirectoryState =
        DirectoryState { is_complete: true, foreign_start_ms: None, has_engine_run: false };
    /// Directories on which Kafka last started at time 50.
    const AFTER_KAFKA: DirectoryState = DirectoryState { foreign_start_ms: Some(50), ..WITHOUT_KAFKA };

    fn empty_image() -> MetadataImage {
        MetadataImage::sample(1, &[])
    }

    fn log(topic: &str, id: u128, index: i32) -> FoundLog {
        let directory = format!("/data/{topic}-{index}").into();
        let id = PartitionId { topic: Uuid::from_u128(id), index };
        FoundLog { shard: ShardId(0), id, topic: topic.to_owned(), directory, leader_epoch: 5 }
    }

    /// The image and the findings after a start that found these logs.
    fn start(
        before: &MetadataImage,
        found: &[FoundLog],
        directories: DirectoryState,
    ) -> (MetadataImage, Findings) {
        let mut findings = reconcile(before, found, directories);
        let records = std::mem::take(&mut findings.records);
        (after(before, &records, 10), findings)
    }

    fn after(before: &MetadataImage, records: &[MetadataRecord], now_ms: i64) -> MetadataImage {
        let mut builder = ImageBuilder::new(before.clone());
        builder.now_ms = now_ms;
        builder.apply_all(records).unwrap();
        builder.finish().0
    }

    /// An image with the topics of `logs`, created at time 10.
    fn known(logs: &[FoundLog]) -> MetadataImage {
        start(&empty_image(), logs, WITHOUT_KAFKA).0
    }

    fn deleted(image: &MetadataImage, id: u128, at_ms: i64) -> MetadataImage {
        after(image, &[RemoveTopicRecord { topic_id: Uuid::from_u128(id) }.into()], at_ms)
    }

    /// Name, id and partitions of each topic.
    fn topics(image: &MetadataImage) -> Vec<(&str, u128, usize)> {
        image.topics().map(|topic| (&*topic.name, topic.id.as_u128(), topic.partitions.len())).collect()
    }

    #[test]
    fn a_foreign_directory_is_adopted_whole() {
        let found = [log("a", 500, 2), log("a", 500, 0), log("b", 600, 0)];
        let (image, findings) = start(&empty_image(), &found, AFTER_KAFKA);
        assert_eq!(topics(&image), [("a", 500, 3), ("b", 600, 1)]);
        assert!(findings.remains.is_empty() && findings.withheld.is_empty());
        let mut builder = ImageBuilder::new(image);
        elect_all(&mut builder, &found);
        let image = builder.finish().0;
        let a = image.topic("a").unwrap();
        let epochs: Vec<_> = a.partitions.iter().map(|partition| partition.leader_epoch).collect();
        assert_eq!(epochs, [5, -1, 5]);
        assert_eq!((a.config.log.retention_ms, a.config.log.retention_bytes), (None, None));
    }

    /// Logs that Kafka created must not be mistaken for leftovers of deleted topics and removed.
    #[test]
    fn topics_and_partitions_that_kafka_created_are_adopted() {
        let ours = known(&[log("a", 500, 0)]);
        let found =
            [log("a", 500, 0), log("a", 500, 1), log("new", 600, 0), log("__consumer_offsets", 700, 2)];
        let (image, findings) = start(&ours, &found, AFTER_KAFKA);
        assert_eq!(topics(&image), [("__consumer_offsets", 700, 3), ("a", 500, 2), ("new", 600, 1)]);
        assert!(findings.remains.is_empty() && findings.withheld.is_empty());
        let configs = |id| &image.topic_by_id(Uuid::from_u128(id)).unwrap().config.overrides;
        assert_eq!((&*configs(600)["retention.ms"], &*configs(700)["cleanup.policy"]), ("-1", "compact"));
    }

    #[test]
    fn a_topic_that_kafka_deleted_does_not_come_back_empty() {
        let ours = known(&[log("a", 500, 0), log("b", 600, 0)]);
        let rest = [log("b", 600, 0)];
        assert_eq!(topics(&start(&ours, &rest, AFTER_KAFKA).0), [("b", 600, 1)]);
        // If Kafka has not run, a topic without logs is one whose creation a crash interrupted.
        assert_eq!(topics(&start(&ours, &rest, WITHOUT_KAFKA).0).len(), 2);
        let later = DirectoryState { foreign_start_ms: Some(9), ..WITHOUT_KAFKA };
        assert_eq!(topics(&start(&ours, &rest, later).0).len(), 2);
        // The topic's logs may be in the missing directory.
        let partly = DirectoryState { is_complete: false, ..AFTER_KAFKA };
        assert_eq!(topics(&start(&ours, &rest, partly).0).len(), 2);
    }

    #[test]
    fn a_topic_that_kafka_recreated_replaces_the_old_one() {
        let ours = known(&[log("a", 500, 0), log("a", 500, 1)]);
        let (image, findings) = start(&ours, &[log("a", 501, 0)], AFTER_KAFKA);
        assert_eq!(topics(&image), [("a", 501, 1)]);
        assert!(findings.withheld.is_empty() && image.pending_deletions.ids().next().is_none());
        // The old topic's logs may be in the missing directory.
        let partly = DirectoryState { is_complete: false, ..AFTER_KAFKA };
        let (image, findings) = start(&ours, &[log("a", 501, 0)], partly);
        assert_eq!((topics(&image), findings.withheld), (vec![("a", 500, 2)], vec![log("a", 501, 0)]));
    }

    #[test]
    fn an_interrupted_deletion_is_finished_unless_kafka_has_run_since() {
        let ours = deleted(&known(&[log("a", 500, 0), log("b", 600, 0)]), 500, 20);
        let found = [log("a", 500, 0), log("b", 600, 0)];
        let (image, findings) = start(&ours, &found, WITHOUT_KAFKA);
        assert_eq!((topics(&image), findings.remains), (vec![("b", 600, 1)], vec![log("a", 500, 0)]));
        let before = DirectoryState { foreign_start_ms: Some(15), ..WITHOUT_KAFKA };
        assert_eq!(start(&ours, &found, before).1.remains.len(), 1);
        let (image, findings) = start(&ours, &found, AFTER_KAFKA);
        assert_eq!((topics(&image), findings.remains), (vec![("a", 500, 1), ("b", 600, 1)], vec![]));
        assert!(image.pending_deletions.ids().next().is_none());
    }

    #[test]
    fn a_deleted_topic_whose_logs_are_restored_is_served() {
        let ours = deleted(&known(&[log("a", 500, 0)]), 500, 20);
        let ours = after(&ours, &[pending_deletion::gone(Uuid::from_u128(500))], 21);
        let (image, findings) = start(&ours, &[log("a", 500, 0)], WITHOUT_KAFKA);
        assert_eq!((topics(&image), findings.remains), (vec![("a", 500, 1)], vec![]));
    }

    /// The conflict must not prevent startup.
    #[test]
    fn two_topics_under_one_name_are_left_alone_and_the_others_are_served() {
        let mixed = [log("a", 500, 0), log("a", 501, 1)];
        let found = [&mixed[..], &[log("b", 600, 0)]].concat();
        let (image, findings) = start(&empty_image(), &found, AFTER_KAFKA);
        assert_eq!((topics(&image), findings.withheld), (vec![("b", 600, 1)], mixed.to_vec()));
        let (image, findings) = start(&known(&mixed[..1]), &mixed, AFTER_KAFKA);
        assert_eq!((topics(&image), findings.withheld), (vec![("a", 500, 1)], mixed[1..].to_vec()));
    }

    #[test]
    fn directories_that_were_renamed_or_copied_are_left_alone() {
        let found = [log("a", 500, 0), log("b", 500, 1), log("c", 700, 0), log("d", 700, 1)];
        let (image, findings) = start(&known(&found[..1]), &found, AFTER_KAFKA);
        assert_eq!((topics(&image), findings.withheld), (vec![("a", 500, 1)], found[1..].to_vec()));
    }

    #[test]
    fn a_directory_with_an_implausible_partition_index_is_not_served() {
        let found = [log("a", 500, 0), log("a", 500, i32::MAX)];
        let (image, findings) = start(&empty_image(), &found, AFTER_KAFKA);
        assert_eq!((topics(&image), findings.withheld), (vec![("a", 500, 1)], found[1..].to_vec()));
    }
}
