//! Reads secrets from a file, because every user of the machine can see a command line.

use crate::failure::Failure;
use crate::options::Parsed;
use crate::text_file;

/// The lines that are not blank in the file that `option` names, which may be `/dev/stdin`. Empty without that option.
///
/// # Errors
/// If the file cannot be read, or is empty.
pub fn lines(options: &Parsed, option: &'static str) -> Result<Vec<String>, Failure> {
    let Some(path) = options.value(option)? else { return Ok(Vec::new()) };
    // The path is not quoted: it may be the secret, given to the wrong option.
    let text = text_file::read(path)
        .map_err(|error| Failure::message(format!("Cannot read the file of --{option}: {error}")))?;
    let lines =
        Vec::from_iter(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned));
    match lines.is_empty() {
        true => Err(Failure::message(format!("The file of --{option} is empty"))),
        false => Ok(lines),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{Spec, text};

    #[test]
    fn a_byte_order_mark_is_not_part_of_a_secret() {
        const SPEC: Spec = Spec { options: &[text("file", "", "")], abbreviations: false };
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}secret\r\n").unwrap();
        let options = Parsed::parse(&SPEC, &[format!("--file={}", file.path().display())]).unwrap();
        assert_eq!(lines(&options, "file").unwrap(), ["secret"]);
    }
}
