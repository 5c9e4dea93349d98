//! Encodes and decodes user names and client ids for znode paths.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Encodes a name for a path, as Kafka's `Sanitizer` does.
pub fn sanitized(user: &str) -> String {
    utf8_percent_encode(user, ENCODED).to_string()
}

/// Decodes a name that `sanitized` has encoded. None if the encoding is invalid.
pub fn plain(path: &str) -> Option<Cow<'_, str>> {
    // The library keeps a malformed escape as text. Kafka refuses it.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    percent_decode_str(path).decode_utf8().ok().filter(|_| path.split('%').skip(1).all(is_escape))
}
