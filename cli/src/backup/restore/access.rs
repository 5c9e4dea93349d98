//! Keeps a broker's present ACLs, SCRAM credentials, delegation tokens and listener settings across a full restore, so that nothing that
//! was revoked since the backup is valid again. The changes are appended to the restored metadata log as one batch.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use thalweg_config::{BrokerConfig, is_listener_setting};
use thalweg_engine_core::format::metadata_record::{
    ConfigRecord, MetadataRecord, RemoveDelegationTokenRecord,
};
use thalweg_metadata::acl::{Binding, acl_entry, acl_removal};
use thalweg_metadata::{METADATA_LOG, METADATA_TOPIC, MetadataImage, user_record};
use thalweg_protocol::batch::BatchBuilder;

use super::staging;
use super::target::Target;
use crate::backup::lineage::{Descent, Version};
use crate::backup::source::{Partition, Source};
use crate::backup::{Result, batches, log_dir, stopped};
use crate::failure::Failure;
use crate::finding::listed;

/// What a restore appends to the metadata log, and what it tells the user about that.
#[derive(Default)]
pub(super) struct Changes {
    /// Empty if there are none.
    pub batch: Vec<u8>,
    pub report: Option<String>,
}

/// Whether the backup in `from`, which is to be restored as a whole, has ACLs.
///
/// # Errors
/// If its metadata log cannot be read. The broker would not start, or would lack its ACLs, its users and its topics' retention.
pub(super) fn has_acls(source: &Source, from: &Path) -> Result<bool> {
    let log = source.partitions.iter().find(|partition| partition.cut.topic == METADATA_TOPIC);
    match batches::metadata(log, &source.identity) {
        Ok(image) if log.is_some() || !source.has_metadata => Ok(image.acls().iter().next().is_some()),
        _ => {
            source.offline.iter().for_each(|what| tell!("Cannot copy {what}"));
            Err(Failure::message(format!(
                "The metadata log in {} cannot be read, so nothing was changed. Restore another backup. To salvage the records of \
                 this one, restore its topics with --topic and --ignore-damage. They keep all records until you set their retention.",
                from.display()
            )))
        }
    }
}

/// Refuses ACLs for a broker that would not enforce them, unless its configuration says that it has no authorizer.
pub(super) fn check_authorizer(config: &BrokerConfig) -> Result<()> {
    if !config.omits_authorizer() {
        return Ok(());
    }
    Err(Failure::message(
        "The backup has ACLs, and the broker's configuration has no authorizer, so every client could read every topic. Restore \
         with the file of the broker that was backed up. To serve the records without ACLs, add the line authorizer.class.name=",
    ))
}

