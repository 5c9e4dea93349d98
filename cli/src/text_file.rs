//! Reads the tools' input files as editors and spreadsheets save them: UTF-8 or UTF-16, with or without a
//! byte-order mark.
//!
//! Properties files are read elsewhere, since Java has an encoding of its own for them.

use std::io;
use std::path::Path;

/// The text of a file.
///
/// # Errors
/// If the file cannot be read, or its encoding cannot be detected. The latter error names the line.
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
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, half) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units) + if half.is_empty() { "" } else { "\u{fffd}" }
    };
    match bytes {
        [0xff, 0xfe, little @ ..] => utf16(little, u16::from_le_bytes),
        [0xfe, 0xff, big @ ..] => utf16(big, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, utf8 @ ..] | utf8 => String::from_utf8_lossy(utf8).into_owned(),
    }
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

    const TEXT: &str = "zürich,0,20\r\n";

    #[test]
    fn the_encoding_of_a_file_is_detected_from_its_bytes() {
        let marked = format!("\u{feff}{TEXT}");
        let utf16 =
            |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for file in [
            TEXT.as_bytes().to_vec(),
            marked.clone().into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&file), TEXT, "{}", file.escape_ascii());
        }
    }

    /// The Windows code page cannot be detected, so a non-ASCII group id in one would be ambiguous.
    #[test]
    fn a_line_in_another_encoding_is_named() {
        let line = |bytes| malformed_line(&decode(bytes));
        assert_eq!(line(TEXT.as_bytes()), None);
        assert_eq!(line(b"a,0,1\nz\xfcrich,0,20\n"), Some(2));
        assert_eq!(line(b"a\0,\0\n\0"), Some(1));
        assert_eq!(line(b"\xff\xfea\0\n\0b"), Some(2));
    }
}
