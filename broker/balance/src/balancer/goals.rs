//! Asks the planner for each goal in turn: restore copies, carry out orders, relieve disks, repair racks, even out.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_config::BalancerMode;

use super::presence::{Gates, Standing};
use super::supervision::Supervisor;
use super::survey::{Scope, Survey};
use crate::bounds::{
    DELETION_TIME, MOVES_PER_REBALANCE_MAX, RELIEF_MARGIN_PERCENT, TOLERANCE_PERCENT, URGENT_DELETION_TIME,
};
use crate::message::Note;
use crate::planner::{self, Cluster, Evening, Excess, Goals, Move, Reason};
use crate::stop::brokers;
use crate::{Intent, Order, PartitionList, PartitionState, TopicPartition};

#[derive(Default)]
pub(super) struct Memory {
    /// The brokers whose relief has begun.
    relieving: BTreeSet<i32>,
    /// How often the rebalance in progress has moved each partition.
    rebalanced: BTreeMap<TopicPartition, u8>,
}

impl Memory {
    pub(super) fn note_started(&mut self, started: &Move) {
        if started.reason == Reason::Rebalance {
            *self.rebalanced.entry(started.topic_partition.clone()).or_default() += 1;
        }
    }
}

/// The moves of one goal.
pub(super) struct Stage {
    pub moves: Vec<Move>,
    /// Why they have to wait.
    pub gate: Option<String>,
}

#[derive(Default)]
pub(super) struct Agenda {
    /// In the order of their goals. None is empty.
    pub stages: Vec<Stage>,
    /// What the mode does not allow.
    pub advice: Vec<Move>,
    pub notes: Vec<Note>,
    pub emptied: Vec<i32>,
    pub is_order_blocked: bool,
}

struct Drafting<'a> {
    survey: &'a Survey<'a>,
    supervisor: &'a Supervisor,
    gates: &'a Gates,
    agenda: Agenda,
}

impl Agenda {
    /// Also removes from `intent` what is done.
    pub(super) fn draw_up(
        survey: &Survey<'_>,
        supervisor: &Supervisor,
        gates: &Gates,
        memory: &mut Memory,
        intent: &mut Intent,
    ) -> Agenda {
        let mut drafting = Drafting { survey, supervisor, gates, agenda: Agenda::default() };
        let plans = survey.seen.mode() > BalancerMode::Off;
        if plans {
            drafting.restore();
        }
        if let Some(order) = &mut intent.order {
            drafting.drain(order);
            drafting.replicate(order);
        }
        if plans {
            drafting.relieve(&mut memory.relieving);
        }
        let is_urgent = |reason: Reason| reason < Reason::Rebalance;
        let has_urgent_work = !drafting.agenda.stages.is_empty()
            || survey.seen.partitions.iter().any(|one| one.reason.is_some_and(is_urgent));
        match intent.order.as_mut().filter(|order| order.rebalances) {
            _ if has_urgent_work => (),
            Some(order) => drafting.rebalance(order, &memory.rebalanced),
            None if plans => drafting.even_out(&mut intent.filling),
            None => (),
        }
        intent.order.take_if(|order| order.is_done());
        if !intent.order.as_ref().is_some_and(|order| order.rebalances) {
            memory.rebalanced.clear();
        }
        drafting.agenda
    }
}

fn with_reason(mut moves: Vec<Move>, reason: Reason) -> Vec<Move> {
    moves.iter_mut().for_each(|one| one.reason = reason);
    moves
}

