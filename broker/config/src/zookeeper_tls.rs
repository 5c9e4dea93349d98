//! TLS towards ZooKeeper: `zookeeper.ssl.*`, or the system properties of ZooKeeper's client that Kafka uses where a key is not set.

use thalweg_security::client::{TlsOptions, checks_names};
use thalweg_security::java_options::JavaOptions;
use thalweg_security::keystore::{Store, StoreKind, StoreSource};
use thalweg_security::{CipherSuites, Secret};

use crate::Properties;
use crate::error::ConfigError;
use crate::keys::value::items;
use crate::reader::Reader;

const NAMES: &str = "zookeeper.ssl.endpoint.identification.algorithm";

/// Each key with its system property.
const SYSTEM_PROPERTIES: [(&str, &str); 14] = [
    ("zookeeper.clientCnxnSocket", "zookeeper.clientCnxnSocket"),
    ("zookeeper.ssl.cipher.suites", "zookeeper.ssl.ciphersuites"),
    ("zookeeper.ssl.client.enable", "zookeeper.client.secure"),
    ("zookeeper.ssl.crl.enable", "zookeeper.ssl.crl"),
    ("zookeeper.ssl.enabled.protocols", "zookeeper.ssl.enabledProtocols"),
    (NAMES, "zookeeper.ssl.hostnameVerification"),
    ("zookeeper.ssl.keystore.location", "zookeeper.ssl.keyStore.location"),
    ("zookeeper.ssl.keystore.password", "zookeeper.ssl.keyStore.password"),
    ("zookeeper.ssl.keystore.type", "zookeeper.ssl.keyStore.type"),
    ("zookeeper.ssl.ocsp.enable", "zookeeper.ssl.ocsp"),
    ("zookeeper.ssl.protocol", "zookeeper.ssl.protocol"),
    ("zookeeper.ssl.truststore.location", "zookeeper.ssl.trustStore.location"),
    ("zookeeper.ssl.truststore.password", "zookeeper.ssl.trustStore.password"),
    ("zookeeper.ssl.truststore.type", "zookeeper.ssl.trustStore.type"),
];

/// Returns None if TLS to ZooKeeper is disabled.
pub(crate) fn resolve(reader: &Reader<'_>, java: &JavaOptions) -> Result<Option<TlsOptions>, ConfigError> {
    let setting = |(key, property): (&'static str, &str)| {
        let fallback = java.property(property).map(|value| match key {
            NAMES if value.eq_ignore_ascii_case("false") => "",
            NAMES => "HTTPS",
            _ => value,
        });
        Some((key, reader.raw(key).or(fallback)?))
    };
    options(&Reader::new(&SYSTEM_PROPERTIES.into_iter().filter_map(setting).collect::<Properties>()))
}

/// The ZooKeeper client class that supports TLS. Kafka requires it to be named.
const NETTY: &str = "org.apache.zookeeper.ClientCnxnSocketNetty";

fn options(reader: &Reader<'_>) -> Result<Option<TlsOptions>, ConfigError> {
    if !reader.flag("zookeeper.ssl.client.enable")? {
        return Ok(None);
    }
    if let Some(other) = reader.text("zookeeper.clientCnxnSocket")?.filter(|class| class != NETTY) {
        return Err(ConfigError::Conflict(format!(
            "zookeeper.clientCnxnSocket={other} does not support TLS, which zookeeper.ssl.client.enable requires: set {NETTY}"
        )));
    }
    for key in ["zookeeper.ssl.crl.enable", "zookeeper.ssl.ocsp.enable"] {
        if reader.flag(key)? {
            return Err(ConfigError::Conflict(format!(
                "{key}=true: checking for revoked certificates is not supported. Remove the setting, and limit \
                 zookeeper.ssl.truststore.location to the servers' own certificates"
            )));
        }
    }
    const SUITES: &str = "zookeeper.ssl.cipher.suites";
    let cipher_suites = CipherSuites::parse(&reader.text(SUITES)?.unwrap_or_default());
    let versions = cipher_suites
        .versions(versions(reader)?)
        .map_err(|why| ConfigError::Conflict(format!("{SUITES}: {why}")))?;
    let names = reader.raw(NAMES);
    let checks_names =
        checks_names(names).map_err(|error| ConfigError::Conflict(format!("zookeeper.{error}")))?;
    let (keystore, truststore) =
        (store(reader, "zookeeper.ssl.keystore")?, store(reader, "zookeeper.ssl.truststore")?);
    Ok(Some(TlsOptions { keystore, truststore, versions, cipher_suites, checks_names }))
}

