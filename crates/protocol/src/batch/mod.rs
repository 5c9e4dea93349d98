//! RecordBatch v2 (magic 2), the unit that producers send, the log stores and consumers fetch, byte for byte.
//!
//! ```text
//! bytes -> BatchView::parse        one batch at the head of a slice, header fields, CRC, records
//!       -> validate_produced       what a broker checks in the header before it appends
//!       -> RecordScanner           the records of a body, which may arrive in pieces
//!       -> stamp                   base offset and leader epoch patched in place, outside the CRC
//!       -> BatchHeaderWalker       consecutive batches of a log or a response
//! BatchBuilder -> bytes            for internal logs and tests
//! ```
//!
//! Invariants: a view never reaches outside its slice; every header field may hold any value until it has
//! been checked; compressed bodies are opaque.
//!
//! Deliberately absent: magic 0 and 1 (see [`message_set`](crate::message_set)), and decompression.

mod builder;
mod layout;
mod produced;
mod record;
mod scanner;
mod stamp;
mod view;
mod walker;

pub use builder::BatchBuilder;
pub use layout::*;
pub use produced::{ProduceLimits, Reject, validate_produced};
pub use record::{Header, Headers, Record, RecordError, Records, renumber_record, renumber_record_start};
pub use scanner::{RecordOutline, RecordScanner};
pub use stamp::{stamp, stamp_log_append_time};
pub use view::{BatchError, BatchView};
pub use walker::{BatchHeaderWalker, BatchInfo, WalkStop};
