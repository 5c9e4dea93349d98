//! Client quotas as they are configured: entities, keys and values. The server enforces them.

mod entity;
mod key;
mod table;

pub use entity::{Entity, EntityError, Name};
pub use key::{InvalidQuota, Kind, check_address, is_quota, text_of, value_of};
pub use table::{QuotaChange, Quotas, quota_record};
