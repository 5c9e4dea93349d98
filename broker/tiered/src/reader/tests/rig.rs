//! A reader on a simulated shard, with a store in memory and a partition whose local log is a list of batches.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use thalweg_config::tiered::TieredConfig;
use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::format::transaction_index::{self, AbortedTransaction};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{
    EpochHistory, EpochStart, Isolation, LogRole, LogSlice, ReadRequest, SegmentIndexes, TimestampedOffset,
};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_protocol::batch::{BatchBuilder, BatchView};
use uuid::Uuid;

use crate::layout::{Objects, Source};
use crate::list::PartitionSegments;
use crate::quota::Quota;
use crate::reader::partition::List;
use crate::reader::{RemoteError, RemoteReader, RemoteRecords};
use crate::segment::{RemoteSegment, SegmentId, SegmentState};
use crate::store::{MemoryStore, Operation};

pub(super) const ID: PartitionId = PartitionId { topic: Uuid::from_u128(7), index: 0 };
pub(super) const EPOCH: i32 = 3;

/// A batch of two records, whose timestamps are ten times their offsets.
pub(super) fn builder(offset: i64, value_bytes: usize) -> BatchBuilder {
    let value = vec![offset as u8; value_bytes];
    let empty = BatchBuilder::new().base_offset(offset).leader_epoch(EPOCH);
    empty.record(offset * 10, None, Some(&value)).record(offset * 10 + 10, None, None)
}

pub(super) fn batches(offsets: Range<i64>, value_bytes: usize) -> Vec<Vec<u8>> {
    offsets.step_by(2).map(|offset| builder(offset, value_bytes).build()).collect()
}

pub(super) fn transactional(offset: i64, producer: i64) -> Vec<u8> {
    builder(offset, 10).producer(producer, 0, 0).transactional().build()
}

pub(super) fn marker(offset: i64, producer: i64, commits: bool) -> Vec<u8> {
    let empty = BatchBuilder::new().base_offset(offset).leader_epoch(EPOCH).producer(producer, 0, -1);
    empty
        .transactional()
        .control()
        .record(offset * 10, Some(&[0, 0, 0, commits.into()]), Some(&[0; 6]))
        .build()
}

pub(super) fn abort(producer_id: i64, first_offset: i64, last_offset: i64) -> AbortedTransaction {
    AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset: last_offset + 1 }
}

pub(super) fn request(offset: i64, max_bytes: usize) -> ReadRequest {
    ReadRequest { offset, max_bytes, at_least_one: true, once: false }
}

fn view(batch: &[u8]) -> BatchView<'_> {
    BatchView::parse(batch).unwrap()
}

/// Stands in for the engine's log, whose methods it has, and for the list.
#[derive(Default)]
pub struct FakeLog {
    pub log_start: Cell<i64>,
    pub local_start: Cell<i64>,
    pub visible_end: Cell<Option<i64>>,
    pub local: RefCell<Vec<Vec<u8>>>,
    pub aborted: RefCell<Vec<AbortedTransaction>>,
    pub listed: RefCell<Vec<RemoteSegment>>,
    pub is_list_down: Cell<bool>,
    pub history: RefCell<EpochHistory>,
    /// The local start that local retention sets during the next local lookup.
    pub retained_from: Cell<Option<i64>>,
    /// The bytes that were charged to the throttle of cold reads.
    pub throttled_bytes: Cell<usize>,
}

impl FakeLog {
    pub(crate) fn id(&self) -> PartitionId {
        ID
    }

    pub(crate) fn name(&self) -> String {
        "events-0".into()
    }

    pub(crate) fn role(&self) -> LogRole {
        LogRole::default()
    }

    pub(crate) fn log_start(&self) -> Offset {
        Offset::new(self.log_start.get())
    }

    pub(crate) fn local_start(&self) -> Offset {
        Offset::new(self.local_start.get())
    }

    pub(crate) fn visible_end(&self, _: Isolation) -> Offset {
        Offset::new(self.visible_end.get().unwrap_or(i64::MAX))
    }

    pub(crate) fn epoch_history(&self) -> EpochHistory {
        self.history.borrow().clone()
    }

    pub(crate) fn aborted_in(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let offsets = Offset::bare(offsets);
        let is_kept = |one: &AbortedTransaction| {
            one.last_offset >= self.local_start.get() && one.first_offset < offsets.end
        };
        self.aborted.borrow().iter().copied().filter(is_kept).collect()
    }

