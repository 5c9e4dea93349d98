//! The engine as a whole: a model test, crash simulations, a corruption sweep, faults, and the real ring.

// A test may panic; the lint's exception for tests does not reach functions that tests call.
#![allow(clippy::unwrap_used)]

mod ages;
mod allocation;
mod batch;
mod canary;
mod closing;
mod cluster_start;
mod cold_readers;
mod compaction;
mod corruption;
mod cpu_contention;
mod crash;
mod crash_points;
mod damaged_checkpoint;
mod damaged_journal;
mod damaged_segment;
mod decompression;
mod derived_files;
mod direct;
mod durability;
mod embedded;
mod failing_disks;
mod failing_file_systems;
mod faults;
mod follower_log;
mod handover;
mod hard_links;
mod harness;
mod index_memory;
mod inodes;
mod journal_growth;
mod kafka_in_between;
mod kafkas_segments;
mod large_batches;
mod links;
mod many_partitions;
mod model;
mod offset_gaps;
mod operator;
mod options;
mod oracle;
mod permissions;
mod placement;
mod producers;
mod races;
mod reads;
mod refused_starts;
mod released;
mod relocation;
mod removal;
mod replica;
mod replication;
mod retention;
mod scale;
mod seeds;
mod send_file;
mod shard_panic;
mod shards;
mod shared_journal;
mod shortage;
mod shutdown;
mod spill;
mod stalls;
mod taken_away;
mod tiering;
mod topic_ids;
mod transactions;
mod truncation;
mod validation;
mod verify;
mod watches;
mod workload;
mod write_behind;
mod zero_copy;

/// The same allocator as the server's. Simulated disks allocate and free many pages.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Prints the line that `scripts/check` counts as a skipped test. The test harness would capture `eprintln!`.
fn report_skipped(reason: &str) {
    let line = format!("\nskipped {}: {reason}\n", std::thread::current().name().unwrap_or_default());
    std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
}
