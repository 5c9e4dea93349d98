//! Every security key of Kafka 3.2.0 and 4.4.0, without a prefix, with a listener's and with a mechanism's.

use super::*;
use crate::keys::all_keys;
use crate::resolve;
use crate::{broker_credentials, broker_token_renewal};
use Fate::{Obeyed, Refused, Unused};

/// How the broker treats a non-default value of a key.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fate {
    /// The value changes the broker's behaviour.
    Obeyed,
    Refused,
    /// The key is for a feature that is rejected or not offered, or the value matches what the broker does anyway.
    Unused,
}

const CLASS: &str = "com.example.Own";
const OAUTH_MODULE: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required clientId=a clientSecret=b;";

/// A broker that uses every security feature.
#[rustfmt::skip]
const BASE: &[(&str, &str)] = &[
    ("listeners", "A://127.0.0.1:1,B://127.0.0.1:2"),
    ("listener.security.protocol.map", "A:SASL_SSL,B:SSL"),
    ("inter.broker.listener.name", "A"),
    ("ssl.keystore.location", "/key"),
    ("ssl.truststore.location", "/trust"),
    ("sasl.enabled.mechanisms", "OAUTHBEARER"),
    ("sasl.mechanism.inter.broker.protocol", "OAUTHBEARER"),
    ("sasl.jaas.config", OAUTH_MODULE),
    ("sasl.server.callback.handler.class", "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler"),
    ("sasl.login.callback.handler.class", "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"),
    ("sasl.oauthbearer.jwks.endpoint.url", "https://login.example/keys"),
    ("sasl.oauthbearer.allow.unverified.audience", "true"),
    ("sasl.oauthbearer.allow.unverified.issuer", "true"),
    ("sasl.oauthbearer.token.endpoint.url", "https://login.example/token"),
    ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
    ("delegation.token.master.key", "old"),
    ("zookeeper.connect", "zoo.example"),
    ("zookeeper.ssl.client.enable", "true"),
    ("zookeeper.ssl.keystore.location", "/key"),
    ("zookeeper.ssl.truststore.location", "/trust"),
];

