//! Feeds the input to every decoder of `dump-log`, as a segment, a producer snapshot and a transaction index.
//!
//! The input is tried unchanged; as the records of a batch with a valid header, with each codec or none; and
//! as a key and value of the coordinators' topics and of the metadata topic.

use thalweg_cli::dump_log::exercise;
use thalweg_protocol::batch::BatchBuilder;

pub fn run(bytes: &[u8]) {
    exercise(bytes);
    let (key, value) = bytes.split_at(bytes.first().map_or(0, |&at| usize::from(at).min(bytes.len())));
    let mut batch =
        BatchBuilder::new().record(1, Some(key), Some(value)).record(2, None, Some(bytes)).build();
    exercise(&batch);
    // Use the same bytes as a compressed body of each codec. They decompress to malformed records, or not at all.
    for codec in 1..5 {
        batch.truncate(61);
        batch.extend_from_slice(bytes);
        let length = i32::try_from(batch.len() - 12).unwrap_or(i32::MAX);
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        batch[22] = codec;
        exercise(&batch);
    }
}
