//! Uploads, and what they allow the disk to forget.

use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC;
use thalweg_tiered::store::{Operation, StoreError};

use super::rig::{Rig, SMALL_SEGMENTS};

/// The number of records in the list's topic.
fn list_records(rig: &Rig) -> i64 {
    let logs = rig.broker(1).storage.logs();
    logs.iter().filter(|log| log.name().topic == REMOTE_LOG_METADATA_TOPIC).map(|log| log.end().get()).sum()
}

fn fail_puts(rig: &Rig, is_affected: fn(&str) -> bool) {
    rig.store.set_hook(move |operation, key: &str, body| match operation {
        Operation::Put if is_affected(key) => Err(StoreError::Failed("refused".to_owned())),
        _ => Ok(body),
    });
}

#[test]
fn a_broker_without_tiered_topics_uses_neither_the_store_nor_the_list() {
    let rig = Rig::standalone(&[]);
    rig.create("plain", &[1], &[SMALL_SEGMENTS]);
    rig.produce(1, "plain", 3);
    rig.pause(5);
    assert!(rig.store.keys().is_empty() && rig.tiered(1).statistics().is_empty());
    assert!(rig.broker(1).metadata.image().topic(REMOTE_LOG_METADATA_TOPIC).is_none());
}

/// KAFKA-15351.
#[test]
fn a_restart_neither_raises_the_log_start_nor_uploads_again() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 5);
    let (keys, rig) = (rig.store.keys(), rig.restart());
    rig.pause(5);
    assert_eq!((rig.starts(1, "t"), rig.store.keys()), (Some((0, 4)), keys));
    assert_eq!(rig.fetch(1, "t", 0), Ok(0));
    let statistics = rig.statistics(1, "t");
    assert_eq!((statistics.remote_segments, statistics.copy_lag_segments), (4, 0));
}

#[test]
fn an_existing_topic_that_becomes_tiered_is_uploaded_without_waiting_for_the_interval() {
    let rig = Rig::standalone(&[("remote.log.manager.task.interval.ms", "3600000")]);
    rig.create("t", &[1], &[SMALL_SEGMENTS]);
    rig.produce(1, "t", 40);
    rig.pause(5);
    rig.alter("t", &[("remote.storage.enable", "true"), ("local.retention.bytes", "1")]);
    rig.until_starts(1, "t", (0, 39));
}

#[test]
fn a_store_that_stays_down_keeps_the_disks_records_and_does_not_grow_the_list() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 2);
    rig.store.set_down(true);
    rig.produce(1, "t", 3);
    rig.pause(10);
    let records = list_records(&rig);
    rig.pause(100);
    assert_eq!((rig.starts(1, "t"), list_records(&rig)), (Some((0, 1)), records));
    let statistics = rig.statistics(1, "t");
    assert!(
        statistics.last_error.is_some() && statistics.copy_errors > 1 && statistics.oldest_waiting_ms > 0
    );
    assert_eq!(statistics.copy_lag_segments, 3);
    rig.store.set_down(false);
    rig.until_starts(1, "t", (0, 4));
    rig.until(|| rig.statistics(1, "t").last_error.is_none() && rig.listed(rig.id("t")).len() == 4);
}

/// KAFKA-17062.
#[test]
fn the_objects_of_failed_uploads_are_removed_and_later_segments_wait() {
    let rig = Rig::standalone(&[]);
    rig.create_tiered("t", &[1]);
    fail_puts(&rig, |key| key.contains("/00000000000000000001-") && key.ends_with("manifest"));
    rig.produce(1, "t", 5);
    rig.pause(10);
    assert_eq!((rig.finished("t"), rig.starts(1, "t")), (vec![0], Some((0, 1))));
    rig.store.clear_hook();
    rig.until_starts(1, "t", (0, 4));
    rig.until(|| rig.store.keys().len() == 4 * 3 && rig.listed(rig.id("t")).len() == 4);
}

#[test]
fn a_partition_whose_uploads_fail_delays_no_other() {
    let rig = Rig::standalone(&[]);
    fail_puts(&rig, |key| key.starts_with("stuck-"));
    rig.create_tiered("stuck", &[1]);
    rig.produce(1, "stuck", 20);
    rig.create_with_history("other", 5);
    assert_eq!(rig.starts(1, "stuck"), Some((0, 0)));
    assert!(rig.statistics(1, "other").last_error.is_none());
}

