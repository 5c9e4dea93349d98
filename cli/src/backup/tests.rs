use std::path::Path;

use proptest::prelude::*;
use thalweg_engine_core::format::index::OffsetIndexView;
use thalweg_engine_core::format::snapshot;
use thalweg_engine_core::log::FileKind;
use thalweg_lifecycle::backup::PartitionCut;
use thalweg_protocol::batch::BatchBuilder;

use super::copier::Copier;
use super::partition::Plan;
use super::scanner::Scanner;
use super::source::Partition;
use super::{bytes_per_second, files};
use crate::bounds::BACKUP_PARTS_MAX;

/// One batch for each offset, all of the same size.
fn batches(offsets: impl IntoIterator<Item = i64>, timestamp: i64) -> Vec<u8> {
    let batch =
        |offset| BatchBuilder::new().base_offset(offset).record(timestamp, None, Some(&[7; 1500])).build();
    offsets.into_iter().flat_map(batch).collect()
}

/// Backs up a one-segment log into the subdirectory `number`, reusing the previous backup. Returns the bytes
/// copied and the segment count.
fn back_up(home: &Path, number: usize, segment: &[u8], log_end: i64) -> (usize, usize) {
    std::fs::write(FileKind::Log.path(home, 0), segment).unwrap();
    let cut = PartitionCut { log_end, segments: vec![(0, segment.len() as u64)], ..PartitionCut::default() };
    let (dir, previous) = (home.join(number.to_string()), home.join((number - 1).to_string()));
    let mut copier = Copier::new(None, false);
    let plan = Plan::new(Partition::open(cut, home).unwrap(), dir.clone(), Some(&previous)).unwrap();
    plan.execute(&mut copier).unwrap();
    let logs: Vec<_> = files::list(&dir).unwrap().into_iter().filter(|name| name.ends_with(".log")).collect();
    let copy: Vec<u8> = logs.iter().flat_map(|name| std::fs::read(dir.join(name)).unwrap()).collect();
    assert!(copy == segment, "backup {number} differs from its source");
    (copier.copied_bytes().try_into().unwrap(), logs.len())
}

#[test]
fn a_segment_that_was_compacted_or_written_again_is_copied_again() {
    let home = tempfile::tempdir().unwrap();
    let copied =
        |number, segment: &[u8], end| back_up(home.path(), number, segment, end).0 / batches([0], 0).len();
    assert_eq!(copied(1, &batches(0..10, 1), 10), 10);
    assert_eq!(copied(2, &batches(0..14, 1), 14), 4);
    let lost_and_rewritten = [batches(0..13, 1), batches(13..14, 2)].concat();
    assert_eq!(copied(3, &lost_and_rewritten, 14), 4, "the same size and offsets");
    assert_eq!(
        copied(4, &batches((0..15).filter(|offset| *offset != 5), 1), 15),
        14,
        "the same size and first batch"
    );
    assert_eq!(copied(5, &batches(0..3, 1), 3), 3, "truncated");
}

#[test]
fn frequent_backups_do_not_pile_up_segments() {
    let home = tempfile::tempdir().unwrap();
    let first = back_up(home.path(), 1, &batches(0..100, 1), 100).0;
    for number in 2..40 {
        let end = 100 + i64::try_from(number).unwrap();
        let (copied, segments) = back_up(home.path(), number, &batches(0..end, 1), end);
        assert!(
            copied < first / 2 && segments <= BACKUP_PARTS_MAX + 1,
            "{copied} bytes, {segments} segments"
        );
    }
}

/// Without it, the next uploaded snapshot lacks the producers whose last batch is only in the store.
#[test]
fn a_tiered_log_keeps_the_producer_snapshot_at_its_local_start() {
    let home = tempfile::tempdir().unwrap();
    let (segment, producers, copy) = (batches(5..8, 1), snapshot::encode(&[]), home.path().join("copy"));
    std::fs::write(FileKind::Log.path(home.path(), 5), &segment).unwrap();
    std::fs::write(FileKind::Snapshot.path(home.path(), 5), &producers).unwrap();
    let segments = vec![(5, segment.len() as u64)];
    let cut =
        PartitionCut { remote_start: Some(0), log_start: 5, log_end: 8, segments, ..PartitionCut::default() };
    let plan = Plan::new(Partition::open(cut, home.path()).unwrap(), copy.clone(), None).unwrap();
    plan.execute(&mut Copier::new(None, false)).unwrap();
    assert_eq!(std::fs::read(FileKind::Snapshot.path(&copy, 5)).unwrap(), producers);
}

#[test]
fn a_throttle_is_a_positive_number_with_an_optional_unit() {
    let rates = ["1", "500k", "20M", "1G"].map(bytes_per_second);
    assert_eq!(rates, [1, 500 << 10, 20 << 20, 1 << 30].map(Some));
    assert_eq!(["0", "-1", "M", "1.5M", "20MB", "99999999999G"].map(bytes_per_second), [None; 6]);
}

proptest! {
    #[test]
    fn the_scanner_detects_a_changed_byte_at_any_chunk_size(chunk_bytes in 1..5000_usize, batch in 0..8_usize, at in 17..1500_usize) {
        let scan = |bytes: &[u8]| {
            let mut scanner = Scanner::new(0);
            bytes.chunks(chunk_bytes).for_each(|chunk| scanner.push(chunk));
            scanner.finish()
        };
        let mut segment = batches(0..8, 1);
        let batch_bytes = segment.len() / 8;
        let (index, damage) = scan(&segment);
        let indexed: Vec<_> = OffsetIndexView::new(0, &index.offset_index).iter().map(|entry| entry.offset).collect();
        prop_assert_eq!((indexed, damage), (vec![3, 6], None));
        let start = batch * batch_bytes;
        prop_assert_eq!(scan(&segment[..start + at]).1, Some(start as u64));
        segment[start + at] ^= 0x10;
        prop_assert_eq!(scan(&segment).1, Some(start as u64));
    }
}
