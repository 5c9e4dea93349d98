//! How a leader changes its ISR: when it sends AlterPartition, and how it handles each response.

use kafka_protocol::error::ResponseError::{
    ClusterAuthorizationFailed, FencedLeaderEpoch, InvalidRequest, InvalidUpdateVersion, NotController,
    NotLeaderOrFollower, OperationNotAttempted, StaleBrokerEpoch, UnknownServerError,
    UnknownTopicOrPartition,
};
use thalweg_protocol::control::{LeaderAndIsrPartition, PartitionAlteration};

use super::client::Fetch;
use super::fixture::{Fixture, ISR_EXPIRY, follower, leader, run};
use super::mock::Proposal;

/// The leader, alone in the ISR of epoch 5, proposes broker 2, which has the one record.
async fn propose_expansion(broker: &Fixture) -> Proposal {
    broker.assign(leader(5, &[1])).await;
    broker.append(1).await;
    broker.replicate(2, 1).await;
    broker.controller.next().await
}

/// The leader proposes to remove broker 2, which lacks the one record.
async fn propose_shrink(broker: &Fixture) -> Proposal {
    broker.assign(leader(5, &[1, 2])).await;
    broker.append(1).await;
    broker.replicate(2, 0).await;
    assert!(broker.controller.within(28).await.is_none(), "replica.lag.time.max.ms has not passed");
    broker.controller.within(ISR_EXPIRY - 28).await.unwrap()
}

#[test]
fn a_proposed_member_counts_for_the_high_watermark_and_joins_when_the_controller_agrees() {
    run(async |broker| {
        let proposal = propose_expansion(&broker).await;
        assert_eq!((proposal.request.broker_id, proposal.request.broker_epoch), (1, broker.broker_epoch()));
        let expected = PartitionAlteration {
            index: 0,
            leader_epoch: 5,
            new_isr: vec![1, 2],
            leader_recovery_state: 0,
            partition_epoch: 50,
        };
        assert_eq!(proposal.partitions(), [expected]);
        broker.append(1).await;
        assert_eq!((broker.isr(), broker.log().high_watermark().get()), ((vec![1], 50), 1));
        proposal.accept();
        assert!(broker.controller.is_idle().await);
        assert_eq!(broker.isr(), (vec![1, 2], 51));
    });
}

#[test]
fn a_follower_joins_only_at_the_high_watermark_and_the_start_of_the_epoch() {
    run(async |broker| {
        broker.assign(leader(4, &[1, 3])).await;
        broker.append(3).await;
        broker.assign(leader(5, &[1, 3])).await;
        broker.replicate(2, 2).await;
        assert!(broker.controller.is_idle().await, "the high watermark is 0, and the epoch began at 3");
        broker.append(2).await;
        broker.replicate(3, 5).await;
        broker.replicate(2, 3).await;
        assert!(broker.controller.is_idle().await, "the high watermark is 5");
        broker.replicate(2, 5).await;
        assert_eq!(broker.controller.next().await.isr(), [1, 3, 2]);
    });
}

/// The high watermark must wait for the joining follower. Otherwise the follower is behind again at every
/// fetch, for as long as producers write.
#[test]
fn a_follower_that_keeps_pace_with_a_busy_leader_joins() {
    for isr in [&[1][..], &[1, 3]] {
        run(async move |broker| {
            broker.assign(leader(5, isr)).await;
            for offset in 0..4 {
                broker.append(1).await;
                if isr.contains(&3) {
                    broker.replicate(3, offset + 1).await;
                }
                broker.replicate(2, offset).await;
            }
            assert_eq!(broker.controller.next().await.isr(), [isr, &[2]].concat());
        });
    }
}

#[test]
fn a_follower_that_dies_just_before_it_joins_holds_the_high_watermark_only_for_a_while() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        for offset in 0..2 {
            broker.append(1).await;
            broker.replicate(2, offset).await;
        }
        broker.append(1).await;
        assert_eq!(broker.log().high_watermark().get(), 2);
        broker.pause(ISR_EXPIRY).await;
        assert_eq!(broker.log().high_watermark().get(), 3);
    });
}

