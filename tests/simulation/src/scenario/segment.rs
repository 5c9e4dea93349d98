//! Segments that are compacted, or sent with sendfile.

use std::rc::Rc;

use super::Stage;
use crate::check;
use crate::client::{Client, Isolation, Route};
use crate::workload::{COMPACTED_SETTINGS, LARGE_SETTINGS, create_topic, eventually, producer};

pub async fn a_replica_that_copies_a_compacted_log_has_every_key(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = create_topic(&cluster, "t", &[vec![1, 2, 3]], &COMPACTED_SETTINGS).await.remove(0);
    for _ in 0..30 {
        stage.write(&partition).await;
    }
    cluster.sleep_ms(10_000).await;
    cluster.replace_disk(2);
    cluster.start(2);
    cluster.sleep_ms(3_000).await;
    check::settle(&cluster).await;
    let fetch =
        async |client: &mut Client| client.fetch(Route::to(2), &partition, 0, Isolation::Uncommitted).await;
    let read = eventually(&mut stage.client, "a fetch", fetch).await;
    assert!((read.records.len() as i64) < read.next_offset, "{partition} is not compacted");
}

pub async fn a_restarted_leader_serves_large_responses_with_sendfile(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = create_topic(&cluster, "t", &[vec![1, 2, 3]], &LARGE_SETTINGS).await.remove(0);
    for _ in 0..8 {
        let write = async |client: &mut Client| producer::write_large(client, &partition).await;
        eventually(&mut stage.client, "a write", write).await;
    }
    cluster.stop(2).await;
    cluster.start(2);
    check::settle(&cluster).await;
    cluster.replace_disk(1);
    stage.wait_for_leader(&partition, 2).await;
    cluster.start(1);
    assert!(
        cluster.within_ms(30_000, || cluster.network.borrow().files_sent > 0).await,
        "no response is sent with sendfile"
    );
}
