//! Random operations against the model: through crashes on the simulated disk, and through clean restarts on the real one.

#[path = "../../../tests/it/seeds.rs"]
mod seeds;

use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::model::{COMPACTED, Found, FoundLog, Model, NAMES, Operation, Outcome, admits, assert_admits};
use super::observer::{Observer, read_directory, unless_changed};
use super::snapshot::findings;
use super::{LIMIT, Machine};
use crate::{Engine, LogHandle, Options, Retention, Snapshot};
use thalweg_engine_sim::{CrashPoint, Prng, SimOptions, SimWorld};

/// The operations of a burst, each with its outcome if the caller has got one.
type Burst = Vec<(Operation, Option<Outcome>)>;

/// Runs the operations until all have ended, or the machine has crashed.
fn run(machine: &Machine, logs: &[LogHandle], operations: Vec<Operation>, prng: &mut Prng) -> Burst {
    let mut results = Vec::new();
    for operation in &operations {
        results.push(operation.start(&machine.engine, logs));
        if prng.chance(0.5) {
            // The next one gets another commit.
            let _crashed = machine.runner.settle();
        }
    }
    let mut outcomes = vec![None; results.len()];
    let ended = machine.runner.run_until(LIMIT, || {
        for (result, outcome) in
            results.iter_mut().zip(&mut outcomes).filter(|(_, outcome)| outcome.is_none())
        {
            if let Poll::Ready(ready) = result.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                *outcome = Some(ready);
            }
        }
        outcomes.iter().all(Option::is_some)
    });
    assert!(ended.is_ok() || machine.runner.world().is_dead(), "{ended:?} in {operations:?}");
    operations.into_iter().zip(outcomes).collect()
}

/// The model for `found`, which must result from all acknowledged operations, and from each of the others entirely or not at all.
#[track_caller]
fn explain(before: &Model, burst: &Burst, found: &Found) -> Model {
    let model = (0..1 << burst.len()).rev().find_map(|survivors: u32| {
        let mut model = before.clone();
        let fits = |(at, (operation, outcome)): (usize, &(Operation, Option<Outcome>))| match outcome {
            Some(None) => true,
            Some(offsets) => operation.apply(&mut model) == *offsets,
            None => survivors & 1 << at == 0 || operation.apply(&mut model).is_some(),
        };
        (burst.iter().enumerate().all(fits) && admits(&model, found)).then_some(model)
    });
    let Some(model) = model else { panic!("before: {before:?}\nburst: {burst:?}\nfound: {found:?}") };
    model
}

pub fn read(machine: &Machine, logs: &[LogHandle]) -> Found {
    std::array::from_fn(|at| {
        let log = logs[at].clone();
        machine.runner.run(0, LIMIT, async move { FoundLog::read(&log).await }).unwrap()
    })
}

/// Runs bursts until a crash. Returns the one that it has interrupted, which `model` does not include.
fn run_until_crash(
    machine: &Machine,
    logs: &[LogHandle],
    model: &mut Model,
    observers: &mut Vec<Rc<Observer>>,
    prng: &mut Prng,
) -> Burst {
    let (world, bytes_max) = (machine.runner.world(), prng.pick(&[200, 6_000, 6_000, 100_000]));
    let calm_bursts = prng.below(8);
    for number in 0..calm_bursts + 2 {
        if number == calm_bursts {
            assert_admits(model, &read(machine, logs));
            let span = prng.pick(&[3, 20, 150, 400]);
            world.crash_at(CrashPoint::OpIssued(world.ops_issued() + prng.between(1, span)));
        }
        drop(logs[COMPACTED].set_retention(Retention::default().compact()));
        let operations = match machine.engine.shared().options.buffer_bytes {
            1 => Operation::waiting_burst(prng, bytes_max),
            _ => Operation::burst(prng, model, bytes_max),
        };
        let observer = prng.chance(0.3).then(|| Observer::start(machine, observers.last(), prng));
        let burst = run(machine, logs, operations, prng);
        if let Some(observer) = observer {
            assert!(machine.runner.run_until(LIMIT, || observer.is_done.get()).is_ok() || world.is_dead());
            if let Some((_, found)) = observer.seen.get() {
                explain(
                    model,
                    &burst.iter().map(|(operation, _)| (operation.clone(), None)).collect(),
                    found,
                );
            }
            observers.push(observer);
        }
        observers.first().inspect(|observer| observer.read_again(machine));
        if world.is_dead() {
            return burst;
        }
        for (operation, outcome) in burst {
            assert_eq!(outcome, Some(operation.apply(model)), "{operation:?}");
        }
        if prng.chance(0.15) && machine.runner.run_for(Duration::from_secs(prng.below(12))).is_err() {
            break;
        }
    }
    Vec::new()
}