#[rustfmt::skip]
const FATES: &[(&str, &str, Fate)] = &[
    ("allow.everyone.if.no.acl.found", "true", Obeyed),
    ("alter.config.policy.class.name", CLASS, Refused),
    ("authorizer.class.name", CLASS, Refused),
    ("client.quota.callback.class", CLASS, Refused),
    ("connection.failed.authentication.delay.ms", "7", Obeyed),
    ("connections.max.reauth.ms", "7", Obeyed),
    ("connections.max.reauth.ms", "1h", Refused),
    ("create.topic.policy.class.name", CLASS, Refused),
    ("delegation.token.expiry.check.interval.ms", "7", Obeyed),
    ("delegation.token.expiry.time.ms", "7", Obeyed),
    ("delegation.token.master.key", "new", Obeyed),
    ("delegation.token.max.lifetime.ms", "7", Obeyed),
    ("delegation.token.secret.key", "new", Obeyed),
    ("principal.builder.class", CLASS, Refused),
    ("sasl.client.callback.handler.class", CLASS, Refused),
    ("sasl.enabled.mechanisms", "OAUTHBEARER,SCRAM-SHA-512,", Obeyed),
    ("sasl.enabled.mechanisms", "GSSAPI", Refused),
    ("sasl.jaas.config", "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required clientId=a clientSecret=c;", Obeyed),
    ("sasl.jaas.config", "com.example.Own required;", Refused),
    ("sasl.jaas.config", "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required", Refused),
    ("sasl.kerberos.kinit.cmd", "kinit", Unused),
    ("sasl.kerberos.min.time.before.relogin", "7", Unused),
    ("sasl.kerberos.principal.to.local.rules", "RULE:[1:$1],DEFAULT", Unused),
    ("sasl.kerberos.service.name", "kafka", Unused),
    ("sasl.kerberos.ticket.renew.jitter", "0.1", Unused),
    ("sasl.kerberos.ticket.renew.window.factor", "0.5", Unused),
    ("sasl.login.callback.handler.class", CLASS, Refused),
    ("sasl.login.class", CLASS, Refused),
    ("sasl.login.class", "org.apache.kafka.common.security.oauthbearer.internals.OAuthBearerRefreshingLogin", Unused),
    ("sasl.login.connect.timeout.ms", "7", Obeyed),
    ("sasl.login.read.timeout.ms", "7", Obeyed),
    ("sasl.login.refresh.buffer.seconds", "7", Obeyed),
    ("sasl.login.refresh.min.period.seconds", "7", Obeyed),
    ("sasl.login.refresh.window.factor", "0.5", Obeyed),
    ("sasl.login.refresh.window.jitter", "0.1", Obeyed),
    ("sasl.login.retry.backoff.max.ms", "7", Obeyed),
    ("sasl.login.retry.backoff.ms", "7", Obeyed),
    ("sasl.mechanism.controller.protocol", "PLAIN", Unused),
    ("sasl.mechanism.inter.broker.protocol", "GSSAPI", Refused),
    ("sasl.oauthbearer.allow.unverified.audience", "false", Refused),
    ("sasl.oauthbearer.allow.unverified.issuer", "false", Refused),
    ("sasl.oauthbearer.assertion.algorithm", "ES256", Unused),
    ("sasl.oauthbearer.assertion.claim.aud", "a", Unused),
    ("sasl.oauthbearer.assertion.claim.exp.seconds", "7", Unused),
    ("sasl.oauthbearer.assertion.claim.iss", "a", Refused),
    ("sasl.oauthbearer.assertion.claim.jti.include", "true", Unused),
    ("sasl.oauthbearer.assertion.claim.nbf.seconds", "7", Unused),
    ("sasl.oauthbearer.assertion.claim.sub", "a", Unused),
    ("sasl.oauthbearer.assertion.file", "/a", Refused),
    ("sasl.oauthbearer.assertion.private.key.file", "/a", Refused),
    ("sasl.oauthbearer.assertion.private.key.passphrase", "a", Unused),
    ("sasl.oauthbearer.assertion.template.file", "/a", Unused),
    ("sasl.oauthbearer.client.credentials.client.id", "c", Obeyed),
    ("sasl.oauthbearer.client.credentials.client.secret", "c", Obeyed),
    ("sasl.oauthbearer.clock.skew.seconds", "7", Obeyed),
    ("sasl.oauthbearer.expected.audience", "a", Obeyed),
    ("sasl.oauthbearer.expected.issuer", "a", Obeyed),
    ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "7", Obeyed),
    ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "7", Obeyed),
    ("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "7", Obeyed),
    ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys", Obeyed),
    ("sasl.oauthbearer.jwt.retriever.class", "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever", Refused),
    ("sasl.oauthbearer.jwt.validator.class", CLASS, Refused),
    ("sasl.oauthbearer.jwt.validator.class", "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator", Unused),
    ("sasl.oauthbearer.scope", "a", Obeyed),
    ("sasl.oauthbearer.scope.claim.name", "a", Obeyed),
    ("sasl.oauthbearer.sub.claim.name", "a", Obeyed),
    ("sasl.oauthbearer.token.endpoint.url", "file:///token", Obeyed),
    ("sasl.server.callback.handler.class", CLASS, Refused),
    ("sasl.server.max.receive.size", "4096", Obeyed),
    ("security.inter.broker.protocol", "SSL", Refused),
    ("security.providers", CLASS, Refused),
    ("ssl.allow.dn.changes", "true", Obeyed),
    ("ssl.allow.san.changes", "true", Obeyed),
    ("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384", Obeyed),
    ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA", Refused),
    ("ssl.client.auth", "required", Obeyed),
    ("ssl.client.auth", "true", Refused),
    ("ssl.client.auth", "\"required\"", Refused),
    ("ssl.client.auth", "", Refused),
    ("ssl.enabled.protocols", "TLSv1.2,TLSv1.1,", Obeyed),
    ("ssl.enabled.protocols", "TLSv1.1", Refused),
    ("ssl.endpoint.identification.algorithm", "", Obeyed),
    ("ssl.endpoint.identification.algorithm", "none", Refused),
    ("ssl.engine.factory.class", CLASS, Refused),
    ("ssl.engine.factory.class", "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory", Unused),
    ("ssl.key.password", "a", Obeyed),
    ("ssl.keymanager.algorithm", "Spiffe", Refused),
    ("ssl.keymanager.algorithm", "PKIX", Unused),
    ("ssl.keystore.location", "/other", Obeyed),
    ("ssl.keystore.password", "a", Obeyed),
    ("ssl.keystore.type", "PEM", Obeyed),
    ("ssl.keystore.type", "PKCS11", Refused),
    ("ssl.principal.mapping.rules", "RULE:CN=(.*)/$1/", Obeyed),
    ("ssl.principal.mapping.rules", "CN", Refused),
    ("ssl.protocol", "TLS", Unused),
    ("ssl.protocol", "TLS1.3", Refused),
    ("ssl.provider", "BCJSSE", Refused),
    ("ssl.secure.random.implementation", "PKCS11", Refused),
    ("ssl.secure.random.implementation", "SHA1PRNG", Unused),
    ("ssl.trustmanager.algorithm", "Spiffe", Refused),
    ("ssl.truststore.location", "/other", Obeyed),
    ("ssl.truststore.password", "a", Obeyed),
    ("ssl.truststore.type", "PEM", Obeyed),
    ("super.users", "User:a;", Obeyed),
    ("zookeeper.clientCnxnSocket", CLASS, Refused),
    ("zookeeper.set.acl", "true", Obeyed),
    ("zookeeper.ssl.cipher.suites", "TLS_AES_256_GCM_SHA384", Obeyed),
    ("zookeeper.ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA", Refused),
    ("zookeeper.ssl.client.enable", "false", Obeyed),
    ("zookeeper.ssl.crl.enable", "true", Refused),
    ("zookeeper.ssl.enabled.protocols", "TLSv1.3", Obeyed),
    ("zookeeper.ssl.endpoint.identification.algorithm", "", Obeyed),
    ("zookeeper.ssl.keystore.location", "/other", Obeyed),
    ("zookeeper.ssl.keystore.password", "a", Obeyed),
    ("zookeeper.ssl.keystore.type", "PEM", Obeyed),
    ("zookeeper.ssl.ocsp.enable", "true", Refused),
    ("zookeeper.ssl.protocol", "TLSv1.3", Obeyed),
    ("zookeeper.ssl.truststore.location", "/other", Obeyed),
    ("zookeeper.ssl.truststore.password", "a", Obeyed),
    ("zookeeper.ssl.truststore.type", "PEM", Obeyed),
];

