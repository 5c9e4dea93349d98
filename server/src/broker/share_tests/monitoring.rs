//! The metrics of share groups.

use thalweg_metrics::testing::{KAFKA_NAMES, scrape};

use super::member::{ACCEPT, RELEASE};
use super::rig::{Rig, run, run_with};

/// The sum of one series over the shards.
async fn total(rig: &Rig, series: &str) -> u64 {
    let mut sum = 0;
    for shard in &rig.shards {
        let metrics = scrape(&shard.sampler, "/metrics").await;
        sum +=
            metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<u64>().ok()).unwrap();
    }
    sum
}

#[test]
fn deliveries_and_acknowledgements_are_counted() {
    run(async |rig| {
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        assert_eq!(member.fetch(500).await, [(0, 9, 1)]);
        assert_eq!(member.acknowledge(0, 6, ACCEPT).await, None);
        assert_eq!(member.acknowledge(7, 9, RELEASE).await, None);
        assert_eq!(total(&rig, "thalweg_share_acquired_records_total").await, 10);
        assert_eq!(total(&rig, "thalweg_share_acknowledged_records_total{type=\"accept\"}").await, 7);
        assert_eq!(total(&rig, "thalweg_share_acknowledged_records_total{type=\"release\"}").await, 3);
        assert_eq!(total(&rig, "thalweg_share_partitions").await, 1);
    });
}

#[test]
fn deliveries_count_as_bytes_out_under_kafka_names() {
    run_with(&[KAFKA_NAMES], async |rig| {
        rig.produce(1).await;
        rig.shards.iter().for_each(|shard| shard.metrics.set_serving(true));
        assert_eq!(rig.member("a").await.fetch(500).await, [(0, 9, 1)]);
        let sent = total(&rig, "kafka_server_brokertopicmetrics_bytesout_total ").await;
        assert_eq!((sent, sent > 0), (total(&rig, r#"thalweg_topic_size_bytes{topic="work"}"#).await, true));
    });
}
