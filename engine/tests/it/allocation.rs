//! How far a segment's file is allocated ahead of its records.

use std::path::Path;
use std::time::Duration;

use thalweg_engine::io::sim::{SimOptions, SimWorld};
use thalweg_engine::log::LogOptions;

use crate::faults::{append, create, numbered};
use crate::harness::{Server, engine_options, small_options};

const SEGMENT_BYTES: u32 = 1 << 20;

/// The size of the second segment's file, with one batch of 100 KB in it, after the first took `filling` to fill.
fn second_segment_bytes(filling: Duration) -> u64 {
    let server = Server::start(&SimWorld::new(SimOptions::new(1)), &engine_options(1));
    let id = create(&server, 1);
    let options =
        LogOptions { segment_bytes: SEGMENT_BYTES, message_bytes_max: SEGMENT_BYTES, ..small_options() };
    server.set_options(id, options);
    for number in 1..=11 {
        append(&server, id, numbered(number, 100_000)).unwrap();
        server.runner.run_for(filling / 10).unwrap();
    }
    server.runner.run_for(Duration::from_secs(6)).unwrap();
    let directory = Path::new("/data").join(server.log(id).unwrap().name().to_string());
    let entries = server.runner.io(0).driver().list_dir(&directory).unwrap();
    entries.iter().find(|entry| entry.name == "00000000000000000010.log").unwrap().len
}

/// Each segment of a busy partition began with 64 KiB, and its producers waited for eleven allocations.
#[test]
fn a_segment_is_allocated_at_once_only_after_one_that_filled_quickly() {
    assert!(second_segment_bytes(Duration::from_secs(1)) > 1_000_000);
    assert!(second_segment_bytes(Duration::from_secs(60)) < 250_000);
}
