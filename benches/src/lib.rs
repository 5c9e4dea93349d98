//! Baselines that the engine is measured against, driven by `thalweg-loadgen` as if they were brokers.
//!
//! | binary | what it is |
//! |---|---|
//! | `floor` | a raw ring with journal, segments and checkpoint: the best that this machine can do |
//! | `append-tokio-uring`, `append-glommio`, `append-reactor` | the same append path on three runtimes |
//!
//! All implement the part of Kafka's protocol that the load generator needs ([`wire`]), and store all partitions in
//! one log. A topic has one partition, or N if its name ends in `.N`. All copy each batch into an aligned buffer ([`group`]). Batches that
//! arrive together share one `O_DIRECT|O_DSYNC` write to a zero-filled, recycled file ([`journal`]). One
//! write is in flight, and the responses are sent after it.
//!
//! They are benchmarks, not brokers: nothing is read back, a restart begins empty, and an error ends the
//! process. The comparison shows the cost of what the engine must do and they omit: setting offsets in
//! batches, keeping records for consumers, recovery and placement.

pub mod append;
pub mod group;
pub mod inbox;
pub mod journal;
pub mod options;
pub mod report;
pub mod wire;
