//! Settings that select a Java class or an implementation. Classes cannot be loaded here, so each setting
//! accepts only the values that name a built-in implementation, or an empty value.

/// The package of Kafka's security classes. A leading dot in [`CHOICES`] abbreviates it.
const PACKAGE: &str = "org.apache.kafka.common.security";

const PROTOCOLS: &[&str] = &["TLSv1.3", "TLSv1.2", "TLS", "TLSv1.1", "TLSv1", "SSL", "SSLv3", "Default"];

/// The accepted values, sorted by key. A Java algorithm name is listed if it accepts the same peers as this
/// implementation.
const CHOICES: &[(&str, &[&str])] = &[
    ("alter.config.policy.class.name", &[]),
    ("client.quota.callback.class", &[]),
    ("create.topic.policy.class.name", &[]),
    ("principal.builder.class", &[".authenticator.DefaultKafkaPrincipalBuilder"]),
    (
        "sasl.client.callback.handler.class",
        &[
            ".authenticator.SaslClientCallbackHandler",
            ".oauthbearer.internals.OAuthBearerSaslClientCallbackHandler",
            ".kerberos.KerberosClientCallbackHandler",
        ],
    ),
    (
        "sasl.login.callback.handler.class",
        &[
            ".oauthbearer.OAuthBearerLoginCallbackHandler",
            ".oauthbearer.secured.OAuthBearerLoginCallbackHandler",
            ".oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
            ".authenticator.AbstractLogin$DefaultLoginCallbackHandler",
        ],
    ),
    (
        "sasl.login.class",
        &[
            ".authenticator.DefaultLogin",
            ".oauthbearer.internals.OAuthBearerRefreshingLogin",
            ".kerberos.KerberosLogin",
        ],
    ),
    ("sasl.oauthbearer.assertion.claim.iss", &[]),
    ("sasl.oauthbearer.assertion.file", &[]),
    ("sasl.oauthbearer.assertion.private.key.file", &[]),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &[
            ".oauthbearer.DefaultJwtRetriever",
            ".oauthbearer.ClientCredentialsJwtRetriever",
            ".oauthbearer.FileJwtRetriever",
        ],
    ),
    (
        "sasl.oauthbearer.jwt.validator.class",
        &[
            ".oauthbearer.DefaultJwtValidator",
            ".oauthbearer.BrokerJwtValidator",
            ".oauthbearer.ClientJwtValidator",
        ],
    ),
    (
        "sasl.server.callback.handler.class",
        &[
            ".oauthbearer.OAuthBearerValidatorCallbackHandler",
            ".oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
            ".oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
            ".plain.internals.PlainServerCallbackHandler",
            ".scram.internals.ScramServerCallbackHandler",
            ".authenticator.SaslServerCallbackHandler",
        ],
    ),
    ("security.providers", &[]),
    ("ssl.engine.factory.class", &[".ssl.DefaultSslEngineFactory", ".ssl.CommonNameLoggingSslEngineFactory"]),
    ("ssl.keymanager.algorithm", &["SunX509", "PKIX", "NewSunX509"]),
    // This only names Java's SSLContext. The TLS versions come from ssl.enabled.protocols, regardless of this value.
    ("ssl.protocol", PROTOCOLS),
    ("ssl.provider", &["SunJSSE"]),
    (
        "ssl.secure.random.implementation",
        &["NativePRNG", "NativePRNGBlocking", "NativePRNGNonBlocking", "DRBG", "SHA1PRNG"],
    ),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"]),
    ("zookeeper.ssl.protocol", PROTOCOLS),
];

/// Checks the `value` of `key`, which must have no listener prefix. Keys that do not select an implementation
/// always pass.
///
/// # Errors
/// Why the value is unsupported, and what to set instead.
pub fn check(key: &str, value: &str) -> Result<(), String> {
    let Some((_, choices)) = CHOICES.iter().find(|(name, _)| *name == key) else { return Ok(()) };
    let value = value.trim();
    let is_chosen = |choice: &&str| match choice.starts_with('.') {
        true => value.strip_prefix(PACKAGE) == Some(choice),
        false => value.eq_ignore_ascii_case(choice),
    };
    if value.is_empty() || choices.iter().any(is_chosen) {
        return Ok(());
    }
    let cause = match key {
        _ if key.contains(".assertion.") => "client assertions are not supported, only a client secret",
        _ if key.ends_with(".protocol") => "this protocol is not supported",
        _ => "Java classes cannot be loaded, and ignoring this one would be unsafe",
    };
    Err(match choices.first() {
        None => format!("{cause}. Remove the setting"),
        Some(class) if class.starts_with('.') => {
            format!(
                "{cause}. Remove the setting, or name one of Kafka's own classes, such as {PACKAGE}{class}"
            )
        }
        Some(_) => format!("{cause}. Remove the setting, or use one of {}", choices.join(", ")),
    })
}
