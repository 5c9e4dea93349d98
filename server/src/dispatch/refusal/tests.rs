use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, Message};
use thalweg_messages::{AddRaftVoterRequest, UnregisterControllerRequest};
use thalweg_metadata::MetadataImage;

use super::*;
use crate::api::table::FORWARDED;
use crate::api::{Client, find};
use crate::security::{ActiveListener, ListenerSecurity, Session};

fn client() -> Rc<Client> {
    let settings = MetadataImage::sample(1, &[]).config.listeners[0].clone();
    let security = ListenerSecurity { settings, tls: None, token_keys: None };
    Rc::new(Client {
        connection_id: 0,
        peer: "127.0.0.1:1".parse().unwrap(),
        listener: Arc::new(ActiveListener::new(Arc::new(security))),
        last_received: Default::default(),
        session: Session::new(false),
        dialect: Default::default(),
        quota_state: Default::default(),
        affinity: Default::default(),
        gone: Default::default(),
    })
}

/// The body of an error response with REQUEST_TIMED_OUT.
fn timed_out(key: i16, version: i16, frame: Bytes) -> Bytes {
    let (api, client_id, received) = (find(key).unwrap(), Bytes::new(), Default::default());
    let request =
        Request { api, version, correlation_id: 1, client_id, frame, body_at: 0, client: client(), received };
    let refusal = Refusal { error: ResponseError::RequestTimedOut, message: Some("late".into()) };
    let reply = respond(&request, &refusal).unwrap_or_else(|error| panic!("{} {version}: {error}", api.name));
    let Reply::Frame(frame) = reply else { panic!("{reply:?}") };
    frame.pieces[0].slice(8 + usize::from(api.is_flexible(version))..)
}

/// Checks every version that `kafka-protocol` supports, and returns the API key.
fn has_the_error<R: Encodable + Message, A: Decodable + std::fmt::Debug>(
    key: i16,
    request: impl Fn(i16) -> R,
) -> i16 {
    for version in R::VERSIONS.min..=R::VERSIONS.max {
        let mut body = BytesMut::new();
        request(version).encode(&mut body, version).unwrap();
        let response =
            format!("{:?}", A::decode(&mut timed_out(key, version, body.freeze()), version).unwrap());
        assert!(response.contains("error_code: 7"), "{version}: {response}");
    }
    key
}

fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

#[test]
fn every_forwarded_request_can_fail_in_every_version() {
    let deletion = |version| match version {
        6.. => DeleteTopicsRequest::default().with_topics(one()),
        _ => DeleteTopicsRequest::default().with_topic_names(one()),
    };
    let election = elect_leaders_request::TopicPartitions::default().with_partitions(one());
    let checked = [
        has_the_error::<_, CreateTopicsResponse>(19, |_| CreateTopicsRequest::default().with_topics(one())),
        has_the_error::<_, DeleteTopicsResponse>(20, deletion),
        has_the_error::<_, CreateAclsResponse>(30, |_| CreateAclsRequest::default().with_creations(one())),
        has_the_error::<_, DeleteAclsResponse>(31, |_| DeleteAclsRequest::default().with_filters(one())),
        has_the_error::<_, CreatePartitionsResponse>(37, |_| {
            CreatePartitionsRequest::default().with_topics(one())
        }),
        has_the_error::<_, CreateDelegationTokenResponse>(38, |_| CreateDelegationTokenRequest::default()),
        has_the_error::<_, RenewDelegationTokenResponse>(39, |_| RenewDelegationTokenRequest::default()),
        has_the_error::<_, ExpireDelegationTokenResponse>(40, |_| ExpireDelegationTokenRequest::default()),
        has_the_error::<_, ElectLeadersResponse>(43, |_| {
            ElectLeadersRequest::default().with_topic_partitions(Some(vec![election.clone()]))
        }),
        has_the_error::<_, AlterPartitionReassignmentsResponse>(45, |_| {
            AlterPartitionReassignmentsRequest::default()
        }),
        has_the_error::<_, ListPartitionReassignmentsResponse>(46, |_| {
            ListPartitionReassignmentsRequest::default()
        }),
        has_the_error::<_, AlterClientQuotasResponse>(49, |_| {
            AlterClientQuotasRequest::default().with_entries(one())
        }),
        has_the_error::<_, AlterUserScramCredentialsResponse>(51, |_| {
            AlterUserScramCredentialsRequest::default().with_deletions(one())
        }),
        has_the_error::<_, DescribeQuorumResponse>(55, |_| DescribeQuorumRequest::default()),
        has_the_error::<_, UpdateFeaturesResponse>(57, |_| UpdateFeaturesRequest::default()),
        has_the_error::<_, UnregisterBrokerResponse>(64, |_| UnregisterBrokerRequest::default()),
        has_the_error::<_, AddRaftVoterResponse>(80, |_| AddRaftVoterRequest::default()),
        has_the_error::<_, RemoveRaftVoterResponse>(81, |_| RemoveRaftVoterRequest::default()),
        has_the_error::<_, UnregisterControllerResponse>(94, |_| UnregisterControllerRequest::default()),
    ];
    assert_eq!(checked.to_vec(), FORWARDED.iter().map(|api| api.key).collect::<Vec<_>>());
}

/// A Kafka 3.9 controller still supports these versions.
#[test]
fn the_versions_that_kafka_4_has_dropped_can_fail_too() {
    let response = |key, body: &'static [u8]| timed_out(key, 0, Bytes::from_static(body));
    let topic = b"\0\0\0\x01\0\x01t\0\x07";
    assert_eq!(response(19, b"\0\0\0\x01\0\x01t\0\0\0\x01\0\x01\0\0\0\0\0\0\0\0\0\0\0\0"), &topic[..]);
    assert_eq!(response(20, b"\0\0\0\x01\0\x01t\0\0\0\0"), &topic[..]);
    let acl = b"\0\0\0\x01\x02\0\x01t\0\x01u\0\x01*\x02\x03";
    assert_eq!(response(30, acl), &b"\0\0\0\0\0\0\0\x01\0\x07\0\x04late"[..]);
    assert_eq!(response(31, acl), &b"\0\0\0\0\0\0\0\x01\0\x07\0\x04late\0\0\0\0"[..]);
}
