//! TLS and SASL authentication failures, each with the setting to check. They are wrapped in `io::Error`,
//! since TLS can fail on any read.

use std::io;

use rustls::{AlertDescription, Error, PeerMisbehaved};

use crate::trust::Untrusted;

/// An authentication failure that a retry cannot fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct AuthenticationFailure {
    pub cause: Cause,
    pub message: String,
}

/// The Kafka exception that a failure corresponds to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// `SslAuthenticationException`
    Tls,
    /// `SaslAuthenticationException`
    Sasl,
}

impl AuthenticationFailure {
    pub(super) fn tls(message: impl std::fmt::Display) -> AuthenticationFailure {
        AuthenticationFailure { cause: Cause::Tls, message: format!("SSL handshake failed: {message}") }
    }

    pub(super) fn sasl(message: impl Into<String>) -> AuthenticationFailure {
        AuthenticationFailure { cause: Cause::Sasl, message: message.into() }
    }

    /// The class of the exception that Kafka's clients throw.
    pub fn exception(&self) -> &'static str {
        match self.cause {
            Cause::Tls => "org.apache.kafka.common.errors.SslAuthenticationException",
            Cause::Sasl => "org.apache.kafka.common.errors.SaslAuthenticationException",
        }
    }

    /// Extracts the authentication failure from an error of a [`super::Stream`].
    ///
    /// # Errors
    /// Any other error, unchanged.
    pub fn within(error: io::Error) -> Result<AuthenticationFailure, io::Error> {
        error.downcast::<AuthenticationFailure>()
    }

    /// Explains an error of the TLS library in terms of the client's settings.
    pub fn of_tls(error: &Error) -> AuthenticationFailure {
        use AlertDescription as Alert;
        let advice = match error {
            Error::InvalidCertificate(other) => match Untrusted::within(error) {
                Some(why @ Untrusted::UnknownIssuer { .. }) => {
                    format!("the broker is not trusted: {why}; add its CA to ssl.truststore.location")
                }
                Some(why @ Untrusted::OtherHost { .. }) => format!(
                    "the broker's certificate is for another host ({why}); connect with a host name in the \
                     certificate, or disable host name verification with an empty \
                     ssl.endpoint.identification.algorithm"
                ),
                Some(why) => format!("the broker is not trusted: {why}"),
                None => format!("the broker's certificate is not valid: {other}"),
            },
            Error::AlertReceived(
                alert @ (Alert::CertificateRequired
                | Alert::BadCertificate
                | Alert::UnsupportedCertificate
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::UnknownCA
                | Alert::AccessDenied),
            ) => format!(
                "the broker requires a trusted client certificate ({alert:?}); set ssl.keystore.location to \
                 a key store with one"
            ),
            Error::AlertReceived(Alert::ProtocolVersion) | Error::PeerIncompatible(_) => {
                format!(
                    "the broker supports none of the enabled TLS versions ({error}); check ssl.enabled.protocols"
                )
            }
            Error::AlertReceived(Alert::HandshakeFailure) => format!(
                "the broker rejects the handshake ({error}); it may require a client certificate, or share no cipher suite or \
                 signature scheme with this client: compare ssl.cipher.suites on both sides, and replace a DSA key with an RSA or \
                 EC key, since the DSS suites are not supported"
            ),
            Error::PeerMisbehaved(PeerMisbehaved::SignedKxWithWrongAlgorithm) => format!(
                "the broker signs with a scheme that is not supported in TLS 1.2 ({error}); a key that is restricted to RSASSA-PSS \
                 needs TLSv1.3 in ssl.enabled.protocols on both sides"
            ),
            Error::InvalidMessage(_) => {
                "the broker's listener does not use TLS; set security.protocol to match it".to_owned()
            }
            other => other.to_string(),
        };
        AuthenticationFailure::tls(advice)
    }

    /// Like [`of_tls`](Self::of_tls), for a TLS error that is wrapped in an `io::Error`.
    pub fn explained(error: io::Error) -> io::Error {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
            Some(of_tls) => AuthenticationFailure::of_tls(of_tls).into(),
            None => error,
        }
    }
}

impl From<AuthenticationFailure> for io::Error {
    fn from(refusal: AuthenticationFailure) -> io::Error {
        io::Error::new(io::ErrorKind::PermissionDenied, refusal)
    }
}
