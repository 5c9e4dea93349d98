//! Tiered storage.

use std::rc::Rc;
use std::time::Duration;
use thalweg_engine_core::unit::Offset;

use kafka_protocol::error::ResponseError;

use super::Stage;
use crate::check;
use crate::client::{Acks, Batch, Client, Isolation, Route};
use crate::history::{DeletedTopic, Fate, Partition};
use crate::store::StoreFault;
use crate::workload::{create_topic, eventually, producer};

const SETTINGS: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("retention.ms", "-1"), ("local.retention.ms", "100")];

/// Writes several segments, and waits until all replicas have them only in the store.
async fn fill(stage: &mut Stage, partition: &Partition) {
    for _ in 0..20 {
        stage.write(partition).await;
    }
    let cluster = &stage.cluster;
    let end = cluster.history.borrow_mut().of(partition).high_watermark;
    let is_remote = |id| cluster.log(id, partition).is_some_and(|log| log.is_remote(Offset::new(end - 1)));
    let are_remote = cluster.within_ms(30_000, || cluster.brokers().all(is_remote)).await;
    assert!(are_remote, "{partition}: the uploaded segments stay on the disks");
}

/// The new leader has never had the records on its disk. It knows their producer only from the store.
pub async fn a_replica_that_restarts_from_the_store_serves_all_and_knows_duplicates(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = create_topic(&cluster, "t", &[vec![1, 2, 3]], &SETTINGS).await.remove(0);
    stage.write(&partition).await;
    let writer =
        eventually(&mut stage.client, "InitProducerId", async |client| client.init_producer(None).await)
            .await;
    let records = producer::new_records(&stage.client, Fate::Possible);
    let batch = Batch::new(&records, Some((&writer, 0)), cluster.io.wall_clock_ms());
    let offset = stage.client.produce(1, &partition, Acks::All, &batch).await.expect("a write");
    producer::commit(&stage.client, &partition, offset, &records);
    fill(&mut stage, &partition).await;

    cluster.replace_disk(2);
    cluster.sleep_ms(3_000).await;
    cluster.start(2);
    check::settle(&cluster).await;
    cluster.kill(1);
    stage.wait_for_leader(&partition, 2).await;
    let retry = async |client: &mut Client| client.produce(2, &partition, Acks::All, &batch).await;
    assert_eq!(eventually(&mut stage.client, "a retry", retry).await, offset, "the retry is appended again");

    cluster.store.state().inject(StoreFault::Down, None, Duration::from_secs(2));
    let read = stage.client.fetch(Route::to(2), &partition, 0, Isolation::Uncommitted).await;
    assert_eq!(read.err(), Some(ResponseError::UnknownServerError));
    cluster.start(1);
    check::audit(&cluster).await;
    let counts = cluster.store.state().bucket.counts;
    assert!(counts.uploads > 1 && counts.reads > 0 && counts.follower_restarts > 0, "{counts}");
}

/// All brokers lose power before the store returns, so only the list knows of the deletion.
pub async fn a_topic_that_is_deleted_during_an_outage_leaves_no_objects(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = create_topic(&cluster, "t", &[vec![1, 2, 3]], &SETTINGS).await.remove(0);
    fill(&mut stage, &partition).await;
    cluster.history.borrow_mut().partitions.remove(&partition);
    cluster.store.state().inject(StoreFault::Down, None, Duration::from_secs(6));
    let topic = DeletedTopic::before_deletion(&cluster, "t").expect("a topic");
    stage.client.delete_topic("t").await.expect("a deletion");
    cluster.history.borrow_mut().deleted_topics.push(topic);
    cluster.sleep_ms(3_000).await;
    cluster.brokers().for_each(|id| cluster.cut_power(id));
    cluster.brokers().for_each(|id| cluster.start(id));
    let is_gone = || {
        let counts = cluster.store.state().bucket.counts;
        counts.deletions == counts.uploads
    };
    assert!(cluster.within_ms(60_000, is_gone).await, "the restarted brokers leave the objects");
}

/// Broker 1 still counts as alive when the others hear of the deletion, which then ends without it.
pub async fn the_objects_of_a_deleted_topic_go_although_its_only_broker_has_just_failed(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let settings = [&SETTINGS[..], &[("min.insync.replicas", "1")]].concat();
    let partition = create_topic(&cluster, "t", &[vec![1]], &settings).await.remove(0);
    for _ in 0..20 {
        stage.write(&partition).await;
    }
    let is_remote = || cluster.log(1, &partition).is_some_and(|log| log.is_remote(log.end() - 1));
    assert!(cluster.within_ms(30_000, is_remote).await, "{partition} is not uploaded");
    let id = cluster.observer.topic_id("t").expect("a topic");
    cluster.cut_power(1);
    stage.delete_topic("t").await;
    let is_gone = || cluster.store.state().bucket.never_deleted("t", id).is_none();
    assert!(cluster.within_ms(60_000, is_gone).await, "the objects stay while broker 1 is down");
}
