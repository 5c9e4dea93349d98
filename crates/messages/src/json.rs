//! JSON values as Kafka's tools print them: without spaces, and with the escapes of the Jackson library.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use uuid::Uuid;

/// Adds a comma, unless an array or object has just begun.
pub(crate) fn separate(out: &mut String) {
    if !out.ends_with(['[', '{']) {
        out.push(',');
    }
}

pub(crate) fn string(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            ..' ' => out.push_str(&format!("\\u{:04X}", u32::from(character))),
            _ => out.push(character),
        }
    }
    out.push('"');
}

/// Formats like Java's `Double.toString`. JSON has no form for infinity and NaN, so those are quoted.
pub(crate) fn float(value: f64, out: &mut String) {
    if !value.is_finite() {
        return string(&value.to_string().replace("inf", "Infinity"), out);
    }
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return out.push_str(&format!("{value:?}"));
    }
    let text = format!("{value:E}");
    out.push_str(&if text.contains('.') { text } else { text.replace('E', ".0E") });
}

pub(crate) fn uuid(id: Uuid, out: &mut String) {
    string(&URL_SAFE_NO_PAD.encode(id.as_bytes()), out);
}

pub(crate) fn bytes(bytes: &[u8], out: &mut String) {
    string(&STANDARD.encode(bytes), out);
}