/// Whether TLS 1.2 and TLS 1.3 are enabled.
fn versions(reader: &Reader<'_>) -> Result<(bool, bool), ConfigError> {
    const VERSIONS: &str = "zookeeper.ssl.enabled.protocols";
    let Some(enabled) = reader.text(VERSIONS)?.map(|text| items(&text)) else {
        let protocol = reader.text("zookeeper.ssl.protocol")?.unwrap_or_default();
        return Ok((!protocol.eq_ignore_ascii_case("TLSv1.3"), true));
    };
    let has = |version: &str| enabled.iter().any(|one| one == version);
    match (has("TLSv1.2"), has("TLSv1.3")) {
        (false, false) => Err(ConfigError::Conflict(format!("{VERSIONS} must include TLSv1.2 or TLSv1.3"))),
        versions => Ok(versions),
    }
}

/// The store at `NAME.location`, with its related settings.
pub(crate) fn store(reader: &Reader<'_>, name: &str) -> Result<Option<Store>, ConfigError> {
    let text = |what: &str| reader.text(&format!("{name}.{what}"));
    let Some(path) = text("location")? else { return Ok(None) };
    // Without a type, the file extension decides.
    let kind = match text("type")?.unwrap_or_default().to_uppercase().as_str() {
        "PEM" => StoreKind::Pem,
        "" if path.ends_with(".pem") || path.ends_with(".crt") => StoreKind::Pem,
        "" | "JKS" | "JCEKS" | "PKCS12" => StoreKind::Java,
        other => {
            let key = format!("{name}.type");
            return Err(ConfigError::Conflict(format!(
                "{key}={other}: the store type must be PEM, JKS or PKCS12"
            )));
        }
    };
    let password = text("password")?.map(Secret);
    Ok(Some(Store { kind, source: StoreSource::File(path.into()), key_password: password.clone(), password }))
}

#[cfg(test)]
mod tests {
    use super::{JavaOptions, Reader, StoreSource};
    use crate::resolve;

    #[test]
    fn system_properties_apply_if_a_key_is_not_set() {
        let java = "-Dzookeeper.client.secure=true -Dzookeeper.ssl.trustStore.location=/java \
                    -Dzookeeper.ssl.hostnameVerification=false";
        let of = |settings: &[(&str, &str)]| {
            super::resolve(&Reader::new(&settings.iter().copied().collect()), &JavaOptions(java.to_owned()))
                .unwrap()
        };
        let tls = of(&[]).unwrap();
        assert!(!tls.checks_names && tls.truststore.unwrap().source == StoreSource::File("/java".into()));
        assert_eq!(of(&[("zookeeper.ssl.client.enable", "false")]), None);
    }

    #[test]
    fn zookeeper_tls_options_follow_the_settings() {
        let of = |settings: &[(&str, &str)]| {
            resolve(settings.iter().copied().collect(), 1).map(|(config, _)| config.cluster.zookeeper_tls)
        };
        let enabled = ("zookeeper.ssl.client.enable", "true");
        let trust = ("zookeeper.ssl.truststore.location", "/trust.pem");
        assert_eq!(of(&[trust]).unwrap(), None);
        let tls =
            of(&[enabled, trust, ("zookeeper.ssl.endpoint.identification.algorithm", "")]).unwrap().unwrap();
        assert!(!tls.checks_names && tls.keystore.is_none() && tls.versions == (true, true));
        assert_eq!(tls.truststore.unwrap().kind, super::StoreKind::Pem);
        for (key, value) in [
            ("zookeeper.clientCnxnSocket", "org.apache.zookeeper.ClientCnxnSocketNIO"),
            ("zookeeper.ssl.enabled.protocols", "TLSv1"),
            ("zookeeper.ssl.endpoint.identification.algorithm", "http"),
        ] {
            let error = of(&[enabled, (key, value)]).unwrap_err().to_string();
            assert!(error.contains(key), "{error}");
        }
    }
}
