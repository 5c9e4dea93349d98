//! Client quotas: byte rates, request time, controller mutations and connection rates (KIP-13, 55, 124, 599, 612).
//!
//! ```text
//! metadata (Quotas) -> limit: the quota that applies to a client -> meter: its usage, shared by the shards
//! request -> response -> charge -> throttle_time_ms in the response, and the connection is muted that long (KIP-219)
//! ```
//! Invariants: without quotas, a request costs one extra read of a number. No shard ever waits for another shard's
//! meter. Only usage under a quota is recorded, so clients without one leave no state. The arithmetic and the
//! precedence are those of Kafka 3.2.0 (`ClientQuotaManager`).

mod bucket;
mod change;
mod limit;
mod meter;
mod quota_state;

pub(crate) use change::change;
pub(crate) use meter::Meters;
pub(crate) use quota_state::{ClientQuotas, QuotaManager, QuotaState, Usage};
pub(crate) use thalweg_metadata::quota::{Entity, InvalidQuota, Kind, check_address, value_of};
pub(crate) use thalweg_net::rate::Rate;
