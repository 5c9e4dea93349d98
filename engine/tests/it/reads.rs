//! Reads and timestamp lookups find the same batches in memory as in segments.

use thalweg_engine_core::log::{Isolation, LogOptions, ReadRequest};
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::batch::BatchBuilder;

use crate::replica::{Batch, NOW_MS, Replica, keeping, marker, one_batch, transactional};

/// Checks the log as it is, and again after a restart.
fn warm_and_cold(replica: Replica, check: impl Fn(&Replica)) {
    check(&replica);
    replica.wait(8);
    check(&replica.restart());
}

#[test]
fn each_isolation_level_reads_exactly_the_batches_below_its_offset_bound() {
    let mut batches = [Batch::Plain; 12];
    (batches[3], batches[6], batches[8]) = (transactional(1, 0), transactional(2, 0), marker(1, true));
    batches[10] = marker(2, false);
    // A log that has been idle for long keeps no records in memory.
    for idle_seconds in [0, 20] {
        let replica = Replica::with(&batches);
        replica.wait(idle_seconds);
        // A finished transaction holds back the last stable offset until its marker is below the high watermark.
        for (high_watermark, last_stable) in
            [(0, 0), (2, 2), (5, 3), (8, 3), (9, 6), (10, 6), (11, 11), (12, 12)]
        {
            replica.log.advance_high_watermark(Offset::new(high_watermark));
            let bounds = [
                (Isolation::Committed, last_stable),
                (Isolation::Uncommitted, high_watermark),
                (Isolation::Replica, 12),
            ];
            for (isolation, bound) in bounds {
                for offset in 0..=12 {
                    let read =
                        replica.read(ReadRequest { max_bytes: 1 << 20, ..one_batch(offset) }, isolation);
                    let case =
                        format!("{isolation:?} at {offset}, high watermark {high_watermark}: {read:?}");
                    assert_eq!(read.first(), Some(&offset).filter(|offset| **offset < bound), "{case}");
                    assert!(read.iter().all(|offset| *offset < bound), "{case}");
                }
            }
        }
    }
}

#[test]
fn a_read_in_a_gap_returns_the_next_batch_if_it_fits_or_at_least_one_is_required() {
    // There is a gap at the start, inside a segment, and between two segments.
    let offsets = [2, 3, 9, 10, 11, 20, 27];
    let replica = Replica::new(keeping());
    replica.try_copy(offsets.map(|offset| Batch::Plain.at(offset, 1)).concat()).unwrap();
    let fits = Batch::Plain.bytes().len();
    warm_and_cold(replica, |replica| {
        for offset in 0..28 {
            let next = offsets.into_iter().find(|next| *next >= offset);
            for (max_bytes, at_least_one, expected) in
                [(0, true, next), (fits, false, next), (fits - 1, false, None), (0, false, None)]
            {
                let request = ReadRequest { offset, max_bytes, at_least_one, once: false };
                assert_eq!(
                    replica.read(request, Isolation::Replica),
                    Vec::from_iter(expected),
                    "{request:?}"
                );
            }
        }
    });
}

#[test]
fn a_timestamp_lookup_finds_replicated_records_with_their_leader_epochs() {
    let replica = Replica::new(LogOptions { index_interval_bytes: 1, ..keeping() });
    assert_eq!(replica.run(async |log| log.offset_for_timestamp(0).await).unwrap(), None);
    assert_eq!(replica.run(async |log| log.max_timestamp().await).unwrap(), None);
    let times = [0, 10, 20, 30, 40, 50, 70, 70, 60, 10, 70, 20];
    let stored = times.iter().zip(0..).map(|(ms, n)| Batch::Timed(NOW_MS + ms).at(100 + i64::from(n), n / 4));
    replica.try_copy(stored.flatten().collect()).unwrap();
    warm_and_cold(replica, |replica| {
        replica.commit();
        // Without a timestamp, the lookup finds the first record with the maximum timestamp.
        for (wanted, expected) in [
            (Some(0), Some((100, 0, 0))),
            (Some(31), Some((104, 40, 1))),
            (Some(60), Some((106, 70, 1))),
            (Some(71), None),
            (None, Some((106, 70, 1))),
        ] {
            let time_ms = wanted.map(|ms| NOW_MS + ms);
            let found =
                replica.run(async move |log| log.look_up_timestamp(time_ms, Isolation::Uncommitted).await);
            let found = found.unwrap().map(|at| (at.offset, at.timestamp_ms - NOW_MS, at.leader_epoch));
            assert_eq!(found, expected, "{wanted:?}");
        }
    });
}

#[test]
fn a_record_without_key_value_or_timestamp_is_stored_as_it_is() {
    let replica = Replica::new(keeping());
    replica.log.begin_epoch(3, true);
    let bare = |builder: BatchBuilder| builder.record(-1, None, None).build();
    replica.run(async move |log| log.append(bare(BatchBuilder::new()).into()).await).unwrap();
    warm_and_cold(replica, |replica| {
        assert_eq!(replica.stored(), [bare(BatchBuilder::new().leader_epoch(3))])
    });
}
