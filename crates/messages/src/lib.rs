//! The Kafka messages, coordinator records and metadata records that the `kafka-protocol` crate lacks.
//!
//! `scripts/dev/generate-messages` writes `generated/` from Kafka's schemas: one table of fields for each structure. The
//! rest of this crate interprets those tables. Requests and responses implement the traits of `kafka-protocol`, so
//! callers treat both kinds alike.
//!
//! Invariants: no count from the input sizes an allocation; a field that a version lacks is not encoded, and decodes to
//! its default; unknown tagged fields are skipped.

#[macro_use]
mod declaration;

#[path = "generated/api/mod.rs"]
mod api;
mod json;
mod message;
pub mod metadata;
mod output;
pub mod record;
pub mod shape;
mod structure;
#[cfg(test)]
mod tests;
mod value;

use thalweg_workspace_hack as _;

pub use api::*;
pub use kafka_protocol::protocol::StrBytes;
pub use message::{ApiCodec, CodecError, Schema};
pub use value::Float64;

/// The items that the generated files import.
mod prelude {
    pub(crate) use bytes::Bytes;
    pub(crate) use kafka_protocol::protocol::StrBytes;
    pub(crate) use uuid::Uuid;

    pub(crate) use crate::Float64;
}
