//! Certificate policies (RFC 5280, section 6.1). Any policy is acceptable, so they only matter below a CA that requires an explicit
//! one, and the set of policies at the deepest level stands in for the RFC's tree.

use std::collections::BTreeSet;

use super::Untrusted;
use super::certificate::{Certificate, POLICIES, extension};

/// The OID of anyPolicy, 2.5.29.32.0.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// Checks the policies of `path`, which begins with the peer's own certificate.
pub fn check(path: &[&Certificate<'_>]) -> Result<(), Untrusted> {
    let mut valid = BTreeSet::from([ANY]);
    // How many more certificates may lack a policy, map policies, and use anyPolicy.
    let (mut implicit, mut mapping, mut any) = (u32::MAX, u32::MAX, u32::MAX);
    for (index, certificate) in path.iter().enumerate().rev() {
        let is_exempt = index > 0 && certificate.is_self_issued();
        valid = narrowed(&valid, certificate, any > 0 || is_exempt)?;
        if index > 0 {
            valid = mapped(valid, certificate, mapping > 0)?;
        }
        if !is_exempt {
            [implicit, mapping, any] = [implicit, mapping, any].map(|left| left.saturating_sub(1));
        }
        if let Some(constraints) = extension!(certificate, PolicyConstraints) {
            implicit = implicit.min(constraints.require_explicit_policy.unwrap_or(u32::MAX));
            mapping = mapping.min(constraints.inhibit_policy_mapping.unwrap_or(u32::MAX));
        }
        any =
            any.min(extension!(certificate, InhibitAnyPolicy).map_or(u32::MAX, |inhibit| inhibit.skip_certs));
        if index == 0 && implicit == 0 && valid.is_empty() {
            return Err(certificate.invalid("lacks the certificate policy that its CA requires"));
        }
    }
    Ok(())
}

/// The policies that are still valid with this certificate in the path.
fn narrowed<'a>(
    valid: &BTreeSet<&'a [u8]>,
    certificate: &'a Certificate<'_>,
    allows_any: bool,
) -> Result<BTreeSet<&'a [u8]>, Untrusted> {
    let is_critical = certificate.find(POLICIES).is_some_and(|extension| extension.critical);
    let mut next = BTreeSet::new();
    for policy in extension!(certificate, CertificatePolicies).into_iter().flatten() {
        if is_critical && policy.policy_qualifiers.is_some() && !valid.is_empty() {
            return Err(certificate.invalid("has critical policy qualifiers"));
        }
        match policy.policy_id.as_bytes() {
            ANY if allows_any => next.extend(valid),
            id if id != ANY && (valid.contains(id) || valid.contains(ANY)) => next.extend([id]),
            _ => {}
        }
    }
    Ok(next)
}

/// Applies the policy mappings of `ca`, giving the identifiers that certificates below it use.
fn mapped<'a>(
    valid: BTreeSet<&'a [u8]>,
    ca: &'a Certificate<'_>,
    allows_mapping: bool,
) -> Result<BTreeSet<&'a [u8]>, Untrusted> {
    let Some(extension) = extension!(ca, PolicyMappings) else { return Ok(valid) };
    let (mut kept, mut added) = (valid.clone(), BTreeSet::new());
    for mapping in &extension.mappings {
        let (from, to) = (mapping.issuer_domain_policy.as_bytes(), mapping.subject_domain_policy.as_bytes());
        if from == ANY || to == ANY {
            return Err(ca.invalid("maps anyPolicy"));
        }
        kept.remove(from);
        if allows_mapping && (valid.contains(from) || valid.contains(ANY)) {
            added.insert(to);
        }
    }
    kept.append(&mut added);
    Ok(kept)
}
