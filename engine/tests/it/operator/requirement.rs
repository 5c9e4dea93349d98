//! What a start after an operator's actions must do, apart from the [exemptions](super::exemption).

use std::collections::{BTreeMap, BTreeSet};

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_sim::Prng;

use super::action::Action;
use super::events::Events;
use super::files::{Batch, batches_below, exists, name_of};
use super::machine::{Contents, Machine, Stop, Topic, append};
use super::recover::recover_all;
use super::round::{Round, stored};
use crate::harness::Server;

/// Log events that report lost records, in a line that names the partition or its log directory.
const LOSS_EVENTS: [&str; 6] = [
    "offsets_reused",
    "partition_missing",
    "journal_held",
    "journal_discarded",
    "checkpoint_outdated",
    "kafka_has_run",
];

/// The most serious thing that the log says of a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Warning {
    None,
    /// Segment data was moved to a `.torn` file, as after an ordinary crash.
    Torn,
    Loss,
}

type Warnings = BTreeMap<PartitionId, Warning>;

impl Round {
    /// Checks the requirements. Returns the broker with all partitions online, if `thalweg recover` is enough
    /// to achieve that.
    pub fn check(&self, machine: &mut Machine, events: &Events, prng: &mut Prng) -> Option<Server> {
        events.clear();
        let server = machine.start();
        let contents = server.as_ref().map(|server| machine.contents(server)).unwrap_or_default();
        let warnings = warnings(machine, events);
        self.check_untouched(machine, &contents);
        self.check_served(machine, &contents, &warnings);
        // After a kill, a power loss would also lose unsynced data in files that this start has not touched.
        let stop = prng.pick(&[
            Stop::Clean,
            Stop::Kill,
            if self.stop == Stop::Kill { Stop::Kill } else { Stop::PowerLoss },
        ]);
        match server {
            Some(server) => machine.stop(server, stop),
            None => machine.world = machine.world.process_kill(),
        }
        self.check_nothing_is_gone(machine);
        if !self.has(|action| action == Action::RunKafka) {
            self.check_undo(machine.fork(prng), (&contents, &warnings), events, prng);
        }
        // These cases need manual work: moving another topic's directory away, mounting or repairing a disk,
        // or removing one of two copies.
        if !self.of_other_topic.is_empty()
            || self.has(|it| matches!(it, Action::LinkToMissingDisk | Action::ZeroBlock))
            || has_duplicate(machine)
        {
            return None;
        }
        events.clear();
        let server = recover_all(machine, self, prng);
        self.check_offsets(machine, &server, &warnings, events, prng);
        // Without its checkpoint, a log that has a damaged batch may end there, as on Kafka.
        machine.contents(&server).values().all(|served| served.failures.is_empty()).then_some(server)
    }

