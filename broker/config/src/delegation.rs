//! Delegation token settings: the secret key and the lifetimes.

use std::time::Duration;

use thalweg_security::Secret;

use crate::error::ConfigError;
use crate::reader::Reader;

/// The delegation token settings. They exist only if delegation tokens are enabled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationConfig {
    /// `delegation.token.secret.key`, or `delegation.token.master.key` as Kafka called it before 2.7.
    pub secret: Secret,
    /// `delegation.token.max.lifetime.ms`.
    pub lifetime_ms_max: i64,
    /// `delegation.token.expiry.time.ms`: how long a token is valid without renewal.
    pub renewal_ms: i64,
    /// `delegation.token.expiry.check.interval.ms`.
    pub check_every: Duration,
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<Option<DelegationConfig>, ConfigError> {
    let secret = reader.text("delegation.token.secret.key")?;
    let Some(secret) = secret.or(reader.text("delegation.token.master.key")?) else { return Ok(None) };
    Ok(Some(DelegationConfig {
        secret: Secret(secret),
        lifetime_ms_max: reader.number("delegation.token.max.lifetime.ms")?,
        renewal_ms: reader.number("delegation.token.expiry.time.ms")?,
        check_every: Duration::from_millis(reader.unsigned("delegation.token.expiry.check.interval.ms")?),
    }))
}
