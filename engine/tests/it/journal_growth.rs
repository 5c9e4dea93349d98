//! A journal creates its files on demand, while it is in use.

use std::path::Path;
use std::time::Duration;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::batch::BatchBuilder;

use crate::faults::{append, create, numbered};
use crate::harness::{Server, engine_options, small_options};

/// Sizes of the journal's files, MiB, in the order in which they were made.
fn journal_mib(server: &Server) -> Vec<u64> {
    let entries = server.runner.io(0).driver().list_dir(Path::new("/data")).unwrap();
    let number =
        |name: &str| name.strip_prefix("thalweg-journal.0.d.").and_then(|number| number.parse().ok());
    let mut files: Vec<(u32, u64)> =
        entries.iter().filter_map(|entry| Some((number(&entry.name)?, entry.len >> 20))).collect();
    files.sort_unstable();
    files.into_iter().map(|(_, mib)| mib).collect()
}

/// A second file of 64 MiB after a first one of 8 MiB would make all commits wait while it is zero-filled.
#[test]
fn a_journal_grows_by_doubling() {
    let options = EngineOptions { journal_bytes_max: 256 << 20, ..engine_options(1) };
    let server = Server::start(&SimWorld::new(SimOptions::new(3)), &options);
    let id = create(&server, 1);
    assert_eq!(journal_mib(&server), [8]);
    for (used_mib, expected) in [(3, &[8][..]), (5, &[8, 8]), (13, &[8, 8, 16]), (25, &[8, 8, 16, 32])] {
        fill(&server, id, used_mib);
        assert_eq!(journal_mib(&server), expected, "after {used_mib} MiB");
    }
}

/// Appends until the log has received `mib` MiB in total.
fn fill(server: &Server, id: PartitionId, mib: u64) {
    for number in server.log(id).unwrap().end().get() as u64 + 1..=(mib << 20) / 50_000 {
        append(server, id, numbered(number, 50_000)).unwrap();
    }
    server.runner.run_for(Duration::from_millis(700)).unwrap();
}

/// A journal at its size limit must not wait for a checkpoint to free a large enough file if none exists.
#[test]
fn a_batch_larger_than_every_journal_file_gets_a_new_file() {
    let options = EngineOptions { journal_bytes_max: 64 << 20, ..engine_options(1) };
    let server = Server::start(&SimWorld::new(SimOptions::new(4)), &options);
    let id = create(&server, 1);
    fill(&server, id, 25);
    assert_eq!(journal_mib(&server), [8, 8, 16, 32]);
    let roomy = LogOptions { message_bytes_max: 60 << 20, segment_bytes: 128 << 20, ..small_options() };
    server.set_options(id, roomy);
    let large = BatchBuilder::new().record(1, None, Some(&vec![7; 40_000_000])).build();
    append(&server, id, large.into()).unwrap();
    assert_eq!(journal_mib(&server), [8, 8, 16, 32, 38]);
}

/// Under heavy load, zero-filling a file would take the device's bandwidth, and commits would wait for it to finish.
#[test]
fn commits_do_not_wait_for_zero_filling_and_are_durable_without_it() {
    let options = EngineOptions { journal_bytes_max: 64 << 20, ..engine_options(1) };
    let world = SimWorld::new(SimOptions { keep_trace: true, ..SimOptions::new(5) });
    let server = Server::start(&world, &options);
    let id = create(&server, 1);
    let roomy = LogOptions { message_bytes_max: 60 << 20, segment_bytes: 128 << 20, ..small_options() };
    server.set_options(id, roomy);
    let large = BatchBuilder::new().record(1, None, Some(&vec![7; 9_000_000])).build();
    append(&server, id, large.into()).unwrap();
    let is_write = |line: &&String| line.contains("thalweg-journal.0.d.1") && line.contains("durable=false");
    assert_eq!(world.trace().iter().filter(is_write).count(), 1, "only the header");
    drop(server);
    assert_eq!(Server::start(&world.power_loss(), &options).log(id).unwrap().end().get(), 1);
}
