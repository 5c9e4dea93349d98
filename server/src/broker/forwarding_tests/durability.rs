//! Storing a new topic's `durability` takes a second metadata write, which may fail or outlast the client's connection.

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::log::Durability;

use super::*;

fn durability(rig: &Rig) -> Option<Durability> {
    rig.shard.metadata.image().topic("t").map(|topic| topic.config.log.durability)
}

/// Starts the creation, and stalls the quorum between the topic and its durability.
async fn half_created(rig: &Rc<Rig>) -> Task<i16> {
    let creation = rig.create("t", Some("disk"));
    rig.until(|| rig.quorum.state().topics.contains_key("t")).await;
    rig.quorum.stall_commits();
    creation
}

#[test]
fn the_durability_is_in_effect_when_the_creation_is_acknowledged() {
    run(async |rig| {
        rig.quorum.lateness.set((1.0, Duration::from_millis(300)));
        assert_eq!(rig.create("t", Some("disk")).await, 0);
        assert_eq!(durability(&rig), Some(Durability::Disk));
    });
}

#[test]
fn a_creation_whose_durability_is_not_stored_fails_with_an_error_that_clients_do_not_retry() {
    run(async |rig| {
        assert_eq!(half_created(&rig).await.await, ResponseError::UnknownServerError.code());
        assert_eq!(durability(&rig), Some(Durability::Os));
    });
}

#[test]
fn the_durability_is_stored_although_the_client_has_gone_and_the_controller_has_changed() {
    run(async |rig| {
        drop(half_created(&rig).await);
        rig.quorum.depose(thalweg_controller_model::Failover::Crashes);
        rig.pause(3).await;
        assert_ne!(durability(&rig), Some(Durability::Disk));
        rig.quorum.resume_commits();
        rig.quorum.elect();
        rig.until(|| durability(&rig) == Some(Durability::Disk)).await;
    });
}
