//! Rate-limited logging of failed authentications. Each distinct failure is logged once a minute, up to a limit. The
//! next line reports how many were suppressed.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};

use thalweg_engine_core::io::Monotonic;

use crate::bounds::{LOG_REPEAT_INTERVAL, LOGGED_BYTES_MAX, LOGIN_FAILURES_LOGGED_MAX};

/// The recent failures of all shards, which write to one log.
static RECENT: Mutex<Recent> = Mutex::new(Recent { logged: Vec::new(), suppressed: 0 });

/// A login that was refused.
pub(crate) struct LoginFailure<'a> {
    pub peer: SocketAddr,
    pub listener: &'a str,
    pub mechanism: &'a str,
    /// The user name that the client claims; empty if it has sent none.
    pub user: &'a str,
    pub reason: &'a str,
}

impl LoginFailure<'_> {
    /// Logs the failure at INFO as Kafka does, or at DEBUG if it exceeds the rate limit.
    pub(crate) fn log(&self, now: Monotonic) {
        let LoginFailure { peer, listener, reason, .. } = *self;
        let shortened = |text: &str| text.chars().take(LOGGED_BYTES_MAX).collect::<String>();
        let (user, mechanism) = (shortened(self.user), shortened(self.mechanism));
        let address = peer.ip().to_canonical();
        let key = (address, user.clone(), mechanism.clone(), shortened(reason));
        let due = RECENT.lock().unwrap_or_else(PoisonError::into_inner).due(key, now);
        match due {
            Some(suppressed) => {
                let suppressed = (suppressed > 0).then_some(suppressed);
                tracing::info!(
                    user,
                    mechanism,
                    listener,
                    suppressed,
                    "Failed authentication with /{address} ({reason})"
                );
            }
            None => {
                tracing::debug!(user, mechanism, listener, "Failed authentication with /{address} ({reason})")
            }
        }
    }
}

/// Address, user, mechanism and reason.
type Key = (IpAddr, String, String, String);

#[derive(Default)]
struct Recent {
    logged: Vec<(Monotonic, Key)>,
    suppressed: u64,
}

impl Recent {
    /// If this failure is due to be logged, the number of failures suppressed since the last line.
    fn due(&mut self, key: Key, now: Monotonic) -> Option<u64> {
        self.logged.retain(|(at, _)| now.since(*at) < LOG_REPEAT_INTERVAL);
        if self.logged.len() >= LOGIN_FAILURES_LOGGED_MAX
            || self.logged.iter().any(|(_, logged)| *logged == key)
        {
            self.suppressed += 1;
            return None;
        }
        self.logged.push((now, key));
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(user: usize) -> Key {
        ([127, 0, 0, 1].into(), user.to_string(), "PLAIN".to_owned(), String::new())
    }

    #[test]
    fn a_client_that_retries_is_logged_once_a_minute_and_does_not_suppress_others() {
        let (mut recent, now) = (Recent::default(), Monotonic(0));
        assert_eq!([0, 0, 0, 1].map(|user| recent.due(key(user), now)), [Some(0), None, None, Some(2)]);
        assert_eq!(recent.due(key(0), now.after(LOG_REPEAT_INTERVAL)), Some(0));
    }

    #[test]
    fn new_names_do_not_fill_the_log() {
        let (mut recent, now) = (Recent::default(), Monotonic(0));
        assert_eq!(
            (0..1000).filter_map(|user| recent.due(key(user), now)).count(),
            LOGIN_FAILURES_LOGGED_MAX
        );
        assert_eq!(
            recent.due(key(0), now.after(LOG_REPEAT_INTERVAL)),
            Some(1000 - LOGIN_FAILURES_LOGGED_MAX as u64)
        );
    }
}
