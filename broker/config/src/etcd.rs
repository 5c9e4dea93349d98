//! The connection to etcd: `etcd.*`.
//!
//! These settings fail closed. A mistyped or ineffective one could leave a broker standalone, in another cluster, or without TLS.

use std::fmt;
use std::time::Duration;

use thalweg_security::client::{TlsOptions, checks_names};
use thalweg_security::keystore::{Store, StoreKind, StoreSource};
use thalweg_security::{CipherSuites, Secret};

use crate::connect_string::server;
use crate::error::ConfigError;
use crate::keys::value::items;
use crate::keys::{all_keys, broker_key};
use crate::reader::Reader;
use crate::zookeeper_tls::store;

/// The default client port.
const PORT: u16 = 2379;

/// The longest `etcd.prefix`, in bytes. Every key of a request repeats it.
const PREFIX_BYTES_MAX: usize = 200;

/// The etcd that holds a cluster's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdConfig {
    /// Host and port of each member; at least one.
    pub endpoints: Vec<(String, u16)>,
    /// A path that begins with a slash and does not end with one.
    pub prefix: String,
    /// None for plaintext.
    pub tls: Option<TlsOptions>,
    /// The user name and password.
    pub login: Option<(String, Secret)>,
    /// `etcd.session.timeout.ms`, in whole seconds.
    pub session_timeout: Duration,
    /// `etcd.connection.timeout.ms`; None waits indefinitely.
    pub connection_timeout: Option<Duration>,
}

/// The settings that say where the metadata is.
impl fmt::Display for EtcdConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let url = |(host, port): &(String, u16)| match host.contains(':') {
            true => format!("{scheme}://[{host}]:{port}"),
            false => format!("{scheme}://{host}:{port}"),
        };
        let urls: Vec<String> = self.endpoints.iter().map(url).collect();
        write!(f, "etcd.endpoints={} with etcd.prefix={}", urls.join(","), self.prefix)
    }
}

fn refuse<T>(message: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError::Conflict(message.into()))
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<Option<EtcdConfig>, ConfigError> {
    let names = || reader.properties.iter().map(|(name, _)| name).filter(|name| name.starts_with("etcd."));
    if let Some(unknown) = names().find(|name| broker_key(name).is_none()) {
        let known: Vec<_> = all_keys().map(|key| key.name).filter(|name| name.starts_with("etcd.")).collect();
        return refuse(format!(
            "{} is not a setting. Those for etcd are {}",
            unknown.escape_debug(),
            known.join(", ")
        ));
    }
    let urls = items(&reader.text("etcd.endpoints")?.unwrap_or_default());
    if urls.is_empty() {
        return names().next().map_or(Ok(None), |name| {
            refuse(format!("{name} is present, but etcd.endpoints names no server. Set it to etcd's client URLs, or remove etcd.*"))
        });
    }
    let has_tls = names().any(|name| name.starts_with("etcd.ssl."))
        || urls.iter().any(|url| url.starts_with("https://"));
    let login = match (reader.text("etcd.username")?, reader.text("etcd.password")?) {
        (Some(name), Some(password)) => Some((name, Secret(password))),
        (None, None) => None,
        _ => return refuse("a login to etcd needs both etcd.username and etcd.password"),
    };
    let connection_timeout = reader.optional_number("etcd.connection.timeout.ms")?;
    Ok(Some(EtcdConfig {
        endpoints: urls.iter().map(|url| endpoint(url, has_tls)).collect::<Result<_, _>>()?,
        prefix: prefix(&reader.text("etcd.prefix")?.unwrap_or_default())?,
        tls: has_tls.then(|| tls(reader)).transpose()?,
        login,
        session_timeout: Duration::from_secs(reader.unsigned("etcd.session.timeout.ms")?.div_ceil(1000)),
        connection_timeout: connection_timeout.map(|ms| Duration::from_millis(ms.unsigned_abs())),
    }))
}

fn endpoint(url: &str, has_tls: bool) -> Result<(String, u16), ConfigError> {
    if url.contains('@') {
        return refuse("etcd.endpoints must not contain a login. Set etcd.username and etcd.password");
    }
    let shown = url.escape_debug();
    if has_tls && url.starts_with("http://") {
        return refuse(format!(
            "etcd.endpoints has the plaintext URL {shown}, although etcd.ssl.* or another URL asks for TLS. Use https:// for all"
        ));
    }
    let address = url.strip_prefix(if has_tls { "https://" } else { "http://" }).unwrap_or(url);
    let is_host = |host: &str| {
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c))
    };
    match server(address.trim_end_matches('/'), PORT).filter(|(host, _)| is_host(host)) {
        Some(endpoint) => Ok(endpoint),
        None => refuse(format!(
            "etcd.endpoints: '{shown}' is not http://HOST:PORT or https://HOST:PORT. Separate URLs with commas, and give a path in etcd.prefix"
        )),
    }
}