/// Kills the process or cuts the power, and sometimes does so again during the recovery. `check` gets each crashed disk.
fn restart(mut world: SimWorld, options: &Options, prng: &mut Prng, check: impl Fn(&SimWorld)) -> Machine {
    loop {
        world = if prng.chance(0.7) { world.power_loss() } else { world.process_kill() };
        check(&world);
        if prng.chance(0.7) {
            return Machine::start(&world, options.clone());
        }
        world.crash_at(CrashPoint::OpIssued(world.ops_issued() + prng.between(1, 200)));
        Machine::try_start(&world, options.clone());
    }
}

#[test]
fn a_crash_keeps_acknowledged_operations_and_splits_none() {
    seeds::run(
        "embedded::tests::crash::a_crash_keeps_acknowledged_operations_and_splits_none",
        60,
        crash_repeatedly,
    );
}

/// With this seed, a search by time opens a segment that has just been deleted.
#[test]
fn a_search_by_time_survives_the_deletion_of_a_segment() {
    crash_repeatedly(176);
}

/// With these seeds, a batch repeats a deletion that is in flight, and truncates a log to the end of an append that is.
#[test]
fn a_batch_confirms_nothing_that_a_crash_can_undo() {
    [3_110_300_059, 5_001_155].into_iter().for_each(crash_repeatedly);
}

/// With this seed, a log restarts at the offset of a deleted segment whose files are not removed yet. The random topic ids
/// let that happen in every other run.
#[test]
fn a_pending_deletion_spares_a_new_segment_with_the_same_name() {
    (0..12).for_each(|_| crash_repeatedly(6_003_295));
}

/// With these seeds, a log is truncated inside a gap that compaction has left at its end.
#[test]
fn a_truncation_needs_no_batch_after_its_offset() {
    [8_004_291, 8_006_202].into_iter().for_each(crash_repeatedly);
}

fn crash_repeatedly(seed: u64) {
    let prng = &mut Prng::new(seed);
    let options = Options::default()
        .segment_bytes(prng.pick(&[4096, 30_000, 1 << 20]))
        .retention_check_interval(Duration::from_millis(prng.pick(&[20, 5_000])));
    let options = if prng.chance(0.15) { options.buffer_bytes(1) } else { options };
    let mut machine = Machine::start(&SimWorld::new(SimOptions::varied(seed)), options.clone());
    let (mut model, mut logs) = (Model::default(), NAMES.map(|name| machine.log(name)));
    for _ in 0..4 {
        let mut observers = Vec::new();
        let burst = run_until_crash(&machine, &logs, &mut model, &mut observers, prng);
        machine = restart(machine.runner.world().clone(), &options, prng, |world| {
            explain(&model, &burst, &read_directory(world, "/data").unwrap());
            observers.last().inspect(|observer| observer.check_backup(world));
        });
        logs = NAMES.map(|name| machine.log(name));
        model = explain(&model, &burst, &read(&machine, &logs));
    }
}

#[test]
fn the_logs_match_the_model_across_clean_restarts() {
    fn block_on<T>(future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        loop {
            match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(output) => return output,
                Poll::Pending => std::thread::sleep(Duration::from_micros(200)),
            }
        }
    }
    seeds::run_numbered(
        "embedded::tests::crash::the_logs_match_the_model_across_clean_restarts",
        6,
        |seed| {
            let (dir, prng, mut model) =
                (tempfile::tempdir().unwrap(), &mut Prng::new(seed), Model::default());
            for _ in 0..6 {
                let engine = Engine::open(
                    &dir,
                    Options::default()
                        .segment_bytes(20_000)
                        .retention_check_interval(Duration::from_millis(5)),
                )
                .unwrap();
                let logs = NAMES.map(|name| engine.log(name, 0).unwrap());
                for _ in 0..5 {
                    logs[COMPACTED].set_retention(Retention::default().compact()).wait().unwrap();
                    assert_admits(&model, &logs.each_ref().map(|log| block_on(FoundLog::read(log))));
                    let burst = Operation::burst(prng, &model, 6_000);
                    let results: Vec<_> =
                        burst.iter().map(|operation| operation.start(&engine, &logs)).collect();
                    for (operation, result) in burst.iter().zip(results) {
                        assert_eq!(block_on(result), operation.apply(&mut model), "{operation:?}");
                    }
                }
                let backups = tempfile::tempdir().unwrap();
                let backup = backups.path().join("backup");
                (0..100).find_map(|_| unless_changed(Snapshot::open(&dir).unwrap().backup(&backup))).unwrap();
                assert_eq!(findings(&backup), [""; 0]);
                engine.close().unwrap();
                for snapshot in [dir.path(), &backup].map(|dir| Snapshot::open(dir).unwrap()) {
                    let read = |name| {
                        let read = async |offset| snapshot.read(name, 0, offset, 9_000);
                        block_on(FoundLog::collect(snapshot.offsets(name, 0).unwrap(), read)).unwrap()
                    };
                    assert_admits(&model, &NAMES.map(read));
                }
            }
        },
    );
}
