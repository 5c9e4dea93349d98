//! Distinguished names in the form in which Java compares them: case, repeated blanks and the choice between PrintableString and
//! UTF8String make no difference.

use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Name};

/// The attributes that RFC 2253 has keywords for. Java compares all others byte by byte, and prints them by number.
pub const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    Text(String),
    Encoded(u32, Vec<u8>),
}

/// A distinguished name: its relative names, most general first, each with its attributes sorted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(Vec<Vec<(Vec<u8>, Value)>>);

impl Name {
    pub fn of(name: &X509Name<'_>) -> Name {
        let mut parts: Vec<Vec<_>> = name.iter().map(|part| part.iter().map(canonical).collect()).collect();
        parts.iter_mut().for_each(|part| part.sort());
        Name(parts)
    }

    pub fn parse(der: &[u8]) -> Option<Name> {
        X509Name::from_der(der).ok().map(|(_, name)| Name::of(&name))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this is `base` or a name below it.
    pub fn is_within(&self, base: &Name) -> bool {
        self.0.starts_with(&base.0)
    }
}

fn canonical(attribute: &AttributeTypeAndValue<'_>) -> (Vec<u8>, Value) {
    let (oid, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let is_text = matches!(value.tag(), Tag::PrintableString | Tag::Utf8String)
        && KEYWORDS.iter().any(|(known, _)| *known == oid);
    let value = match std::str::from_utf8(value.data) {
        Ok(text) if is_text => {
            let words: Vec<&str> = text.split(' ').filter(|word| !word.is_empty()).collect();
            Value::Text(words.join(" ").to_uppercase().to_lowercase())
        }
        _ => Value::Encoded(value.tag().0, value.data.to_vec()),
    };
    (attribute.attr_type().as_bytes().to_vec(), value)
}

/// Formats text from a peer for an error message: quoted, on one line, and shortened.
pub fn quoted(text: impl ToString) -> String {
    format!("{:?}", text.to_string().chars().take(200).collect::<String>())
}
