//! Reads the store, decides what to restore, and describes what was chosen and what is missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_engine::format::snapshot::{self, ProducerEntry};
use thalweg_engine::format::{epoch_checkpoint, topic_id};
use thalweg_engine::log::{EpochHistory, EpochStart};
use thalweg_tiered::layout::{IndexKind, Objects};
use thalweg_tiered::restore::{self, History, Holes, Uploads};
use thalweg_tiered::segment::RemoteSegment;
use thalweg_tiered::store::block_on;
use uuid::Uuid;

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
    pub producers: Vec<ProducerEntry>,
}

impl Survey {
    pub fn take(objects: &Objects, wishes: &Wishes, place: &str) -> Result<Survey> {
        let mut scan = block_on(objects.scan())
            .map_err(|error| Failure::message(format!("Cannot read {place}: {error}")))?;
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
        scan.problems.iter().for_each(|problem| survey.say("missing", problem));
        if !survey.topics.is_empty() {
            NEVER_UPLOADED.iter().for_each(|what| survey.say("missing", what));
        }
        Ok(survey)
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
            let time = jiff::Timestamp::from_millisecond(uploads.last_upload_ms).unwrap_or_default();
            format!("{name} with the id {}, last uploaded at {time:.0}", topic_id::format(uploads.id))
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
            partitions.push(match restore::newest(segments) {
                Some(newest) => Some(self.read_partition(objects, &name, segments, newest, wishes.holes)?),
                None => {
                    self.say("missing", &format!("{name} has no upload, and starts empty at offset 0"));
                    None
                }
            });
        }
        self.topics.push(Topic { name, id: uploads.id, partitions });
        Ok(())
    }

    fn read_partition(
        &mut self,
        objects: &Objects,
        name: &str,
        segments: &[RemoteSegment],
        newest: &RemoteSegment,
        holes: Holes,
    ) -> Result<Uploaded> {
        // Falling back to an older segment would give up records over what may be an outage or a missing key.
        let failed = |why: &dyn std::fmt::Display| {
            Failure::message(format!(
                "Cannot read the last segment of {name} ({:020}-{}): {why}. If it is damaged for good, move its manifest out of the \
                 store, and run the restore again.",
                newest.start_offset,
                topic_id::format(newest.id.uuid)
            ))
        };
        let download = |kind| {
            let index = async { objects.index(newest, &objects.manifest(newest).await?, kind).await };
            block_on(index).map_err(|error| failed(&error))
        };
        // No checksum ties the epochs or the producers to their segment, and they become the log's for good.
        let index = |kind| match (download(kind)?, download(kind)?) {
            (index, again) if index == again => Ok(index),
            _ => Err(failed(&"two downloads of its indexes differ")),
        };
        let end = newest.end_offset + 1;
        let stored = index(IndexKind::LeaderEpochs)?;
        let starts = epoch_checkpoint::decode(&stored).map_err(|fault| failed(&fault))?;
        let starts =
            starts.iter().map(|start| EpochStart { epoch: start.epoch, start_offset: start.start_offset });
        let mut epochs = EpochHistory::from_starts(starts);
        epochs.truncate_from_end(end);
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
            .ok_or_else(|| failed(&"its leader epochs contradict its manifest"))?;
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
        self.say_left_out(name, &history, segments.len() - count, holes);
        let stored = index(IndexKind::ProducerSnapshot)?;
        let producers = if stored.is_empty() {
            let text =
                "has no producer snapshot, so read_committed may return records of unfinished transactions";
            self.say("missing", &format!("{name} {text}"));
            Vec::new()
        } else {
            snapshot::decode(&stored).map_err(|fault| failed(&fault))?
        };
        for open in producers.iter().filter(|producer| producer.current_txn_first_offset >= 0) {
            let (id, first) = (open.producer_id, open.current_txn_first_offset);
            let text = format!(
                "{name}: the outcome of the transaction of producer {id} from offset {first} on. It is aborted"
            );
            self.say("missing", &text);
        }
        Ok(Uploaded { history, epochs, producers })
    }

    fn say_left_out(&mut self, name: &str, history: &History, unlisted: usize, holes: Holes) {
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
        if unlisted > 0 {
            let why = "that are below the log start, of another history, or uploaded twice";
            self.say(
                "skipped",
                &format!("{name}: {unlisted} segments {why}. They stay in the store until you delete them"),
            );
        }
    }
}
