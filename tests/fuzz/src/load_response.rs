//! Decodes the input as each of the responses that the load generator reads, and as fetched batches.

use thalweg_loadgen_traffic::log_reader::{Checks, batches};
use thalweg_loadgen_traffic::wire::decode::Decoder;
use thalweg_loadgen_traffic::wire::{group, response, share};

pub fn run(bytes: &[u8]) {
    let input = || Decoder::new(bytes);
    let _ = response::metadata(&mut input());
    let _ = response::describe_configs(&mut input());
    let _ = response::produce(&mut input());
    let _ = response::fetch(&mut input(), |_| Ok(()));
    let _ = group::joined(&mut input());
    let _ = group::synced(&mut input());
    let _ = group::fetched_offsets(&mut input());
    let _ = group::described(&mut input());
    let _ = group::listed(&mut input());
    let _ = share::described(&mut input());
    for records in batches(bytes, Checks::None).flatten().flat_map(|batch| batch.unpack()) {
        records.iter().flatten().for_each(|record| _ = record.timed());
    }
}
