//! `thalweg recover DIR...`: shows the partitions whose directory and journal disagree, and keeps the side that the operator chooses.
//! The changes are those of [`thalweg_engine_core::recovery::resolve`], which deletes nothing.

use std::io::Write;
use std::path::PathBuf;

use nix::unistd::{Gid, Uid, geteuid, setegid, seteuid};
use thalweg_engine_core::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::id::{METADATA_TOPIC_ID, TopicPartition};
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::recovery::resolve::{self, Change, Dispute, HeldSide, Inspection, Records};

use super::files::Access;
use super::library;
use super::log_dir::{self, Lock};
use super::status::{self, Status};
use super::{CONFIG, LOG_DIRS, Result};
use crate::doctor::size;
use crate::failure::Failure;
use crate::options::argparse::Outcome;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, text};
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "recover",
    summary: "Shows the partitions of a stopped broker whose directory and journal disagree, and keeps one side. Name all log \
              directories, as arguments or with --config.",
    on_nothing: None,
    spec: &SPEC,
    run: |options, out| run(options, out).map_err(status::for_usage),
};

const SPEC: Spec = Spec {
    options: &[
        CONFIG,
        LOG_DIRS,
        text("partition", "TOPIC-N", "The partition to resolve."),
        flag("all", "Resolve every offline partition, instead of one --partition."),
        text("keep", "directory|journal", "The side to serve. The other is moved aside, not deleted."),
        text("topic-id", "Id", "The topic id of --partition, if the list shows no name for it."),
        flag("accept-journal-loss", "Let the broker start although journal files are missing."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Directory,
    Journal,
}

pub(crate) fn parse(arguments: &[String]) -> Result<Outcome> {
    status::parse(&TOOL, arguments)
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<()> {
    super::arguments::check(&SPEC, options)?;
    let (dirs, side) = (log_dirs(options)?, side(options)?);
    let accepts_loss = options.has("accept-journal-loss");
    let _locks = lock(&dirs, side.is_some() || accepts_loss)?;
    let io = Io::new(DriverChoice::Epoll.open().map_err(failure)?);
    let outcome = io.block_on(async {
        let inspection = resolve::inspect(&io, &dirs).await.map_err(failure)?;
        let mut offline = inspection.disputes.iter().filter(|dispute| dispute.is_offline()).count();
        let incomplete = if accepts_loss { 0 } else { inspection.incomplete.len() };
        if side.is_none() && !accepts_loss {
            show(&inspection, out)?;
            return check_resolved(offline, incomplete);
        }
        if accepts_loss {
            accept_loss(&io, &inspection, out).await?;
        }
        if let Some(side) = side {
            for (dispute, name) in chosen(&inspection, options, side)? {
                keep(&io, dispute, name, side, out).await?;
                offline -= usize::from(dispute.is_offline());
            }
        }
        check_resolved(offline, incomplete)?;
        if library::owns(&dirs[0]) {
            return Ok(writeln!(
                out,
                "Open the engine, and check the positions of the affected logs' readers."
            )?);
        }
        Ok(writeln!(
            out,
            "Start the broker, and check the offsets of the groups that read the affected partitions."
        )?)
    });
    io.shutdown();
    outcome.map_err(failure)?
}

/// Fails while partitions are `offline`, or log directories are `incomplete` without their journal files.
fn check_resolved(offline: usize, incomplete: usize) -> Result<()> {
    if offline + incomplete == 0 {
        return Ok(());
    }
    Err(Status::DamageRemains.because(format!(
        "{offline} offline partitions and {incomplete} log directories still need a decision."
    )))
}

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::message(format!("Error: {error}"))
}

fn log_dirs(options: &Parsed) -> Result<Vec<PathBuf>> {
    options.exclude_each_other(&["config", "log-dirs"])?;
    let mut dirs = super::unchanged_log_dirs(options, "Use --log-dirs.")?.unwrap_or_default();
    dirs.extend(options.rest.iter().map(PathBuf::from));
    if dirs.is_empty() {
        return Err(Failure::usage("Name the broker's log directories, or its --config."));
    }
    let dirs = log_dir::resolve_all(&dirs)?;
    for dir in &dirs {
        if !dir.is_dir() {
            return Err(Failure::message(format!(
                "{} is no directory. Name a properties file with --config.",
                dir.display()
            )));
        }
        if library::identity_of(dir)?.is_none() {
            let dir = dir.display();
            return Err(Failure::message(format!(
                "{dir} has no meta.properties. Name the directories of log.dirs, not a partition's."
            )));
        }
    }
    Ok(dirs)
}

fn side(options: &Parsed) -> Result<Option<Side>> {
    options.exclude_each_other(&["partition", "all"])?;
    if options.has("topic-id") && !options.has("partition") {
        return Err(Failure::usage("--topic-id needs --partition."));
    }
    match (options.value("keep")?, options.has("partition") || options.has("all")) {
        (None, false) => Ok(None),
        (None, true) => Err(Failure::usage("Choose a side with --keep directory or --keep journal.")),
        (Some(_), false) => Err(Failure::usage("--keep needs --partition TOPIC-N or --all.")),
        (Some("directory"), _) => Ok(Some(Side::Directory)),
        (Some("journal"), _) => Ok(Some(Side::Journal)),
        (Some(other), _) => Err(Failure::usage(format!("--keep is directory or journal, not {other}."))),
    }
}

/// Locks the directories. If files will change, root switches to the broker's user, so that the broker can
/// write the new files.
fn lock(dirs: &[PathBuf], changes_files: bool) -> Result<Vec<Lock>> {
    if !changes_files {
        return dirs.iter().map(|dir| Lock::shared(dir)?.ok_or_else(|| log_dir::in_use(dir))).collect();
    }
    let owner = Access::at(&library::reference_file(&dirs[0]))?;
    let locks = dirs.iter().map(|dir| Lock::exclusive(dir, owner)).collect::<Result<_>>()?;
    if geteuid().is_root() {
        setegid(Gid::from_raw(owner.gid))
            .and_then(|()| seteuid(Uid::from_raw(owner.uid)))
            .map_err(failure)?;
    }
    Ok(locks)
}

fn show(inspection: &Inspection, out: &mut dyn Write) -> Result<()> {
    for (dir, missing) in &inspection.incomplete {
        writeln!(
            out,
            "{} does not start: journal files are missing ({}).",
            dir.display(),
            missing.join(", ")
        )?;
        writeln!(
            out,
            "  Put them back, or start without the records that only they had: --accept-journal-loss\n"
        )?;
    }
    for dispute in &inspection.disputes {
        show_dispute(dispute, out)?;
    }
    match inspection.disputes.iter().filter(|dispute| dispute.is_offline()).count()
        + inspection.incomplete.len()
    {
        0 => Ok(writeln!(out, "Nothing needs a decision, as of the broker's last start.")?),
        _ => Ok(writeln!(
            out,
            "Nothing was changed. Run this command again with the options that you choose. If the partition has other replicas, \
             they keep their records with either choice, and the most complete one leads."
        )?),
    }
}

fn show_dispute(dispute: &Dispute, out: &mut dyn Write) -> Result<()> {
    let obstacle = dispute.held.iter().find_map(|side| side.obstacle.as_deref());
    let state = match (&dispute.corruption, obstacle) {
        (Some(corruption), _) => format!("is offline: {}", corruption.replace(char::is_control, " ")),
        (None, Some(obstacle)) if dispute.is_offline() => format!("is offline: {obstacle}"),
        _ if dispute.held.iter().all(|side| side.is_aside) => {
            "is served from its directory. The file that is set aside can be deleted if its records are not needed".to_owned()
        }
        _ => "gets the journal's records at the next start".to_owned(),
    };
    writeln!(out, "{} {state}", label(dispute))?;
    match &dispute.directory {
        Some((path, records)) => {
            writeln!(out, "  directory  {}\n             {}", described(records), path.display())?
        }
        None => writeln!(out, "  directory  missing")?,
    }
    for side in &dispute.held {
        let records = side.records.as_ref().map_or_else(Clone::clone, described);
        writeln!(out, "  journal    {records}\n             {}", side.path.display())?;
    }
    let partition = match &dispute.name {
        Some(name) => format!("--partition {name}"),
        None => format!(
            "--partition TOPIC-{} --topic-id {}",
            dispute.id.index,
            topic_id::format(dispute.id.topic)
        ),
    };
    if dispute.is_offline() && dispute.id.topic == METADATA_TOPIC_ID {
        writeln!(
            out,
            "  This is the metadata log. What it lacks of topic settings, ACLs, credentials and quotas is lost."
        )?;
    }
    if dispute.is_offline() {
        let result = if dispute.directory.is_some() {
            "serves the directory's records"
        } else {
            "starts an empty log"
        };
        writeln!(out, "  {partition} --keep directory  {result}")?;
    }
    if let Some((side, records)) = journal_side(dispute)
        .filter(|(side, _)| (side.is_aside || side.obstacle.is_some()) && !dispute.needs_directory())
    {
        let is_continued = side.obstacle.is_none() || side.common_end.is_some();
        let result = match &dispute.directory {
            Some(_) if is_continued => {
                format!("the directory's records below offset {}, then the journal's", records.offsets.start)
            }
            _ => format!("only the journal's records, from offset {}", records.offsets.start),
        };
        writeln!(out, "  {partition} --keep journal    serves {result}")?;
    }
    Ok(writeln!(out)?)
}

/// The journal's copy of a partition, which `--keep journal` keeps, if it has records.
fn journal_side(dispute: &Dispute) -> Option<(&HeldSide, &Records)> {
    let side = dispute.held.first()?;
    Some((side, side.records.as_ref().ok().filter(|records| !records.offsets.is_empty())?))
}

fn label(dispute: &Dispute) -> String {
    let unnamed =
        || format!("Partition {} of topic id {}", dispute.id.index, topic_id::format(dispute.id.topic));
    dispute.name.as_ref().map_or_else(unnamed, ToString::to_string)
}

fn described(records: &Records) -> String {
    if records.offsets.is_empty() {
        return "no records".to_owned();
    }
    let last = records.last_timestamp_ms.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let last = last.map(|time| format!(", the last from {time:.0}")).unwrap_or_default();
    format!(
        "offsets {} to {} ({}){last}",
        records.offsets.start,
        records.offsets.end - 1,
        size(records.bytes)
    )
}

async fn accept_loss(io: &Io, inspection: &Inspection, out: &mut dyn Write) -> Result<()> {
    if inspection.incomplete.is_empty() {
        return Err(Failure::message("No journal file is missing. Nothing was changed."));
    }
    for (dir, _) in &inspection.incomplete {
        resolve::accept_journal_loss(io, dir).await.map_err(failure)?;
        writeln!(
            out,
            "{} starts without its missing journal files. Their records' offsets will be assigned again. That is final once the broker has started: do not put the files back later.",
            dir.display()
        )?;
    }
    Ok(())
}

/// The partitions to resolve, with their names. All are checked before the first is changed.
fn chosen<'a>(
    inspection: &'a Inspection,
    options: &Parsed,
    side: Side,
) -> Result<Vec<(&'a Dispute, Option<TopicPartition>)>> {
    let chosen = match options.value("partition")? {
        Some(partition) => vec![named(inspection, partition, options.value("topic-id")?)?],
        None => {
            inspection.disputes.iter().filter(|it| it.is_offline()).map(|it| (it, it.name.clone())).collect()
        }
    };
    let refuse = |why: String| Err(Failure::message(format!("{why} Nothing was changed.")));
    for (dispute, name) in &chosen {
        match side {
            Side::Directory if !dispute.is_offline() => {
                return refuse(format!("{} is not offline.", label(dispute)));
            }
            Side::Journal if journal_side(dispute).is_none() => {
                return refuse(format!(
                    "The journal has no readable records of {}. Use --keep directory for it.",
                    label(dispute)
                ));
            }
            Side::Journal if name.is_none() => {
                return refuse(format!(
                    "{} has no known name. Resolve it with --partition and --topic-id.",
                    label(dispute)
                ));
            }
            _ => (),
        }
    }
    if chosen.is_empty() { refuse("No partition is offline.".to_owned()) } else { Ok(chosen) }
}

fn named<'a>(
    inspection: &'a Inspection,
    partition: &str,
    id: Option<&str>,
) -> Result<(&'a Dispute, Option<TopicPartition>)> {
    let parsed = PartitionDirectory::parse(partition).filter(|parsed| parsed.stage == DirectoryStage::Live);
    let parsed = parsed
        .ok_or_else(|| Failure::usage(format!("--partition {partition} is not of the form TOPIC-N.")))?;
    let name = TopicPartition { topic: parsed.topic, partition: parsed.partition };
    let id = id
        .map(topic_id::parse)
        .transpose()
        .map_err(|fault| Failure::usage(format!("--topic-id: {fault}")))?;
    let is_it = |dispute: &&Dispute| match id {
        Some(id) => {
            (dispute.id.topic, dispute.id.index) == (id, name.partition)
                && dispute.name.as_ref().is_none_or(|it| *it == name)
        }
        None => dispute.name.as_ref() == Some(&name),
    };
    match inspection.disputes.iter().filter(is_it).collect::<Vec<_>>()[..] {
        [dispute] => Ok((dispute, Some(name))),
        [] if id.is_none() && inspection.disputes.iter().any(|dispute| dispute.name.is_none()) => {
            Err(Failure::message(format!(
                "No checkpoint has had {name}. Add the --topic-id that the broker's log gives for it, and check the spelling of the name."
            )))
        }
        [] => Err(Failure::message(format!(
            "There is nothing to resolve for {name}. Run the command without --keep for the list."
        ))),
        ref several => {
            let ids: Vec<String> = several.iter().map(|dispute| topic_id::format(dispute.id.topic)).collect();
            Err(Failure::message(format!(
                "Several topics have had the name of {name}. Choose one with --topic-id: {}",
                ids.join(", ")
            )))
        }
    }
}

async fn keep(
    io: &Io,
    dispute: &Dispute,
    name: Option<TopicPartition>,
    side: Side,
    out: &mut dyn Write,
) -> Result<()> {
    let (changes, kept) = match name.filter(|_| side == Side::Journal) {
        Some(name) => (resolve::keep_journal(io, dispute, &name).await.map_err(failure)?, "journal"),
        None => (resolve::keep_directory(io, dispute).await.map_err(failure)?, "directory"),
    };
    writeln!(out, "{}: kept the {kept}.", label(dispute))?;
    for change in changes {
        if let Change::Renamed { from, to } = change {
            writeln!(out, "  Moved {} to {}", from.display(), to.display())?;
        }
    }
    Ok(())
}
