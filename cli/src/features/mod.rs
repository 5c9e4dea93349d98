//! `kafka-features.sh`, as in Kafka 4.4.0: shows and changes the feature levels of a cluster.

mod options;
mod update;

use std::io::Write;

use crate::admin::features;
use crate::client::Target;
use crate::failure::Failure;
use crate::metadata_version::{self, FEATURE, FEATURES};
use crate::options::Parsed;
use crate::session;
use crate::tool::Tool;

pub use options::{COMMANDS, parse};

pub const TOOL: Tool = Tool {
    name: "features",
    summary: "This tool manages feature flags in Kafka.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

/// The only level of a feature that requires another: eligible leader replicas need their metadata records.
const DEPENDENCY: (&str, i16, i16) = ("eligible.leader.replicas.version", 1, 23);

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    match options.rest.first().map(String::as_str) {
        Some("describe") => describe(options, out),
        Some("version-mapping") => version_mapping(options.value("release-version")?, out),
        Some("feature-dependencies") => {
            options.values("feature").iter().try_for_each(|feature| dependencies(feature, out))
        }
        Some(command) => update::run(command, options, out),
        None => unreachable!("the parser requires a command"),
    }
}

fn describe(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let mut client = session::connect_to_either(options, session::settings(options)?)?;
    let target = match options.number("node-id")? {
        Some(id @ ..0) => {
            return Err(Failure::message(format!("Invalid node id {id}: must be non-negative.")));
        }
        Some(id) => Target::Broker(id),
        None => Target::Controller,
    };
    let described = features::describe(&mut client, &target)?;
    let epoch = described.epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string());
    for (name, (min, max)) in &described.supported {
        let [min, max, level] =
            [*min, *max, described.level(name)].map(|level| metadata_version::shown(name, level));
        writeln!(
            out,
            "Feature: {name:<40}  SupportedMinVersion: {min:<15}  SupportedMaxVersion: {max:<15}  \
             FinalizedVersionLevel: {level:<15}  Epoch: {epoch}"
        )?;
    }
    Ok(())
}

fn version_mapping(release: Option<&str>, out: &mut dyn Write) -> Result<(), Failure> {
    let release = release.or(metadata_version::name(metadata_version::STABLE)).unwrap_or_default();
    let metadata = metadata_version::level(release, true)?;
    writeln!(out, "{FEATURE}={metadata} ({release})")?;
    for (name, level) in metadata_version::default_levels(metadata) {
        writeln!(out, "{name}={level}")?;
    }
    Ok(())
}

fn dependencies(feature: &str, out: &mut dyn Write) -> Result<(), Failure> {
    let (name, level) = options::name_and_level(feature)?;
    if name == FEATURE {
        let unknown = || Failure::message(format!("Unknown metadata.version {level}"));
        let version = metadata_version::name(level).ok_or_else(unknown)?;
        return Ok(writeln!(out, "{name}={level} ({version}) has no dependencies.")?);
    }
    let Some((_, levels)) = FEATURES.iter().find(|(known, _)| *known == name) else {
        return Err(Failure::message(format!("Unknown feature: {name}")));
    };
    if !usize::try_from(level).is_ok_and(|level| level <= levels.len()) {
        return Err(Failure::message(format!("No feature:{name} with feature level {level}")));
    }
    let (dependent, dependent_level, metadata) = DEPENDENCY;
    if (name, level) != (dependent, dependent_level) {
        return Ok(writeln!(out, "{name}={level} has no dependencies.")?);
    }
    let version = metadata_version::shown(FEATURE, metadata);
    Ok(writeln!(out, "{name}={level} requires:\n    {FEATURE}={metadata} ({version})")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(line: &str) -> Result<String, String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let mut out = Vec::new();
        crate::tool::start(&TOOL, &words, &mut out).map_err(|failure| failure.text())?;
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn every_repeated_feature_counts() {
        let printed = output(
            "feature-dependencies --feature group.version=1 --feature eligible.leader.replicas.version=1",
        );
        let expected = "group.version=1 has no dependencies.\neligible.leader.replicas.version=1 requires:\n    \
                        metadata.version=23 (4.0-IV1)\n";
        assert_eq!(printed.unwrap(), expected);
    }

    #[test]
    fn an_invalid_update_is_rejected_before_any_request() {
        for (line, message) in [
            ("upgrade", "You must specify at least one feature to upgrade"),
            ("upgrade --feature a", "equals sign not found"),
            ("upgrade --feature a=70000", "unable to parse 70000 as a short"),
            ("upgrade --feature a=0", "SAFE_DOWNGRADE or UNSAFE_DOWNGRADE"),
            ("downgrade --feature a=-1", "negative version level"),
            ("disable --feature a --feature a", "Feature a was specified more than once."),
            ("upgrade --release-version 4.0 --feature a=1", "Can not specify `release-version`"),
        ] {
            let error = output(&format!("--bootstrap-server localhost:1 {line}")).unwrap_err();
            assert!(error.contains(message), "{line}: {error}");
        }
    }
}
