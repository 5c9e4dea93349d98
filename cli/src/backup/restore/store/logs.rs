//! Builds the logs of the restored broker: its partitions, the list of their remote segments, and its metadata.

use thalweg_config::BrokerConfig;
use thalweg_config::tiered::TieredConfig;
use thalweg_engine_core::format::metadata_record::{MetadataRecord, ProducerIdsRecord};
use thalweg_engine_core::format::{epoch_checkpoint, snapshot};
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_metadata::{METADATA_TOPIC, creation, remote_log_metadata_spec};
use thalweg_protocol::batch::BatchBuilder;
use thalweg_tiered::list::record::{self, Record, SegmentUpdate};
use thalweg_tiered::segment::{RemoteSegment, SegmentState};

use super::survey::{Topic, Uploaded};
use crate::backup::files::Access;
use crate::backup::restore::topics::empty_log;
use crate::backup::restore::{epoch_after, transactions};
use crate::backup::source::Partition;
use crate::backup::{Result, batches};
use crate::failure::Failure;

/// The settings of a restored topic. Its own are lost, and no default may delete or compact its history.
const KEEP_EVERYTHING: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("cleanup.policy", "delete"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

pub(super) fn build(
    topics: &[Topic],
    config: &BrokerConfig,
    tiered: &TieredConfig,
    access: Access,
) -> Result<Vec<Partition>> {
    let (now_ms, broker_id) = (jiff::Timestamp::now().as_millisecond(), config.broker_id.unwrap_or(0));
    let mut metadata = empty_log(METADATA_TOPIC, 0, METADATA_TOPIC_ID, Access { mode: 0o700, ..access });
    let mut create = |name: &str, id, settings: &[(String, String)], count| {
        let settings = settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let topic = config.topic_defaults.with_stored_overrides(settings, |_, _| {});
        append_metadata(&mut metadata, &creation::records(name, id, &topic, count, broker_id), now_ms)?;
        Ok::<Vec<_>, Failure>((0..).take(count).map(|index| empty_log(name, index, id, access)).collect())
    };
    let spec = remote_log_metadata_spec(&tiered.list_topic, false);
    let settings: Vec<_> = spec.configs.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
    let mut list =
        create(&spec.name, crate::storage::random_id(), &settings, spec.partitions.unsigned_abs() as usize)?;
    let (mut logs, mut next_producer_id) = (Vec::new(), 0);
    for topic in topics {
        let created = create(&topic.name, topic.id, &topic_settings(config), topic.partitions.len())?;
        for (mut log, uploaded) in created.into_iter().zip(&topic.partitions) {
            if let Some(uploaded) = uploaded {
                continue_behind(&mut log, uploaded, now_ms)?;
                uploaded.history.segments.iter().for_each(|segment| add_to_list(&mut list, segment, now_ms));
                let ids = uploaded.producers.iter().map(|producer| producer.producer_id.saturating_add(1));
                next_producer_id = ids.fold(next_producer_id, i64::max);
            }
            logs.push(log);
        }
    }
    // The broker skips a random number of ids beyond this one, for producers that no snapshot has.
    let ids = ProducerIdsRecord { broker_id, broker_epoch: 0, next_producer_id };
    append_metadata(&mut metadata, &[ids.into()], now_ms)?;
    Ok(logs.into_iter().chain(list).chain([metadata]).collect())
}

/// The local limits are those of a topic with the broker's defaults. They would otherwise follow the unlimited totals, and fill the disk.
fn topic_settings(config: &BrokerConfig) -> Vec<(String, String)> {
    let defaults = &config.topic_defaults.tiering;
    let local = [
        ("local.retention.ms", defaults.local_retention_ms),
        ("local.retention.bytes", defaults.local_retention_bytes),
    ];
    let local = local.into_iter().filter_map(|(key, limit)| Some((key.to_owned(), limit?.to_string())));
    KEEP_EVERYTHING.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).chain(local).collect()
}

fn append_metadata(log: &mut Partition, records: &[MetadataRecord], now_ms: i64) -> Result<()> {
    let mut batch = BatchBuilder::new();
    for record in records {
        let mut value = Vec::new();
        record.encode(&mut value).map_err(|error| Failure::message(error.to_string()))?;
        batch.push(now_ms, None, Some(&value), &[]);
    }
    batches::append(log, batch.build());
    Ok(())
}

/// Makes an empty log go on behind the uploaded records. It gets a higher leader epoch than any of the partition's segments, so that
/// neither a client nor a later restore takes its records for the lost ones with the same offsets.
fn continue_behind(log: &mut Partition, uploaded: &Uploaded, now_ms: i64) -> Result<()> {
    let (offsets, mut epochs) = (&uploaded.history.offsets, uploaded.epochs.clone());
    epochs.assign(epoch_after(uploaded.highest_epoch, now_ms), offsets.end);
    let starts = epochs.starts().iter();
    let starts = starts
        .map(|start| epoch_checkpoint::EpochStart { epoch: start.epoch, start_offset: start.start_offset });
    log.cut.epochs = epoch_checkpoint::encode(&starts.collect::<Vec<_>>());
    (log.cut.remote_start, log.cut.log_start, log.cut.log_end) =
        (Some(offsets.start), offsets.end, offsets.end);
    log.cut.producer_snapshot = snapshot::encode(&uploaded.producers);
    transactions::end_open(log, &std::collections::HashSet::new(), now_ms)?;
    let ended = uploaded
        .producers
        .iter()
        .map(|producer| snapshot::ProducerEntry { current_txn_first_offset: snapshot::ABSENT, ..*producer });
    log.cut.producer_snapshot = snapshot::encode(&ended.collect::<Vec<_>>());
    Ok(())
}

fn add_to_list(list: &mut [Partition], segment: &RemoteSegment, now_ms: i64) {
    let started = Record::Segment(RemoteSegment { state: SegmentState::CopyStarted, ..segment.clone() });
    let finished = Record::Update(SegmentUpdate::of(segment, SegmentState::CopyFinished));
    let add = |batch: BatchBuilder, record| batch.record(now_ms, None, Some(&record::encode(record)));
    let index = record::partition_for(segment.id.partition, i32::try_from(list.len()).unwrap_or(i32::MAX));
    let batch = [&started, &finished].into_iter().fold(BatchBuilder::new(), add);
    batches::append(&mut list[index.unsigned_abs() as usize], batch.build());
}
