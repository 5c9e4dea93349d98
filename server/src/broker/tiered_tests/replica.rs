//! Followers and leader changes.

use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::unit::Offset;
use thalweg_messages::metadata::{ConfigRecord, PartitionChangeRecord};
use thalweg_metadata::directory;
use thalweg_protocol::batch::BatchBuilder;
use thalweg_tiered::store::{Operation, StoreError};

use super::deletion::OFF;
use super::rig::{Pairs, Rig, SMALL_SEGMENTS};

impl Rig {
    fn change(&self, topic: &str, change: PartitionChangeRecord) {
        let change = PartitionChangeRecord { topic_id: self.id(topic).topic, partition_id: 0, ..change };
        self.quorum.as_ref().unwrap().write(vec![change.into()]);
        self.pause(1);
    }

    fn assign(&self, topic: &str, replicas: &[i32], isr: &[i32]) {
        let directories = Some(vec![directory::UNASSIGNED; replicas.len()]);
        let (leader, replicas, isr) = (isr[0], Some(replicas.to_vec()), Some(isr.to_vec()));
        self.change(
            topic,
            PartitionChangeRecord { replicas, isr, leader, directories, ..Default::default() },
        );
    }

    /// Elects `leader` as the only in-sync replica, whatever it has.
    fn elect(&self, topic: &str, leader: i32) {
        self.change(topic, PartitionChangeRecord { leader, isr: Some(vec![leader]), ..Default::default() });
    }

    #[track_caller]
    fn until_in_sync(&self, topic: &str) {
        let id = self.id(topic);
        self.until(|| self.broker(1).metadata.image().partition_state(id).unwrap().placement.isr.len() == 2);
    }
}

/// Broker 1 has the list and a topic "t" of five records, the last of which is on its disk. Broker 2 has nothing.
fn with_history(settings: Pairs) -> Rig {
    let mut rig = Rig::cluster(settings);
    rig.create_with_history("t", 5);
    rig.add_broker();
    rig
}

fn with_two_replicas() -> Rig {
    let rig = with_history(&[]);
    rig.assign("t", &[1, 2], &[1]);
    rig.until_in_sync("t");
    rig
}

/// Kafka 4.4.0 deletes the snapshot that it has downloaded, and stores the repeated batch again.
#[test]
fn a_new_replica_copies_only_the_local_part_and_keeps_the_producer_snapshot() {
    let mut rig = Rig::cluster(&[]);
    rig.create_tiered("t", &[1]);
    let once = || BatchBuilder::new().producer(7, 0, 0);
    rig.append(1, "t", once());
    rig.produce(1, "t", 4);
    rig.until_starts(1, "t", (0, 4));
    rig.add_broker();
    rig.alter("t", &[("local.retention.bytes", "-2")]);
    rig.assign("t", &[1, 2], &[1]);
    rig.until_in_sync("t");
    assert_eq!((rig.starts(2, "t"), rig.statistics(2, "t").build_aux_requests), (Some((0, 4)), 1));
    rig.elect("t", 2);
    assert!(rig.append(2, "t", once()).duplicate);
}

/// As if its store were another directory. Kafka deletes the segments.
#[test]
fn a_follower_keeps_the_segments_that_its_own_store_lacks() {
    let mut rig = Rig::cluster(&[]);
    rig.create_with_history("first", 2);
    rig.add_broker();
    rig.create_tiered("t", &[1, 2]);
    rig.store.set_hook(|operation, key, bytes| match operation {
        Operation::Get if key.contains("/00000000000000000002-") => {
            Err(StoreError::NotFound(format!("no {key}")))
        }
        _ => Ok(bytes),
    });
    rig.produce(1, "t", 5);
    rig.until_starts(1, "t", (0, 4));
    rig.pause(10);
    assert_eq!(rig.starts(2, "t"), Some((0, 2)));
    let error = rig.statistics(2, "t").last_error.unwrap();
    assert!(
        error.contains("offset 2 of t-0, which broker 1 has uploaded") && error.contains("same store"),
        "{error}"
    );
    rig.store.clear_hook();
    rig.until_starts(2, "t", (0, 4));
    assert_eq!(rig.statistics(2, "t").last_error, None);
}

