//! Segments that are damaged or deleted while the checkpoint is intact, so that only a read notices it.

use std::path::PathBuf;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use nix::errno::Errno;
use thalweg_engine_core::io::Driver;
use thalweg_engine_sim::{Fault, OpKind};
use thalweg_protocol::batch::BatchView;

use super::Stage;
use super::standing::has_former_log;
use crate::check;
use crate::client::{Client, Isolation, Route};
use crate::cluster::Cluster;
use crate::history::Partition;
use crate::workload::{COMPACTED_SETTINGS, admin, create_topic, eventually};

/// Stops broker 1. Returns the path of its second segment, and the base offsets of that and the next.
async fn second_segment(cluster: &Cluster, partition: &Partition) -> (PathBuf, [i64; 2]) {
    let directory = cluster.log(1, partition).expect("a replica").directory();
    cluster.stop(1).await;
    let bases = cluster.segment_bases(1, &directory);
    (directory.join(format!("{:020}.log", bases[1])), [bases[1], bases[2]])
}

fn is_in_isr(cluster: &Cluster, partition: &Partition, broker: i32) -> bool {
    cluster.observer.state(partition).is_some_and(|state| state.isr.contains(&broker))
}

/// Consumers skipped the segment's records although two replicas had them. And a restart made a damaged replica lead again.
pub async fn a_leader_that_lacks_a_segment_hands_over_and_is_copied_again(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let (path, [base_offset, _]) = second_segment(&cluster, &partition).await;
    cluster.disk(1).remove(&path).expect("a segment");
    cluster.start(1);
    check::settle(&cluster).await;
    eventually(&mut stage.client, "a read of the missing segment", async |client: &mut Client| {
        let _may_lead_already = client.elect_preferred_leaders().await;
        match client.fetch(Route::to(1), &partition, base_offset, Isolation::Uncommitted).await {
            Ok(_) => panic!("the missing records are skipped"),
            Err(ResponseError::CorruptMessage) => Ok(()),
            Err(error) => Err(error),
        }
    })
    .await;
    stage.wait_for_leader(&partition, 2).await;
    if cluster.plan.seed.is_multiple_of(2) {
        cluster.kill(1);
        cluster.start(1);
    }
    let is_copied = || cluster.disk(1).read_file(&path).is_some() && !has_former_log(&cluster, 1);
    assert!(cluster.within_ms(30_000, is_copied).await, "broker 1 is not copied again");
    assert!(is_in_isr(&cluster, &partition, 1), "the former log is deleted before the replica is in sync");
}

/// One failed read changes nothing. Reads that keep failing are a bad sector, which the other replicas do not have.
pub async fn a_leader_whose_disk_cannot_read_a_segment_hands_over_and_is_copied_again(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let (path, [base_offset, _]) = second_segment(&cluster, &partition).await;
    cluster.start(1);
    check::settle(&cluster).await;
    eventually(&mut stage.client, "an election", async |client| client.elect_preferred_leaders().await).await;
    stage.wait_for_leader(&partition, 1).await;
    cluster.sleep_ms(500).await;
    let damaged = Rc::downgrade(&cluster.log(1, &partition).expect("a replica"));
    let unreadable = Fault::error(Errno::EIO).on(OpKind::Read).path(&path.to_string_lossy());
    let (bad_sector, mut client) = (cluster.disk(1).inject(unreadable), Client::new(&cluster));
    for (pause_ms, leader) in [(3_000, 1), (0, 2)] {
        let read = client.fetch(Route::to(1), &partition, base_offset, Isolation::Uncommitted).await;
        assert_eq!(read.err(), Some(ResponseError::KafkaStorageError));
        cluster.sleep_ms(pause_ms).await;
        stage.wait_for_leader(&partition, leader).await;
    }
    let has_new_log = || cluster.log(1, &partition).is_some_and(|log| Rc::as_ptr(&log) != damaged.as_ptr());
    assert!(cluster.within_ms(30_000, has_new_log).await, "broker 1 keeps its log");
    cluster.disk(1).remove_fault(bad_sector);
    let is_copied = || is_in_isr(&cluster, &partition, 1) && !has_former_log(&cluster, 1);
    assert!(cluster.within_ms(30_000, is_copied).await, "broker 1 is not copied again");
}

/// It stayed damaged until a restart, and no damaged follower could copy from it.
pub async fn the_last_isr_member_forgets_read_errors_that_have_passed(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.stop(2).await;
    cluster.stop(3).await;
    let (path, [base_offset, _]) = second_segment(&cluster, &partition).await;
    cluster.start(1);
    stage.wait_for_leader(&partition, 1).await;
    cluster.sleep_ms(3_000).await;
    let outage = Fault::error(Errno::EIO).on(OpKind::Read).path(&path.to_string_lossy());
    let outage = cluster.disk(1).inject(outage);
    for _ in 0..2 {
        let read =
            Client::new(&cluster).fetch(Route::to(1), &partition, base_offset, Isolation::Uncommitted).await;
        assert_eq!(read.err(), Some(ResponseError::KafkaStorageError));
        cluster.sleep_ms(3_000).await;
    }
    let is_damaged = || cluster.is_damaged(1, &partition);
    assert!(is_damaged(), "the failures do not count");
    cluster.disk(1).remove_fault(outage);
    assert!(cluster.within_ms(5_000, || !is_damaged()).await, "the log stays damaged");
}