#[test]
fn a_lagging_member_counts_until_the_controller_has_removed_it() {
    run(async |broker| {
        let proposal = propose_shrink(&broker).await;
        assert_eq!(proposal.isr(), [1]);
        proposal.refuse_partitions(UnknownServerError);
        let retry = broker.controller.next().await;
        assert_eq!(
            (retry.isr(), broker.isr().0, broker.log().high_watermark().get()),
            (&[1][..], vec![1, 2], 0)
        );
        retry.accept();
        broker.pause(1).await;
        assert_eq!((broker.isr(), broker.log().high_watermark().get()), ((vec![1], 51), 1));
    });
}

#[test]
fn a_member_leaves_if_it_never_fetches_or_never_catches_up_but_not_for_being_idle() {
    for (behavior, leaves) in
        [("silent", true), ("slow", true), ("idle at the end", false), ("keeping pace", false)]
    {
        run(async move |broker| {
            broker.assign(leader(5, &[1, 2])).await;
            if behavior == "idle at the end" {
                broker.replicate(2, 0).await;
            }
            for round in 0..10 {
                if matches!(behavior, "slow" | "keeping pace") {
                    broker.append(2).await;
                    broker.replicate(2, if leaves { round } else { 2 * round }).await;
                }
                broker.pause(5).await;
            }
            let proposed = broker.controller.within(1).await.map(|proposal| proposal.isr().to_vec());
            assert_eq!(proposed, leaves.then(|| vec![1]), "{behavior}");
        });
    }
}

/// See KAFKA-14010.
#[test]
fn a_proposal_is_retried_after_every_failure_of_its_request() {
    run(async |broker| {
        let mut proposal = propose_expansion(&broker).await;
        let first = proposal.request.clone();
        let of_request = [NotController, StaleBrokerEpoch, ClusterAuthorizationFailed, UnknownServerError];
        let of_partition = [NotLeaderOrFollower, UnknownServerError];
        let responses = of_request.map(|error| Some((error.code(), None))).into_iter();
        let responses = responses.chain(of_partition.map(|error| Some((0, Some(error.code())))));
        // Also test a response without the partition, and a lost connection.
        for response in responses.chain([Some((0, None)), None]) {
            match response {
                Some((error_code, of_partitions)) => proposal.respond(error_code, of_partitions),
                None => drop(proposal),
            }
            proposal = broker.controller.next().await;
            assert_eq!((&proposal.request, broker.isr().0), (&first, vec![1]), "after {response:?}");
        }
        proposal.accept();
        broker.pause(1).await;
        assert_eq!(broker.isr(), (vec![1, 2], 51));
    });
}

/// An earlier attempt may have succeeded (KAFKA-14144), or the controller may be a deposed one (KAFKA-14154). Kafka 3.2.0 gives up.
#[test]
fn a_proposal_that_is_refused_as_stale_stays_pending_and_is_retried() {
    for error in [FencedLeaderEpoch, InvalidUpdateVersion, UnknownTopicOrPartition, InvalidRequest] {
        run(async move |broker| {
            propose_expansion(&broker).await.refuse_partitions(error);
            broker.controller.next().await.refuse_partitions(error);
            broker.pause(ISR_EXPIRY).await;
            broker.append(1).await;
            assert_eq!((broker.isr().0, broker.log().high_watermark().get()), (vec![1], 1), "{error}");
        });
    }
}

#[test]
fn a_leader_whose_response_was_lost_learns_its_isr_from_the_metadata() {
    run(async |broker| {
        drop(propose_expansion(&broker).await);
        broker.update_metadata(&LeaderAndIsrPartition { partition_epoch: 51, ..leader(5, &[1, 2]) }).await;
        broker.controller.next().await.refuse_partitions(InvalidUpdateVersion);
        assert!(broker.controller.is_idle().await);
        assert_eq!(broker.isr(), (vec![1, 2], 51));
    });
}