#[test]
fn a_broker_that_restarts_on_an_empty_store_keeps_its_uploaded_segments() {
    let rig = Rig::standalone(&[]);
    rig.create("t", &[1], &[SMALL_SEGMENTS, ("remote.storage.enable", "true"), ("retention.ms", "-1")]);
    rig.produce(1, "t", 5);
    rig.until(|| rig.finished("t").len() == 4);
    rig.store.keys().iter().for_each(|key| drop(rig.store.remove(key)));
    let rig = rig.restart();
    rig.alter("t", &[("local.retention.bytes", "1")]);
    rig.pause(10);
    assert_eq!((rig.starts(1, "t"), rig.fetch(1, "t", 0)), (Some((0, 0)), Ok(0)));
}

/// KAFKA-16146.
#[test]
fn a_new_leader_keeps_the_log_start_and_a_removed_replica_deletes_no_object() {
    let rig = with_two_replicas();
    rig.assign("t", &[2], &[2]);
    rig.until(|| rig.starts(1, "t").is_none());
    rig.produce(2, "t", 2);
    rig.until_starts(2, "t", (0, 6));
    assert_eq!((rig.store.keys().len(), rig.store.requests(Operation::Delete)), (6 * 3, 0));
    assert_eq!(rig.fetch(2, "t", 0), Ok(0));
}

#[test]
fn an_empty_follower_can_skip_what_is_uploaded_and_still_on_the_leaders_disk() {
    let local_start = |settings| {
        let rig = with_history(settings);
        rig.alter("t", &[("local.retention.bytes", "-2")]);
        rig.pause(1);
        rig.produce(1, "t", 3);
        rig.until(|| rig.finished("t").len() == 7);
        rig.assign("t", &[1, 2], &[1]);
        rig.until_in_sync("t");
        rig.starts(2, "t")
    };
    assert_eq!(local_start(&[]), Some((0, 4)));
    assert_eq!(local_start(&[("follower.fetch.last.tiered.offset.enable", "true")]), Some((0, 7)));
}

#[test]
fn a_new_replica_takes_a_log_start_that_lies_in_the_store() {
    let rig = with_history(&[]);
    let log = rig.log(1, "t");
    rig.on(1, async move { log.delete_records(Offset::new(2)).await.unwrap().get() });
    rig.assign("t", &[1, 2], &[1]);
    rig.until_in_sync("t");
    assert_eq!(rig.starts(2, "t"), Some((2, 4)));
}

#[test]
fn a_download_that_hangs_blocks_neither_other_partitions_nor_a_role_change() {
    let rig = with_history(&[]);
    rig.store.set_paused(true);
    rig.assign("t", &[1, 2], &[1]);
    rig.create("plain", &[1, 2], &[SMALL_SEGMENTS]);
    rig.produce(1, "plain", 2);
    rig.until(|| rig.log(2, "plain").end().get() == 2);
    rig.elect("t", 1);
    assert_eq!(
        (rig.log(2, "t").leader_epoch(), rig.log(2, "t").end().get()),
        (rig.log(1, "t").leader_epoch(), 0)
    );
    rig.store.set_paused(false);
    rig.until_in_sync("t");
}

#[test]
fn a_follower_retries_while_the_store_is_down() {
    let rig = with_history(&[]);
    rig.store.set_down(true);
    rig.assign("t", &[1, 2], &[1]);
    rig.until(|| rig.statistics(2, "t").build_aux_errors > 1);
    rig.store.set_down(false);
    rig.until_in_sync("t");
    assert_eq!(rig.starts(2, "t"), Some((0, 4)));
}

