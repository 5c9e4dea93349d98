//! `--release-version` and `--feature`. Only a KRaft controller stores feature levels, so they appear only in the tool's output.

use crate::failure::Failure;
use crate::metadata_version::{self, FEATURE, FEATURES, STABLE};

/// The name of the metadata version that the options select, or else the newest.
pub(super) fn find(release: Option<&str>, features: &[String]) -> Result<&'static str, Failure> {
    let mut level = release.map(|release| metadata_version::level(release, false)).transpose()?;
    for (name, wanted) in features.iter().map(|feature| parse(feature)).collect::<Result<Vec<_>, _>>()? {
        match name {
            FEATURE if release.is_some() => {
                return Err(Failure::message(
                    "Use --release-version instead of --feature metadata.version=X to avoid ambiguity.",
                ));
            }
            FEATURE => level = Some(wanted),
            _ => check_level(name, wanted)?,
        }
    }
    let level = level.unwrap_or(STABLE);
    metadata_version::name(level).filter(|_| level <= STABLE).ok_or_else(|| no_such_level(FEATURE, level))
}

fn parse(feature: &str) -> Result<(&str, i16), Failure> {
    let parsed =
        feature.split_once('=').and_then(|(name, level)| Some((name.trim(), level.trim().parse().ok()?)));
    parsed.ok_or_else(|| Failure::message(format!("Can't parse feature=level string {feature}.")))
}

fn check_level(name: &str, level: i16) -> Result<(), Failure> {
    let Some((_, levels)) = FEATURES.iter().find(|(known, _)| *known == name) else {
        let mut known: Vec<&str> = FEATURES.iter().map(|(known, _)| *known).collect();
        known.sort_unstable();
        return Err(Failure::message(format!(
            "Unsupported feature: {name}. Supported features are: {}",
            known.join(", ")
        )));
    };
    if usize::try_from(level).is_ok_and(|level| level <= levels.len()) {
        Ok(())
    } else {
        Err(no_such_level(name, level))
    }
}

fn no_such_level(name: &str, level: i16) -> Failure {
    Failure::message(format!("No feature:{name} with feature level {level}"))
}
