//! Requests of clients while etcd is down. Each used to hold its connection until a timeout, or until etcd was back.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest};
use kafka_protocol::protocol::StrBytes;
use thalweg_controller_model::{EtcdFault, Space};

use super::Stage;
use crate::client::Resource;
use crate::workload::create_topic;

pub async fn no_request_waits_for_an_etcd_without_a_quorum(mut stage: Stage) {
    stage.partition(&[1, 2, 3]).await;
    stage.cluster.etcd().begin(EtcdFault::NoLeader);
    stage.cluster.sleep_ms(5_000).await;
    assert_nothing_waits(&mut stage, 1).await;
    stage.cluster.etcd().end(EtcdFault::NoLeader);
    create_topic(&stage.cluster, "afterwards", &[vec![1, 2, 3]], &[("retention.ms", "-1")]).await;
}

/// Only a broker that has tried a write knows that etcd is full.
pub async fn no_request_waits_for_a_full_etcd(mut stage: Stage) {
    stage.partition(&[1, 2, 3]).await;
    stage.cluster.etcd().set_space(Space::Alarm);
    let first = stage.client.alter_setting(3, Resource::Topic("t"), "retention.bytes", "-1").await;
    assert_eq!(first, Err(ResponseError::RequestTimedOut));
    assert_nothing_waits(&mut stage, 3).await;
    stage.cluster.etcd().set_space(Space::Free);
    create_topic(&stage.cluster, "afterwards", &[vec![1, 2, 3]], &[("retention.ms", "-1")]).await;
}

pub async fn an_election_in_etcd_fails_no_request(mut stage: Stage) {
    stage.partition(&[1, 2, 3]).await;
    let cluster = Rc::clone(&stage.cluster);
    cluster.etcd().begin(EtcdFault::NoLeader);
    let _election = stage.cluster.io.spawn("election", async move {
        cluster.sleep_ms(1_000).await;
        cluster.etcd().end(EtcdFault::NoLeader);
    });
    stage.cluster.sleep_ms(100).await;
    assert_eq!(stage.client.alter_setting(1, Resource::Topic("t"), "retention.bytes", "-1").await, Ok(()));
}

/// The audit finds a refused creation or deletion that is carried out later.
async fn assert_nothing_waits(stage: &mut Stage, broker: i32) {
    let (client, timed_out, began) =
        (&mut stage.client, Err(ResponseError::RequestTimedOut), stage.cluster.now());
    stage.cluster.history.borrow_mut().topics.insert("refused".to_owned(), false);
    assert_eq!(client.create_topic("refused", &[vec![1]], &[]).await, timed_out);
    assert_eq!(client.delete_topic("t").await, timed_out);
    assert_eq!(client.alter_setting(broker, Resource::Topic("t"), "retention.ms", "1").await, timed_out);
    assert_eq!(client.elect_preferred_leaders().await, timed_out);
    assert_eq!(client.setting(broker, Resource::Topic("t"), "retention.ms").await, Ok(Some("-1".to_owned())));
    // This creates `__consumer_offsets` automatically.
    let group = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("group"));
    let found = client.call(broker, 3, &group).await.map(|found| found.error_code);
    assert_eq!(found, Ok(ResponseError::CoordinatorNotAvailable.code()));
    let producer = InitProducerIdRequest::default().with_transactional_id(None);
    client.call(broker, 4, &producer).await.expect("InitProducerId gets a response");
    let waited = stage.cluster.now().since(began);
    assert!(waited < Duration::from_millis(900), "the requests have waited for {waited:?}");
}
