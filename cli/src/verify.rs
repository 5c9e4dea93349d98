//! `thalweg verify DIR...`: checks the files of a stopped broker or of a backup, and changes nothing. The checks are in
//! [`thalweg_engine_core::verify`].

use std::io::Write;
use std::path::PathBuf;

use thalweg_engine_core::verify::{self, Severity, Summary};

use crate::backup::completeness;
use crate::failure::Failure;
use crate::options::argparse::Outcome;
use crate::options::{HELP, Parsed, Spec, VERSION, usage};
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "verify",
    summary: "Checks the log directories of a stopped broker, or a backup, for damage.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec { options: &[HELP, VERSION], abbreviations: false };

const DAMAGED: u8 = 1;
/// The exit code if verification is incomplete. It is also used for an invalid command line, which a script
/// must not mistake for damage.
const UNVERIFIED: u8 = 2;

const USAGE: &str = "USAGE: thalweg verify DIR...\n\n\
    Exit status: 0 if nothing is damaged, 1 if something is, 2 if the check could not be completed.\n";

/// # Errors
/// Exit code 2, after printing the usage.
pub fn parse(arguments: &[String]) -> Result<Outcome, Failure> {
    let problem = match Parsed::parse(&SPEC, arguments) {
        Ok(parsed) if parsed.has("help") => {
            return Ok(Outcome::Help(format!("{}\n{USAGE}\n{}", TOOL.summary, usage(&SPEC)), 0));
        }
        Ok(parsed) if parsed.has("version") => return Ok(Outcome::Version),
        Ok(parsed) if parsed.rest.is_empty() => "Name the log directories to verify.".to_owned(),
        Ok(parsed) => return Ok(Outcome::Parsed(parsed)),
        Err(fault) => fault.to_string(),
    };
    tell!("{problem}\n{}", USAGE.trim_end());
    Err(Failure::Reported(UNVERIFIED))
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let dirs: Vec<PathBuf> = options.rest.iter().flat_map(|word| directories(word)).collect();
    // A write error does not stop the check, because the exit status is the result even if the output is not read.
    let mut written = Ok(());
    let mut print = |severity, text: String| {
        let label = match severity {
            Severity::Damaged => "DAMAGED",
            Severity::Repairable => "note",
            _ => "unverified",
        };
        if written.is_ok() {
            written = writeln!(out, "{label:<11}{}", text.replace(char::is_control, "\u{fffd}"))
                .and_then(|()| out.flush());
        }
    };
    let mut summary = verify::log_dirs(&dirs, &mut |finding| print(finding.severity, finding.to_string()));
    // Skip this check if anything was unverified, since a running broker's files can change.
    let conflicts = if summary.unverified == 0 { completeness::conflicts(&dirs) } else { Ok(Vec::new()) };
    let conflicts = conflicts.unwrap_or_else(|why| {
        summary.unverified += 1;
        print(Severity::Unverified, format!("failed to compare the held files with their partitions: {why}"));
        Vec::new()
    });
    // A restore also refuses what this user may not read, and that is no damage.
    let (severity, count) = match summary.unverified {
        0 => (Severity::Damaged, &mut summary.damaged),
        _ => (Severity::Unverified, &mut summary.unverified),
    };
    for fault in dirs.iter().flat_map(|dir| completeness::faults(dir)).chain(conflicts) {
        *count += 1;
        print(severity, fault);
    }
    let written = written.and_then(|()| writeln!(out, "{}", conclusion(&summary)));
    match summary {
        Summary { damaged: 1.., .. } => Err(Failure::Reported(DAMAGED)),
        Summary { unverified: 1.., .. } => Err(Failure::Reported(UNVERIFIED)),
        _ => Ok(written?),
    }
}

/// Parses an argument, which is a directory or a comma-separated list as in `log.dirs`.
fn directories(word: &str) -> Vec<PathBuf> {
    let path = PathBuf::from(word);
    if path.exists() { vec![path] } else { word.split(',').map(|dir| dir.trim().into()).collect() }
}

fn conclusion(summary: &Summary) -> String {
    let Summary { partitions, segments, batches, bytes, repairable, unverified, damaged, .. } = summary;
    let result = match (damaged, unverified) {
        (1.., _) => "Damage found",
        (0, 1..) => "The check is incomplete",
        (0, 0) => "No damage found",
    };
    format!(
        "{result}: {damaged} damaged, {unverified} unverified, {repairable} notes. Checked {partitions} partitions, {segments} segments \
         and {batches} batches ({bytes} bytes)."
    )
}
