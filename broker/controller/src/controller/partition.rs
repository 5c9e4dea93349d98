//! The leader and the ISR of one partition, and the rules of elections. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::super::node::{BrokerNode, StateNode};
use super::assignment::Assignment;

/// A live broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Broker {
    /// The broker epoch: the id of the transaction that registered the broker. It increases with each restart.
    pub epoch: i64,
    pub node: BrokerNode,
    /// The broker is in controlled shutdown: it keeps only the partitions that no other broker can take over.
    pub stopping: bool,
    /// The other brokers' probes have found it ill, so it leads only if no other ISR member can. Leaders remove it from their ISRs, because
    /// they know how many members those need.
    pub is_demoted: bool,
}

pub(super) type Brokers = BTreeMap<i32, Broker>;

/// The leader and ISR in a partition's `state` node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    /// The leader's broker id, or -1 if there is none.
    pub leader: i32,
    pub leader_epoch: i32,
    pub isr: Vec<i32>,
    /// The leader recovery state (KIP-704): 1 after an unclean election, until the leader clears it.
    pub recovery: i8,
    /// The epoch of the controller that wrote this state.
    pub controller_epoch: i32,
    /// The node's version, which requests call the partition epoch.
    pub version: i32,
    /// The leader epoch accounts for the broker registrations up to this zxid. A broker with a later epoch
    /// has restarted since.
    pub as_of: i64,
    /// The replicas that may not have created their logs yet. Each one's broker has kept its registration from the
    /// replica's assignment up to `as_of`, so it cannot have lost a log meanwhile.
    pub new_replicas: Vec<i32>,
}

impl Leadership {
    /// Converts a `state` node. `written` is the zxid of its last change. The writer may have missed a
    /// registration just before that, so `written` is used only if the node has no `thalweg_broker_epoch`, or
    /// was copied from a ZooKeeper with higher zxids.
    pub(super) fn read(node: &StateNode, version: i32, written: i64) -> Leadership {
        let as_of = node.thalweg_broker_epoch.map_or(written, |known| known.min(written));
        let new_replicas = match node.thalweg_broker_epoch {
            None => Vec::new(),
            Some(_) if node.leader_epoch == 0 => node.isr.clone(),
            Some(_) => node.thalweg_new_replicas.clone(),
        };
        Leadership {
            leader: node.leader,
            leader_epoch: node.leader_epoch,
            isr: node.isr.clone(),
            recovery: node.leader_recovery_state,
            controller_epoch: node.controller_epoch,
            version,
            as_of,
            new_replicas,
        }
    }

    pub(super) fn node(&self) -> StateNode {
        StateNode {
            version: 1,
            leader: self.leader,
            leader_epoch: self.leader_epoch,
            controller_epoch: self.controller_epoch,
            isr: self.isr.clone(),
            leader_recovery_state: self.recovery,
            thalweg_broker_epoch: Some(self.as_of),
            thalweg_new_replicas: if self.leader_epoch == 0 { Vec::new() } else { self.new_replicas.clone() },
        }
    }
}

/// The controller's state of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Partition {
    pub assigned: Assignment,
    /// None until the partition has had a leader.
    pub leadership: Option<Leadership>,
    /// The `state` node cannot be parsed, so the ISR is unknown: the partition is offline, and nothing is
    /// written for it.
    pub is_unreadable: bool,
    /// Live brokers whose replica is offline.
    pub failed: BTreeSet<i32>,
    /// The brokers that have confirmed to this controller, since they registered, that they have the log.
    pub confirmed: BTreeSet<i32>,
    /// The partition may have records of consumer groups (KIP-848) or share groups.
    pub has_group_records: bool,
}

impl Partition {
    /// Whether the partition has a `state` node. If so, brokers may have logs of it, and it must be in their metadata.
    pub(super) fn has_state(&self) -> bool {
        self.leadership.is_some() || self.is_unreadable
    }

    /// Whether a broker's replica is online, and the broker is not in controlled shutdown.
    pub(super) fn is_available(&self, id: i32, brokers: &Brokers) -> bool {
        brokers.get(&id).is_some_and(|broker| !broker.stopping) && !self.failed.contains(&id)
    }

