//! Share sessions, and requests that are refused.

use kafka_protocol::error::ResponseError::{self, *};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::format::metadata_record::PartitionChangeRecord;
use thalweg_messages::{ShareFetchRequest, ShareFetchResponse};
use thalweg_metrics::ConnectionCounts;
use uuid::Uuid;

use super::member::{ACCEPT, error, got};
use super::rig::{batch, run, run_with};
use crate::bounds::AFFINITY_REQUESTS_MIN;

fn errors(response: &ShareFetchResponse) -> Vec<Option<ResponseError>> {
    response.responses.iter().flat_map(|topic| &topic.partitions).map(|one| error(one.error_code)).collect()
}

#[test]
fn the_end_of_a_session_or_of_its_connection_frees_its_records() {
    run(async |rig| {
        rig.produce(1).await;
        let (mut first, mut second, mut third) =
            (rig.member("a").await, rig.member("b").await, rig.member("c").await);
        assert_eq!((first.fetch(10).await, third.fetch(10).await), (vec![(0, 9, 1)], vec![]));
        first.close().await;
        assert_eq!(second.fetch(10).await, [(0, 9, 2)]);
        drop(second);
        assert_eq!(third.fetch(10).await, [(0, 9, 3)]);
        drop((first, third));
        rig.pause(1).await;
        assert_eq!(
            (rig.shards[0].share_partitions.sessions().count(), rig.total(|s| s.partitions as u64)),
            (0, 0)
        );
    });
}

#[test]
fn a_session_survives_the_move_of_its_connection_and_ends_with_it_there() {
    run(async |rig| {
        let mut member = rig.member("a").await;
        rig.pause(1).await;
        let connection_shard = || rig.shards.iter().position(|shard| shard.connections.open() == 1).unwrap();
        let (before, topic) = (connection_shard(), member.topic);
        let owner = |index| rig.shards[0].owning_shard(thalweg_engine_core::id::PartitionId { topic, index });
        member.partitions = vec![i32::from(usize::from(owner(0).0) == before)];
        rig.append(member.partitions[0], batch(0, 10, b"v").build()).await;
        assert_eq!(member.fetch(10).await, [(0, 9, 1)]);
        for _ in 0..=AFFINITY_REQUESTS_MIN {
            assert_eq!(member.fetch_with(|fetch| fetch.max_wait_ms = 0).await.error_code, 0);
        }
        assert_ne!(connection_shard(), before);
        assert_eq!(member.acknowledge(0, 4, ACCEPT).await, None);
        let mut other = rig.member("b").await;
        other.partitions = std::mem::take(&mut member.partitions);
        drop(member);
        assert_eq!(other.fetch(10).await, [(5, 9, 2)]);
    });
}

#[test]
fn a_member_that_opens_a_new_session_keeps_its_records() {
    run(async |rig| {
        rig.produce(1).await;
        let (mut old, mut new) = (rig.member("a").await, rig.member("a").await);
        old.fetch(10).await;
        assert_eq!(new.fetch(10).await, []);
        drop(old);
        rig.pause(1).await;
        assert_eq!(new.acknowledge(0, 9, ACCEPT).await, None);
    });
}

#[test]
fn a_session_beyond_the_limit_is_refused_after_the_wait() {
    run(async |rig| {
        let mut members = Vec::new();
        for id in ["a", "b", "c", "d"] {
            members.push(rig.member(id).await);
            members.last_mut().unwrap().fetch(1).await;
        }
        let mut late = rig.member("e").await;
        let (response, ms) = rig.time(late.fetch_with(|_| ())).await;
        assert_eq!((error(response.error_code), ms / 100), (Some(ShareSessionLimitReached), 10));
        members[0].close().await;
        assert_eq!(late.fetch_with(|fetch| fetch.share_session_epoch = 0).await.error_code, 0);
    });
}

