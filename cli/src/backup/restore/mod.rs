//! `thalweg restore`: puts a backup, or some of its topics, into the log directories of a stopped standalone broker.
//! With `--from-store`, it [rebuilds](store) them from tiered storage instead.
//!
//! Everything is first copied into a staging directory in each log directory. Then the data that it replaces
//! is moved aside, and the copies are renamed into place. No broker starts while a staging directory exists.
//! Running the same command again completes an interrupted restore, and [`--cancel`](staging) gives it up.

mod access;
pub(super) mod checkpoints;
mod offsets;
mod retention;
mod staging;
mod startup;
mod store;
mod target;
mod topics;
pub(super) mod transactions;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::{epoch_checkpoint, meta_properties};
use thalweg_engine_core::handover::{ENGINE_MARK_NAME, MULTIPLE_DIRS_MARK_NAME};
use thalweg_lifecycle::AUTHORIZER_MARK_NAME;
use thalweg_lifecycle::backup::{TopicDefaults, check_startable, topic_defaults};
use thalweg_metadata::{METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC};

use super::backup_lock::BackupLock;
use super::copier::Copier;
use super::files::{self, Access};
use super::lineage::Lineage;
use super::manifest::{Manifest, is_internal};
use super::source::{Partition, Source};
use super::status::Status;
use super::{
    CONFIG, IGNORE_DAMAGE, LOG_DIRS, Result, THROTTLE, accept_offline, batches, broker_config, contents,
    copier, deleted, library, log_dir, named_log_dirs, paths, status,
};
use crate::bounds::{RESTORE_EPOCH_CLOCK_MS, RESTORE_EPOCH_SKIP};
use crate::broker_config::{FROM_ENV, OVERRIDE};
use crate::failure::Failure;
use crate::finding::listed;
use crate::options::argparse::Outcome;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, text};
use crate::tool::Tool;
pub(super) use target::REPLACED_PREFIX;
use target::Target;

pub const TOOL: Tool = Tool {
    name: "restore",
    summary: "Puts a backup, some of its topics, or the history in tiered storage into the log directories of a standalone broker.",
    on_nothing: None,
    spec: &SPEC,
    run: |options, out| run(options, out).map_err(status::for_usage),
};

