//! The engine with its default options. Each record is an append of its own.

use std::ops::Range;
use std::path::Path;

use thalweg_engine::{Engine, LogHandle, Options, Record};

use crate::{Logs, RECORD_BYTES};

pub struct Thalweg {
    logs: Vec<LogHandle>,
    record: Record,
}

impl Logs for Thalweg {
    fn open(dir: &Path, count: usize) -> Thalweg {
        let engine = Engine::open(dir, Options::default()).unwrap();
        let opening: Vec<_> =
            (0..count).map(|partition| engine.log_async("bench", partition as u32)).collect();
        let logs = opening.into_iter().map(|log| log.wait().unwrap()).collect();
        Thalweg { logs, record: Record::new([0x5a; RECORD_BYTES]) }
    }

    fn append(&self, numbers: Range<usize>) {
        let appends: Vec<_> =
            numbers.map(|number| self.logs[number % self.logs.len()].append([&self.record])).collect();
        for append in appends {
            append.wait().unwrap();
        }
    }
}