    /// Whether a broker could load the partition as its leader. Kafka 3.2.0 fails at the first record of a
    /// new group type, and then serves the partition without committed offsets. Having no leader is better
    /// than that.
    fn can_read(&self, id: i32, brokers: &Brokers) -> bool {
        !self.has_group_records || brokers.get(&id).is_some_and(|broker| broker.node.reads_group_records())
    }

    /// Whether a broker's replica is online.
    pub(super) fn is_live(&self, id: i32, brokers: &Brokers) -> bool {
        brokers.contains_key(&id) && !self.failed.contains(&id)
    }

    /// Whether a broker has registered since the leader epoch began. It may have lost records, or its whole disk.
    pub(super) fn has_restarted(&self, id: i32, brokers: &Brokers) -> bool {
        let epochs = self.leadership.as_ref().zip(brokers.get(&id));
        epochs.is_some_and(|(now, broker)| broker.epoch > now.as_of)
    }

    /// Whether a replica that has no log has never had one, and so may create it even as a member of the ISR. A broker
    /// loses a log only with a restart, after which it has to compare with the other replicas.
    pub(super) fn is_new_replica(&self, id: i32, brokers: &Brokers) -> bool {
        self.leadership.as_ref().is_some_and(|now| now.new_replicas.contains(&id))
            && self.assigned.replicas.contains(&id)
            && !self.confirmed.contains(&id)
            && brokers.contains_key(&id)
            && !self.has_restarted(id, brokers)
    }

    /// The leader and ISR of `now` in the next leader epoch, which accounts for these brokers' registrations.
    fn next(&self, now: &Leadership, brokers: &Brokers, controller_epoch: i32) -> Leadership {
        let as_of = now.as_of.max(latest_registration(brokers));
        let mut next =
            Leadership { leader_epoch: now.leader_epoch + 1, controller_epoch, as_of, ..now.clone() };
        next.new_replicas.retain(|id| self.is_new_replica(*id, brokers));
        next
    }

    /// Whether the leader epoch must be bumped, to fence requests about an earlier incarnation of a replica
    /// (KAFKA-14139).
    pub(super) fn needs_fencing(&self, brokers: &Brokers) -> bool {
        self.assigned.replicas.iter().any(|id| self.has_restarted(*id, brokers))
    }

    /// The leader and ISR that the partition should have with these live brokers, if that is a change. The
    /// result's `version` is the version of the node to overwrite.
    pub(super) fn settled(&self, brokers: &Brokers, controller_epoch: i32) -> Option<Leadership> {
        let Some(now) = &self.leadership else { return self.first(brokers, controller_epoch) };
        let (leader, isr) = self.elected(now, brokers)?;
        let is_same = leader == now.leader && isr == now.isr && !self.needs_fencing(brokers);
        (!is_same).then(|| Leadership { leader, isr, ..self.next(now, brokers, controller_epoch) })
    }

    fn first(&self, brokers: &Brokers, controller_epoch: i32) -> Option<Leadership> {
        let replicas = self.assigned.replicas.iter().copied();
        let isr: Vec<i32> = replicas.filter(|id| self.is_available(*id, brokers)).collect();
        let able = isr.iter().copied().filter(|id| self.can_read(*id, brokers));
        let leader = healthiest(able, brokers).filter(|_| !self.is_unreadable)?;
        let as_of = latest_registration(brokers);
        let new_replicas = isr.clone();
        Some(Leadership {
            leader,
            leader_epoch: 0,
            isr,
            recovery: 0,
            controller_epoch,
            version: 0,
            as_of,
            new_replicas,
        })
    }

    /// Leader and ISR after a clean election. None: the decision waits for the candidate's LeaderAndIsr response.
    fn elected(&self, now: &Leadership, brokers: &Brokers) -> Option<(i32, Vec<i32>)> {
        let restarted = |id: &i32| self.has_restarted(*id, brokers);
        let eligible = self.eligible(now, brokers);
        let candidates = std::iter::once(now.leader).chain(self.assigned.replicas.iter().copied());
        let able = candidates.filter(|id| eligible.contains(id) && self.can_read(*id, brokers));
        let Some(leader) = healthiest(able, brokers) else {
            // Keep the whole ISR: each member has all acknowledged records, so the first to return can lead.
            return Some((-1, now.isr.clone()));
        };
        if eligible == now.isr || self.confirmed.contains(&leader) {
            return Some((leader, eligible));
        }
        // The candidate's disk may be empty, so the ISR does not shrink until it confirms its log (KIP-966).
        // Wait rather than write an ISR that keeps a restarted member, because the write would erase the
        // evidence of that restart.
        let waits = !restarted(&leader) && (leader == now.leader || now.isr.iter().any(restarted));
        (!waits).then(|| (leader, now.isr.clone()))
    }

