//! The JWKS keys of a listener that accepts signed tokens. They are loaded at startup. A background thread, which no
//! shard waits for, reloads them every `sasl.oauthbearer.jwks.endpoint.refresh.ms` and when a token names an unknown
//! key.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use thalweg_config::{KeySource, Listener, TokenRules};
use thalweg_security::client;
use thalweg_security::location::HttpTimeouts;
use thalweg_security::trust::TrustStore;

use super::Token;
use super::key::{self, Key, KeySet};
use crate::bounds::{TOKEN_KEYS_MAX, TOKEN_KEYS_RELOAD_INTERVAL_MIN};

/// Why a listener's keys could not be loaded.
#[derive(Debug, Clone, thiserror::Error)]
#[error("listener {listener}: sasl.oauthbearer.jwks.endpoint.url: {why}")]
pub struct KeyRingError {
    listener: String,
    why: String,
}

/// The signing keys that a listener trusts.
pub struct KeyRing {
    listener: String,
    keys: ArcSwap<Vec<Key>>,
    /// Triggers a reload of the keys.
    reload: SyncSender<()>,
}

impl KeyRing {
    /// Loads a listener's keys. Returns None for a listener without signed tokens.
    ///
    /// # Errors
    /// If its keys cannot be read.
    pub fn of(listener: &Listener) -> Result<Option<Arc<KeyRing>>, KeyRingError> {
        let tokens = listener.sasl.as_ref().and_then(|sasl| sasl.tokens.as_ref());
        let Some(TokenRules::Signed(rules)) = tokens else { return Ok(None) };
        let failed = |why| KeyRingError { listener: listener.name.clone(), why };
        KeyRing::open(&listener.name, rules.keys.clone()).map(Some).map_err(failed)
    }

    fn open(listener: &str, source: KeySource) -> Result<Arc<KeyRing>, String> {
        let KeySet { keys, skipped } = read(&source)?;
        log_skipped(listener, &skipped);
        if keys.is_empty() {
            let reasons = skipped.iter().take(TOKEN_KEYS_MAX).flat_map(|line| ["; ", line]);
            return Err(format!("the key set {NO_KEYS}{}", String::from_iter(reasons)));
        }
        let keys = ArcSwap::from_pointee(keys);
        let (reload, reload_requests) = sync_channel(1);
        let ring = Arc::new(KeyRing { listener: listener.to_owned(), keys, reload });
        let weak = Arc::downgrade(&ring);
        let reload_periodically = move || reload_periodically(&weak, &source, &reload_requests, skipped);
        thread::Builder::new()
            .name("token keys".to_owned())
            .spawn(reload_periodically)
            .map_err(|error| thalweg_engine_core::reactor::explain_thread_failure(error).to_string())?;
        Ok(ring)
    }

    /// Verifies that a token is signed with one of the keys.
    ///
    /// # Errors
    /// The reason for the refusal, for the log.
    pub fn verify(&self, token: &Token<'_>) -> Result<(), String> {
        if token.header.contains_key("crit") {
            return Err("the token header requires an unsupported extension (crit)".into());
        }
        let keys = self.keys.load();
        let mut fitting = keys.iter().filter(|key| key.is_for(token)).peekable();
        if fitting.peek().is_none() {
            // Request a reload. If one is pending already, it will load the new keys.
            let _is_requested = self.reload.try_send(());
            return Err(
                "no key from sasl.oauthbearer.jwks.endpoint.url matches the token's key id and algorithm (kid, alg)".into()
            );
        }
        match fitting.any(|key| key.has_signed(token)) {
            true => Ok(()),
            false => Err("the token signature is invalid or uses an unsupported algorithm".into()),
        }
    }
}

const NO_KEYS: &str = "contains no usable public key for signatures";

fn log_skipped(listener: &str, skipped: &[String]) {
    if !skipped.is_empty() {
        tracing::warn!(
            event = "jwks_keys_skipped",
            "Listener {listener} accepts no tokens of these keys from sasl.oauthbearer.jwks.endpoint.url: {}",
            skipped.join("; ")
        );
    }
}

