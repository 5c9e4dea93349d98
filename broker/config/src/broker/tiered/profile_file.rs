//! Parses the INI dialect of `~/.aws/config` and `~/.aws/credentials`. It is pure, and no error quotes the text.

use std::collections::BTreeMap;

/// The settings of one section. A nested one is named `parent.child`.
pub(super) type Section = BTreeMap<String, String>;

/// The sections by their headers, such as `profile production`. A repeated section continues, and the last value of a key wins.
///
/// # Errors
/// The number of the first line that is neither a header, a setting in a section, nor a comment.
pub(super) fn parse(bytes: &[u8]) -> Result<BTreeMap<String, Section>, usize> {
    let mut sections = BTreeMap::<String, Section>::new();
    let mut section = None;
    // The last key without a value, and its indentation.
    let mut parent: Option<(String, usize)> = None;
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    let lines = text.lines().flat_map(|line| line.split('\r'));
    for (number, line) in (1_usize..).zip(lines) {
        let (indentation, line) = (line.len() - line.trim_start().len(), without_comment(line).trim());
        if let Some(header) = line.strip_prefix('[') {
            let (name, _) =
                header.split_once(']').filter(|(_, rest)| without_comment(rest).is_empty()).ok_or(number)?;
            let words: Vec<&str> = name.split_whitespace().map(|word| word.trim_matches('"')).collect();
            (section, parent) = (Some(sections.entry(words.join(" ")).or_default()), None);
        } else if !line.is_empty() {
            let (key, value) = line.split_once(['=', ':']).ok_or(number)?;
            let (mut key, value) = (key.trim().to_ascii_lowercase(), value.trim());
            match &parent {
                Some((name, outer)) if indentation > *outer => key = format!("{name}.{key}"),
                _ => parent = value.is_empty().then(|| (key.clone(), indentation)),
            }
            section.as_mut().ok_or(number)?.insert(key, value.to_owned());
        }
    }
    Ok(sections)
}

/// A comment starts a line or follows white space, so a secret may contain `#` and `;`.
fn without_comment(line: &str) -> &str {
    let starts_word = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    line.match_indices(['#', ';']).map(|(at, _)| at).find(starts_word).map_or(line, |at| &line[..at])
}

/// Entry point for fuzzing: a file means the same with the line ends and the encodings of Windows.
#[doc(hidden)]
pub fn check_profile_file(bytes: &[u8]) {
    let text = format!("\n{}", String::from_utf8_lossy(bytes));
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    let expected = parse(text.as_bytes()).ok();
    assert!([windows.as_bytes(), &utf16].iter().all(|file| parse(file).ok() == expected));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_file_means_the_same_however_it_is_typed(
            header in r#"(# \[x\]\n)?\[ ?profile {1,2}(p|"p") ?\]"#,
            margin in "[ \t]{0,2}",
            ends in prop::array::uniform4(r"( # note|\t; note| )?(\r|\n|\r\n)(\n|;key = other\n)?"),
            sign in "[ \t]?[=:][ \t]?",
        ) {
            let lines = [("key", "a#b;c=d"), ("s3", ""), (" endpoint_url", "http://h:1"), ("Region", "r")];
            let lines = ends.iter().zip(lines).map(|(end, (key, value))| format!("{end}{margin}{key}{sign}{value}"));
            let text = header + &lines.collect::<String>();
            let settings = [("key", "a#b;c=d"), ("s3", ""), ("s3.endpoint_url", "http://h:1"), ("region", "r")];
            let settings: Section = settings.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
            prop_assert_eq!(parse(text.as_bytes()), Ok(BTreeMap::from([("profile p".to_owned(), settings)])));
            check_profile_file(text.as_bytes());
        }
    }

    #[test]
    fn a_line_that_is_not_understood_is_named() {
        assert_eq!(
            ["a = b", "[a] b = c\n", "[a]\n\nsecret"].map(str::as_bytes).map(parse),
            [Err(1), Err(1), Err(3)]
        );
    }
}
