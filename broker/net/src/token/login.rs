//! The token with which this broker logs in to the others of its cluster. It is asked for at the start, and again a while before its
//! time is up, by a thread that no shard waits for.
//!
//! Whoever gives out tokens may be down when a broker starts: that fails nothing but logins, until there is one.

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

/// See the module. One per broker.
pub struct LoginToken {
    current: ArcSwapOption<Held>,
    /// Ends the thread together with this.
    _lives: Sender<()>,
}

struct Held {
    credentials: Credentials,
    life: Life,
}

/// When a token is valid, by the wall's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Life {
    from_ms: i64,
    until_ms: i64,
}

impl LoginToken {
    /// Asks once, and then for as long as there is this.
    ///
    /// # Errors
    /// If there can be no thread.
    pub fn open(listener: &str, source: TokenSource, renewal: TokenRenewal) -> io::Result<Arc<LoginToken>> {
        let (lives, ended) = channel();
        let token = Arc::new(LoginToken { current: ArcSwapOption::empty(), _lives: lives });
        let mut keeper =
            Keeper { listener: listener.to_owned(), source, renewal, failures: 0, complained: None };
        let rest = keeper.take_up(&token, keeper.ask());
        let weak = Arc::downgrade(&token);
        thread::Builder::new()
            .name("login token".to_owned())
            .spawn(move || keeper.keep(&weak, &ended, rest))?;
        Ok(token)
    }

    /// What this broker logs in with; None without a valid token.
    pub fn credentials(&self) -> Option<Credentials> {
        self.credentials_at(wall_ms())
    }

    fn credentials_at(&self, now_ms: i64) -> Option<Credentials> {
        let held = self.current.load();
        held.as_ref().filter(|held| now_ms < held.life.until_ms).map(|held| held.credentials.clone())
    }
}

/// What the thread has.
struct Keeper {
    listener: String,
    source: TokenSource,
    renewal: TokenRenewal,
    /// Those since the last token.
    failures: u32,
    complained: Option<Instant>,
}

impl Keeper {
    fn keep(mut self, token: &Weak<LoginToken>, ended: &Receiver<()>, mut rest: Duration) {
        while ended.recv_timeout(rest) == Err(RecvTimeoutError::Timeout) {
            let asked = self.ask();
            let Some(token) = token.upgrade() else { return };
            rest = self.take_up(&token, asked);
        }
    }

    fn ask(&self) -> Result<(Secret, Life), String> {
        let token = self.source.token()?;
        let life = Life::of(&token, wall_ms())?;
        Ok((token, life))
    }

    /// How long to rest before another one is asked for.
    fn take_up(&mut self, token: &LoginToken, asked: Result<(Secret, Life), String>) -> Duration {
        let (secret, life) = match asked {
            Ok(given) => given,
            Err(why) => return self.put_off(token, &why),
        };
        if self.failures > 0 {
            tracing::info!("Listener {}: there is a token to log in to other brokers with", self.listener);
        }
        (self.failures, self.complained) = (0, None);
        let credentials = Credentials::of_tokens(self.source.holding(secret));
        token.current.store(Some(Arc::new(Held { credentials, life })));
        let [chance] = generate::<[u8; 1]>(&SystemRandom::new()).map_or([0], |random| random.expose());
        life.rest(&self.renewal, wall_ms(), f64::from(chance) / 255.0).max(TOKEN_REFRESH_INTERVAL_MIN)
    }

    /// The same where there is none, with a line in the log once a minute.
    fn put_off(&mut self, token: &LoginToken, why: &str) -> Duration {
        if self.complained.is_none_or(|at| at.elapsed() >= LOG_REPEAT_INTERVAL) {
            self.complained = Some(Instant::now());
            let meanwhile = match token.credentials() {
                Some(_) => "the old one serves until it ends",
                None => "they refuse it without one",
            };
            tracing::warn!(
                "Listener {}: this broker gets no token to log in to others with, and goes on asking; {meanwhile}: {why}",
                self.listener
            );
        }
        let rest = self.renewal.retry_backoff.saturating_mul(1 << self.failures.min(20));
        self.failures = self.failures.saturating_add(1);
        rest.min(self.renewal.retry_backoff_max).max(Duration::from_millis(1))
    }
}

impl Life {
    /// # Errors
    /// Why others would not take the token, without showing it.
    fn of(token: &Secret, now_ms: i64) -> Result<Life, String> {
        let token =
            Token::parse(&token.0).map_err(|why| format!("what is given as a token is none: {why}"))?;
        let ms = |claim| Ok::<_, String>(token.seconds(claim)?.map(|seconds| (seconds * 1000.0) as i64));
        let until_ms = ms("exp")?.ok_or("its claim exp does not say for how long the token is valid")?;
        if until_ms <= now_ms {
            return Err("the time of the token that is given is up (exp)".to_owned());
        }
        Ok(Life { from_ms: ms("iat")?.unwrap_or(now_ms).clamp(0, now_ms), until_ms })
    }

    /// From now until another token is asked for. `chance` is between 0 and 1.
    fn rest(self, renewal: &TokenRenewal, now_ms: i64, chance: f64) -> Duration {
        let factor = (renewal.window_factor + renewal.window_jitter * chance).clamp(0.0, 1.0);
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
    fn a_token_is_renewed_when_kafka_would() {
        let rest = |from: i64, until: i64, now: i64, chance| {
            let life = Life { from_ms: from * 1000, until_ms: until * 1000 };
            life.rest(&renewal(), now * 1000, chance).as_secs()
        };
        assert_eq!(rest(0, 3600, 0, 0.0), 2880);
        assert_eq!(rest(0, 3600, 0, 1.0), 3240);
        assert_eq!(rest(0, 1000, 0, 0.0), 700, "so long before its end");
        assert_eq!(rest(0, 3600, 3000, 0.0), 60, "and not at once");
        assert_eq!(rest(0, 100, 50, 0.0), 40, "the rest of a short one has its share");
    }

    #[test]
    fn what_others_would_refuse_is_not_taken_up() {
        let why = |text: &str| Life::of(&Secret(text.to_owned()), 1_000_000).unwrap_err();
        assert!(why("hidden").contains("is none") && !why("hidden").contains("hidden"));
        let claims = |claims| why(&(written(&json!({"alg": "none"}), &claims) + "."));
        assert!(claims(json!({"sub": "al"})).contains("exp"));
        assert!(claims(json!({"exp": 1000})).contains("is up"));
        let absurd = written(&json!({"alg": "none"}), &json!({"iat": -1e30, "exp": 1e30})) + ".";
        let life = Life::of(&Secret(absurd), 1_000_000).unwrap();
        assert!(life.rest(&renewal(), 1_000_000, 1.0) > Duration::from_secs(1 << 40));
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
    fn a_broker_gets_its_token_when_there_is_one_and_another_before_it_ends() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        // The first has to be seen before it ends, however busy this machine is.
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