#[test]
fn a_follower_does_not_keep_leader_epochs_that_one_response_has_altered() {
    let (rig, is_first) = (with_history(&[]), AtomicBool::new(true));
    rig.store.set_hook(move |_, _: &str, body| {
        let is_altered = body == "0\n1\n0 0\n" && is_first.swap(false, Ordering::Relaxed);
        Ok(if is_altered { "0\n1\n0 2\n".into() } else { body })
    });
    rig.assign("t", &[1, 2], &[1]);
    rig.until_in_sync("t");
    assert_eq!((rig.log(2, "t").epoch_of(Offset::ZERO), rig.statistics(2, "t").build_aux_errors), (0, 1));
}

#[test]
fn a_follower_frees_its_disk_only_after_the_leaders_upload_and_follows_its_log_start() {
    let rig = with_two_replicas();
    rig.store.set_down(true);
    rig.produce(1, "t", 3);
    rig.pause(10);
    assert_eq!((rig.log(2, "t").end().get(), rig.starts(2, "t")), (8, Some((0, 4))));
    rig.store.set_down(false);
    rig.until_starts(2, "t", (0, 7));
    rig.alter("t", &[("retention.bytes", "1000")]);
    rig.until(|| rig.listed(rig.id("t")).iter().all(|segment| segment.start_offset == 6));
    assert_eq!(rig.log(2, "t").durable_log_start().get(), 6);
}

#[test]
fn turning_tiering_off_moves_the_log_start_of_every_replica() {
    let rig = with_two_replicas();
    rig.alter("t", OFF);
    rig.until(|| rig.store.keys().is_empty());
    assert_eq!([1, 2].map(|broker| rig.starts(broker, "t")), [Some((4, 4)); 2]);
}

/// The former leader has uploaded and dropped offsets that the new one writes again.
#[test]
fn a_divergence_below_the_local_start_keeps_the_log_start_and_ignores_the_other_history() {
    let rig = with_two_replicas();
    // Broker 2 stops following, so that it misses the next records.
    let (replicas, id) = (rig.broker(2).replicas.clone(), rig.id("t"));
    rig.elect("t", 1);
    let stop = thalweg_replication::RoleChange::Stop { id, leader_epoch: -1, deletes: false };
    rig.until_in_sync("t");
    rig.on(2, async move { replicas.apply(stop).await.unwrap() });
    rig.produce(1, "t", 4);
    rig.until_starts(1, "t", (0, 8));
    rig.store.set_hook(|operation, _, bytes| match operation {
        Operation::Put => Err(StoreError::Failed("read-only".to_owned())),
        _ => Ok(bytes),
    });
    rig.elect("t", 2);
    rig.produce(2, "t", 5);
    rig.pause(10);
    assert_eq!(rig.starts(2, "t"), Some((0, 5)), "the other history's segments are no copies of these");
    rig.store.clear_hook();
    rig.until_in_sync("t");
    [1, 2].into_iter().for_each(|broker| rig.until_starts(broker, "t", (0, 9)));
    assert_eq!(rig.log(1, "t").epoch_history().starts(), rig.log(2, "t").epoch_history().starts());
}

/// No controller accepts this change, but a broker that was down may miss the steps in between.
#[test]
fn a_topic_that_is_not_tiered_keeps_its_remote_part_as_long_as_the_list_has_it() {
    let rig = with_history(&[]);
    let [resource_name, name] = ["t", "remote.storage.enable"].map(StrBytes::from_static_str);
    let unset = ConfigRecord { resource_type: 2, resource_name, name, value: None };
    rig.quorum.as_ref().unwrap().write(vec![unset.into()]);
    rig.until(|| rig.statistics(1, "t").last_error.is_some());
    assert_eq!(rig.starts(1, "t"), Some((0, 4)));
    rig.lose_list();
    rig.until_starts(1, "t", (4, 4));
    assert_eq!(rig.store.keys().len(), 4 * 3);
}
