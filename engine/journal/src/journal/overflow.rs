//! How large a cached journal may become beyond its usual size, so that a stalled disk does not delay producers.
//!
//! A stall blocks whatever a flush waits for: a direct write, the creation or truncation of a segment, or a
//! checkpoint. The journal needs none of these, so it keeps accepting commits. The limit is twice what is in
//! use, which leaves room for the appends that arrive while the backlog is flushed. It falls by half of what
//! is released, so it is gone soon after the stall, and producers never wait for the whole backlog.

use std::cell::Cell;

#[derive(Default)]
pub(super) struct Overflow {
    bytes_max: Cell<u64>,
}

impl Overflow {
    /// The overflow limit. It applies only if it exceeds the journal's usual limit.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max.get()
    }

    /// Flushes are stalled while `used_bytes` of the journal are in use. The limit never exceeds `ceiling_bytes`.
    pub fn note_stall(&self, used_bytes: u64, ceiling_bytes: u64) {
        self.bytes_max.set(self.bytes_max.get().max(2 * used_bytes).min(ceiling_bytes));
    }

    pub fn note_released(&self, bytes: u64) {
        self.bytes_max.set(self.bytes_max.get().saturating_sub(bytes / 2));
    }
}
