//! The classic side of the conversion to and from a consumer group (KIP-848).

use super::action::Clock;
use super::state::{Group, Limits};
use crate::group::consumer::{ClassicState, Downgrade};

impl Group {
    /// The state that a consumer group takes over in an upgrade.
    pub(crate) fn to_state(&self) -> ClassicState {
        let protocols = self.members.values().map(|member| member.protocols.clone()).collect();
        ClassicState { metadata: self.metadata(None), protocols }
    }

    /// Creates the classic group that replaces a consumer group with only classic members. Each member starts
    /// a new session.
    pub(crate) fn downgraded(
        limits: Limits,
        Downgrade { state, rebalance }: Downgrade,
        clock: Clock,
    ) -> Group {
        let members = state.metadata.members.clone();
        let mut group = Group::loaded(limits, Some(state.metadata), clock);
        // A record has only the selected protocol, but the next rebalance may select another.
        for (member, protocols) in members.iter().zip(state.protocols) {
            let id = member.member_id.as_bytes();
            group.update(id, protocols, member.rebalance_timeout_ms, member.session_timeout_ms);
        }
        if rebalance {
            // No request is waiting yet, so there are no actions.
            group.prepare_if_possible(clock, &mut Vec::new());
        }
        group
    }
}