/// Aiven 820: uploads hung without a word.
#[test]
fn a_stalled_upload_is_reported() {
    let rig = Rig::standalone(&[]);
    rig.create_tiered("t", &[1]);
    rig.store.set_paused(true);
    rig.produce(1, "t", 2);
    rig.pause(30);
    rig.until(|| rig.statistics(1, "t").last_error.is_some());
    rig.store.set_paused(false);
    rig.until_starts(1, "t", (0, 1));
    assert!(rig.statistics(1, "t").last_error.is_none());
}

#[test]
fn the_copy_quota_delays_uploads() {
    let rig = Rig::standalone(&[("remote.log.manager.copy.max.bytes.per.second", "200")]);
    rig.create_with_history("t", 12);
    let statistics = rig.statistics(1, "t");
    assert!(statistics.copy_throttled_ms > 0 && statistics.last_error.is_none(), "{statistics:?}");
}

#[test]
fn with_copying_disabled_the_remote_records_stay_readable_and_nothing_is_uploaded() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 3);
    rig.alter("t", &[("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2")]);
    rig.produce(1, "t", 3);
    rig.pause(5);
    assert_eq!((rig.finished("t"), rig.starts(1, "t")), (vec![0, 1], Some((0, 2))));
    assert_eq!(rig.fetch(1, "t", 1), Ok(1));
    rig.alter("t", &[("remote.log.copy.disable", "false"), ("local.retention.bytes", "1")]);
    rig.until_starts(1, "t", (0, 5));
}

/// KAFKA-16711: uploads stopped after the move.
#[test]
fn uploads_go_on_after_a_log_has_moved_to_another_directory() {
    let rig = Rig::standalone(&[("log.dirs", "/one,/other")]);
    rig.create_with_history("t", 3);
    let (storage, id) = (rig.broker(1).storage.clone(), rig.id("t"));
    let target = if rig.log(1, "t").directory().starts_with("/one") { "/other" } else { "/one" };
    rig.on(1, async move { storage.relocate(id, target.as_ref()).await.unwrap() });
    rig.until(|| rig.log(1, "t").directory().starts_with(target));
    rig.produce(1, "t", 2);
    rig.until_starts(1, "t", (0, 4));
    assert_eq!((rig.finished("t"), rig.fetch(1, "t", 0)), (vec![0, 1, 2, 3], Ok(0)));
}

#[test]
fn nothing_leaves_the_disk_until_enough_brokers_exist_for_the_list() {
    let mut rig = Rig::cluster(&[("rlmm.config.remote.log.metadata.topic.replication.factor", "2")]);
    rig.create_tiered("t", &[1]);
    rig.produce(1, "t", 3);
    rig.until(|| rig.statistics(1, "t").last_error.is_some());
    assert_eq!((rig.starts(1, "t"), rig.store.keys().len()), (Some((0, 0)), 0));
    rig.add_broker();
    rig.until_starts(1, "t", (0, 2));
}

/// Each partition once waited for the attempts of all others, so the first report took half a minute per partition.
#[test]
fn every_partition_reports_soon_that_the_list_cannot_be_created() {
    let rig = Rig::cluster(&[("rlmm.config.remote.log.metadata.topic.replication.factor", "2")]);
    let topics: Vec<_> = (0..10).map(|number| format!("t{number}")).collect();
    topics.iter().for_each(|topic| rig.create_tiered(topic, &[1]));
    rig.until(|| topics.iter().all(|topic| rig.statistics(1, topic).last_error.is_some()));
}

/// The alert on uploads watches the lag, which once stayed at 0.
#[test]
fn the_upload_lag_grows_while_the_list_is_unavailable() {
    let rig = Rig::cluster(&[("rlmm.config.remote.log.metadata.topic.replication.factor", "2")]);
    rig.create_tiered("t", &[1]);
    rig.produce(1, "t", 3);
    rig.until(|| rig.statistics(1, "t").oldest_waiting_ms > 30_000);
    assert_eq!(rig.statistics(1, "t").copy_lag_segments, 2);
}
