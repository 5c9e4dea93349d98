//! One seed of the search: clients work, the broker stops, an operator acts, and the next start must meet
//! the [requirements](super::requirement).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use thalweg_engine_sim::Prng;

use super::action::Action;
use super::events::Events;
use super::files::{Batch, Copy, batches_below, own_batches, valid_prefix};
use super::machine::{Machine, Stop};
use super::round::Round;
use crate::harness::Server;

const ROUNDS: usize = 2;

/// `focus`: the actions to choose from. If it is empty, all are.
pub fn run(seed: u64, focus: &[Action]) {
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
        let backups_of_round = round.operator.backups.iter();
        backups = backups_of_round.map(|dir| (dir.clone(), kept_batches(&machine, &round, dir))).collect();
        let Some(next) = round.check(&mut machine, &events, prng) else { return };
        server = next;
    }
    work(&mut machine, &server, prng);
    check_backups(&machine, &backups);
}

fn choose_actions(focus: &[Action], prng: &mut Prng) -> Vec<Action> {
    let action = prng.pick(if focus.is_empty() { &Action::ALL } else { focus });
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
        runner: thalweg_engine_sim::SimRunner::new(&machine.world, 1),
        storages: Vec::new(),
        report: Default::default(),
    };
    machine.stop(std::mem::replace(server, stopped), Stop::Clean);
    let copy = Copy::of(&machine.world, &machine.options.dirs, is_whole);
    *server = machine.start().expect("a start after a clean shutdown");
    copy
}

/// The batches that a backup must keep. Deleted ones count only if they are synced: no shutdown syncs a segment whose
/// deletion is pending, so a power loss may still discard them.
fn kept_batches(machine: &Machine, round: &Round, dir: &Path) -> BTreeSet<Batch> {
    let synced = machine.world.dump_image().into_iter().filter(|(path, _)| path.starts_with(dir));
    let segments = synced.filter(|(path, _)| path.extension().is_some_and(|extension| extension == "log"));
    let synced = BTreeSet::from_iter(segments.flat_map(|(_, bytes)| valid_prefix(&bytes).0));
    let is_served = |batch: &Batch| round.reference.values().any(|topic| topic.batches.contains(batch));
    let mut batches = own_batches(&machine.world, dir);
    batches.retain(|batch| is_served(batch) || synced.contains(batch));
    batches
}

fn check_backups(machine: &Machine, backups: &[(PathBuf, BTreeSet<Batch>)]) {
    for (dir, batches) in backups {
        let lost = Vec::from_iter(batches.difference(&batches_below(&machine.world, dir)).copied());
        assert!(lost.is_empty(), "requirement 1: the backup in {} has lost {lost:?}", dir.display());
    }
}
