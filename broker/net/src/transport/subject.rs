//! Formats a certificate's subject like Java's `X500Principal.getName()` (RFC 2253), which is the form that
//! Kafka ACLs use.

use std::fmt::Write;

use thalweg_security::trust::KEYWORDS;
use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};

/// The subject of a certificate, which may be empty. None if the certificate cannot be parsed.
pub fn of(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    printed(certificate.subject())
}

fn printed(subject: &X509Name<'_>) -> Option<String> {
    let mut names = Vec::new();
    for name in subject.iter_rdn() {
        names.push(name.iter().map(part).collect::<Option<Vec<_>>>()?.join("+"));
    }
    names.reverse();
    Some(names.join(","))
}

/// Formats one attribute, such as `CN=alice`.
fn part(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let id = attribute.attr_type().to_id_string();
    let name = KEYWORDS.iter().find(|(number, _)| *number == id).map(|(_, name)| *name);
    if let Some(name) = name
        && let Some(text) = text(attribute.attr_value())
    {
        return Some(format!("{name}={}", escaped(&text)));
    }
    let mut shown = format!("{}=#", name.unwrap_or(&id));
    attribute.attr_value().to_der_vec().ok()?.iter().try_for_each(|byte| write!(shown, "{byte:02x}")).ok()?;
    Some(shown)
}

/// The value as text, if it has a string type. As in Java, every string type is decoded as UTF-8.
fn text(value: &Any<'_>) -> Option<String> {
    let is_text = matches!(
        value.tag(),
        Tag::Utf8String
            | Tag::PrintableString
            | Tag::T61String
            | Tag::Ia5String
            | Tag::GeneralString
            | Tag::BmpString
    );
    is_text.then(|| String::from_utf8_lossy(value.data).into_owned())
}

/// Escapes the special characters of a distinguished name, and leading and trailing spaces, with a backslash.
fn escaped(value: &str) -> String {
    let is_blank = |letter: char| letter == ' ' || letter == '\r';
    let inner = value.trim_matches(is_blank);
    let lead = value.len() - value.trim_start_matches(is_blank).len();
    let mut shown = String::with_capacity(value.len());
    for (at, letter) in value.char_indices() {
        let is_outside = inner.is_empty() || at < lead || at >= lead + inner.len();
        match letter {
            '\0' => shown.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => shown.extend(['\\', letter]),
            letter if is_outside => shown.extend(['\\', letter]),
            letter => shown.push(letter),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An attribute's type OID, its string type, and its value.
    type Part<'a> = (&'a [u8], Tag, &'a [u8]);

    fn print(names: &[&[Part<'_>]]) -> Option<String> {
        let element = |tag: Tag, content: &[u8]| {
            let (tag, length) = (u8::try_from(tag.0).unwrap(), u8::try_from(content.len()).unwrap());
            assert!(length < 0x80);
            let constructed = if tag == 0x10 || tag == 0x11 { 0x20 } else { 0 };
            [&[tag | constructed, length], content].concat()
        };
        let pair = |(id, tag, value): &Part<'_>| {
            element(Tag::Sequence, &[element(Tag::Oid, id), element(*tag, value)].concat())
        };
        let set = |set: &&[Part<'_>]| element(Tag::Set, &set.iter().flat_map(pair).collect::<Vec<_>>());
        let subject = element(Tag::Sequence, &names.iter().flat_map(set).collect::<Vec<_>>());
        printed(&X509Name::from_der(&subject).unwrap().1)
    }

    const COUNTRY: &[u8] = &[0x55, 4, 6];
    const ORGANISATION: &[u8] = &[0x55, 4, 10];
    const NAME: &[u8] = &[0x55, 4, 3];
    const EMAIL: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];

    /// The expected strings are Java 17's output for the same subjects.
    #[test]
    fn subjects_are_printed_as_java_does() {
        let usual = print(&[
            &[(COUNTRY, Tag::PrintableString, b"NL")],
            &[(ORGANISATION, Tag::Utf8String, "Ros\u{e9}, Inc.".as_bytes())],
            &[(NAME, Tag::Utf8String, b"alice")],
        ]);
        assert_eq!(usual.as_deref(), Some("CN=alice,O=Ros\u{e9}\\, Inc.,C=NL"));
        let odd = print(&[
            &[(EMAIL, Tag::Ia5String, b"a@b")],
            &[(NAME, Tag::Utf8String, b" #a "), (ORGANISATION, Tag::Utf8String, b"x")],
        ]);
        assert_eq!(odd.as_deref(), Some("CN=\\ \\#a\\ +O=x,1.2.840.113549.1.9.1=#1603614062"));
        let old = print(&[
            &[(ORGANISATION, Tag::T61String, b"Ros\xe9")],
            &[(NAME, Tag::BmpString, b"\0a\x20\xac")],
        ]);
        assert_eq!(old.as_deref(), Some("CN=\\00a \u{fffd},O=Ros\u{fffd}"));
        assert_eq!(print(&[]).as_deref(), Some(""));
        assert_eq!(of(b"no certificate"), None);
    }
}
