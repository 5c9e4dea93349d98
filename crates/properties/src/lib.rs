//! Java's properties syntax: `server.properties`, `meta.properties`, the settings of clients.
//!
//! Files are read like `java.util.Properties.load` in Java 17: as ISO 8859-1 with `\uXXXX` escapes, skipping
//! comments whatever they contain. There are two differences, in cases where Java would silently produce
//! unknown keys. A byte-order mark selects the file's encoding, and a setting with a zero byte is rejected
//! (it indicates UTF-16 without a mark, or a file damaged by a crash).

/// The name of the syntax in errors.
pub const FORMAT: &str = "Java properties";
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];
/// How many characters of a key an error shows. A file of the wrong type may have a line of megabytes.
const KEY_CHARS_SHOWN: usize = 80;
/// The most characters between two dots of a name. The parts of a token are longer.
const NAME_PART_CHARS_MAX: usize = 40;

/// One setting of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Property {
    /// The line on which the setting begins, counted from 1.
    pub line: usize,
    pub key: String,
    pub value: String,
}

/// A setting that does not follow the syntax.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed {FORMAT} at line {line}: expected {expected}, found {found}")]
pub struct Malformed {
    /// The line number, counted from 1.
    pub line: usize,
    pub expected: String,
    pub found: String,
}

/// The settings of a file, in its order; where a key is repeated, Java keeps the last one.
///
/// # Errors
/// If a setting has an invalid escape or invalid bytes. Comments are not checked. The message omits the
/// value, as it may be a password.
pub fn decode(bytes: &[u8]) -> Result<Vec<Property>, Malformed> {
    #[cfg(feature = "marks")]
    if let Some((encoding, _)) = encoding_rs::Encoding::for_bom(bytes) {
        return parse(&encoding.decode(bytes).0);
    }
    parse(&bytes.iter().copied().map(char::from).collect::<String>())
}

/// Like [`decode`], for text that the caller has decoded.
///
/// # Errors
/// As for [`decode`].
pub fn parse(text: &str) -> Result<Vec<Property>, Malformed> {
    let text = text.replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches(BLANKS)).zip(1..);
    let mut found = Vec::new();
    while let Some((first, line)) = lines.next() {
        if first.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = first.to_owned();
        while is_continued(&logical) {
            logical.pop();
            // After a line with only a backslash, Java starts a new logical line, which may be a comment.
            let Some((next, _)) = (if logical.is_empty() { None } else { lines.next() }) else { break };
            logical.push_str(next);
        }
        if !logical.is_empty() {
            found.push(property(line, &logical)?);
        }
    }
    Ok(found)
}

/// Whether an unknown key looks like the name of a setting, and so may be shown. The syntax takes any text for a key,
/// also a password on a line of its own, or the lines of a private key that lack their backslashes.
pub fn looks_like_setting(key: &str, value: &str) -> bool {
    let is_name = key.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && !key.contains(['/', '+', '@', '"', '\''])
        && key.split('.').all(|part| part.len() <= NAME_PART_CHARS_MAX);
    // The padding of base64 reads as a value.
    let has_value = !value.trim().trim_matches('=').is_empty();
    let is_typical = key.contains('.') && key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'.');
    is_name && (has_value || is_typical)
}

/// An unknown key as a message may show it.
pub fn shown_key<'a>(key: &'a str, value: &str) -> &'a str {
    if looks_like_setting(key, value) { key } else { "[hidden]" }
}

/// An odd number of backslashes at the end escapes the line end.
fn is_continued(line: &str) -> bool {
    !line.bytes().rev().take_while(|byte| *byte == b'\\').count().is_multiple_of(2)
}

fn property(line: usize, logical: &str) -> Result<Property, Malformed> {
    let (key, value) = split(logical);
    let malformed = |expected: &str, found: &str| {
        let setting: String = key.chars().take(KEY_CHARS_SHOWN).collect();
        Malformed {
            line,
            expected: expected.to_owned(),
            found: format!("{found} in the setting {setting:?}"),
        }
    };
    if logical.contains('\0') {
        return Err(malformed("text (save the file as UTF-8)", "a zero byte"));
    }
    // U+FFFD does not occur in ISO 8859-1 or in intact text, so it indicates a decoding error.
    if logical.contains(char::REPLACEMENT_CHARACTER) {
        return Err(malformed("text (save the file as UTF-8)", "invalid bytes"));
    }
    let unescape = |text| {
        unescape(text).ok_or_else(|| {
            malformed("`\\\\` for a backslash, or `\\uXXXX` for a character", "`\\u` without four hex digits")
        })
    };
    Ok(Property { line, key: unescape(key)?, value: unescape(value)? })
}

/// Splits at the first separator that is not escaped: `=`, `:` or blanks, with blanks around it.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|letter: char| {
        let separates = !escaped && (matches!(letter, '=' | ':') || BLANKS.contains(&letter));
        escaped = letter == '\\' && !escaped;
        separates
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (key, value.trim_start_matches(BLANKS))
}

