//! Decodes the input as each of the responses that the load generator reads, and as fetched batches.

use thalweg_loadgen::log_reader::{Checks, batches};
use thalweg_loadgen::wire::decode::Decoder;
use thalweg_loadgen::wire::response;

pub fn run(bytes: &[u8]) {
    let input = || Decoder::new(bytes);
    let _ = response::metadata(&mut input());
    let _ = response::describe_configs(&mut input());
    let _ = response::produce(&mut input());
    let _ = response::fetch(&mut input(), |_| Ok(()));
    for records in batches(bytes, Checks::None).flatten().flat_map(|batch| batch.unpack()) {
        records.iter().for_each(drop);
    }
}
