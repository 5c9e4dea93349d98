//! Formats a tool's options as Kafka's tools do: two columns within 80 characters, sorted by name.

use std::borrow::Cow;

use textwrap::{Options, WordSplitter};

use super::{Argument, Kind, Opt, Spec};

const LEFT: usize = 38;
const WIDTH: usize = 80;

/// The usage of a tool.
pub fn usage(spec: &Spec) -> String {
    let mut options: Vec<&Opt> = spec.options.iter().collect();
    options.sort_by_key(|option| option.name);
    let mut text = String::new();
    row(&mut text, "Option", "Description");
    row(&mut text, "------", "-----------");
    for option in options {
        row(&mut text, &signature(option), &description(option));
    }
    text
}

fn signature(option: &Opt) -> String {
    let kind = match option.kind {
        Kind::String => "String",
        Kind::Short => "Short",
        Kind::Integer => "Integer",
        Kind::Long => "Long",
        Kind::Double => "Double",
    };
    let argument = match option.placeholder {
        "" => kind.to_owned(),
        placeholder => format!("{kind}: {placeholder}"),
    };
    match option.argument {
        Argument::None => format!("--{}", option.name),
        Argument::Required => format!("--{} <{argument}>", option.name),
        Argument::Optional => format!("--{} [{argument}]", option.name),
    }
}

fn description(option: &Opt) -> String {
    match option.default {
        Some(default) => format!("{} (default: {default})", option.description),
        None => option.description.to_owned(),
    }
}

fn row(text: &mut String, left: &str, right: &str) {
    let left = wrap(left, LEFT);
    let right = wrap(right, WIDTH - LEFT - 2);
    for line in 0..left.len().max(right.len()) {
        let cell = |column: &[Cow<'_, str>]| column.get(line).map(Cow::to_string).unwrap_or_default();
        let both = format!("{:<LEFT$}  {}", cell(&left), cell(&right));
        text.push_str(both.trim_end());
        text.push('\n');
    }
}

/// Breaks at spaces; lines after the first are indented by two.
fn wrap(text: &str, width: usize) -> Vec<Cow<'_, str>> {
    let options = Options::new(width).break_words(false).word_splitter(WordSplitter::NoHyphenation);
    textwrap::wrap(text, options.subsequent_indent("  "))
}

#[cfg(test)]
mod tests {
    use super::super::{flag, text};
    use super::*;

    const SPEC: Spec = Spec {
        options: &[
            text(
                "topic",
                "topic",
                "The topic, or for most actions a regular expression that selects topics.",
            ),
            flag("list", "List the topics."),
        ],
        abbreviations: false,
    };

    #[test]
    fn options_are_sorted_and_fit_the_line_width() {
        let usage = usage(&SPEC);
        assert!(usage.find("--list").unwrap() < usage.find("--topic <String: topic>").unwrap());
        assert!(usage.lines().all(|line| line.len() <= WIDTH), "{usage}");
    }
}