    /// The ISR members that may lead. Members that have not restarted are preferred.
    fn eligible(&self, now: &Leadership, brokers: &Brokers) -> Vec<i32> {
        let members = |is_wanted: &dyn Fn(i32) -> bool| -> Vec<i32> {
            now.isr
                .iter()
                .copied()
                .filter(|id| self.assigned.replicas.contains(id) && is_wanted(*id))
                .collect()
        };
        let is_intact = |id: i32| self.is_live(id, brokers) && !self.has_restarted(id, brokers);
        let best = members(&|id| is_intact(id) && self.is_available(id, brokers));
        if !best.is_empty() {
            best
        } else if is_intact(now.leader) {
            // The leader is in controlled shutdown, and no other member can take over.
            members(&is_intact)
        } else {
            // A restarted broker may have lost unsynced records, but if all members have restarted, none is preferable.
            members(&|id| self.is_available(id, brokers))
        }
    }

    /// A preferred leader election, if the preferred replica can lead and is not the leader yet.
    pub(super) fn preferred(&self, brokers: &Brokers, controller_epoch: i32) -> Option<Leadership> {
        let (now, first) = (self.leadership.as_ref()?, *self.assigned.replicas.first()?);
        let may_lead = now.isr.contains(&first)
            && self.is_available(first, brokers)
            && !self.needs_fencing(brokers)
            && !is_demoted(first, brokers);
        (may_lead && self.can_read(first, brokers) && now.leader != first && now.leader != -1)
            .then(|| Leadership { leader: first, ..self.next(now, brokers, controller_epoch) })
    }

    /// An unclean election, if no ISR member can lead. Records that the new leader lacks are lost.
    pub(super) fn unclean_election(&self, brokers: &Brokers, controller_epoch: i32) -> Option<Leadership> {
        let now = self.leadership.as_ref()?;
        let available = |id: &&i32| self.is_available(**id, brokers);
        if self.is_live(now.leader, brokers) || now.isr.iter().any(|id| available(&id)) {
            return None;
        }
        // Fall back to an ISR member without a log. It reports a storage error only while the ISR has other
        // members, or until it is elected uncleanly. So a partition's only replica is elected once.
        let is_thalweg = |id: &i32| brokers.get(id).is_some_and(|broker| broker.node.reads_group_records());
        let is_only_replica =
            matches!(&self.assigned.replicas[..], [id] if is_thalweg(id)) && now.recovery == 0;
        let is_running = |id: &&i32| brokers.get(id).is_some_and(|broker| !broker.stopping);
        let can_read = |id: &&i32| self.can_read(**id, brokers);
        let without_log = || {
            now.isr.iter().filter(can_read).find(is_running).filter(|_| now.isr.len() > 1 || is_only_replica)
        };
        let leader = *self.assigned.replicas.iter().filter(can_read).find(available).or_else(without_log)?;
        Some(Leadership {
            leader,
            isr: vec![leader],
            recovery: 1,
            ..self.next(now, brokers, controller_epoch)
        })
    }

    /// The leader and ISR in a new epoch, once `members` are the only replicas. None while none of them can lead.
    pub(super) fn among(
        &self,
        members: &[i32],
        brokers: &Brokers,
        controller_epoch: i32,
    ) -> Option<Leadership> {
        let now = self.leadership.as_ref()?;
        let isr: Vec<i32> = now.isr.iter().copied().filter(|id| members.contains(id)).collect();
        let stays = members.contains(&now.leader) || now.leader == -1 && !isr.is_empty();
        let can_lead = |id: &&i32| {
            isr.contains(id) && self.is_available(**id, brokers) && !self.has_restarted(**id, brokers)
        };
        let leader = if stays {
            now.leader
        } else {
            *members.iter().filter(|id| self.can_read(**id, brokers)).find(can_lead)?
        };
        let mut next = self.next(now, brokers, controller_epoch);
        let added =
            members.iter().filter(|id| !self.assigned.replicas.contains(id) && brokers.contains_key(id));
        next.new_replicas.retain(|id| members.contains(id));
        next.new_replicas.extend(added);
        // Keep the old `as_of` if a restart is still unhandled, so that the next election detects it.
        let as_of = if self.needs_fencing(brokers) { now.as_of } else { next.as_of };
        Some(Leadership { leader, isr, as_of, ..next })
    }
}

