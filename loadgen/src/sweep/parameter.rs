//! The parameters that a sweep can vary: the options of `run`, as clap defines them, and settings of the topic
//! and the broker.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use clap::{Args, Command};

use crate::cli::RunOptions;

/// The options of `run` that are the same at every point, or that the sweep sets itself.
const SWEEP_OPTIONS: &str = "bootstrap-server command-config topic create-topics delete-topics unique-topics topic-config \
    cpus warmup duration repeats ledger live prometheus label server-pid json hdr start-at save-interval p99-max \
    end-to-end-p99-max rate-min";
/// Short names of settings.
const ALIASES: [(&str, &str); 3] = [
    ("shards", "server.num.shards"),
    ("segment-bytes", "topic.segment.bytes"),
    ("durability", "topic.durability"),
];

/// Whether each option of `run` that a sweep can vary takes a value.
static RUN_OPTIONS: LazyLock<BTreeMap<String, bool>> = LazyLock::new(|| {
    let run = RunOptions::augment_args(Command::new("run"));
    let options = run.get_arguments().filter_map(|it| Some((it.get_long()?, it.get_action().takes_values())));
    let varied = options.filter(|(name, _)| !SWEEP_OPTIONS.split(' ').any(|own| own == *name));
    varied.map(|(name, takes_value)| (name.to_string(), takes_value)).collect()
});

/// What a parameter sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Parameter<'a> {
    /// An option of `run` that takes a value.
    Option(&'a str),
    /// An option of `run` without a value.
    Switch(&'a str),
    Topic(&'a str),
    Server(&'a str),
}

impl<'a> Parameter<'a> {
    pub fn named(name: &'a str) -> Result<Self, String> {
        let full = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, full)| full);
        match (full.split_once('.'), RUN_OPTIONS.get(name)) {
            (Some(("server", key)), _) => Ok(Self::Server(key)),
            (Some(("topic", key)), _) => Ok(Self::Topic(key)),
            (_, Some(true)) => Ok(Self::Option(name)),
            (_, Some(false)) => Ok(Self::Switch(name)),
            (_, None) => {
                let names = RUN_OPTIONS.keys().map(String::as_str).chain(ALIASES.map(|(alias, _)| alias));
                let names = names.collect::<Vec<_>>().join(", ");
                Err(format!(
                    "`{name}` cannot be swept; valid parameters are {names}, topic.KEY and server.KEY"
                ))
            }
        }
    }
}

/// The value as a point stores it: a switch is `true` or `false`, however it was spelled.
pub fn normalize(name: &str, value: String) -> Result<String, String> {
    let Parameter::Switch(_) = Parameter::named(name)? else { return Ok(value) };
    match value.to_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok("true".into()),
        "false" | "no" | "off" | "0" => Ok("false".into()),
        _ => Err(format!("`{name}` is a switch, so `{value}` is not a valid value: use true or false")),
    }
}

/// Fails if two of `names` set the same thing, because only one of their values would be measured.
pub fn check_distinct<'a>(names: impl IntoIterator<Item = &'a String>) -> Result<(), String> {
    let mut seen = BTreeMap::new();
    for name in names {
        match seen.insert(Parameter::named(name)?, name) {
            None => {}
            Some(first) if first == name => {
                return Err(format!("`{name}` is given twice: put all of its values in one list"));
            }
            Some(first) => {
                return Err(format!("`{first}` and `{name}` are the same parameter: use one name"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_option_of_run_can_be_swept_unless_the_sweep_sets_it() {
        assert_eq!(Parameter::named("drain"), Ok(Parameter::Option("drain")));
        assert_eq!(Parameter::named("share-group"), Ok(Parameter::Option("share-group")));
        assert_eq!(Parameter::named("reconnect"), Ok(Parameter::Switch("reconnect")));
        assert!(["topic", "json", "bootstrap-server"].iter().all(|name| Parameter::named(name).is_err()));
    }

    #[test]
    fn a_switch_is_understood_or_refused() {
        let keyed = |value: &str| normalize("keyed", value.to_string());
        assert_eq!(["yes", "True", "OFF"].map(|value| keyed(value).unwrap()), ["true", "true", "false"]);
        assert!(keyed("ture").is_err() && keyed("").is_err());
        assert_eq!(normalize("acks", "1".into()).unwrap(), "1");
    }

    #[test]
    fn one_parameter_under_two_names_is_refused() {
        let check = |names: [&str; 2]| check_distinct(&names.map(str::to_string));
        assert!(check(["shards", "server.num.shards"]).unwrap_err().contains("the same parameter"));
        assert!(check(["acks", "acks"]).unwrap_err().contains("given twice"));
        assert_eq!(check(["durability", "server.durability"]), Ok(()));
    }
}