    /// The valid batches in a partition's directory after the actions, except those that were deleted or that
    /// the stop lost.
    fn valid_batches<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = &'a Batch> {
        let name = topic.name.to_string();
        let (before, reference) = (&self.stored_before[&name], &self.reference[&topic.id]);
        let is_of_log = move |batch: &&Batch| reference.batches.contains(batch) || !before.contains(batch);
        self.stored[&name].iter().filter(is_of_log).filter(|batch| batch.offset >= topic.deleted_below)
    }

    /// Requirement 1: no valid batch that was on disk before the start is gone.
    fn check_nothing_is_gone(&self, machine: &Machine) {
        let left = BTreeSet::from_iter(
            machine.options.dirs.iter().flat_map(|dir| batches_below(&machine.world, dir)),
        );
        for topic in machine.topics.iter().filter(|topic| !self.of_other_topic.contains(&topic.id)) {
            let gone = Vec::from_iter(self.valid_batches(topic).filter(|batch| !left.contains(batch)));
            assert!(gone.is_empty(), "requirement 1, {self}: {} has lost {gone:?}", topic.name);
        }
        for segment in self
            .operator
            .restored
            .iter()
            .filter(|_| self.stop == Stop::Clean && self.of_other_topic.is_empty())
        {
            assert!(exists(&machine.world, segment), "requirement 1, {self}: {} is gone", segment.display());
        }
    }

    /// Requirement 2 for the partitions that no action has touched: they are served as they were.
    fn check_untouched(&self, machine: &Machine, contents: &Contents) {
        if self.has(|action| action == Action::RunKafka) || has_duplicate(machine) {
            return;
        }
        for (topic, place) in machine.topics.iter().zip(&self.places) {
            let (name, served) = (&topic.name, contents.get(&topic.id));
            if !self.operator.has_touched(place) && self.operator.restored.is_empty() {
                let reference = self.reference.get(&topic.id);
                assert_eq!(served, reference, "requirement 2, {self}: {name} is untouched, but has changed");
            }
        }
    }

    /// Requirement 2: the broker serves every acknowledged record that the remaining files hold, or refuses.
    fn check_served(&self, machine: &Machine, contents: &Contents, warnings: &Warnings) {
        let is_harmless = !self.has(|action| !action.is_harmless());
        for topic in machine.topics.iter().filter(|topic| !self.of_other_topic.contains(&topic.id)) {
            let (name, reference) = (&topic.name, &self.reference[&topic.id]);
            let Some(served) = contents.get(&topic.id) else {
                assert!(!is_harmless, "requirement 2, {self}: {name} is offline");
                continue;
            };
            let is_unmounted = self.operator.unmounted.contains(&name.to_string());
            assert!(!is_unmounted, "requirement 2, {self}: {name} is served although its disk is missing");
            if is_harmless && self.operator.restored.is_empty() {
                assert_eq!(served, reference, "requirement 2, {self}: {name} is not served as it was");
            }
            for batch in self.operator.after_damage.iter().filter(|batch| reference.batches.contains(batch)) {
                assert!(
                    served.batches.contains(batch),
                    "requirement 2, {self}: {name} hides {batch:?} after the damage"
                );
            }
            // After Kafka has run, its records take precedence over the journal's, which are moved aside.
            let keeps_journal = !self.has(|action| action.takes_journals() || action == Action::RunKafka);
            let stored_before = &self.stored_before[&name.to_string()];
            let synced = self.checkpointed.get(&topic.id).copied().unwrap_or(0);
            let follows_damage = |batch: &Batch| !reference.failures.is_empty() && batch.offset < synced;
            let is_journaled = |batch: &&Batch| !stored_before.contains(batch) && !follows_damage(batch);
            let journaled = reference.batches.iter().filter(|_| keeps_journal).filter(is_journaled);
            let is_hidden = |batch: &&Batch| {
                !served.batches.contains(batch)
                    && !served.failures.contains(&batch.offset)
                    && !self.has_served_rival(topic, served, batch)
                    && !self.may_set_aside(topic, served, warnings[&topic.id], batch)
            };
            let hidden = Vec::from_iter(self.valid_batches(topic).chain(journaled).filter(is_hidden));
            assert!(
                hidden.is_empty(),
                "requirement 2, {self}: {name} hides {hidden:?}, and serves {served:?}"
            );
        }
    }

    /// Requirement 3: after a refusal or a start with something missing, undoing the action brings everything back.
    fn check_undo(
        &self,
        mut machine: Machine,
        (meanwhile, warned): (&Contents, &Warnings),
        events: &Events,
        prng: &mut Prng,
    ) {
        events.clear();
        self.undo(&machine);
        let undone = stored(&machine);
        let contents = self.start_after_undo(&mut machine, meanwhile, prng);
        let warnings = warnings(&machine, events);
        for topic in &machine.topics {
            let (name, reference) = (topic.name.to_string(), &self.reference[&topic.id]);
            let served =
                contents.get(&topic.id).unwrap_or_else(|| panic!("requirement 3, {self}: {name} is offline"));
            // The journal was replayed into files that the operator has now replaced. If the log has become
            // shorter by that, the start must say so.
            let is_replaced = |batch: &Batch| {
                let was_served = meanwhile.get(&topic.id).is_some_and(|it| it.batches.contains(batch));
                let is_gone = !self.stored_before[&name].contains(batch)
                    || self.has(Action::changes_segments) && !undone[&name].contains(batch);
                was_served && is_gone && (warnings[&topic.id] == Warning::Loss || served.end >= reference.end)
            };
            let is_lost = |batch: &&Batch| {
                batch.offset >= topic.deleted_below
                    && !self.shadowed.contains(batch)
                    && !is_replaced(batch)
                    && !self.may_stay_torn(topic, warned[&topic.id].max(warnings[&topic.id]), batch)
            };
            let lost = Vec::from_iter(reference.batches.difference(&served.batches).filter(is_lost));
            assert!(lost.is_empty(), "requirement 3, {self}: {name} lacks {lost:?}");
        }
    }

    fn undo(&self, machine: &Machine) {
        tracing::debug!("=== undo");
        self.operator.undo(&machine.world);
        // The empty log that was created in place of a missing one may be in another log directory.
        for own in &self.places {
            let places = machine.options.dirs.iter().map(|dir| dir.join(name_of(own)));
            places.filter(|other| other != own).for_each(|other| drop(machine.world.remove(other)));
        }
    }

    /// An older copy that is torn where the log is synced by now stays offline until the operator chooses it.
    fn start_after_undo(&self, machine: &mut Machine, meanwhile: &Contents, prng: &mut Prng) -> Contents {
        machine.options.shards = prng.pick(&[1, 2]);
        let server = machine.start().unwrap_or_else(|| panic!("requirement 3, {self}: the start is refused"));
        let contents = machine.contents(&server);
        let is_explained = machine.topics.iter().zip(&self.places).all(|(topic, place)| {
            contents.contains_key(&topic.id)
                || self.operator.has_touched(place) && self.has_replayed_into_changes(topic, meanwhile)
                || self.may_need_recover(topic, meanwhile)
        });
        if contents.len() == machine.topics.len() || !is_explained {
            return contents;
        }
        machine.stop(server, Stop::Kill);
        let server = recover_all(machine, self, prng);
        machine.contents(&server)
    }

    /// Requirement 4: no offset is given to two different acknowledged records without a warning that says so.
    fn check_offsets(
        &self,
        machine: &Machine,
        server: &Server,
        warned: &Warnings,
        events: &Events,
        prng: &mut Prng,
    ) {
        let warnings = warnings(machine, events);
        for topic in &machine.topics {
            let (offset, warning) =
                (append(server, topic.id, prng), warned[&topic.id].max(warnings[&topic.id]));
            let is_reused = offset < self.reference[&topic.id].end;
            assert!(
                !is_reused || warning == Warning::Loss || self.may_reuse(machine, topic, warning, offset),
                "requirement 4, {self}: {} reuses offset {offset}",
                topic.name
            );
        }
    }
}

fn has_duplicate(machine: &Machine) -> bool {
    machine.topics.iter().any(|topic| {
        let places = machine.options.dirs.iter().map(|dir| dir.join(topic.name.to_string()));
        places.filter(|place| exists(&machine.world, place)).count() > 1
    })
}

fn warnings(machine: &Machine, events: &Events) -> Warnings {
    let of_topic = |topic: &Topic| {
        let dirs = machine.options.dirs.iter().map(|dir| format!("og directory {} ", dir.display()));
        let mut subjects = dirs.chain([topic.name.to_string(), topic.id.to_string()]);
        if subjects.any(|subject| events.has(&LOSS_EVENTS, &subject)) {
            Warning::Loss
        } else if events.has(&["segment_torn"], &topic.name.to_string()) {
            Warning::Torn
        } else {
            Warning::None
        }
    };
    machine.topics.iter().map(|topic| (topic.id, of_topic(topic))).collect()
}
