//! Security keys that restrict what is used or name a Java class, and those that Kafka added after 3.2.0.
//! They continue the table of [`broker_keys`](crate::keys::broker_keys). Each is enforced, or accepts only
//! the values of [`thalweg_security::builtin`].

use crate::keys::key::{Check, Key, Kind};

const NO_CLASS: &str = "Java classes cannot be loaded, so the broker refuses to start with any value.";
const KAFKAS_CLASS: &str =
    "Only Kafka's own classes, whose behavior is built in. The broker refuses to start with any other.";
const JAVAS_ALGORITHM: &str =
    "Only the JDK's own values, which have no effect. The broker refuses to start with any other.";
const NO_ASSERTION: &str =
    "Client assertions are not supported, so the broker refuses to start with any value.";
const OF_ASSERTION: &str = "Applies only to client assertions, which are not supported.";
const NO_REVOCATION: &str =
    "Revocation is not checked, so a broker that uses TLS with ZooKeeper refuses to start if this is true.";

/// The keys of Kafka 3.2.0, sorted by name.
#[rustfmt::skip]
static KEYS: &[Key] = &[
    Key::new("alter.config.policy.class.name", Kind::Class, None, NO_CLASS),
    Key::new("client.quota.callback.class", Kind::Class, None, NO_CLASS),
    Key::new("controller.listener.names", Kind::String, None, "Listeners of a KRaft controller. They are not opened."),
    Key::new("create.topic.policy.class.name", Kind::Class, None, NO_CLASS),
    Key::new("principal.builder.class", Kind::Class, Some("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"), KAFKAS_CLASS),
    Key::new("sasl.client.callback.handler.class", Kind::Class, None, KAFKAS_CLASS),
    Key::new("sasl.login.class", Kind::Class, None, KAFKAS_CLASS),
    Key::new("security.providers", Kind::String, None, NO_CLASS),
    Key::new("ssl.cipher.suites", Kind::List, Some(""), "The cipher suites that may be used, by their Java names; empty allows all. A TLS version without a suite is disabled."),
    Key::new("ssl.engine.factory.class", Kind::Class, None, KAFKAS_CLASS),
    Key::new("ssl.keymanager.algorithm", Kind::String, Some("SunX509"), JAVAS_ALGORITHM),
    Key::new("ssl.protocol", Kind::String, Some("TLSv1.3"), "One of Java's protocol names. As in Kafka, ssl.enabled.protocols decides which versions are used."),
    Key::new("ssl.provider", Kind::String, None, JAVAS_ALGORITHM),
    Key::new("ssl.secure.random.implementation", Kind::String, None, JAVAS_ALGORITHM),
    Key::new("ssl.trustmanager.algorithm", Kind::String, Some("PKIX"), JAVAS_ALGORITHM),
    Key::new("zookeeper.ssl.cipher.suites", Kind::List, None, "Like ssl.cipher.suites, for connections to ZooKeeper."),
    Key::new("zookeeper.ssl.crl.enable", Kind::Boolean, Some("false"), NO_REVOCATION),
    Key::new("zookeeper.ssl.ocsp.enable", Kind::Boolean, Some("false"), NO_REVOCATION),
    Key::new("zookeeper.ssl.protocol", Kind::String, Some("TLSv1.2"), "Without zookeeper.ssl.enabled.protocols, TLSv1.3 allows only that version towards ZooKeeper."),
];

/// The keys of later versions up to Kafka 4.4.0, sorted by name. They are described only if they are set.
#[rustfmt::skip]
static LATER_KEYS: &[Key] = &[
    Key::new("sasl.oauthbearer.allow.unverified.audience", Kind::Boolean, Some("false"), "Without sasl.oauthbearer.expected.audience: true accepts tokens for any audience, with false the broker refuses to start."),
    Key::new("sasl.oauthbearer.allow.unverified.issuer", Kind::Boolean, Some("false"), "Without sasl.oauthbearer.expected.issuer: true accepts tokens of any issuer, with false the broker refuses to start."),
    Key::new("sasl.oauthbearer.assertion.algorithm", Kind::String, Some("RS256"), OF_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.claim.aud", Kind::String, None, OF_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.claim.exp.seconds", Kind::Int, Some("300"), OF_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.claim.iss", Kind::String, None, NO_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.claim.jti.include", Kind::Boolean, Some("false"), OF_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.claim.nbf.seconds", Kind::Int, Some("60"), OF_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.claim.sub", Kind::String, None, OF_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.file", Kind::String, None, NO_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.private.key.file", Kind::String, None, NO_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.private.key.passphrase", Kind::Password, None, OF_ASSERTION),
    Key::new("sasl.oauthbearer.assertion.template.file", Kind::String, None, OF_ASSERTION),
    Key::new("sasl.oauthbearer.client.credentials.client.id", Kind::String, None, "The client id with which this broker requests its tokens, in place of the login module's clientId."),
    Key::new("sasl.oauthbearer.client.credentials.client.secret", Kind::Password, None, "The client secret with which this broker requests its tokens, in place of the login module's clientSecret."),
    Key::new("sasl.oauthbearer.jwt.retriever.class", Kind::Class, Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"), KAFKAS_CLASS),
    Key::new("sasl.oauthbearer.jwt.validator.class", Kind::Class, Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"), KAFKAS_CLASS),
    Key::new("sasl.oauthbearer.scope", Kind::String, None, "The scope that this broker requests for its tokens, in place of the login module's scope."),
    Key::new("sasl.server.max.receive.size", Kind::Int, Some("524288"), "The maximum size of a request from a client that has not authenticated. With -1, socket.request.max.bytes applies.").check(Check::MinusOneOrMin(1)),
    Key::new("ssl.allow.dn.changes", Kind::Boolean, Some("false"), "Whether a dynamic update may install a certificate with a different subject."),
    Key::new("ssl.allow.san.changes", Kind::Boolean, Some("false"), "Whether a dynamic update may install a certificate that lacks some of the subject alternative names, and a changed file one that lacks the advertised host."),
];

pub(crate) fn all() -> impl Iterator<Item = &'static Key> {
    KEYS.iter().chain(LATER_KEYS)
}

/// Whether Kafka 3.2.0 lacks this key.
pub(crate) fn is_later(name: &str) -> bool {
    name == "early.start.listeners" || LATER_KEYS.iter().any(|key| key.name == name)
}