/// The changes from the backup in `source`, which has this `version`, to the broker of `target`.
///
/// # Errors
/// If they differ, either may be the newer, and the user has not said that the broker's are. Also if the broker's may be newer, but
/// cannot be read.
pub(super) fn changes(
    source: &Source,
    version: &Version,
    target: &Target,
    config: Option<&BrokerConfig>,
    is_target_newer: bool,
) -> Result<Changes> {
    // The broker's own metadata log may have been moved aside already.
    if let Some(batch) = staging::access_changes(&target.dirs)?.filter(|_| target.is_resumed) {
        return Ok(Changes { batch, report: None });
    }
    let log = source.partitions.iter().find(|partition| partition.cut.topic == METADATA_TOPIC);
    let Some(log) = log else { return Ok(Changes::default()) };
    let backup = batches::metadata(Some(log), &source.identity)?;
    let present = present_log(&target.dirs, source);
    let present = present.and_then(|log| Some((batches::metadata(Some(&log), &source.identity).ok()?, log)));
    let descent = match Version::read(&target.dirs).map(|present| present.lineage.descent_from(version)) {
        _ if is_target_newer => Descent::Later,
        // A plain copy of the directories has the same lineage.
        Ok(Descent::Direct) if present.as_ref().is_some_and(|(_, own)| has_parted(own, log)) => {
            Descent::Parted
        }
        descent => descent.unwrap_or(Descent::Parted),
    };
    let is_older = |own: &Partition| descent == Descent::Direct && own.cut.log_end < log.cut.log_end;
    let is_unreadable = present.is_none() && has_served(&target.dirs, source);
    let Some((present, _)) = present.filter(|(_, own)| !is_older(own)) else {
        if is_target_newer {
            return Err(Failure::message(
                "--keep-access needs the log directories of the backup's broker after a clean shutdown. Start that broker and stop \
                 it. If it cannot start, restore with --restore-access instead, and repeat every revocation since the backup.",
            ));
        }
        let has_any = backup.acls().iter().next().is_some()
            || backup.users().next().is_some()
            || backup.tokens().iter().next().is_some()
            || !listener_settings(&backup).is_empty();
        if is_unreadable && (has_any || config.is_some_and(|config| config.authorizer.is_some())) {
            return Err(Failure::message(
                "The broker's present ACLs, credentials and delegation tokens cannot be read, because it was not shut down cleanly, \
                 or its metadata log is damaged or missing. Those of the backup could undo a revocation, so nothing was changed. To \
                 keep the present ones, start the broker, stop it, and repeat the restore. If it cannot start, add \
                 --restore-access, and repeat every revocation since the backup before clients connect.",
            ));
        }
        let report = "The ACLs, credentials and delegation tokens are those of the backup, because the log directories had no \
                      newer ones that could be read. Repeat every revocation since the backup before clients connect.";
        return Ok(Changes { batch: Vec::new(), report: has_any.then(|| report.to_owned()) });
    };
    let (names, records): (Vec<_>, Vec<_>) = [
        acls(&backup, &present),
        users(&backup, &present),
        tokens(&backup, &present),
        listeners(&backup, &present),
    ]
    .concat()
    .into_iter()
    .unzip();
    if records.is_empty() {
        return Ok(Changes::default());
    }
    if descent == Descent::Parted {
        return Err(Failure::message(format!(
            "The ACLs, credentials, tokens or listener settings in the log directories differ from the backup's, and either may be newer, \
             because the directories have had changes of their own. Seen from this backup: {}. On a spare machine, add \
             --restore-access to get those of the backup. If these directories have served since the backup, add --keep-access.",
            listed(&names)
        )));
    }
    let report = format!(
        "The broker keeps its present ACLs, credentials, tokens and listener settings, which differ from the backup's: {}. To get those of \
         the backup, restore again with --restore-access.",
        listed(&names)
    );
    Ok(Changes { batch: encode(&records)?, report: Some(report) })
}

/// Whether the backup's broker may have run on the directories. An interrupted restore may have moved the evidence aside.
fn has_served(dirs: &[PathBuf], source: &Source) -> bool {
    let may_be_own = |dir: &PathBuf| {
        let identity = log_dir::identity(dir).ok().flatten();
        identity.is_none_or(|identity| log_dir::is_same_broker(&identity, &source.identity))
    };
    let is_used = |dir: &PathBuf| dir.join(METADATA_LOG).exists() || log_dir::is_used(dir).unwrap_or(true);
    !staging::is_unchanged(dirs) || dirs.iter().any(|dir| is_used(dir) && may_be_own(dir))
}

/// Whether the metadata log `own` reaches as far as the backup's, but does not have its last batch.
fn has_parted(own: &Partition, backup: &Partition) -> bool {
    let last_of_backup = |log| {
        let mut crc = None;
        let read = batches::for_each(log, |batch| {
            crc = crc.or((batch.last_offset() + 1 == backup.cut.log_end).then(|| batch.computed_crc()));
            Ok(())
        });
        read.ok().and(crc)
    };
    own.cut.log_end >= backup.cut.log_end && last_of_backup(own) != last_of_backup(backup)
}

/// The metadata log of the directories. None unless they were shut down cleanly by the backup's broker.
fn present_log(dirs: &[PathBuf], source: &Source) -> Option<Partition> {
    let (log, identity) = stopped::metadata_log(dirs)?;
    log_dir::is_same_broker(&identity, &source.identity).then_some(log)
}

