//! Reads the store, decides what to restore, and describes what was chosen and what is missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_engine_core::format::snapshot::{self, ProducerEntry};
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::log::EpochHistory;
use thalweg_tiered::layout::{IndexKind, Objects};
use thalweg_tiered::restore::{self, History, HistoryId, Holes, Uploads};
use thalweg_tiered::segment::RemoteSegment;
use thalweg_tiered::store::block_on;
use uuid::Uuid;

use super::histories::{self, LastSegment, time};
use crate::backup::Result;
use crate::failure::Failure;

/// What no store has.
const NEVER_UPLOADED: [&str; 5] = [
    "records behind the offsets above, which were not uploaded, and topics without uploads",
    "partitions behind the last one with uploads. Keys go to other partitions unless you state the count with --partitions TOPIC=N",
    "topic settings. The topics are tiered, and keep all records until you set retention.ms or retention.bytes",
    "deletions since the last upload: records that were deleted, and whole topics, are back if their objects remained",
    "committed offsets, share state, transactional ids, ACLs, users, quotas and dynamic broker settings",
];

/// The user's choices, by topic name.
pub(super) struct Wishes {
    pub partitions: BTreeMap<String, i32>,
    pub ids: BTreeMap<String, Uuid>,
    /// By the name of a partition.
    pub histories: BTreeMap<String, HistoryId>,
    pub holes: Holes,
}

#[derive(Default)]
pub(super) struct Survey {
    pub topics: Vec<Topic>,
    /// The report.
    pub lines: Vec<String>,
}

pub(super) struct Topic {
    pub name: Arc<str>,
    pub id: Uuid,
    /// None for a partition without uploads.
    pub partitions: Vec<Option<Uploaded>>,
}

/// A partition as of the end of its last uploaded segment.
pub(super) struct Uploaded {
    pub history: History,
    pub epochs: EpochHistory,
    /// Of all its histories.
    pub highest_epoch: i32,
    pub producers: Vec<ProducerEntry>,
}

impl Survey {
    pub fn take(objects: &Objects, wishes: &Wishes, place: &str) -> Result<Survey> {
        let mut scan = block_on(objects.scan())
            .map_err(|error| Failure::message(format!("Cannot read {place}: {error}")))?;
        scan.problems.extend(describe_archived(&scan.archived, wishes.holes));
        if wishes.holes == Holes::Include {
            scan.segments.append(&mut scan.archived);
        }
        let topics = restore::by_topic(scan.segments, &mut scan.problems);
        let mut named = wishes.partitions.keys().chain(wishes.ids.keys());
        if let Some(name) = named.find(|name| !topics.contains_key(name.as_str())) {
            return Err(Failure::message(format!("There is no segment of the topic {name} in {place}.")));
        }
        let mut survey = Survey::default();
        for (name, ids) in topics {
            let uploads = survey.choose_id(&name, &ids, wishes.ids.get(&*name))?;
            survey.add_topic(objects, name, uploads, wishes)?;
        }
        if let Some(name) = wishes.histories.keys().find(|name| !survey.has_uploads(name)) {
            return Err(Failure::message(format!("There is no segment of the partition {name} in {place}.")));
        }
        scan.problems.iter().for_each(|problem| survey.say("missing", problem));
        if !survey.topics.is_empty() {
            NEVER_UPLOADED.iter().for_each(|what| survey.say("missing", what));
        }
        Ok(survey)
    }

    fn has_uploads(&self, partition: &str) -> bool {
        self.topics.iter().any(|topic| {
            let mut indexes = topic.partitions.iter().enumerate().filter(|(_, uploaded)| uploaded.is_some());
            indexes.any(|(index, _)| partition == format!("{}-{index}", topic.name))
        })
    }

    fn say(&mut self, label: &str, text: &str) {
        self.lines.push(format!("{label:<9}{text}"));
    }

