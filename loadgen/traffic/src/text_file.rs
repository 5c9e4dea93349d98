//! Reads scenarios and stored results in the encodings that editors use: UTF-8 or UTF-16, with or without a
//! byte-order mark.

use std::io;
use std::path::Path;

/// Reads the text of a file. Fails if its encoding cannot be detected.
pub fn read(path: &Path) -> io::Result<String> {
    decode(std::fs::read(path)?)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8: save it as UTF-8"))
}

/// Whether `bytes` begin with a byte-order mark.
pub fn has_mark(bytes: &[u8]) -> bool {
    matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0xef, 0xbb, 0xbf, ..])
}

pub fn decode(mut bytes: Vec<u8>) -> Option<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, half) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().skip(1).copied().map(unit).collect();
        half.is_empty().then(|| String::from_utf16(&units).ok())?
    };
    match bytes.as_slice() {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, ..] => String::from_utf8(bytes.split_off(3)).ok(),
        _ => String::from_utf8(bytes).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_byte_order_mark_determines_the_encoding() {
        let text = "# Größe\r\n[fixed]\r\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect::<Vec<_>>();
        let files = [text.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
        for file in files {
            assert_eq!(decode(file).as_deref(), Some(text));
        }
        assert_eq!(decode(b"# Gr\xf6\xdfe".to_vec()), None);
        assert_eq!(decode(b"\xff\xfea\0b".to_vec()), None);
    }
}
