//! Parses command lines as Kafka's tools do, with the rules of the joptsimple library.
//!
//! Each tool has a table of options. `clap` is not used, because it cannot reproduce joptsimple: that accepts
//! `-topic x` for `--topic x`, lets a required argument consume whatever comes next (`--topic --list` names a
//! topic `--list`), has options with an optional argument, ignores non-option words, and has error messages
//! that scripts match on. A faithful copy takes two small files.

pub mod argparse;
pub mod commands;
mod parse;
mod usage;

pub use parse::{Fault, Parsed};
pub use usage::usage;

/// Whether an option takes an argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Argument {
    None,
    Required,
    /// The next word is the argument, unless it looks like an option.
    Optional,
}

/// The type of an argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    String,
    /// 16 bits, Java's Short.
    Short,
    /// 32 bits, Java's Integer.
    Integer,
    /// 64 bits, Java's Long.
    Long,
    /// Java's Double.
    Double,
}

/// One option of a tool.
#[derive(Debug, Clone, Copy)]
pub struct Opt {
    pub name: &'static str,
    pub argument: Argument,
    pub kind: Kind,
    /// The name of the argument in the usage.
    pub placeholder: &'static str,
    pub default: Option<&'static str>,
    pub description: &'static str,
    /// Whether Kafka 4 added the option. An older option with the same abbreviation then takes precedence.
    is_newer: bool,
}

/// All options of a tool.
#[derive(Debug)]
pub struct Spec {
    pub options: &'static [Opt],
    /// Whether a unique prefix such as `--boot` is accepted for `--bootstrap-server`. Kafka's tools differ in this.
    pub abbreviations: bool,
}

/// An option without argument.
pub const fn flag(name: &'static str, description: &'static str) -> Opt {
    Opt {
        name,
        argument: Argument::None,
        kind: Kind::String,
        placeholder: "",
        default: None,
        description,
        is_newer: false,
    }
}

/// An option with a text as its argument.
pub const fn text(name: &'static str, placeholder: &'static str, description: &'static str) -> Opt {
    with(name, Kind::String, placeholder, description)
}

/// An option with a 16-bit number.
pub const fn short(name: &'static str, placeholder: &'static str, description: &'static str) -> Opt {
    with(name, Kind::Short, placeholder, description)
}

/// An option with a 32-bit number.
pub const fn integer(name: &'static str, placeholder: &'static str, description: &'static str) -> Opt {
    with(name, Kind::Integer, placeholder, description)
}

/// An option with a 64-bit number.
pub const fn long(name: &'static str, placeholder: &'static str, description: &'static str) -> Opt {
    with(name, Kind::Long, placeholder, description)
}

/// An option with a decimal number.
pub const fn double(name: &'static str, placeholder: &'static str, description: &'static str) -> Opt {
    with(name, Kind::Double, placeholder, description)
}

const fn with(name: &'static str, kind: Kind, placeholder: &'static str, description: &'static str) -> Opt {
    Opt { argument: Argument::Required, kind, placeholder, ..flag(name, description) }
}

impl Opt {
    /// Sets the default value.
    pub const fn or(self, default: &'static str) -> Opt {
        Opt { default: Some(default), ..self }
    }

    /// Makes the argument optional.
    pub const fn optional(self) -> Opt {
        Opt { argument: Argument::Optional, ..self }
    }

    /// Marks the option as new in Kafka 4, so that it does not make the abbreviation of an older option ambiguous.
    pub const fn newer(self) -> Opt {
        Opt { is_newer: true, ..self }
    }
}

impl Spec {
    pub(crate) fn find(&self, name: &str) -> Option<&'static Opt> {
        self.options.iter().find(|option| option.name == name)
    }

    /// The options that `prefix` may stand for.
    fn abbreviated(&self, prefix: &str) -> Vec<&'static Opt> {
        let matching = self.options.iter().filter(|option| option.name.starts_with(prefix));
        let (newer, older): (Vec<_>, Vec<_>) = matching.partition(|option| option.is_newer);
        if older.is_empty() { newer } else { older }
    }
}

/// The two options that every tool has.
pub const HELP: Opt = flag("help", "Print this usage.");
pub const VERSION: Opt = flag("version", "Print the version.");
