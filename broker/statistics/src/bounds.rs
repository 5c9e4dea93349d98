//! The fixed limits of what a shard remembers and logs about refused writes.

use std::time::Duration;

pub(crate) use thalweg_runtime::bounds::{LOG_REPEAT_INTERVAL, LOGGED_BYTES_MAX};

/// How many pairs of topic and error a shard remembers of its refused writes, for how long, and how much of a name or a cause.
pub const REFUSED_WRITE_KINDS_MAX: usize = 32;
pub(crate) const REFUSED_WRITE_AGE_MAX: Duration = Duration::from_secs(3600);
pub(crate) const REFUSED_WRITE_TEXT_BYTES_MAX: usize = 320;

/// The most lines about refused writes that a shard logs within [`LOG_REPEAT_INTERVAL`].
pub(crate) const REFUSED_WRITE_LINES_MAX: usize = 10;
