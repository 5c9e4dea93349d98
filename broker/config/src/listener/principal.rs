//! `ssl.principal.mapping.rules`: maps the distinguished name of a client certificate to a principal, like Kafka's
//! `SslPrincipalMapper`.

use regex_lite::Regex;

/// The first rule that matches the whole name applies.
#[derive(Debug, Clone)]
pub struct PrincipalMapping {
    /// The rules as they were written. Two mappings are compared by this text.
    text: String,
    rules: Vec<Rule>,
}

impl PartialEq for PrincipalMapping {
    fn eq(&self, other: &PrincipalMapping) -> bool {
        self.text == other.text
    }
}

impl Eq for PrincipalMapping {}

#[derive(Debug, Clone)]
enum Rule {
    /// `DEFAULT`: the distinguished name is used unchanged.
    Default,
    Replace {
        whole: Regex,
        part: Regex,
        replacement: Vec<Piece>,
        letters: Letters,
    },
}

/// A piece of a replacement.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    /// The text that the capture group with this number matched.
    Group(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Letters {
    AsTheyAre,
    Small,
    Capital,
}

impl PrincipalMapping {
    /// Reads rules: `DEFAULT` or `RULE:PATTERN/REPLACEMENT/[LU]`, separated by commas.
    ///
    /// # Errors
    /// A description of the syntax error.
    pub fn parse(text: &str) -> Result<PrincipalMapping, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, after) = match (rest.strip_prefix("RULE:"), rest.strip_prefix("DEFAULT")) {
                (Some(rule), _) => replacement(rule)?,
                (None, Some(after)) => (Some(Rule::Default), after),
                (None, None) => (None, rest),
            };
            let after = after.trim_start();
            rules.extend(rule);
            rest = match after.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if after.is_empty() => after,
                None => return Err(format!("Invalid rule: {rest}")),
            };
        }
        Ok(PrincipalMapping { text: text.to_owned(), rules })
    }

    /// The principal for `name`; None if no rule matches.
    pub fn apply(&self, name: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| match rule {
            Rule::Default => Some(name.to_owned()),
            Rule::Replace { whole, part, replacement, letters } => {
                let replaced = whole.is_match(name).then(|| replaced(name, part, replacement))?;
                Some(match letters {
                    Letters::AsTheyAre => replaced,
                    Letters::Small => replaced.to_lowercase(),
                    Letters::Capital => replaced.to_uppercase(),
                })
            }
        })
    }
}

/// Parses the rule after `RULE:`, and returns it with the remaining text.
fn replacement(text: &str) -> Result<(Option<Rule>, &str), String> {
    let invalid = || format!("Invalid rule: RULE:{text}");
    let (pattern, rest) = up_to_slash(text).ok_or_else(invalid)?;
    let (replacement, rest) = up_to_slash(rest).ok_or_else(invalid)?;
    let (letters, rest) = match (rest.strip_prefix('L'), rest.strip_prefix('U')) {
        (Some(rest), _) => (Letters::Small, rest),
        (None, Some(rest)) => (Letters::Capital, rest),
        (None, None) => (Letters::AsTheyAre, rest),
    };
    let regex = |pattern: &str| Regex::new(pattern).map_err(|error| format!("RULE:{text}: {error}"));
    let (whole, part) = (regex(&format!("^(?:{pattern})$"))?, regex(pattern)?);
    let replacement = pieces(replacement, part.captures_len() - 1).ok_or_else(invalid)?;
    Ok((Some(Rule::Replace { whole, part, replacement, letters }), rest))
}

/// Splits the text at the first unescaped slash.
fn up_to_slash(text: &str) -> Option<(&str, &str)> {
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '/' => return Some((&text[..at], &text[at + 1..])),
            '\\' => drop(letters.next()?),
            _ => {}
        }
    }
    None
}

/// Parses a replacement as Java does: `$1` is a captured group, and a backslash escapes the next character. A reference to a group that
/// does not exist is literal text. None for a `$` without a number.
fn pieces(text: &str, groups: usize) -> Option<Vec<Piece>> {
    let (mut pieces, mut plain) = (Vec::new(), String::new());
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => plain.push(letters.next()?),
            '$' => {
                let digit = |letter: char| letter.to_digit(10).map(|digit| digit as usize);
                let mut group = letters.next().and_then(digit)?;
                if group > groups {
                    plain.push_str(&format!("${group}"));
                    continue;
                }
                // Consume digits as long as the number is that of an existing capture group.
                while let Some(longer) =
                    letters.peek().copied().and_then(digit).map(|digit| group * 10 + digit)
                    && longer <= groups
                {
                    group = longer;
                    letters.next();
                }
                pieces.push(Piece::Text(std::mem::take(&mut plain)));
                pieces.push(Piece::Group(group));
            }
            letter => plain.push(letter),
        }
    }
    pieces.push(Piece::Text(plain));
    Some(pieces)
}

/// Replaces every match, including Java's empty match after a non-empty one.
fn replaced(name: &str, pattern: &Regex, replacement: &[Piece]) -> String {
    let (mut replaced, mut copied, mut from) = (String::new(), 0, 0);
    while let Some(found) = (from <= name.len()).then(|| pattern.captures_at(name, from)).flatten() {
        let Some(all) = found.get(0) else { break };
        replaced.push_str(&name[copied..all.start()]);
        for piece in replacement {
            replaced.push_str(match piece {
                Piece::Text(text) => text,
                Piece::Group(group) => found.get(*group).map_or("", |group| group.as_str()),
            });
        }
        copied = all.end();
        let next = name[copied..].chars().next().map_or(1, char::len_utf8);
        from = if all.is_empty() { copied + next } else { copied };
    }
    replaced.push_str(&name[copied..]);
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rules, and the principal to which Kafka 3.2.0 maps [`NAME`] with them.
    const MAPPED: &[(&str, Option<&str>)] = &[
        ("DEFAULT", Some(NAME)),
        (r"RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/", Some("Alice")),
        (r"RULE:^CN=(.*?),OU=(.*?),O=(.*?),C=(.*?)$/$1@$2/L", Some("alice@serviceusers")),
        (r"RULE:^CN=(.*?),OU=(.*?),O=(.*?),C=(.*?)$/$1@$2/U , DEFAULT", Some("ALICE@SERVICEUSERS")),
        (r"RULE:^CN=Bob.*$/bob/,RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L", Some("alice")),
        (r"RULE:^CN=Bob.*$/bob/", None),
        (r"RULE:^CN=Bob.*$/bob/L,,DEFAULT", Some(NAME)),
        (r"RULE:(.*)/<$1>/", Some("<CN=Alice,OU=ServiceUsers,O=Org,C=US><>")),
        (r"RULE:^CN=(.*?),.*$/$1-$4-$12\/x/", Some("Alice-$4-Alice2/x")),
        (r"RULE:^(CN)=(.*?),.*$/$2\$1/,DEFAULT", Some("Alice$1")),
    ];

    const NAME: &str = "CN=Alice,OU=ServiceUsers,O=Org,C=US";

    #[test]
    fn names_are_mapped_as_in_kafka() {
        for (rules, mapped) in MAPPED {
            assert_eq!(PrincipalMapping::parse(rules).unwrap().apply(NAME).as_deref(), *mapped, "{rules}");
        }
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for text in ["nonsense", "RULE:a", "RULE:a/b", "RULE:a/b/X", "RULE:(a/b/", "DEFAULT x", "RULE:a/$x/"]
        {
            assert!(PrincipalMapping::parse(text).is_err(), "{text}");
        }
    }
}