    pub(crate) async fn throttle_remote_read(&self, bytes: usize) {
        assert!(
            bytes <= thalweg_engine_core::bounds::COLD_CHUNK_BYTES,
            "a larger read would escape the throttle"
        );
        self.throttled_bytes.set(self.throttled_bytes.get() + bytes);
    }

    pub(crate) async fn read_isolated(
        &self,
        request: ReadRequest,
        _: Isolation,
    ) -> Result<LogSlice, ReadError> {
        let batch = self
            .local
            .borrow()
            .iter()
            .find(|batch| view(batch).last_offset() >= request.offset)
            .unwrap()
            .clone();
        let (total_bytes, next_offset) = (batch.len(), view(&batch).last_offset() + 1);
        Ok(LogSlice { bytes: vec![batch.into()], total_bytes, next_offset, ..LogSlice::default() })
    }

    pub(crate) async fn look_up_timestamp(
        &self,
        timestamp_ms: Option<i64>,
        _: Isolation,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        self.local_start.set(self.retained_from.take().unwrap_or(self.local_start.get()));
        let offset = ((timestamp_ms.unwrap() + 9) / 10).max(self.local_start.get());
        Ok(Some(TimestampedOffset { offset, timestamp_ms: offset * 10, leader_epoch: EPOCH }))
    }
}

impl List for FakeLog {
    fn segments(&self, _: PartitionId) -> Option<Arc<PartitionSegments>> {
        (!self.is_list_down.get())
            .then(|| Arc::new(PartitionSegments::from_segments(self.listed.borrow().clone())))
    }

    fn refresh(self: Rc<Self>, _: PartitionId) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move { if self.is_list_down.get() { Err("no leader".into()) } else { Ok(()) } })
    }
}

struct Once(Option<Bytes>);

impl Source for Once {
    fn next(&mut self) -> LocalBoxFuture<'_, Result<Vec<Bytes>, String>> {
        Box::pin(async { Ok(self.0.take().filter(|bytes| !bytes.is_empty()).into_iter().collect()) })
    }
}

pub(super) struct Rig {
    pub runner: SimRunner,
    pub store: Arc<MemoryStore>,
    pub log: Rc<FakeLog>,
    pub reader: Rc<RemoteReader>,
    objects: Arc<Objects>,
    has_checksums: bool,
}

impl Rig {
    pub(super) fn new() -> Rig {
        Rig::with(|_| {})
    }

    /// Its segments are as Kafka uploads them.
    pub(super) fn without_checksums() -> Rig {
        Rig { has_checksums: false, ..Rig::new() }
    }