/// Resolves escapes. Java's `\u` escapes are UTF-16 code units, so a character beyond 16 bits takes two of them.
fn unescape(text: &str) -> Option<String> {
    let mut units = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(letter) = rest.next() {
        let plain = match letter {
            '\\' => match rest.next()? {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                'u' => {
                    let digits = [rest.next()?, rest.next()?, rest.next()?, rest.next()?];
                    let unit =
                        digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | digit.to_digit(16)?))?;
                    units.push(u16::try_from(unit).ok()?);
                    continue;
                }
                other => other,
            },
            other => other,
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

/// Appends a value to `out` as `java.util.Properties.store` writes it.
pub fn escape(value: &str, out: &mut String) {
    for (n, letter) in value.chars().enumerate() {
        match letter {
            ' ' if n > 0 => out.push(' '),
            ' ' | '\\' | '=' | ':' | '#' | '!' => out.extend(['\\', letter]),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\x0c' => out.push_str("\\f"),
            '\x20'..='\x7e' => out.push(letter),
            _ => letter
                .encode_utf16(&mut [0; 2])
                .iter()
                .for_each(|unit| out.push_str(&format!("\\u{unit:04X}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(bytes: &[u8]) -> Vec<(String, String)> {
        decode(bytes).unwrap().into_iter().map(|property| (property.key, property.value)).collect()
    }

    fn refusal(bytes: &[u8]) -> String {
        decode(bytes).unwrap_err().to_string()
    }

    type Pairs = &'static [(&'static str, &'static str)];

    /// The expected results are those of Java 17 for the same bytes.
    #[test]
    fn files_are_read_as_java_reads_them() {
        let cases: &[(&[u8], Pairs)] = &[
            (b"# copied from C:\\users\\me\n ! D:\\u\na=1", &[("a", "1")]),
            (b"# ends in \\\na=1\\", &[("a", "1")]),
            (b"a=1,\\\n   2,\\\r\n\t3\nb", &[("a", "1,2,3"), ("b", "")]),
            (b"a=1\\\n\nb=2", &[("a", "1"), ("b", "2")]),
            (b"a=1\\\n#b=2", &[("a", "1#b=2")]),
            (b"\\\n#b=2\nc=3\\\\\nd=4", &[("c", "3\\"), ("d", "4")]),
            (b"  a : 1 \r\rb\t=\t= 2\n\x0cc 3", &[("a", "1 "), ("b", "= 2"), ("c", "3")]),
            (b"a\\ b\\=\\:=\\t\\q\\\\", &[("a b=:", "\tq\\")]),
            (b"=1\n\xa0a=1\xa0", &[("", "1"), ("\u{a0}a", "1\u{a0}")]),
            (b"a=\\u00e9\xe9\x80\\uD83D\\uDE00", &[("a", "éé\u{80}😀")]),
        ];
        for (bytes, expected) in cases {
            let found = read(bytes);
            let found: Vec<_> = found.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
            assert_eq!(found, *expected, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn a_byte_order_mark_names_the_encoding() {
        let text = "broker.id=0\r\n# \u{20ac}\r\nbroker.rack=caf\u{e9}\r\n";
        let expected = [("broker.id", "0"), ("broker.rack", "caf\u{e9}")].map(|(k, v)| (k.into(), v.into()));
        let marked = format!("\u{feff}{text}");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for file in [marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(read(&file), expected);
        }
        let unmarked: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(
            refusal(&unmarked).contains("zero byte") && refusal(&unmarked).contains("save the file as UTF-8")
        );
        let mixed = refusal(b"\xef\xbb\xbf# \xe9\na=1\nbroker.rack=caf\xe9\n");
        assert!(mixed.contains("line 3") && mixed.contains("broker.rack"), "{mixed}");
    }

    #[test]
    fn an_invalid_escape_is_rejected_with_line_key_and_fix() {
        let message = refusal(b"a=1\n\nlog.dirs=C:\\users\\me\n");
        for part in ["line 3", "log.dirs", "`\\\\` for a backslash"] {
            assert!(message.contains(part), "{message}");
        }
        assert!(!refusal(b"ssl.key.password=hunter\\u2\n").contains("hunter"));
        for bytes in [&b"a=\\u+123"[..], b"a=\\u12", b"\\uxyz0=1", b"a=\\u\\u12"] {
            assert!(decode(bytes).is_err(), "{}", bytes.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn escaped_values_round_trip(key in "\\PC{1,9}", value: String) {
            let mut file = String::from("#\n");
            // In a key Java escapes every blank, in a value only the first one.
            key.split(' ').enumerate().for_each(|(n, part)| {
                file.push_str(if n > 0 { "\\ " } else { "" });
                escape(part, &mut file);
            });
            file.push('=');
            escape(&value, &mut file);
            prop_assert_eq!(read(file.as_bytes()), [(key, value)]);
        }

        #[test]
        fn arbitrary_bytes_cause_no_panic(bytes: Vec<u8>) {
            let _ = decode(&bytes);
        }
    }

    #[test]
    fn stray_secrets_do_not_look_like_settings() {
        let looks = |line: &str| {
            let (key, value) = &read(line.as_bytes())[0];
            looks_like_setting(key, value)
        };
        for line in ["log.dir s", "Log.Dirs=/a", "listners=a", "LOG_DIRS: /a", "broker.rak="] {
            assert!(looks(line), "{line}");
        }
        let token = format!("eyJhbGciOiJub25lIn0.e30.{}=a", "x".repeat(43));
        for line in ["MIIEvQIBADANBg", "abc==", "ab+c/d=e", "-----END PRIVATE KEY-----", "Pass.w0rd", &token]
        {
            assert!(!looks(line), "{line}");
        }
    }
}
