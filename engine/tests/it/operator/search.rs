//! One seed of the search: clients work, the broker stops, an operator acts, and the next start must meet
//! four requirements.
//!
//! The reference is a twin of the machine on which the operator has done nothing. The crash tests verify that case.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use thalweg_engine::checkpoint::{self, PartitionCheckpoint};
use thalweg_engine::handover::Handover;
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::sim::Prng;
use thalweg_engine::journal::{JournalFileId, Lane};
use thalweg_engine::log::Durability;
use thalweg_engine::recovery::resolve::{accept_journal_loss, inspect, keep_directory, keep_journal};

use super::action::{Action, Operator};
use super::events::Events;
use super::files::{
    Batch, Copy, batches_below, entries, exists, name_of, own_batches, reachable_batches, shadowed_batches,
};
use super::machine::{Contents, Machine, Stop, Topic, append};
use crate::harness::Server;

const ROUNDS: usize = 2;

/// Log events that report lost records, in a line that names the partition or its log directory.
const LOSS_EVENTS: [&str; 6] = [
    "offsets_reused",
    "partition_missing",
    "journal_held",
    "journal_discarded",
    "checkpoint_outdated",
    "kafka_has_run",
];

/// The machine between a stop and the start after the operator's actions.
struct Round {
    actions: Vec<Action>,
    stop: Stop,
    /// Whether any topic has had a durability other than `disk`, so that a power loss may have caused gaps.
    has_cached_journal: bool,
    /// The partitions' directories before the actions.
    places: Vec<PathBuf>,
    operator: Operator,
    /// The records that the untouched twin machine serves.
    reference: Contents,
    /// By partition name: the valid batches in its segments before the actions, and after them.
    stored_before: BTreeMap<String, BTreeSet<Batch>>,
    stored: BTreeMap<String, BTreeSet<Batch>>,
    /// Batches that the actions have made unreachable, as they would on Kafka. See [`reachable_batches`].
    shadowed: BTreeSet<Batch>,
    /// By partition: the offset up to which a checkpoint proves that records existed.
    checkpointed: BTreeMap<PartitionId, i64>,
    /// Partitions whose segments were ahead of the journal, according to a checkpoint.
    ahead: BTreeSet<PartitionId>,
    /// Partitions whose directory is now that of an earlier topic with the same name.
    of_other_topic: BTreeSet<PartitionId>,
}

/// `focus`: the action of every round, instead of a random one.
pub fn run(seed: u64, focus: Option<Action>) {
    let (prng, events) = (&mut Prng::new(seed ^ 0x0B5E_7A70), Events::collect());
    let mut machine = Machine::new(seed, prng);
    let mut plans = Vec::from_iter((0..ROUNDS).map(|_| choose_actions(focus, prng)));
    machine.is_large = plans.last() == Some(&vec![Action::HardLinkBackup]) && prng.chance(0.3);
    let copies_journals = plans.iter().flatten().any(|action| action.restores_log_dir());
    let mut server = machine.start().expect("the first start");
    let (mut copies, mut backups, mut last_stop) = (Vec::new(), Vec::new(), Stop::Clean);
    while let Some(actions) = plans.pop() {
        work(&mut machine, &server, prng);
        copies.push(copy(&mut machine, &mut server, copies_journals, prng));
        work(&mut machine, &server, prng);
        let stop = prng.pick(&[Stop::Clean, Stop::Kill, Stop::Kill, Stop::PowerLoss]);
        if actions.iter().any(|action| action.takes_journals()) {
            // Wait, because a new file of the cached journal is recorded as expected in the background.
            server.runner.run_for(Duration::from_millis(100)).unwrap();
        }
        machine.stop(server, stop);
        // A hard-link backup made after a kill has data that is only in the page cache, which a power loss discards.
        backups.retain(|_| (last_stop, stop) != (Stop::Kill, Stop::PowerLoss));
        last_stop = stop;
        check_backups(&machine, &backups);
        let earlier = &copies[prng.below(copies.len() as u64) as usize];
        let round = Round::play(&mut machine, actions, stop, earlier, &events, prng);
        backups = round
            .operator
            .backups
            .iter()
            .map(|dir| (dir.clone(), own_batches(&machine.world, dir)))
            .collect();
        let Some(next) = round.check(&mut machine, &events, prng) else { return };
        server = next;
    }
    work(&mut machine, &server, prng);
    check_backups(&machine, &backups);
}

