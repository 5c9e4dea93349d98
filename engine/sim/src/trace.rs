//! The trace of a simulation's events: always a hash, and readable lines on request.

use std::fmt::{self, Write};

use thalweg_engine_io::io::Monotonic;

/// The FNV-1a hash of the text written to it.
#[derive(Debug)]
struct Hash(u64);

impl Write for Hash {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0 =
            text.bytes().fold(self.0, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3));
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct Trace {
    hash: Hash,
    lines: Option<Vec<String>>,
}

impl Trace {
    pub(super) fn new(keep_lines: bool) -> Trace {
        Trace { hash: Hash(0xCBF2_9CE4_8422_2325), lines: keep_lines.then(Vec::new) }
    }

    pub(super) fn record(&mut self, now: Monotonic, event: fmt::Arguments<'_>) {
        let hashed = write!(self.hash, "{:>12} {event}", now.0);
        debug_assert!(hashed.is_ok(), "an event that cannot be written");
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{:>12} {event}", now.0));
        }
    }

    /// The trace's hash, which is equal for two runs only if they had the same events at the same times.
    pub(super) fn hash(&self) -> u64 {
        self.hash.0
    }

    pub(super) fn lines(&self) -> &[String] {
        self.lines.as_deref().unwrap_or_default()
    }
}
