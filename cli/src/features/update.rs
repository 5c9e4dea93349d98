//! `upgrade`, `downgrade` and `disable`.

use std::collections::BTreeMap;
use std::io::Write;

use super::options::name_and_level;
use crate::admin::features::{self, Direction};
use crate::failure::Failure;
use crate::metadata_version::{self, FEATURE};
use crate::options::Parsed;
use crate::session;

type Levels = BTreeMap<String, i16>;

pub(super) fn run(command: &str, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let mut client = session::connect_to_either(options, session::settings(options)?)?;
    let direction = match command {
        "upgrade" => Direction::Upgrade,
        _ if options.has("unsafe") => Direction::UnsafeDowngrade,
        _ => Direction::SafeDowngrade,
    };
    let (levels, is_dry_run) = (wanted(command, options, out)?, options.has("dry-run"));
    let refusals: BTreeMap<String, String> =
        match features::update(&mut client, &levels, direction, is_dry_run) {
            Ok(refusals) => refusals.into_iter().map(|(name, error)| (name, error.message)).collect(),
            Err(error) => levels.keys().map(|name| (name.clone(), error.to_string())).collect(),
        };
    let (failed, succeeded) = if is_dry_run { ("Can not", "can be") } else { ("Could not", "was") };
    for (name, level) in &levels {
        let target = if command == "disable" { String::new() } else { format!(" to {level}") };
        match refusals.get(name) {
            Some(why) => writeln!(out, "{failed} {command} {name}{target}. {why}")?,
            None => writeln!(out, "{name} {succeeded} {command}d{target}.")?,
        }
    }
    match refusals.len() {
        0 => Ok(()),
        count => Err(Failure::message(format!("{count} out of {} operation(s) failed.", levels.len()))),
    }
}

fn wanted(command: &str, options: &Parsed, out: &mut dyn Write) -> Result<Levels, Failure> {
    let mut levels = Levels::new();
    if let Some(release) = options.value("release-version")? {
        if options.has("metadata") || options.has("feature") {
            return Err(Failure::message("Can not specify `release-version` with other feature flags."));
        }
        let metadata = metadata_version::level(release, true)?;
        let others = metadata_version::default_levels(metadata)
            .filter(|(_, level)| command != "upgrade" || *level > 0);
        levels.extend(others.chain([(FEATURE, metadata)]).map(|(name, level)| (name.to_owned(), level)));
    }
    if let Some(version) = options.value("metadata")? {
        writeln!(out, " `metadata` flag is deprecated and may be removed in a future release.")?;
        levels.insert(FEATURE.to_owned(), metadata_version::level(version, true)?);
    }
    for feature in options.values("feature") {
        let (name, level) =
            if command == "disable" { (feature.as_str(), 0) } else { name_and_level(feature)? };
        check(command, name, level).map_err(Failure::message)?;
        if levels.insert(name.to_owned(), level).is_some() {
            return Err(Failure::message(format!("Feature {name} was specified more than once.")));
        }
    }
    if levels.is_empty() {
        return Err(Failure::message(format!("You must specify at least one feature to {command}")));
    }
    Ok(levels)
}

/// Rejects the updates that Kafka's admin client refuses to send.
fn check(command: &str, name: &str, level: i16) -> Result<(), &'static str> {
    match level {
        0 if command == "upgrade" => Err(
            "The upgradeType flag should be set to SAFE_DOWNGRADE or UNSAFE_DOWNGRADE when the provided maxVersionLevel:0 is < 1.",
        ),
        ..0 => Err("Cannot specify a negative version level."),
        _ if name.trim().is_empty() => Err("Provided feature can not be empty."),
        _ => Ok(()),
    }
}
