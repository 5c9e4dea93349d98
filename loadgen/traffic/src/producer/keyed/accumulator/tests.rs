use super::*;

/// A record takes 117 bytes, so a batch holds eight: 61 + 8 * 117 = 997.
const LIMITS: Limits = Limits {
    value_bytes_max: 100,
    batch_bytes: 1000,
    request_bytes_max: 1 << 20,
    buffer_bytes: 1 << 20,
    buffer_records: u64::MAX,
    linger_ns: 5000,
    is_compressed: false,
    is_sticky: false,
};

fn append(accumulator: &mut Accumulator, partition: usize, count: u64, at_ns: u64) {
    for number in 0..count {
        assert!(accumulator.append(
            Record {
                number,
                partition,
                value_bytes: accumulator.limits.value_bytes_max,
                scheduled_ns: at_ns
            },
            at_ns
        ));
    }
}

/// Drains a node, with a codec that shrinks records to `percent`.
fn drain_shrunk(accumulator: &mut Accumulator, node: usize, percent: usize) -> Vec<Batch> {
    let encode = |batch: &Batch| Ok(vec![0; BATCH_HEAD + batch.uncompressed_bytes * percent / 100]);
    accumulator.drain(node, 0, encode).unwrap()
}

/// The partition, first sequence and record count of each drained batch.
fn drain(accumulator: &mut Accumulator, node: usize) -> Vec<(usize, u64, usize)> {
    let batches = drain_shrunk(accumulator, node, 100);
    batches.iter().map(|batch| (batch.partition, batch.first_sequence, batch.numbers.len())).collect()
}

#[test]
fn the_oldest_batch_makes_its_node_ready_and_the_others_of_that_node_go_with_it() {
    let mut accumulator = Accumulator::new(LIMITS, &[0; 4]);
    accumulator.assign(&[0, 1, 0, 0]);
    append(&mut accumulator, 2, 1, 100);
    append(&mut accumulator, 1, 1, 200);
    append(&mut accumulator, 0, 2, 5000);
    assert_eq!([0, 1].map(|node| accumulator.ready_ns(node)), [Some(5100), Some(5200)]);
    assert_eq!(drain(&mut accumulator, 0), [(0, 0, 2), (2, 0, 1)]);
    assert_eq!([0, 1].map(|node| accumulator.ready_ns(node)), [None, Some(5200)]);
}

#[test]
fn a_full_batch_is_ready_at_once_and_a_request_takes_one_batch_of_a_partition() {
    let mut accumulator = Accumulator::new(LIMITS, &[0]);
    append(&mut accumulator, 0, 8, 100);
    assert_eq!(accumulator.ready_ns(0), Some(5100));
    append(&mut accumulator, 0, 1, 300);
    assert_eq!(accumulator.ready_ns(0), Some(300));
    assert_eq!(drain(&mut accumulator, 0), [(0, 0, 8)]);
    assert_eq!(accumulator.ready_ns(0), Some(5300));
    assert_eq!(drain(&mut accumulator, 0), [(0, 8, 1)]);
}

#[test]
fn a_drain_stops_at_the_request_size_and_the_next_one_starts_there() {
    let mut accumulator = Accumulator::new(Limits { request_bytes_max: 2000, ..LIMITS }, &[0; 3]);
    (0..3).for_each(|partition| append(&mut accumulator, partition, 16, 0));
    assert_eq!(drain(&mut accumulator, 0), [(0, 0, 8), (1, 0, 8)]);
    assert_eq!(drain(&mut accumulator, 0), [(2, 0, 8), (0, 8, 8)]);
    assert_eq!(drain(&mut accumulator, 0), [(1, 8, 8), (2, 8, 8)]);
    // After a complete pass from partition 1, the last one visited is partition 0.
    (0..3).for_each(|partition| append(&mut accumulator, partition, 1, 0));
    assert_eq!(drain(&mut accumulator, 0), [(0, 16, 1), (1, 16, 1), (2, 16, 1)]);
}

#[test]
fn a_batch_above_the_request_size_is_sent_alone() {
    let mut accumulator = Accumulator::new(Limits { request_bytes_max: 500, ..LIMITS }, &[0; 2]);
    (0..2).for_each(|partition| append(&mut accumulator, partition, 8, 0));
    assert_eq!(drain(&mut accumulator, 0), [(0, 0, 8)]);
}

#[test]
fn exhausted_memory_makes_a_node_ready_and_blocks_until_a_batch_is_released() {
    let mut accumulator = Accumulator::new(Limits { buffer_bytes: 2500, ..LIMITS }, &[0; 3]);
    (0..2).for_each(|partition| append(&mut accumulator, partition, 1, 100));
    let third = Record {
        number: 0,
        partition: 2,
        value_bytes: accumulator.limits.value_bytes_max,
        scheduled_ns: 200,
    };
    assert!(!accumulator.append(third, 200) && accumulator.ready_ns(0) <= Some(200));
    let sent = drain_shrunk(&mut accumulator, 0, 100);
    assert!(!accumulator.append(third, 300));
    accumulator.release(&sent[0]);
    assert!(accumulator.append(third, 9000));
    assert_eq!(accumulator.ready_ns(0), Some(14_000));
}

