//! Rate-limited logging. The first line of a kind is logged at once. Further ones are suppressed for a minute, and the next line
//! reports how many there were. Otherwise a client that retries in a loop would fill the log.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use thalweg_engine_core::io::Monotonic;

use crate::bounds::LOG_REPEAT_INTERVAL;

/// When each kind of line was last logged. There must be few kinds, whatever clients send.
#[derive(Default)]
pub struct LogLimiter(Mutex<BTreeMap<String, LastLine>>);

struct LastLine {
    at: Monotonic,
    /// The number of lines suppressed since then.
    suppressed: u32,
}

impl LogLimiter {
    pub const fn new() -> LogLimiter {
        LogLimiter(Mutex::new(BTreeMap::new()))
    }

    /// Returns the number of suppressed lines if a line of `kind` may be logged now.
    pub fn due(&self, kind: String, now: Monotonic) -> Option<u32> {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match lines.get_mut(&kind) {
            Some(last) if now.since(last.at) < LOG_REPEAT_INTERVAL => {
                last.suppressed = last.suppressed.saturating_add(1);
                None
            }
            Some(last) => {
                last.at = now;
                Some(std::mem::take(&mut last.suppressed))
            }
            None => {
                lines.insert(kind, LastLine { at: now, suppressed: 0 });
                Some(0)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_a_minute_for_each_kind() {
        let limiter = LogLimiter::new();
        let at = |second: u64| Monotonic(second * 1_000_000_000);
        let due = |kind: &str, second| limiter.due(kind.to_owned(), at(second));
        assert_eq!([5, 6, 64].map(|second| due("tls", second)), [Some(0), None, None]);
        assert_eq!(due("http", 64), Some(0));
        assert_eq!([65, 66, 125].map(|second| due("tls", second)), [Some(2), None, Some(1)]);
    }
}