fn choose_actions(focus: Option<Action>, prng: &mut Prng) -> Vec<Action> {
    let action = focus.unwrap_or(prng.pick(&Action::ALL));
    let harmless =
        [Action::RemoveDerivedFiles, Action::LinkPartition, Action::LinkLogDir, Action::HardLinkBackup];
    if prng.chance(0.25) { vec![prng.pick(&harmless), action] } else { vec![action] }
}

fn work(machine: &mut Machine, server: &Server, prng: &mut Prng) {
    for _ in 0..prng.pick(&[1, 6, 16]) {
        machine.step(server, prng);
    }
}

/// A copy of the running broker's files, or of those of a clean shutdown.
fn copy(machine: &mut Machine, server: &mut Server, is_whole: bool, prng: &mut Prng) -> Copy {
    if prng.chance(0.5) {
        return Copy::of(&machine.world, &machine.options.dirs, is_whole);
    }
    let stopped = Server {
        runner: thalweg_engine::io::sim::SimRunner::new(&machine.world, 1),
        storages: Vec::new(),
        report: Default::default(),
    };
    machine.stop(std::mem::replace(server, stopped), Stop::Clean);
    let copy = Copy::of(&machine.world, &machine.options.dirs, is_whole);
    *server = machine.start().expect("a start after a clean shutdown");
    copy
}

fn check_backups(machine: &Machine, backups: &[(PathBuf, BTreeSet<Batch>)]) {
    for (dir, batches) in backups {
        let lost = Vec::from_iter(batches.difference(&batches_below(&machine.world, dir)).copied());
        assert!(lost.is_empty(), "requirement 1: the backup in {} has lost {lost:?}", dir.display());
    }
}

fn stored(machine: &Machine) -> BTreeMap<String, BTreeSet<Batch>> {
    let of_topic = |topic: &Topic| {
        let name = topic.name.to_string();
        let places = machine.options.dirs.iter().map(|dir| dir.join(&name));
        let batches = places.flat_map(|directory| reachable_batches(&machine.world, &directory)).collect();
        (name, batches)
    };
    machine.topics.iter().map(of_topic).collect()
}

/// The entries of all checkpoints.
fn checkpoint_entries(machine: &Machine) -> Vec<PartitionCheckpoint> {
    let files = machine.options.dirs.iter().flat_map(|dir| entries(&machine.world, dir));
    // A temporary checkpoint that has not been renamed yet proves nothing.
    let is_in_place = |name: &str| name.starts_with(checkpoint::BASE_NAME) && !name.ends_with(".tmp");
    let files = files.filter(|(path, _)| is_in_place(name_of(path)));
    let decoded = files.filter_map(|(path, _)| checkpoint::decode(&machine.world.read_file(path)?).ok());
    decoded.flat_map(|decoded| decoded.partitions).collect()
}

fn checkpointed(machine: &Machine) -> BTreeMap<PartitionId, i64> {
    let mut synced = BTreeMap::new();
    for partition in checkpoint_entries(machine) {
        let offset = synced.entry(partition.id).or_insert(0);
        *offset = partition.synced.offset.max(*offset);
    }
    synced
}

fn held_files(machine: &Machine) -> Vec<PathBuf> {
    let files =
        machine.options.dirs.iter().flat_map(|dir| entries(&machine.world, dir)).map(|(path, _)| path);
    files.filter(|path| name_of(path).starts_with("thalweg-held.")).collect()
}

