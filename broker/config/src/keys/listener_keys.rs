//! Which keys of listeners can be set while the broker runs, and in which form (KIP-226).
//!
//! The lists are those of Kafka 3.2.0's `DynamicListenerConfig` and `SslConfigs`.

use crate::{Key, broker_key};

/// Keystore and truststore keys, which can be set dynamically only with a listener prefix.
const STORE_KEYS: &[&str] = &[
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Keys that can be set with or without a listener prefix, but only per broker.
const PER_BROKER_KEYS: &[&str] = &[
    "advertised.listeners",
    "listener.security.protocol.map",
    "listeners",
    "principal.builder.class",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.kerberos.kinit.cmd",
    "sasl.kerberos.min.time.before.relogin",
    "sasl.kerberos.principal.to.local.rules",
    "sasl.kerberos.service.name",
    "sasl.kerberos.ticket.renew.jitter",
    "sasl.kerberos.ticket.renew.window.factor",
    "sasl.login.refresh.buffer.seconds",
    "sasl.login.refresh.min.period.seconds",
    "sasl.login.refresh.window.factor",
    "sasl.login.refresh.window.jitter",
    "sasl.mechanism.inter.broker.protocol",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.keymanager.algorithm",
    "ssl.protocol",
    "ssl.provider",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
];

/// Keys that can also be set cluster-wide if they have a listener prefix.
const CLUSTER_WIDE_KEYS: &[&str] =
    &["max.connection.creation.rate", "max.connections", "num.network.threads"];

/// Keys that have a SASL mechanism prefix after the listener prefix.
const MECHANISM_KEYS: &[&str] = &[
    "connections.max.reauth.ms",
    "sasl.jaas.config",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.server.callback.handler.class",
];

/// A value is stored encoded if its key ends with one of these.
const PASSWORD_KEYS: &[&str] = &[
    "sasl.jaas.config",
    "sasl.oauthbearer.assertion.private.key.passphrase",
    "sasl.oauthbearer.client.credentials.client.secret",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
];

/// Prefixes of the other keys that affect authentication or authorization.
const SECURITY_PREFIXES: &[&str] = &[
    "allow.everyone.if.no.acl.found",
    "authorizer.class.name",
    "connections.max.reauth.ms",
    "sasl.",
    "ssl.",
    "super.users",
];

/// Splits `listener.name.NAME.KEY` into `NAME` and `KEY`.
pub fn split_prefix(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("listener.name.")?.split_once('.')
}

/// The definition of the key that the listener-prefixed `name` overrides.
pub(crate) fn base_key(name: &str) -> Option<&'static Key> {
    let (_, key) = split_prefix(name)?;
    broker_key(MECHANISM_KEYS.iter().copied().find(|known| key.ends_with(known)).unwrap_or(key))
}

/// Whether `key`, without a prefix, describes a keystore or a truststore.
pub fn is_store_key(key: &str) -> bool {
    STORE_KEYS.contains(&key)
}

/// Whether a stored value of `name` is encoded.
pub fn is_password(name: &str) -> bool {
    PASSWORD_KEYS.iter().any(|key| name.ends_with(key))
}

/// Whether `name` is a setting of one broker's listeners. The server applies those separately, because that reads files.
pub fn is_listener_setting(name: &str) -> bool {
    match split_prefix(name) {
        Some((_, key)) => !CLUSTER_WIDE_KEYS.contains(&key),
        None => PER_BROKER_KEYS.contains(&name) || is_store_key(name) || PASSWORD_KEYS.contains(&name),
    }
}

/// Whether skipping a stored value of `name` could weaken security.
pub(crate) fn is_security_setting(name: &str) -> bool {
    match split_prefix(name) {
        Some(_) => is_listener_setting(name),
        None => {
            PER_BROKER_KEYS.contains(&name) || SECURITY_PREFIXES.iter().any(|start| name.starts_with(start))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;

    #[test]
    fn every_key_is_known_and_every_password_is_encoded() {
        for name in [STORE_KEYS, PER_BROKER_KEYS, CLUSTER_WIDE_KEYS, MECHANISM_KEYS].concat() {
            let key = broker_key(name).unwrap_or_else(|| panic!("{name}"));
            assert_eq!(is_password(name), key.kind == Kind::Password, "{name}");
        }
        assert!(is_password("listener.name.a.oauthbearer.sasl.oauthbearer.client.credentials.client.secret"));
    }

    #[test]
    fn the_passwords_for_the_metadata_store_are_no_listener_settings() {
        for name in ["zookeeper.ssl.keystore.password", "etcd.ssl.truststore.password"] {
            assert!(is_password(name) && !is_listener_setting(name), "{name}");
        }
    }

    #[test]
    fn a_prefixed_key_has_the_type_of_its_base() {
        let base = |name| base_key(name).map(|key| key.name);
        assert_eq!(base("listener.name.a.ssl.client.auth"), Some("ssl.client.auth"));
        assert_eq!(base("listener.name.a.scram-sha-256.sasl.jaas.config"), Some("sasl.jaas.config"));
        assert_eq!((base("listener.name.a.other"), base("ssl.client.auth")), (None, None));
    }
}
