//! Metrics under Kafka's names, where the ISR and the replicas change within a leader epoch.

use thalweg_messages::metadata::{PartitionChangeRecord, PartitionRecord};
use thalweg_metrics::testing::KAFKA_NAMES;

use super::super::fixture::ISR_EXPIRY;
use super::super::kafka_metrics::ISR_CHANGES;
use super::fixture::{Setup, isr_change, partition, run_with, topic};

fn setup() -> Setup {
    Setup { broker: &[KAFKA_NAMES], ..Setup::default() }
}

#[test]
fn a_leader_counts_its_own_isr_changes_and_not_those_of_the_controller() {
    run_with(setup(), async |broker| {
        broker.write(topic(partition(1, &[1, 2, 3]), &[])).await;
        broker.write(vec![isr_change(&[1]).into()]).await;
        let scraped = broker.scrape().await;
        assert_eq!(
            (scraped.all(ISR_CHANGES), scraped.get("underreplicatedpartitions")),
            ([0, 0, 0], Some(1))
        );
        broker.report(2, 0).await;
        broker.pause(1).await;
        assert_eq!(broker.scrape().await.all(ISR_CHANGES), [0, 1, 0]);
        broker.append(1).await;
        broker.pause(ISR_EXPIRY).await;
        assert_eq!(broker.scrape().await.all(ISR_CHANGES), [1, 1, 0]);
    });
}

#[test]
fn a_reassignment_that_begins_within_the_epoch_does_not_make_its_partition_under_replicated() {
    run_with(setup(), async |broker| {
        let all = partition(1, &[1, 2]);
        let directories = Some(all.directories.clone());
        let two = PartitionRecord { replicas: vec![1, 2], directories: all.directories[..2].to_vec(), ..all };
        broker.write(topic(two, &[])).await;
        let (replicas, adding_replicas) = (Some(vec![1, 2, 3]), Some(vec![3]));
        broker
            .write(vec![
                PartitionChangeRecord { replicas, adding_replicas, directories, ..isr_change(&[1, 2]) }
                    .into(),
            ])
            .await;
        assert_eq!(broker.scrape().await.all(["underreplicatedpartitions", "reassigningpartitions"]), [0, 1]);
    });
}