impl Round {
    fn play(
        machine: &mut Machine,
        actions: Vec<Action>,
        stop: Stop,
        earlier: &Copy,
        events: &Events,
        prng: &mut Prng,
    ) -> Round {
        tracing::debug!("=== {stop:?}; the twin");
        events.clear();
        let twin = machine.fork(prng);
        let reference = twin.contents(&twin.start().expect("a start without any action"));
        assert_eq!(reference.len(), machine.topics.len(), "a partition is offline without any action");
        let may_lose = machine.topics.iter().any(|topic| match topic.durability {
            Durability::Disk => false,
            Durability::Os => stop == Stop::PowerLoss,
            Durability::Memory => stop != Stop::Clean,
        });
        assert!(
            may_lose || held_files(&twin).len() <= held_files(machine).len(),
            "records are held without any action"
        );
        // A second power loss repeats the warning about the records that were held after the first.
        let may_repeat = may_lose && !held_files(machine).is_empty();
        assert!(may_repeat || !events.has(&["offsets_reused"], ""), "a warning without any action");
        assert!(!events.has(&["partition_missing"], ""), "a missing partition without any action");
        let (stored_before, mut checkpointed) = (stored(machine), checkpointed(machine));
        let ahead = checkpoint_entries(machine).into_iter().filter(PartitionCheckpoint::may_exceed_journal);
        let ahead = ahead.map(|partition| partition.id).collect();
        let places =
            machine.topics.iter().filter_map(|it| machine.directory_of(&it.name.to_string())).collect();
        tracing::debug!("=== {actions:?}");
        let mut operator = Operator::default();
        actions.iter().for_each(|action| operator.apply(*action, machine, earlier, prng));
        let mut files = machine.options.dirs.iter().flat_map(|dir| entries(&machine.world, dir));
        let has_cached_journal = files
            .any(|(path, _)| JournalFileId::parse(name_of(&path)).is_some_and(|it| it.lane == Lane::Cached));
        let restored = self::checkpointed(machine);
        checkpointed
            .iter_mut()
            .for_each(|(id, offset)| *offset = restored.get(id).copied().unwrap_or(0).min(*offset));
        let is_of_other_topic = |topic: &&Topic| {
            let own = thalweg_engine::format::partition_metadata::encode(topic.id.topic);
            let files = machine
                .options
                .dirs
                .iter()
                .map(|dir| dir.join(topic.name.to_string()).join("partition.metadata"));
            files.filter_map(|file| machine.world.read_file(file)).any(|id| id != own)
        };
        let of_other_topic = machine.topics.iter().filter(is_of_other_topic).map(|topic| topic.id).collect();
        let directories = machine.options.dirs.iter().flat_map(|dir| entries(&machine.world, dir));
        let shadowed = directories.flat_map(|(path, _)| shadowed_batches(&machine.world, &path)).collect();
        Round {
            shadowed,
            actions,
            stop,
            has_cached_journal,
            places,
            operator,
            reference,
            stored_before,
            stored: stored(machine),
            checkpointed,
            ahead,
            of_other_topic,
        }
    }

    fn has(&self, is_it: impl Fn(Action) -> bool) -> bool {
        self.actions.iter().copied().any(is_it)
    }

