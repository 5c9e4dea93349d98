//! A TLS client and server for tests. The client trusts any certificate.

use std::sync::Arc;

use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, ServerConfig, ServerConnection,
    SignatureScheme, SupportedCipherSuite,
};
use thalweg_security::provider;

#[derive(Debug)]
struct TrustAll;

impl ServerCertVerifier for TrustAll {
    fn verify_server_cert(
        &self,
        _shown: &CertificateDer<'_>,
        _others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _shown: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _shown: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}

/// Every cipher suite that a server with an ECDSA key supports.
pub(super) fn suites() -> Vec<SupportedCipherSuite> {
    let mut suites = provider().cipher_suites;
    suites.retain(|suite| !format!("{:?}", suite.suite()).contains("RSA"));
    suites
}

/// A client and a server that support only this suite.
pub(super) fn sides(suite: SupportedCipherSuite) -> (ClientConnection, ServerConnection) {
    let provider = Arc::new(CryptoProvider { cipher_suites: vec![suite], ..provider() });
    let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new()).unwrap();
    let key = PrivatePkcs8KeyDer::from(key.as_ref().to_vec()).into();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let shown = CertifiedKey::new(vec![CertificateDer::from(vec![0])], key);
    let server =
        ServerConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&[suite.version()]);
    let mut server =
        server.unwrap().with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(shown)));
    server.enable_secret_extraction = true;
    let client =
        ClientConfig::builder_with_provider(provider).with_protocol_versions(&[suite.version()]).unwrap();
    let client =
        client.dangerous().with_custom_certificate_verifier(Arc::new(TrustAll)).with_no_client_auth();
    let name = ServerName::try_from("localhost").unwrap();
    (ClientConnection::new(Arc::new(client), name).unwrap(), ServerConnection::new(Arc::new(server)).unwrap())
}
