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
    pub fn all(config: &BrokerConfig) -> Result<Vec<Option<Acceptor>>, TlsError> {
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
            let config = Reloadable::new(what, settings, server_config)?;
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
    pub fn certificate(&self) -> Arc<Vec<u8>> {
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
