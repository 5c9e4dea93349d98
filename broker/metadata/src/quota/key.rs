//! Quota keys and their valid values (`QuotaConfigs` of Kafka 3.2.0).

use std::net::IpAddr;

use super::entity::{Entity, Name};

/// The types of quotas of users and client ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Bytes per second of Produce.
    Produce,
    /// Bytes per second of Fetch.
    Fetch,
    /// Shard time in percent: 100 is one second per second.
    Request,
    /// Partitions per second that are created and deleted.
    Mutation,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::Produce, Kind::Fetch, Kind::Request, Kind::Mutation];

    pub const fn key(self) -> &'static str {
        match self {
            Kind::Produce => "producer_byte_rate",
            Kind::Fetch => "consumer_byte_rate",
            Kind::Request => "request_percentage",
            Kind::Mutation => "controller_mutation_rate",
        }
    }
}

/// Connections per second from an address.
pub(crate) const CONNECTION_RATE: &str = "connection_creation_rate";

/// Whether `key` is a quota of any entity type.
pub fn is_quota(key: &str) -> bool {
    key == CONNECTION_RATE || Kind::ALL.iter().any(|kind| kind.key() == key)
}

/// Why a quota is rejected. The messages are Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuota {
    #[error("Invalid configuration key {0}")]
    Key(String),
    #[error("Configuration {0} must be a {1} value")]
    Fraction(String, &'static str),
    #[error("{0} is not a valid IP or resolvable host.")]
    Address(String),
}

/// Validates a quota of `entity` and returns the value to store. Kafka stores integers for all but two quota keys.
///
/// # Errors
/// [`InvalidQuota`].
pub fn value_of(entity: &Entity, key: &str, value: f64) -> Result<f64, InvalidQuota> {
    const EPSILON: f64 = 1e-6;
    let whole = |rounded: f64, name: &'static str| {
        let is_near = (rounded - value).abs() <= EPSILON;
        is_near.then_some(rounded).ok_or_else(|| InvalidQuota::Fraction(key.to_owned(), name))
    };
    let kind = Kind::ALL.into_iter().find(|kind| kind.key() == key);
    match (entity, kind) {
        (Entity::Ip(_), None) if key == CONNECTION_RATE => {
            whole((value + EPSILON).trunc().clamp(f64::from(i32::MIN), f64::from(i32::MAX)), "INT")
        }
        (Entity::Ip(_), _) | (_, None) => Err(InvalidQuota::Key(key.to_owned())),
        // The value is truncated towards 0, so a negative value fails.
        (_, Some(Kind::Produce | Kind::Fetch)) => whole(truncated(value + EPSILON), "LONG"),
        (_, Some(Kind::Request | Kind::Mutation)) => Ok(value),
    }
}

/// Truncates like Java's cast to `long`.
fn truncated(value: f64) -> f64 {
    let bound = 2.0_f64.powi(63);
    value.trunc().clamp(-bound, bound)
}

/// Validates an IP entity. Host names are not resolved, since that may take seconds.
///
/// # Errors
/// [`InvalidQuota::Address`].
pub fn check_address(entity: &Entity) -> Result<(), InvalidQuota> {
    match entity {
        Entity::Ip(Name::Is(ip)) if ip.parse::<IpAddr>().is_err() => Err(InvalidQuota::Address(ip.clone())),
        _ => Ok(()),
    }
}

/// A value as Kafka writes it into ZooKeeper.
pub fn text_of(key: &str, value: f64) -> String {
    match key {
        "request_percentage" | "controller_mutation_rate" => format!("{value:?}"),
        _ => whole(value).to_string(),
    }
}

#[expect(clippy::cast_possible_truncation, reason = "it saturates, as Java's does")]
fn whole(value: f64) -> i64 {
    value as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_validated_as_in_kafka() {
        let user = Entity::User(Name::Default);
        let ip = Entity::Ip(Name::Is("127.0.0.1".to_owned()));
        let taken = |entity, key, value| value_of(entity, key, value).map_err(|misfit| misfit.to_string());
        assert_eq!(taken(&user, "producer_byte_rate", 1_024.000_000_1), Ok(1024.0));
        assert_eq!(taken(&user, "request_percentage", 0.5), Ok(0.5));
        assert_eq!(taken(&ip, CONNECTION_RATE, 3.0), Ok(3.0));
        let refused = |entity, key, value| taken(entity, key, value).unwrap_err();
        let long = "Configuration consumer_byte_rate must be a LONG value";
        assert_eq!(refused(&user, "consumer_byte_rate", 1.5), long);
        assert_eq!(refused(&user, "consumer_byte_rate", -1.0), long, "it is cut off to 0");
        assert_eq!(
            refused(&ip, CONNECTION_RATE, 1e10),
            "Configuration connection_creation_rate must be a INT value"
        );
        assert_eq!(
            refused(&user, CONNECTION_RATE, 1.0),
            "Invalid configuration key connection_creation_rate"
        );
        assert_eq!(refused(&ip, "producer_byte_rate", 1.0), "Invalid configuration key producer_byte_rate");
        let host = Entity::Ip(Name::Is("a.host".to_owned()));
        assert_eq!(
            check_address(&host).unwrap_err().to_string(),
            "a.host is not a valid IP or resolvable host."
        );
        assert!(check_address(&ip).is_ok() && check_address(&user).is_ok());
    }

    #[test]
    fn values_have_kafkas_format_in_zookeeper() {
        assert_eq!(text_of("producer_byte_rate", 1e15), "1000000000000000");
        assert_eq!(text_of("producer_byte_rate", 2.0_f64.powi(63)), i64::MAX.to_string());
        assert_eq!(text_of("request_percentage", 50.0), "50.0");
    }
}