fn is_demoted(id: i32, brokers: &Brokers) -> bool {
    brokers.get(&id).is_some_and(|broker| broker.is_demoted)
}

/// The first candidate that is not demoted, or else the first.
fn healthiest(candidates: impl Iterator<Item = i32>, brokers: &Brokers) -> Option<i32> {
    candidates.min_by_key(|id| is_demoted(*id, brokers))
}

fn latest_registration(brokers: &Brokers) -> i64 {
    brokers.values().map(|broker| broker.epoch).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds live brokers from their ids and broker epochs. A negative value means that the broker is stopping.
    fn brokers(live: &[(i32, i64)]) -> Brokers {
        let broker = |epoch: i64| Broker {
            epoch: epoch.abs(),
            node: BrokerNode::new(&[], None, 0),
            stopping: epoch < 0,
            is_demoted: false,
        };
        live.iter().map(|(id, epoch)| (*id, broker(*epoch))).collect()
    }

    fn partition(replicas: &[i32], leader: i32, isr: &[i32]) -> Partition {
        let leadership = Leadership {
            leader,
            leader_epoch: 5,
            isr: isr.to_vec(),
            recovery: 0,
            controller_epoch: 1,
            version: 9,
            as_of: 10,
            new_replicas: Vec::new(),
        };
        let assigned = Assignment::of(replicas.to_vec());
        let confirmed = replicas.iter().copied().collect();
        Partition { assigned, leadership: Some(leadership), confirmed, ..Partition::default() }
    }

    /// The leader, leader epoch and ISR that the partition gets with these live brokers, if that is a change.
    fn becomes(partition: &Partition, live: &[(i32, i64)]) -> Option<(i32, i32, Vec<i32>)> {
        let settled = partition.settled(&brokers(live), 2)?;
        assert_eq!(settled.controller_epoch, 2);
        Some((settled.leader, settled.leader_epoch, settled.isr))
    }

    #[test]
    fn a_new_partition_is_led_by_its_first_live_replica() {
        let new = Partition { assigned: Assignment::of(vec![3, 1, 2]), ..Partition::default() };
        assert_eq!(becomes(&new, &[(1, 1), (2, 2)]), Some((1, 0, vec![1, 2])));
        assert_eq!(becomes(&new, &[(4, 1)]), None);
    }

    #[test]
    fn a_failed_leader_is_replaced_from_the_isr_in_assignment_order() {
        let led = partition(&[1, 2, 3], 1, &[1, 3]);
        assert_eq!(becomes(&led, &[(1, 1), (2, 2), (3, 3)]), None);
        assert_eq!(becomes(&led, &[(2, 2), (3, 3)]), Some((3, 6, vec![3])));
        assert_eq!(becomes(&led, &[(1, 1), (2, 2)]), Some((1, 6, vec![1])), "a follower is gone");
        assert_eq!(becomes(&led, &[(2, 2)]), Some((-1, 6, vec![1, 3])), "2 lacks what was acknowledged");
        let leaderless = partition(&[1, 2, 3], -1, &[1, 3]);
        assert_eq!(becomes(&leaderless, &[(2, 2)]), None);
        assert_eq!(becomes(&leaderless, &[(2, 2), (3, 20)]), Some((3, 6, vec![3])));
    }

    #[test]
    fn a_restarted_broker_follows_or_leads_under_a_new_epoch() {
        let led = partition(&[1, 2], 1, &[1, 2]);
        assert_eq!(becomes(&led, &[(1, 11), (2, 2)]), Some((2, 6, vec![2])));
        assert_eq!(becomes(&led, &[(1, 1), (2, 12)]), Some((1, 6, vec![1])));
        assert_eq!(becomes(&led, &[(1, 11), (2, 12)]), Some((1, 6, vec![1, 2])));
        assert_eq!(becomes(&partition(&[1], 1, &[1]), &[(1, 11)]), Some((1, 6, vec![1])));
    }

    #[test]
    fn a_broker_in_controlled_shutdown_keeps_only_partitions_without_another_leader_candidate() {
        let led = partition(&[1, 2], 1, &[1, 2]);
        assert_eq!(becomes(&led, &[(1, -1), (2, 2)]), Some((2, 6, vec![2])));
        assert_eq!(becomes(&led, &[(1, 1), (2, -2)]), Some((1, 6, vec![1])));
        assert_eq!(becomes(&partition(&[1, 2], 1, &[1]), &[(1, -1), (2, 2)]), None);
    }

    #[test]
    fn a_demoted_broker_leads_only_as_the_last_isr_member() {
        let mut live = brokers(&[(1, 1), (2, 2), (3, 3)]);
        live.get_mut(&1).unwrap().is_demoted = true;
        let settled = |leader, isr: &[i32]| {
            partition(&[1, 2, 3], leader, isr).settled(&live, 2).map(|it| (it.leader, it.isr))
        };
        assert_eq!(settled(1, &[1, 3]), Some((3, vec![1, 3])));
        assert_eq!([settled(1, &[1]), settled(2, &[1, 2])], [None, None]);
        assert_eq!(partition(&[1, 2], 2, &[2, 1]).preferred(&live, 2), None);
    }

    #[test]
    fn the_preferred_leader_needs_to_be_in_sync() {
        let live = brokers(&[(1, 1), (2, 2)]);
        assert_eq!(partition(&[1, 2], 2, &[2, 1]).preferred(&live, 2).unwrap().leader, 1);
        assert_eq!(partition(&[1, 2], 2, &[2]).preferred(&live, 2), None);
        assert_eq!(partition(&[1, 2], 1, &[1, 2]).preferred(&live, 2), None);
    }
    #[test]
    fn a_broker_whose_disk_has_failed_neither_leads_nor_is_in_sync() {
        let mut led = partition(&[1, 2, 3], 1, &[1, 2]);
        led.failed.insert(1);
        assert_eq!(becomes(&led, &[(1, 1), (2, 2), (3, 3)]), Some((2, 6, vec![2])));
        led.failed.insert(2);
        assert_eq!(becomes(&led, &[(1, 1), (2, 2), (3, 3)]), Some((-1, 6, vec![1, 2])));
    }

    #[test]
    fn an_out_of_sync_replica_leads_only_where_no_other_can() {
        let led = partition(&[1, 2, 3], 1, &[1]);
        assert_eq!(led.unclean_election(&brokers(&[(1, 1), (2, 2)]), 2), None);
        assert_eq!(led.unclean_election(&brokers(&[]), 2), None);
        let unclean_election = led.unclean_election(&brokers(&[(2, 12), (3, 3)]), 2).unwrap();
        assert_eq!(
            (unclean_election.leader, unclean_election.leader_epoch, unclean_election.recovery),
            (2, 6, 1)
        );
        assert_eq!((&unclean_election.isr[..], unclean_election.as_of), (&[2][..], 12));
    }

    #[test]
    fn an_unclean_election_elects_the_only_replica_once_although_it_has_failed() {
        let (mut only, live) = (partition(&[1], -1, &[1]), brokers(&[(1, 1)]));
        only.failed.insert(1);
        let elected = only.unclean_election(&live, 2).unwrap();
        assert_eq!((elected.leader, elected.recovery), (1, 1));
        only.leadership = Some(Leadership { leader: -1, ..elected });
        assert_eq!(only.unclean_election(&live, 2), None, "it has refused again");
    }

    #[test]
    fn a_leader_stays_through_a_reassignment_if_it_is_in_the_target() {
        let live = brokers(&[(1, 1), (2, 2), (3, 3)]);
        let among = |isr: &[i32], members: &[i32]| {
            let new = partition(&[1, 2, 3], 1, isr).among(members, &live, 2)?;
            Some((new.leader, new.leader_epoch, new.isr))
        };
        assert_eq!(among(&[1, 2, 3], &[3, 1]), Some((1, 6, vec![1, 3])));
        assert_eq!(among(&[1, 2, 3], &[3, 2]), Some((3, 6, vec![2, 3])));
        assert_eq!(among(&[1], &[3, 2]), None, "neither has everything");
    }
}
