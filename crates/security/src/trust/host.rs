//! Whether a server's certificate names the host that was connected to, by the rules of Java's `HostnameChecker`.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use x509_parser::prelude::GeneralName;

use super::Untrusted;
use super::certificate::Certificate;
use super::name::quoted;

/// Checks a server's own certificate as a client that connects to `host` would. What cannot be parsed is left to other checks.
///
/// # Errors
/// [`Untrusted::OtherHost`].
pub fn check_host(der: &[u8], host: &str) -> Result<(), Untrusted> {
    match (Certificate::parse(der), ServerName::try_from(host)) {
        (Ok(certificate), Ok(host)) => check(&certificate, &host, false),
        _ => Ok(()),
    }
}

/// Checks the host name. An IP address must be among the alternative names. The common name is used only if
/// those include no DNS name. `is_public` means that the certificate is from a public CA, whose wildcards
/// must not cover a top-level domain.
pub fn check(certificate: &Certificate<'_>, host: &ServerName<'_>, is_public: bool) -> Result<(), Untrusted> {
    let (mut names, mut addresses, mut has_dns_name) = (Vec::new(), Vec::new(), false);
    for name in certificate.alternative_names() {
        match name {
            GeneralName::DNSName(name) => names.push((*name).to_owned()),
            GeneralName::IPAddress(bytes) => addresses.extend(address(bytes)),
            GeneralName::Invalid(tag, _) => has_dns_name |= tag.0 == 2,
            _ => {}
        }
    }
    if names.is_empty() && !has_dns_name {
        names.extend(certificate.common_name());
    }
    let is_named = match host {
        ServerName::DnsName(host) => names.iter().any(|pattern| matches(host.as_ref(), pattern, is_public)),
        ServerName::IpAddress(host) => addresses.contains(&IpAddr::from(*host).to_canonical()),
        _ => false,
    };
    if is_named {
        return Ok(());
    }
    let names = names.iter().map(|name| format!("DNS:{name}"));
    let all: Vec<String> = names.chain(addresses.iter().map(|address| format!("IP:{address}"))).collect();
    Err(Untrusted::OtherHost { host: host.to_str().into_owned(), names: quoted(all.join(", ")) })
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|address| address.to_canonical())
}

pub fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// `*` stands for any part of the first label.
fn matches(host: &str, pattern: &str, is_public: bool) -> bool {
    let (host, pattern) =
        (host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase(), pattern.to_ascii_lowercase());
    let (Some((label, domain)), Some((wanted, wanted_domain))) =
        (host.split_once('.'), pattern.split_once('.'))
    else {
        return host == pattern;
    };
    let Some((prefix, rest)) = wanted.split_once('*') else { return host == pattern };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let after_middle = label.strip_prefix(prefix).and_then(|label| {
        middle.split('*').try_fold(label, |label, part| label.split_once(part).map(|(_, after)| after))
    });
    domain == wanted_domain
        && (!is_public || domain.contains('.'))
        && after_middle.is_some_and(|label| label.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This follows Java 25. Java 17 allows a wildcard in every label for a private CA.
    #[test]
    fn a_wildcard_counts_only_in_the_first_label() {
        assert!(!matches("a.example.org", "a.*.org", false));
    }

    #[test]
    fn a_public_ca_cannot_cover_a_top_level_domain() {
        assert!(matches("example.org", "*.org", false));
        assert!(!matches("example.org", "*.org", true));
        assert!(matches("broker.example.org", "*.example.org", true));
    }
}
