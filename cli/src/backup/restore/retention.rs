//! What retention will do to restored records. Nothing is written.

use std::collections::BTreeSet;

use thalweg_config::{BrokerConfig, topic_key};
use thalweg_engine_core::format::time_index::TimeIndexView;
use thalweg_engine_core::log::FileKind;
use thalweg_lifecycle::backup::TopicDefaults;
use thalweg_metadata::{METADATA_TOPIC, MetadataImage, resolve_topic_config};
use thalweg_startup::retention::RetentionKey;

use crate::backup::manifest::is_internal;
use crate::backup::source::{Partition, Source};
use crate::backup::{Result, batches, files};
use crate::failure::Failure;
use crate::finding::listed;
use crate::java;

/// Refuses a full restore for a `file` that lacks a setting with which the broker has kept more, because the next update of the backup
/// would drop what the broker then deletes. Returns what the user must know before the broker starts. No `topics` means all.
pub(super) fn check(
    source: &Source,
    topics: &BTreeSet<String>,
    file: Option<&BrokerConfig>,
) -> Result<Vec<String>> {
    let log = source.partitions.iter().find(|partition| partition.cut.topic == METADATA_TOPIC);
    // A damaged metadata log is reported when it is copied.
    let Ok(image) = batches::metadata(log, &source.identity) else { return Ok(Vec::new()) };
    let with_stored = |file: &BrokerConfig| file.with_stored_dynamic(image.config.stored(), |_, _| {});
    let (Some(old_file), Some(empty_file)) =
        (file_with(&source.topic_defaults), file_with(&TopicDefaults::new()))
    else {
        return Ok(Vec::new());
    };
    let (is_whole, origin, new_file) =
        (topics.is_empty(), with_stored(&old_file), file.unwrap_or(&empty_file));
    let target = with_stored(new_file);
    let is_lacking = |key: &RetentionKey| {
        is_whole && !key.is_set_in(new_file) && key.deletes_more(&key.value(&target), &key.value(&origin))
    };
    let lines = java::join(
        RetentionKey::all().filter(is_lacking).map(|key| format!("{}={}", key.name, key.value(&origin))),
        "\n",
    );
    if !lines.is_empty() && file.is_some() {
        return Err(Failure::message(format!(
            "The broker would delete records that it has kept so far, because its configuration lacks settings that it had. Add \
             these lines, with the values that you want:\n{lines}"
        )));
    }
    let needed = (!lines.is_empty())
        .then(|| format!("The broker had these settings. Without them in its configuration, it deletes more records:\n{lines}"));
    // A single topic gets the longer retention of the two brokers.
    let configs = match (is_whole, file) {
        (true, Some(_)) => vec![target],
        (false, Some(file)) => vec![origin, file.clone()],
        (_, None) => vec![origin],
    };
    let restored = source.partitions.iter().filter(|it| is_whole || topics.contains(&it.cut.topic));
    Ok(needed.into_iter().chain(expired(restored, &image, &configs)).collect())
}

/// The configuration of a file that sets only these defaults.
fn file_with(defaults: &TopicDefaults) -> Option<BrokerConfig> {
    let settings =
        defaults.iter().filter_map(|(key, value)| Some((topic_key(key)?.synonym?, value.as_str())));
    Some(thalweg_config::resolve(settings.collect(), 1).ok()?.0)
}

/// A message that names the topics whose oldest segments have expired, with their settings in `image` and each of the `configs`.
fn expired<'a>(
    partitions: impl Iterator<Item = &'a Partition>,
    image: &MetadataImage,
    configs: &[BrokerConfig],
) -> Option<String> {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let has_expired = |partition: &Partition| {
        let topic = image.topic(&partition.cut.topic).filter(|topic| !is_internal(&topic.name))?;
        let age_ms = u64::try_from(now_ms.saturating_sub(oldest_segment_ms(partition)?)).ok()?;
        let retention_ms =
            |config| resolve_topic_config(config, &topic.name, topic.config.stored()).log.retention_ms;
        Some(configs.iter().all(|config| retention_ms(config).is_some_and(|limit| age_ms > limit)))
    };
    let topics =
        BTreeSet::from_iter(partitions.filter(|it| has_expired(it) == Some(true)).map(|it| &it.cut.topic));
    (!topics.is_empty()).then(|| {
        format!(
            "Retention will delete the expired records of these topics at its first check: {}. To keep them, start the broker with \
             --override log.retention.check.interval.ms=86400000, and raise the topics' retention.ms.",
            listed(&Vec::from_iter(topics))
        )
    })
}

/// The highest timestamp of the partition's first segment.
fn oldest_segment_ms(partition: &Partition) -> Option<i64> {
    let segment = partition.segments.first()?;
    let index =
        files::read(&FileKind::TimeIndex.path(segment.path.parent()?, segment.base_offset)).ok()??;
    Some(TimeIndexView::new(segment.base_offset, &index).last()?.timestamp)
}
