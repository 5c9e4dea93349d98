//! Refuses a restore after which the broker would not start. Nothing is written.
//!
//! With `--config`, the file decides. With `--log-dirs`, only the directories show how the broker is configured.

use std::path::{Path, PathBuf};

use thalweg_config::BrokerConfig;
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_engine_core::handover::MULTIPLE_DIRS_MARK_NAME;
use thalweg_lifecycle::AUTO_MODE;

use crate::backup::manifest::Manifest;
use crate::backup::source::Source;
use crate::backup::{Result, log_dir};
use crate::failure::Failure;

/// Kafka's default of `reserved.broker.max.id`. A higher id was generated, so no configuration has it.
const CONFIGURED_ID_MAX: i32 = 1000;

/// The arguments of a restore.
pub(super) struct Request<'a> {
    pub source: &'a Source,
    pub manifest: &'a Manifest,
    pub dirs: &'a [PathBuf],
    pub is_whole: bool,
}

pub(super) fn check(request: &Request<'_>, config: Option<&BrokerConfig>) -> Result<()> {
    let obstacle = match config {
        Some(config) => obstacle_in_config(request, config).map(|why| {
            format!("{why} If the broker overrides that setting, use --log-dirs instead of --config.")
        }),
        None => missing_dir(request).or_else(|| other_broker_id(request)).map(|why| {
            format!("{why} If its configuration has changed, use --config instead of --log-dirs.")
        }),
    };
    obstacle.map_or(Ok(()), |why| Err(Failure::message(format!("The broker would not start: {why}"))))
}

fn obstacle_in_config(request: &Request<'_>, config: &BrokerConfig) -> Option<String> {
    let mode = config.cluster.mode.as_str();
    let is_claimed = CONTROL_PLANES.iter().any(|plane| plane.claims.is_some_and(|claims| claims(config)));
    // Unlike `zookeeper.connect`, `etcd.endpoints` is not ignored on the directories of a standalone broker.
    let is_member = is_claimed || config.cluster.etcd_in_use().is_some();
    if is_member || mode != AUTO_MODE && !thalweg_standalone::SELECTOR.modes.contains(&mode) {
        return Some("it is configured as a cluster member. Set cluster.mode=standalone.".to_owned());
    }
    let source = request.is_whole.then_some(request.source)?;
    if let Some((stored, configured)) = source.identity.node_id.zip(config.broker_id)
        && stored != configured
    {
        let id = if stored > CONFIGURED_ID_MAX { -1 } else { stored };
        return Some(format!(
            "it has broker.id={configured}, and the backup is of broker {stored}. Set broker.id={id}."
        ));
    }
    let tiered = source.partitions.iter().find(|partition| partition.cut.remote_start.is_some())?;
    Some(format!(
        "the oldest records of {} are only in tiered storage, and {}. Configure the store that has them.",
        tiered.cut.name(),
        config.tiered.why_not()?.trim_end_matches('.')
    ))
}

/// A log directory that is not named would keep partitions that the restore writes again.
fn missing_dir(request: &Request<'_>) -> Option<String> {
    let Request { source, manifest, dirs, .. } = request;
    let (named, others): (Vec<&Path>, Vec<&Path>) =
        manifest.log_dirs.iter().map(Path::new).partition(|dir| dirs.iter().any(|named| named == dir));
    let identity = |dir: &Path| log_dir::identity(dir).ok().flatten();
    let is_in_use =
        |dir: &&Path| identity(dir).is_some_and(|it| log_dir::is_same_broker(&it, &source.identity));
    if let Some(other) = others.into_iter().find(is_in_use).filter(|_| !named.is_empty()) {
        return Some(format!("{} is one of its log directories too. Name all of them.", other.display()));
    }
    let is_one_of_several = |dir: &PathBuf| dir.join(MULTIPLE_DIRS_MARK_NAME).exists();
    (dirs.iter().all(is_one_of_several) && (dirs.len() == 1 || !log_dir::is_standalone(dirs)))
        .then(|| format!("it has more log directories than {}. Name all of them.", dirs[0].display()))
}

fn other_broker_id(request: &Request<'_>) -> Option<String> {
    let stored = request.source.identity.node_id.filter(|_| request.is_whole)?;
    let mut ids = request.dirs.iter().filter_map(|dir| log_dir::identity(dir).ok()??.node_id);
    let present = ids.find(|id| *id != stored && *id <= CONFIGURED_ID_MAX)?;
    Some(format!("its log directories have broker.id={present}, and the backup is of broker {stored}."))
}
