//! A store that returns wrong bytes: a consumer gets the right records or an error, and the right records in the end.

use std::collections::BTreeMap;

use bytes::Bytes;
use thalweg_engine_core::log::Isolation;
use thalweg_engine_sim::Prng;
use thalweg_protocol::batch::{BatchBuilder, BatchView};

use super::rig::{EPOCH, Rig, abort, batches, marker, transactional};
use crate::reader::RemoteError;

/// Three segments with a gap in the middle and at the end of the second, and an aborted transaction from 80 to 102.
fn history(rig: &Rig) -> Vec<Vec<u8>> {
    let first = batches(0..40, 20);
    let second = [batches(40..50, 20), batches(56..58, 20), batches(64..76, 20)].concat();
    let third = [vec![transactional(80, 5)], batches(82..102, 20), vec![marker(102, 5, false)]].concat();
    rig.upload(0..40, &first, &[]);
    rig.upload(40..80, &second, &[]);
    rig.upload(80..103, &third, &[abort(5, 80, 102)]);
    [first, second, third].concat()
}

/// Damages a third of the responses: a flipped bit, another range of the object, or another object.
fn misbehave(rig: &Rig, seed: u64) {
    let objects: BTreeMap<_, _> =
        rig.store.keys().into_iter().map(|key| (key.clone(), rig.store.object(&key).unwrap())).collect();
    let (mut random, batch_bytes) = (Prng::new(seed), batches(0..2, 20)[0].len());
    let mut below = move |limit: usize| random.below(limit as u64) as usize;
    // The same fault twice in a row cannot be told from the truth where no checksum applies.
    let mut last = BTreeMap::new();
    rig.store.set_hook(move |_, key, right| {
        let mut wrong = right.to_vec();
        let other = objects.values().nth(below(objects.len())).unwrap();
        match below(12) {
            _ if wrong.is_empty() => {}
            0 => wrong[below(right.len())] ^= 1 << below(8),
            // The offset and the leader epoch of a batch are outside its CRC.
            1 => wrong[(below(12) * batch_bytes + [7, 7, 15][below(3)]) % right.len()] ^= 1 << below(4),
            2 => wrong.rotate_left([batch_bytes * (1 + below(8)), 8, 12][below(3)] % right.len()),
            3 => wrong.iter_mut().zip(other.iter()).for_each(|(byte, other)| *byte = *other),
            _ => {}
        }
        let is_repeated = last.insert(key.to_owned(), wrong.clone()).is_some_and(|last| last == wrong);
        Ok(if is_repeated { right } else { Bytes::from(wrong) })
    });
}

#[test]
fn wrong_bytes_never_give_wrong_records_or_skip_any() {
    let mut failures = 0;
    for seed in 0..400 {
        let rig = if seed % 4 == 0 { Rig::new() } else { Rig::without_checksums() };
        let all = history(&rig);
        misbehave(&rig, seed);
        let (mut offset, mut received) = ((seed % 103) as i64, Vec::new());
        let expected = all.iter().filter(|batch| BatchView::parse(batch).unwrap().last_offset() >= offset);
        let expected: Vec<u8> = expected.flatten().copied().collect();
        for attempt in 0.. {
            assert!(attempt < 300, "seed {seed}: no progress at offset {offset}");
            match rig.read_as(offset, 100 + seed as usize, Isolation::Committed) {
                Ok(records) => {
                    if (offset..records.next_offset).contains(&81) {
                        let named: Vec<_> =
                            records.aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect();
                        assert_eq!(named, [(5, 80)], "seed {seed}");
                    }
                    received.extend(records.bytes.concat());
                    offset = records.next_offset;
                }
                Err(_) => {
                    failures += 1;
                    rig.pass_ms(300);
                }
            }
            if offset == 103 {
                break;
            }
        }
        assert!(received == expected, "seed {seed}");
    }
    assert!(failures > 100, "the sweep has found only {failures} faults");
}

#[test]
fn wrong_bytes_never_give_a_wrong_offset_for_a_timestamp() {
    for seed in 0..400 {
        let rig = if seed % 4 == 0 { Rig::new() } else { Rig::without_checksums() };
        let offsets: Vec<_> =
            history(&rig).iter().map(|batch| BatchView::parse(batch).unwrap().last_offset()).collect();
        misbehave(&rig, seed);
        let offset = offsets[seed as usize % offsets.len()];
        let found = (0..100).find_map(|_| rig.look_up(offset * 10).ok());
        assert_eq!(found, Some(Some(offset)), "seed {seed}");
    }
}

