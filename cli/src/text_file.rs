//! Reads the tools' input files as editors and spreadsheets save them: UTF-8 or UTF-16, with or without a
//! byte-order mark.
//!
//! Properties files are read elsewhere, since Java has an encoding of its own for them.

use std::io;
use std::path::Path;

/// The text of a file.
///
/// # Errors
/// If the file cannot be read, or is in another encoding. The latter error names the line.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let text = decode(&std::fs::read(path)?);
    match malformed_line(&text) {
        Some(line) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("line {line} is not UTF-8: save the file as UTF-8 (in a spreadsheet: CSV UTF-8)"),
        )),
        None => Ok(text),
    }
}

/// Decodes bytes in the encoding of their byte-order mark, or else as UTF-8. Invalid sequences become U+FFFD.
pub fn decode(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

/// The first line with invalid text. A zero byte counts as invalid, because it indicates UTF-16 without a
/// byte-order mark.
fn malformed_line(text: &str) -> Option<usize> {
    let end = text.find(['\0', char::REPLACEMENT_CHARACTER])?;
    Some(1 + text[..end].matches('\n').count())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The Windows code page cannot be detected, so a non-ASCII group id in one would be ambiguous.
    #[test]
    fn a_line_in_another_encoding_is_named() {
        let line = |bytes| malformed_line(&decode(bytes));
        assert_eq!(line("zürich,0,20\r\n".as_bytes()), None);
        assert_eq!(line(b"a,0,1\nz\xfcrich,0,20\n"), Some(2));
        assert_eq!(line(b"a\0,\0\n\0"), Some(1));
        assert_eq!(line(b"\xff\xfea\0\n\0b"), Some(2));
    }
}