impl Drafting<'_> {
    fn cluster(
        &self,
        fill_percent: u32,
        order: Option<&Order>,
        leaving: &BTreeSet<i32>,
        may_move: &dyn Fn(&PartitionState) -> bool,
    ) -> Cluster {
        let is_rack_aware = order.is_none_or(|order| order.rack_aware);
        let may_receive = &|id| self.supervisor.may_receive(id);
        let may_move = &|one: &PartitionState| !self.supervisor.was_cancelled(&one.name) && may_move(one);
        self.survey.cluster(&Scope { fill_percent, is_rack_aware, leaving, may_receive, may_move })
    }

    /// How full a disk may get by any move that restores no replica.
    fn optional_percent(&self) -> u32 {
        self.survey.seen.config.relief_percent - RELIEF_MARGIN_PERCENT
    }

    fn add(&mut self, moves: Vec<Move>, gate: &Option<String>) {
        if !moves.is_empty() {
            self.agenda.stages.push(Stage { moves, gate: gate.clone() });
        }
    }

    /// Adds moves that nobody has ordered, as advice unless the mode is at least `needed`.
    fn propose(&mut self, moves: Vec<Move>, needed: BalancerMode, gate: &Option<String>) {
        match self.survey.seen.mode() >= needed {
            true => self.add(moves, &self.gates.outage.clone().or_else(|| gate.clone())),
            false => self.agenda.advice.extend(moves),
        }
    }

    fn block(&mut self, text: String, partitions: PartitionList) {
        self.agenda.notes.push(Note { text, partitions, needs_operator: true });
    }

    /// The partitions that meet `test`, and that neither `moves` nor a reassignment in progress covers.
    fn left_out(&self, moves: &[Move], test: impl Fn(&PartitionState) -> bool) -> PartitionList {
        let planned = BTreeSet::from_iter(moves.iter().map(|one| &one.topic_partition));
        let left = self.survey.seen.partitions.iter().filter(|one| test(one) && !planned.contains(&one.name));
        left.filter(|one| one.target.is_none() || one.leader.is_none()).map(|one| &one.name).collect()
    }

    fn restore(&mut self) {
        let survey = self.survey;
        let is_lost = |id: i32, one: &PartitionState| survey.is_lost(id, one) && !survey.is_leaving(id);
        let lost = survey
            .seen
            .partitions
            .iter()
            .flat_map(|one| one.replicas.iter().copied().filter(move |id| is_lost(*id, one)));
        let lost = BTreeSet::from_iter(lost);
        if lost.is_empty() {
            return;
        }
        // Each byte would cross the racks twice, now and when the rack returns. So only a partition without a spare replica is copied.
        let dark = BTreeSet::from_iter(lost.iter().copied().filter(|id| is_in_lost_rack(survey, *id)));
        let is_due = |one: &PartitionState| {
            one.replicas
                .iter()
                .any(|id| is_lost(*id, one) && (!dark.contains(id) || one.isr.len() <= one.min_isr))
        };
        let limit = survey.seen.config.limit_percent;
        let moves = planner::plan(&self.cluster(limit, None, &lost, &is_due), Goals::all(TOLERANCE_PERCENT));

        let offline = self.left_out(&moves, |one| is_due(one) && one.leader.is_none());
        let stranded = self.left_out(&moves, |one| {
            is_due(one) && one.leader.is_some() && !self.supervisor.was_cancelled(&one.name)
        });
        if let Some(outage) = &self.gates.outage {
            self.block(outage.clone(), PartitionList::default());
        } else if !stranded.is_empty() && self.gates.urgent.is_none() {
            let text = format!(
                "Replicas on {} are lost, and no other broker can take them: each has one already, is cordoned, has just failed a copy, or would \
                 be more than {limit} % full. Repair what has failed, or add a broker.",
                brokers(&lost)
            );
            self.block(text, stranded);
        }
        if !offline.is_empty() {
            self.block(
                "Partitions without a leader cannot be copied. Start a broker that has their records."
                    .to_owned(),
                offline,
            );
        }
        if !dark.is_empty() {
            let text = format!(
                "A whole rack is away ({}). Only partitions without a spare in-sync replica are copied.",
                brokers(&dark)
            );
            self.block(text, PartitionList::default());
        }
        if survey.seen.mode() < BalancerMode::Heal {
            let ids = Vec::from_iter(lost.iter().map(i32::to_string)).join(" ");
            let text = format!(
                "Replicas on {} are lost. Set balancer.mode=heal, or run: thalweg decommission {ids}",
                brokers(&lost)
            );
            self.block(text, PartitionList::default());
        }
        self.propose(with_reason(moves, Reason::Restore), BalancerMode::Heal, &self.gates.urgent);
    }

    fn drain(&mut self, order: &mut Order) {
        let survey = self.survey;
        let is_empty = |id: &i32| survey.replica_count(*id) == 0;
        order
            .leaving
            .retain(|id| !is_empty(id) || survey.seen.brokers.get(id).is_some_and(|broker| broker.is_member));
        self.agenda.emptied = order.leaving.iter().copied().filter(is_empty).collect();
        if order.leaving.iter().all(is_empty) {
            return;
        }
        let cluster = self.cluster(order.disk_limit_percent, Some(order), &order.leaving, &|_| true);
        let plan = if order.shrinks { planner::shrink } else { planner::plan };
        let moves = plan(&cluster, Goals::all(order.tolerance_percent));
        let is_held = |one: &PartitionState| one.holders().any(|id| order.leaving.contains(&id));
        let left = self.left_out(&moves, is_held);
        if !left.is_empty() && self.gates.ordered.is_none() {
            let is_moving = survey
                .seen
                .partitions
                .iter()
                .any(|one| is_held(one) && one.target.is_some() && one.leader.is_some());
            self.agenda.is_order_blocked = moves.is_empty() && !is_moving;
            let text = format!(
                "The decommission of {} is stuck: partitions are offline, or no broker has room for them. It goes on when that changes.",
                brokers(&order.leaving)
            );
            self.block(text, left);
        }
        self.add(moves, &self.gates.ordered);
    }

    fn replicate(&mut self, order: &mut Order) {
        let Some(factor) = order.factor else { return };
        let cluster = self.cluster(order.disk_limit_percent, Some(order), &BTreeSet::new(), &|_| true);
        let moves =
            planner::raise(&cluster, factor.min(cluster.brokers.len()), Goals::all(order.tolerance_percent));
        let is_growing = |one: &PartitionState| {
            one.replicas.len() < factor && one.target.is_some() && one.leader.is_some()
        };
        if moves.is_empty()
            && self.gates.ordered.is_none()
            && !self.survey.seen.partitions.iter().any(is_growing)
        {
            order.factor = None;
        }
        self.add(moves, &self.gates.ordered);
    }

    /// What each broker has to give up to get down to `percent`, after the moves in progress.
    fn excesses(&self, crowded: &BTreeSet<i32>, percent: u32) -> Vec<Excess> {
        let (survey, seen) = (self.survey, self.survey.seen);
        let excess = |id: &i32| {
            let disks = &survey.load(*id)?.disks;
            let is_critical = disks.0.iter().any(|disk| disk.is_fuller_than(seen.config.limit_percent));
            let deletion_time = if is_critical { URGENT_DELETION_TIME } else { DELETION_TIME };
            let is_crowded = |one: &PartitionState| {
                survey
                    .log(*id, one)
                    .and_then(|log| disks.0.get(log.disk))
                    .is_some_and(|disk| disk.is_fuller_than(percent))
            };
            let leaving = seen
                .partitions
                .iter()
                .filter(|one| one.removing().any(|other| other == *id) && is_crowded(one));
            let freed = leaving.map(|one| survey.bytes_on(*id, one)).sum::<u64>()
                + self.supervisor.departed_bytes(*id, seen.now.saturating_sub(deletion_time));
            let is_candidate =
                |one: &PartitionState| is_crowded(one) && (is_critical || !survey.is_pinned(one));
            let candidates =
                (0..seen.partitions.len()).filter(|index| is_candidate(&seen.partitions[*index])).collect();
            let bytes = disks.excess_bytes(percent).checked_sub(freed).filter(|bytes| *bytes > 0)?;
            Some(Excess { broker: *id, bytes, candidates, is_critical })
        };
        crowded.iter().filter_map(excess).collect()
    }

    fn fuller_than(&self, percent: u32) -> BTreeSet<i32> {
        let is_fuller =
            |id: &i32| self.survey.load(*id).is_some_and(|load| load.disks.excess_bytes(percent) > 0);
        self.survey
            .standings
            .keys()
            .copied()
            .filter(|id| is_fuller(id) && !self.survey.is_leaving(*id))
            .collect()
    }

    fn relieve(&mut self, relieving: &mut BTreeSet<i32>) {
        let (from, to) = (self.survey.seen.config.relief_percent, self.optional_percent());
        let beyond = self.fuller_than(from);
        *relieving = &(&*relieving | &beyond) & &self.fuller_than(to);
        let excesses = self.excesses(relieving, to);
        if excesses.is_empty() {
            return;
        }
        let moves = planner::relieve(&self.cluster(to, None, &BTreeSet::new(), &|_| true), &excesses);
        let gives = |id: &i32| {
            moves.iter().any(|one| one.from.contains(id) && !one.to.contains(id))
                || self.survey.seen.partitions.iter().any(|one| one.removing().any(|other| other == *id))
        };
        let stuck = Vec::from_iter(
            excesses.iter().map(|excess| excess.broker).filter(|id| beyond.contains(id) && !gives(id)),
        );
        if !stuck.is_empty() {
            let text = format!(
                "A disk of {} is more than {from} % full, and no replica can leave it: they are pinned or tiny, or no broker that lacks them would \
                 stay below {to} % and keep their partitions in as many racks. Add a broker in its rack, enlarge the disk, or lower a retention.",
                brokers(&stuck)
            );
            self.block(text, PartitionList::default());
        }
        self.propose(moves, BalancerMode::Heal, &self.gates.urgent);
    }

    /// Whether all replicas of a partition are on brokers that run well and stay.
    fn is_healthy(&self, one: &PartitionState) -> bool {
        let is_well = |id: &i32| {
            matches!(self.survey.standing(*id), Standing::Running | Standing::Older)
                && !self.survey.is_leaving(*id)
        };
        one.failed.is_empty() && one.replicas.iter().all(is_well)
    }

    fn rebalance(&mut self, order: &mut Order, moved: &BTreeMap<TopicPartition, u8>) {
        let may_move = |one: &PartitionState| {
            self.is_healthy(one) && moved.get(&one.name).is_none_or(|count| *count < MOVES_PER_REBALANCE_MAX)
        };
        let (limit, none) = (order.disk_limit_percent, BTreeSet::new());
        let (beyond, relieved) = (self.fuller_than(limit), limit.saturating_sub(RELIEF_MARGIN_PERCENT));
        let room = |percent: u32| percent.min(self.survey.rebalance_percent_max().unwrap_or(percent));
        let mut moves = match self.excesses(&beyond, relieved) {
            excesses if excesses.is_empty() => Vec::new(),
            excesses => {
                planner::relieve(&self.cluster(room(relieved), Some(order), &none, &may_move), &excesses)
            }
        };
        if moves.is_empty() {
            moves = planner::plan(
                &self.cluster(room(limit), Some(order), &none, &may_move),
                Goals::all(order.tolerance_percent),
            );
        }
        let is_moving =
            self.survey.seen.partitions.iter().any(|one| one.reason.is_some() && one.leader.is_some());
        order.rebalances = !moves.is_empty() || is_moving || self.gates.ordered.is_some();
        self.add(with_reason(moves, Reason::Rebalance), &self.gates.ordered);
    }

    fn even_out(&mut self, filling: &mut BTreeSet<i32>) {
        let (survey, gate) = (self.survey, &self.gates.optional);
        let may_move = |one: &PartitionState| {
            self.is_healthy(one) && !survey.is_pinned(one) && !self.supervisor.is_resting(&one.name)
        };
        let mut cluster = self.cluster(self.optional_percent(), None, &BTreeSet::new(), &may_move);
        if !survey.meter.is_warm(survey.seen.config.settle) {
            cluster.partitions.iter_mut().for_each(|one| one.traffic = 0);
        }
        // A broker without a rack among others may be in any of them.
        if cluster.brokers.iter().any(|broker| broker.rack.is_none())
            && cluster.brokers.iter().any(|broker| broker.rack.is_some())
        {
            let text =
                "Not all brokers have a broker.rack, so replicas are not evened out. Set it on all of them."
                    .to_owned();
            filling.clear();
            return self.agenda.notes.push(Note { text, ..Note::default() });
        }
        let plan = |cluster: &Cluster, evening| {
            planner::plan(cluster, Goals { evening, tolerance_percent: TOLERANCE_PERCENT })
        };
        let all = plan(&cluster, Evening::Load);
        if survey.seen.mode() != BalancerMode::Heal {
            filling.clear();
            return self.propose(all, BalancerMode::Full, gate);
        }

        filling.retain(|id| survey.seen.brokers.get(id).is_some_and(|broker| broker.is_member));
        let gain = |id: i32| all.iter().filter(|one| one.added().any(|added| added == id)).count();
        filling.extend(
            cluster.brokers.iter().map(|broker| broker.id).filter(|id| gain(*id) > survey.replica_count(*id)),
        );
        let mut moves = if all.iter().any(|one| one.reason == Reason::Racks) {
            plan(&cluster, Evening::Racks)
        } else {
            Vec::new()
        };
        if moves.is_empty() && !filling.is_empty() {
            cluster
                .brokers
                .iter_mut()
                .filter(|broker| !filling.contains(&broker.id))
                .for_each(|broker| broker.room = planner::Room::None);
            moves = with_reason(plan(&cluster, Evening::Counts), Reason::Fill);
        }
        if moves.is_empty() && !survey.seen.partitions.iter().any(|one| one.reason.is_some()) {
            // The partitions that rest may still have to change their leaders.
            if gate.is_none() && !self.supervisor.has_resting() {
                filling.clear();
            }
            self.agenda.advice.extend(all);
        }
        self.propose(moves, BalancerMode::Heal, gate);
    }
}

/// Whether a broker's rack has several brokers, none of which runs.
fn is_in_lost_rack(survey: &Survey<'_>, id: i32) -> bool {
    let brokers = &survey.seen.brokers;
    let Some(rack) = brokers.get(&id).and_then(|broker| broker.rack.as_ref()) else { return false };
    let mut neighbours = brokers.values().filter(|broker| broker.rack.as_ref() == Some(rack));
    neighbours.clone().count() > 1 && neighbours.all(|broker| broker.epoch.is_none())
}
