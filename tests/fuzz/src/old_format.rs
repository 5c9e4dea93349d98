//! Fuzzes the reading of old record formats from a segment: the result is a batch with valid offsets, or an
//! error. The input is the content of a compressed message with a valid wrapper.

use std::io::Write;
use std::time::Duration;

use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_engine_core::log::first_batch;
use thalweg_protocol::batch::{BatchView, Codec, TimestampType};
use thalweg_protocol::message_set::{Message, push_message};

pub fn run(data: &[u8]) {
    let Some(parts) = crate::parts::<(bool, i64, Vec<u8>)>(data) else { return };
    let (newer, offset, mut inside) = parts;
    fix_checksums(&mut inside);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&inside).expect("memory takes it");
    let packed = gzip.finish().expect("memory takes it");
    let mut stored = Vec::new();
    let message = Message {
        offset,
        format: i8::from(newer),
        codec: Some(Codec::Gzip),
        timestamp_type: TimestampType::CreateTime,
        timestamp: 5,
        key: None,
        value: Some(&packed),
    };
    push_message(&mut stored, &message);
    let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
    let io = runner.io(0).clone();
    let made = async move { first_batch(&io, &stored).await.map(|(batch, _)| batch.into_owned()) };
    if let Ok(batch) = runner.run(0, Duration::from_secs(60), made).expect("it ends") {
        let view = BatchView::parse(&batch).expect("a batch");
        assert!(view.crc_ok() && view.check_range().is_ok() && view.last_offset() == offset);
    }
    runner.io(0).shutdown();
}

/// Fixes the checksum of each complete message, because a random checksum is never valid.
fn fix_checksums(set: &mut [u8]) {
    let mut rest = set;
    while rest.len() >= 16 {
        let size = u32::from_be_bytes([0, 0, rest[10], rest[11]]) as usize;
        let Some((message, behind)) = rest.split_at_mut_checked(12 + size.max(4)) else { return };
        message[8..10].fill(0);
        let crc = crc32fast::hash(&message[16..]);
        message[12..16].copy_from_slice(&crc.to_be_bytes());
        rest = behind;
    }
}
