//! A batch that is torn in the journal is no copy of the one in its segment, so the replay must not overwrite that segment.

use std::path::Path;

use crate::canary::Canary;
use thalweg_engine_core::log::Durability;
use thalweg_protocol::batch::{HEADER_BYTES, stamp};

use super::events::Events;
use super::files::{batches_below, put, valid_prefix};
use super::held::assert_kept;
use super::machine::{Machine, Stop};
use super::rules::{DIRECTORY, files_named, id, machine, produce, put_segment, served};
use crate::faults::{append, numbered};

fn tear_in_journal(machine: &Machine, batch: &[u8]) {
    let records = &batch[HEADER_BYTES..];
    let found = files_named(machine, "thalweg-journal.").into_iter().find_map(|path| {
        let bytes = machine.world.read_file(&path)?;
        Some((path, bytes.windows(records.len()).position(|window| window == records)?, bytes))
    });
    let (path, position, mut bytes) = found.expect("the journal has the batch");
    bytes[position] ^= 1;
    put(&machine.world, &path, &bytes);
}

#[test]
fn a_segment_that_continues_the_checkpoint_is_kept() {
    assert_kept(Canary::TornBatchCountsAsCopy, || {
        let mut machine = machine();
        machine.topics[0].durability = Durability::Os;
        produce(&mut machine, &[1, 2], Stop::Clean);
        produce(&mut machine, &[3, 4, 5], Stop::Kill);
        put_segment(&machine, &[1, 2, 3, 4, 5]);
        tear_in_journal(&machine, &numbered(4, 100));
        served(&mut machine) == Some(vec![1, 2, 3, 4, 5])
    });
}

/// Offset 2 is only in the journal. The replay rolls at offset 3, whose segment has the only whole copy of offset 4.
#[test]
fn a_segment_that_follows_a_gap_is_kept() {
    assert_kept(Canary::TornBatchCountsAsCopy, || {
        let mut machine = machine();
        machine.topics[0].durability = Durability::Os;
        produce(&mut machine, &[1, 2], Stop::Clean);
        let server = machine.start().unwrap();
        let [_, rolled, torn] =
            [(2, 3, 16_000), (3, 4, 16_000), (4, 5, 100)].map(|(offset, number, bytes)| {
                append(&server, id(), numbered(number, bytes)).unwrap();
                let mut batch = numbered(number, bytes).to_vec();
                stamp(&mut batch, offset, 0);
                batch
            });
        machine.stop(server, Stop::Kill);
        put_segment(&machine, &[1, 2]);
        let segment = Path::new(DIRECTORY).join("00000000000000000003.log");
        put(&machine.world, &segment, &[rolled.as_slice(), &torn].concat());
        tear_in_journal(&machine, &torn);
        assert_eq!(served(&mut machine), Some(vec![1, 2, 3, 4]));
        batches_below(&machine.world, Path::new(DIRECTORY)).contains(&valid_prefix(&torn).0[0])
    });
}

/// A kill ends a write to the page cache in its middle. Only damage ahead of a later commit shows that pages were lost.
#[test]
fn a_torn_last_commit_is_not_taken_for_a_power_loss() {
    for (torn, is_power_loss) in [(5, false), (4, true)] {
        let mut machine = machine();
        machine.topics[0].durability = Durability::Os;
        produce(&mut machine, &[3, 4, 5], Stop::Kill);
        tear_in_journal(&machine, &numbered(torn, 100));
        let events = Events::collect();
        assert_eq!(served(&mut machine), Some((3..torn).collect()));
        assert_eq!(events.has(&["power_loss_detected"], ""), is_power_loss);
    }
}
