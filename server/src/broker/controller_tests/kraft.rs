//! Admin requests while the KRaft controllers are unavailable or have lost state.

use kafka_protocol::error::ResponseError::RequestTimedOut;
use kafka_protocol::messages::FindCoordinatorRequest;
use thalweg_controller_model::Failover;
use thalweg_messages::metadata::{Record, RemoveTopicRecord, UnregisterBrokerRecord};

use super::*;

#[test]
fn a_request_waits_for_the_election_of_a_controller() {
    let rig = Rig::new(Mode::KRaft);
    let (io, quorum) = (rig.runner.io(0).clone(), rig.quorum.clone().unwrap());
    quorum.depose(Failover::Resigns);
    let election = async move {
        io.sleep(Duration::from_secs(5)).await;
        quorum.elect();
    };
    rig.runner.io(0).spawn("election", election).detach();
    rig.create("t", 2);
    assert_eq!(rig.topics(), [("t".to_owned(), 2)]);
}

#[test]
fn a_topic_that_the_quorum_cannot_commit_is_neither_acknowledged_nor_shown() {
    let rig = Rig::new(Mode::KRaft);
    let quorum = rig.quorum.as_ref().unwrap();
    quorum.stall_commits();
    let request = CreateTopicsRequest::default().with_topics(vec![topic("t", 1, 1)]);
    assert_eq!(rig.call(7, request).topics[0].error_code, RequestTimedOut.code());
    assert_eq!(rig.topics(), []);
    quorum.resume_commits();
    rig.settle();
    assert_eq!(rig.topics(), [("t".to_owned(), 1)]);
}

/// A snapshot from a reformatted quorum looks like this.
#[test]
fn an_image_without_this_brokers_registration_deletes_no_log() {
    let rig = Rig::new(Mode::KRaft);
    rig.create("t", 2);
    let image = rig.brokers[0].metadata.snapshot();
    rig.quorum.as_ref().unwrap().write(vec![
        Record::UnregisterBroker(UnregisterBrokerRecord {
            broker_id: 1,
            broker_epoch: image.brokers()[&1].epoch,
        }),
        Record::RemoveTopic(RemoveTopicRecord { topic_id: image.topic("t").unwrap().id }),
    ]);
    rig.settle();
    assert_eq!(rig.brokers[0].storage.logs().len(), 2);
}

#[test]
fn the_first_broker_of_a_cluster_does_not_create_an_internal_topic_with_one_replica() {
    let created = |settings: &[_]| {
        let rig = Rig::with(Mode::KRaft, settings);
        rig.call(3, FindCoordinatorRequest::default().with_key(text("g")));
        rig.settle();
        rig.topics().len()
    };
    assert_eq!((created(&[]), created(&[("offsets.topic.replication.factor", "1")])), (0, 1));
}
