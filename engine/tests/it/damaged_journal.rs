//! One flipped bit in the header of a journal commit that later commits prove to be complete.

use std::path::PathBuf;

use thalweg_engine_sim::{SimOptions, SimWorld};

use crate::faults::{append, create, ids, numbered};
use crate::harness::{Server, engine_options};
use crate::seeds;

const HEADER_BYTES: u64 = 96;
const PAGE_BYTES: usize = 4096;

/// A corrupt header must not make recovery lose track of the commit's partitions and refuse all partitions of
/// the shard.
#[test]
fn a_flipped_bit_in_a_commit_header_loses_no_records() {
    let world = SimWorld::new(SimOptions::new(41));
    let server = Server::start(&world, &engine_options(1));
    let partitions = [1, 2, 3].map(|topic| create(&server, topic));
    for n in 1..=4 {
        for id in &partitions {
            append(&server, *id, numbered(n, 3_000)).unwrap();
        }
    }
    // From here on, nothing is written to the first two partitions.
    append(&server, partitions[2], numbered(5, 9_000)).unwrap();
    append(&server, partitions[2], numbered(6, 100)).unwrap();
    drop(server);
    let world = world.process_kill();
    let journal = PathBuf::from("/data/thalweg-journal.0.d.0");
    let image = world.live_image();
    let pages = image[&journal].chunks(PAGE_BYTES).enumerate();
    let commits: Vec<u64> = pages
        .filter(|(_, page)| page.starts_with(b"THWCOMIT"))
        .map(|(page, _)| (page * PAGE_BYTES) as u64)
        .collect();
    assert!(commits.len() >= 14, "{commits:?}");
    // Skip the first commit, whose start is unknown, and the last ones, which no later commit proves complete.
    let attested = &commits[1..commits.len() - 2];
    let name = "damaged_journal::a_flipped_bit_in_a_commit_header_loses_no_records";
    seeds::run_numbered(name, attested.len() as u64 * HEADER_BYTES, |case| {
        let disk = SimWorld::load_image(SimOptions::new(42), &image).unwrap();
        let (commit, byte) = (attested[(case / HEADER_BYTES) as usize], case % HEADER_BYTES);
        disk.corrupt(&journal, commit + byte, 1 << (case % 8)).unwrap();
        let server = Server::start(&disk, &engine_options(1));
        assert!(
            server.report.offline_partitions.is_empty(),
            "byte {byte} at {commit}: {:?}",
            server.report.offline_partitions
        );
        for (id, last) in partitions.iter().zip([4, 4, 6]) {
            assert_eq!(ids(&server, *id), (1..=last).collect::<Vec<_>>(), "byte {byte} at {commit}");
        }
    });
}