#[test]
fn invalid_requests_get_kafkas_errors() {
    run(async |rig| {
        let mut member = rig.member("a").await;
        let mistakes: [(fn(&mut ShareFetchRequest), _); 8] = [
            (|fetch| fetch.group_id = None, InvalidRequest),
            (|fetch| fetch.member_id = Some(StrBytes::new()), InvalidRequest),
            (|fetch| fetch.member_id = Some(StrBytes::from_string("m".repeat(37))), InvalidRequest),
            (|fetch| fetch.is_renew_ack = true, InvalidRequest),
            (|fetch| fetch.share_acquire_mode = 2, InvalidRequest),
            (
                |fetch| fetch.topics[0].partitions[0].acknowledgement_batches.push(Default::default()),
                InvalidRequest,
            ),
            (|fetch| fetch.share_session_epoch = 1, ShareSessionNotFound),
            (|fetch| fetch.share_session_epoch = -1, ShareSessionNotFound),
        ];
        for (at, (mistake, expected)) in mistakes.into_iter().enumerate() {
            member.epoch = 0;
            assert_eq!(error(member.fetch_with(mistake).await.error_code), Some(expected), "mistake {at}");
        }
        member.epoch = 0;
        assert_eq!(member.acknowledge(0, 0, ACCEPT).await, Some(InvalidShareSessionEpoch));
        (member.epoch, member.partitions) = (0, vec![2, -1]);
        assert_eq!(errors(&member.fetch_with(|_| ()).await), [Some(UnknownTopicOrPartition); 2]);
        member.partitions = vec![0];
        assert_eq!(member.acknowledge(0, 0, ACCEPT).await, Some(UnknownTopicOrPartition), "never fetched");
        (member.epoch, member.topic) = (0, Uuid::from_u128(99));
        assert_eq!(errors(&member.fetch_with(|_| ()).await), [Some(UnknownTopicId)]);
    });
}

#[test]
fn a_long_group_id_is_not_copied_for_thousands_of_partitions() {
    run(async |rig| {
        let mut member = rig.member("a").await;
        member.partitions = (0..2000).collect();
        let mut request = member.request(1, None);
        request.group_id = Some(StrBytes::from_string("g".repeat(30_000)));
        assert!(member.peer.client_request::<ShareFetchResponse>(78, 2, &request).await.is_err());
        rig.pause(1).await;
        assert_eq!(rig.shards[0].share_partitions.sessions().count(), 0);
    });
}

#[test]
fn a_group_without_share_state_gets_an_error_until_it_has_one() {
    run(async |rig| {
        rig.produce(1).await;
        rig.shards[0].share_state.delete(&rig.key(0)).await.unwrap();
        let mut member = rig.member("a").await;
        assert_eq!(errors(&member.fetch_with(|_| ()).await), [Some(UnknownServerError)]);
        rig.shards[0].share_state.initialize(&rig.key(0), 2, 4).await.unwrap();
        assert_eq!(got(&member.fetch_with(|_| ()).await), [(4, 9, 1)]);
    });
}

/// A ShareFetch has no leader epoch, and the replica may not have been told that it has lost its role.
#[test]
fn a_leader_that_the_metadata_shows_as_replaced_delivers_nothing() {
    run(async |rig| {
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        let moved =
            PartitionChangeRecord { leader: Some(2), ..PartitionChangeRecord::of(rig.topic_id("work"), 0) };
        rig.shards[0].metadata.apply(&[moved.into()]).unwrap();
        assert_eq!(errors(&member.fetch_with(|_| ()).await), [Some(NotLeaderOrFollower)]);
    });
}

#[test]
fn without_acls_nothing_is_fetched_or_acknowledged() {
    run_with(&[("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer")], async |rig| {
        let mut member = rig.member("a").await;
        assert_eq!(error(member.fetch_with(|_| ()).await.error_code), Some(GroupAuthorizationFailed));
        assert_eq!(member.acknowledge(0, 0, ACCEPT).await, Some(GroupAuthorizationFailed));
    });
}
