//! The certificates on both ends of a connection to etcd, for `thalweg doctor`.

use std::net::TcpStream;
use std::time::Duration;

use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use thalweg_config::EtcdConfig;
use thalweg_runtime::run_blocking;
use thalweg_security::keystore;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::bounds::{CERTIFICATE_WARNING_BEFORE, INSPECTION_TIMEOUT};
use crate::endpoints::Endpoints;

#[derive(Debug)]
pub struct Certificate {
    /// Where it is, such as "in etcd.ssl.keystore.location".
    pub place: String,
    /// The end of its validity, as a date.
    pub expiry: String,
    /// Whether it is the broker's own, and has a common name. etcd's gateway refuses that once authentication is enabled.
    pub names_a_user: bool,
    /// The beginning and the end of its validity, in seconds since 1970.
    validity: (i64, i64),
}

impl Certificate {
    /// None if `der` is no X.509 certificate. `is_own`: the broker presents it to etcd.
    pub fn parse(der: &[u8], place: &str, is_own: bool) -> Option<Certificate> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let validity = parsed.validity();
        Some(Certificate {
            place: place.to_owned(),
            expiry: validity.not_after.to_string(),
            names_a_user: is_own && parsed.subject().iter_common_name().next().is_some(),
            validity: (validity.not_before.timestamp(), validity.not_after.timestamp()),
        })
    }

    /// `now` is the time since 1970.
    pub fn has_expired(&self, now: Duration) -> bool {
        self.validity.1 < now.as_secs().cast_signed()
    }

    pub fn expires_soon(&self, now: Duration) -> bool {
        let (start, end) = self.validity;
        let margin = ((end - start) / 4).min(CERTIFICATE_WARNING_BEFORE.as_secs().cast_signed());
        end - margin < now.as_secs().cast_signed()
    }
}

/// The broker's own certificate, and the trusted one that lasts longest: an older authority may stay beside its successor.
pub(crate) fn of_settings(config: &EtcdConfig) -> impl Iterator<Item = Certificate> {
    let own = || {
        let identity = keystore::identity(config.tls.as_ref()?.keystore.as_ref()?).ok()?;
        Certificate::parse(identity.chain.first()?, "in etcd.ssl.keystore.location", true)
    };
    let trusted = || {
        let all = keystore::certificates(config.tls.as_ref()?.truststore.as_ref()?).ok()?;
        let all =
            all.iter().filter_map(|der| Certificate::parse(der, "in etcd.ssl.truststore.location", false));
        all.max_by_key(|one| one.validity.1)
    };
    [own(), trusted()].into_iter().flatten()
}

/// The certificate that an endpoint presents, if it is trusted. The reactor's TLS streams do not keep it, so this makes a handshake
/// on a blocking socket.
pub(crate) async fn of_member(name: &str, endpoint: &Endpoints) -> Option<Certificate> {
    let (tls, members) = (endpoint.tls()?, endpoint.names[0].known());
    let place = format!("of etcd at {name} (its --cert-file)");
    let handshake = move || {
        members.into_iter().find_map(|member| {
            let mut socket = TcpStream::connect_timeout(&member.address, INSPECTION_TIMEOUT).ok()?;
            socket.set_read_timeout(Some(INSPECTION_TIMEOUT)).ok()?;
            let host = ServerName::try_from(member.host).ok()?;
            let mut session = ClientConnection::new(std::sync::Arc::clone(&tls), host).ok()?;
            session.complete_io(&mut socket).ok()?;
            Certificate::parse(session.peer_certificates()?.first()?, &place, false)
        })
    };
    run_blocking("etcd-handshake", handshake).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_lived_certificate_is_reported_only_after_its_renewal_was_due() {
        const DAY: i64 = 24 * 3600;
        let is_reported = |(days, left): (i64, i64)| {
            let (place, expiry) = Default::default();
            let certificate = Certificate { place, expiry, names_a_user: false, validity: (0, days * DAY) };
            certificate.expires_soon(Duration::from_secs(((days - left) * DAY).cast_unsigned()))
        };
        assert_eq!([(365, 31), (365, 29), (9, 3), (9, 2)].map(is_reported), [false, true, false, true]);
    }
}
