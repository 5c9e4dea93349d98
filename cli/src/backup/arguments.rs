//! Rejects two forms that Kafka's command-line syntax accepts, but that would make the backup tools change
//! the wrong data.

use super::Result;
use crate::failure::Failure;
use crate::options::{Argument, Parsed, Spec};

/// Rejects a flag with a value (`--overwrite=false`), and an option whose argument is the next option
/// (`--to --overwrite`).
pub(super) fn check(spec: &Spec, options: &Parsed) -> Result<()> {
    let option_in = |word: &str| {
        let name = word.strip_prefix("--").or_else(|| word.strip_prefix('-'))?;
        let (name, value) = name.split_once('=').map_or((name, None), |(name, value)| (name, Some(value)));
        Some((spec.find(name)?, value.map(str::to_owned)))
    };
    let mut words = options.words.iter().take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        let Some((option, value)) = option_in(word) else { continue };
        let name = option.name;
        if option.argument == Argument::None {
            if value.is_some() {
                return Err(Failure::usage(format!(
                    "--{name} takes no value. Write --{name} alone, or omit it."
                )));
            }
        } else if value.is_none_or(|value| value.is_empty())
            && let Some(next) =
                words.next().filter(|next| next.starts_with("--") || option_in(next).is_some())
        {
            return Err(Failure::usage(format!(
                "--{name} needs a value before {next}. If that is the value, write --{name}={next}."
            )));
        }
    }
    Ok(())
}
