//! A shard's logs: found by id, and visited in the order of their ids.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use thalweg_engine_io::id::{ByPartition, PartitionId};
use thalweg_engine_log::bounds::SCANNED_LOGS_PER_TURN;
use thalweg_engine_log::log::Log;
use thalweg_engine_log::volume::Volume;

use super::Storage;

#[derive(Default)]
pub(super) struct LogTable {
    by_id: ByPartition<Rc<Log>>,
    ordered: BTreeMap<PartitionId, Rc<Log>>,
}

impl LogTable {
    pub fn insert(&mut self, log: Rc<Log>) {
        self.ordered.insert(log.id(), Rc::clone(&log));
        self.by_id.insert(log.id(), log);
    }

    pub fn remove(&mut self, id: PartitionId) -> Option<Rc<Log>> {
        self.ordered.remove(&id);
        self.by_id.remove(&id)
    }

    pub fn get(&self, id: PartitionId) -> Option<&Log> {
        self.by_id.get(&id).map(|log| &**log)
    }

    pub fn values(&self) -> impl Iterator<Item = &Rc<Log>> {
        self.ordered.values()
    }
}

impl Storage {
    /// The partition, if this shard has it.
    pub fn log(&self, id: PartitionId) -> Option<Rc<Log>> {
        self.logs.borrow().by_id.get(&id).cloned()
    }

    /// All partitions of this shard, by id.
    pub fn logs(&self) -> Vec<Rc<Log>> {
        self.logs.borrow().values().cloned().collect()
    }

    /// The number of partitions of this shard.
    pub fn log_count(&self) -> usize {
        self.logs.borrow().by_id.len()
    }

    pub(super) fn is_on(&self, log: &Log, volume: &Rc<Volume>) -> bool {
        // With one log directory, this saves a cache miss for each log.
        self.volumes.len() == 1 || Rc::ptr_eq(&log.volume(), volume)
    }

    /// The volume's logs that match at this moment, ordered by id.
    pub(super) fn logs_on(&self, volume: &Rc<Volume>, is_wanted: impl Fn(&Log) -> bool) -> Vec<Rc<Log>> {
        self.logs.borrow().values().filter(|log| is_wanted(log) && self.is_on(log, volume)).cloned().collect()
    }

    /// The logs that match, ordered by id. If there are many, it yields in between, and they may change meanwhile.
    pub(super) async fn find_logs(&self, is_wanted: impl Fn(&Log) -> bool) -> Vec<Rc<Log>> {
        let (mut found, mut from) = (Vec::new(), Bound::Unbounded);
        loop {
            from = {
                let logs = self.logs.borrow();
                let mut rest = logs.ordered.range::<PartitionId, _>((from, Bound::Unbounded));
                let some = rest.by_ref().take(SCANNED_LOGS_PER_TURN).map(|(_, log)| log);
                found.extend(some.filter(|log| is_wanted(log)).cloned());
                let Some((next, _)) = rest.next() else { return found };
                Bound::Included(*next)
            };
            self.io.yield_in_background().await;
        }
    }

    /// Runs `work` for each item. If there are many, it yields in between.
    pub(super) async fn in_turns<T>(&self, items: impl IntoIterator<Item = T>, mut work: impl FnMut(T)) {
        for (done, item) in (1..).zip(items) {
            work(item);
            if done % SCANNED_LOGS_PER_TURN == 0 {
                self.io.yield_in_background().await;
            }
        }
    }
}
