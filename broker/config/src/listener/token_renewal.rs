//! How this broker obtains and refreshes its SASL/OAUTHBEARER token for inter-broker connections: `sasl.login.*`, as Kafka's
//! `ExpiringCredentialRefreshingLogin` reads them.

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_security::Mechanism;
use thalweg_security::client::{Credentials, TokenSource};

use crate::error::ConfigError;
use crate::keys::value::Value;
use crate::listener::security::{OfListener, conflict};

const ME: Mechanism = Mechanism::OAuthBearer;

/// When a token is replaced by a new one.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TokenRenewal {
    /// Refresh after this fraction of the token's lifetime, plus random jitter so that not all brokers refresh at once.
    pub window_factor: f64,
    pub window_jitter: f64,
    /// The minimum time before a refresh, and the minimum time between the refresh and the expiry. They apply
    /// only if the token's lifetime allows both.
    pub period_min: Duration,
    pub buffer: Duration,
    /// The backoff after a failed request, which doubles with each failure.
    pub retry_backoff: Duration,
    pub retry_backoff_max: Duration,
}

impl OfListener<'_> {
    /// The token source, according to this listener's login module and settings.
    pub(crate) fn token_credentials(
        &self,
        listener: &str,
        purpose: &str,
    ) -> Result<Credentials, ConfigError> {
        let mut properties = BTreeMap::new();
        for key in TokenSource::KEYS {
            properties.extend(self.of_mechanism(ME, key)?.map(|value| (key.to_owned(), value)));
        }
        let options = self.bearer_options(listener)?.unwrap_or_default();
        let source = TokenSource::new(&properties, &options).map_err(|why| {
            conflict(format!(
                "this broker cannot obtain tokens for {purpose} authentication: {why} (as listener.name.{}.oauthbearer.*)",
                listener.to_lowercase()
            ))
        })?;
        Ok(Credentials::of_tokens(source))
    }

    pub(crate) fn token_renewal(&self) -> Result<TokenRenewal, ConfigError> {
        let number = |name| self.number_of_mechanism(ME, name);
        Ok(TokenRenewal {
            window_factor: self.fraction("sasl.login.refresh.window.factor")?,
            window_jitter: self.fraction("sasl.login.refresh.window.jitter")?,
            period_min: Duration::from_secs(number("sasl.login.refresh.min.period.seconds")?),
            buffer: Duration::from_secs(number("sasl.login.refresh.buffer.seconds")?),
            retry_backoff: Duration::from_millis(number("sasl.login.retry.backoff.ms")?),
            retry_backoff_max: Duration::from_millis(number("sasl.login.retry.backoff.max.ms")?),
        })
    }

    fn fraction(&self, name: &str) -> Result<f64, ConfigError> {
        match self.value_of_mechanism(ME, name)? {
            Value::Double(fraction) => Ok(fraction),
            other => unreachable!("{name} is a fraction, not {other:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve;
    use crate::{broker_credentials, broker_token_renewal};

    const LOGIN: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
    const ENDPOINT_HANDLER: (&str, &str) = (
        "listener.name.b.oauthbearer.sasl.login.callback.handler.class",
        "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
    );

    fn credentials(settings: &[(&str, &str)]) -> Result<(Credentials, TokenRenewal), String> {
        let listener = [
            ("listeners", "B://127.0.0.1:9092"),
            ("listener.security.protocol.map", "B:SASL_PLAINTEXT"),
            ("inter.broker.listener.name", "B"),
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("sasl.mechanism.inter.broker.protocol", "OAUTHBEARER"),
            ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys"),
            ("sasl.oauthbearer.expected.issuer", "us"),
            ("sasl.oauthbearer.expected.audience", "kafka"),
        ];
        let settings = listener.into_iter().chain(settings.iter().copied()).collect();
        let (config, warnings) = resolve(settings, 1).map_err(|error| error.to_string())?;
        assert!(warnings.is_empty(), "{warnings:?}");
        let credentials = broker_credentials(&config).map_err(|error| error.to_string())?;
        Ok((credentials.unwrap(), broker_token_renewal(&config).unwrap()))
    }

    #[test]
    fn the_token_source_comes_from_the_listener_settings() {
        let module = format!("{LOGIN} clientId=\"broker\" clientSecret=\"hunter2\";");
        let url = "listener.name.b.sasl.oauthbearer.token.endpoint.url";
        let given = [
            ENDPOINT_HANDLER,
            ("listener.name.b.oauthbearer.sasl.jaas.config", &module),
            ("sasl.oauthbearer.token.endpoint.url", "http://all.example/token"),
            (url, "http://own.example/token"),
            ("listener.name.b.oauthbearer.sasl.login.read.timeout.ms", "1234"),
            ("sasl.login.refresh.window.factor", "0.5"),
            ("listener.name.b.oauthbearer.sasl.login.refresh.buffer.seconds", "7"),
        ];
        let (credentials, renewal) = credentials(&given).unwrap();
        let shown = format!("{credentials:?}");
        assert!(shown.contains("own.example") && shown.contains("1.234s"), "{shown}");
        assert!(!shown.contains("all.example") && !shown.contains("hunter2"), "{shown}");
        assert_eq!(
            (renewal.window_factor, renewal.window_jitter, renewal.buffer, renewal.period_min),
            (0.5, 0.05, Duration::from_secs(7), Duration::from_secs(60))
        );
    }

    #[test]
    fn missing_token_settings_are_named() {
        let module = format!("{LOGIN} clientSecret=\"hunter2\";");
        let module = ("sasl.jaas.config", module.as_str());
        let url = ("sasl.oauthbearer.token.endpoint.url", "http://login.example/token");
        for (settings, named) in [
            (&[module][..], "unsecuredLoginStringClaim_sub"),
            (&[module, ENDPOINT_HANDLER], url.0),
            (&[module, ENDPOINT_HANDLER, url], "clientId"),
        ] {
            let error = credentials(settings).unwrap_err();
            assert!(error.contains(named) && !error.contains("hunter2"), "{error}");
            assert!(error.contains("listener.name.b.oauthbearer"), "{error}");
        }
    }
}
