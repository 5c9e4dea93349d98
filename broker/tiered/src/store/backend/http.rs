//! The HTTP client for S3 and for the services that have its credentials.
//!
//! It gets its own TLS configuration, because the default one needs a process-wide provider, and that choice belongs to
//! the program that embeds the broker. It follows no redirect, so it contacts only the hosts that are configured.

use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::Url;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use thalweg_config::tiered::S3Config;
use thalweg_security::keystore::{Store, StoreKind, StoreSource};
use thalweg_security::trust::{TrustStore, Untrusted};

use super::bounds;

pub(super) type AnyError = Box<dyn Error + Send + Sync>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Server {
    Store,
    Sts,
    /// A source of credentials on this machine's link, where a proxy cannot reach it.
    LinkLocal,
}

/// A client for the server at `url`. Its caller times the requests out.
pub(super) fn client(url: &Url, config: &S3Config, server: Server) -> Result<reqwest::Client, String> {
    let is_https = url.scheme() == "https";
    let mut builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls(is_https, config, server)?)
        .user_agent(concat!("thalweg/", env!("CARGO_PKG_VERSION")))
        .https_only(is_https)
        .http1_only()
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(bounds::CONNECT_TIMEOUT)
        // Its default would overrule the configured timeouts.
        .tcp_user_timeout(None)
        .pool_idle_timeout(bounds::IDLE_TIMEOUT)
        .pool_max_idle_per_host(bounds::READS.requests + bounds::WRITES.requests);
    if server == Server::LinkLocal || is_loopback(url) {
        builder = builder.no_proxy();
    }
    builder.build().map_err(|error| format!("Failed to create the client for S3: {error}"))
}

/// The client with which `object_store` fetches credentials.
#[derive(Clone, Debug)]
pub(super) struct Connector(pub(super) reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// `object_store` reads a response whole, into a buffer of whatever size the server announces.
impl HttpService for Connector {
    // The signature that `async_trait` generates.
    fn call<'own, 'call>(
        &'own self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'own: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            let (head, body) = self.0.call(request).await?.into_parts();
            let (mut body, mut content, limit) =
                (body.bytes_stream(), Vec::new(), bounds::DOCUMENT_BYTES_MAX);
            while let Some(piece) = body.try_next().await? {
                if content.len() + piece.len() > limit {
                    let why = format!("the server responded {} with more than {limit} bytes", head.status);
                    return Err(HttpError::new_boxed(HttpErrorKind::Decode, why.into()));
                }
                content.extend_from_slice(&piece);
            }
            Ok(HttpResponse::from_parts(head, content.into()))
        })
    }
}

pub(super) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).trim_end_matches('.');
    host == "localhost"
        || host.ends_with(".localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

/// `error` and its sources.
pub(super) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    causes(error).last().map(ToString::to_string).unwrap_or_default()
}

/// Why the server's certificate was refused, if that is the error. The `source` of an I/O error skips what it wraps.
pub(super) fn untrusted<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Untrusted> {
    match error.downcast_ref::<std::io::Error>() {
        Some(outer) => untrusted(outer.get_ref()?),
        None => Untrusted::within(error.downcast_ref()?),
    }
}

fn authorities(config: &S3Config) -> Result<TrustStore, String> {
    let pem = |file| Store {
        kind: StoreKind::Pem,
        source: StoreSource::File(file),
        password: None,
        key_password: None,
    };
    thalweg_security::client::authorities(config.ca_bundle.clone().map(pem)).map_err(|error| {
        let fix = match config.ca_bundle {
            Some(_) => format!("Correct {}", config.origins.ca_bundle),
            None => "Install the system's CA certificates, or name a PEM file with AWS_CA_BUNDLE".to_owned(),
        };
        format!("Failed to load the CA certificates for S3: {error}. {fix}")
    })
}

fn tls(is_https: bool, config: &S3Config, server: Server) -> Result<ClientConfig, String> {
    let provider = thalweg_security::provider();
    let verifier = match (is_https, config.checks_certificate || server != Server::Store) {
        (false, _) => TrustStore::default().server_verifier(true),
        (true, false) => Arc::new(AnyCertificate(provider.signature_verification_algorithms)),
        (true, true) => authorities(config)?.server_verifier(true),
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| format!("Failed to set up TLS for S3: {error}"))?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

/// The verifier for `aws.certificate.check.enabled=false`.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _own: &CertificateDer<'_>,
        _others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
