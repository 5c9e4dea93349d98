//! Command lines of the tools that Kafka parses with argparse4j instead of joptsimple: the performance
//! producer, the verifiable clients, and, with [commands](super::commands), the transactions tool.
//!
//! The options are in the same kind of table, and [`Program`] adds argparse4j's constraints. The parser
//! accepts unambiguous prefixes of names, options with several arguments, and negative numbers as arguments.
//! It rejects unexpected words, prints its help on stdout, and has its own error messages.

use std::collections::BTreeMap;
use std::iter::Peekable;

use super::{Argument, Kind, Opt, Parsed, Spec};
use crate::failure::Failure;

/// A tool's argparse4j settings, apart from the option table.
pub struct Program {
    /// The program name in messages.
    pub name: &'static str,
    pub required: &'static [&'static str],
    /// Mutually exclusive options, exactly one of which must be given.
    pub exclusive: &'static [&'static str],
    /// Options that take one argument or more.
    pub several: &'static [&'static str],
    /// Options that may be repeated, whose arguments accumulate.
    pub appended: &'static [&'static str],
    /// An option and its allowed arguments.
    pub choices: Option<(&'static str, &'static [&'static str])>,
}

/// A parsed command line, or a request for help or the version.
pub enum Outcome {
    Parsed(Parsed),
    /// The help text, and the exit code of Kafka's tool after printing it.
    Help(String, u8),
    Version,
}

/// The options that were given, with their arguments.
pub(super) type Given = BTreeMap<&'static str, Vec<String>>;

/// Whether `word` requests help. That option is valid anywhere.
pub(super) fn is_help(word: &str) -> bool {
    word == "-h" || word == "--help"
}

impl Program {
    /// A program whose options are all optional and take one argument each.
    pub const PLAIN: Program =
        Program { name: "", required: &[], exclusive: &[], several: &[], appended: &[], choices: None };

    /// # Errors
    /// If the command line is invalid, with argparse4j's message and exit code 1.
    pub fn parse(&self, spec: &'static Spec, summary: &str, words: &[String]) -> Result<Outcome, Failure> {
        if words.is_empty() || words.iter().any(|word| is_help(word)) {
            return Ok(Outcome::Help(self.help(spec, summary), 0));
        }
        let mut given = Given::new();
        let mut rest = words.iter().map(String::as_str).peekable();
        self.read(spec, &mut rest, &mut given)
            .and_then(|()| nothing_left(rest))
            .and_then(|()| self.check_required(&given))
            .map_err(|why| self.usage_error(spec, &why))?;
        Ok(Outcome::Parsed(Parsed::of(spec, given, words.to_vec())))
    }

    /// An error in a command line that has been parsed, with exit code 1.
    pub fn error(&self, why: &str) -> Failure {
        Failure::message(format!("{}: error: {why}", self.name))
    }

    /// The file of `--command-config`, or of the `older` option that it replaces in Kafka 4.
    ///
    /// # Errors
    /// When both are given.
    pub fn config_file<'a>(
        &self,
        options: &'a Parsed,
        older: &'static str,
    ) -> Result<Option<&'a str>, Failure> {
        let both = || self.error(&format!("Options --{older} and --command-config are mutually exclusive."));
        Ok(options.value(options.spelling(older, "command-config").ok().ok_or_else(both)?)?)
    }

    /// The failure for an invalid command line, including the usage.
    fn usage_error(&self, spec: &Spec, why: &str) -> Failure {
        usage_error(&self.usage(spec), self.name, why)
    }

    /// Parses options up to the first word that is not an option.
    pub(super) fn read<'a>(
        &self,
        spec: &'static Spec,
        words: &mut Peekable<impl Iterator<Item = &'a str>>,
        given: &mut Given,
    ) -> Result<(), String> {
        while let Some(word) = words.next_if(|word| !is_argument(word)) {
            let Some((option, attached)) = recognize(spec, word)? else {
                return Err(format!("unrecognized arguments: '{}'", redacted(word)));
            };
            let mut arguments: Vec<String> = attached.into_iter().map(str::to_owned).collect();
            if option.argument != Argument::None && arguments.is_empty() {
                let several = self.several.contains(&option.name);
                while arguments.is_empty() || several {
                    let Some(argument) = words.next_if(|next| is_argument(next)) else { break };
                    arguments.push(argument.to_owned());
                }
                if arguments.is_empty() {
                    let expected = if several { "1 argument(s)" } else { "one argument" };
                    return Err(format!("argument --{}: expected {expected}", option.name));
                }
            }
            self.check(option, &arguments, given)?;
            if self.appended.contains(&option.name) {
                given.entry(option.name).or_default().extend(arguments);
            } else {
                // If an option is repeated, the last occurrence wins.
                given.insert(option.name, arguments);
            }
        }
        Ok(())
    }

    fn check(&self, option: &Opt, arguments: &[String], given: &Given) -> Result<(), String> {
        if self.exclusive.contains(&option.name)
            && let Some(other) =
                self.exclusive.iter().find(|&&name| name != option.name && given.contains_key(name))
        {
            return Err(format!("argument --{}: not allowed with argument --{other}", option.name));
        }
        for argument in arguments {
            // Redacting does not affect valid arguments, since no number or choice contains `=`.
            let argument = redacted(argument);
            if let Some((kind, why)) = type_error(option.kind, &argument) {
                return Err(format!(
                    "argument --{}: could not convert '{argument}' to {kind} ({why})",
                    option.name
                ));
            }
            if let Some((name, choices)) = self.choices
                && name == option.name
                && !choices.contains(&argument.as_str())
            {
                let choices = choices.join(",");
                return Err(format!(
                    "argument --{name}: invalid choice: '{argument}' (choose from {{{choices}}})"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn check_required(&self, given: &Given) -> Result<(), String> {
        if let Some(missing) = self.required.iter().find(|&&name| !given.contains_key(name)) {
            return Err(format!("argument --{missing} is required"));
        }
        if !self.exclusive.is_empty() && !self.exclusive.iter().any(|&name| given.contains_key(name)) {
            return Err(format!("one of the arguments --{} is required", self.exclusive.join(" --")));
        }
        Ok(())
    }

    pub(super) fn usage(&self, spec: &Spec) -> String {
        let mut usage = format!("usage: {} [-h]", self.name);
        for option in spec.options {
            let text = self.signature(option);
            let required = self.required.contains(&option.name);
            usage.push_str(&if required { format!(" {text}") } else { format!(" [{text}]") });
        }
        usage
    }

    fn signature(&self, option: &Opt) -> String {
        let placeholder = match option.placeholder {
            "" => option.name.to_uppercase(),
            placeholder => placeholder.to_owned(),
        };
        match option.argument {
            Argument::None => format!("--{}", option.name),
            _ if self.several.contains(&option.name) => {
                format!("--{} {placeholder} [{placeholder} ...]", option.name)
            }
            _ => format!("--{} {placeholder}", option.name),
        }
    }

    fn help(&self, spec: &Spec, summary: &str) -> String {
        format!("{}\n\n{}", self.usage(spec), self.explained(spec, summary))
    }

    /// The help text that follows the usage line.
    pub(super) fn explained(&self, spec: &Spec, summary: &str) -> String {
        let mut help = format!("{summary}\n\narguments:\n  -h, --help\n");
        for option in spec.options {
            let default = option.default.map(|default| format!(" (default: {default})")).unwrap_or_default();
            help.push_str(&format!(
                "  {}\n          {}{default}\n",
                self.signature(option),
                option.description
            ));
        }
        help
    }
}

/// An error in argparse4j's format: the usage, then the message.
pub(super) fn usage_error(usage: &str, program: &str, why: &str) -> Failure {
    Failure::message(format!("{usage}\n{program}: error: {why}"))
}

/// If an argument has the wrong type, returns Java's name of the type and Java's error message.
fn type_error(kind: Kind, argument: &str) -> Option<(&'static str, String)> {
    let (name, fits) = match kind {
        Kind::String => return None,
        Kind::Short => ("Short", argument.parse::<i16>().is_ok()),
        Kind::Integer => ("Integer", argument.parse::<i32>().is_ok()),
        Kind::Long => ("Long", argument.parse::<i64>().is_ok()),
        Kind::Double => ("Double", argument.parse::<f64>().is_ok_and(f64::is_finite)),
    };
    let why = match kind {
        Kind::Short if argument.parse::<i32>().is_ok() => {
            format!("Value out of range. Value:\"{argument}\" Radix:10")
        }
        _ => format!("For input string: \"{argument}\""),
    };
    (!fits).then_some((name, why))
}

/// # Errors
/// When words are left that no option takes.
pub(super) fn nothing_left<'a>(words: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let left = words.collect::<Vec<_>>().join(" ");
    if left.is_empty() { Ok(()) } else { Err(format!("unrecognized arguments: '{}'", redacted(&left))) }
}

/// Truncates unexpected words at the first `=`, because what follows may be a password.
pub(super) fn redacted(words: &str) -> String {
    words.split_once('=').map_or_else(|| words.to_owned(), |(name, _)| format!("{name}=..."))
}

/// Looks up an option by its name or a unique prefix, and returns it with the argument after `=`. `None` for
/// any other word.
fn recognize<'a>(
    spec: &'static Spec,
    word: &'a str,
) -> Result<Option<(&'static Opt, Option<&'a str>)>, String> {
    // `--version` is the only option with a short name.
    let word = if word == "-v" { "--version" } else { word };
    let Some(long) = word.strip_prefix("--").filter(|long| !long.is_empty()) else { return Ok(None) };
    let (name, attached) = match long.split_once('=') {
        Some((name, attached)) => (name, Some(attached)),
        None => (long, None),
    };
    if let Some(option) = spec.find(name) {
        return Ok(Some((option, attached)));
    }
    match spec.abbreviated(name).as_slice() {
        [] => Ok(None),
        [option] => Ok(Some((option, attached))),
        several => {
            let names: Vec<String> = several.iter().map(|option| format!("--{}", option.name)).collect();
            Err(format!("ambiguous option: --{name} could match {}", names.join(", ")))
        }
    }
}

/// Whether a word can be an option's argument: anything that is not an option, including negative numbers.
fn is_argument(word: &str) -> bool {
    match word.strip_prefix('-') {
        None => true,
        Some(rest) => !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.'),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{flag, integer, text};
    use super::*;

    const SPEC: Spec = Spec {
        options: &[
            text("topic", "TOPIC", ""),
            integer("throughput", "THROUGHPUT", ""),
            text("producer-props", "P=V", ""),
            text("producer.config", "FILE", ""),
            text("record-size", "N", ""),
            text("payload-file", "F", ""),
            flag("print-metrics", ""),
        ],
        abbreviations: true,
    };
    const PROGRAM: Program = Program {
        name: "program",
        required: &["topic"],
        exclusive: &["record-size", "payload-file"],
        several: &["producer-props"],
        appended: &[],
        choices: Some(("throughput", &["-1", "5"])),
    };

    fn parse(line: &str) -> Result<Parsed, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        match PROGRAM.parse(&SPEC, "", &words) {
            Ok(Outcome::Parsed(parsed)) => Ok(parsed),
            Ok(Outcome::Help(help, _)) => Err(help),
            Ok(Outcome::Version) => panic!("there is no option for it"),
            Err(Failure::Message(message)) => Err(message.rsplit_once("error: ").unwrap().1.to_owned()),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn options_take_their_arguments() {
        let parsed =
            parse("--topic t --thr -1 --producer-props a=b c=d --record-size=7 --print-metrics").unwrap();
        assert_eq!(parsed.value("throughput"), Ok(Some("-1")));
        assert_eq!(parsed.values("producer-props"), ["a=b", "c=d"]);
        assert_eq!(parsed.value("record-size"), Ok(Some("7")));
        assert!(parsed.has("print-metrics"));
    }

    #[test]
    fn a_misplaced_word_is_shown_without_its_value() {
        for line in ["--no-such=hunter2", "one password=a hunter2", "--throughput password=hunter2"] {
            let usage_error = parse(line).unwrap_err();
            assert!(usage_error.contains("=...'") && !usage_error.contains("hunter2"), "{usage_error}");
        }
    }

    #[test]
    fn error_messages_match_argparse4j() {
        for (line, usage_error) in [
            ("--record-size 1", "argument --topic is required"),
            ("--topic t", "one of the arguments --record-size --payload-file is required"),
            (
                "--topic t --record-size 1 --payload-file f",
                "argument --payload-file: not allowed with argument --record-size",
            ),
            ("--topic", "argument --topic: expected one argument"),
            (
                "--topic t --producer-props --record-size 1",
                "argument --producer-props: expected 1 argument(s)",
            ),
            (
                "--topic t --throughput x",
                "argument --throughput: could not convert 'x' to Integer (For input string: \"x\")",
            ),
            ("--topic t --throughput 6", "argument --throughput: invalid choice: '6' (choose from {-1,5})"),
            ("--topic t --no-such 1 --throughput x", "unrecognized arguments: '--no-such'"),
            ("--topic t -v", "unrecognized arguments: '-v'"),
            ("--topic t one --throughput x", "unrecognized arguments: 'one --throughput x'"),
            (
                "--p 1",
                "ambiguous option: --p could match --producer-props, --producer.config, --payload-file, --print-metrics",
            ),
        ] {
            assert_eq!(parse(line).unwrap_err(), usage_error, "{line}");
        }
        assert!(
            parse("--topic -h").unwrap_err().starts_with("usage: program [-h] --topic TOPIC [--throughput")
        );
    }
}
