//! The server side of TLS: a listener's key, its truststore and the handshakes with its clients.

use std::sync::Arc;

use rustls::version::{TLS12, TLS13};
use rustls::{Connection, ServerConfig, ServerConnection, SupportedProtocolVersion};
use thalweg_config::{BrokerConfig, ClientCertificate, Listener, TlsSettings};
use thalweg_engine_core::io::KernelTls;
use thalweg_engine_core::reactor::Socket;
use thalweg_runtime::BlockingWorker;
use thalweg_security::keystore::{Keys, StoreError};
use thalweg_security::trust::TrustStore;

use super::fitness::Requirements;
use super::handshake::{self, HandshakeError};
use super::renewal::Reloadable;
use super::{Transport, subject};

/// Why the TLS settings cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Config(String),
}

/// The server side of TLS for one listener. Its key and certificates may be replaced at runtime.
pub struct Acceptor {
    config: Reloadable<ServerConfig>,
    kernel: Arc<KernelTls>,
    /// With SASL the principal comes from the login, so the mapping rules do not apply to a client's certificate.
    has_sasl: bool,
}

impl Acceptor {
    /// Builds an acceptor for each listener of the broker; None for a listener without TLS.
    ///
    /// # Errors
    /// The error of the first listener whose settings cannot be used, with its name.
    pub fn all(config: &BrokerConfig, is_in_cluster: bool) -> Result<Vec<Option<Acceptor>>, TlsError> {
        let is_used = config.kernel_tls && config.listeners.iter().any(|listener| listener.tls.is_some());
        let kernel = Arc::new(if is_used { KernelTls::probe() } else { KernelTls::default() });
        if is_used && kernel.is_absent() {
            tracing::warn!(
                "tls.kernel.enable: kernel TLS is not available, so the broker encrypts in user space. Run `modprobe tls` and \
                 restart the broker to use it"
            );
        }
        let one = |listener: &Listener| -> Result<Option<Acceptor>, TlsError> {
            let Some(settings) = listener.tls.clone() else { return Ok(None) };
            let what = format!("listener {}", listener.name);
            let host = listener
                .advertised
                .clone()
                .and_then(|(host, _)| host)
                .filter(|_| !settings.allows_alternative_name_change);
            let shares_trust =
                is_in_cluster && listener.name == config.listeners[config.inter_broker_listener].name;
            let config = Reloadable::new(what, settings, Requirements { host, shares_trust }, server_config)?;
            Ok(Some(Acceptor { config, kernel: Arc::clone(&kernel), has_sasl: listener.sasl.is_some() }))
        };
        config.listeners.iter().map(one).collect()
    }

    /// Reloads the keystore and truststore if they have changed.
    pub fn refresh(&self) {
        self.config.refresh();
    }

    /// The TLS configuration for new connections.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.config.current()
    }

    /// The certificate that is presented to clients, in DER.
    pub fn certificate(&self) -> Vec<u8> {
        self.config.certificate()
    }

    /// When that certificate is valid, in seconds since 1970.
    pub fn validity(&self) -> Option<std::ops::Range<i64>> {
        let der = self.certificate();
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
        Some(parsed.validity().not_before.timestamp()..parsed.validity().not_after.timestamp())
    }

    /// Performs the TLS handshake with a client.
    ///
    /// # Errors
    /// Why the handshake failed. The client receives a TLS alert.
    pub async fn accept(&self, socket: Socket, worker: &BlockingWorker) -> Result<Transport, String> {
        let session = ServerConnection::new(self.config.current()).map_err(|error| error.to_string())?;
        let describe = |error: HandshakeError| error.to_string();
        let received = handshake::receive(&socket).await.map_err(describe)?;
        if received.first() != Some(&HANDSHAKE) {
            return Err(
                "no TLS handshake received: set the client's security.protocol to match this listener"
                    .to_owned(),
            );
        }
        // The worker has the lowest priority, so handshakes cannot starve requests.
        let established =
            handshake::complete(socket, session.into(), received, Some(worker)).await.map_err(describe)?;
        let name = if self.has_sasl { None } else { principal(&established.session, &self.config.settings)? };
        Transport::encrypted(established, name, &self.kernel)
            .map_err(|error| format!("failed to enable kernel TLS: {error}"))
    }
}

