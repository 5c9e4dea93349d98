//! A model of the logs in plain vectors, and random operations that run on both it and an engine.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use thalweg_engine_sim::Prng;

use crate::{Engine, Error, LogHandle, Record, Records};

pub const LOGS: usize = 3;
pub const NAMES: [&str; LOGS] = ["a", "b", "c"];
/// The log that has `Retention::compact`.
pub const COMPACTED: usize = 2;

/// Stands for a record. Its timestamp is random, and so identifies it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Item {
    pub timestamp_ms: i64,
    bytes: usize,

    /// Whether compaction may have removed it. That outlasts a truncation of the later record.
    is_superseded: bool,
}

impl Item {
    fn of_append(prng: &mut Prng, bytes_max: u64) -> Vec<Item> {
        let item = |_| Item {
            timestamp_ms: prng.below(1 << 40) as i64,
            bytes: prng.below(bytes_max) as usize,

            is_superseded: false,
        };
        let mut items: Vec<_> = (0..3).map(item).collect();
        items.truncate(prng.between(1, 3) as usize);
        items
    }

    fn key(&self) -> u8 {
        self.timestamp_ms as u8 % 4
    }

    fn record(&self) -> Record {
        let value = vec![self.timestamp_ms as u8 | 1; self.bytes];
        Record::new(value).key([self.key()]).timestamp_ms(self.timestamp_ms)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ModelLog {
    start: u64,
    items: Vec<Item>,
}

impl ModelLog {
    fn end(&self) -> u64 {
        self.start + self.items.len() as u64
    }

    fn push(&mut self, item: Item, is_compacted: bool) {
        self.items.iter_mut().for_each(|old| old.is_superseded |= is_compacted && old.key() == item.key());
        self.items.push(item);
    }

    fn admits(&self, found: &FoundLog) -> bool {
        let fits = |(offset, item): (u64, &Item)| {
            found
                .records
                .get(&offset)
                .map_or(item.is_superseded, |record| *record == (item.timestamp_ms, item.bytes))
        };
        found.offsets == (self.start..self.end()) && (self.start..).zip(&self.items).all(fits)
    }
}

/// What a reader has got of a log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FoundLog {
    offsets: Range<u64>,
    /// The timestamp and size of each record.
    records: BTreeMap<u64, (i64, usize)>,
}

impl FoundLog {
    pub async fn collect(
        offsets: Range<u64>,
        read: impl AsyncFn(u64) -> Result<Records, Error>,
    ) -> Result<FoundLog, Error> {
        let (mut next, mut records) = (offsets.start, BTreeMap::new());
        while next < offsets.end {
            let read = read(next).await?;
            assert!(read.next_offset() > next);
            for record in &read {
                let (timestamp_ms, bytes) = (record.timestamp_ms, record.value.as_ref().unwrap().len());
                let expected = Item { timestamp_ms, bytes, ..Item::default() }.record();
                assert!(
                    (next..offsets.end).contains(&record.offset)
                        && record.key == expected.key
                        && record.value == expected.value
                );
                records.insert(record.offset, (timestamp_ms, bytes));
                next = record.offset + 1;
            }
            next = read.next_offset();
        }
        Ok(FoundLog { offsets, records })
    }

