//! The loader against a leader in memory, in simulated time.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_protocol::batch::{
    ATTRIBUTES_AT, BATCH_LENGTH_AT, BatchBuilder, BatchView, CRC_AT, HEADER_BYTES, LOG_OVERHEAD_BYTES,
};
use thalweg_runtime::join_all;
use uuid::Uuid;

use crate::list::loader::{Leader, Loader, Response};
use crate::list::record::encode;
use crate::list::sample::{ORDERS, record, segment};
use crate::list::{Catalog, ListError};
use crate::segment::SegmentState::{CopyFinished, CopyStarted};

const SOURCE: PartitionId = PartitionId { topic: Uuid::from_u128(9), index: 3 };
const LATENCY: Duration = Duration::from_millis(10);

/// A partition of the list's topic.
struct Topic {
    io: Io,
    batches: RefCell<Vec<Vec<u8>>>,
    log_start: Cell<i64>,
    /// While it is set, the leader is new and has only this high watermark.
    lagging: Cell<Option<i64>>,
    is_throttled: Cell<bool>,
    is_hung: Cell<bool>,
    reads: Cell<usize>,
}

impl Topic {
    fn end(&self) -> i64 {
        self.batches.borrow().last().map_or(0, |batch| BatchView::parse(batch).unwrap().last_offset() + 1)
    }

    fn batch(&self, values: &[Option<Vec<u8>>]) -> Vec<u8> {
        let empty = BatchBuilder::new().base_offset(self.end());
        values.iter().fold(empty, |batch, value| batch.record(0, Some(b"ignored"), value.as_deref())).build()
    }

    fn push(&self, values: &[Option<Vec<u8>>]) {
        let batch = self.batch(values);
        self.batches.borrow_mut().push(batch);
    }

    /// Lists a finished segment for each start offset, in a batch of its own.
    fn list(&self, starts: impl IntoIterator<Item = i64>) {
        starts.into_iter().for_each(|start| self.push(&finished(start)));
    }
}

fn finished(start: i64) -> [Option<Vec<u8>>; 2] {
    let one = segment(start..start + 1, &[(0, start)]);
    [CopyStarted, CopyFinished].map(|state| Some(encode(&record(&one, state))))
}

impl Leader for Rc<Topic> {
    fn log_start(&self) -> Response<'_, i64> {
        Box::pin(async { Ok(self.log_start.get()) })
    }

    fn high_watermark(&self) -> Response<'_, i64> {
        Box::pin(async {
            if self.lagging.get().is_some() { Err("catching up".to_owned()) } else { Ok(self.end()) }
        })
    }

    /// Returns up to three batches, and half of the next.
    fn read(&self, offset: i64) -> Response<'_, Option<Bytes>> {
        Box::pin(async move {
            self.reads.set(self.reads.get() + 1);
            let end = self.lagging.get().unwrap_or(self.end());
            let is_wanted =
                |batch: &&Vec<u8>| (offset..end).contains(&BatchView::parse(batch).unwrap().last_offset());
            let mut batches: Vec<_> =
                self.batches.borrow().iter().filter(is_wanted).take(4).cloned().collect();
            batches.iter_mut().skip(3).for_each(|batch| batch.truncate(100));
            batches.retain(|_| !self.is_throttled.get());
            self.io.sleep(if self.is_hung.get() { Duration::from_secs(86_400) } else { LATENCY }).await;
            Ok((self.log_start.get()..=end).contains(&offset).then(|| batches.concat().into()))
        })
    }

    fn append(&self, _batch: Bytes) -> Response<'_, ()> {
        unreachable!("the loader only reads")
    }
}

struct Fixture {
    topic: Rc<Topic>,
    catalog: Arc<Catalog>,
    loader: Rc<Loader>,
}

impl Fixture {
    fn refresh(&self) -> impl Future<Output = Result<(), ListError>> + use<> {
        Rc::clone(&self.loader).refresh()
    }

