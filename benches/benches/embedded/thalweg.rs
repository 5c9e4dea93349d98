//! The engine. Each record is an append of its own, and those of a call share one `Batch`.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use thalweg_engine::{DriverChoice, Engine, LogHandle, Options, Record};

use crate::{Arguments, Case, Logs, RECORD_BYTES};

struct Thalweg {
    engine: Engine,
    logs: Vec<LogHandle>,
}

pub fn open(dir: &Path, case: Case, arguments: &Arguments) -> Box<dyn Logs> {
    let mut options = Options::default();
    if arguments.epoll {
        options = options.driver(DriverChoice::Epoll);
    }
    if let Some(shards) = arguments.shards {
        options = options.shards(shards);
    }
    if let Some(micros) = arguments.busy_poll_us {
        options = options.busy_poll(Duration::from_micros(micros));
    }
    let engine = Engine::open(dir, options).unwrap();
    let opening: Vec<_> =
        (0..case.logs).map(|partition| engine.log_async("bench", partition as u32)).collect();
    let logs = opening.into_iter().map(|log| log.wait().unwrap()).collect();
    Box::new(Thalweg { engine, logs })
}

impl Logs for Thalweg {
    fn append(&self, numbers: Range<usize>) {
        let log = |number: usize| &self.logs[number % self.logs.len()];
        // Each record is allocated, like each entry of raft-engine.
        let record = || [Record::new([0x5a; RECORD_BYTES])];
        if numbers.len() == 1 {
            log(numbers.start).append(record()).wait().unwrap();
            return;
        }
        let mut batch = self.engine.batch();
        for number in numbers {
            batch.append(log(number), record());
        }
        batch.commit().wait().unwrap();
    }
}
