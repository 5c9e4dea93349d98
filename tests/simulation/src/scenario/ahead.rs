//! Fetching ahead: follower 2 goes on fetching from leader 1 while its commit does not end.

use super::Stage;
use crate::client::Acks;
use crate::history::Partition;
use crate::missed_restart::stall_commits;
use crate::workload::producer;

/// Each response has one batch, and so counts as cut short.
pub const SETTINGS: [(&str, &str); 1] = [("replica.fetch.max.bytes", "1")];

pub async fn what_a_follower_has_not_committed_is_not_replicated(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    let stored = stall_follower(&stage, &partition).await;
    assert!(write(&mut stage, &partition).await > stored, "the follower receives the batch");
    let leader = stage.cluster.log(1, &partition).expect("a replica");
    assert_eq!(leader.high_watermark().get(), stored);
    stage.cluster.cut_power(2);
}

pub async fn a_follower_is_at_most_one_response_ahead_of_its_commits(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    stall_follower(&stage, &partition).await;
    // The second batch is at the leader by the time the follower asks for it.
    stage.block(1, 2);
    write(&mut stage, &partition).await;
    let first_end = stage.cluster.log(1, &partition).expect("a replica").end().get();
    write(&mut stage, &partition).await;
    stage.unblock(1, 2);
    stage.cluster.sleep_ms(1_000).await;
    assert_eq!(stage.cluster.log(2, &partition).expect("a replica").end().get(), first_end);
    stage.cluster.cut_power(2);
}

/// Returns the end of the follower's log.
async fn stall_follower(stage: &Stage, partition: &Partition) -> i64 {
    stage.cluster.sleep_ms(100).await;
    stall_commits(&stage.cluster, 2);
    stage.cluster.log(2, partition).expect("a replica").committed().get()
}

/// Returns the end of the follower's log, once that has had time to fetch.
async fn write(stage: &mut Stage, partition: &Partition) -> i64 {
    producer::write(&mut stage.client, partition, Acks::Leader).await.expect("a write");
    stage.cluster.sleep_ms(300).await;
    stage.cluster.log(2, partition).expect("a replica").end().get()
}
