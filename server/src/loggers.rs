//! Dynamic log levels (Kafka's BROKER_LOGGER resource, KIP-412).
//!
//! Each logger is a crate of this server. `root` covers all other crates, and is the default for loggers without a
//! level. The levels are Kafka's; FATAL is treated as ERROR. As in Kafka, changes are not persisted.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

pub(crate) const ROOT: &str = "root";

/// Loggers other than `root`: the targets that this server's lines name.
const CRATES: &[&str] = &["thalweg_engine", "thalweg_protocol", SERVER];

const SERVER: &str = "thalweg_server";

/// The crates that the logger [`SERVER`] does not cover.
const OUTSIDE_SERVER: [&str; 4] =
    ["thalweg_engine", "thalweg_properties", "thalweg_protocol", "thalweg_security"];

/// Kafka's levels in the order of its error message, each with the equivalent filter.
const LEVELS: &[(&str, LevelFilter)] = &[
    ("TRACE", LevelFilter::TRACE),
    ("ERROR", LevelFilter::ERROR),
    ("INFO", LevelFilter::INFO),
    ("FATAL", LevelFilter::ERROR),
    ("DEBUG", LevelFilter::DEBUG),
    ("WARN", LevelFilter::WARN),
];

/// Why a level was not set. The messages are Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoggerError {
    #[error("Logger {0} does not exist!")]
    Unknown(String),
    #[error(
        "Cannot set the log level of {logger} to {level} as it is not a supported log level. Valid log levels are \
         TRACE, ERROR, INFO, FATAL, DEBUG, WARN"
    )]
    Level { logger: String, level: String },
    #[error("Removing the log level of the root logger is not allowed")]
    Root,
}

/// Replaces the active log filter.
type Reload = Box<dyn Fn(Targets) + Send + Sync>;

/// The levels that were set, by logger, and the function that replaces the filter.
struct Loggers {
    set: Mutex<BTreeMap<&'static str, &'static str>>,
    reload: OnceLock<Reload>,
}

static LOGGERS: Loggers = Loggers { set: Mutex::new(BTreeMap::new()), reload: OnceLock::new() };

/// Registers the function that replaces the filter. It is called once, when logging starts.
pub(crate) fn attach(reload: Reload) {
    drop(LOGGERS.reload.set(reload));
}

/// Every logger and its effective level.
pub(crate) fn levels() -> Vec<(&'static str, &'static str)> {
    let set = LOGGERS.set.lock().unwrap_or_else(PoisonError::into_inner);
    all().map(|logger| (logger, level_of(&set, logger))).collect()
}

/// Sets the level of a logger; None resets it to the root's level.
///
/// # Errors
/// [`LoggerError`].
pub(crate) fn set(logger: &str, level: Option<&str>) -> Result<(), LoggerError> {
    let (logger, level) = check(logger, level)?;
    let mut set = LOGGERS.set.lock().unwrap_or_else(PoisonError::into_inner);
    match level {
        Some(level) => drop(set.insert(logger, level)),
        None => drop(set.remove(logger)),
    }
    if let Some(reload) = LOGGERS.reload.get() {
        reload(with_broker_crates(filter(&set)));
    }
    Ok(())
}

/// Validates a change for [`set`], and returns the canonical names of the logger and the level.
///
/// # Errors
/// [`LoggerError`].
pub(crate) fn check(
    logger: &str,
    level: Option<&str>,
) -> Result<(&'static str, Option<&'static str>), LoggerError> {
    let known = all().find(|known| *known == logger);
    let known = known.ok_or_else(|| LoggerError::Unknown(logger.to_owned()))?;
    let Some(level) = level else {
        return if known == ROOT { Err(LoggerError::Root) } else { Ok((known, None)) };
    };
    match LEVELS.iter().find(|(name, _)| *name == level) {
        Some((name, _)) => Ok((known, Some(name))),
        None => Err(LoggerError::Level { logger: logger.to_owned(), level: level.to_owned() }),
    }
}

fn all() -> impl Iterator<Item = &'static str> {
    std::iter::once(ROOT).chain(CRATES.iter().copied())
}

fn level_of(set: &BTreeMap<&'static str, &'static str>, logger: &str) -> &'static str {
    set.get(logger).or_else(|| set.get(ROOT)).copied().unwrap_or("INFO")
}

/// Builds the log filter from the levels.
fn filter(set: &BTreeMap<&'static str, &'static str>) -> Targets {
    let here = |level: &str| {
        LEVELS.iter().find(|(name, _)| *name == level).map_or(LevelFilter::INFO, |(_, here)| *here)
    };
    let crates = set.iter().filter(|(logger, _)| **logger != ROOT);
    let crates = crates.map(|(logger, level)| (*logger, here(level)));
    Targets::new().with_default(here(level_of(set, ROOT))).with_targets(crates)
}

/// Extends the level of the logger `thalweg_server` to the broker's crates, which have no loggers of their own.
pub(crate) fn with_broker_crates(levels: Targets) -> Targets {
    let Some(server) = levels.iter().find_map(|(target, level)| (target == SERVER).then_some(level)) else {
        return levels;
    };
    let unchanged = OUTSIDE_SERVER.map(|target| {
        let matching = levels.iter().filter(|(prefix, _)| target.starts_with(prefix));
        let level = matching.max_by_key(|(prefix, _)| prefix.len()).map(|(_, level)| level);
        (target, level.or(levels.default_level()).unwrap_or(LevelFilter::OFF))
    });
    // A target matches by prefix, and the longest one wins.
    levels.with_target("thalweg_", server).with_targets(unchanged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_match_kafka() {
        let error_text = |logger, level| check(logger, level).unwrap_err().to_string();
        assert_eq!(error_text("nope.x", Some("DEBUG")), "Logger nope.x does not exist!");
        assert_eq!(error_text(ROOT, None), "Removing the log level of the root logger is not allowed");
        assert_eq!(
            error_text("thalweg_server", Some("LOUD")),
            "Cannot set the log level of thalweg_server to LOUD as it is not a supported log level. Valid log levels \
             are TRACE, ERROR, INFO, FATAL, DEBUG, WARN"
        );
    }

    #[test]
    fn the_server_logger_covers_the_broker_crates_and_no_others() {
        let shows = |levels: &str, target: &str| {
            with_broker_crates(levels.parse().unwrap()).would_enable(target, &tracing::Level::DEBUG)
        };
        assert!(shows("info,thalweg_server=debug", "thalweg_net::peer"));
        assert!(!shows("info,thalweg_server=debug", "thalweg_engine_log::log"));
        assert!(!shows("thalweg_server=debug", "thalweg_security"));
        assert!(!shows("debug,thalweg_server=warn", "thalweg_net::peer"));
        assert!(shows("debug,thalweg_server=warn", "thalweg_engine_log::log"));
        assert!(shows("thalweg_server=warn,thalweg_net=debug", "thalweg_net::peer"));
        assert!(shows("thalweg_server=warn,thalweg_engine=debug", "thalweg_engine_log::log"));
    }

    #[test]
    fn a_crate_without_a_level_inherits_the_root_level() {
        let set = BTreeMap::from([(ROOT, "WARN"), ("thalweg_engine", "FATAL")]);
        assert_eq!(level_of(&set, "thalweg_server"), "WARN");
        assert_eq!(filter(&set).to_string(), "thalweg_engine=error,warn");
        assert_eq!(filter(&BTreeMap::new()).to_string(), "info");
    }
}