    /// The start offsets of the published segments.
    fn starts(&self) -> Option<Vec<i64>> {
        Some(self.catalog.segments(SOURCE, ORDERS)?.iter().map(|segment| segment.start_offset).collect())
    }

    async fn refreshed(&self) -> Vec<i64> {
        self.refresh().await.unwrap();
        self.starts().unwrap()
    }
}

fn run(test: impl AsyncFnOnce(&Fixture, &Topic) + 'static) {
    let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
    let (io, catalog) = (runner.io(0).clone(), Arc::<Catalog>::default());
    let (batches, log_start, lagging, is_throttled, is_hung, reads) = Default::default();
    let topic = Rc::new(Topic { io: io.clone(), batches, log_start, lagging, is_throttled, is_hung, reads });
    let leader = Rc::clone(&topic);
    let loader =
        Loader::new(&io, SOURCE, Arc::clone(&catalog), Box::new(move || Ok(Box::new(Rc::clone(&leader)))));
    let fixture = Fixture { topic, catalog, loader };
    runner.run(0, Duration::from_secs(600), async move { test(&fixture, &fixture.topic).await }).unwrap();
    io.shutdown();
}

#[test]
fn nothing_is_published_before_the_end_is_reached_and_the_read_outlives_its_caller() {
    run(async |list, topic| {
        topic.list(0..30);
        assert!(topic.io.timeout(LATENCY * 3, list.refresh()).await.is_err());
        assert_eq!(list.starts(), None);
        topic.io.sleep(LATENCY * 30).await;
        assert_eq!(list.starts(), Some((0..30).collect()));
    });
}

#[test]
fn an_empty_list_is_loaded_too_and_is_read_only_on_demand() {
    run(async |list, topic| {
        assert!(list.refreshed().await.is_empty());
        topic.list([1]);
        topic.io.sleep(Duration::from_secs(300)).await;
        assert_eq!((topic.reads.get(), list.starts()), (0, Some(vec![])));
    });
}

#[test]
fn concurrent_calls_share_a_read_that_started_after_them() {
    run(async |list, topic| {
        topic.list([1]);
        let early = list.refresh();
        topic.io.sleep(LATENCY / 2).await;
        topic.list([2]);
        assert!(join_all((0..20).map(|_| list.refresh()).collect()).await.iter().all(Result::is_ok));
        assert_eq!((list.starts(), topic.reads.get(), early.await), (Some(vec![1, 2]), 2, Ok(())));
    });
}

#[test]
fn a_new_leaders_lagging_high_watermark_is_neither_the_end_nor_a_truncation() {
    run(async |list, topic| {
        topic.list([1, 2]);
        list.refreshed().await;
        topic.list([3]);
        topic.lagging.set(Some(2));
        let refresh = list.refresh();
        topic.io.sleep(Duration::from_secs(2)).await;
        assert_eq!(list.starts(), Some(vec![1, 2]));
        topic.lagging.set(None);
        assert_eq!((refresh.await, list.starts()), (Ok(()), Some(vec![1, 2, 3])));
    });
}

#[test]
fn a_truncated_list_is_read_again_also_if_it_has_grown_back() {
    for regrown in [vec![], vec![7], vec![7, 8], vec![7, 8, 9]] {
        run(async move |list, topic| {
            topic.list([1, 2, 3]);
            list.refreshed().await;
            topic.batches.borrow_mut().truncate(1);
            topic.list(regrown.clone());
            assert_eq!(list.refreshed().await, [vec![1], regrown].concat());
        });
    }
}

#[test]
fn the_snapshot_from_before_a_truncation_is_dropped_at_once() {
    run(async |list, topic| {
        topic.list(0..30);
        list.refreshed().await;
        topic.batches.borrow_mut().pop();
        assert!(topic.io.timeout(LATENCY * 3, list.refresh()).await.is_err());
        assert_eq!(list.starts(), None);
    });
}

