//! Fuzzes recovery with a whole directory of corrupt files: it must terminate, and never panic.
//!
//! The input is split into a journal, a checkpoint, a held file made of those two, a segment and its index.
//! Recovery runs on the simulated disk.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::format::partition_metadata;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::recovery::{RecoveryOptions, recover};
use uuid::Uuid;

pub fn run(data: &[u8]) {
    let Some(parts) = crate::parts::<(u64, Vec<u8>, Vec<u8>, Vec<u8>, Vec<u8>)>(data) else { return };
    let (seed, journal, checkpoint, segment, index) = parts;
    let world = SimWorld::new(SimOptions::new(seed));
    let put = |name: &str, bytes: &[u8]| drop(world.put_file(PathBuf::from("/data").join(name), bytes));
    let _ = world.make_dirs("/data/topic-0");
    let mut pages = vec![0; 8192];
    pages[4096..].iter_mut().zip(&journal).for_each(|(page, byte)| *page = *byte);
    put("thalweg-journal.0.d.0", &pages);
    put("thalweg-rest.0.00000000000000000000000000000005.0.0.9", &pages[4096..]);
    let mut checkpoint = checkpoint;
    if checkpoint.len() >= 12 {
        checkpoint[0..8].copy_from_slice(b"THWCHKPT");
        let crc = crc32c::crc32c(&checkpoint[12..]);
        checkpoint[8..12].copy_from_slice(&crc.to_le_bytes());
    }
    put("thalweg-checkpoint", &checkpoint);
    if seed % 8 >= 4 {
        let mut held = [&(checkpoint.len() as u32).to_le_bytes(), &checkpoint[..]].concat();
        held.resize(held.len().next_multiple_of(4096), 0);
        put("thalweg-held.00000000000000000000000000000005.0.1", &[&held[..], &pages[4096..]].concat());
        put(&format!("thalweg.expects.{}.0.d.0", seed | 7), &[]);
    }
    put("topic-0/partition.metadata", &partition_metadata::encode(Uuid::from_u128(5)));
    put("topic-0/00000000000000000000.log", &segment);
    // Add the files of an interrupted compaction.
    match seed % 4 {
        0 => put("topic-0/00000000000000000000.log.swap", &segment),
        1 => put("topic-0/00000000000000000003.log.swap", &index),
        2 => put("topic-0/00000000000000000000.timeindex.cleaned", &index),
        _ => (),
    }
    put("topic-0/00000000000000000000.index", &index);

    let runner = SimRunner::new(&world, 1);
    let options = RecoveryOptions {
        dirs: vec![PathBuf::from("/data")],
        failed_dirs: Vec::new(),
        journals: 1,
        options: Arc::new(LogOptions::default()),
        memory_bytes_max: 1 << 20,
    };
    let io = runner.io(0).clone();
    let recovering = async move { recover(&io, &options).await.map(|found| found.logs.len()) };
    let ended = runner.run(0, Duration::from_secs(600), recovering);
    assert!(ended.is_ok(), "recovery did not end");
    // Tasks and the reactor reference each other, so shut down explicitly to break the cycle.
    runner.io(0).shutdown();
}