    /// Checks the requirements. Returns the broker with all partitions online, if `thalweg recover` is enough
    /// to achieve that.
    fn check(&self, machine: &mut Machine, events: &Events, prng: &mut Prng) -> Option<Server> {
        events.clear();
        let server = machine.start();
        let contents = server.as_ref().map(|server| machine.contents(server)).unwrap_or_default();
        self.check_untouched(machine, &contents);
        self.check_served(machine, &contents, events);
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
        let has_warned = Vec::from_iter(
            machine
                .topics
                .iter()
                .map(|topic| (has_warned(machine, topic, events), has_reported_gap(machine, topic, events))),
        );
        if !self.has(|action| action == Action::RunKafka) {
            self.check_undo(machine.fork(prng), &contents, events, prng);
        }
        events.clear();
        let server = self.resolve(machine, prng)?;
        self.check_offsets(machine, &server, &has_warned, events, prng);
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

    /// Whether a crash may have left the record only in a segment, after the last checkpoint.
    fn is_unproven(&self, topic: &Topic, offset: i64) -> bool {
        let skips_journal = topic.durability != Durability::Disk || self.ahead.contains(&topic.id);
        let is_unsynced = offset >= self.checkpointed.get(&topic.id).copied().unwrap_or(0);
        let is_mixed = self.has(|it| it == Action::CopyOverLogDir) && self.has_cached_journal;
        self.stop != Stop::Clean && (skips_journal || is_mixed) && is_unsynced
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
    fn check_served(&self, machine: &Machine, contents: &Contents, events: &Events) {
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
            // Files from different points in time may have two different batches for one offset.
            let is_answered = |batch: &&Batch| {
                let is_rival = |other: &Batch| other.offset < batch.end && batch.offset < other.end;
                served.failures.contains(&batch.offset)
                    || served.batches.iter().any(is_rival) && self.is_ambiguous(topic, batch)
            };
            let held = self.valid_batches(topic).chain(journaled);
            let hidden = held.filter(|batch| !served.batches.contains(batch) && !is_answered(batch));
            // A gap in unsynced records is indistinguishable from one that a power loss left.
            let has_hole = self.has(|action| !action.is_harmless() && action != Action::RunKafka);
            let has_hole = has_hole && has_reported_gap(machine, topic, events);
            let follows_hole = |batch: &Batch| {
                has_hole && batch.offset >= served.end && self.is_unproven(topic, batch.offset)
            };
            // A restored segment of an earlier log need not fit into this one.
            let is_foreign = |batch: &Batch| has_hole && !reference.batches.contains(batch);
            let hidden = Vec::from_iter(hidden.filter(|batch| !follows_hole(batch) && !is_foreign(batch)));
            assert!(
                hidden.is_empty(),
                "requirement 2, {self}: {name} hides {hidden:?}, and serves {served:?}"
            );
        }
    }

    /// Whether the actions have left no segment with the acknowledged records from `offset` on.
    fn is_end_removed(&self, topic: &Topic, offset: i64) -> bool {
        let (stored, reference) = (&self.stored[&topic.name.to_string()], &self.reference[&topic.id]);
        stored.intersection(&reference.batches).all(|batch| batch.offset < offset)
    }

    fn is_ambiguous(&self, topic: &Topic, batch: &Batch) -> bool {
        let stored = &self.stored[&topic.name.to_string()];
        stored.contains(batch)
            && stored
                .union(&self.shadowed)
                .any(|other| other != batch && other.offset < batch.end && batch.offset < other.end)
    }

    /// Requirement 3: after a refusal or a start with something missing, undoing the action brings everything back.
    fn check_undo(&self, mut machine: Machine, meanwhile: &Contents, events: &Events, prng: &mut Prng) {
        tracing::debug!("=== undo");
        events.clear();
        self.operator.undo(&machine.world);
        // The empty log that was created in place of a missing one may be in another log directory.
        for path in self
            .places
            .iter()
            .flat_map(|own| machine.options.dirs.iter().map(move |dir| (own, dir.join(name_of(own)))))
            .filter_map(|(own, other)| (*own != other).then_some(other))
        {
            let _ = machine.world.remove(path);
        }
        let undone = stored(&machine);
        machine.options.shards = prng.pick(&[1, 2]);
        let server = machine.start().unwrap_or_else(|| panic!("requirement 3, {self}: the start is refused"));
        let mut contents = machine.contents(&server);
        // The originals are an older copy once recovery has continued the changed segments. If they are torn
        // where the log is synced by now, the partition is offline until the operator chooses them.
        let is_older_copy = |(topic, place): (&Topic, &PathBuf)| {
            let has_reached_end =
                meanwhile.get(&topic.id).is_some_and(|it| it.end >= self.reference[&topic.id].end);
            has_reached_end
                && self.stop != Stop::Clean
                && self.has(Action::changes_segments)
                && self.operator.has_touched(place)
        };
        let mut offline =
            machine.topics.iter().zip(&self.places).filter(|(it, _)| !contents.contains_key(&it.id));
        if contents.len() < machine.topics.len() && offline.all(is_older_copy) {
            machine.stop(server, Stop::Kill);
            let server = recover_all(&mut machine, self, prng);
            contents = machine.contents(&server);
        }
        for topic in &machine.topics {
            let (name, reference) = (&topic.name, &self.reference[&topic.id]);
            let served =
                contents.get(&topic.id).unwrap_or_else(|| panic!("requirement 3, {self}: {name} is offline"));
            let lost = reference
                .batches
                .difference(&served.batches)
                .filter(|batch| batch.offset >= topic.deleted_below && !self.shadowed.contains(batch));
            // The journal was replayed into the files that the operator now discards.
            let stored_before = &self.stored_before[&name.to_string()];
            let was_served = |batch| meanwhile.get(&topic.id).is_some_and(|it| it.batches.contains(batch));
            let is_discarded = |batch| {
                let is_noticed = has_warned(&machine, topic, events) || served.end >= reference.end;
                let is_overwritten =
                    self.has(Action::changes_segments) && !undone[&name.to_string()].contains(batch);
                (is_overwritten || !stored_before.contains(batch)) && was_served(batch) && is_noticed
            };
            let lost = lost.filter(|batch| !is_discarded(*batch));
            // A gap looks like the result of a power loss, and the data after it is kept as `.torn`.
            let leaves_hole = self.has(|it| {
                matches!(it, Action::RemoveSegments | Action::RestoreSegment | Action::RemoveOwnFiles)
            });
            // The latest checkpoint may be the only evidence that the segments have records that the journal
            // lost in a power loss, or that records were deleted before they were flushed.
            let needs_checkpoint = self.stop == Stop::PowerLoss || topic.durability != Durability::Disk;
            let leaves_hole = leaves_hole || needs_checkpoint && self.has(Action::takes_checkpoints);
            // A power loss may lose the marker that a cached journal file is expected, just as it may lose
            // the file's records.
            let is_unrecorded = self.stop == Stop::PowerLoss && self.has(Action::takes_journals);
            let leaves_hole = leaves_hole || is_unrecorded && topic.durability != Durability::Disk;
            let had_hole_below = |offset| reference.failures.iter().any(|failure| *failure < offset);
            let is_put_back = self.has_cached_journal && self.has(Action::changes_segments);
            let lost = lost.filter(|batch| !(is_put_back && had_hole_below(batch.offset)));
            let lost =
                Vec::from_iter(lost.filter(|batch| !(leaves_hole && self.is_unproven(topic, batch.offset))));
            assert!(lost.is_empty(), "requirement 3, {self}: {name} lacks {lost:?}");
        }
    }

    /// Applies the fixes that `thalweg recover` offers, and starts the broker.
    fn resolve(&self, machine: &mut Machine, prng: &mut Prng) -> Option<Server> {
        // These cases need manual work: moving another topic's directory away, mounting or repairing a disk,
        // or removing one of two copies.
        if !self.of_other_topic.is_empty()
            || self.has(|it| matches!(it, Action::LinkToMissingDisk | Action::ZeroBlock))
            || has_duplicate(machine)
        {
            return None;
        }
        Some(recover_all(machine, self, prng))
    }

    /// Requirement 4: no offset is given to two different acknowledged records without a warning that says so.
    fn check_offsets(
        &self,
        machine: &Machine,
        server: &Server,
        warnings: &[(bool, bool)],
        events: &Events,
        prng: &mut Prng,
    ) {
        for (topic, (has_warned_before, has_reported_gap)) in machine.topics.iter().zip(warnings) {
            let offset = append(server, topic.id, prng);
            let is_reused = offset < self.reference[&topic.id].end;
            // A KRaft broker may have truncated its log legitimately, as a follower.
            let is_kafkas = self.has(|it| it == Action::RunKafka) && machine.handover == Handover::KRaft;
            let lacks_evidence = self.has(Action::restores_log_dir)
                || is_kafkas && self.stop == Stop::Clean
                || self.is_unproven(topic, offset)
                    && (*has_reported_gap || self.is_end_removed(topic, offset));
            let has_warned = *has_warned_before || has_warned(machine, topic, events);
            assert!(
                !is_reused || has_warned || lacks_evidence,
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

fn has_reported_gap(machine: &Machine, topic: &Topic, events: &Events) -> bool {
    events.has(&["segment_torn"], &topic.name.to_string()) || has_warned(machine, topic, events)
}

fn has_warned(machine: &Machine, topic: &Topic, events: &Events) -> bool {
    let dirs = machine.options.dirs.iter().map(|dir| format!("og directory {} ", dir.display()));
    dirs.chain([topic.name.to_string(), topic.id.to_string()])
        .any(|subject| events.has(&LOSS_EVENTS, &subject))
}

/// Runs `thalweg recover` until a start has all partitions online.
fn recover_all(machine: &mut Machine, round: &Round, prng: &mut Prng) -> Server {
    // A start without the journal files may reveal further conflicts, so repeat.
    for _ in 0..3 {
        tracing::debug!("=== recover");
        let before = BTreeSet::from_iter(
            machine.options.dirs.iter().flat_map(|dir| batches_below(&machine.world, dir)),
        );
        let (dirs, topics, choices) = (machine.options.dirs.clone(), machine.topics.clone(), prng.fork());
        let kept = machine.run(async move |io| recover(&io, &dirs, &topics, choices).await);
        let after = BTreeSet::from_iter(
            machine.options.dirs.iter().flat_map(|dir| batches_below(&machine.world, dir)),
        );
        assert!(before.is_subset(&after), "{round}: thalweg recover has deleted records");
        let Some(server) = machine.start() else { continue };
        let contents = machine.contents(&server);
        for (id, end) in kept {
            assert!(
                contents.get(&id).is_some_and(|served| served.end >= end),
                "{round}: {id} is not served up to {end}"
            );
        }
        if contents.len() == machine.topics.len() {
            return server;
        }
        machine.stop(server, Stop::Kill);
    }
    panic!("{round}: thalweg recover does not bring all partitions online");
}

/// Randomly keeps either the directory or the journal of each offline partition. Returns the offset up to
/// which each must then be served.
async fn recover(
    io: &thalweg_engine::reactor::Io,
    dirs: &[PathBuf],
    topics: &[Topic],
    mut prng: Prng,
) -> Vec<(PartitionId, i64)> {
    let inspection = inspect(io, dirs).await.unwrap();
    for (dir, _) in &inspection.incomplete {
        accept_journal_loss(io, dir).await.unwrap();
    }
    let mut kept = Vec::new();
    for dispute in inspection.disputes.iter().filter(|dispute| dispute.is_offline()) {
        let Some(topic) = topics.iter().find(|topic| topic.id == dispute.id) else { continue };
        let journal = dispute
            .held
            .first()
            .and_then(|held| held.records.clone().ok())
            .filter(|it| !it.offsets.is_empty());
        match journal.filter(|_| prng.chance(0.5)) {
            Some(records) => {
                if let Err(refusal) = keep_journal(io, dispute, &topic.name).await {
                    assert!(refusal.to_string().contains("Start and stop it first"), "{refusal}");
                    keep_directory(io, dispute).await.unwrap();
                    continue;
                }
                // A power loss may have left gaps in the journal records of a topic whose durability is not `disk`.
                kept.push((
                    topic.id,
                    if topic.durability == Durability::Disk {
                        records.offsets.end
                    } else {
                        records.offsets.start
                    },
                ));
            }
            None => {
                keep_directory(io, dispute).await.unwrap();
                let end = dispute
                    .directory
                    .as_ref()
                    .filter(|_| dispute.corruption.is_none())
                    .map(|(_, it)| it.offsets.end);
                kept.extend(end.map(|end| (topic.id, end)));
            }
        }
    }
    kept
}

impl std::fmt::Display for Round {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}, then {:?}", self.stop, self.actions)
    }
}