#[test]
fn a_proposal_that_was_not_attempted_is_made_again_only_after_another_fetch() {
    run(async |broker| {
        propose_expansion(&broker).await.refuse_partitions(OperationNotAttempted);
        assert!(broker.controller.is_idle().await);
        assert_eq!(broker.isr(), (vec![1], 50));
        broker.replicate(2, 1).await;
        assert_eq!(broker.controller.next().await.isr(), [1, 2]);
    });
}

#[test]
fn a_partition_has_one_proposal_at_a_time() {
    run(async |broker| {
        let first = propose_expansion(&broker).await;
        broker.replicate(3, 1).await;
        assert!(broker.controller.is_idle().await);
        first.accept();
        let second = broker.controller.next().await;
        assert_eq!((second.isr(), second.partitions()[0].partition_epoch), (&[1, 2, 3][..], 51));
    });
}

#[test]
fn a_broker_has_one_request_in_flight_and_batches_the_waiting_proposals() {
    run(async |broker| {
        let first = propose_expansion(&broker).await;
        broker.assign(LeaderAndIsrPartition { index: 1, ..leader(5, &[1]) }).await;
        broker.fetch(Fetch { index: 1, ..Fetch::by(3, 0) }).await.unwrap();
        assert!(broker.controller.is_idle().await);
        first.respond(NotController.code(), None);
        let second = broker.controller.next().await;
        let proposed: Vec<_> =
            second.partitions().iter().map(|one| (one.index, one.new_isr.clone())).collect();
        assert_eq!(proposed, [(0, vec![1, 2]), (1, vec![1, 3])]);
    });
}

#[test]
fn a_response_from_before_a_new_leader_epoch_changes_nothing() {
    run(async |broker| {
        let proposal = propose_shrink(&broker).await;
        // Use a partition epoch by which the response does not look stale, so only the leader epoch can reveal it.
        broker.assign(LeaderAndIsrPartition { partition_epoch: 50, ..leader(6, &[1, 2]) }).await;
        proposal.accept();
        assert!(broker.controller.is_idle().await);
        assert_eq!((broker.isr(), broker.log().high_watermark().get()), ((vec![1, 2], 50), 0));
    });
}

/// A response has one entry per partition, so two proposals in one request would both match it.
#[test]
fn a_proposal_of_a_new_epoch_replaces_the_one_that_is_being_retried() {
    run(async |broker| {
        let old = propose_expansion(&broker).await;
        broker.assign(leader(6, &[1])).await;
        broker.replicate(3, 1).await;
        old.respond(NotController.code(), None);
        let new = broker.controller.next().await;
        assert_eq!((new.isr(), new.partitions()[0].leader_epoch), (&[1, 3][..], 6));
        new.accept();
        assert!(broker.controller.is_idle().await);
        assert_eq!(broker.isr(), (vec![1, 3], 61));
    });
}

#[test]
fn a_former_leader_does_not_retry_a_proposal_that_was_refused() {
    for error in [FencedLeaderEpoch, UnknownServerError] {
        run(async move |broker| {
            let proposal = propose_expansion(&broker).await;
            broker.assign(follower(6)).await;
            proposal.refuse_partitions(error);
            assert!(broker.controller.is_idle().await, "{error}");
        });
    }
}

/// See KIP-704.
#[test]
fn a_leader_that_was_elected_uncleanly_reports_that_it_has_recovered() {
    run(async |broker| {
        broker.assign(LeaderAndIsrPartition { leader_recovery_state: 1, ..leader(5, &[1]) }).await;
        let proposal = broker.controller.next().await;
        assert_eq!((proposal.isr(), proposal.partitions()[0].leader_recovery_state), (&[1][..], 0));
    });
}
