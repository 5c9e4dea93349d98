//! The OAUTHBEARER token with which this broker authenticates to other brokers. It is requested at startup and refreshed before it
//! expires, by a thread that no shard waits for.
//!
//! The identity provider may be down when the broker starts. Until there is a token, only inter-broker authentication fails.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwapOption;
use ring::rand::{SystemRandom, generate};
use thalweg_config::TokenRenewal;
use thalweg_security::Secret;
use thalweg_security::client::{Credentials, TokenSource};

use super::Token;
use crate::bounds::{LOG_REPEAT_INTERVAL, TOKEN_REFRESH_INTERVAL_MIN};

/// The current token. There is one per broker.
pub(crate) struct LoginToken {
    current: ArcSwapOption<Held>,
    /// Dropping this sender stops the refresh thread.
    _lives: Sender<()>,
}

struct Held {
    credentials: Credentials,
    lifetime: Lifetime,
}

/// A token's validity period, in wall-clock time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lifetime {
    from_ms: i64,
    until_ms: i64,
}

impl LoginToken {
    /// Requests a token now, and keeps refreshing it until the result is dropped.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub(crate) fn open(
        listener: &str,
        source: TokenSource,
        renewal: TokenRenewal,
    ) -> io::Result<Arc<LoginToken>> {
        let (lives, ended) = channel();
        let token = Arc::new(LoginToken { current: ArcSwapOption::empty(), _lives: lives });
        let mut refresher =
            Refresher { listener: listener.to_owned(), source, renewal, failures: 0, warned_at: None };
        let delay = refresher.store(&token, refresher.request());
        let weak = Arc::downgrade(&token);
        thread::Builder::new()
            .name("login token".to_owned())
            .spawn(move || refresher.run(&weak, &ended, delay))
            .map_err(thalweg_engine_core::reactor::explain_thread_failure)?;
        Ok(token)
    }

    /// The credentials that this broker logs in with; None without a valid token.
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        self.credentials_at(wall_ms())
    }

    fn credentials_at(&self, now_ms: i64) -> Option<Credentials> {
        let held = self.current.load();
        held.as_ref().filter(|held| now_ms < held.lifetime.until_ms).map(|held| held.credentials.clone())
    }
}

/// The state of the refresh thread.
struct Refresher {
    listener: String,
    source: TokenSource,
    renewal: TokenRenewal,
    /// Failed requests since the last token.
    failures: u32,
    warned_at: Option<Instant>,
}

impl Refresher {
    fn run(mut self, token: &Weak<LoginToken>, ended: &Receiver<()>, mut delay: Duration) {
        while ended.recv_timeout(delay) == Err(RecvTimeoutError::Timeout) {
            let result = self.request();
            let Some(token) = token.upgrade() else { return };
            delay = self.store(&token, result);
        }
    }

    fn request(&self) -> Result<(Secret, Lifetime), String> {
        let token = self.source.token()?;
        let lifetime = Lifetime::of(&token, wall_ms())?;
        Ok((token, lifetime))
    }

    /// Stores the result of a request and returns the delay until the next one.
    fn store(&mut self, token: &LoginToken, result: Result<(Secret, Lifetime), String>) -> Duration {
        let (secret, lifetime) = match result {
            Ok(given) => given,
            Err(why) => return self.back_off(token, &why),
        };
        if self.failures > 0 {
            tracing::info!(
                "Listener {}: obtained an OAUTHBEARER token for inter-broker authentication",
                self.listener
            );
        }
        (self.failures, self.warned_at) = (0, None);
        let credentials = Credentials::of_tokens(self.source.holding(secret));
        token.current.store(Some(Arc::new(Held { credentials, lifetime })));
        let [random] = generate::<[u8; 1]>(&SystemRandom::new()).map_or([0], |bytes| bytes.expose());
        lifetime.delay(&self.renewal, wall_ms(), f64::from(random) / 255.0).max(TOKEN_REFRESH_INTERVAL_MIN)
    }

    /// Returns the backoff after a failed request, and logs the failure once a minute.
    fn back_off(&mut self, token: &LoginToken, why: &str) -> Duration {
        if self.warned_at.is_none_or(|at| at.elapsed() >= LOG_REPEAT_INTERVAL) {
            self.warned_at = Some(Instant::now());
            let meanwhile = match token.credentials() {
                Some(_) => "The current token is used until it expires",
                None => "This broker cannot authenticate to other brokers until it has one",
            };
            tracing::warn!(
                "Listener {}: failed to obtain an OAUTHBEARER token for inter-broker authentication: {why}. Retrying. {meanwhile}",
                self.listener
            );
        }
        let delay = self.renewal.retry_backoff.saturating_mul(1 << self.failures.min(20));
        self.failures = self.failures.saturating_add(1);
        delay.min(self.renewal.retry_backoff_max).max(Duration::from_millis(1))
    }
}

