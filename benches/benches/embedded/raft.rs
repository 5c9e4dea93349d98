//! TiKV's raft-engine, with a Raft group as a log. The records of a call share one `LogBatch`, which is its fastest way.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use protobuf::well_known_types::BytesValue;
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

use crate::{Case, Logs, RECORD_BYTES};

/// An entry is a record whose first eight bytes are its index.
struct Entries;

impl MessageExt for Entries {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        u64::from_le_bytes(*entry.value.first_chunk().unwrap())
    }
}

struct RaftEngine {
    engine: Engine,
    /// The next index of each Raft group.
    next: Vec<AtomicU64>,
}

pub fn open(dir: &Path, case: Case) -> Box<dyn Logs> {
    let config = Config {
        dir: dir.to_str().unwrap().to_owned(),
        // Nobody compresses: the records would shrink to nothing.
        batch_compression_threshold: ReadableSize(0),
        ..Config::default()
    };
    // A group takes its entries only in order, so it cannot have concurrent writers. With fewer logs than writers,
    // each writer gets a group of its own.
    let next = (0..case.logs.max(case.writers)).map(|_| AtomicU64::new(1)).collect();
    Box::new(RaftEngine { engine: Engine::open(config).unwrap(), next })
}

impl Logs for RaftEngine {
    fn append(&self, numbers: Range<usize>) {
        let mut batch = LogBatch::with_capacity(numbers.len());
        for number in numbers {
            let group = number % self.next.len();
            let mut value = vec![0x5a; RECORD_BYTES];
            value[..8].copy_from_slice(&self.next[group].fetch_add(1, Ordering::Relaxed).to_le_bytes());
            batch
                .add_entries::<Entries>(group as u64, &[BytesValue { value, ..BytesValue::default() }])
                .unwrap();
        }
        self.engine.write(&mut batch, true).unwrap();
    }
}
