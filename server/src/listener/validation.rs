//! Rejects dynamic changes to running listeners that would be valid only at startup.
//!
//! The rules and key phrases are those of Kafka 3.2.0's `DynamicListenerConfig` and `SslFactory`.

use std::collections::BTreeSet;

use thalweg_config::{TlsSettings, is_store_key, split_prefix};
use thalweg_startup::Setup;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{ListenerSecurity, SetupError};

/// Checks the change from `old` to `new`. It blocks for a few TLS handshakes.
pub(super) fn check(old: &Setup, new: &Setup, changed: &BTreeSet<String>) -> Result<(), SetupError> {
    for after in &new.listeners {
        let name = &after.settings.name;
        let Some(before) = old.listener(name) else { continue };
        check_immutable(name, changed).map_err(SetupError::Change)?;
        if before.settings.protocol != after.settings.protocol {
            let message = format!("Security protocol cannot be updated for existing listener {name}");
            return Err(SetupError::Change(message));
        }
        check_stores(before, after).map_err(|why| refused_store(name, &why))?;
    }
    let name = &new.listeners[new.inter_broker].settings.name;
    check_inter_broker(old, new).map_err(|why| refused_store(name, &why))
}

fn refused_store(listener: &str, why: &str) -> SetupError {
    SetupError::Change(format!("Validation of dynamic config update of listener {listener} failed: {why}"))
}

/// A request that changes the set of listeners, or a setting that they all inherit, may change only the key
/// stores of the remaining listeners.
fn check_immutable(listener: &str, changed: &BTreeSet<String>) -> Result<(), String> {
    if changed.iter().all(|name| split_prefix(name).is_some()) {
        return Ok(());
    }
    let mut own = changed.iter().filter_map(|name| split_prefix(name));
    match own.find(|(name, key)| name.eq_ignore_ascii_case(listener) && !is_store_key(key)) {
        None => Ok(()),
        Some((_, key)) => Err(format!(
            "Configs cannot be updated dynamically for existing listener {listener} together with settings of all listeners: \
             alter its {key} in a request of its own"
        )),
    }
}

fn check_stores(before: &ListenerSecurity, after: &ListenerSecurity) -> Result<(), String> {
    let has_truststore = |listener: &ListenerSecurity| {
        listener.settings.tls.as_ref().is_some_and(|tls| tls.truststore.is_some())
    };
    if has_truststore(after) && !has_truststore(before) {
        return Err(
            "Cannot add SSL truststore to an existing listener for which no truststore was configured"
                .to_owned(),
        );
    }
    let names = |listener: &ListenerSecurity| Names::of(&listener.tls.as_ref()?.certificate());
    match (names(before), names(after), &after.settings.tls) {
        (Some(before), Some(after), Some(settings)) => before.check_successor(&after, settings),
        _ => Ok(()),
    }
}

/// Brokers get new stores one at a time, so the old and the new ones must accept each other.
fn check_inter_broker(old: &Setup, new: &Setup) -> Result<(), String> {
    let server = |setup: &Setup| setup.listeners[setup.inter_broker].tls.as_ref().map(|tls| tls.config());
    let (Some(old_server), Some(new_server), Some(old_client)) =
        (server(old), server(new), &old.trial_client)
    else {
        return Ok(());
    };
    // If the old stores do not work either, for example after the certificate has expired, there is nothing
    // to stay compatible with.
    if old_client.handshake(&old_server).is_err() {
        return Ok(());
    }
    let new_client = new
        .trial_client
        .as_ref()
        .ok_or("the new keystore and truststore cannot be used for inter-broker connections")?;
    let advice = "Add the new certificate authority to the truststore of every broker first, and remove the old one last";
    let tried = old_client.handshake(&new_server).and_then(|()| new_client.handshake(&old_server));
    let tried = tried.and_then(|()| new_client.handshake(&new_server));
    tried.map_err(|error| {
        format!("a broker with the old keystore and truststore and a broker with the new ones could not connect ({error}). {advice}")
    })
}

/// The names in a certificate.
struct Names {
    /// The subject in lower case with single spaces, as X.500 compares names.
    subject: String,
    alternatives: BTreeSet<String>,
}

impl Names {
    fn of(certificate: &[u8]) -> Option<Names> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let subject = certificate.subject().to_string().to_lowercase();
        let extension = certificate.subject_alternative_name().ok().flatten();
        let alternatives = extension.iter().flat_map(|extension| &extension.value.general_names);
        Some(Names {
            subject: subject.split_whitespace().collect::<Vec<_>>().join(" "),
            alternatives: alternatives.map(ToString::to_string).collect(),
        })
    }

    /// Checks that the new certificate keeps the names that clients and ACLs rely on, unless the `settings`
    /// allow the change.
    fn check_successor(&self, new: &Names, settings: &TlsSettings) -> Result<(), String> {
        if self.subject != new.subject && !settings.allows_subject_change {
            return Err(format!(
                "Keystore DistinguishedName does not match: existing={:?}, new={:?}. Set ssl.allow.dn.changes=true to \
                 allow the change",
                self.subject, new.subject
            ));
        }
        match self.alternatives.difference(&new.alternatives).next() {
            Some(lost) if !settings.allows_alternative_name_change => Err(format!(
                "Keystore SubjectAltNames do not match: the new certificate lacks {lost}. Set \
                 ssl.allow.san.changes=true to allow the change"
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_config::resolve;

    #[test]
    fn each_kind_of_name_may_change_only_with_its_own_setting() {
        let names = |subject: &str, alternative: &str| Names {
            subject: subject.to_owned(),
            alternatives: [alternative.to_owned()].into(),
        };
        let accepted = |allowed: &[(&str, &str)]| {
            let file = [
                ("listeners", "SSL://127.0.0.1:1"),
                ("security.inter.broker.protocol", "SSL"),
                ("ssl.keystore.location", "/key"),
            ];
            let config = resolve(file.iter().chain(allowed).copied().collect(), 1).unwrap().0;
            let settings = config.listeners[0].tls.as_ref().unwrap();
            [names("cn=b", "a"), names("cn=a", "b")]
                .map(|new| names("cn=a", "a").check_successor(&new, settings).is_ok())
        };
        assert_eq!(accepted(&[]), [false, false]);
        assert_eq!(accepted(&[("ssl.allow.dn.changes", "true")]), [true, false]);
        assert_eq!(accepted(&[("listener.name.ssl.ssl.allow.san.changes", "TRUE")]), [false, true]);
        let overridden =
            [("ssl.allow.dn.changes", "true"), ("listener.name.ssl.ssl.allow.dn.changes", "false")];
        assert_eq!(accepted(&overridden), [false, false]);
    }
}