fn server_config(settings: &TlsSettings) -> Result<ServerConfig, TlsError> {
    let keys = Keys::load(&settings.keystore)?;
    let mut versions: Vec<&'static SupportedProtocolVersion> = Vec::new();
    versions.extend(settings.versions.0.then_some(&TLS12));
    versions.extend(settings.versions.1.then_some(&TLS13));
    let builder = ServerConfig::builder_with_provider(Arc::new(settings.cipher_suites.provider()))
        .with_protocol_versions(&versions)
        .map_err(|error| TlsError::Config(error.to_string()))?;
    let asks =
        settings.truststore.as_ref().filter(|_| settings.client_certificate != ClientCertificate::None);
    let builder = match asks {
        None => builder.with_no_client_auth(),
        Some(truststore) => {
            let is_required = settings.client_certificate == ClientCertificate::Required;
            builder.with_client_cert_verifier(TrustStore::load(truststore)?.client_verifier(is_required))
        }
    };
    let mut config = builder.with_cert_resolver(Arc::new(keys));
    if asks.is_some() {
        // A resumed session is not verified again and renews its tickets, so it would outlive the client's certificate.
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    // Kernel TLS needs the session keys.
    config.enable_secret_extraction = true;
    Ok(config)
}

/// The principal of a client that has presented a certificate.
fn principal(session: &Connection, settings: &TlsSettings) -> Result<Option<String>, String> {
    let Some(own) = session.peer_certificates().and_then(|chain| chain.first()) else { return Ok(None) };
    let name = subject::of(own).ok_or("the client's certificate has no readable subject")?;
    let principal = settings.principals.apply(&name);
    principal
        .map(Some)
        .ok_or_else(|| format!("no rule of ssl.principal.mapping.rules applies to {}", name.escape_debug()))
}

/// The first byte that a TLS client sends: the content type of a handshake record.
const HANDSHAKE: u8 = 22;

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;
    use std::time::{Duration, SystemTime};

    use rustls::pki_types::UnixTime;

    use super::super::fitness::Fitness;
    use super::super::renewal::Stores;
    use super::*;

    /// Writes a key with its certificate to `NAME.pem`.
    fn issue(dir: &Path, name: &str, options: &str) {
        let words = format!(
            "req -x509 -config /dev/null -newkey ed25519 -noenc -keyout {name}.pem -out {name}.pem -subj /CN={name} {options}"
        );
        let done = Command::new("openssl").args(words.split_whitespace()).current_dir(dir).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        // The file system's clock is too coarse to tell two of these apart.
        std::fs::File::open(dir.join(format!("{name}.pem")))
            .unwrap()
            .set_modified(SystemTime::now())
            .unwrap();
    }

    fn renew(dir: &Path, authority: &str, host: &str) {
        issue(dir, "broker", &format!("-days 2 -CA {authority}.pem -addext subjectAltName=DNS:{host}"));
    }

    fn acceptor(dir: &Path, is_in_cluster: bool, allows_names: &str) -> Acceptor {
        for name in ["trusted", "other"] {
            issue(dir, name, "-addext basicConstraints=critical,CA:TRUE");
        }
        renew(dir, "trusted", "one.example");
        let [keys, trusted] = ["broker.pem", "trusted.pem"].map(|name| dir.join(name).display().to_string());
        let file = [
            ("listeners", "SSL://127.0.0.1:1"),
            ("advertised.listeners", "SSL://one.example:1"),
            ("security.inter.broker.protocol", "SSL"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &keys),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &trusted),
            ("ssl.allow.san.changes", allows_names),
        ];
        let config = thalweg_config::resolve(file.into_iter().collect(), 1).unwrap().0;
        Acceptor::all(&config, is_in_cluster).unwrap().remove(0).unwrap()
    }

    #[test]
    fn a_renewal_that_would_lock_out_clients_or_brokers_is_not_loaded() {
        for (is_in_cluster, allows_names, authority, host, is_loaded) in [
            (true, "false", "trusted", "*.example", true),
            (true, "false", "trusted", "two.example", false),
            (true, "true", "trusted", "two.example", true),
            (true, "false", "other", "one.example", false),
            (false, "false", "other", "one.example", true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let acceptor = acceptor(dir.path(), is_in_cluster, allows_names);
            let before = acceptor.certificate();
            renew(dir.path(), authority, host);
            acceptor.refresh();
            assert_eq!(acceptor.certificate() != before, is_loaded, "{authority}, {host}");
        }
    }

    #[test]
    fn an_expired_renewal_is_refused_and_a_new_trust_store_alone_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let settings = acceptor(dir.path(), true, "false").config.settings;
        let in_days = |days: u64| {
            let now =
                UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() + days * 86_400));
            Fitness::of(settings.stores(), &Requirements { host: None, shares_trust: true }, now)
        };
        let current = in_days(0);
        std::fs::copy(dir.path().join("other.pem"), dir.path().join("trusted.pem")).unwrap();
        assert_eq!(current.check_successor(&in_days(0)), Ok(()));
        renew(dir.path(), "trusted", "one.example");
        assert!(current.check_successor(&in_days(3)).unwrap_err().contains("expired on"));
    }
}
