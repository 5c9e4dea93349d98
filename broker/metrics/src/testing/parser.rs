//! Parses the text of `/metrics` as Prometheus does.

use std::collections::{BTreeMap, HashMap};

/// A parsed metric family.
#[derive(Debug, Default)]
pub struct Family {
    pub kind: String,
    /// The values by sample name and labels.
    pub samples: HashMap<(String, BTreeMap<String, String>), f64>,
}

/// Parses the Prometheus text format, and panics if the text is malformed.
pub fn parse(text: &str) -> BTreeMap<String, Family> {
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    let mut current = String::new();
    for line in text.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, help) = help.split_once(' ').unwrap();
            assert!(!help.is_empty() && !families.contains_key(name), "{line}");
            current = name.to_owned();
            families.insert(current.clone(), Family::default());
            continue;
        }
        let family = families.get_mut(&current).unwrap();
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').unwrap();
            assert!(name == current && family.samples.is_empty(), "{line}");
            family.kind = kind.to_owned();
            continue;
        }
        let (series, value) = line.rsplit_once(' ').unwrap();
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        let suffix = name.strip_prefix(&current).unwrap_or_else(|| panic!("{line} is in {current}"));
        let suffixes: &[&str] =
            if family.kind == "histogram" { &["_bucket", "_sum", "_count"] } else { &[""] };
        assert!(suffixes.contains(&suffix), "{line}");
        let replaced = family.samples.insert((name.to_owned(), parse_labels(labels)), value.parse().unwrap());
        assert_eq!(replaced, None, "{line} is there twice");
    }
    families
}

/// Parses the labels up to the closing brace, which must end the text.
fn parse_labels(mut text: &str) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    while text != "}" {
        let (name, rest) = text.split_once("=\"").unwrap();
        let (mut value, mut letters) = (String::new(), rest.char_indices());
        let end = loop {
            match letters.next().unwrap() {
                (at, '"') => break at + 1,
                (_, '\\') => value.push(match letters.next().unwrap().1 {
                    'n' => '\n',
                    escaped => escaped,
                }),
                (_, letter) => value.push(letter),
            }
        };
        assert_eq!(labels.insert(name.to_owned(), value), None, "{text}");
        text = rest[end..].strip_prefix(',').unwrap_or(&rest[end..]);
    }
    labels
}

/// The value of the series with exactly these labels.
pub fn value(families: &BTreeMap<String, Family>, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    families[name].samples.get(&(name.to_owned(), labels)).copied()
}
