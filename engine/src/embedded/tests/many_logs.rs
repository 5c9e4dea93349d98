//! What one log's operation costs beside many others.

use super::Machine;
use crate::{LogHandle, Record};

fn busy_logs(machine: &Machine, count: u32) -> Vec<LogHandle> {
    let logs: Vec<_> = (0..count).map(|partition| machine.engine.log_async("a", partition)).collect();
    let logs: Vec<_> = logs.into_iter().map(|log| machine.wait(log).unwrap()).collect();
    let appends: Vec<_> = logs.iter().map(|log| log.append(["a", "b"].map(Record::new))).collect();
    assert!(appends.into_iter().all(|append| machine.wait(append).is_ok()));
    logs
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
