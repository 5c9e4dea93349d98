//! Checks when certificates expire, and that they name the hosts to which clients connect.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use thalweg_config::BrokerConfig;
use thalweg_etcd::Certificate;
use thalweg_security::keystore;
use thalweg_security::trust::check_host;

use super::Finding::{self, Advice, Fault, Good};
use crate::finding::listed;

/// One finding for each certificate that the listeners present. A key store that cannot be read stops the start.
pub(super) fn of_listeners(config: &BrokerConfig) -> Vec<Finding> {
    let mut listeners: BTreeMap<Vec<u8>, Vec<&str>> = BTreeMap::new();
    let mut other_hosts = Vec::new();
    for listener in &config.listeners {
        let identity = listener.tls.as_ref().and_then(|tls| keystore::identity(&tls.keystore).ok());
        if let Some(own) = identity.as_ref().and_then(|identity| identity.chain.first()) {
            listeners.entry(own.to_vec()).or_default().push(&listener.name);
            let host = listener.advertised.as_ref().and_then(|(host, _)| host.as_deref());
            other_hosts.extend(host.and_then(|host| check_host(own, host).err()).map(|why| {
                Advice(format!(
                    "clients that verify host names will refuse listener {}: {why}. Issue a certificate for that host, or correct \
                     advertised.listeners",
                    listener.name
                ))
            }));
        }
    }
    let check = |(der, names): (Vec<u8>, Vec<&str>)| {
        let place = format!("in ssl.keystore.location of listener {}", listed(&names));
        let fix = "Renew it in the same file, which a running broker reloads within 10 s. Text in the configuration needs a restart";
        Some(check_expiry(&Certificate::parse(&der, &place, false)?, fix))
    };
    listeners.into_iter().filter_map(check).chain(other_hosts).collect()
}

pub(super) fn check_expiry(certificate: &Certificate, fix: &str) -> Finding {
    let (Certificate { place, expiry, .. }, now) =
        (certificate, SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
    match () {
        () if certificate.has_expired(now) => {
            Fault(format!("the certificate {place} expired on {expiry}. {fix}"))
        }
        () if certificate.expires_soon(now) => {
            Advice(format!("the certificate {place} expires on {expiry}. {fix}"))
        }
        () => Good(format!("the certificate {place} is valid until {expiry}")),
    }
}
