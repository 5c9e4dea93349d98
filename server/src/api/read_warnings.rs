//! Limits the warnings about failed reads, which clients retry many times a second.

use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::io::Monotonic;
use thalweg_runtime::LogLimiter;

/// Allows one line a minute for each cause, so that a frequent cause hides no other.
pub(super) struct ReadWarnings(LogLimiter);

impl ReadWarnings {
    pub(super) const fn new() -> ReadWarnings {
        ReadWarnings(LogLimiter::new())
    }

    /// Returns the number of suppressed lines if `error` may be logged now.
    pub(super) fn due(&self, error: &ReadError, now: Monotonic) -> Option<u32> {
        let cause = match error {
            ReadError::Io(failure) => format!("{} {:?}", failure.action, failure.source.kind()),
            other => format!("{:?}", std::mem::discriminant(other)),
        };
        self.0.due(cause, now)
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use thalweg_engine_core::error::IoFailure;

    use super::*;

    #[test]
    fn a_failing_read_is_logged_once_a_minute_and_hides_no_other_cause() {
        let warnings = ReadWarnings::new();
        let due = |error: ReadError, second: u64| warnings.due(&error, Monotonic(second * 1_000_000_000));
        let failed = |path: &str, kind: ErrorKind| IoFailure::new("open", path, kind.into()).into();
        assert_eq!(due(failed("/a-0", ErrorKind::NotFound), 1), Some(0));
        assert_eq!(due(failed("/a-1", ErrorKind::NotFound), 2), None);
        assert_eq!(due(failed("/a-1", ErrorKind::PermissionDenied), 2), Some(0));
        assert_eq!(due(ReadError::Removed, 2), Some(0));
        assert_eq!(due(failed("/a-0", ErrorKind::NotFound), 62), Some(1));
    }
}
