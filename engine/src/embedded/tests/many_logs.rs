//! What one log's operation costs beside many others.

use thalweg_engine_sim::{SimOptions, SimWorld};

use super::Machine;
use crate::{LogHandle, Options, Record};

fn busy_logs(machine: &Machine, count: u32) -> Vec<LogHandle> {
    let logs: Vec<_> = (0..count).map(|partition| machine.engine.log_async("a", partition)).collect();
    let logs: Vec<_> = logs.into_iter().map(|log| machine.wait(log).unwrap()).collect();
    let appends: Vec<_> = logs.iter().map(|log| log.append(["a", "b"].map(Record::new))).collect();
    assert!(appends.into_iter().all(|append| machine.wait(append).is_ok()));
    logs
}

/// Each of them opened its segment at once, and most failed with "Too many open files".
#[test]
fn appends_and_truncations_of_all_logs_stay_within_the_open_file_limit() {
    let machine = Machine::start(
        &SimWorld::new(SimOptions { open_files_max: 256, ..SimOptions::new(1) }),
        Options::default(),
    );
    drop(busy_logs(&machine, 600));
    let machine = Machine::start(&machine.runner.world().power_loss(), Options::default());
    let truncations: Vec<_> = busy_logs(&machine, 600).iter().map(|log| log.truncate(3)).collect();
    truncations.into_iter().for_each(|truncation| machine.wait(truncation).unwrap());
}

/// The checkpoint of a truncation flushed and synced every busy log.
#[test]
fn a_truncation_syncs_no_other_log() {
    let machine = Machine::new(1);
    let logs = busy_logs(&machine, 1000);
    let before = machine.runner.world().syncs_issued();
    machine.wait(logs[0].truncate(1)).unwrap();
    let syncs = machine.runner.world().syncs_issued() - before;
    assert!(syncs < 100, "{syncs} syncs");
}
