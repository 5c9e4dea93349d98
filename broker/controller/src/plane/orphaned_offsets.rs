//! Removes the committed offsets of topics whose deletion the previous group coordinator has missed.
//!
//! A coordinator removes them when the controller announces the deletion, which a failed broker never hears. Its successor finds the
//! deletion marks in the store: the controller keeps them until the leaders of `__consumer_offsets` have taken their roles.

use std::collections::HashSet;
use std::rc::Rc;

use thalweg_metadata::OFFSETS_TOPIC;
use thalweg_protocol::control::LeaderAndIsrRequest;
use thalweg_runtime::{CONTROLLER_SHARD, detached_call_on};

use super::member::ClusterMember;
use crate::bounds::REFRESH_MAX;

/// Starts the removal if `request`, which has been applied, makes this broker a group coordinator.
pub(super) async fn remove(member: &Rc<ClusterMember>, request: &LeaderAndIsrRequest) {
    let broker = member.metadata.image().broker.id;
    let offsets = request.topics.iter().filter(|topic| topic.name == OFFSETS_TOPIC);
    if !offsets.flat_map(|topic| &topic.partitions).any(|role| role.leader == broker) {
        return;
    }
    let started = detached_call_on(member, CONTROLLER_SHARD, |there| async move {
        // The response does not wait for a store that is down.
        let marked =
            there.io.timeout(REFRESH_MAX, there.cluster.get()?.topics_being_deleted()).await.ok()?.ok()?;
        let host = there.host()?;
        let here = Rc::clone(&there);
        let removal = async move {
            // The deletion of a topic that is in the image is still to be announced.
            let is_announced = |name: &String| here.metadata.image().topic(name).is_none();
            let deleted: HashSet<String> = marked.into_iter().filter(is_announced).collect();
            if !deleted.is_empty() {
                host.topics_deleted(deleted).await;
            }
        };
        there.io.spawn("offsets of deleted topics", removal).detach();
        Some(())
    });
    // Otherwise the offsets stay until they expire.
    let _started = started.await;
}
