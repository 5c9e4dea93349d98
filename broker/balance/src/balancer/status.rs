//! Describes a round for operators.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_config::BalancerMode;

use super::batch::can_start;
use super::goals::Agenda;
use super::meter::Speed;
use super::presence::Standing;
use super::supervision::Supervised;
use super::survey::Survey;
use crate::bounds::{RELIEF_MARGIN_PERCENT, TOLERANCE_TRAFFIC_MIN};
use crate::message::{BrokerStatus, MoveStatus, Note, Pace, Pending, Phase, Status};
use crate::planner::{Move, Reason, Room};
use crate::stop::{span, time_left};
use crate::{Intent, PartitionList, Racks};

pub(super) fn describe(
    survey: &Survey<'_>,
    intent: &Intent,
    supervised: &Supervised,
    agenda: &Agenda,
    paces: &BTreeMap<i32, Pace>,
    speed: Speed,
) -> Status {
    let moving = BTreeSet::from_iter(supervised.moves.iter().map(|one| &one.name));
    let planned = by_reason(
        agenda
            .stages
            .iter()
            .flat_map(|stage| &stage.moves)
            .filter(|one| !moving.contains(&one.topic_partition)),
    );
    let copying: u64 = supervised.moves.iter().map(|one| one.bytes - one.copied_bytes).sum();
    let bytes_left = copying + planned.values().map(|pending| pending.bytes).sum::<u64>();
    let mut notes = notes(survey, agenda);
    let is_moving = !supervised.moves.is_empty() || startable(survey, agenda, true).next().is_some();
    let is_filling = survey.seen.mode() == BalancerMode::Heal && !intent.filling.is_empty();
    if is_filling && !is_moving && planned.is_empty() {
        let (ids, quiet) = (crate::stop::brokers(&intent.filling), span(survey.seen.config.settle));
        let text = format!(
            "The filling of {ids} ends when nothing has changed for {quiet}. A few more moves may follow."
        );
        notes.push(Note { text, ..Note::default() });
    }
    let phase = match () {
        () if intent.is_paused => Phase::Paused,
        () if is_moving => Phase::Moving,
        () if notes.iter().any(|note| note.needs_operator) => Phase::Blocked,
        () if !planned.is_empty() || intent.order.is_some() || is_filling => Phase::Waiting,
        () => Phase::Steady,
    };
    Status {
        mode: survey.seen.mode().name().to_owned(),
        phase,
        takes_orders: !survey.seen.is_mixed(),
        order: intent.order.clone(),
        is_order_blocked: agenda.is_order_blocked,
        cancelled: intent.cancelled.clone(),
        rebalance_percent_max: survey.rebalance_percent_max(),
        moves: supervised.moves.clone(),
        planned,
        advised: by_reason(agenda.advice.iter()),
        bytes_left,
        seconds_left: speed.seconds_for(bytes_left).filter(|_| phase == Phase::Moving),
        notes,
        brokers: brokers(survey, paces),
    }
}

pub(super) fn of_new_move(one: &Move) -> MoveStatus {
    let (name, from, to) = (one.topic_partition.clone(), one.from.clone(), one.to.clone());
    MoveStatus {
        name,
        from,
        to,
        reason: one.reason,
        bytes: one.bytes_to_copy(),
        copied_bytes: 0,
        obstacle: None,
    }
}

fn by_reason<'a>(moves: impl Iterator<Item = &'a Move>) -> BTreeMap<Reason, Pending> {
    let mut pending = BTreeMap::<Reason, Pending>::new();
    for one in moves {
        let sum = pending.entry(one.reason).or_default();
        *sum = Pending { moves: sum.moves + 1, bytes: sum.bytes + one.bytes_to_copy() };
    }
    pending
}

