//! A journal gets its files while it is in use.

use std::path::Path;
use std::time::Duration;

use thalweg_engine::id::PartitionId;
use thalweg_engine::io::sim::{SimOptions, SimWorld};
use thalweg_engine::log::LogOptions;
use thalweg_engine::runtime::EngineOptions;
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

/// The second file had 64 MiB of zeros to write while the first one, of 8, was in use: all
/// commits waited behind them.
#[test]
fn a_journal_grows_by_as_much_as_it_has() {
    let options = EngineOptions { journal_bytes_max: 256 << 20, ..engine_options(1) };
    let server = Server::start(&SimWorld::new(SimOptions::new(3)), &options);
    let id = create(&server, 1);
    assert_eq!(journal_mib(&server), [8]);
    for (used_mib, expected) in [(3, &[8][..]), (5, &[8, 8]), (13, &[8, 8, 16]), (25, &[8, 8, 16, 32])] {
        fill(&server, id, used_mib);
        assert_eq!(journal_mib(&server), expected, "after {used_mib} MiB");
    }
}

/// Appends until so much was appended in all.
fn fill(server: &Server, id: PartitionId, mib: u64) {
    for number in server.log(id).unwrap().end() as u64 + 1..=(mib << 20) / 50_000 {
        append(server, id, numbered(number, 50_000)).unwrap();
    }
    server.runner.run_for(Duration::from_millis(700)).unwrap();
}

/// The journal had its size, and waited for a checkpoint to free a file large
/// enough, of which there was none.
#[test]
fn a_batch_that_no_file_can_hold_gets_one() {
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

/// Under heavy load the zeros took the device's bandwidth, and commits waited for the last of them.
#[test]
fn no_commit_waits_for_zeros_and_the_file_is_durable_without_them() {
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
    assert_eq!(Server::start(&world.power_loss(), &options).log(id).unwrap().end(), 1);
}
