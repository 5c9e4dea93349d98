//! Thread-per-core io_uring storage engine: ring, shard, journal, partition log, cache.
//!
//! It knows RecordBatch and nothing of Kafka's APIs. Data flows one way: server ->
//! shard -> journal -> segment.

mod batch;
pub mod bounds;
pub mod canary;
pub mod checkpoint;
pub mod clean;
mod deprecated;
pub mod disk;
pub mod error;
pub mod format;
pub mod handover;
pub mod id;
pub mod io;
pub mod journal;
pub mod log;
pub mod meter;
mod partition_mark;
pub mod reactor;
pub mod recovery;
pub mod relocation;
pub mod runtime;
mod sidecar;
pub mod small_file;
pub mod storage;
pub mod verify;
pub mod volume;