    /// The caches have their least size.
    pub(super) fn with(change: impl FnOnce(&mut TieredConfig)) -> Rig {
        let mut config =
            TieredConfig { chunk_cache_bytes: 0, ..TieredConfig::for_directory("/store".into()) };
        change(&mut config);
        let (runner, store) = (SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1), MemoryStore::new());
        let objects = Arc::new(Objects::new(Arc::clone(&store) as _, &config).unwrap());
        let history = EpochHistory::from_starts([EpochStart { epoch: EPOCH, start_offset: 0 }]);
        let log = Rc::new(FakeLog { history: RefCell::new(history), ..FakeLog::default() });
        let quota = Arc::new(Quota::default());
        let reader =
            RemoteReader::new(runner.io(0), 1, &config, Arc::clone(&objects), Rc::clone(&log), quota);
        Rig { runner, store, log, reader, objects, has_checksums: true }
    }

    /// The reader of one of a broker's shards, with the default settings.
    pub(super) fn reader_among(&self, shards: usize) -> Rc<RemoteReader> {
        let (config, quota) = (TieredConfig::for_directory("/store".into()), Arc::clone(&self.reader.quota));
        RemoteReader::new(
            self.runner.io(0),
            shards,
            &config,
            Arc::clone(&self.objects),
            Rc::clone(&self.log),
            quota,
        )
    }

    /// Uploads a segment with an index entry for every fourth batch, and moves the local start to its end.
    pub(super) fn upload(&self, offsets: Range<i64>, batches: &[Vec<u8>], aborted: &[AbortedTransaction]) {
        let (mut offset_index, mut time_index, mut position) = (Vec::new(), Vec::new(), 0);
        for (number, batch) in batches.iter().map(|batch| view(batch)).enumerate() {
            if number > 0 && number % 4 == 0 {
                let relative = ((batch.last_offset() - offsets.start) as u32).to_be_bytes();
                offset_index.extend([relative, (position as u32).to_be_bytes()].concat());
                time_index.extend([&batch.max_timestamp().to_be_bytes()[..], &relative].concat());
            }
            position += batch.total_bytes();
        }
        let uuid = Uuid::from_u128(100 + self.log.listed.borrow().len() as u128);
        let segment = RemoteSegment {
            id: SegmentId { topic: "events".into(), partition: ID, uuid },
            start_offset: offsets.start,
            end_offset: offsets.end - 1,
            max_timestamp_ms: batches.last().map_or(-1, |batch| view(batch).max_timestamp()),
            broker_id: 0,
            event_timestamp_ms: 0,
            epochs: vec![EpochStart { epoch: EPOCH, start_offset: offsets.start }],
            size_bytes: position as u32,
            custom: None,
            state: SegmentState::CopyFinished,
            is_transaction_index_empty: aborted.is_empty(),
        };
        let indexes = SegmentIndexes {
            offset: offset_index.into(),
            time: time_index.into(),
            producer_snapshot: Bytes::new(),
            leader_epochs: Bytes::new(),
            transactions: (!aborted.is_empty()).then(|| transaction_index::encode(aborted).into()),
        };
        let (objects, uploaded, content) = (Arc::clone(&self.objects), segment.clone(), batches.concat());
        self.run(async move { objects.upload(&uploaded, &indexes, &mut Once(Some(content.into()))).await })
            .unwrap();
        if !self.has_checksums {
            let key = self.store.keys().into_iter().rfind(|key| key.ends_with(".rsm-manifest")).unwrap();
            let mut json: serde_json::Value =
                serde_json::from_slice(&self.store.object(&key).unwrap()).unwrap();
            json["remoteLogSegmentMetadata"].as_object_mut().unwrap().remove("thalwegChecksums").unwrap();
            self.store.insert(&key, json.to_string());
        }
        self.log.listed.borrow_mut().push(segment);
        self.log.local_start.set(offsets.end);
    }

    pub(super) fn run<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> T {
        self.runner.run(0, Duration::from_secs(600), future).unwrap()
    }

    pub(super) fn pass_ms(&self, ms: u64) {
        self.runner.run_for(Duration::from_millis(ms)).unwrap();
    }

    pub(super) fn read_as(
        &self,
        offset: i64,
        max_bytes: usize,
        isolation: Isolation,
    ) -> Result<RemoteRecords, RemoteError> {
        let (reader, log) = (Rc::clone(&self.reader), Rc::clone(&self.log));
        self.run(async move { reader.read(&log, &request(offset, max_bytes), isolation).await })
    }

    pub(super) fn read(&self, offset: i64, max_bytes: usize) -> Result<RemoteRecords, RemoteError> {
        self.read_as(offset, max_bytes, Isolation::Uncommitted)
    }

    /// The bytes that a consumer gets from `offset` up to the local start.
    pub(super) fn replay(&self, mut offset: i64, max_bytes: usize) -> Vec<u8> {
        let mut all = Vec::new();
        while offset < self.log.local_start.get() {
            let records = self.read(offset, max_bytes).unwrap();
            records.bytes.iter().for_each(|piece| all.extend_from_slice(piece));
            offset = records.next_offset;
        }
        all
    }

    pub(super) fn look_up(&self, timestamp_ms: i64) -> Result<Option<i64>, RemoteError> {
        let (reader, log) = (Rc::clone(&self.reader), Rc::clone(&self.log));
        let found =
            self.run(
                async move { reader.offset_for_timestamp(&log, timestamp_ms, Isolation::Uncommitted).await },
            );
        Ok(found?.map(|found| found.offset))
    }

    pub(super) fn downloads(&self) -> u64 {
        self.store.requests(Operation::Get) + self.store.requests(Operation::GetRange)
    }

    /// Changes the first stored object whose key ends with `suffix`, and drops what is cached.
    pub(super) fn damage(&self, suffix: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let key = self.store.keys().into_iter().find(|key| key.ends_with(suffix)).unwrap();
        let mut object = self.store.object(&key).unwrap().to_vec();
        change(&mut object);
        self.store.insert(&key, object);
        self.reader.forget(ID);
    }
}
