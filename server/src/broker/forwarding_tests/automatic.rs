//! Automatic topic creation for several clients at once.

use thalweg_metadata::{Caller, CreationFault, TopicSpec};

use super::*;

/// Starts to create the topic `t`. The task returns the error, if any.
fn create(rig: &Rc<Rig>, user: &str, replication_factor: i16) -> Task<Option<CreationFault>> {
    let (principal, address) = (format!("User:{user}"), "127.0.0.1".parse().unwrap());
    let caller = Caller { principal, is_delegated: false, address, client_id: String::new() };
    let spec = TopicSpec { replication_factor, ..TopicSpec::with_defaults("t".to_owned()) };
    let shard = Rc::clone(&rig.shard);
    rig.io.spawn("client", async move {
        let mut results =
            shard.control_plane.forwarding().unwrap().auto_create_topics_for(caller, vec![spec]).await;
        results.remove(0).err().map(|error| error.fault)
    })
}

/// The model has no ACLs, so too many replicas stand in for a missing permission.
#[test]
fn a_client_does_not_get_the_error_of_another_clients_attempt() {
    run(async |rig| {
        let (first, same, other) = (create(&rig, "a", 5), create(&rig, "a", 5), create(&rig, "b", 1));
        let refusal = first.await;
        assert!(refusal.is_some() && refusal != Some(CreationFault::InProgress));
        assert_eq!((same.await, other.await), (refusal, Some(CreationFault::InProgress)));
        let (first, other) = (create(&rig, "b", 1), create(&rig, "a", 5));
        assert_eq!((first.await, other.await), (None, None), "a success is shared");
    });
}
