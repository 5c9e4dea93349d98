//! Whether a KRaft controller may elect this broker's replica although it is not in the ISR (KIP-966). Pure.

use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::{MetadataImage, Partition, directory};

/// Whether the controller may elect a replica that is outside the ISR. With ZooKeeper all fields are false.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Electability {
    /// The replica is an eligible leader replica or the last known leader: the controller elects it when the
    /// ISR is empty.
    pub is_fallback_leader: bool,
    /// The replica is such a candidate, and no other broker is in the ISR or among the eligible leader replicas.
    pub is_last_fallback_leader: bool,
    /// The replica's directory is recorded as lost, which keeps the controller from electing it.
    pub is_marked_lost: bool,
    /// The replica is marked as lost and another broker leads, so it can copy the leader's log without being
    /// elected halfway.
    pub may_rebuild: bool,
    /// A reassignment is adding the replica. If it were the only ISR member, the controller would complete that reassignment
    /// with its next change of the partition, and so remove other replicas and keep no eligible one.
    pub would_replace_others: bool,
    /// The replica is in that state: it has been elected, and is the only ISR member.
    pub is_replacing_others: bool,
}

impl Electability {
    pub(crate) fn of(image: &MetadataImage, id: PartitionId) -> Electability {
        let state = image.partition_state(id);
        state.map(|state| Electability::in_partition(state, image.broker.id)).unwrap_or_default()
    }

    fn in_partition(state: &Partition, broker_id: i32) -> Electability {
        let placement = &state.placement;
        let is_fallback_leader =
            placement.elr.contains(&broker_id) || placement.last_known_elr.contains(&broker_id);
        let is_only_candidate = placement.isr.iter().chain(&placement.elr).all(|id| *id == broker_id);
        let is_marked_lost = placement.directory_of(broker_id) == Some(directory::LOST);
        let may_rebuild = is_marked_lost && state.has_leader() && state.leader != broker_id;
        // A reassignment that lowers the replication factor waits until all remaining replicas are in the ISR.
        let removed = placement.removing.len();
        let is_ready = removed == 1 || removed > 1 && removed + 1 == placement.replicas.len();
        let stays = |id: &i32| placement.replicas.contains(id) && !placement.removing.contains(id);
        let would_replace_others = placement.adding == [broker_id]
            && is_ready
            && !placement.elr.iter().any(|id| *id != broker_id && stays(id));
        Electability {
            would_replace_others,
            is_replacing_others: would_replace_others
                && state.leader == broker_id
                && placement.isr == [broker_id],
            is_fallback_leader,
            is_last_fallback_leader: is_fallback_leader && is_only_candidate,
            is_marked_lost,
            may_rebuild,
        }
    }
}
