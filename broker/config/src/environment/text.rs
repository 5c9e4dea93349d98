//! Unescapes the value of a variable. The images write it into a properties file, so their users write it
//! with the escapes of that syntax. Does no I/O.

use thalweg_engine_core::format::java_properties;

/// `value` with its escapes and continuation lines resolved. A line break without a backslash, as in a PEM
/// key, is part of the value.
///
/// # Errors
/// For a malformed escape. The message says what was expected, and omits the value.
pub(super) fn unescape(value: &str) -> Result<String, String> {
    let mut file = "value=".to_owned();
    let value = value.replace("\r\n", "\n");
    let mut lines = value.trim_end_matches(['\n', '\r']).split(['\n', '\r']).peekable();
    while let Some(line) = lines.next() {
        file.push_str(line);
        let is_continued = (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
        if lines.peek().is_some() {
            file.push_str(if is_continued { "\n" } else { "\\n" });
        }
    }
    let found = java_properties::parse(&file).map_err(|error| format!("expected {}", error.expected))?;
    Ok(found.into_iter().next().map(|property| property.value).unwrap_or_default())
}