impl Lifetime {
    /// Reads a token's validity period from its claims.
    ///
    /// # Errors
    /// If other brokers would reject the token. The message does not contain the token.
    fn of(token: &Secret, now_ms: i64) -> Result<Lifetime, String> {
        let token = Token::parse(&token.0)
            .map_err(|why| format!("the identity provider returned an invalid token: {why}"))?;
        let ms = |claim| Ok::<_, String>(token.seconds(claim)?.map(|seconds| (seconds * 1000.0) as i64));
        let until_ms = ms("exp")?.ok_or("the token has no expiration time (claim exp)")?;
        if until_ms <= now_ms {
            return Err("the token has already expired (claim exp)".to_owned());
        }
        Ok(Lifetime { from_ms: ms("iat")?.unwrap_or(now_ms).clamp(0, now_ms), until_ms })
    }

    /// The delay until the next refresh. `random` is between 0 and 1.
    fn delay(self, renewal: &TokenRenewal, now_ms: i64, random: f64) -> Duration {
        let factor = (renewal.window_factor + renewal.window_jitter * random).clamp(0.0, 1.0);
        let part_after = |from_ms: i64| from_ms + ((self.until_ms - from_ms) as f64 * factor) as i64;
        let [period_min_ms, buffer_ms] =
            [renewal.period_min, renewal.buffer].map(|time| time.as_millis() as i64);
        let at_ms = match now_ms + period_min_ms + buffer_ms > self.until_ms {
            true => part_after(now_ms),
            false => part_after(self.from_ms).min(self.until_ms - buffer_ms).max(now_ms + period_min_ms),
        };
        Duration::from_millis(u64::try_from(at_ms - now_ms).unwrap_or(0))
    }
}

fn wall_ms() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use serde_json::json;

    use super::super::written;
    use super::*;

    fn renewal() -> TokenRenewal {
        let [second, millisecond] = [Duration::from_secs(1), Duration::from_millis(1)];
        TokenRenewal {
            window_factor: 0.8,
            window_jitter: 0.1,
            period_min: second * 60,
            buffer: second * 300,
            retry_backoff: millisecond,
            retry_backoff_max: millisecond * 20,
        }
    }

    fn token(sub: &str, lifetime_ms: i64) -> String {
        let exp = (wall_ms() + lifetime_ms) as f64 / 1000.0;
        written(&json!({"alg": "none"}), &json!({"sub": sub, "exp": exp})) + "."
    }

    /// The numbers are those of `ExpiringCredentialRefreshingLogin` in Kafka 3.2.0.
    #[test]
    fn a_token_is_refreshed_at_the_same_time_as_in_kafka() {
        let delay = |from: i64, until: i64, now: i64, random| {
            let lifetime = Lifetime { from_ms: from * 1000, until_ms: until * 1000 };
            lifetime.delay(&renewal(), now * 1000, random).as_secs()
        };
        assert_eq!(delay(0, 3600, 0, 0.0), 2880);
        assert_eq!(delay(0, 3600, 0, 1.0), 3240);
        assert_eq!(delay(0, 1000, 0, 0.0), 700, "so long before its end");
        assert_eq!(delay(0, 3600, 3000, 0.0), 60, "and not at once");
        assert_eq!(delay(0, 100, 50, 0.0), 40, "the remainder of a short one has its share");
    }

    #[test]
    fn a_token_that_other_brokers_would_reject_is_not_used() {
        let why = |text: &str| Lifetime::of(&Secret(text.to_owned()), 1_000_000).unwrap_err();
        assert!(why("hidden").contains("invalid token") && !why("hidden").contains("hidden"));
        let claims = |claims| why(&(written(&json!({"alg": "none"}), &claims) + "."));
        assert!(claims(json!({"sub": "al"})).contains("exp"));
        assert!(claims(json!({"exp": 1000})).contains("expired"));
        let absurd = written(&json!({"alg": "none"}), &json!({"iat": -1e30, "exp": 1e30})) + ".";
        let lifetime = Lifetime::of(&Secret(absurd), 1_000_000).unwrap();
        assert!(lifetime.delay(&renewal(), 1_000_000, 1.0) > Duration::from_secs(1 << 40));
    }

    fn await_login(token: &LoginToken, expected: &str) {
        let began = Instant::now();
        let held = || token.credentials().map(|credentials| credentials.tokens.unwrap().token().unwrap().0);
        while held().as_deref() != Some(expected) {
            assert!(began.elapsed() < Duration::from_secs(20), "the token is not taken up");
            thread::sleep(Duration::from_millis(2));
        }
    }

    fn source(file: &Path) -> TokenSource {
        let [handler, url, ..] = TokenSource::KEYS;
        let class = "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler";
        let properties = [(handler, class.to_owned()), (url, format!("file://{}", file.display()))];
        let properties: BTreeMap<String, String> =
            properties.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        TokenSource::new(&properties, &BTreeMap::new()).unwrap()
    }

    #[test]
    fn a_token_is_loaded_once_available_and_refreshed_before_it_expires() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        // The test must observe the first token before it expires, even on a busy machine.
        let renewal = TokenRenewal { window_factor: 0.1, ..renewal() };
        let login = LoginToken::open("B", source(&file), renewal).unwrap();
        assert!(login.credentials().is_none());
        let (first, second) = (token("first", 10_000), token("second", 60_000));
        std::fs::write(&file, &first).unwrap();
        await_login(&login, &first);
        std::fs::write(&file, &second).unwrap();
        await_login(&login, &second);
        assert!(login.credentials_at(wall_ms() + 60_000).is_none(), "its time is up");
    }
}