/// Reloads the keys periodically and on request, until the ring is dropped. Skipped keys are logged if they differ
/// from those that were `logged`.
fn reload_periodically(
    ring: &Weak<KeyRing>,
    source: &KeySource,
    reload_requests: &Receiver<()>,
    mut logged: Vec<String>,
) {
    while !matches!(reload_requests.recv_timeout(source.refresh), Err(RecvTimeoutError::Disconnected)) {
        let read = read_with_retries(source);
        let Some(ring) = ring.upgrade() else { return };
        match read {
            Ok(KeySet { keys, skipped }) => {
                if skipped != logged {
                    log_skipped(&ring.listener, &skipped);
                    logged = skipped;
                }
                // An empty set is applied too, because that is how a provider revokes its only key.
                if keys.is_empty() {
                    tracing::warn!(
                        "Listener {} rejects all tokens: the key set at sasl.oauthbearer.jwks.endpoint.url {NO_KEYS}",
                        ring.listener
                    );
                }
                tracing::debug!("Listener {}: loaded {} JWKS keys", ring.listener, keys.len());
                ring.keys.store(Arc::new(keys));
            }
            Err(error) => tracing::warn!(
                "Listener {}: failed to refresh the JWKS keys, keeping the previous ones: {error}",
                ring.listener
            ),
        }
        drop(ring);
        // Rate-limits reloads, because any client can name an unknown key.
        thread::sleep(TOKEN_KEYS_RELOAD_INTERVAL_MIN);
    }
}

/// Reads the keys, retrying for as long as Kafka does.
fn read_with_retries(source: &KeySource) -> Result<KeySet, String> {
    let (began, mut rest) = (Instant::now(), source.retry_backoff);
    loop {
        let read = read(source);
        let left = source.retry_backoff_max.saturating_sub(began.elapsed());
        if read.is_ok() || left.is_zero() {
            return read;
        }
        thread::sleep(rest.clamp(Duration::from_millis(1), left));
        rest = rest.saturating_mul(2);
    }
}

fn read(source: &KeySource) -> Result<KeySet, String> {
    let trusted = match source.location.has_tls() {
        true => client::authorities(source.truststore.clone()).map_err(|error| error.to_string())?,
        false => TrustStore::default(),
    };
    key::parse_set(&source.location.read(&trusted, HttpTimeouts::default())?)
}

#[cfg(test)]
mod tests {
    use thalweg_security::location::Location;

    use super::*;

    const KEY: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"ID","x":"AQAB","y":"AQAB"}]}"#;

    #[test]
    fn new_keys_are_read_when_a_token_names_one() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("keys.json");
        std::fs::write(&file, KEY.replace("ID", "old")).unwrap();
        let backoff = Duration::from_millis(1);
        let source = KeySource {
            location: Location::File(file.clone()),
            truststore: None,
            refresh: Duration::from_secs(3600),
            retry_backoff: backoff,
            retry_backoff_max: backoff,
        };
        let ring = KeyRing::open("A", source.clone()).unwrap();
        std::fs::write(&file, KEY.replace("ID", "new")).unwrap();
        let token =
            crate::token::written(&serde_json::json!({"alg": "ES256", "kid": "new"}), &serde_json::json!({}));
        let token = token + ".";
        let why = || ring.verify(&Token::parse(&token).ok().unwrap()).unwrap_err();
        assert!(why().contains("jwks"), "{}", why());
        let began = Instant::now();
        while !why().contains("signature") {
            assert!(began.elapsed() < Duration::from_secs(20), "the new key is not read: {}", why());
            thread::sleep(Duration::from_millis(5));
        }
        std::fs::remove_file(&file).unwrap();
        assert!(KeyRing::open("A", source).err().unwrap().contains("keys.json"));
    }

    #[test]
    fn the_only_key_stops_working_when_it_is_withdrawn() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), KEY).unwrap();
        let soon = Duration::from_millis(1);
        let location = Location::File(file.path().to_owned());
        let source = KeySource {
            location,
            truststore: None,
            refresh: Duration::from_secs(3600),
            retry_backoff: soon,
            retry_backoff_max: soon,
        };
        let ring = KeyRing::open("A", source.clone()).unwrap();
        std::fs::write(file.path(), r#"{"keys":[]}"#).unwrap();
        ring.reload.send(()).unwrap();
        let began = Instant::now();
        while !ring.keys.load().is_empty() {
            assert!(began.elapsed() < Duration::from_secs(20), "the key stays");
            thread::sleep(soon);
        }
        assert!(KeyRing::open("A", source).is_err(), "a start needs a key");
    }
}
