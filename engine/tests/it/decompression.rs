//! The limit on the stored batches that a shard holds decompressed.

use std::time::Duration;

use thalweg_engine_core::log::{Isolation, compress_batch};
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::batch::Codec;

use crate::faults::{append, create, numbered};
use crate::harness::{Server, engine_options};

/// One request looks up many partitions at once, and each batch may expand to 128 MiB.
#[test]
fn a_lookup_by_time_waits_while_another_batch_is_decompressed() {
    let server = Server::start(&SimWorld::new(SimOptions::new(1)), &engine_options(1));
    let ([plain, compressed], io) = ([1, 2].map(|topic| create(&server, topic)), server.runner.io(0));
    let theirs = io.clone();
    let packed = async move { compress_batch(&theirs, &numbered(1, 1_000), Codec::Gzip).await.unwrap() };
    append(&server, compressed, server.run(compressed, packed).unwrap().into()).unwrap();
    append(&server, plain, numbered(1, 1_000)).unwrap();

    let taken = io.stored_decompressions().try_acquire(1).unwrap();
    let lookups = [(plain, Some(1)), (compressed, Some(1)), (compressed, None)].map(|(id, timestamp_ms)| {
        let log = server.log(id).unwrap();
        io.spawn("lookup", async move { log.look_up_timestamp(timestamp_ms, Isolation::Uncommitted).await })
    });
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(lookups.each_ref().map(|lookup| lookup.is_finished()), [true, false, false]);
    drop(taken);
    for lookup in lookups {
        assert_eq!(server.run(plain, lookup).unwrap().unwrap().map(|found| found.offset), Some(0));
    }
}
