//! Which brokers are away and for how long, and whether the cluster is calm enough to move replicas.
//!
//! Time counts only from what this controller has observed, and by broker id.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::survey::Survey;
use super::{Observation, Report};
use crate::bounds::{OUTAGE_PERCENT, URGENT_SETTLE};
use crate::stop::{brokers, span};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Running,
    /// It runs Kafka or an earlier version.
    Older,
    Ill,
    /// It is registered, and has not reported its load.
    Silent,
    Away,
    InMaintenance,
    /// It has been away for `balancer.heal.delay.ms`.
    Dead,
}

impl Standing {
    pub(super) fn is_absent(self) -> bool {
        matches!(self, Standing::Away | Standing::InMaintenance | Standing::Dead)
    }
}

struct Sighting {
    epoch: Option<i64>,
    is_ill: bool,
    /// Since when it has had this registration, or none.
    since: Duration,
    /// Since when it has been ill or silent, or has had an offline directory.
    faulty_since: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Presence {
    sightings: BTreeMap<i32, Sighting>,
    /// The last start, stop or change of health.
    changed_at: Duration,
    /// Since when changes have followed each other without the cluster settling.
    unsettled_since: Option<Duration>,
}

/// Why each kind of move has to wait, if it has to.
pub(super) struct Gates {
    /// Only an operator ends this one.
    pub outage: Option<String>,
    pub urgent: Option<String>,
    pub optional: Option<String>,
    pub ordered: Option<String>,
}

impl Presence {
    pub(super) fn observe(&mut self, seen: &Observation) {
        let now = seen.now;
        if now.saturating_sub(self.changed_at) >= seen.config.settle {
            self.unsettled_since = None;
        }
        self.sightings.retain(|id, _| seen.brokers.contains_key(id));
        for (id, broker) in &seen.brokers {
            let before = self.sightings.get(id);
            if before.is_none_or(|before| (before.epoch, before.is_ill) != (broker.epoch, broker.is_ill)) {
                self.changed_at = now;
                self.unsettled_since.get_or_insert(now);
            }
            let before = before.filter(|before| before.epoch == broker.epoch);
            let is_faulty = match &broker.report {
                Report::Missing => broker.epoch.is_some(),
                Report::Unsupported => broker.is_ill,
                Report::Load(load) => broker.is_ill || load.disks.has_offline(),
            };
            let sighting = Sighting {
                epoch: broker.epoch,
                is_ill: broker.is_ill,
                since: before.map_or(now, |before| before.since),
                faulty_since: is_faulty.then(|| before.and_then(|before| before.faulty_since).unwrap_or(now)),
            };
            self.sightings.insert(*id, sighting);
        }
    }

    /// Zero for a broker that is registered.
    pub(super) fn absence(&self, id: i32, now: Duration) -> Duration {
        let absent = self.sightings.get(&id).filter(|sighting| sighting.epoch.is_none());
        absent.map_or(Duration::ZERO, |sighting| now.saturating_sub(sighting.since))
    }

    /// For how long a broker has had its registration. Zero without one, and while it is faulty.
    pub(super) fn soundness(&self, id: i32, now: Duration) -> Duration {
        let sound = self
            .sightings
            .get(&id)
            .filter(|sighting| sighting.epoch.is_some() && sighting.faulty_since.is_none());
        sound.map_or(Duration::ZERO, |sighting| now.saturating_sub(sighting.since))
    }

    /// Whether a broker has been registered, but ill or without one of its disks, for `balancer.heal.delay.ms`.
    pub(super) fn is_broken(&self, id: i32, seen: &Observation) -> bool {
        let since = self.sightings.get(&id).and_then(|sighting| sighting.faulty_since);
        since.is_some_and(|since| seen.now.saturating_sub(since) >= seen.config.heal_delay)
            && !is_in_maintenance(id, seen)
    }

    pub(super) fn standing(&self, id: i32, seen: &Observation) -> Standing {
        let broker = &seen.brokers[&id];
        match (broker.epoch, &broker.report) {
            (None, _) if is_in_maintenance(id, seen) => Standing::InMaintenance,
            (None, _) if self.absence(id, seen.now) >= seen.config.heal_delay => Standing::Dead,
            (None, _) => Standing::Away,
            _ if broker.is_ill => Standing::Ill,
            (_, Report::Missing) => Standing::Silent,
            (_, Report::Unsupported) => Standing::Older,
            (_, Report::Load(_)) => Standing::Running,
        }
    }

    pub(super) fn gates(&self, survey: &Survey<'_>) -> Gates {
        let seen = survey.seen;
        let (settle, quiet) = (seen.config.settle, seen.now.saturating_sub(self.changed_at));
        let unsettled = |needed: Duration| {
            let left = needed.checked_sub(quiet).filter(|left| !left.is_zero())?;
            Some(format!(
                "A broker or the controller has stopped or started. Moves begin in {}, if nothing else changes.",
                span(left)
            ))
        };
        let permit = seen.intent.permit.as_ref();
        let permit = permit.filter(|permit| {
            permit.expires_ms > seen.now_ms && survey.standing(permit.broker) != Standing::Dead
        });
        let restart = || {
            permit.map(|permit| {
                format!("Broker {} has the permit to restart. Moves begin after that.", permit.broker)
            })
        };

        let is_expected = |id: &i32| !survey.is_leaving(*id) && !survey.broken.contains(id);
        let unready = survey.standings.iter().filter(|(id, standing)| {
            matches!(standing, Standing::Away | Standing::Ill | Standing::Silent) && is_expected(id)
        });
        let unready = BTreeSet::from_iter(unready.map(|(id, _)| *id));
        let awaited = || {
            (!unready.is_empty())
                .then(|| format!("Moves wait for {}, away or not responding.", brokers(&unready)))
        };

        // Brokers that keep restarting must not put healing off for good.
        let is_overdue = self
            .unsettled_since
            .is_some_and(|since| seen.now.saturating_sub(since) >= seen.config.heal_delay + settle);
        let urgent = unsettled(if unready.is_empty() { settle.min(URGENT_SETTLE) } else { settle })
            .filter(|_| !is_overdue);
        // A broker that returns with a full disk catches up only once that is relieved.
        let needs_room = permit
            .and_then(|permit| survey.load(permit.broker))
            .is_some_and(|load| load.disks.is_fuller_than(seen.config.limit_percent));
        Gates {
            outage: outage(survey),
            urgent: restart().filter(|_| !needs_room).or(urgent),
            optional: restart().or_else(awaited).or_else(|| unsettled(settle)),
            ordered: restart().or_else(|| awaited().filter(|_| quiet < settle)),
        }
    }
}

fn is_in_maintenance(id: i32, seen: &Observation) -> bool {
    seen.intent.maintenance.get(&id).is_some_and(|until| *until > seen.now_ms)
}

fn outage(survey: &Survey<'_>) -> Option<String> {
    let counted = survey
        .standings
        .iter()
        .filter(|(id, standing)| !standing.is_absent() || survey.replica_count(**id) > 0);
    let away = counted.clone().filter(|(id, standing)| {
        matches!(standing, Standing::Away | Standing::Dead) && !survey.is_leaving(**id)
    });
    let away = Vec::from_iter(away.map(|(id, _)| *id));
    (away.len() * 100 > counted.count() * OUTAGE_PERCENT).then(|| {
        format!(
            "More than {OUTAGE_PERCENT} % of the brokers are away ({}), so the balancer moves nothing. Start them, or run thalweg \
             decommission for those that are lost.",
            brokers(&away)
        )
    })
}
