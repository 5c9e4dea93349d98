//! Values from a file (`--payload-file`): one for each line, or between other delimiters, or the whole file as one.

use std::fs::File;
use std::io::Read as _;
use std::ops::Range;
use std::path::Path;
use std::str::FromStr;

use super::sizes::VALUE_BYTES_MAX;

/// The file is held in memory.
const FILE_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delimiter {
    None,
    Bytes(Vec<u8>),
}

impl FromStr for Delimiter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let escapes = [("\\n", "\n"), ("\\r", "\r"), ("\\t", "\t"), ("\\0", "\0")];
        match text {
            "" => Err("the delimiter is empty; `none` makes the whole file one value".into()),
            "none" => Ok(Self::None),
            _ => Ok(Self::Bytes(
                escapes.iter().fold(text.to_string(), |text, (from, to)| text.replace(from, to)).into(),
            )),
        }
    }
}

#[derive(Debug)]
pub struct PayloadFile {
    bytes: Vec<u8>,
    /// Never empty, and neither is any of them.
    values: Vec<Range<u32>>,
    /// One for each value, or none.
    keys: Vec<Range<u32>>,
}

impl PayloadFile {
    pub fn read(
        path: &Path,
        delimiter: Option<&Delimiter>,
        key_separator: Option<&Delimiter>,
    ) -> Result<Self, String> {
        let too_large = "is larger than 1 GiB; use a part of it";
        let read = || {
            let (file, mut bytes) = (File::open(path).map_err(|e| e.to_string())?, Vec::new());
            if file.metadata().is_ok_and(|file| file.len() > FILE_BYTES_MAX) {
                return Err(too_large.to_string());
            }
            // A pipe has no size.
            file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|e| e.to_string())?;
            if bytes.len() as u64 > FILE_BYTES_MAX {
                Err(too_large.to_string())
            } else {
                Self::split(bytes, delimiter)
            }
        };
        let keyed = |file: Self| {
            if let Some(Delimiter::Bytes(mark)) = key_separator { file.with_keys(mark) } else { Ok(file) }
        };
        read().and_then(keyed).map_err(|e| format!("--payload-file {}: {e}", path.display()))
    }

    /// Without a `delimiter`, the file is text with a value on each line. Empty values are skipped.
    pub fn split(bytes: Vec<u8>, delimiter: Option<&Delimiter>) -> Result<Self, String> {
        let bytes = if delimiter.is_none() { as_text(bytes)? } else { bytes };
        let mut values = match delimiter {
            None => between(&bytes, |rest| usize::from(matches!(rest[0], b'\n' | b'\r'))),
            Some(Delimiter::None) => between(&bytes, |_| 0),
            Some(Delimiter::Bytes(mark)) => {
                between(&bytes, |rest| if rest.starts_with(mark) { mark.len() } else { 0 })
            }
        };
        values.retain(|value| !value.is_empty());
        match values.iter().position(|value| value.len() as u64 > VALUE_BYTES_MAX) {
            Some(at) => Err(format!("value {} is larger than 100 MiB; check --payload-delimiter", at + 1)),
            None if values.is_empty() => Err("contains no values".into()),
            None => Ok(Self { bytes, values, keys: Vec::new() }),
        }
    }

    /// Takes what each value has before its first `separator` as its key.
    pub fn with_keys(mut self, separator: &[u8]) -> Result<Self, String> {
        for (number, value) in (1..).zip(&mut self.values) {
            let text = &self.bytes[value.start as usize..value.end as usize];
            let at = text.windows(separator.len()).position(|part| part == separator);
            let Some(at) = at.filter(|at| at + separator.len() < text.len()) else {
                return Err(format!(
                    "record {number} is not a key, --key-separator and a value; correct or remove it"
                ));
            };
            self.keys.push(value.start..value.start + at as u32);
            value.start += (at + separator.len()) as u32;
        }
        Ok(self)
    }

    /// The key of [`value`](Self::value) `number`, if the file has keys.
    pub fn key(&self, number: u64) -> Option<&[u8]> {
        let range = &self.keys[number.checked_rem(self.keys.len() as u64)? as usize];
        Some(&self.bytes[range.start as usize..range.end as usize])
    }

    pub fn key_bytes_max(&self) -> usize {
        self.keys.iter().map(Range::len).max().unwrap_or(0)
    }

    /// The values repeat endlessly.
    pub fn value(&self, number: u64) -> &[u8] {
        let range = &self.values[(number % self.values.len() as u64) as usize];
        &self.bytes[range.start as usize..range.end as usize]
    }

    /// Identifies the values, wherever their file is and however it separates them.
    pub fn checksum(&self) -> String {
        let values = (0..self.values.len() as u64)
            .flat_map(|number| self.key(number).into_iter().chain([self.value(number)]));
        let crc =
            values.fold(0, |crc, value| crc32c::crc32c_append(crc32c::crc32c_append(crc, value), b"\n"));
        format!("{} values, CRC-32C {crc:08x}", self.values.len())
    }

    pub fn sizes(&self) -> impl ExactSizeIterator<Item = usize> {
        self.values.iter().map(Range::len)
    }
}