const SPEC: Spec = Spec {
    options: &[
        CONFIG,
        FROM_ENV,
        OVERRIDE,
        LOG_DIRS,
        text(
            "from",
            "Directory",
            "REQUIRED without --from-store: a directory that `thalweg backup` has written.",
        ),
        text(
            "topic",
            "Topic",
            "Restore only this topic, with its settings and committed offsets. May be repeated.",
        ),
        flag("overwrite", "Replace existing data. It is moved aside, not deleted."),
        flag(
            "restore-access",
            "Restore the backup's ACLs, credentials, tokens and listener settings, instead of keeping those that the broker has.",
        ),
        flag(
            "keep-access",
            "Keep those that the broker has, where the tool cannot tell whether they are newer than the backup's.",
        ),
        THROTTLE,
        IGNORE_DAMAGE,
        flag("cancel", "Give up an interrupted restore, so that the broker starts on the data that it had."),
        flag(
            "from-store",
            "Restore the uploaded history from the tiered storage of --config, into empty log directories.",
        ),
        flag(
            "dry-run",
            "With --from-store: report what would be restored and what is missing, and write nothing.",
        ),
        text("partitions", "TOPIC=N", "With --from-store: a topic's number of partitions. May be repeated."),
        text(
            "topic-id",
            "TOPIC=ID",
            "With --from-store: the id to restore, if not the last uploaded one. May be repeated.",
        ),
        text(
            "history",
            "PARTITION=ID",
            "With --from-store: the history to restore, if not the newest. The report names the ids. May be repeated.",
        ),
        flag(
            "across-holes",
            "With --from-store: also serve the records before a missing segment, at which consumers fail.",
        ),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

pub(crate) fn parse(arguments: &[String]) -> Result<Outcome> {
    status::parse(&TOOL, arguments)
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<()> {
    super::arguments::check(&SPEC, options)?;
    crate::broker_config::report_ignored_variables(options);
    if options.has("cancel") {
        return cancel(options, out);
    }
    options.exclude("restore-access", &["from-store", "topic", "keep-access"])?;
    options.exclude("keep-access", &["from-store", "topic"])?;
    if options.has("from-store") {
        return store::run(options, out);
    }
    if let Some(name) = store::OPTIONS.into_iter().find(|name| options.has(name)) {
        return Err(Failure::usage(format!("--{name} needs --from-store.")));
    }
    let (dirs, from) = paths(options, "from")?;
    let mut copier = copier(options)?;
    let topics: BTreeSet<String> =
        options.values("topic").iter().flat_map(|list| list.split(',')).map(str::to_owned).collect();
    if let Some(name) = topics.iter().find(|name| is_internal(name)) {
        return Err(Failure::message(format!(
            "{name} is an internal topic, which is restored only with everything. Omit --topic."
        )));
    }
    let from = locate(files::resolve(&from)?, &topics);
    let (source, manifest) =
        read_backup(&from, |name| topics.is_empty() || topics.contains(name) || is_internal(name))?;
    if topics.is_empty() && !manifest.deleted_topics.is_empty() {
        return Err(Failure::message(format!(
            "{} has only deleted topics. Restore them with --topic: {}.",
            from.display(),
            listed(&Vec::from_iter(&manifest.deleted_topics))
        )));
    }
    let has_acls = topics.is_empty() && access::has_acls(&source, &from)?;
    accept_offline(&source, options)?;
    let is_partial = !source.offline.is_empty();
    if source.is_member && topics.is_empty() {
        return Err(Failure::message(format!(
            "{} is the backup of a cluster member. It has no metadata, and its outdated replicas could replace newer ones. To bring \
             the member back, start it with empty log.dirs. To salvage records, restore them to a standalone broker with --topic.",
            from.display()
        )));
    }
    if source.is_library() && (!topics.is_empty() || dirs.len() > 1) {
        return Err(Failure::message(format!(
            "{} is a backup of the engine library. Restore it without --topic, to one directory.",
            from.display()
        )));
    }
    topics::check_present(&source, &topics)?;
    let request = format!("from {} topics {topics:?}", from.display());
    let dirs = log_dir::resolve_all(&dirs)?;
    dirs.iter().try_for_each(|dir| files::check_apart(&from, dir))?;
    let is_whole = topics.is_empty();
    let mut target = Target::open(&dirs, Access::at(&from)?, request, options.has("overwrite"), is_whole)?;
    let config = broker_config(options).unwrap_or_else(|failure| {
        tell!("Not checking the broker's configuration: {}", failure.text());
        None
    });
    startup::check(
        &startup::Request { source: &source, manifest: &manifest, dirs: &dirs, is_whole },
        config.as_ref(),
    )?;
    let defaults = config.as_ref().map(topic_defaults).unwrap_or_default();
    let mut reports = retention::check(&source, &topics, config.as_ref())?;
    let what = if is_whole {
        config.as_ref().filter(|_| has_acls).map_or(Ok(()), access::check_authorizer)?;
        report_other_defaults(&source.topic_defaults, &defaults);
        let changes = match options.has("restore-access") {
            true => access::Changes::default(),
            false => access::changes(
                &source,
                &manifest.version(),
                &target,
                config.as_ref(),
                options.has("keep-access"),
            )?,
        };
        reports.extend(changes.report);
        let identity_access = Access::at(&library::reference_file(&from))?;
        let access_changes = (!options.has("restore-access")).then_some(&changes.batch[..]);
        let expects_authorizer = has_acls || dirs.iter().any(|dir| dir.join(AUTHORIZER_MARK_NAME).exists());
        restore_all(source, access_changes, expects_authorizer, &mut target, identity_access, &mut copier)?
    } else {
        topics::restore(
            source,
            !manifest.deleted_topics.is_empty(),
            &topics,
            &defaults,
            &mut target,
            &mut copier,
        )?
    };
    for aside in target.finish()? {
        writeln!(out, "The replaced data is in {}", aside.display())?;
    }
    reports.iter().for_each(|report| tell!("{report}"));
    tell!(
        "New records will get the offsets of any that were written after the backup. Restart the clients of the restored topics."
    );
    let summary = format!("{what}, as of {:.0}", manifest.version().taken);
    if is_partial || copier.has_copied_damage() {
        return Err(Status::DamageRemains.because(format!(
            "Restored with damage: {summary}. The messages above name it. A partition that could not be copied is missing or empty."
        )));
    }
    Ok(writeln!(out, "Restore complete: {summary}")?)
}

fn cancel(options: &Parsed, out: &mut dyn Write) -> Result<()> {
    let others = options
        .order()
        .iter()
        .copied()
        .filter(|name| !["cancel", "config", "from-env", "override", "log-dirs"].contains(name));
    if let Some(word) = others.chain(options.rest.iter().map(String::as_str)).next() {
        return Err(Failure::usage(format!("--cancel takes only --config or --log-dirs, not {word}.")));
    }
    staging::cancel(&log_dir::resolve_all(&named_log_dirs(options)?)?, out)
}

/// The directory from which `topics` are restored: `backup`, or the newest of its [deleted] topics if it lacks them.
/// It names every other copy.
fn locate(backup: PathBuf, topics: &BTreeSet<String>) -> PathBuf {
    let has_all = |dir: &PathBuf| {
        Manifest::read(dir)
            .ok()
            .flatten()
            .is_some_and(|manifest| topics.iter().all(|name| manifest.has_topic(name)))
    };
    let newest = topics.iter().flat_map(|name| deleted::copies_of(&backup, name)).find(has_all);
    let chosen = newest.filter(|_| !has_all(&backup)).inspect(|copy| {
        tell!(
            "The backup lacks the topic, which was deleted. Restoring its last copy, from {}.",
            copy.display()
        );
    });
    for name in topics {
        for copy in deleted::copies_of(&backup, name).iter().filter(|copy| chosen.as_ref() != Some(copy)) {
            tell!(
                "A deleted topic has also had the name {name}. To restore that one instead, use --from {}.",
                copy.display()
            );
        }
    }
    chosen.unwrap_or(backup)
}

/// Names the defaults for retention and compaction that the broker's file has changed since the backup.
fn report_other_defaults(before: &TopicDefaults, now: &TopicDefaults) {
    for (key, value) in now {
        if let Some(before) = before.get(key).filter(|before| *before != value) {
            tell!(
                "The configuration gives topics a default {key} of {value}. At the time of the backup it was {before}."
            );
        }
    }
}

/// Identifies a restore in the [lineage](super::lineage).
fn new_restore_id() -> String {
    crate::storage::random_id().to_string()
}

/// Opens the partitions of the topics that `is_wanted`.
fn read_backup(from: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<(Source, Manifest)> {
    let refused = |why: &str| Err(Failure::message(format!("{} {why}", from.display())));
    if !from.exists() {
        return refused("does not exist. Name a directory that `thalweg backup` has written.");
    }
    // Once the segments are open, an update may replace the backup.
    let _lock = BackupLock::shared(from)?;
    let Some(manifest) = Manifest::read(from)? else {
        return refused("is no backup. Name a directory that `thalweg backup` has written.");
    };
    check_startable(from, false).map_err(|error| Failure::message(format!("The {error}.")))?;
    let source = contents::read(from, &manifest, is_wanted)?;
    if log_dir::is_used(from)? {
        tell!("A broker has run on {} since the backup. Restoring what it has left.", from.display());
    }
    Ok((source, manifest))
}

/// Restores the whole backup. `access_changes` is a batch for its metadata log, or empty. `identity_access` has the permissions of the
/// backup's `meta.properties`.
fn restore_all(
    mut source: Source,
    access_changes: Option<&[u8]>,
    expects_authorizer: bool,
    target: &mut Target,
    identity_access: Access,
    copier: &mut Copier,
) -> Result<String> {
    let mut existing = Vec::new();
    for dir in &target.dirs {
        existing.extend(target::entries(dir)?);
    }
    // A directory that `kafka-storage.sh format` has prepared holds no data.
    target.check_may_replace(
        existing.iter().find(|path| !path.ends_with(meta_properties::FILE_NAME)).map(|path| path.display()),
    )?;
    // Passwords that wait for the next start are newer than any in the backup.
    existing
        .retain(|path| access_changes.is_none() || !path.ends_with(thalweg_config::initial_users::FILE_NAME));
    let access_changes = access_changes.unwrap_or_default();
    match transactions::abort_open(&mut source.partitions) {
        Err(failure) if copier.ignores_damage() => {
            tell!("{} Open transactions are left to time out.", failure.text())
        }
        aborted => aborted?,
    }
    let log = source.partitions.iter_mut().find(|partition| partition.cut.topic == METADATA_TOPIC);
    if let Some(log) = log.filter(|_| !access_changes.is_empty()) {
        batches::append(log, access_changes.to_vec());
    }
    skip_epochs(&mut source.partitions);
    let (count, is_library) = (source.partitions.len(), source.is_library());
    let staged = target.stage(source.partitions, copier)?;
    staging::store_access_changes(&target.dirs, target.access, access_changes)?;
    target.move_aside(&existing)?;
    target.move_in(&staged, |_| false)?;
    let access = identity_access.owned_like(target.access).writable();
    let marks = [
        (source.keeps_deleted_topics, ENGINE_MARK_NAME),
        (target.dirs.len() > 1, MULTIPLE_DIRS_MARK_NAME),
        (expects_authorizer, AUTHORIZER_MARK_NAME),
    ];
    for dir in &target.dirs {
        if !is_library {
            access
                .replace(&dir.join(meta_properties::FILE_NAME), &meta_properties::encode(&source.identity))?;
        }
        for (_, name) in marks.iter().filter(|(is_set, _)| *is_set) {
            access.write(&dir.join(name), &[])?;
        }
    }
    Lineage::after_full_restore(&new_restore_id(), &source.version).write(&target.dirs, access)?;
    if is_library {
        return Ok(format!("{count} logs"));
    }
    Ok(format!("{count} partitions of broker {}", source.identity.node_id.unwrap_or(0)))
}

/// The store may have segments that were uploaded after the backup. A higher leader epoch lets a later restore from the store tell them
/// from the new records at the same offsets. A standalone broker continues in the highest epoch of any log, so one entry is enough.
fn skip_epochs(partitions: &mut [Partition]) {
    let epochs = |partition: &Partition| epoch_checkpoint::decode(&partition.cut.epochs).unwrap_or_default();
    let highest = partitions.iter().flat_map(epochs).map(|start| start.epoch).max().unwrap_or(0);
    let Some(list) = partitions.iter_mut().find(|partition| partition.cut.topic == REMOTE_LOG_METADATA_TOPIC)
    else {
        return;
    };
    let (mut starts, start_offset) = (epochs(list), list.cut.log_end);
    starts.retain(|start| start.start_offset < start_offset);
    starts.push(epoch_checkpoint::EpochStart {
        epoch: epoch_after(highest, jiff::Timestamp::now().as_millisecond()),
        start_offset,
    });
    list.cut.epochs = epoch_checkpoint::encode(&starts);
}

/// The leader epoch in which a restored broker with tiered storage goes on. It also grows with the time, because two restores of the same
/// state must not upload different records in the same epoch.
fn epoch_after(highest: i32, now_ms: i64) -> i32 {
    let by_time = i32::try_from(now_ms / RESTORE_EPOCH_CLOCK_MS).unwrap_or(0);
    highest.saturating_add(RESTORE_EPOCH_SKIP).max(by_time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_restore_gets_a_higher_epoch_also_with_a_clock_that_is_behind() {
        let now_ms = 1_800_000_000_000;
        let first = epoch_after(3, now_ms);
        assert!(epoch_after(3, now_ms + RESTORE_EPOCH_CLOCK_MS) > first);
        assert!(epoch_after(first, 0) > first);
    }
}
