//! Ranges of addresses in CIDR notation, as the host of an ACL (KIP-1276).
//!
//! A DENY must hold in every spelling that a controller accepts, and Java accepts more than Rust's parsers do: leading zeros,
//! brackets and a zone.

use std::net::{Ipv4Addr, Ipv6Addr};

/// Whether `pattern` is a range that contains `address`. An IPv4 range contains no IPv6 address, and vice versa.
pub(super) fn contains(pattern: &str, address: &str) -> bool {
    let Some((network, width, host_bits)) = parse(pattern) else { return false };
    bits(address).is_some_and(|(address, address_width)| {
        width == address_width && (network ^ address).checked_shr(host_bits).unwrap_or(0) == 0
    })
}

/// Whether the host of an ACL is a valid range.
pub fn is_range(host: &str) -> bool {
    parse(host).is_some()
}

/// The address of a range, its width in bits, and the number of bits after the prefix.
fn parse(pattern: &str) -> Option<(u128, u32, u32)> {
    let (network, prefix) = pattern.split_once('/')?;
    let (network, width) = bits(network)?;
    Some((network, width, width.checked_sub(prefix.parse::<i32>().ok()?.try_into().ok()?)?))
}

/// An address as a number, and its width in bits.
fn bits(text: &str) -> Option<(u128, u32)> {
    if !text.contains(':') {
        return Some((
            without_leading_zeros(text).parse::<Ipv4Addr>().ok()?.to_bits().into(),
            Ipv4Addr::BITS,
        ));
    }
    let bare = text.trim_start_matches('[').split(['%', ']']).next()?;
    let address = without_leading_zeros(bare).parse::<Ipv6Addr>().ok()?;
    // Kafka refuses `::ffff:10.0.0.0/104`, which no client would match.
    address.to_ipv4_mapped().is_none().then_some((address.to_bits(), Ipv6Addr::BITS))
}

fn without_leading_zeros(mut text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    while !text.is_empty() {
        let (group, rest) = text.split_at(text.find(['.', ':']).map_or(text.len(), |end| end + 1));
        let digits = group.trim_start_matches('0');
        if digits.len() < group.len() && !digits.starts_with(|next: char| next.is_ascii_hexdigit()) {
            plain.push('0');
        }
        plain.push_str(digits);
        text = rest;
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::{contains, is_range};

    /// The expected results are those of Kafka 4.4.0.
    const CASES: &[(&str, &str, bool)] = &[
        ("127.0.0.0/8", "127.255.255.255", true),
        ("127.0.0.0/8", "127.0.0.0", true),
        ("127.0.0.0/8", "128.0.0.0", false),
        ("10.1.2.3/24", "10.1.2.200", true),
        ("10.1.2.3/32", "10.1.2.3", true),
        ("10.1.2.3/32", "10.1.2.2", false),
        ("10.1.2.2/31", "10.1.2.3", true),
        ("0.0.0.0/0", "203.0.113.9", true),
        ("010.001.000.000/016", "11.1.0.1", false),
        ("010.001.000.000/08", "10.9.0.1", true),
        ("10.0.0.0/33", "10.0.0.0", false),
        ("10.0.0.0/", "10.0.0.1", false),
        ("10.0.0/8", "10.0.0.1", false),
        ("10.0.0.1", "10.0.0.1", false),
        ("0.0.0.0/0", "0:0:0:0:0:0:0:1", false),
        ("::/0", "10.0.0.1", false),
        ("::/0", "2001:db8:0:0:0:0:0:1", true),
        ("::1/128", "0:0:0:0:0:0:0:1", true),
        ("2001:DB8::/32", "2001:db8:ffff:0:0:0:0:1", true),
        ("2001:db8::/33", "2001:db8:8000:0:0:0:0:1", false),
        ("[2001:db8::]/32", "2001:db8:0:0:0:0:0:1", true),
        ("fe80::%1/+10", "fe80:0:0:0:0:0:0:1", true),
        ("02001:0db8:0000::/32", "2001:db8:0:0:0:0:0:1", true),
        ("2001:db8::/129", "2001:db8:0:0:0:0:0:0", false),
    ];

    #[test]
    fn an_ipv4_mapped_range_is_malformed() {
        assert_eq!(
            ["::ffff:10.0.0.0/104", "::ffff:a00:0/104", "::a00:0/104"].map(is_range),
            [false, false, true]
        );
    }

    #[test]
    fn a_range_matches_the_same_addresses_as_in_kafka() {
        for (pattern, address, expected) in CASES {
            assert_eq!(contains(pattern, address), *expected, "{address} in {pattern}");
        }
    }
}
