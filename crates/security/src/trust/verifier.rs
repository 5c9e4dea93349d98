//! Implements rustls's certificate verifier traits with the trust store, for clients and servers.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, SignatureScheme,
};

use super::certificate::Certificate;
use super::{Role, TrustStore, scheme};

/// The size limit of the list of accepted CAs, since Java clients reject handshake messages above 32 KiB.
/// Without the list, a client sends whichever certificate it has.
const HINT_BYTES_MAX: usize = 30_000;

impl TrustStore {
    /// The verifier for a client. With `checks_names`, the server's certificate must match its host name.
    pub fn server_verifier(self, checks_names: bool) -> Arc<dyn ServerCertVerifier> {
        Arc::new(ServerVerifier { store: self, checks_names })
    }

    /// The verifier for a listener. With `is_required`, a client without a certificate is rejected.
    pub fn client_verifier(self, is_required: bool) -> Arc<dyn ClientCertVerifier> {
        let first = self.by_subject.values().filter_map(|same| Certificate::parse(same.first()?).ok());
        let mut hints: Vec<DistinguishedName> =
            first.map(|one| one.x509.subject().as_raw().to_vec().into()).collect();
        if hints.iter().map(|hint| hint.as_ref().len() + 2).sum::<usize>() > HINT_BYTES_MAX {
            hints.clear();
        }
        Arc::new(ClientVerifier { store: self, hints, is_required })
    }
}

#[derive(Debug)]
struct ServerVerifier {
    store: TrustStore,
    checks_names: bool,
}

#[derive(Debug)]
struct ClientVerifier {
    store: TrustStore,
    hints: Vec<DistinguishedName>,
    is_required: bool,
}

/// The methods that both traits have.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            own: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_handshake(message, own, signed, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            own: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_handshake(message, own, signed, true)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            scheme::offered()
        }
    };
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.store.verify(own, others, Role::Server, now)?;
        if self.checks_names {
            super::host::check(&Certificate::parse(own)?, host, self.store.is_system)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.store.verify(own, others, Role::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

/// Checks that the peer holds the private key of its certificate.
fn verify_handshake(
    message: &[u8],
    own: &[u8],
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, Error> {
    let key = Certificate::parse(own)?.key()?;
    let algorithm = scheme::algorithm(signed.scheme, key.kind, is_tls13)
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    match key.verifies(algorithm, message, signed.signature()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}
