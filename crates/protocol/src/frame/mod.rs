//! From a byte stream to requests, and from responses to frames.
//!
//! ```text
//! frame:  size i32 | header | body            size counts what follows it
//! header: api key i16 | api version i16 | correlation id i32 | client id nullable string | tags (flexible)
//! ```
//! Source: Kafka protocol guide, "Requests"; KIP-482 for the flexible header.
//!
//! Invariants: a frame's size is validated before its body is awaited, and never determines an allocation.
//!
//! Deliberately absent: which APIs and versions are supported. The header of any key and version is parsed.

mod header;
mod response;
mod splitter;

pub use header::{RequestHeader, RequestPeek, request_is_flexible, response_header_is_flexible};
pub use response::append_response;
pub(crate) use response::{begin_response, end_response};
pub use splitter::{FrameError, FrameSplitter, HEADER_BYTES_MIN, SIZE_BYTES, Split};
