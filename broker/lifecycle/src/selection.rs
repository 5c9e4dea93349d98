//! Chooses the control plane among the [`Selector`]s that `thalweg-control-planes` lists. Nothing is written.
//!
//! [`configure`] lets the candidates check the configuration, before a log directory is created. [`select`] then lets them decide
//! with the log directories.

use thalweg_config::{BrokerConfig, ConfigError, InvalidValue, Key, Properties, resolve_file};

use crate::error::FatalError;
use crate::factory::ControlPlaneFactory;
use crate::identity::Identity;
use crate::remote_parts;
use crate::stop::StopRequest;

/// The value of `cluster.mode` that leaves the choice to the selectors.
pub const AUTO_MODE: &str = "auto";

/// The server's only interface to a control plane before one is selected.
#[derive(Clone, Copy)]
pub struct Selector {
    /// The values of `cluster.mode` that name this control plane.
    pub modes: &'static [&'static str],
    /// The control plane's own configuration keys. It reads them with [`BrokerConfig::value`].
    pub keys: &'static [Key],
    /// Whether a configuration is meant for this control plane. If so, this is the only candidate; if not, it
    /// is not a candidate. With None, it is a candidate for every configuration that no selector claims.
    pub claims: Option<fn(&BrokerConfig) -> bool>,
    /// Validates the configuration. It runs for every candidate, whichever is selected later.
    pub check: fn(&BrokerConfig) -> Result<(), ConfigError>,
    /// Decides whether this control plane is the one for the configuration and the log directories. It may block.
    pub select: fn(SelectionInput<'_>) -> Result<Selection, FatalError>,
    /// Validates an item that `kafka-storage.sh format` would write; the error is a message for the user. It
    /// runs for every candidate.
    pub check_format: fn(&BrokerConfig, FormatItem) -> Result<(), &'static str>,
}

/// An item that `kafka-storage.sh format` writes into a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormatItem {
    /// The cluster id in `meta.properties`.
    ClusterId,
    /// The users of `--add-scram`.
    InitialUsers,
}

/// The input of a [`Selector`]'s decision.
#[derive(Clone, Copy)]
pub struct SelectionInput<'a> {
    pub config: &'a BrokerConfig,
    pub identity: &'a Identity,
    /// Interrupts a selector that is waiting. Its result is then discarded.
    pub stop: &'a StopRequest,
    /// Why the previous selector has declined; empty for the first.
    pub declined: &'a str,
}

/// The decision of a [`Selector`].
pub enum Selection {
    Selected(Box<dyn ControlPlaneFactory>),
    /// The selector declines. The reason is logged.
    Declined(String),
}

/// The first selector that claims `config`, or else all that claim nothing.
fn candidates<'a>(selectors: &'a [Selector], config: &BrokerConfig) -> Vec<&'a Selector> {
    match selectors.iter().find(|selector| selector.claims.is_some_and(|claims| claims(config))) {
        Some(claimant) => vec![claimant],
        None => selectors.iter().filter(|selector| selector.claims.is_none()).collect(),
    }
}

/// Like [`resolve_file`], with the keys and the checks of the candidates. It touches no log directory.
///
/// # Errors
/// The first value that is not allowed, or a candidate's refusal.
pub fn configure(
    selectors: &[Selector],
    properties: Properties,
    cores: usize,
) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
    let (config, _) = resolve_file(properties, cores)?;
    let properties = config.properties.clone();
    let config = checked(selectors, config).map_err(|error| error.redacted(&properties))?;
    let warnings = config.warnings();
    Ok((config, warnings))
}

fn checked(selectors: &[Selector], config: BrokerConfig) -> Result<BrokerConfig, ConfigError> {
    let candidates = candidates(selectors, &config);
    check_mode(&candidates, &config.cluster.mode)?;
    let config = candidates.iter().try_fold(config, |config, selector| config.with_keys(selector.keys))?;
    candidates.iter().try_for_each(|selector| (selector.check)(&config))?;
    Ok(config)
}

fn check_mode(candidates: &[&Selector], mode: &str) -> Result<(), InvalidValue> {
    // List the fallback control plane first.
    let named = candidates.iter().rev().flat_map(|selector| selector.modes.iter().copied());
    let modes: Vec<&str> = [AUTO_MODE].into_iter().chain(named).collect();
    if modes.contains(&mode) {
        return Ok(());
    }
    let allowed = format!("String must be one of: {}", modes.join(", "));
    Err(InvalidValue { key: "cluster.mode".to_owned(), value: mode.to_owned(), allowed })
}

/// Checks with every candidate that `item` may be written for `config`, which comes from [`configure`].
/// Unlike [`select`], it needs no log directory and never blocks.
///
/// # Errors
/// The first candidate's refusal.
pub fn check_format(
    selectors: &[Selector],
    config: &BrokerConfig,
    item: FormatItem,
) -> Result<(), &'static str> {
    candidates(selectors, config).iter().try_for_each(|selector| (selector.check_format)(config, item))
}

/// Returns the control plane of the first candidate that does not decline. `config` comes from [`configure`].
///
/// # Errors
/// If a selector refuses the start, all of them decline, or the logs need tiered storage that the broker lacks.
pub fn select(
    selectors: &[Selector],
    config: &BrokerConfig,
    identity: &Identity,
    stop: &StopRequest,
) -> Result<Box<dyn ControlPlaneFactory>, FatalError> {
    let mut declined = String::new();
    for selector in candidates(selectors, config) {
        match (selector.select)(SelectionInput { config, identity, stop, declined: &declined })? {
            Selection::Selected(factory) => {
                remote_parts::check(config, &identity.dirs)?;
                return Ok(factory);
            }
            Selection::Declined(reason) => declined = reason,
        }
    }
    Err(FatalError::new(format!("no control plane supports this configuration: {declined}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::read_with;

    fn selector(select: fn(SelectionInput<'_>) -> Result<Selection, FatalError>) -> Selector {
        Selector {
            modes: &[],
            keys: &[],
            claims: None,
            check: |_| Ok(()),
            select,
            check_format: |_, _| Ok(()),
        }
    }

    fn outcome(selectors: &[Selector]) -> String {
        let config = thalweg_config::resolve(Default::default(), 1).unwrap().0;
        let identity = read_with(&config, &config.log_dirs, |_| Ok(None)).unwrap();
        select(selectors, &config, &identity, &StopRequest::default()).err().unwrap().to_string()
    }

    #[test]
    fn a_selector_learns_why_the_previous_one_declined_and_a_refusal_is_final() {
        let decline = selector(|_| Ok(Selection::Declined("no quorum is configured".to_owned())));
        let refuse = selector(|input| Err(FatalError::new(format!("refused after [{}]", input.declined))));
        assert_eq!(outcome(&[decline, refuse]), "refused after [no quorum is configured]");
        assert_eq!(outcome(&[refuse, decline]), "refused after []");
        assert!(outcome(&[decline]).ends_with("no quorum is configured"));
    }
}
