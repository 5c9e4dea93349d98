//! How a run connects to its brokers: the listener's security settings, and the host names that their
//! certificates must have.
//!
//! The rest of the program identifies brokers by socket address, so this module remembers the host name of
//! each address.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use thalweg_security::client::{Security, Stream, is_key};
use thalweg_security::{Protocol, placeholder};

use crate::wire::encode::CLIENT_ID;

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct Access {
    security: Security,
    hosts: Mutex<HashMap<SocketAddr, String>>,
    /// The SASL session lifetime that the brokers report; 0 if it is unlimited.
    lifetime_ms: AtomicU64,
}

/// Warns of settings other than security ones. They are ignored: only options describe the load, so that a
/// result records all of it.
fn unused_warning(settings: &BTreeMap<String, String>) -> Option<String> {
    let is_unused = |name: &str| !is_key(name) && !placeholder::is_key(name) && name != "security.providers";
    let unused = settings.iter().filter(|(name, _)| is_unused(name));
    let names: Vec<&str> = unused.map(|(name, value)| thalweg_properties::shown_key(name, value)).collect();
    (!names.is_empty())
        .then(|| format!("only security settings are read, so these have no effect: {}", names.join(", ")))
}

impl Access {
    /// Reads the security settings from a Kafka client properties file; plaintext without a file. The error
    /// is a message for the user.
    pub fn of(file: Option<&Path>) -> Result<Access, String> {
        let Some(path) = file else { return Ok(Access::default()) };
        let failed = |why: &dyn std::fmt::Display| format!("--command-config {}: {why}", path.display());
        let bytes = std::fs::read(path).map_err(|error| failed(&error))?;
        let found = thalweg_properties::decode(&bytes).map_err(|error| failed(&error))?;
        let mut settings: BTreeMap<_, _> =
            found.into_iter().map(|setting| (setting.key, setting.value)).collect();
        let resolved = placeholder::resolve(&mut settings).map_err(|error| failed(&error))?;
        let security =
            Security::of(&settings).map_err(|error| failed(&resolved.redact(&error.to_string())))?;
        if let Some(warning) = unused_warning(&settings) {
            try_eprintln!("warning: {}", failed(&warning));
        }
        Ok(Access { security, ..Access::default() })
    }

    pub fn protocol(&self) -> Protocol {
        self.security.protocol()
    }

    /// The name of the SASL mechanism, if clients authenticate.
    pub fn mechanism(&self) -> Option<&'static str> {
        self.security.credentials().map(|credentials| credentials.mechanism.name())
    }

    /// After this time a broker closes connections that do not re-authenticate (`connections.max.reauth.ms`).
    pub fn lifetime(&self) -> Option<Duration> {
        Some(self.lifetime_ms.load(Ordering::Relaxed)).filter(|millis| *millis > 0).map(Duration::from_millis)
    }

    /// Records that `address` (`HOST:PORT`) resolved to the socket addresses in `found`.
    pub fn name(&self, address: &str, found: &[SocketAddr]) {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.extend(found.iter().map(|address| (*address, host.to_owned())));
    }

    /// Every broker address that this run has resolved, from `--bootstrap-server` or from metadata.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    fn host(&self, address: SocketAddr) -> String {
        let hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.get(&address).cloned().unwrap_or_else(|| address.ip().to_string())
    }

    /// Opens a connection that is ready for requests. This call blocks.
    pub fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        self.connect_within(address, REPLY_TIMEOUT)
    }

    /// As [`Access::connect`], with `timeout` for each response.
    pub fn connect_within(&self, address: SocketAddr, timeout: Duration) -> io::Result<Stream> {
        let socket = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT.min(timeout))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        let (stream, lifetime) = Stream::open(socket, &self.host(address), &self.security, CLIENT_ID)?;
        let millis = lifetime.map_or(0, |lifetime| lifetime.as_millis() as u64);
        self.lifetime_ms.store(millis, Ordering::Relaxed);
        Ok(stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_address_keeps_the_host_name_it_was_resolved_from() {
        let access = Access::default();
        let (four, six) = ("127.0.0.1:9".parse().unwrap(), "[::1]:9".parse().unwrap());
        access.name("broker.example:9", &[four]);
        access.name("[::1]:9", &[six]);
        assert_eq!([access.host(four), access.host(six)], ["broker.example", "::1"]);
        assert_eq!(access.host("127.0.0.2:9".parse().unwrap()), "127.0.0.2");
    }

    #[test]
    fn errors_in_the_properties_file_include_the_file_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("client.properties");
        assert!(Access::of(Some(&path)).unwrap_err().contains("client.properties"));
        std::fs::write(&path, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n").unwrap();
        let error = Access::of(Some(&path)).unwrap_err();
        assert!(error.contains("client.properties") && error.contains("sasl.jaas.config"), "{error}");
        std::fs::write(&path, "ssl.key.password=${file:/secrets:key}\n").unwrap();
        assert!(Access::of(Some(&path)).unwrap_err().contains("config.providers"));
        assert_eq!(Access::of(None).unwrap().protocol(), Protocol::Plaintext);
    }

    #[test]
    fn keys_that_are_not_about_security_are_named_in_a_warning() {
        let warning =
            |keys: [&str; 2]| unused_warning(&keys.map(|key| (key.to_string(), String::new())).into());
        assert!(warning(["security.protocol", "linger.ms"]).unwrap().ends_with("no effect: linger.ms"));
        assert_eq!(warning(["security.protocol", "config.providers"]), None);
    }
}