    /// Reads a log, and checks its size and a search by time against its records, unless compaction may change them meanwhile.
    pub async fn read(log: &LogHandle) -> FoundLog {
        let found =
            FoundLog::collect(log.offsets().await.unwrap(), async |offset| log.read(offset, 1 << 20).await)
                .await
                .unwrap();
        if log.name() != NAMES[COMPACTED] {
            assert!(
                log.size_bytes().await.unwrap()
                    >= found.records.values().map(|(_, bytes)| *bytes as u64).sum()
            );
            let time = found.records.values().last().map_or(0, |(time, _)| *time);
            let first = found.records.iter().find(|(_, (timestamp_ms, _))| *timestamp_ms >= time);
            assert_eq!(log.offset_for_timestamp(time).await.unwrap(), first.map(|(offset, _)| *offset));
        }
        found
    }
}

pub type Found = [FoundLog; LOGS];

/// Whether the logs have the model's records, except for some that compaction may remove.
pub fn admits(model: &Model, found: &Found) -> bool {
    model.iter().zip(found).all(|(model, found)| model.admits(found))
}

#[track_caller]
pub fn assert_admits(model: &Model, found: &Found) {
    assert!(admits(model, found), "model: {model:?}\nfound: {found:?}");
}

pub type Model = [ModelLog; LOGS];

#[derive(Clone, Debug)]
pub enum Operation {
    Append(usize, Vec<Item>),
    AppendAsync(usize, Vec<Item>),
    AppendAndSync(usize, Vec<Item>),
    AppendAt(usize, u64, Vec<Item>),
    Batch(Vec<(usize, Option<u64>, Vec<Item>)>),
    /// A batch that begins with removals: each is one of the next three, and no two truncate or restart the same log.
    Replace(Vec<Operation>, Vec<(usize, Option<u64>, Vec<Item>)>),
    Truncate(usize, u64),
    RestartAt(usize, u64),
    DeleteBefore(usize, u64),
    /// Deletes the log, and creates it again.
    Recreate(usize),
}

/// The offsets that an operation returns; None if it is refused.
pub type Outcome = Option<Vec<u64>>;

impl Operation {
    /// Operations that start together. Some are invalid.
    pub fn burst(prng: &mut Prng, model: &Model, bytes_max: u64) -> Vec<Operation> {
        let mut model = model.clone();
        let mut burst = Vec::new();
        for _ in 0..prng.between(1, 5) {
            let operation = Operation::random(prng, &model, bytes_max, burst.is_empty());
            if matches!(operation, Operation::Recreate(_)) {
                return vec![operation];
            }
            operation.apply(&mut model);
            burst.push(operation);
        }
        burst
    }

    /// A burst for a full buffer. It has one append for each log, because they get their room in any order.
    pub fn waiting_burst(prng: &mut Prng, bytes_max: u64) -> Vec<Operation> {
        (0..LOGS).map(|log| Operation::AppendAsync(log, Item::of_append(prng, bytes_max))).collect()
    }

    /// Deletions come only `is_first`, because that of a log does not wait for appends in flight.
    fn random(prng: &mut Prng, model: &Model, bytes_max: u64, is_first: bool) -> Operation {
        let items = |prng: &mut Prng| Item::of_append(prng, bytes_max);
        let log = prng.below(LOGS as u64) as usize;
        let (start, end) = (model[log].start, model[log].end());
        let offset = prng.between(start.saturating_sub(1), end + 1);
        match prng.below(if is_first { 20 } else { 15 }) {
            0..3 => Operation::Append(log, items(prng)),
            3 => Operation::AppendAsync(log, items(prng)),
            4 => Operation::AppendAndSync(log, items(prng)),
            5 => Operation::AppendAt(log, prng.pick(&[offset, end]), items(prng)),
            9..12 => {
                let mut removals = match prng.below(4) {
                    0 => vec![Operation::RestartAt(log, prng.pick(&[0, offset, end + (1 << 33)]))],
                    1 => Vec::new(),
                    _ => vec![Operation::Truncate(log, offset)],
                };
                let other = prng.below(LOGS as u64) as usize;
                let offset = prng.between(model[other].start, model[other].end());
                removals.extend(match prng.below(3) {
                    0 if other != log => Some(Operation::Truncate(other, offset)),
                    1 => Some(Operation::DeleteBefore(other, offset)),
                    _ => None,
                });
                let logs = [log, prng.below(LOGS as u64) as usize];
                let count = prng.below(3) as usize;
                Operation::Replace(
                    removals,
                    logs[..count].iter().map(|log| (*log, None, items(prng))).collect(),
                )
            }
            6..9 => {
                let part = |_| {
                    let log = prng.below(LOGS as u64) as usize;
                    (log, prng.chance(0.2).then(|| model[log].end()), items(prng))
                };
                Operation::Batch((0..3).map(part).collect())
            }

            12..14 => Operation::Truncate(log, offset),
            14 => Operation::RestartAt(log, prng.pick(&[0, start, offset, end, end + (1 << 33)])),
            15..19 => Operation::DeleteBefore(log, prng.pick(&[offset, end])),
            _ => Operation::Recreate(log),
        }
    }

