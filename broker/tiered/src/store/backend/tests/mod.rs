mod directory;
mod mock;
mod s3;
mod s3_credentials;
mod s3_faults;

use std::sync::mpsc::channel;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use thalweg_config::tiered::TieredConfig;

use super::thread::Failure;
use super::{Lanes, bounds};
use crate::store::{MemoryStore, Store, StoreError, block_on, open};

/// Only a test that fails waits this long.
const LONG: Duration = Duration::from_secs(60);

fn pieces(texts: &[&'static str]) -> Vec<Bytes> {
    texts.iter().map(|text| Bytes::from(*text)).collect()
}

#[track_caller]
fn failure<T>(result: Result<T, StoreError>) -> String {
    match result.err() {
        Some(StoreError::Failed(message)) => message,
        other => panic!("expected a failure, got {other:?}"),
    }
}

#[track_caller]
fn eventually(mut condition: impl FnMut() -> bool) {
    for _ in 0..LONG.as_millis() / 10 {
        if condition() {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("the condition never held");
}

async fn follows_the_contract(store: &dyn Store) {
    let key = "a é%2F+-t/0/x.log";
    assert!(matches!(store.get(key, 9).await, Err(StoreError::NotFound(_))));
    assert!(matches!(store.get_range(key, 0..1).await, Err(StoreError::NotFound(_))));
    store.put(key, pieces(&["abc", "", "def"])).await.unwrap();
    store.put("a/empty", Vec::new()).await.unwrap();
    assert_eq!(store.get(key, 6).await.unwrap(), "abcdef");
    assert_eq!(store.get("a/empty", 0).await.unwrap(), "");
    assert_eq!(store.get_range(key, 2..6).await.unwrap(), "cdef");
    failure(store.get(key, 5).await);
    failure(store.get_range(key, 2..7).await);
    failure(store.get_range(key, 6..7).await);

    let part = Bytes::from(vec![7; 5 << 20]);
    let mut upload = store.start_upload("b/parts").await.unwrap();
    let parts = [upload.put_part(vec![part.clone()]), upload.put_part(pieces(&["e", "nd"]))];
    join_all(parts.into_iter().rev()).await.into_iter().for_each(Result::unwrap);
    assert!(matches!(store.get("b/parts", usize::MAX).await, Err(StoreError::NotFound(_))));
    assert_eq!(store.list("b").await.unwrap(), []);
    upload.finish().await.unwrap();
    assert!(store.get("b/parts", usize::MAX).await.unwrap() == [&part[..], b"end"].concat());

    assert_eq!(store.list("a é").await.unwrap(), [(key.to_owned(), 6)]);
    assert_eq!(store.list("a/").await.unwrap(), [("a/empty".to_owned(), 0)]);
    assert_eq!(store.list("").await.unwrap().len(), 3);
    for key in [key, key, "a/empty", "b/parts"] {
        store.delete(key).await.unwrap();
    }
    assert_eq!(store.list("").await.unwrap(), []);
}

#[test]
fn the_memory_store_follows_the_contract() {
    block_on(follows_the_contract(&MemoryStore::default()));
}

#[test]
fn a_prefix_that_would_be_altered_is_refused() {
    for prefix in ["/a/", "a//", "../", "a/./", "a\n"] {
        let config =
            TieredConfig { key_prefix: prefix.to_owned(), ..TieredConfig::for_directory("root".into()) };
        assert!(open(&config).err().unwrap().contains("rsm.config.key.prefix"), "{prefix:?}");
    }
}

#[test]
fn the_thread_starts_with_the_first_request_and_ends_with_the_store() {
    thread_local!(static ALIVE: std::cell::Cell<Option<std::sync::mpsc::Sender<()>>> = const { std::cell::Cell::new(None) });
    let lanes = Lanes::new("test", LONG);
    assert!(!lanes.reads.has_thread());
    let (alive, ended) = channel();
    let name = lanes.reads.request(String::new(), 0, async move {
        ALIVE.set(Some(alive));
        Ok(std::thread::current().name().map(str::to_owned))
    });
    assert_eq!(block_on(name).unwrap().as_deref(), Some("remote-store"));
    assert_eq!(ended.try_recv(), Err(std::sync::mpsc::TryRecvError::Empty));
    drop(lanes);
    assert_eq!(ended.recv_timeout(LONG), Err(std::sync::mpsc::RecvTimeoutError::Disconnected));
}

#[test]
fn the_workers_do_not_inherit_the_cpu_of_a_pinned_shard() {
    use thalweg_engine_core::reactor::{allowed_cpus, spawn_shard};
    let all = allowed_cpus().unwrap();
    let shard = spawn_shard("shard-test", Some(all[0]), || {
        let lane = Lanes::new("test", LONG).reads;
        block_on(lane.request(String::new(), 0, lane.blocking(|| Ok(allowed_cpus()?))))
    });
    assert_eq!(shard.unwrap().join().unwrap().unwrap(), all);
}

#[test]
fn requests_and_bytes_in_flight_are_bounded_and_a_full_lane_does_not_delay_another() {
    for (bytes, expected) in
        [(0, bounds::WRITES.requests), (u64::from(bounds::WRITES.bytes) / 3, 3), (u64::MAX, 1)]
    {
        let lanes = Lanes::new("test", LONG);
        let (start, started) = channel();
        let stall = |_| {
            let start = start.clone();
            lanes.writes.request(String::new(), bytes, async move {
                start.send(()).unwrap();
                std::future::pending::<Result<(), Failure>>().await
            })
        };
        let stalled: Vec<_> = (0..bounds::WRITES.requests + 5).map(stall).collect();
        // Tasks start in order, so all writes have had their turn when this one ends.
        block_on(lanes.reads.request(String::new(), 1, async { Ok(()) })).unwrap();
        assert_eq!(started.try_iter().count(), expected);
        drop(stalled);
        block_on(lanes.writes.request(String::new(), bytes, async { Ok(()) })).unwrap();
    }
}

#[test]
fn file_operations_that_hang_time_out_and_leave_threads_for_other_lanes() {
    let lanes = Lanes::new("test", Duration::from_millis(20));
    let mut releases = Vec::new();
    for _ in 0..bounds::THREADS_MAX + 1 {
        let (release, released) = channel::<()>();
        releases.push(release);
        let hang = lanes.writes.blocking(move || Ok(released.recv()));
        failure(block_on(lanes.writes.request(String::new(), 0, hang)));
    }
    block_on(lanes.offload(Box::new(|| {}))).unwrap();
}

/// On a slow link, parts that waited behind others timed out, and their uploads began again.
#[test]
fn a_request_waits_for_its_turn_as_long_as_the_lane_moves() {
    let lane = Lanes::new("test", Duration::from_millis(20)).writes;
    lane.progress.assume_for(LONG);
    let slow = lane.request(String::new(), u64::MAX, async move {
        tokio::time::sleep(Duration::from_millis(200)).await;
        Ok(())
    });
    block_on(lane.request(String::new(), 1, async { Ok(()) })).unwrap();
    block_on(slow).unwrap();
    let _stalled = lane.request(String::new(), u64::MAX, std::future::pending::<Result<(), Failure>>());
    assert!(failure(block_on(lane.request(String::new(), 1, async { Ok(()) }))).contains("20 ms"));
}
