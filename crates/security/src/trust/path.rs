//! Finds the path from a peer's certificate to a trust anchor, and validates it (RFC 5280, section 6).
//!
//! Like Java's `PKIXValidator`, it uses an ordered chain as it is, and searches for a path only in an
//! unordered one. A path is validated from the anchor down, so no key from the peer is used before a trusted
//! key has signed it.

use rustls::pki_types::UnixTime;

use super::certificate::Certificate;
use super::name::quoted;
use super::{TrustStore, Untrusted, constraints, policy};

/// Java's default for `PKIXBuilderParameters.setMaxPathLength`.
const SEARCHED_INTERMEDIATES_MAX: usize = 5;
/// Bounds the work for a chain whose certificates all name each other.
const SEARCHED_PATHS_MAX: usize = 32;

pub struct Validator<'a> {
    pub store: &'a TrustStore,
    pub now: UnixTime,
}

impl Validator<'_> {
    /// Validates `chain`, which begins with the peer's own certificate.
    pub fn validate(&self, chain: &[Certificate<'_>]) -> Result<(), Untrusted> {
        let mut path: Vec<&Certificate<'_>> = Vec::new();
        for certificate in chain {
            if let Some(last) = path.last() {
                if last.issuer != certificate.subject {
                    return self.search(chain);
                }
                // A CA certificate that was reissued with the same key counts as the trusted one.
                let key = certificate.x509.public_key().raw;
                if self.store.named(&certificate.subject).any(|anchor| anchor.x509.public_key().raw == key) {
                    break;
                }
            }
            path.push(certificate);
        }
        match path.last() {
            Some(last) if self.store.named(&last.issuer).next().is_some() => self.anchored(&path),
            _ => self.search(chain),
        }
    }

    /// Tries the paths that the certificates of `chain` form in any order, the shortest first.
    fn search(&self, chain: &[Certificate<'_>]) -> Result<(), Untrusted> {
        let (own, others) =
            chain.split_first().ok_or(Untrusted::Malformed("the chain is empty".to_owned()))?;
        let (mut paths, mut next, mut reason) = (vec![vec![own]], 0, unknown_issuer(own));
        while let Some(path) = paths.get(next).filter(|_| next < SEARCHED_PATHS_MAX).cloned() {
            next += 1;
            let intermediates = path.iter().skip(1).filter(|one| !one.is_self_issued()).count();
            match self.anchored(&path) {
                Ok(()) => return Ok(()),
                Err(why) if matches!(reason, Untrusted::UnknownIssuer { .. }) => reason = why,
                Err(_) => {}
            }
            let is_next = |other: &&Certificate<'_>| {
                path.last().is_some_and(|last| last.issuer == other.subject)
                    && path.iter().all(|used| used.der != other.der)
                    && (intermediates < SEARCHED_INTERMEDIATES_MAX || other.is_self_issued())
            };
            paths.extend(others.iter().filter(is_next).map(|other| [&path[..], &[other]].concat()));
        }
        Err(reason)
    }

    /// Validates `path` against each anchor that its last certificate names.
    fn anchored(&self, path: &[&Certificate<'_>]) -> Result<(), Untrusted> {
        let last = path.last().ok_or(Untrusted::Malformed("the chain is empty".to_owned()))?;
        let mut reason = unknown_issuer(last);
        for anchor in self.store.named(&last.issuer) {
            let result = match last.names_issuer(&anchor) {
                true => self.check(&anchor, path),
                false => Err(last.invalid(format!(
                    "is issued by another {} than the one in the trust store (its key identifier or serial number differs)",
                    anchor.label()
                ))),
            };
            match result {
                Ok(()) => return Ok(()),
                Err(why) => reason = why,
            }
        }
        Err(reason)
    }

    /// Validates `path` below `anchor`. As in Java, the validity period, path length and name constraints of
    /// the anchor itself are ignored.
    fn check(&self, anchor: &Certificate<'_>, path: &[&Certificate<'_>]) -> Result<(), Untrusted> {
        if anchor.has_extensions() {
            anchor.check_ca()?;
        }
        let (mut issuer, mut cas_left) = (anchor, usize::MAX);
        for (index, certificate) in path.iter().enumerate().rev() {
            certificate.check_signature(issuer, !self.store.is_system)?;
            certificate.check_validity(self.now)?;
            certificate.check_extensions()?;
            certificate.key()?;
            issuer = certificate;
            let is_new_root_key = index + 1 == path.len() && certificate.is_self_issued();
            if index == 0 || (is_new_root_key && !certificate.has_extensions()) {
                continue;
            }
            certificate.check_ca()?;
            if !certificate.is_self_issued() {
                let too_long =
                    || certificate.invalid("is a CA below one whose path length (pathlen) forbids that");
                cas_left = cas_left.checked_sub(1).ok_or_else(too_long)?;
            }
            cas_left = cas_left.min(certificate.path_length().unwrap_or(0));
        }
        constraints::check(path)?;
        policy::check(path)
    }
}

fn unknown_issuer(certificate: &Certificate<'_>) -> Untrusted {
    Untrusted::UnknownIssuer { subject: certificate.label(), issuer: quoted(certificate.x509.issuer()) }
}
