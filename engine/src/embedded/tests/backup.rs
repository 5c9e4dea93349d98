//! The engine's own backup, beside a program that removes what it has to copy.

use std::time::Duration;

use thalweg_engine_core::recovery::snapshot::BackupTarget;
use thalweg_engine_sim::{Fault, OpKind, Prng, SimOptions, SimWorld};

use super::model::{Model, NAMES, Operation, assert_admits};
use super::observer::read_directory;
use super::{LIMIT, Machine, is_ready};
use crate::{Options, Record};

fn target(machine: &Machine) -> BackupTarget {
    machine.with_io(async |io| BackupTarget::create(io, "/backup".as_ref(), |_| Ok(())).await.unwrap())
}

fn run_bursts(machine: &Machine, model: &mut Model, prng: &mut Prng) {
    let logs = NAMES.map(|name| machine.log(name));
    for _ in 0..12 {
        for operation in Operation::burst(prng, model, 6_000) {
            let outcome = machine.runner.run(0, LIMIT, operation.start(&machine.engine, &logs)).unwrap();
            assert_eq!(outcome, operation.apply(model));
        }
    }
}

/// A deleted log failed the backup, and a truncation waited for its end.
#[test]
fn a_backup_has_its_cut_whatever_the_program_does_meanwhile() {
    for seed in 0..10 {
        let prng = &mut Prng::new(seed);
        let options = Options::default()
            .segment_bytes(prng.pick(&[4096, 1 << 20]))
            .retention_check_interval(Duration::from_secs(1));
        let machine = Machine::start(&SimWorld::new(SimOptions::new(seed)), options);
        let (world, mut model) = (machine.runner.world(), Model::default());
        run_bursts(&machine, &mut model, prng);
        let (target, at_cut) = (target(&machine), model.clone());
        let stall =
            world.inject(Fault::stall(Duration::from_secs(100)).on(OpKind::Sync).path("/backup.incomplete/"));
        let mut copy = machine.engine.copy_to(&target).remove(0);
        run_bursts(&machine, &mut model, prng);
        machine.runner.run_for(Duration::from_secs(20)).unwrap();
        assert!(is_ready(&mut copy).is_none(), "the operations have waited for the backup");
        world.remove_fault(stall);
        let logs = machine.wait(copy).unwrap();
        machine.with_io(async move |io| target.finish(io, &logs).await.unwrap());
        assert_admits(&at_cut, &read_directory(&world.power_loss(), "/backup").unwrap());
    }
}

#[test]
fn a_log_with_more_files_than_may_be_open_is_copied_before_its_deletion() {
    let options = SimOptions { open_files_max: 256, ..SimOptions::new(1) };
    let machine = Machine::start(&SimWorld::new(options), Options::default().segment_bytes(4096));
    let log = machine.log("a");
    assert!((0..100).all(|_| machine.wait(log.append([Record::new([1; 3000])])).is_ok()));
    machine.runner.run_for(Duration::from_secs(20)).unwrap();
    let target = target(&machine);
    let copy = machine.engine.copy_to(&target).remove(0);
    machine.wait(machine.engine.delete_log("a", 0)).unwrap();
    let logs = machine.wait(copy).unwrap();
    let offsets = machine.with_io(async move |io| {
        target.finish(io, &logs).await.unwrap();
        crate::Snapshot::open_on(io, "/backup".into()).await.unwrap().offsets("a", 0)
    });
    assert_eq!(offsets.unwrap(), 0..100);
}
