//! LogLimiter about clients, at a bounded rate: a line at once, and of its kind no other for a minute, which then says
//! how many there were. Whoever tries again and again would fill the log.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use thalweg_engine::io::Monotonic;

use crate::bounds::LOG_REPEAT_INTERVAL;

/// By kind, when it last had its line. There must be few kinds, whatever clients send.
#[derive(Default)]
pub struct LogLimiter(Mutex<BTreeMap<String, Told>>);

struct Told {
    at: Monotonic,
    /// Those since then.
    untold: u32,
}

impl LogLimiter {
    pub const fn new() -> LogLimiter {
        LogLimiter(Mutex::new(BTreeMap::new()))
    }

    /// Whether `kind` gets a line now: the number of those before it that had none.
    pub fn due(&self, kind: String, now: Monotonic) -> Option<u32> {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match told.get_mut(&kind) {
            Some(last) if now.since(last.at) < LOG_REPEAT_INTERVAL => {
                last.untold = last.untold.saturating_add(1);
                None
            }
            Some(last) => {
                last.at = now;
                Some(std::mem::take(&mut last.untold))
            }
            None => {
                told.insert(kind, Told { at: now, untold: 0 });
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
        let complaints = LogLimiter::new();
        let at = |second: u64| Monotonic(second * 1_000_000_000);
        let due = |kind: &str, second| complaints.due(kind.to_owned(), at(second));
        assert_eq!([5, 6, 64].map(|second| due("tls", second)), [Some(0), None, None]);
        assert_eq!(due("http", 64), Some(0));
        assert_eq!([65, 66, 125].map(|second| due("tls", second)), [Some(2), None, Some(1)]);
    }
}
