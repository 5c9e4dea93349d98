//! Reads scenarios and stored results in the encodings that editors use: UTF-8 or UTF-16, with or without a
//! byte-order mark.

use std::io;
use std::path::Path;

/// Reads the text of a file. Fails if it is in another encoding.
pub fn read(path: &Path) -> io::Result<String> {
    match encoding_rs::UTF_8.decode(&std::fs::read(path)?) {
        (text, _, false) => Ok(text.into_owned()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8: save it as UTF-8")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf_16_is_read_and_a_code_page_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = |bytes: &[u8]| std::fs::write(&file, bytes).and_then(|()| read(file.path())).ok();
        assert_eq!(text(b"\xff\xfe\xf6\0").as_deref(), Some("ö"));
        assert_eq!(text(b"Gr\xf6n"), None);
    }
}
