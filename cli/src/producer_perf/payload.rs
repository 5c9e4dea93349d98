//! Generates the records: random letters, entries of a file or ascending numbers, and their keys.

use std::io::Write;
use std::path::Path;

use crate::bounds::PAYLOAD_FILE_BYTES_MAX;
use crate::failure::Failure;
use crate::text_file;

/// Java's `Random`, so that a run writes the same bytes as the Java tool.
#[derive(Debug)]
pub struct JavaRandom(u64);

const MULTIPLIER: u64 = 0x5_DEEC_E66D;
const MASK: u64 = (1 << 48) - 1;

impl JavaRandom {
    pub fn new(seed: u64) -> JavaRandom {
        JavaRandom((seed ^ MULTIPLIER) & MASK)
    }

    fn next(&mut self, bits: u32) -> i32 {
        self.0 = (self.0.wrapping_mul(MULTIPLIER).wrapping_add(0xB)) & MASK;
        (self.0 >> (48 - bits)) as i32
    }

    /// A number below `bound`, which must be above zero.
    pub fn below(&mut self, bound: i32) -> i32 {
        if bound & (bound - 1) == 0 {
            return ((i64::from(bound) * i64::from(self.next(31))) >> 31) as i32;
        }
        loop {
            let bits = self.next(31);
            let value = bits % bound;
            if bits.wrapping_sub(value).wrapping_add(bound - 1) >= 0 {
                return value;
            }
        }
    }
}

/// The keys of records: decimal numbers below a bound, which is above zero.
#[derive(Debug, Clone, Copy)]
pub enum Keys {
    None,
    Sequential(i32),
    Random(i32),
}

impl Keys {
    pub fn next(self, iteration: u64, random: &mut JavaRandom) -> Option<Vec<u8>> {
        let key = match self {
            Keys::None => return None,
            Keys::Sequential(bound) => (iteration % u64::from(bound.unsigned_abs())).to_string(),
            Keys::Random(bound) => random.below(bound).to_string(),
        };
        Some(key.into_bytes())
    }
}

/// The values of records.
#[derive(Debug, PartialEq, Eq)]
pub enum Payload {
    /// This many random letters.
    Letters(usize),
    OneOf(Vec<Vec<u8>>),
    Monotonic,
}

impl Payload {
    /// # Errors
    /// If the file is missing, empty or too large, or the delimiter is not a valid regular expression.
    pub fn of_file(path: &str, delimiter: &str, out: &mut dyn Write) -> Result<Payload, Failure> {
        let absolute = std::path::absolute(path).unwrap_or_else(|_| Path::new(path).to_path_buf());
        writeln!(out, "Reading payloads from: {}", absolute.display())?;
        let bytes = std::fs::metadata(path).map(|file| file.len()).unwrap_or(0);
        if bytes == 0 {
            return Err(illegal("File does not exist or empty file provided."));
        }
        if bytes > PAYLOAD_FILE_BYTES_MAX {
            return Err(illegal(&format!("the payload file is larger than {PAYLOAD_FILE_BYTES_MAX} bytes")));
        }
        let text =
            std::fs::read(path).map_err(|error| Failure::message(format!("cannot read {path}: {error}")))?;
        let text = text_file::decode(&text);
        // Accept Windows line endings. Java would leave a `\r` at the end of each payload.
        let delimiter = if delimiter == "\\n" { "\r?\n" } else { delimiter };
        let delimiter = regex::Regex::new(delimiter)
            .map_err(|error| Failure::message(format!("java.util.regex.PatternSyntaxException: {error}")))?;
        let mut choices: Vec<Vec<u8>> = delimiter.split(&text).map(|part| part.as_bytes().to_vec()).collect();
        // Java's split gives no empty strings at the end.
        while choices.len() > 1 && choices.last().is_some_and(Vec::is_empty) {
            choices.pop();
        }
        writeln!(out, "Number of messages read: {}", choices.len())?;
        Ok(Payload::OneOf(choices))
    }

    /// The next record's value.
    pub fn next(&self, iteration: u64, random: &mut JavaRandom) -> Vec<u8> {
        match self {
            Payload::Letters(bytes) => (0..*bytes).map(|_| b'A' + random.below(26) as u8).collect(),
            Payload::OneOf(choices) => {
                let choice = random.below(i32::try_from(choices.len()).unwrap_or(i32::MAX));
                choices[usize::try_from(choice).unwrap_or(0)].clone()
            }
            Payload::Monotonic => iteration.to_string().into_bytes(),
        }
    }
}

fn illegal(why: &str) -> Failure {
    Failure::message(format!("java.lang.IllegalArgumentException: {why}")).uncaught()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_numbers_match_java() {
        let mut random = JavaRandom::new(0);
        let drawn: Vec<i32> = (0..6).map(|_| random.below(26)).collect();
        assert_eq!(drawn, [18, 18, 23, 21, 13, 9]);
        let mut power = JavaRandom::new(42);
        assert_eq!([power.below(8), power.below(8)], [5, 0]);
    }

    #[test]
    fn a_file_is_split_at_the_delimiter() {
        for text in ["a\nb\n\n", "\u{feff}a\r\nb\r\n"] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), text).unwrap();
            let mut out = Vec::new();
            let payload = Payload::of_file(file.path().to_str().unwrap(), "\\n", &mut out).unwrap();
            assert_eq!(payload, Payload::OneOf(vec![b"a".to_vec(), b"b".to_vec()]));
            assert!(String::from_utf8(out).unwrap().ends_with("Number of messages read: 2\n"));
        }
    }

    #[test]
    fn keys_stay_in_their_range() {
        let keys = |keys: Keys| {
            let mut random = JavaRandom::new(0);
            (0..6).filter_map(|iteration| keys.next(iteration, &mut random)).collect::<Vec<_>>().concat()
        };
        assert_eq!(keys(Keys::Sequential(4)), b"012301");
        assert_eq!(keys(Keys::Random(26)), b"18182321139");
        assert_eq!(keys(Keys::None), b"");
    }
}