/// Keys with inline PEM text. Set for a listener, they override a broker-wide store file. At the same scope,
/// text and file conflict.
const PEM_TEXTS: [&str; 3] =
    ["ssl.keystore.certificate.chain", "ssl.keystore.key", "ssl.truststore.certificates"];

fn resolved(settings: &[(&str, &str)]) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
    resolve(BASE.iter().chain(settings).copied().collect(), 1)
}

/// All resolved settings that control who can connect to this broker, and how it authenticates to others.
fn effect(settings: &[(&str, &str)]) -> Result<impl PartialEq + use<>, ConfigError> {
    let (config, _) = resolved(settings)?;
    let login = (broker_credentials(&config)?, broker_token_renewal(&config)?);
    Ok((login, config.listeners, config.cluster, config.authorizer, config.delegation))
}

fn fate(name: &str, value: &str) -> Fate {
    match effect(&[(name, value)]) {
        Ok(effect_now) if effect_now == effect(&[]).unwrap() => Unused,
        Ok(_) => Obeyed,
        Err(error) => {
            let key =
                all_keys().map(|key| key.name).filter(|key| name.ends_with(key)).max_by_key(|key| key.len());
            assert!(error.to_string().contains(key.unwrap()), "{name}: {error}");
            Refused
        }
    }
}

#[test]
fn the_table_has_every_security_key() {
    // The password encoder's keys only affect dynamic settings, and have their own tests.
    let is_security = |name: &&str| scope(name).is_some() && !name.starts_with("password.encoder.");
    for name in all_keys().map(|key| key.name).filter(is_security) {
        assert!(FATES.iter().any(|(key, ..)| *key == name) || PEM_TEXTS.contains(&name), "{name}");
    }
    for (name, ..) in FATES {
        assert!(broker_key(name).is_some() && scope(name).is_some(), "{name}");
    }
}

