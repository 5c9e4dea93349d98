//! The order of a migration's writes.
//!
//! Before the commit point the source is valid, and every run copies it again. The commit is one atomic write to the source: its
//! `/cluster/id`, or a mark in the log directory. It stores the token of the verified copy, and a later run only activates that copy.
//! So brokers never accept both places. The exception is KRaft: Kafka's controllers admit a broker as soon as they run.

use std::io::Write;
use std::path::Path;

use thalweg_config::BrokerConfig;
use thalweg_controller::tools::{Custody, Export, Import, Transfer};
use thalweg_lifecycle::identity;
use thalweg_startup::migration::{COMMITTED, FINISHED, marks};
use uuid::Uuid;

use super::place::Place;
use super::plan::Plan;
use super::verification::{check_equal, facts};
use super::{about, continuity, kraft, readiness, standalone};
use crate::backup::handover::{self, Handover};
use crate::backup::standalone::is_in as has_metadata_log;
use crate::failure::Failure;
use crate::finding::{self, Finding};
use crate::member_disks;
use crate::options::Parsed;

/// The token of every migration to KRaft, whose controllers need no activation.
const KRAFT_TOKEN: &str = "kraft";

const DRY_RUN: &str = "Nothing was changed. To carry this out, add --execute.";

pub(super) struct Migration<'a> {
    options: &'a Parsed,
    from: &'a BrokerConfig,
    to: &'a BrokerConfig,
    source: Place,
    target: Place,
    /// The broker's directories, unless a whole cluster moves.
    dirs: Option<Handover>,
    /// The source's `/cluster/id` and its version, if the source is a store.
    custody: Option<(Custody, i32)>,
}

/// A plan only reads, so it works beside a running broker and beside another plan.
fn open_dirs(
    options: &Parsed,
    broker: &BrokerConfig,
    controller: Option<&Path>,
) -> Result<Handover, Failure> {
    match options.has("execute") {
        true => Handover::lock(&broker.log_dirs, controller),
        false => Handover::inspect(&broker.log_dirs),
    }
}