/// The moves behind open gates that can start, or those that cannot.
fn startable<'a>(
    survey: &'a Survey<'_>,
    agenda: &'a Agenda,
    is_wanted: bool,
) -> impl Iterator<Item = &'a Move> {
    let open = agenda.stages.iter().filter(|stage| stage.gate.is_none()).flat_map(|stage| &stage.moves);
    open.filter(move |one| {
        survey
            .seen
            .index_of(&one.topic_partition)
            .is_some_and(|index| can_start(one, &survey.seen.partitions[index]) == is_wanted)
    })
}

fn notes(survey: &Survey<'_>, agenda: &Agenda) -> Vec<Note> {
    let (seen, mut notes) = (survey.seen, agenda.notes.clone());
    let mut tell = |text: String, partitions: PartitionList| {
        if notes.iter().all(|note| note.text != text) {
            notes.push(Note { text, partitions, needs_operator: false });
        }
    };
    agenda
        .stages
        .iter()
        .filter_map(|stage| stage.gate.clone())
        .for_each(|gate| tell(gate, PartitionList::default()));
    let is_awaited = |id: &&i32| {
        matches!(survey.standing(**id), Standing::Away | Standing::InMaintenance)
            && survey.replica_count(**id) > 0
    };
    let away = Vec::from_iter(seen.brokers.keys().filter(is_awaited));
    if !away.is_empty() {
        tell(
            format!(
                "Partitions lack their replicas on {}. The balancer waits for a return.",
                crate::stop::brokers(away)
            ),
            PartitionList::default(),
        );
    }
    let lagging = PartitionList::from_iter(startable(survey, agenda, false).map(|one| &one.topic_partition));
    if !lagging.is_empty() {
        tell("Some moves wait until their partitions' replicas are in sync.".to_owned(), lagging);
    }
    let foreign = PartitionList::from_iter(
        seen.partitions
            .iter()
            .filter(|one| one.target.is_some() && one.reason.is_none())
            .map(|one| &one.name),
    );
    if !foreign.is_empty() {
        tell("The balancer leaves alone the reassignments that it has not started.".to_owned(), foreign);
    }
    if seen.config.mode.is_none() && seen.mode() == BalancerMode::Advise {
        let why = if seen.is_mixed() {
            "has brokers that run Kafka or an earlier version"
        } else {
            "is older than its balancer"
        };
        tell(
            format!("This cluster {why}, so the balancer only advises until you set balancer.mode=heal."),
            PartitionList::default(),
        );
    }
    let is_idle = agenda.stages.is_empty()
        && agenda.advice.is_empty()
        && seen.partitions.iter().all(|one| one.target.is_none());
    if is_idle && seen.mode() > BalancerMode::Off {
        imbalances(survey).into_iter().for_each(|(text, partitions)| tell(text, partitions));
    }
    notes
}

