//! Proposes another ISR to the controller, and applies its response.

use std::rc::Rc;

use super::{Alteration, Replica, Role, eligibility};
use crate::bounds::{CONTROLLER_PAUSE, STALE_PROPOSAL_PAUSE};
use crate::metadata::IsrOutcome;
use crate::shard::ServerShard;

/// Asks for `alteration`. Until that is answered, who is to come counts, and who is to go still does.
pub(super) fn ask(shard: &Rc<ServerShard>, replica: &Rc<Replica>, alteration: Alteration) {
    if let Role::Leads(leadership) = &mut *replica.role.borrow_mut() {
        leadership.ask(&alteration);
    }
    replica.show(shard.io.recent());
    let (here, replica) = (Rc::clone(shard), Rc::clone(replica));
    shard.io.spawn("in-sync replicas", wait_for_answer(here, replica, alteration)).detach();
}

async fn wait_for_answer(shard: Rc<ServerShard>, replica: Rc<Replica>, alteration: Alteration) {
    let assignment = || match &*replica.role.borrow() {
        Role::Leads(leadership) => {
            Some(leadership.assignment().clone()).filter(|now| now.leader_epoch == alteration.leader_epoch)
        }
        Role::Follows { .. } => None,
    };
    let answer = loop {
        match shard.control_plane.alter_isr(replica.name.clone(), alteration.clone()).await {
            IsrOutcome::Current(isr, partition_epoch) => break Some((isr, partition_epoch)),
            IsrOutcome::NotAttempted => break None,
            // An earlier attempt may have succeeded, and the new member may lead by now: it goes on counting until the
            // controller says what is true (KAFKA-14144). Or the controller is the one that is behind (KAFKA-14154).
            IsrOutcome::Stale => shard.io.sleep(STALE_PROPOSAL_PAUSE).await,
            IsrOutcome::Failed => shard.io.sleep(CONTROLLER_PAUSE).await,
        }
        let Some(told) = assignment() else { return };
        let known = eligibility::latest(&shard, replica.id, &told)
            .filter(|now| now.leader_epoch == told.leader_epoch);
        if let Some(now) = known.filter(|now| now.partition_epoch > told.partition_epoch) {
            break Some((now.isr, now.partition_epoch));
        }
    };
    if answer.as_ref().is_none_or(|(isr, _)| *isr != alteration.isr) {
        // A broker that is stopping does not join, however often it is proposed.
        shard.io.sleep(CONTROLLER_PAUSE).await;
    }
    let Some(before) = assignment() else { return };
    if let Role::Leads(leadership) = &mut *replica.role.borrow_mut() {
        leadership.answered(answer);
        let now = &leadership.assignment().isr;
        if now.len() > before.isr.len() {
            tracing::info!("ISR of {} expanded to {now:?}", replica.name);
        }
    }
    replica.changed.notify_all();
    replica.show(shard.io.recent());
    replica.let_join(&shard);
}
