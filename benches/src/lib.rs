//! Baselines that the engine is measured against, driven by `thalweg-loadgen` as if they were brokers.
//!
//! | binary | what it is |
//! |---|---|
//! | `floor` | a raw ring with journal, segments and checkpoint: the best that this machine can do |
//! | `append-reactor` | a plain append path on the engine's reactor |
//!
//! Both implement the part of Kafka's protocol that the load generator needs ([`wire`]), and store all partitions in
//! one log. A topic has one partition, or N if its name ends in `.N`. Both copy each batch into an aligned buffer ([`group`]). Batches that
//! arrive together share one `O_DIRECT|O_DSYNC` write to a zero-filled, recycled file ([`journal`]). The responses
//! are sent after it. The floor has up to two such writes in flight, and `append-reactor` one.
//!
//! They are benchmarks, not brokers: a restart begins empty, and a disk error ends the process. Only the floor has
//! offsets per partition and serves consumers, from memory. The comparison shows the cost of what the engine must
//! do and they omit: validating records and sequence numbers, files and indexes per partition, recovery and placement.

pub mod append;
pub mod directory;
pub mod group;
pub mod inbox;
pub mod journal;
pub mod options;
pub mod report;
pub mod wire;
