//! What readers of different speeds download, and what they wait for.

use std::rc::Rc;

use super::rig::Rig;
use super::{MIB, fill, poll};
use crate::reader::Progress;
use crate::store::Operation;

/// Each segment has 12 batches of half a megabyte, in three blocks.
fn with_segments(segments: i64) -> Rig {
    let rig = Rig::new();
    fill(&rig, segments, 24, 500_000);
    rig
}

#[test]
fn a_slow_consumer_downloads_each_block_once() {
    for pause_ms in [1500, 20_000] {
        let rig = Rig::new();
        let blocks = fill(&rig, 1, 64, 500_000).len().div_ceil(2 * MIB);
        for offset in (0..64).step_by(2) {
            rig.read(offset, 1).unwrap();
            rig.pass_ms(pause_ms);
        }
        assert_eq!(rig.store.requests(Operation::GetRange), blocks as u64, "pauses of {pause_ms} ms");
    }
}

#[test]
fn a_consumer_with_long_pauses_gets_no_read_ahead() {
    let rig = with_segments(1);
    for offset in [0, 2, 4] {
        rig.read(offset, 1).unwrap();
        rig.pass_ms(5000);
    }
    assert_eq!(rig.store.requests(Operation::GetRange), 1);
}

#[test]
fn manifests_are_there_before_the_read_ahead_reaches_their_segments() {
    let rig = with_segments(3);
    [0, 4, 8].into_iter().for_each(|offset| drop(rig.read(offset, MIB).unwrap()));
    rig.pass_ms(1);
    assert_eq!(rig.store.requests(Operation::Get), 3);
}

#[test]
fn a_consumer_that_returns_to_a_dropped_read_waits_for_no_retry() {
    let rig = Rig::new();
    fill(&rig, 5, 12, 500_000);
    // The memory suffices for two reads. The third gets its turn when nobody waits for it.
    (0..5).for_each(|segment| assert_ne!(poll(&rig, segment * 12), Progress::Ready));
    rig.pass_ms(70);
    poll(&rig, 24);
    rig.pass_ms(130);
    assert_eq!(poll(&rig, 24), Progress::Ready);
}

#[test]
fn only_a_long_replay_finds_its_next_read_prepared() {
    for (reads, is_prepared) in [(2, false), (20, true)] {
        let rig = Rig::new();
        fill(&rig, 1, 128, 500_000);
        let next = (0..reads).fold(0, |offset, _| rig.read(offset, MIB).unwrap().next_offset);
        rig.pass_ms(500);
        assert_eq!(poll(&rig, next) == Progress::Ready, is_prepared, "after {reads} reads");
    }
}

/// With eight shards, a replay had 4 MiB of read-ahead while the other seven shares of the cache were empty.
#[test]
fn a_replay_among_many_shards_borrows_read_ahead_within_a_bound_and_gives_it_back() {
    let mut rig = Rig::new();
    fill(&rig, 1, 240, 500_000);
    let shards = [(); 3].map(|()| rig.reader_among(8));
    let blocks_ahead = |shard: usize| {
        rig.reader = Rc::clone(&shards[shard]);
        let before = rig.store.requests(Operation::GetRange);
        // Seven reads take 7 MB, which is in four blocks.
        (0..7).fold(0, |offset, _| rig.read(offset, MIB).unwrap().next_offset);
        rig.pass_ms(1);
        let blocks = rig.store.requests(Operation::GetRange) - before - 4;
        if shard == 1 {
            rig.pass_ms(3000);
            shards[0].sweep();
            rig.pass_ms(1);
        }
        blocks
    };
    let [first, meanwhile, later] = [0, 1, 2].map(blocks_ahead);
    assert!(first >= 14 && later >= 14, "{first} and {later} blocks");
    assert!((2..=3).contains(&meanwhile), "{meanwhile} blocks while the reserve is taken");
}

#[test]
fn a_replay_is_charged_once_to_the_throttle_that_protects_producers() {
    let rig = with_segments(2);
    let bytes = rig.replay(0, MIB).len();
    assert_eq!(rig.log.throttled_bytes.get(), bytes);
}

#[test]
fn a_read_of_a_cached_block_does_not_wait_behind_downloads() {
    let rig = with_segments(1);
    let next = rig.read(0, 1).unwrap().next_offset;
    rig.store.set_paused(true);
    // The memory suffices for one of these reads, which then waits for the store.
    for offset in [10, 20] {
        poll(&rig, offset);
    }
    rig.pass_ms(1);
    assert!(rig.reader.memory.has_waiters());
    poll(&rig, next);
    rig.pass_ms(10);
    assert_eq!(poll(&rig, next), Progress::Ready);
    rig.store.set_paused(false);
    for offset in [next, 10, 20] {
        assert!(rig.read(offset, MIB).unwrap().next_offset > offset);
    }
}