pub async fn compaction_takes_a_replica_for_damaged_only_if_its_reads_keep_failing(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = create_topic(&cluster, "t", &[vec![2, 1, 3]], &COMPACTED_SETTINGS).await.remove(0);
    stage.write_row(&partition, 0, Some(0)).await;
    let directory = cluster.log(1, &partition).expect("a replica").directory();
    let path = directory.join(format!("{:020}.log", 0));
    let unreadable = || Fault::error(Errno::EIO).on(OpKind::Read).path(&path.to_string_lossy());
    cluster.disk(1).inject(unreadable().nth(1));
    for row in 1..100 {
        stage.write_row(&partition, row % 5, Some(row)).await;
        cluster.sleep_ms(100).await;
        assert!(!cluster.is_damaged(1, &partition) && !has_former_log(&cluster, 1), "one failure counts");
    }
    let bad_sector = cluster.disk(1).inject(unreadable());
    for row in 100.. {
        if cluster.is_damaged(1, &partition) || has_former_log(&cluster, 1) {
            break;
        }
        assert!(row < 250, "lasting failures do not count");
        stage.write_row(&partition, row % 5, Some(row)).await;
        cluster.sleep_ms(100).await;
    }
    cluster.disk(1).remove_fault(bad_sector);
    let is_copied = || {
        !cluster.is_damaged(1, &partition)
            && is_in_isr(&cluster, &partition, 1)
            && !has_former_log(&cluster, 1)
    };
    assert!(cluster.within_ms(30_000, is_copied).await, "broker 1 is not copied again");
}

/// No follower could copy past the damage, so `acks=all` was refused for good.
pub async fn followers_pass_the_damage_of_the_last_isr_member_once_no_replica_has_those_records(
    mut stage: Stage,
) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let directory = cluster.log(3, &partition).expect("a replica").directory();
    cluster.stop(2).await;
    cluster.stop(3).await;
    stage.wait_for_isr(&partition, &[1]).await;
    let (path, [base_offset, next_base]) = second_segment(&cluster, &partition).await;
    match cluster.plan.seed.is_multiple_of(2) {
        true => cluster.disk(1).corrupt(&path, 64, 1).expect("a segment"),
        false => cluster.disk(1).put_file(&path, &[]).expect("a segment"),
    }
    cluster.replace_disk(2);
    [1, 2].into_iter().for_each(|id| cluster.start(id));
    let has_passed = || cluster.log(2, &partition).is_some_and(|log| log.end().get() > base_offset);
    assert!(!cluster.within_ms(20_000, has_passed).await, "broker 3 has the records");

    cluster.disk(3).rename(directory, "/aside").expect("a directory");
    cluster.start(3);
    let has_handed_over = || cluster.observer.state(&partition).is_some_and(|state| state.leader > 1);
    assert!(cluster.within_ms(60_000, has_handed_over).await, "no follower joins the ISR");
    stage.write(&partition).await;

    // The final check expects every acknowledged record, on all replicas.
    cluster.replace_disk(1);
    cluster.start(1);
    check::settle(&cluster).await;
    eventually(&mut stage.client, "DeleteRecords", async |client: &mut Client| {
        let leader = cluster.observer.state(&partition).expect("a partition").leader;
        admin::delete_below(client, leader, &partition, next_base).await
    })
    .await;
}

/// The damaged replica went on leading, so the partition's groups or transactions had no coordinator.
pub async fn a_coordinator_that_cannot_load_its_log_hands_over(mut stage: Stage) {
    let (partition, cluster) =
        (stage.replicate_coordinator("__transaction_state", "p").await, Rc::clone(&stage.cluster));
    let directory = cluster.log(2, &partition).expect("a replica").directory();
    cluster.stop(2).await;
    let files = cluster.disk(2).driver().list_dir(&directory).expect("a directory");
    let first = files.iter().find(|file| file.name.ends_with(".log")).expect("a segment");
    cluster.disk(2).corrupt(directory.join(&first.name), 64, 1).expect("a listed file");
    cluster.start(2);
    check::settle(&cluster).await;
    cluster.stop(3).await;
    stage.wait_for_leader(&partition, 1).await;
    stage.transactional_producer().await;
    cluster.replace_disk(2);
}

/// Without its commit marker, the transaction stayed open on the new leader, and a later abort hid its records.
pub async fn followers_do_not_skip_a_damaged_transaction_marker(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2]).await, Rc::clone(&stage.cluster));
    let writer = stage.transactional_producer().await;
    let number = stage.transact(&writer, std::slice::from_ref(&partition), 0).await;
    if cluster.plan.seed.is_multiple_of(2) {
        // Then neither neighbour of the marker is transactional.
        stage.write(&partition).await;
    }
    stage.commit_at(3, &writer, number).await.expect("a commit");
    cluster.sleep_ms(1_000).await;
    let log = cluster.log(1, &partition).expect("a replica");
    let (marker, directory) = (log.end().get() - 1, log.directory());
    let path = directory.join(format!("{:020}.log", log.state().active_base().get()));
    drop(log);
    stage.write(&partition).await;
    stage.write(&partition).await;
    cluster.stop(2).await;
    stage.wait_for_isr(&partition, &[1]).await;
    cluster.stop(1).await;
    let bytes = cluster.disk(1).read_file(&path).expect("a segment");
    let mut position = 0;
    while let Some(batch) =
        BatchView::parse(&bytes[position..]).ok().filter(|batch| batch.base_offset() < marker)
    {
        position += batch.total_bytes();
    }
    cluster.disk(1).corrupt(&path, position as u64 + 64, 1).expect("a segment");
    cluster.replace_disk(2);
    [1, 2].into_iter().for_each(|id| cluster.start(id));
    let end = || cluster.log(2, &partition).map_or(0, |log| log.end().get());
    assert!(cluster.within_ms(30_000, || end() >= marker).await, "the follower does not reach the damage");
    assert!(!cluster.within_ms(20_000, || end() > marker).await, "the follower has skipped the marker");

    cluster.stop(1).await;
    cluster.disk(1).put_file(&path, &bytes).expect("room for the segment");
}
