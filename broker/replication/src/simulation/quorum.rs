//! A model of a KRaft controller for one partition, with eligible leader replicas (KIP-966). Each change is an image in its log.

use std::collections::BTreeMap;

use thalweg_metadata::{IsrOutcome, IsrProposal};

use crate::leadership::{Assignment, Registration};

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Image {
    pub state: Assignment,
    pub elr: Vec<i32>,
    /// Elected when the ISR and the ELR are empty.
    pub last_known_leader: Option<i32>,
    pub min_isr: usize,
    pub brokers: BTreeMap<i32, Registration>,
}

pub(super) struct Quorum {
    pub log: Vec<Image>,
}

impl Quorum {
    pub(super) fn new(state: Assignment) -> Quorum {
        let brokers =
            state.replicas.iter().map(|id| (*id, Registration { epoch: 0, is_active: true })).collect();
        Quorum { log: vec![Image { state, elr: Vec::new(), last_known_leader: None, min_isr: 2, brokers }] }
    }

    pub(super) fn latest(&self) -> &Image {
        self.log.last().unwrap()
    }

    /// Makes a change, runs any election that it requires, and bumps the epochs.
    fn write(&mut self, change: impl FnOnce(&mut Image)) {
        let before = self.latest();
        let mut image = before.clone();
        change(&mut image);
        image.elect();
        image.state.leader_epoch += i32::from(image.state.leader != before.state.leader);
        image.state.partition_epoch += i32::from((&image.state, &image.elr) != (&before.state, &before.elr));
        if image != *before {
            self.log.push(image);
        }
    }

    pub(super) fn fence(&mut self, id: i32) {
        self.write(|image| image.deactivate(id));
    }

    pub(super) fn unfence(&mut self, id: i32) {
        self.write(|image| image.brokers.get_mut(&id).unwrap().is_active = true);
    }

    /// Returns the new broker epoch. A broker that has not shut down cleanly is no longer an eligible leader.
    pub(super) fn register(&mut self, id: i32, is_clean: bool) -> i64 {
        let epoch = i64::try_from(self.log.len()).unwrap();
        self.write(|image| {
            image.deactivate(id);
            image.brokers.insert(id, Registration { epoch, is_active: false });
            image.elr.retain(|member| is_clean || *member != id);
        });
        epoch
    }

    pub(super) fn set_min_isr(&mut self, min_isr: usize) {
        self.write(|image| {
            image.min_isr = min_isr;
            image.elr.clear();
        });
    }

    /// The checks of AlterPartition, in Kafka's order.
    pub(super) fn alter(&mut self, from: i32, proposal: &IsrProposal) -> IsrOutcome {
        let Image { state, brokers, .. } = self.latest();
        if (state.leader, state.leader_epoch, state.partition_epoch)
            != (from, proposal.leader_epoch, proposal.partition_epoch)
        {
            return IsrOutcome::Stale;
        }
        let is_eligible = |(id, epoch): (&i32, &i64)| {
            brokers[id].is_active && (*epoch == -1 || *epoch == brokers[id].epoch)
        };
        if !proposal.isr.iter().zip(&proposal.broker_epochs).all(is_eligible) {
            return IsrOutcome::NotAttempted;
        }
        self.write(|image| image.set_isr(proposal.isr.clone()));
        let state = &self.latest().state;
        IsrOutcome::Current(state.isr.clone(), state.partition_epoch)
    }
}

impl Image {
    fn deactivate(&mut self, id: i32) {
        self.brokers.get_mut(&id).unwrap().is_active = false;
        self.set_isr(self.state.isr.iter().copied().filter(|member| *member != id).collect());
    }

    /// Sets the ISR. If it falls below the minimum, the replicas that leave it become eligible leader replicas.
    fn set_isr(&mut self, isr: Vec<i32>) {
        let candidates = self.elr.iter().chain(&self.state.isr).copied();
        self.elr = candidates.filter(|id| isr.len() < self.min_isr && !isr.contains(id)).collect();
        self.state.isr = isr;
    }

    fn elect(&mut self) {
        if self.state.isr.contains(&self.state.leader) {
            return;
        }
        let candidates = match (&self.state.isr[..], &self.elr[..]) {
            ([], []) => self.last_known_leader.as_slice(),
            ([], elr) => elr,
            (isr, _) => isr,
        };
        let Some(leader) = candidates.iter().copied().find(|id| self.brokers[id].is_active) else {
            self.last_known_leader.get_or_insert(self.state.leader);
            self.state.leader = -1;
            return;
        };
        if self.state.isr.is_empty() {
            self.set_isr(vec![leader]);
        }
        (self.state.leader, self.last_known_leader) = (leader, None);
    }
}