#[test]
fn no_flipped_bit_in_a_stored_offset_or_time_index_skips_records() {
    let rig = Rig::new();
    rig.upload(0..40, &batches(0..40, 1), &[]);
    for bit in 0..4 * (8 + 12) * 8 {
        let flip = |object: &mut Vec<u8>| object[bit / 8] ^= 1 << (bit % 8);
        rig.damage(".indexes", flip);
        for offset in [9, 20, 37] {
            assert!(rig.look_up(offset * 10).ok().is_none_or(|found| found == Some(offset)), "bit {bit}");
            assert!(
                rig.read(offset, 1).ok().is_none_or(|read| read.next_offset == (offset | 1) + 1),
                "bit {bit}"
            );
        }
        rig.damage(".indexes", flip);
    }
}

#[test]
fn no_flipped_bit_in_a_stored_batch_is_served() {
    let (rig, all) = (Rig::without_checksums(), batches(0..6, 1));
    rig.upload(0..6, &all, &[]);
    let batch_bytes = all[0].len();
    for bit in 0..3 * batch_bytes * 8 {
        let flip = |object: &mut Vec<u8>| object[bit / 8] ^= 1 << (bit % 8);
        rig.damage(".log", flip);
        let read = rig.read((bit / 8 / batch_bytes * 2) as i64, 1);
        assert!(matches!(read, Err(RemoteError::Damaged { .. })), "bit {bit}");
        rig.damage(".log", flip);
    }
}

#[test]
fn a_stored_transaction_index_that_contradicts_the_markers_is_refused() {
    let log = [transactional(0, 5), marker(2, 5, true), transactional(3, 5), marker(5, 5, false)];
    let indexes = [
        (vec![abort(5, 3, 5)], true),
        (vec![], false),
        (vec![abort(4, 3, 5)], false),
        (vec![abort(5, 4, 5)], false),
        (vec![abort(5, 0, 5)], false),
        (vec![abort(5, 0, 2), abort(5, 3, 5)], false),
        (vec![abort(5, 3, 5), abort(6, 3, 9)], false),
    ];
    for (index, is_right) in indexes {
        let rig = Rig::new();
        rig.upload(0..6, &log, &index);
        assert_eq!(rig.read_as(0, 1000, Isolation::Committed).is_ok(), is_right, "{index:?}");
    }
}

/// Batches that differ from `batches(0..6, 20)` only in their records.
fn of_another_partition() -> Vec<u8> {
    let batch = |offset: i64| {
        let empty = BatchBuilder::new().base_offset(offset).leader_epoch(EPOCH);
        empty.record(offset * 10, None, Some(&[0xff; 20])).record(offset * 10 + 10, None, None).build()
    };
    [0, 2, 4].map(batch).concat()
}

#[test]
fn one_response_with_the_valid_batches_of_another_partition_is_not_served() {
    for (rig, wrong_response) in
        [(Rig::new(), 0), (Rig::without_checksums(), 0), (Rig::without_checksums(), 1)]
    {
        rig.upload(0..6, &batches(0..6, 20), &[]);
        let mut responses = 0..;
        rig.store.set_hook(move |_, key, right| {
            let is_wrong = key.ends_with(".log") && responses.next() == Some(wrong_response);
            Ok(if is_wrong { of_another_partition().into() } else { right })
        });
        assert!(matches!(rig.read(0, 1000), Err(RemoteError::Damaged { .. })));
        rig.pass_ms(300);
        assert_eq!(rig.replay(0, 1000), batches(0..6, 20).concat());
    }
}

#[test]
fn an_object_that_was_overwritten_with_that_of_another_partition_is_not_served() {
    let rig = Rig::new();
    rig.upload(0..6, &batches(0..6, 20), &[]);
    rig.damage(".log", |object| object.copy_from_slice(&of_another_partition()));
    let message = rig.read(0, 1000).unwrap_err().to_string();
    assert!(
        message.contains(".log") && message.contains("checksum") && message.contains("restore it"),
        "{message}"
    );
}
