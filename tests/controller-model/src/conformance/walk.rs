//! Random steps, which reach combinations of fencing, reassignments, directories and ELR that no script has.

use thalweg_engine_sim::Prng;

use super::broker::{Exit, LOST};
use super::driver::Driver;

const TOPIC: &str = "walk";
const STEPS: usize = 250;

/// A restart has to wait for a session to expire, which takes real controllers real time.
const STEPS_PER_RESTART: usize = 30;

pub(super) fn run(driver: &mut Driver, has_elr: bool) {
    driver.section(&format!("Random steps, ELR: {has_elr}"));
    if !has_elr {
        driver.set_elr(false);
    }
    let prng = &mut Prng::new(has_elr.into());
    driver.create(TOPIC, &[&[1, 2, 3], &[4, 3, 2]], "2");
    for number in 1..=STEPS {
        let broker = prng.between(1, 4) as i32;
        if number % STEPS_PER_RESTART == 0 {
            restart(driver, prng, broker);
        } else {
            step(driver, prng, broker);
        }
    }
}

fn restart(driver: &mut Driver, prng: &mut Prng, otherwise: i32) {
    let stopped = driver.state.brokers.values().find(|broker| broker.in_controlled_shutdown);
    let broker = stopped.map_or(otherwise, |broker| broker.broker_id);
    driver.silence(broker);
    driver.start(broker, prng.pick(&[Exit::Clean, Exit::Crash, Exit::Crash, Exit::DiskReplaced]));
}

fn step(driver: &mut Driver, prng: &mut Prng, broker: i32) {
    let index = prng.below(2) as i32;
    let (partition, known) = (driver.partition(TOPIC, index), driver.state.brokers[&broker].clone());
    match prng.below(100) {
        0..25 => driver.set_fenced(broker, !known.fenced),
        25..27 => driver.shut_down(broker),
        27..55 => {
            let is_member =
                |id: &i32| *id == partition.leader || driver.state.is_active(*id) && prng.chance(0.8);
            driver.set_isr(
                TOPIC,
                index,
                &partition.replicas.iter().copied().filter(is_member).collect::<Vec<_>>(),
            );
        }
        55..65 => {
            let mut replicas = [1, 2, 3, 4];
            prng.shuffle(&mut replicas);
            driver.reassign(TOPIC, index, Some(&replicas[..prng.pick(&[2, 3, 3])]));
        }
        65..69 => driver.reassign(TOPIC, index, None),
        69..76 => driver.elect(prng.pick(&[0, 0, 1]), Some((TOPIC, index))),
        76..88 => driver.assign(broker, TOPIC, index, prng.pick(&known.log_dirs)),
        88..90 => driver.assign(broker, TOPIC, index, LOST),
        90..92 if known.log_dirs.len() > 1 => driver.fail_directory(broker, known.log_dirs[0]),
        // See `script::cleared_elr`.
        92..95 if (0..2).all(|index| driver.partition(TOPIC, index).elr.is_empty()) => {
            driver.configure((2, TOPIC), "min.insync.replicas", Some(prng.pick(&["1", "2", "2", "3"])))
        }
        _ => driver.set_fenced(broker, false),
    }
}
