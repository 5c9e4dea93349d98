//! `thalweg restore --from-store`: writes the log directories of a standalone broker from the object store alone.
//!
//! ```text
//! manifests -> survey (topic ids, histories, producer state) -> report
//!                                                            -> logs (empty local parts, the list, the metadata) -> target
//! ```
//! Invariants: the store is only read. The broker deletes only what its list has, so objects that are left out stay.

mod histories;
mod logs;
mod survey;

use std::collections::BTreeMap;
use std::io::Write;

use thalweg_config::BrokerConfig;
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_engine_core::format::meta_properties;
use thalweg_lifecycle::AUTO_MODE;
use thalweg_tiered::layout::Objects;
use thalweg_tiered::restore::{HistoryId, Holes, PARTITIONS_MAX};
use thalweg_tiered::store::{self, Retries};

use super::target::{self, Target};
use crate::backup::copier::Copier;
use crate::backup::files::Access;
use crate::backup::{Result, log_dir};
use crate::failure::Failure;
use crate::options::Parsed;
use crate::{base64_id, broker_config, doctor};
use survey::{Survey, Wishes};

/// The options that only this kind of restore has.
pub(super) const OPTIONS: [&str; 5] = ["dry-run", "partitions", "topic-id", "history", "across-holes"];

/// Identifies an interrupted restore of this kind. Its other arguments may change, since nothing of it is reused.
const REQUEST: &str = "from the store";

pub(super) fn run(options: &Parsed, out: &mut dyn Write) -> Result<()> {
    options
        .exclude("from-store", &["from", "log-dirs", "topic", "overwrite", "throttle", "ignore-damage"])?;
    if let Some(word) = options.rest.first() {
        return Err(Failure::usage(format!(
            "Unexpected argument {word}. The store is the one that --config names."
        )));
    }
    let wishes = Wishes {
        partitions: by_name(options, "partitions", |text| {
            text.parse().ok().filter(|count| (1..=PARTITIONS_MAX).contains(count))
        })?,
        ids: by_name(options, "topic-id", |text| base64_id::parse(text).ok())?,
        histories: by_name(options, "history", HistoryId::parse)?,
        holes: if options.has("across-holes") { Holes::Include } else { Holes::StartBehind },
    };
    let config = broker_config::load(options)?.config;
    check_standalone(&config)?;
    let tiered = config.tiered.config().ok_or_else(|| {
        Failure::message(format!(
            "There is no store to restore from: {}.",
            config.tiered.why_not().unwrap_or_default()
        ))
    })?;
    let mut target = open_empty(&config)?;
    let place = doctor::describe_store(tiered);
    let objects = store::open_with(tiered, Retries::UntilTimeout)
        .and_then(|store| Objects::new(store, tiered))
        .map_err(Failure::message)?;
    let survey = Survey::take(&objects, &wishes, &place)?;
    survey
        .lines
        .iter()
        .try_for_each(|line| writeln!(out, "{}", line.replace(char::is_control, "\u{fffd}")))?;
    if survey.topics.is_empty() {
        return Err(Failure::message(format!(
            "There is no usable segment in {place}. Check rsm.config.key.prefix and the name of the store."
        )));
    }
    let partitions: usize = survey.topics.iter().map(|topic| topic.partitions.len()).sum();
    let what = format!("{partitions} partitions of {} topics from {place}", survey.topics.len());
    let logs = logs::build(&survey.topics, &config, tiered, target.access)?;
    if options.has("dry-run") {
        return Ok(writeln!(out, "Dry run: would restore {what}")?);
    }
    let staged = target.stage(logs, &mut Copier::new(None, false))?;
    // Only an interrupted run of this restore has left anything.
    target.move_aside(&existing(&target)?)?;
    target.move_in(&staged, |_| false)?;
    for aside in target.finish()? {
        writeln!(out, "What the interrupted restore had written is in {}", aside.display())?;
    }
    tell!(
        "New records will get the offsets of those that were not uploaded. Restart all clients, and never start the old broker again."
    );
    Ok(writeln!(out, "Restore complete: {what}")?)
}

/// The values of an option of the form `TOPIC=VALUE` or `PARTITION=VALUE`.
fn by_name<T>(
    options: &Parsed,
    name: &'static str,
    parse: fn(&str) -> Option<T>,
) -> Result<BTreeMap<String, T>> {
    let mut values = BTreeMap::new();
    for text in options.values(name) {
        let parsed = text.split_once('=').and_then(|(topic, value)| Some((topic, parse(value)?)));
        if parsed.is_none_or(|(topic, value)| values.insert(topic.to_owned(), value).is_some()) {
            return Err(Failure::usage(format!(
                "--{name} {text} is invalid, or names its topic or partition a second time."
            )));
        }
    }
    Ok(values)
}

fn check_standalone(config: &BrokerConfig) -> Result<()> {
    let is_claimed = CONTROL_PLANES.iter().any(|plane| plane.claims.is_some_and(|claims| claims(config)));
    let mode = config.cluster.mode.as_str();
    let is_standalone = thalweg_standalone::SELECTOR.modes.contains(&mode)
        || mode == AUTO_MODE && !config.cluster.names_store();
    if is_standalone && !is_claimed {
        return Ok(());
    }
    Err(Failure::message(
        "Only a standalone broker can be restored from the store, since a cluster's topics are in its controllers, ZooKeeper or etcd. If the \
         whole cluster is lost, set cluster.mode=standalone.",
    ))
}

fn open_empty(config: &BrokerConfig) -> Result<Target> {
    let dirs = log_dir::resolve_all(&config.log_dirs)?;
    let target = Target::open(&dirs, Access::of_user(), REQUEST.to_owned(), false, true)?;
    match existing(&target)?.first().filter(|_| !target.is_resumed) {
        None => Ok(target),
        Some(path) => Err(Failure::message(format!(
            "A restore from the store needs empty log directories, but there is {}. It may be newer than the store, so move it away \
             or name other log.dirs.",
            path.display()
        ))),
    }
}

/// The content of the log directories, except for what `kafka-storage.sh format` has written.
fn existing(target: &Target) -> Result<Vec<std::path::PathBuf>> {
    let mut all = target.dirs.iter().map(|dir| target::entries(dir)).collect::<Result<Vec<_>>>()?.concat();
    all.retain(|path| !path.ends_with(meta_properties::FILE_NAME));
    Ok(all)
}
