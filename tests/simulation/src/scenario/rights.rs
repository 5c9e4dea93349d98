//! ACLs on a broker that may have missed their changes.

use kafka_protocol::error::ResponseError;
use thalweg_metadata::OFFSETS_TOPIC;

use super::Stage;
use crate::client::Client;
use crate::workload::eventually;

/// Everything is allowed, except on a topic that has an ACL.
pub const SETTINGS: [(&str, &str); 2] = [
    ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
    ("allow.everyone.if.no.acl.found", "true"),
];

/// A denial is fatal to a client.
pub async fn a_broker_that_is_cut_off_denies_nothing(mut stage: Stage) {
    let partition = stage.partition(&[3, 1, 2]).await;
    let commit = async |client: &mut Client| client.commit_offset("g", &partition, 1).await;
    eventually(&mut stage.client, "a commit", commit).await;
    stage.replicate_coordinator(OFFSETS_TOPIC, "g").await;
    stage.client.create_acl(3, &partition.topic).await.expect("an ACL");
    stage.cluster.sleep_ms(1_000).await;
    let denied = stage.client.commit_offset_at(3, "g", None, &partition, 2).await;
    assert_eq!(denied, Err(ResponseError::TopicAuthorizationFailed));
    [1, 2].into_iter().for_each(|other| stage.block(other, 3));
    stage.cluster.sleep_ms(3_000).await;
    let closed = stage.client.commit_offset_at(3, "g", None, &partition, 2).await;
    assert_eq!(closed, Err(ResponseError::NetworkException));
    [1, 2].into_iter().for_each(|other| stage.unblock(other, 3));
    let allow = async |client: &mut Client| client.delete_acls(1, &partition.topic).await;
    eventually(&mut stage.client, "the ACL's deletion", allow).await;
    eventually(&mut stage.client, "a commit", commit).await;
}