/// What is uneven although no move is planned, and why.
fn imbalances(survey: &Survey<'_>) -> Vec<(String, PartitionList)> {
    let (seen, mut found) = (survey.seen, Vec::new());
    let running = Vec::from_iter(
        seen.brokers.iter().filter(|(id, one)| one.is_member && survey.standing(**id) == Standing::Running),
    );
    let percent = seen.config.relief_percent - RELIEF_MARGIN_PERCENT;

    let is_usable = |id: i32| running.iter().any(|(other, _)| **other == id);
    let racks =
        Racks::new(seen.brokers.iter().map(|(id, broker)| (*id, broker.rack.as_deref(), is_usable(*id))));
    let narrow = PartitionList::from_iter(
        seen.partitions.iter().filter(|one| racks.is_narrow(&one.replicas)).map(|one| &one.name),
    );
    if !narrow.is_empty() {
        let text = format!(
            "Partitions could span more racks, but they are pinned, have just moved, or the disks there are over {percent} % full."
        );
        found.push((text, narrow));
    }
    let most = running.iter().map(|(id, _)| survey.replica_count(**id)).max().unwrap_or(0);
    for id in running.iter().map(|(id, _)| **id).filter(|id| survey.replica_count(*id) == 0 && most > 1) {
        let pinned = PartitionList::from_iter(
            seen.partitions.iter().filter(|one| survey.is_pinned(one)).map(|one| &one.name),
        );
        if survey.room(id, percent) == Room::None {
            found.push((
                format!(
                    "Broker {id} gets no replicas, because it is cordoned or more than {percent} % full."
                ),
                PartitionList::default(),
            ));
        } else if !pinned.is_empty() {
            found.push((format!("Broker {id} gets no replicas of pinned partitions. To move those too, run thalweg rebalance."), pinned));
        }
    }
    let total: u64 = seen.partitions.iter().map(|one| survey.meter.rate(&one.name)).sum();
    let is_hot = |rate: u64| {
        running.len() > 1 && rate > 2 * TOLERANCE_TRAFFIC_MIN && rate > total / running.len() as u64 * 3 / 2
    };
    let hot = PartitionList::from_iter(
        seen.partitions.iter().map(|one| &one.name).filter(|name| is_hot(survey.meter.rate(name))),
    );
    if !hot.is_empty() {
        found.push(("A single partition has more traffic than a broker's share, which no move evens out. Check its keys.".to_owned(), hot));
    }
    found
}

fn brokers(survey: &Survey<'_>, paces: &BTreeMap<i32, Pace>) -> Vec<BrokerStatus> {
    let row = |(id, broker): (&i32, &super::BrokerState)| BrokerStatus {
        id: *id,
        rack: broker.rack.clone(),
        state: state(survey, *id),
        replicas: survey.replica_count(*id),
        pace: paces.get(id).map(|pace| pace.bytes_per_second).filter(|_| broker.epoch.is_some()),
        disks: broker.load().map(|load| load.disks.clone()),
        ..BrokerStatus::default()
    };
    let mut rows = BTreeMap::from_iter(survey.seen.brokers.iter().map(|entry| (*entry.0, row(entry))));
    for partition in &survey.seen.partitions {
        for id in partition.holders() {
            let Some(row) = rows.get_mut(&id) else { continue };
            row.bytes += survey.bytes_on(id, partition);
            if partition.leader == Some(id) {
                row.leaders += 1;
                row.traffic += survey.meter.rate(&partition.name);
            }
        }
    }
    rows.into_values().collect()
}

fn state(survey: &Survey<'_>, id: i32) -> String {
    let seen = survey.seen;
    let absence = survey.presence.absence(id, seen.now);
    let heals = seen.mode() >= BalancerMode::Heal && !seen.intent.is_paused && survey.replica_count(id) > 0;
    match survey.standing(id) {
        _ if survey.is_leaving(id) => "leaving".to_owned(),
        Standing::Running if !seen.brokers[&id].is_member => "unregistered".to_owned(),
        Standing::Running if seen.intent.permit.as_ref().is_some_and(|permit| permit.broker == id) => {
            "restarting".to_owned()
        }
        Standing::Running if survey.load(id).is_some_and(|load| load.disks.has_offline()) => {
            "running, a disk is offline".to_owned()
        }
        Standing::Running if seen.intent.maintenance.contains_key(&id) => {
            "running, in maintenance".to_owned()
        }
        Standing::Running => "running".to_owned(),
        Standing::Older => "running, other version".to_owned(),
        Standing::Ill => "ill or stopping".to_owned(),
        Standing::Silent => "not responding".to_owned(),
        Standing::InMaintenance => {
            let until = seen.intent.maintenance.get(&id).copied().unwrap_or(0);
            format!("in maintenance for {} more", span(time_left(until, seen.now_ms)))
        }
        Standing::Away if heals => {
            format!("down, replaced in {}", span(seen.config.heal_delay.saturating_sub(absence)))
        }
        Standing::Away | Standing::Dead => format!("down for {}", span(absence)),
    }
}