#[test]
fn batches_grow_as_the_compression_estimate_improves_and_shrink_after_one_bad_batch() {
    let mut accumulator = Accumulator::new(Limits { is_compressed: true, ..LIMITS }, &[0]);
    let mut full_batch = |percent| {
        while accumulator.ready_ns(0) != Some(0) {
            append(&mut accumulator, 0, 1, 0);
        }
        let batch = drain_shrunk(&mut accumulator, 0, percent).remove(0);
        accumulator.release(&batch);
        batch.numbers.len()
    };
    let counts: Vec<usize> = (0..200).map(|_| full_batch(25)).collect();
    // The last record must fit uncompressed: 61 + 26 * 117 * 0.25 * 1.05 + 117 = 976.
    assert_eq!((counts[0], counts[199]), (7, 27));
    assert!(counts[100] < 16, "{counts:?}");
    // The next batch was created before the bad one was drained.
    assert_eq!([100, 100, 100].map(full_batch), [27, 27, 7]);
}

#[test]
fn retries_keep_their_order_and_sequences_on_a_new_leader_and_take_no_more_records() {
    let mut accumulator = Accumulator::new(LIMITS, &[0; 2]);
    let mut sent = Vec::new();
    for count in [2, 3] {
        append(&mut accumulator, 1, count, 100);
        sent.extend(drain_shrunk(&mut accumulator, 0, 100));
    }
    sent.into_iter().rev().for_each(|batch| accumulator.requeue(batch));
    append(&mut accumulator, 1, 1, 100);
    accumulator.assign(&[0, 1]);
    assert_eq!([0, 1].map(|node| accumulator.ready_ns(node)), [None, Some(0)]);
    for expected in [(0, 2, true), (2, 3, true), (5, 1, false)] {
        let has_retries = accumulator.has_retries();
        let batch = drain_shrunk(&mut accumulator, 1, 100).remove(0);
        assert_eq!((batch.first_sequence, batch.numbers.len(), has_retries), expected);
        accumulator.release(&batch);
    }
}

#[test]
fn no_batch_fills_within_the_headroom() {
    for (value_bytes, is_compressed) in [(1, false), (100, false), (100, true), (5000, false)] {
        let mut accumulator =
            Accumulator::new(Limits { value_bytes_max: value_bytes, is_compressed, ..LIMITS }, &[0]);
        assert_eq!(accumulator.headroom(0) > 0, value_bytes < 1000);
        while accumulator.ready_ns(0) != Some(0) {
            let headroom = accumulator.headroom(0);
            append(&mut accumulator, 0, headroom, 0);
            assert_ne!(accumulator.ready_ns(0), Some(0));
            append(&mut accumulator, 0, 1, 0);
        }
    }
}

#[test]
fn only_retries_outlast_a_closed_loop() {
    let mut accumulator = Accumulator::new(LIMITS, &[0]);
    append(&mut accumulator, 0, 20, 0);
    let sent = drain_shrunk(&mut accumulator, 0, 100).remove(0);
    accumulator.requeue(sent);
    accumulator.discard_unsent();
    assert_eq!(drain(&mut accumulator, 0), [(0, 0, 8)]);
    assert!(accumulator.is_empty());
}

#[test]
fn a_large_record_among_small_ones_gets_a_batch_of_its_own_size_and_returns_its_memory() {
    let mut accumulator = Accumulator::new(Limits { value_bytes_max: 5000, ..LIMITS }, &[0]);
    for (number, value_bytes) in (0..).zip([100, 100, 5000, 100]) {
        assert!(accumulator.append(Record { number, partition: 0, value_bytes, scheduled_ns: 0 }, 0));
    }
    assert_eq!(
        LIMITS.buffer_bytes - accumulator.free_bytes,
        1000 + BATCH_HEAD + record_bytes_max(5000) + 1000
    );
    for records in [2, 1, 1] {
        let batch = drain_shrunk(&mut accumulator, 0, 100).remove(0);
        assert_eq!(batch.numbers.len(), records);
        accumulator.release(&batch);
    }
    assert_eq!(accumulator.free_bytes, LIMITS.buffer_bytes);
}

#[test]
fn the_limit_of_records_flushes_and_blocks_until_some_are_acknowledged() {
    let mut accumulator = Accumulator::new(Limits { buffer_records: 5, ..LIMITS }, &[0, 0]);
    append(&mut accumulator, 0, 3, 100);
    append(&mut accumulator, 1, 2, 100);
    let next = Record { number: 5, partition: 0, value_bytes: 100, scheduled_ns: 200 };
    assert!(!accumulator.append(next, 200) && accumulator.ready_ns(0) <= Some(200));
    let batches = drain_shrunk(&mut accumulator, 0, 100);
    assert!(!accumulator.append(next, 300));
    accumulator.release(&batches[1]);
    assert_eq!([(); 3].map(|()| accumulator.append(next, 400)), [true, true, false]);
}

#[test]
fn records_without_keys_stay_with_one_partition_of_their_topic_until_its_batch_is_complete() {
    let mut accumulator = Accumulator::new(Limits { is_sticky: true, ..LIMITS }, &[0, 0, 1]);
    let sizes = |accumulator: &Accumulator| {
        Vec::from_iter(accumulator.queued().map(|it| (it.partition, it.numbers.len())))
    };
    for (partition, count) in [(0, 1), (2, 1), (1, 8)] {
        append(&mut accumulator, partition, count, 100);
    }
    assert_eq!(sizes(&accumulator), [(0, 8), (0, 1), (2, 1)]);
    drain_shrunk(&mut accumulator, 0, 100);
    drain_shrunk(&mut accumulator, 0, 100);
    append(&mut accumulator, 1, 2, 100);
    assert_eq!(sizes(&accumulator), [(1, 2)]);
}