fn prefix(text: &str) -> Result<String, ConfigError> {
    let path = text.trim_end_matches('/');
    let is_printable = path.chars().all(|c| c.is_ascii_graphic());
    if path.starts_with('/') && !path.contains("//") && is_printable && path.len() <= PREFIX_BYTES_MAX {
        return Ok(path.to_owned());
    }
    refuse(format!(
        "etcd.prefix={}: expected a path such as /thalweg, of at most {PREFIX_BYTES_MAX} ASCII characters without spaces",
        text.escape_debug()
    ))
}

fn keystore(reader: &Reader<'_>) -> Result<Option<Store>, ConfigError> {
    let keystore = store(reader, "etcd.ssl.keystore")?;
    match (reader.text("etcd.ssl.key.location")?, keystore) {
        (None, keystore) => Ok(keystore),
        (Some(key), Some(chain)) if chain.kind == StoreKind::Pem => {
            let source = StoreSource::Files([&[key.into()], chain.source.files()].concat());
            Ok(Some(Store { source, ..chain }))
        }
        _ => refuse(
            "etcd.ssl.key.location needs a PEM file with the certificate chain in etcd.ssl.keystore.location",
        ),
    }
}

fn tls(reader: &Reader<'_>) -> Result<TlsOptions, ConfigError> {
    let names = checks_names(reader.raw("etcd.ssl.endpoint.identification.algorithm"));
    Ok(TlsOptions {
        keystore: keystore(reader)?,
        truststore: store(reader, "etcd.ssl.truststore")?,
        versions: (true, true),
        cipher_suites: CipherSuites::parse(""),
        checks_names: names.or_else(|error| refuse(format!("etcd.{error}")))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDPOINTS: &str = "etcd.endpoints";
    const TRUST: (&str, &str) = ("etcd.ssl.truststore.location", "/ca.crt");

    fn resolved(settings: &[(&str, &str)]) -> Result<String, String> {
        let etcd = resolve(&Reader::new(&settings.iter().copied().collect()));
        etcd.map(|etcd| etcd.unwrap().to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn endpoints_are_written_as_for_etcdctl() {
        assert_eq!(
            resolved(&[(ENDPOINTS, "a, http://b:1/,[::1]:2"), ("etcd.prefix", "/x/y/")]).unwrap(),
            "etcd.endpoints=http://a:2379,http://b:1,http://[::1]:2 with etcd.prefix=/x/y"
        );
        assert!(resolved(&[(ENDPOINTS, "a"), TRUST]).unwrap().contains("https://a"));
        assert!(resolved(&[(ENDPOINTS, "a,https://b")]).unwrap().contains("https://a"));
    }

    #[test]
    fn the_key_may_have_a_file_of_its_own() {
        let settings = [("etcd.ssl.key.location", "/tls.key"), ("etcd.ssl.keystore.location", "/tls.crt")];
        let store = keystore(&Reader::new(&settings.into_iter().collect())).unwrap().unwrap();
        assert_eq!(store.source.files(), ["/tls.key", "/tls.crt"].map(std::path::PathBuf::from));
    }

    #[test]
    fn a_mistaken_setting_stops_the_start_and_is_named() {
        for (settings, named) in [
            (&[("etcd.endpoint", "a")][..], "etcd.endpoint is not a setting"),
            (&[(ENDPOINTS, "")], "names no server"),
            (&[TRUST], "names no server"),
            (&[(ENDPOINTS, "http://a"), TRUST], "plaintext URL"),
            (&[(ENDPOINTS, "http://a,https://b")], "plaintext URL"),
            (&[(ENDPOINTS, "a:2379/kafka")], "etcd.prefix"),
            (&[(ENDPOINTS, "a b")], "commas"),
            (&[(ENDPOINTS, "a"), ("etcd.ssl.key.location", "/tls.key")], "etcd.ssl.keystore.location"),
            (&[(ENDPOINTS, "unix://a:1")], "is not http"),
            (&[(ENDPOINTS, "http://me:hunter2@a")], "etcd.password"),
            (&[(ENDPOINTS, "a"), ("etcd.password", "hunter2")], "etcd.username"),
            (&[(ENDPOINTS, "a"), ("etcd.prefix", "/")], "etcd.prefix=/"),
            (&[(ENDPOINTS, "a"), ("etcd.prefix", "/a//b")], "etcd.prefix=/"),
        ] {
            let refusal = resolved(settings).unwrap_err();
            assert!(refusal.contains(named) && !refusal.contains("hunter2"), "{refusal}");
        }
    }
}