#[test]
fn every_security_setting_is_applied_or_rejected_under_every_prefix() {
    let mut wrong = Vec::new();
    for (key, value, expected) in FATES {
        for (prefix, place) in [
            ("", Some(Scope::Broker)),
            ("listener.name.a.", Some(Scope::Listener)),
            ("listener.name.a.oauthbearer.", Some(Scope::Mechanism)),
            ("listener.name.A.", None),
            ("listener.name.a.OAUTHBEARER.", None),
        ] {
            let is_read = place.is_some() && place <= scope(key);
            let name = format!("{prefix}{key}");
            let (found, expected) = (fate(&name, value), if is_read { *expected } else { Refused });
            wrong.extend((found != expected).then(|| format!("{name}={value} is {found:?}")));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_store_is_given_as_a_file_or_as_text_but_not_both() {
    for key in PEM_TEXTS {
        assert_eq!(fate(key, "text"), Refused);
        assert_eq!(fate(&format!("listener.name.a.{key}"), "text"), Obeyed);
    }
}

#[test]
fn kafkas_defaults_are_accepted_under_every_prefix() {
    let is_set =
        |key: &&Key| BASE.iter().any(|(name, _)| *name == key.name) || key.name.contains(".inter.broker.");
    for key in all_keys().filter(|key| scope(key.name).is_some() && !is_set(key)) {
        let Some(default) = key.default else { continue };
        for prefix in ["", "listener.name.a.", "listener.name.a.oauthbearer.", "listener.name.A."] {
            assert_eq!(fate(&format!("{prefix}{}", key.name), default), Unused, "{prefix}{}", key.name);
        }
    }
}

#[test]
fn a_handler_is_accepted_only_for_its_own_mechanism() {
    let handler = "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler";
    let with = |mechanism: &str| {
        let key = format!("listener.name.a.{mechanism}.sasl.server.callback.handler.class");
        resolved(&[("sasl.enabled.mechanisms", "OAUTHBEARER,PLAIN"), (&key, handler)]).is_ok()
    };
    assert!(with("plain") && !with("oauthbearer"));
}

#[test]
fn a_setting_that_does_less_than_it_appears_to_is_reported() {
    assert_eq!(resolved(&[]).unwrap().1, [""; 0]);
    for (key, value, named) in [
        ("listener.name.c.ssl.client.auth", "requested", "no such listener"),
        ("ssl.client.auth", "required", "listener.name.a.ssl.client.auth"),
        ("listener.name.b.ssl.cipher.suites", "TLS_AES_256_GCM_SHA384,TLS_OTHER", "TLS_OTHER"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER,SCRAM-SHA-265", "SCRAM-SHA-265"),
    ] {
        let (_, warnings) = resolved(&[(key, value)]).unwrap();
        assert!(matches!(&warnings[..], [one] if one.contains(named)), "{warnings:?}");
    }
}

#[test]
fn required_client_certificates_that_would_leave_a_listener_open_prevent_startup() {
    const MAP: &str = "listener.security.protocol.map";
    let refusal = |settings: &[(&str, &str)]| resolved(settings).err().map(|error| error.to_string());
    let misnamed = ("listener.name.ssl.ssl.client.auth", "required");
    let error = refusal(&[misnamed, (MAP, "A:SASL_SSL,B:SSL,SSL:SSL")]).unwrap();
    assert!(error.contains("Add listener.name.b.ssl.client.auth=required"), "{error}");
    assert_eq!(refusal(&[misnamed, ("listener.name.b.ssl.client.auth", "none")]), None);
    assert_eq!(
        refusal(&[("listener.name.c.ssl.client.auth", "required"), (MAP, "A:SASL_SSL,B:SSL,C:SSL")]),
        None
    );
    let error =
        refusal(&[("listener.name.b.ssl.client.auth", "required"), (MAP, "A:SASL_SSL,B:PLAINTEXT")]).unwrap();
    assert!(error.contains("listener B does not use TLS"), "{error}");
}