/// Removes a byte-order mark, and converts UTF-16. Other encodings stay as they are.
fn as_text(bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    let text = match encoding_rs::Encoding::for_bom(&bytes) {
        Some((encoding, mark)) => encoding
            .decode_without_bom_handling_and_without_replacement(&bytes[mark..])
            .map(|text| text.into_owned().into_bytes()),
        None => Some(bytes),
    };
    text.filter(|text| !text.contains(&0)).ok_or_else(|| {
        "is not a text file with a value on each line; add `--payload-delimiter none` to send it as one value".into()
    })
}

/// The parts of `bytes` between delimiters. `delimiter_at` returns the length of the one that its input begins with, or 0.
fn between(bytes: &[u8], delimiter_at: impl Fn(&[u8]) -> usize) -> Vec<Range<u32>> {
    let (mut parts, mut start, mut at) = (Vec::new(), 0, 0);
    while at < bytes.len() {
        let length = delimiter_at(&bytes[at..]);
        if length > 0 {
            parts.push(start as u32..at as u32);
            start = at + length;
        }
        at += length.max(1);
    }
    parts.push(start as u32..bytes.len() as u32);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::SplitMix;

    fn values(bytes: &[u8], delimiter: Option<&str>) -> Result<Vec<Vec<u8>>, String> {
        let file = PayloadFile::split(bytes.to_vec(), delimiter.map(|text| text.parse().unwrap()).as_ref())?;
        Ok((0..file.sizes().len() as u64).map(|number| file.value(number).to_vec()).collect())
    }

    #[test]
    fn lines_are_the_same_however_an_editor_saved_them() {
        let utf16 = Vec::from_iter("\u{feff}{\"ä\":1}\r\nb\r\n".encode_utf16().flat_map(u16::to_le_bytes));
        for file in [
            "{\"ä\":1}\nb".as_bytes(),
            "\u{feff}{\"ä\":1}\r\n\r\nb\r\n".as_bytes(),
            "{\"ä\":1}\rb\r".as_bytes(),
            &utf16,
        ] {
            assert_eq!(values(file, None).unwrap(), ["{\"ä\":1}".as_bytes(), b"b"]);
        }
    }

    #[test]
    fn a_binary_file_is_not_split_at_bytes_that_look_like_line_ends() {
        let binary = b"\x01\0\n\x02";
        assert!(values(binary, None).is_err_and(|e| e.contains("--payload-delimiter none")));
        assert_eq!(values(binary, Some("none")).unwrap(), [binary]);
        assert!(values(b"\n\n", None).is_err_and(|e| e.contains("no values")));
    }

    #[test]
    fn joined_values_are_split_into_the_same_values() {
        let mut random = SplitMix(5);
        for _ in 0..500 {
            let count = 1 + random.below(5);
            let mut value = || Vec::from_iter((0..=random.below(20)).map(|_| 1 + random.below(255) as u8));
            let all = Vec::from_iter((0..count).map(|_| value()));
            assert_eq!(values(&all.join(&b"\0\t"[..]), Some("\\0\\t")).unwrap(), all);
        }
    }
}