impl<'a> Migration<'a> {
    pub(super) fn open(
        options: &'a Parsed,
        (from, source): (&'a BrokerConfig, Place),
        (to, target): (&'a BrokerConfig, Place),
    ) -> Result<Self, Failure> {
        let controller = match (&source, &target) {
            (Place::Kraft(Some(it)), Place::Standalone | Place::Store(_)) => {
                Some(it.config.directory.as_path())
            }
            _ => None,
        };
        let is_local = !matches!(source, Place::Store(_))
            || target.is_single()
            || !marks(&to.log_dirs, COMMITTED).is_empty();
        let dirs = is_local.then(|| open_dirs(options, to, controller)).transpose()?;
        Ok(Migration { options, from, to, source, target, dirs, custody: None })
    }

    pub(super) fn run(mut self, out: &mut dyn Write) -> Result<(), Failure> {
        let token = match self.mark(COMMITTED) {
            None if self.has_finished()? => {
                return Ok(writeln!(
                    out,
                    "The metadata has already moved to {}. Nothing was changed.",
                    self.target
                )?);
            }
            None => {
                self.check_source_is_current()?;
                let token = self.retirement()?;
                self.lock_only_broker()?;
                token
            }
            committed => committed,
        };
        let token = match token {
            Some(_) if !self.options.has("execute") => {
                return Ok(writeln!(
                    out,
                    "The source is retired, so at most the last step remains.\n{DRY_RUN}"
                )?);
            }
            None => self.copy(out)?,
            committed => committed,
        };
        let Some(token) = token else { return Ok(()) };
        self.activate(&token)?;
        let file = self.options.value("to")?.unwrap_or("its new settings");
        let is_alone = self.target.is_single() || !matches!(self.source, Place::Store(_));
        let others = if is_alone { "" } else { ", and any others with the same changes" };
        Ok(writeln!(out, "The metadata has moved to {}. Start the broker with {file}{others}.", self.target)?)
    }

    fn mark(&self, kind: &str) -> Option<String> {
        marks(&self.to.log_dirs, kind).pop().map(|(_, token)| token)
    }

    /// Whether the last migration of these directories has led to the target.
    fn has_finished(&self) -> Result<bool, Failure> {
        let Some(token) = self.mark(FINISHED) else { return Ok(false) };
        let has_arrived = match (&self.target, has_metadata_log(&self.to.log_dirs)) {
            (Place::Standalone, has_log) => has_log,
            (_, true) => false,
            (Place::Store(store), _) => {
                matches!(store.custody()?, Some((Custody::Arrived(it), _)) if it.token == token)
            }
            (Place::Kraft(_), _) => token == KRAFT_TOKEN,
        };
        Ok(has_arrived && !self.is_source_in_use())
    }

    /// A snapshot of the source, restored in the target, has the source's token. The source is then still the place of the
    /// cluster. One that does not respond may have been shut down after the migration.
    fn is_source_in_use(&self) -> bool {
        let Place::Store(source) = &self.source else { return false };
        self.source.to_string() != self.target.to_string()
            && matches!(source.custody(), Ok(Some((Custody::Founded(_) | Custody::Arrived(_), _))))
    }

    /// Refuses to replace the metadata log of a standalone broker with what a cluster had before.
    fn check_source_is_current(&self) -> Result<(), Failure> {
        let is_standalone = matches!(self.source, Place::Standalone);
        if self.dirs.is_some() && !is_standalone && has_metadata_log(&self.to.log_dirs) {
            return Err(Failure::message(
                "log.dirs already have the metadata of a standalone broker. If it is outdated, move __cluster_metadata-0 out of them.",
            ));
        }
        Ok(())
    }

    /// Reads the custody of a source that is a store. Returns the token with which it was retired, if it was.
    fn retirement(&mut self) -> Result<Option<String>, Failure> {
        let Place::Store(store) = &self.source else { return Ok(None) };
        self.custody = store.custody()?;
        Ok(if let Some((Custody::Retired(it), _)) = &self.custody { Some(it.token.clone()) } else { None })
    }

    /// Between two stores, lets the directories take part if their broker has all replicas: its cluster may grow, and its old file
    /// may allow a standalone start.
    fn lock_only_broker(&mut self) -> Result<(), Failure> {
        let (Place::Store(source), Place::Store(target), Some((custody, _)), None) =
            (&self.source, &self.target, &self.custody, &self.dirs)
        else {
            return Ok(());
        };
        let own = identity::read(self.from, &self.from.log_dirs).ok();
        let own = own.filter(|own| !own.stored.is_empty() && own.cluster_id == custody.cluster_id());
        let Some(own) = own else { return Ok(()) };
        let is_retired = matches!(custody, Custody::Retired(_));
        let is_over = is_retired && !matches!(target.custody()?, Some((Custody::Staged(_), _)));
        if is_over || !source.has_only(own.broker_id)? {
            return Ok(());
        }
        let dirs = self.dirs.insert(open_dirs(self.options, self.to, None)?);
        if is_retired {
            // A run on another machine has not checked that the shutdown was clean.
            dirs.read(false)?;
        }
        self.check_source_is_current()
    }

    /// Does all up to the commit point. Returns the token if the source is retired.
    fn copy(&mut self, out: &mut dyn Write) -> Result<Option<String>, Failure> {
        if self.source.to_string() == self.target.to_string() {
            return Err(Failure::message(format!(
                "Both files lead to {}. Check etcd.endpoints, zookeeper.connect, process.roles and cluster.mode in --to.",
                self.source
            )));
        }
        let is_standalone = matches!(self.source, Place::Standalone);
        writeln!(out, "From {} to {}:", self.source, self.target)?;
        let stored = self.dirs.as_ref().map(|dirs| dirs.read(is_standalone)).transpose()?;
        let is_running = stored.as_ref().is_some_and(|stored| stored.runner.is_some());
        let mut plan = Plan::read(&self.source, self.from, stored)?;
        // The directories of a cluster's broker may be on another machine.
        let own = identity::read(self.from, &self.from.log_dirs).ok().filter(|own| !own.is_new.cluster_id);
        if let Some(own) = own.filter(|own| own.cluster_id != plan.export.cluster_id) {
            return Err(about(
                &self.source,
                format!("it does not hold cluster {}, to which log.dirs belong", own.cluster_id),
            ));
        }
        let original = facts(&plan.export);
        plan.adapt(self.from, self.to, &self.target);
        plan.findings.extend(continuity::check_protection(&plan.export, &self.source, &self.target));
        // Another store takes the record of the disks along, and the broker then compares them as before.
        if self.dirs.is_some() && !matches!(self.target, Place::Store(_)) {
            let warnings = member_disks::warnings(self.from).map_err(|error| about(&self.source, error))?;
            plan.findings.extend(warnings.into_iter().map(|warning| {
                Finding::Fault(format!(
                    "{warning}. To go on with this disk, first run the broker on it for a minute"
                ))
            }));
        }
        let pending = if self.options.has("execute") { Finding::Fault } else { Finding::Advice };
        let running =
            is_running.then(|| "the broker is running. Shut it down cleanly before --execute".to_owned());
        plan.findings.extend(readiness::running_brokers(&plan.export).or(running).map(pending));
        let token = match self.target {
            Place::Kraft(_) => KRAFT_TOKEN.to_owned(),
            _ => Uuid::new_v4().simple().to_string(),
        };
        let transfer = Transfer {
            cluster_id: plan.export.cluster_id.clone(),
            token: token.clone(),
            to: self.target.to_string(),
        };
        if let Some(next) = self.stage(plan, &transfer, out)? {
            writeln!(out, "{next}")?;
            return Ok(None);
        }
        if let Place::Store(store) = &self.source {
            check_equal(
                &original,
                &store.export(self.from)?,
                "The source has changed meanwhile. Stop all brokers, and try again",
            )?;
            let (_, version) =
                self.custody.as_ref().ok_or_else(|| about(store, "it has just been created"))?;
            store.set_custody(&Custody::Retired(transfer), *version)?;
        }
        Ok(Some(token))
    }

    /// Reports the plan, and writes and verifies the target. Returns what the operator has to do if it is not ready.
    fn stage(
        &mut self,
        mut plan: Plan,
        transfer: &Transfer,
        out: &mut dyn Write,
    ) -> Result<Option<&'static str>, Failure> {
        let executes = self.options.has("execute");
        let unfit =
            |what: String| Failure::message(format!("The target cannot hold {what}. Delete that first."));
        let written: Export = match (&self.target, self.dirs.as_ref().zip(plan.broker)) {
            (Place::Kraft(Some(controller)), _) => {
                let next = "Do the same for any other controller of controller.quorum.voters, and start them. To finish, run this command with \
                    --bootstrap-controller in place of --controller-config. Until then, the brokers still start as before.";
                return Ok(match kraft::stage(&mut plan, self.from, controller, executes, out)? {
                    true => (!controller.config.is_combined()).then_some(next),
                    false => Some(DRY_RUN),
                });
            }
            (Place::Kraft(None), _) => {
                finding::report(&kraft::verify(&plan, self.from, self.options)?, out)?;
                return Ok((!executes).then_some(DRY_RUN));
            }
            (Place::Store(store), _) => {
                let import =
                    Import::of(&plan.export, store.address.kind(), !plan.tiered.is_empty()).map_err(unfit)?;
                let (vacancy, version) = store.vacancy(&transfer.cluster_id)?;
                plan.findings.push(vacancy);
                finding::report(&plan.findings, out)?;
                if !executes {
                    return Ok(Some(DRY_RUN));
                }
                // A run on another machine must not commit the copy that this one is about to replace.
                if let (Place::Store(source), Some((custody, version))) = (&self.source, &mut self.custody) {
                    *version = source.set_custody(custody, *version)?;
                }
                store.stage(&import, transfer, version)?
            }
            (Place::Standalone, Some((dirs, broker))) => {
                let segment = standalone::encode(&mut plan.export, broker).map_err(unfit)?;
                finding::report(&plan.findings, out)?;
                if !executes {
                    return Ok(Some(DRY_RUN));
                }
                dirs.stage(&transfer.token, &segment)?;
                standalone::decode(&dirs.staged(&transfer.token)?.unwrap_or_default(), broker)
                    .map_err(Failure::message)?
            }
            (Place::Standalone, None) => unreachable!("the directories of a single broker are open"),
        };
        check_equal(
            &facts(&plan.export),
            &written,
            "The source stays in use, because the copy differs from it",
        )?;
        finding::report(&[Finding::Good("the copy was read back, and is complete".to_owned())], out)?;
        Ok(None)
    }

    /// Lets brokers use the copy with this token. For a source in the log directories, this includes the commit.
    fn activate(&self, token: &str) -> Result<(), Failure> {
        let custody = if let Place::Store(store) = &self.target { store.custody()? } else { None };
        let has_copy = match (&self.target, &self.dirs) {
            (Place::Kraft(_), _) => token == KRAFT_TOKEN,
            (Place::Standalone, Some(dirs)) => dirs.staged(token)?.is_some(),
            _ => {
                matches!(&custody, Some((Custody::Staged(it) | Custody::Arrived(it), _)) if it.token == token)
            }
        };
        if !has_copy {
            let place =
                if let Some((Custody::Retired(it), _)) = &self.custody { &it.to } else { "another target" };
            return Err(Failure::message(format!(
                "The metadata has left the source for {}, and {} lacks that copy. Name the files of that migration. If its \
                 target is lost, see \"Move the metadata\" in docs/migrate.md.",
                place.escape_debug(),
                self.target
            )));
        }
        self.dirs.iter().try_for_each(|dirs| dirs.commit(token))?;
        if let (Place::Store(store), Some((Custody::Staged(transfer), version))) = (&self.target, custody) {
            store.set_custody(&Custody::Arrived(transfer), version)?;
        }
        let is_for_store = matches!(self.target, Place::Store(_));
        if !is_for_store {
            handover::remove_placeholders(&self.to.log_dirs)?;
        }
        self.dirs.iter().try_for_each(|dirs| dirs.finish(token, &self.target.to_string(), is_for_store))
    }
}