    pub fn apply(&self, model: &mut Model) -> Outcome {
        let mut changed = model.clone();
        let mut append = |log: usize, expected: Option<u64>, items: &[Item]| {
            let end = changed[log].end();
            items.iter().for_each(|item| changed[log].push(*item, log == COMPACTED));
            expected.is_none_or(|expected| expected == end).then_some(end)
        };
        let mut offsets = Vec::new();
        match *self {
            Operation::Append(log, ref items)
            | Operation::AppendAsync(log, ref items)
            | Operation::AppendAndSync(log, ref items) => offsets.push(append(log, None, items)?),
            Operation::AppendAt(log, offset, ref items) => offsets.push(append(log, Some(offset), items)?),
            Operation::Batch(ref parts) => {
                offsets = parts
                    .iter()
                    .map(|(log, expected, items)| append(*log, *expected, items))
                    .collect::<Option<_>>()?;
            }
            Operation::Replace(ref removals, ref parts) => {
                removals.iter().try_for_each(|removal| removal.apply(&mut changed).map(drop))?;
                offsets = Operation::Batch(parts.clone()).apply(&mut changed)?;
            }
            Operation::Truncate(log, offset) => {
                let kept = offset.checked_sub(changed[log].start)? as usize;
                changed[log].items.get(kept..)?;
                changed[log].items.truncate(kept);
            }
            Operation::RestartAt(log, start) => changed[log] = ModelLog { start, items: Vec::new() },
            Operation::DeleteBefore(log, offset) => {
                let start = offset.max(model[log].start);
                changed[log] = ModelLog {
                    start,
                    items: model[log].items.get((start - model[log].start) as usize..)?.to_vec(),
                };
            }
            Operation::Recreate(log) => changed[log] = ModelLog::default(),
        }
        *model = changed;
        Some(offsets)
    }

    /// Queues the operation now, and returns its result.
    pub fn start(&self, engine: &Engine, logs: &[LogHandle]) -> Pin<Box<dyn Future<Output = Outcome>>> {
        let records = |items: &[Item]| items.iter().map(Item::record).collect::<Vec<_>>();
        match *self {
            Operation::Append(log, ref items) => {
                outcome(logs[log].append(records(items)), |offset| vec![offset])
            }
            Operation::AppendAsync(log, ref items) => {
                let (log, records) = (logs[log].clone(), records(items));
                let mut append =
                    outcome(async move { log.append_async(records).await }, |offset| vec![offset]);
                match append.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(outcome) => Box::pin(async { outcome }),
                    Poll::Pending => append,
                }
            }
            Operation::AppendAndSync(log, ref items) => {
                let (append, sync) = (logs[log].append_unsynced(records(items)), logs[log].sync());
                outcome(async { sync.await.and(append.await) }, |offset| vec![offset])
            }
            Operation::AppendAt(log, offset, ref items) => {
                outcome(logs[log].append_at(offset, records(items)), move |()| vec![offset])
            }
            Operation::Batch(ref parts) => Operation::Replace(Vec::new(), parts.clone()).start(engine, logs),
            Operation::Replace(ref removals, ref parts) => {
                let mut batch = engine.batch();
                for removal in removals {
                    match *removal {
                        Operation::Truncate(log, offset) => batch.truncate(&logs[log], offset),
                        Operation::RestartAt(log, offset) => batch.restart_at(&logs[log], offset),
                        Operation::DeleteBefore(log, offset) => batch.delete_before(&logs[log], offset),
                        _ => unreachable!(),
                    };
                }
                for (log, expected, items) in parts {
                    match expected {
                        Some(offset) => batch.append_at(&logs[*log], *offset, records(items)),
                        None => batch.append(&logs[*log], records(items)),
                    };
                }
                outcome(batch.commit(), |offsets| offsets)
            }
            Operation::Truncate(log, offset) => outcome(logs[log].truncate(offset), |()| vec![]),
            Operation::RestartAt(log, offset) => outcome(logs[log].restart_at(offset), |()| vec![]),
            Operation::DeleteBefore(log, offset) => outcome(logs[log].delete_before(offset), |()| vec![]),
            Operation::Recreate(log) => {
                let (deleted, created) = (engine.delete_log(NAMES[log], 0), engine.log_async(NAMES[log], 0));
                outcome(async { deleted.await.and(created.await) }, |_| vec![])
            }
        }
    }
}

fn outcome<T>(
    result: impl Future<Output = Result<T, Error>> + 'static,
    offsets: impl FnOnce(T) -> Vec<u64> + 'static,
) -> Pin<Box<dyn Future<Output = Outcome>>> {
    Box::pin(async {
        match result.await {
            Err(Error::Conflict { .. } | Error::OutOfRange { .. } | Error::InvalidArgument(_)) => None,
            result => Some(offsets(result.unwrap())),
        }
    })
}
