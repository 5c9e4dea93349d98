//! Random operations against the model: through crashes on the simulated disk, and through clean restarts on the real one.

#[path = "../../../tests/it/seeds.rs"]
mod seeds;

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::model::{Model, ModelLog, NAMES, Operation, Outcome};
use super::{LIMIT, Machine};
use crate::{Engine, LogHandle, Options};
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

/// Whether `found` results from all acknowledged operations, and from each of the others entirely or not at all.
fn explains(before: &Model, burst: &Burst, found: &Model) -> bool {
    (0..1 << burst.len()).any(|survivors: u32| {
        let mut model = before.clone();
        let fits = |(at, (operation, outcome)): (usize, &(Operation, Option<Outcome>))| match outcome {
            Some(None) => true,
            Some(offsets) => operation.apply(&mut model) == *offsets,
            None => survivors & 1 << at == 0 || operation.apply(&mut model).is_some(),
        };
        burst.iter().enumerate().all(fits) && model == *found
    })
}

fn read(machine: &Machine, logs: &[LogHandle]) -> Model {
    std::array::from_fn(|at| {
        let log = logs[at].clone();
        machine.runner.run(0, LIMIT, async move { ModelLog::read(&log).await }).unwrap()
    })
}

/// Runs bursts until a crash. Returns the one that it has interrupted, which `model` does not include.
fn run_until_crash(machine: &Machine, logs: &[LogHandle], model: &mut Model, prng: &mut Prng) -> Burst {
    let (world, bytes_max) = (machine.runner.world(), prng.pick(&[200, 6_000, 6_000, 100_000]));
    let calm_bursts = prng.below(8);
    for number in 0..calm_bursts + 2 {
        if number == calm_bursts {
            assert_eq!(read(machine, logs), *model);
            let span = prng.pick(&[3, 20, 150]);
            world.crash_at(CrashPoint::OpIssued(world.ops_issued() + prng.between(1, span)));
        }
        let burst = run(machine, logs, Operation::burst(prng, model, bytes_max), prng);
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

/// Kills the process or cuts the power, and sometimes does so again during the recovery.
fn restart(mut world: SimWorld, options: &Options, prng: &mut Prng) -> Machine {
    loop {
        world = if prng.chance(0.7) { world.power_loss() } else { world.process_kill() };
        if prng.chance(0.7) {
            return Machine::start(&world, options.clone());
        }
        world.crash_at(CrashPoint::OpIssued(world.ops_issued() + prng.between(1, 200)));
        Machine::try_start(&world, options.clone());
    }
}

#[test]
fn a_crash_keeps_acknowledged_operations_and_splits_none() {
    seeds::run("embedded::tests::crash::a_crash_keeps_acknowledged_operations_and_splits_none", 60, |seed| {
        let prng = &mut Prng::new(seed);
        let options = Options::default().segment_bytes(prng.pick(&[4096, 30_000, 1 << 20]));
        let mut machine = Machine::start(&SimWorld::new(SimOptions::varied(seed)), options.clone());
        let (mut model, mut logs) = (Model::default(), NAMES.map(|name| machine.log(name)));
        for _ in 0..4 {
            let burst = run_until_crash(&machine, &logs, &mut model, prng);
            machine = restart(machine.runner.world().clone(), &options, prng);
            logs = NAMES.map(|name| machine.log(name));
            let found = read(&machine, &logs);
            assert!(
                explains(&model, &burst, &found),
                "before: {model:?}\nburst: {burst:?}\nfound: {found:?}"
            );
            model = found;
        }
    });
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
                let engine = Engine::open(&dir, Options::default().segment_bytes(20_000)).unwrap();
                let logs = NAMES.map(|name| engine.log(name, 0).unwrap());
                for _ in 0..5 {
                    assert_eq!(logs.each_ref().map(|log| block_on(ModelLog::read(log))), model);
                    let burst = Operation::burst(prng, &model, 6_000);
                    let results: Vec<_> =
                        burst.iter().map(|operation| operation.start(&engine, &logs)).collect();
                    for (operation, result) in burst.iter().zip(results) {
                        assert_eq!(block_on(result), operation.apply(&mut model), "{operation:?}");
                    }
                }
                engine.close().unwrap();
            }
        },
    );
}