#[test]
fn the_snapshots_of_a_recreated_topic_are_dropped() {
    run(async |list, _| {
        list.refreshed().await;
        list.catalog.publish(PartitionId { topic: Uuid::from_u128(10), index: 0 }, Arc::default());
        assert_eq!(list.starts(), None);
    });
}

#[test]
fn the_list_is_read_from_its_log_start_also_inside_a_batch() {
    run(async |list, topic| {
        topic.list([1, 2, 3]);
        topic.log_start.set(3);
        assert_eq!(list.refreshed().await, [3]);
        topic.list([4, 5]);
        topic.log_start.set(8);
        assert_eq!(list.refreshed().await, [5]);
    });
}

#[test]
fn a_leader_that_hangs_or_returns_nothing_gives_an_error_and_the_snapshot_stays() {
    run(async |list, topic| {
        for (fault, start) in [(&topic.is_hung, 1), (&topic.is_throttled, 2)] {
            topic.list([start]);
            let before = list.refreshed().await;
            fault.set(true);
            assert!(matches!(list.refresh().await, Err(ListError::Unavailable { partition: 3, .. })));
            assert_eq!(list.starts(), Some(before));
            fault.set(false);
        }
    });
}

#[test]
fn a_record_that_is_not_understood_makes_the_partition_unavailable_until_it_is_gone() {
    for value in [None, Some(vec![1, 9, 0]), Some(vec![2, 0, 0]), Some(vec![1])] {
        run(async move |list, topic| {
            topic.list([1]);
            list.refreshed().await;
            topic.push(&[finished(2)[0].clone(), value]);
            topic.list([3]);
            for _ in 0..2 {
                assert!(matches!(
                    list.refresh().await,
                    Err(ListError::Unreadable { partition: 3, offset: 2, .. })
                ));
                assert_eq!(list.starts(), None);
            }
            topic.batches.borrow_mut().truncate(1);
            assert_eq!(list.refreshed().await, [1]);
        });
    }
}

/// A console producer with the wrong topic would otherwise end the uploads and remote reads of many partitions for good.
#[test]
fn a_record_that_no_broker_can_have_written_is_skipped() {
    for value in
        [&b"hello"[..], b"\tindented", b"", &[0, 0, 0, 0, 1], &vec![b'x'; 2 << 20]].map(<[u8]>::to_vec)
    {
        run(async move |list, topic| {
            let [started, ended] = finished(1);
            topic.push(&[started, Some(value), ended]);
            topic.list([2]);
            assert_eq!(list.refreshed().await, [1, 2]);
        });
    }
}

#[test]
fn a_corrupt_batch_is_not_applied() {
    run(async |list, topic| {
        topic.list([1]);
        topic.batches.borrow_mut()[0][HEADER_BYTES + 60] ^= 1;
        assert!(matches!(list.refresh().await, Err(ListError::Unreadable { offset: 0, .. })));
    });
}

#[test]
fn compressed_batches_are_read_and_control_batches_are_skipped() {
    run(async |list, topic| {
        let plain = topic.batch(&finished(1));
        let mut batch =
            [&plain[..HEADER_BYTES], &zstd::encode_all(&plain[HEADER_BYTES..], 1).unwrap()].concat();
        let length = (batch.len() - LOG_OVERHEAD_BYTES) as u32;
        batch[BATCH_LENGTH_AT..][..4].copy_from_slice(&length.to_be_bytes());
        batch[ATTRIBUTES_AT + 1] |= 4;
        let crc = BatchView::parse(&batch).unwrap().computed_crc();
        batch[CRC_AT..][..4].copy_from_slice(&crc.to_be_bytes());
        let marker =
            BatchBuilder::new().base_offset(2).control().record(0, Some(&[0; 4]), Some(&[0; 6])).build();
        topic.batches.borrow_mut().extend([batch, marker]);
        topic.list([2]);
        assert_eq!(list.refreshed().await, [1, 2]);
    });
}