/// A record, and its description without any secret.
type Change = (String, MetadataRecord);

fn acls(backup: &MetadataImage, present: &MetadataImage) -> Vec<Change> {
    let [old, new] = [backup, present]
        .map(|image| BTreeMap::from_iter(image.acls().iter().map(|(id, binding)| (binding, id))));
    let describe = |Binding { resource, entry }: &Binding, how| {
        let (permission, operation, kind) =
            (entry.permission.name(), entry.operation.name(), resource.kind.name());
        format!(
            "the ACL {permission} {operation} on {kind} {} for {} was {how}",
            resource.name, entry.principal
        )
    };
    let removed = old.iter().filter(|(binding, _)| !new.contains_key(*binding));
    let added = new.iter().filter(|(binding, _)| !old.contains_key(*binding));
    let added = added.map(|(binding, id)| (describe(binding, "added"), acl_entry(*id, (*binding).clone())));
    removed.map(|(binding, id)| (describe(binding, "removed"), acl_removal(*id))).chain(added).collect()
}

fn users(backup: &MetadataImage, present: &MetadataImage) -> Vec<Change> {
    let [old, new] = [backup, present].map(|image| {
        BTreeMap::from_iter(
            image.users().flat_map(|(user, all)| all.iter().map(move |(key, value)| ((user, key), value))),
        )
    });
    let change = |(user, key): &(&str, &String), now: Option<&&String>| {
        let how = if now.is_some() { "set" } else { "removed" };
        (format!("the {key} credential of {user} was {how}"), user_record(user, key, now.copied().cloned()))
    };
    let names = BTreeSet::from_iter(old.keys().chain(new.keys()));
    names
        .into_iter()
        .filter(|name| old.get(*name) != new.get(*name))
        .map(|name| change(name, new.get(name)))
        .collect()
}

fn tokens(backup: &MetadataImage, present: &MetadataImage) -> Vec<Change> {
    let [old, new] = [backup, present].map(|image| {
        BTreeMap::from_iter(image.tokens().iter().map(|token| (&token.record.token_id, &token.record)))
    });
    let removed = old.iter().filter(|(id, _)| !new.contains_key(*id)).map(|(id, token)| {
        let removal = RemoveDelegationTokenRecord { token_id: (*id).clone() };
        (format!("a token of {} has expired", token.owner), removal.into())
    });
    let changed = new.iter().filter(|(id, token)| old.get(*id) != Some(token));
    removed
        .chain(
            changed.map(|(_, token)| {
                (format!("a token of {} has changed", token.owner), (*token).clone().into())
            }),
        )
        .collect()
}

/// The stored settings of the broker's listeners, which name its certificate and may list its PLAIN users.
fn listener_settings(image: &MetadataImage) -> BTreeMap<&String, &String> {
    let all = image.config.dynamic.broker.iter().chain(&image.config.unusable.broker);
    all.filter(|(name, _)| is_listener_setting(name)).collect()
}

fn listeners(backup: &MetadataImage, present: &MetadataImage) -> Vec<Change> {
    let [old, new] = [backup, present].map(listener_settings);
    let change = |name: &&String| {
        let value = new.get(name).map(|value| (*value).clone());
        let said = format!("the setting {name} was {}", if value.is_some() { "set" } else { "removed" });
        let (resource_type, resource_name) = (ConfigRecord::BROKER, backup.broker.id.to_string());
        (said, ConfigRecord { resource_type, resource_name, name: (*name).clone(), value }.into())
    };
    let names = BTreeSet::from_iter(old.keys().chain(new.keys()));
    names.into_iter().filter(|name| old.get(*name) != new.get(*name)).map(change).collect()
}

fn encode(records: &[MetadataRecord]) -> Result<Vec<u8>> {
    let (mut batch, now_ms) = (BatchBuilder::new(), jiff::Timestamp::now().as_millisecond());
    for record in records {
        let mut value = Vec::new();
        record.encode(&mut value).map_err(|error| Failure::message(error.to_string()))?;
        batch.push(now_ms, None, Some(&value), &[]);
    }
    Ok(batch.build())
}