    fn choose_id<'a>(
        &mut self,
        name: &str,
        ids: &'a [Uploads],
        wanted: Option<&Uuid>,
    ) -> Result<&'a Uploads> {
        let chosen = ids.iter().find(|uploads| wanted.is_none_or(|id| uploads.id == *id));
        let chosen = chosen.ok_or_else(|| {
            let known = crate::java::join(ids.iter().map(|uploads| topic_id::format(uploads.id)), ", ");
            Failure::message(format!("The store has no such id of the topic {name}, but these: {known}."))
        })?;
        let describe = |uploads: &Uploads| {
            let (id, time) = (topic_id::format(uploads.id), time(uploads.last_upload_ms));
            format!("{name} with the id {id}, last uploaded at {time}")
        };
        self.say("topic", &describe(chosen));
        for other in ids.iter().filter(|other| other.id != chosen.id) {
            let id = topic_id::format(other.id);
            self.say(
                "skipped",
                &format!("{}. To restore that instead, add --topic-id {name}={id}", describe(other)),
            );
        }
        Ok(chosen)
    }

    fn add_topic(
        &mut self,
        objects: &Objects,
        name: Arc<str>,
        uploads: &Uploads,
        wishes: &Wishes,
    ) -> Result<()> {
        let found = uploads.partitions.last_key_value().map_or(0, |(index, _)| index + 1);
        let count = wishes.partitions.get(&*name).copied().unwrap_or(found);
        if count < found {
            return Err(Failure::message(format!("{name} had at least {found} partitions, not {count}.")));
        }
        let mut partitions = Vec::new();
        for index in 0..count {
            let name = format!("{name}-{index}");
            let segments = uploads.partitions.get(&index).map_or(&[][..], Vec::as_slice);
            if segments.is_empty() {
                self.say("missing", &format!("{name} has no upload, and starts empty at offset 0"));
                partitions.push(None);
            } else {
                partitions.push(Some(self.add_partition(objects, &name, segments, wishes)?));
            }
        }
        self.topics.push(Topic { name, id: uploads.id, partitions });
        Ok(())
    }

    fn add_partition(
        &mut self,
        objects: &Objects,
        name: &str,
        segments: &[RemoteSegment],
        wishes: &Wishes,
    ) -> Result<Uploaded> {
        let (found, wanted) = (histories::find(objects, name, segments), wishes.histories.get(name));
        let mut lasts = found.iter().map(|history| history.last);
        let chosen =
            lasts.find(|last| wanted.is_none_or(|id| HistoryId::of(last) == *id)).ok_or_else(|| {
                let known = crate::java::join(found.iter().map(|history| HistoryId::of(history.last)), ", ");
                Failure::message(format!("The store has no such history of {name}, but these: {known}."))
            })?;
        let mut uploaded = self.read_partition(objects, name, segments, chosen, wishes.holes)?;
        for other in found.iter().filter(|other| other.last.id != chosen.id) {
            let (text, id) = (&other.description, HistoryId::of(other.last));
            self.say(
                "skipped",
                &format!(
                    "{name}: another history, {text}. To restore that instead, add --history {name}={id}"
                ),
            );
        }
        let unlisted = segments.len() - uploaded.history.segments.len();
        if unlisted > 0 {
            let why = "that are below the log start, of another history, or uploaded twice";
            self.say(
                "skipped",
                &format!("{name}: {unlisted} segments {why}. They stay in the store until you delete them"),
            );
        }
        let epochs = segments.iter().map(|segment| HistoryId::of(segment).epoch);
        uploaded.highest_epoch = epochs.fold(uploaded.highest_epoch, i32::max);
        Ok(uploaded)
    }

    /// Reads the history that ends with `segment`.
    fn read_partition(
        &mut self,
        objects: &Objects,
        name: &str,
        segments: &[RemoteSegment],
        segment: &RemoteSegment,
        holes: Holes,
    ) -> Result<Uploaded> {
        // Falling back to an older segment would give up records over what may be an outage or a missing key.
        let last = LastSegment { objects, partition: name, segment };
        let (end, mut epochs) = (segment.end_offset + 1, last.epochs()?);
        if holes == Holes::StartBehind
            && let Some(whole) = History::choose(segments, end, &epochs, Holes::Include)
            && let Some(hole) = whole.interrupted_at()
        {
            let before = whole.segments.iter().filter(|segment| segment.start_offset < hole);
            let before: Vec<_> = before.map(|segment| (**segment).clone()).collect();
            if let Some(last) = restore::newest(&before) {
                let text = format!(
                    "{name}: no segment has the offset {hole}, so the log ends there. To serve the later records up to offset {} \
                     too, add --across-holes",
                    end - 1
                );
                self.say("missing", &text);
                return self.read_partition(objects, name, &before, last, holes);
            }
        }
        let history = History::choose(segments, end, &epochs, holes)
            .ok_or_else(|| last.failed(&"its leader epochs contradict its manifest"))?;
        epochs.truncate_from_start(history.offsets.start);
        let (start, count) = (history.offsets.start, history.segments.len());
        let epoch = epochs.latest().unwrap_or(0);
        self.say(
            "",
            &format!(
                "{name}: offsets {start} to {} in {count} segments, up to leader epoch {epoch}",
                end - 1
            ),
        );
        self.say_holes(name, &history, holes);
        let stored = last.index(IndexKind::ProducerSnapshot)?;
        let producers = if stored.is_empty() {
            let text =
                "has no producer snapshot, so read_committed may return records of unfinished transactions";
            self.say("missing", &format!("{name} {text}"));
            Vec::new()
        } else {
            snapshot::decode(&stored).map_err(|fault| last.failed(&fault))?
        };
        for open in producers.iter().filter(|producer| producer.current_txn_first_offset >= 0) {
            let (id, first) = (open.producer_id, open.current_txn_first_offset);
            let text = format!(
                "{name}: the outcome of the transaction of producer {id} from offset {first} on. It is aborted"
            );
            self.say("missing", &text);
        }
        Ok(Uploaded { history, epochs, highest_epoch: epoch, producers })
    }

    fn say_holes(&mut self, name: &str, history: &History, holes: Holes) {
        let effect = match holes {
            Holes::StartBehind => {
                "The log starts behind them. To serve the older records too, add --across-holes"
            }
            Holes::Include => "A consumer fails there, and must seek past them",
        };
        for hole in &history.holes {
            self.say(
                "missing",
                &format!("{name}: no segment has the offsets {} to {}. {effect}", hole.start, hole.end - 1),
            );
        }
    }
}

/// A sentence for each partition that has some of these segments.
fn describe_archived(segments: &[RemoteSegment], holes: Holes) -> Vec<String> {
    let mut partitions = BTreeMap::<_, (usize, i64, i64)>::new();
    for segment in segments {
        let name = (&segment.id.topic, segment.id.partition.index);
        let (count, first, last) = partitions.entry(name).or_insert((0, i64::MAX, 0));
        (*count, *first, *last) =
            (*count + 1, segment.start_offset.min(*first), segment.end_offset.max(*last));
    }
    let effect = match holes {
        Holes::StartBehind => {
            "They are left out. Copy them back to a readable storage class first, or add --across-holes"
        }
        Holes::Include => "Consumers fail there until you copy them back to a readable storage class",
    };
    let describe = |((topic, index), (count, first, last))| {
        format!(
            "{topic}-{index}: {count} segments within the offsets {first} to {last} are archived. {effect}"
        )
    };
    partitions.into_iter().map(describe).collect()
}
