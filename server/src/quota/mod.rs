//! What clients may use: bytes per second, time of the shards, changes of topics, connections (KIP-13, 55, 124, 599, 612).
//!
//! ```text
//! metadata (Quotas) -> limit: which quota a client is held to -> meter: what it has used, shared by the shards
//! request -> answer -> charged here -> throttle_time_ms in the answer, and its connection is not read from until then (KIP-219)
//! ```
//! Invariants: a broker without quotas pays one look at a number for each request. No shard ever waits for another one's meter.
//! What is counted is a quota's use and nothing else, so clients without one leave nothing behind.
//! Arithmetic and precedence are those of Kafka 3.2.0 (`ClientQuotaManager`).

mod bucket;
mod change;
mod limit;
mod meter;
mod quota_state;
mod rate;

pub use change::change;
pub use meter::Meters;
pub use quota_state::{ClientQuotas, QuotaManager, QuotaState, Usage};
pub use rate::Rate;
pub use thalweg_metadata::quota::{
    CONNECTION_RATE, Entity, EntityError, Kind, Misfit, Name, check_address, is_quota, text_of, value_of,
};
