//! Replicas whose loss must not spread: trimmed, on a disk that is not mounted, or away for longer than compaction remembers.

use std::rc::Rc;

use thalweg_engine_core::io::Driver;
use thalweg_protocol::batch::BatchView;

use super::Stage;
use crate::check;
use crate::client::{Client, Isolation, Route};
use crate::cluster::Cluster;
use crate::history::Partition;
use crate::workload::{COMPACTED_SETTINGS, create_topic, eventually, producer};

impl Stage {
    pub(super) async fn write_row(&mut self, partition: &Partition, row: u8, value: Option<u8>) {
        let write = async |client: &mut Client| producer::write_row(client, partition, row, value).await;
        eventually(&mut self.client, "a write", write).await;
    }

    /// Stops the brokers one by one, so that broker 1 is the last ISR member.
    async fn stop_one_by_one(&self, partition: &Partition) {
        for id in [2, 3] {
            self.cluster.stop(id).await;
        }
        self.wait_for_isr(partition, &[1]).await;
        self.cluster.stop(1).await;
    }
}

pub(super) fn has_former_log(cluster: &Cluster, broker: i32) -> bool {
    let entries = cluster.disk(broker).driver().list_dir("/data0".as_ref()).expect("a log directory");
    entries.iter().any(|entry| entry.name.ends_with("-stray"))
}

/// The audit compares the rows of all replicas.
pub async fn a_deleted_key_stays_deleted_after_a_long_absence(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = create_topic(&cluster, "t", &[vec![1, 3, 2]], &COMPACTED_SETTINGS).await.remove(0);
    stage.write_row(&partition, 1, Some(1)).await;
    cluster.stop(2).await;
    stage.write_row(&partition, 1, None).await;
    for value in 0..60 {
        stage.write_row(&partition, 2, Some(value)).await;
        cluster.sleep_ms(250).await;
    }
    cluster.start(2);
    cluster.sleep_ms(2_000).await;
    check::settle(&cluster).await;
    assert!(cluster.within_ms(5_000, || !has_former_log(&cluster, 2)).await, "the former log stays");
}

/// Its cleaner must not close the gap. The audit compares the rows of all replicas.
pub async fn a_compacted_replica_with_an_emptied_segment_is_copied_again(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = create_topic(&cluster, "t", &[vec![2, 1, 3]], &COMPACTED_SETTINGS).await.remove(0);
    for row in 0..40 {
        stage.write_row(&partition, row % 30, Some(row)).await;
    }
    // In every other run, the segments have been compacted before.
    let is_compacted =
        || cluster.log(1, &partition).is_some_and(|log| log.with_state(|it| it.cleaned().get() > 30));
    assert!(
        cluster.plan.seed.is_multiple_of(2) || cluster.within_ms(30_000, is_compacted).await,
        "no compaction"
    );
    let directory = cluster.log(1, &partition).expect("a replica").directory();
    cluster.stop(1).await;
    let bases = cluster.segment_bases(1, &directory);
    let path = directory.join(format!("{:020}.log", bases[bases.len() / 2]));
    cluster.disk(1).put_file(&path, &[]).expect("a segment");
    cluster.start(1);
    for row in 40..100 {
        stage.write_row(&partition, row, Some(row)).await;
        cluster.sleep_ms(250).await;
    }
}

/// They were served from memory, also once a later pass had forgotten which were aborted.
pub async fn records_that_compaction_has_removed_are_not_served(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = create_topic(&cluster, "t", &[vec![1, 2, 3]], &COMPACTED_SETTINGS).await.remove(0);
    let is_compacted =
        || cluster.log(1, &partition).is_some_and(|log| log.with_state(|it| it.cleaned().get() > 2));
    while !is_compacted() {
        stage.write_row(&partition, 1, Some(1)).await;
        cluster.sleep_ms(50).await;
    }
    let read =
        stage.client.fetch(Route::to(1), &partition, 0, Isolation::Uncommitted).await.expect("a fetch");
    assert!(BatchView::parse(&read.batches).expect("a batch").base_offset() > 0, "the first row is served");
}

/// It has to lead, because no other can. The others keep their records, and it copies them.
pub async fn a_trimmed_last_isr_member_does_not_empty_the_others(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let directory = cluster.log(1, &partition).expect("a replica").directory();
    stage.stop_one_by_one(&partition).await;
    cluster.remove_first_segment(1, &directory).expect("two segments");
    cluster.brokers().for_each(|id| cluster.start(id));
    let is_whole = || cluster.log(1, &partition).is_some_and(|log| log.log_start().get() == 0);
    assert!(cluster.within_ms(60_000, is_whole).await, "broker 1 is not copied again");
}

/// That is how operators free the disks of a whole cluster.
pub async fn replicas_that_are_all_trimmed_go_on_without_a_copy(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let directory = cluster.log(1, &partition).expect("a replica").directory();
    stage.stop_one_by_one(&partition).await;
    let starts =
        cluster.brokers().map(|id| cluster.remove_first_segment(id, &directory).expect("two segments"));
    cluster.history.borrow_mut().of(&partition).deletable_below = starts.max().unwrap_or(0);
    cluster.brokers().for_each(|id| cluster.start(id));
    let is_accepted = |id| cluster.log(id, &partition).is_some_and(|log| !cluster.is_trimmed(id, &log));
    let is_done = || {
        assert!(!cluster.brokers().any(|id| has_former_log(&cluster, id)), "a log is set aside");
        cluster.brokers().all(is_accepted)
    };
    assert!(cluster.within_ms(30_000, is_done).await, "the replicas stay in doubt");
}

/// With `min.insync.replicas=1`, only the absent disk has the last acknowledged records.
pub async fn the_only_isr_member_waits_for_its_disk_if_one_copy_was_enough(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2]).await, Rc::clone(&stage.cluster));
    cluster.stop(2).await;
    stage.write(&partition).await;
    cluster.stop(1).await;
    let disk = cluster.snapshot_disk(1);
    cluster.replace_disk(1);
    cluster.brokers().for_each(|id| cluster.start(id));
    cluster.sleep_ms(15_000).await;
    cluster.mount_disk(1, disk);
}

/// The last ISR member has no external high watermark, so it was not taken for a replica, and nothing remembered its loss.
pub async fn an_older_copy_on_the_last_isr_member_does_not_lead_after_a_start_without_it(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let directory = cluster.log(1, &partition).expect("a replica").directory();
    stage.stop_one_by_one(&partition).await;
    cluster.disk(1).rename(&directory, "/backup").expect("a directory");
    cluster.start(1);
    cluster.sleep_ms(3_000).await;
    cluster.stop(1).await;
    cluster.disk(1).rename("/backup", &directory).expect("a directory");
    let last_base = cluster.segment_bases(1, &directory).pop().expect("a segment");
    let files = cluster.disk(1).driver().list_dir(&directory).expect("a directory");
    for file in files.iter().filter(|file| {
        file.name.as_str() >= format!("{last_base:020}").as_str() && file.name.starts_with('0')
    }) {
        cluster.disk(1).remove(directory.join(&file.name)).expect("a listed file");
    }
    cluster.start(1);
    cluster.sleep_ms(3_000).await;
}
