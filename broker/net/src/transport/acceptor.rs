//! TLS of a listener: its key, whom it believes, and the handshakes with its clients, a few at a time.

use std::sync::Arc;

use rustls::version::{TLS12, TLS13};
use rustls::{Connection, ServerConfig, ServerConnection, SupportedProtocolVersion};
use thalweg_config::{BrokerConfig, ClientCertificate, Listener, TlsSettings};
use thalweg_engine::io::KernelTls;
use thalweg_engine::reactor::Socket;
use thalweg_runtime::BlockingWorker;
use thalweg_security::keystore::{Keys, StoreError};
use thalweg_security::trust::TrustStore;

use super::handshake::{self, HandshakeError};
use super::renewal::Renewed;
use super::{Transport, subject};

/// Why a listener cannot speak TLS.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Config(String),
}

/// One listener's side of TLS. Its key and certificates may be replaced while it runs.
pub struct Acceptor {
    config: Renewed<ServerConfig>,
    kernel: Arc<KernelTls>,
    /// The principal then comes from the login, so the mapping rules do not apply to a client's certificate.
    has_sasl: bool,
}

impl Acceptor {
    /// For every listener of the broker; None for one without TLS.
    ///
    /// # Errors
    /// The first listener that cannot, with its name.
    pub fn all(config: &BrokerConfig) -> Result<Vec<Option<Acceptor>>, TlsError> {
        let is_used = config.kernel_tls && config.listeners.iter().any(|listener| listener.tls.is_some());
        let kernel = Arc::new(if is_used { KernelTls::ask() } else { KernelTls::default() });
        if is_used && kernel.is_absent() {
            tracing::warn!(
                "tls.kernel.enable: this kernel cannot encrypt, so the server does. `modprobe tls` before a start changes that"
            );
        }
        let one = |listener: &Listener| -> Result<Option<Acceptor>, TlsError> {
            let Some(settings) = listener.tls.clone() else { return Ok(None) };
            let what = format!("listener {}", listener.name);
            let config = Renewed::new(what, settings, server_config)?;
            Ok(Some(Acceptor { config, kernel: Arc::clone(&kernel), has_sasl: listener.sasl.is_some() }))
        };
        config.listeners.iter().map(one).collect()
    }

    /// Reloads files that were written since.
    pub fn refresh(&self) {
        self.config.refresh();
    }

    /// What new connections get.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.config.current()
    }

    /// The certificate that they are shown, in DER.
    pub fn certificate(&self) -> Arc<Vec<u8>> {
        self.config.certificate()
    }

    /// Shakes hands with a client.
    ///
    /// # Errors
    /// What is wrong with it, as a sentence; the client is told by an alert.
    pub async fn accept(&self, socket: Socket, worker: &BlockingWorker) -> Result<Transport, String> {
        let session = ServerConnection::new(self.config.current()).map_err(|error| error.to_string())?;
        let said = |error: HandshakeError| error.to_string();
        let heard = handshake::listen(&socket).await.map_err(said)?;
        if heard.first() != Some(&HANDSHAKE) {
            return Err(
                "no TLS handshake: set security.protocol in the client as the listener has it".to_owned()
            );
        }
        // Requests go first, however many shake hands.
        let agreed = handshake::agree(socket, session.into(), heard, Some(worker)).await.map_err(said)?;
        let name = if self.has_sasl { None } else { principal(&agreed.session, &self.config.settings)? };
        Transport::encrypted(agreed, name, &self.kernel)
            .map_err(|error| format!("the kernel cannot go on: {error}"))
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
    // The kernel is given the keys.
    config.enable_secret_extraction = true;
    Ok(config)
}

/// What a client is called that has shown a certificate.
fn principal(session: &Connection, settings: &TlsSettings) -> Result<Option<String>, String> {
    let Some(own) = session.peer_certificates().and_then(|chain| chain.first()) else { return Ok(None) };
    let name = subject::of(own).ok_or("the client's certificate has no readable subject")?;
    let called = settings.principals.apply(&name);
    called
        .map(Some)
        .ok_or_else(|| format!("no rule of ssl.principal.mapping.rules applies to {}", name.escape_debug()))
}

/// The first byte of a client that speaks TLS.
const HANDSHAKE: u8 = 22;
