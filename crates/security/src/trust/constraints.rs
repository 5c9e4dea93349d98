//! Name constraints (RFC 5280, section 4.2.1.10): the names for which an intermediate CA may issue certificates.

use std::net::IpAddr;

use x509_parser::prelude::{FromDer, GeneralName};

use super::Untrusted;
use super::certificate::{Certificate, NAME_CONSTRAINTS};
use super::host::octets;
use super::name::Name;
use crate::ber::Element;

/// A name of a certificate, or the base of a subtree of names.
#[derive(PartialEq)]
enum Entry {
    Directory(Name),
    Dns(String),
    Email(String),
    /// The host of a URI.
    Uri(String),
    /// An IP address. In a subtree, the mask follows the address.
    Address(Vec<u8>),
    /// A name type that cannot be compared, identified by its tag.
    Other(u32),
}

/// Checks the name constraints of `path`, which begins with the peer's own certificate.
pub fn check(path: &[&Certificate<'_>]) -> Result<(), Untrusted> {
    for (index, ca) in path.iter().enumerate().skip(1) {
        let Some(extension) = ca.find(NAME_CONSTRAINTS) else { continue };
        let [permitted, excluded] = subtrees(extension.value)
            .ok_or_else(|| ca.invalid("has name constraints that are not supported"))?;
        let is_allowed = |name: &Entry| {
            let mut verdicts = permitted.iter().filter_map(|base| is_within(name, base)).peekable();
            let is_opaque =
                matches!(name, Entry::Other(_)) && permitted.iter().chain(&excluded).any(|base| base == name);
            (verdicts.peek().is_none() || verdicts.any(|is_within| is_within))
                && !excluded.iter().any(|base| is_within(name, base) == Some(true))
                && !is_opaque
        };
        let below =
            path.iter().take(index).enumerate().filter(|(index, one)| *index == 0 || !one.is_self_issued());
        for (_, certificate) in below {
            if !names(certificate).iter().all(is_allowed) {
                return Err(certificate
                    .invalid(format!("has a name that the name constraints of {} forbid", ca.label())));
            }
        }
    }
    Ok(())
}

/// Parses the permitted and the excluded subtrees. `x509_parser` would silently drop a list that it cannot read.
fn subtrees(extension: &[u8]) -> Option<[Vec<Entry>; 2]> {
    let mut lists = [Vec::new(), Vec::new()];
    for list in Element::first(extension)?.children()? {
        for subtree in list.children()? {
            // Java supports no minimum or maximum distance either.
            let [base] = subtree.children()?[..] else { return None };
            let base = match GeneralName::from_der(base.raw).ok()?.1 {
                GeneralName::URI(host) => Entry::Uri(host.to_ascii_lowercase()),
                GeneralName::Invalid(..) => return None,
                other => entry(&other),
            };
            lists.get_mut(usize::from(list.tag.checked_sub(0xa0)?))?.push(base);
        }
    }
    Some(lists)
}

fn entry(name: &GeneralName<'_>) -> Entry {
    match name {
        GeneralName::DirectoryName(name) => Entry::Directory(Name::of(name)),
        GeneralName::DNSName(name) => Entry::Dns(name.to_ascii_lowercase()),
        GeneralName::RFC822Name(name) => Entry::Email(name.to_ascii_lowercase()),
        GeneralName::URI(uri) => {
            let authority = uri.split_once("://").and_then(|(_, rest)| rest.split(['/', '?', '#']).next());
            let host = authority.and_then(|authority| authority.rsplit('@').next()?.split(':').next());
            Entry::Uri(host.unwrap_or_default().to_ascii_lowercase())
        }
        GeneralName::IPAddress(address) => Entry::Address(address.to_vec()),
        GeneralName::OtherName(..) => Entry::Other(0),
        GeneralName::X400Address(_) => Entry::Other(3),
        GeneralName::EDIPartyName(_) => Entry::Other(5),
        GeneralName::RegisteredID(_) => Entry::Other(8),
        // Map an invalid name to an empty one, which is outside every permitted subtree of its type.
        GeneralName::Invalid(tag, _) => match tag.0 {
            1 => Entry::Email(String::new()),
            2 => Entry::Dns(String::new()),
            6 => Entry::Uri(String::new()),
            other => Entry::Other(other),
        },
    }
}

/// The subject and the alternative names, plus the common name if it can be used as a host name.
fn names(certificate: &Certificate<'_>) -> Vec<Entry> {
    let mut names: Vec<Entry> = certificate.alternative_names().iter().map(entry).collect();
    if names.is_empty() {
        let emails = certificate.x509.subject().iter_email().filter_map(|email| email.as_str().ok());
        names.extend(emails.map(|email| Entry::Email(email.to_ascii_lowercase())));
    }
    let is_host =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.*".contains(&byte));
    let common = certificate.common_name().and_then(|common| match common.parse::<IpAddr>() {
        Ok(address) => Some(Entry::Address(octets(address))),
        Err(_) => is_host(&common).then(|| Entry::Dns(common.to_ascii_lowercase())),
    });
    let kind = std::mem::discriminant;
    let common = common.filter(|common| names.iter().all(|name| kind(name) != kind(common)));
    names.extend(common);
    names.extend((!certificate.subject.is_empty()).then(|| Entry::Directory(certificate.subject.clone())));
    names
}

/// Whether `name` is in the subtree `base`. None if the two have different types.
fn is_within(name: &Entry, base: &Entry) -> Option<bool> {
    // A leading dot stands for the hosts below a domain.
    let is_host =
        |host: &str, base: &str| if base.starts_with('.') { host.ends_with(base) } else { host == base };
    Some(match (name, base) {
        (Entry::Directory(name), Entry::Directory(base)) => name.is_within(base),
        (Entry::Dns(name), Entry::Dns(base)) => {
            base.is_empty() || is_host(name, base) || name.ends_with(&format!(".{base}"))
        }
        (Entry::Email(name), Entry::Email(base)) => {
            name == base || name.rsplit_once('@').is_some_and(|(_, host)| is_host(host, base))
        }
        (Entry::Uri(host), Entry::Uri(base)) => is_host(host, base),
        (Entry::Address(address), Entry::Address(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            address.len() == network.len()
                && address
                    .iter()
                    .zip(network)
                    .zip(mask)
                    .all(|((byte, network), mask)| (byte ^ network) & mask == 0)
        }
        _ => return None,
    })
}
