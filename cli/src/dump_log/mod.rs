//! `kafka-dump-log.sh`: prints the content of a segment and its index and snapshot files.
//!
//! ```text
//! file name -> kind -> .log: batches, records, decoder    .index, .timeindex: entries, verified against the .log
//!                      .snapshot: producers               .txnindex: aborted transactions
//!                      .checkpoint: a snapshot of the metadata log, read like a .log
//! ```
//! It reads the files of a running or stopped broker, Kafka's or Thalweg's, and writes none. It reads at most
//! one batch at a time. As in Kafka's tool, corruption ends the tool with an error, whereas inconsistencies
//! are reported on stderr at the end, with exit code 0.

mod batch;
mod decoder;
mod index;
mod index_file;
pub(crate) mod legacy;
mod options;
pub(crate) mod record;
mod snapshot;
mod source;
mod time_index;
mod transaction_index;

pub(crate) use record::unpack;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use self::batch::Segment;
use self::decoder::Decoder;
use self::source::Source;
use crate::failure::Failure;
use crate::java;
use crate::options::Parsed;
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "dump-log",
    summary: "This tool helps to parse a log file and dump its contents to the console, useful for debugging a seemingly corrupt log segment.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

/// Why a dump ends early.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// Corruption that makes Kafka's tool fail too. The message is Kafka's where users may recognize it.
    #[error("{0}")]
    Corrupt(String),
    /// A file that is missing or cannot be read.
    #[error("cannot read {path}: {source}")]
    File { path: PathBuf, source: io::Error },
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

impl From<DumpError> for Failure {
    fn from(error: DumpError) -> Failure {
        match error {
            DumpError::Output(error) => Failure::Output(error),
            other => Failure::Message(other.to_string()),
        }
    }
}

fn corrupt(what: impl Into<String>) -> DumpError {
    DumpError::Corrupt(what.into())
}

/// The output options of a dump.
#[derive(Debug)]
struct Settings {
    deep: bool,
    contents: bool,
    record_metadata: bool,
    decoder: Decoder,
    sanity_only: bool,
    verify_only: bool,
    message_bytes_max: u64,
    log_bytes_max: Option<u64>,
}

/// The inconsistencies found, by file. They are printed at the end.
#[derive(Debug, Default)]
struct Findings {
    index: BTreeMap<PathBuf, Vec<(i64, i64)>>,
    time_mismatch: BTreeMap<PathBuf, Vec<(i64, i64)>>,
    time_order: BTreeMap<PathBuf, Vec<(i64, i64)>>,
    time_missing: BTreeMap<PathBuf, Vec<(i64, i64)>>,
    gaps: BTreeMap<PathBuf, Vec<(i64, i64)>>,
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    options.require(&["files"])?;
    let settings = Settings::of(options)?;
    let mut findings = Findings::default();
    for file in java::split(options.value("files")?.unwrap_or_default(), ',') {
        let path = java_path(file);
        writeln!(out, "Dumping {}", path.display())?;
        dump(&path, &settings, &mut findings, out)?;
    }
    out.flush()?;
    findings.print();
    Ok(())
}

impl Settings {
    fn of(options: &Parsed) -> Result<Settings, Failure> {
        let decoders = [
            "offsets-decoder",
            "transaction-log-decoder",
            "cluster-metadata-decoder",
            "share-group-state-decoder",
            "value-decoder-class",
            "key-decoder-class",
        ];
        let contents = options.has("print-data-log") || decoders.iter().any(|option| options.has(option));
        Ok(Settings {
            deep: options.has("deep-iteration") || contents,
            contents,
            record_metadata: !options.has("skip-record-metadata"),
            decoder: Decoder::of(options)?,
            sanity_only: options.has("index-sanity-check"),
            verify_only: options.has("verify-index-only"),
            message_bytes_max: options
                .number::<i32>("max-message-size")?
                .map_or(0, |max| u64::try_from(max).unwrap_or(0)),
            log_bytes_max: log_bytes_max(options)?,
        })
    }
}

fn log_bytes_max(options: &Parsed) -> Result<Option<u64>, Failure> {
    match options.number::<i32>("max-bytes")? {
        None | Some(i32::MAX) => Ok(None),
        Some(max @ 0..) => Ok(Some(max.unsigned_abs().into())),
        Some(max) => Err(Failure::message(format!("Invalid size: {max}. --max-bytes must not be negative."))),
    }
}

/// Normalizes a path like Java's `File`: no doubled or trailing slash.
fn java_path(text: &str) -> PathBuf {
    let mut path = String::with_capacity(text.len());
    for letter in text.chars() {
        if letter != '/' || !path.ends_with('/') {
            path.push(letter);
        }
    }
    if path.len() > 1 && path.ends_with('/') {
        path.pop();
    }
    PathBuf::from(path)
}

fn dump(
    path: &Path,
    settings: &Settings,
    findings: &mut Findings,
    out: &mut dyn Write,
) -> Result<(), DumpError> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let Some((_, suffix)) = name.rsplit_once('.') else {
        return Err(corrupt(format!(
            "{}: cannot determine the file type from the file name's suffix",
            path.display()
        )));
    };
    match suffix {
        "log" => {
            writeln!(out, "Starting offset: {}", base_offset(path)?)?;
            dump_log(path, settings, findings, out)
        }
        "checkpoint" => {
            writeln!(out, "{}", checkpoint_heading(&name)?)?;
            dump_log(path, settings, findings, out)
        }
        "index" => index::dump(path, settings, findings, out),
        "timeindex" => time_index::dump(path, settings, findings, out),
        "snapshot" => snapshot::dump(path, out),
        "txnindex" => transaction_index::dump(path, out),
        _ => {
            out.flush()?;
            tell!("Ignoring unknown file {}", path.display());
            Ok(())
        }
    }
}

/// The base offset in a file's name.
fn base_offset(path: &Path) -> Result<i64, DumpError> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let number = name.split('.').next().unwrap_or_default();
    number.parse().map_err(|error| {
        corrupt(format!("{}: the file name does not begin with an offset: {error}", path.display()))
    })
}

/// The heading of a metadata log snapshot, from the offset and epoch in its file name.
fn checkpoint_heading(name: &str) -> Result<String, DumpError> {
    let stem = name.trim_end_matches(".checkpoint");
    match stem.split_once('-').map(|(offset, epoch)| (offset.parse::<i64>(), epoch.parse::<i32>())) {
        Some((Ok(offset), Ok(epoch))) => Ok(format!("Snapshot end offset: {offset}, epoch: {epoch}")),
        _ if stem == "bootstrap" => Ok("KRaft bootstrap snapshot".to_owned()),
        _ => Err(corrupt(format!(
            "{name}: a metadata snapshot is named OFFSET-EPOCH.checkpoint or bootstrap.checkpoint"
        ))),
    }
}

/// The file of the same segment with another suffix.
fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let number = name.split('.').next().unwrap_or_default().to_owned();
    path.with_file_name(format!("{number}.{suffix}"))
}

fn dump_log(
    path: &Path,
    settings: &Settings,
    findings: &mut Findings,
    out: &mut dyn Write,
) -> Result<(), DumpError> {
    let file = source::File::open(path)?;
    let segment = Segment::new(&file, path);
    let mut gaps = Vec::new();
    let (mut position, mut last_offset) = (0, None);
    while let Some(batch) = segment.batch_at(position, settings.log_bytes_max.unwrap_or(u64::MAX))? {
        writeln!(out, "{}", batch.describe(position)?)?;
        if settings.deep {
            record::show(&batch, settings, &mut last_offset, &mut gaps, out)?;
        }
        position += batch.bytes.len() as u64;
    }
    if !gaps.is_empty() {
        findings.gaps.insert(std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf()), gaps);
    }
    let trailing = file.len() - position;
    if trailing > 0 && settings.log_bytes_max.is_none() {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        writeln!(out, "Found {trailing} invalid bytes at the end of {name}")?;
    }
    Ok(())
}

impl Findings {
    /// Prints the findings on stderr, with the order and wording of Kafka's tool.
    fn print(&self) {
        for (file, pairs) in &self.index {
            tell!("Mismatches in :{}", file.display());
            for (index, log) in pairs.iter().rev() {
                tell!("  Index offset: {index}, log offset: {log}");
            }
        }
        for (file, pairs) in &self.time_mismatch {
            tell!("Found timestamp mismatch in :{}", file.display());
            for (index, log) in pairs {
                tell!("  Index timestamp: {index}, log timestamp: {log}");
            }
        }
        for (file, pairs) in &self.time_order {
            tell!("Found out of order timestamp in :{}", file.display());
            for (index, before) in pairs {
                tell!("  Index timestamp: {index}, Previously indexed timestamp: {before}");
            }
        }
        for pairs in self.time_missing.values() {
            tell!("The following indexed offsets are not found in the log.");
            for (index, log) in pairs {
                tell!("Indexed offset: {index}, found log offset: {log}");
            }
        }
        for (file, pairs) in &self.gaps {
            tell!("Non-consecutive offsets in {}", file.display());
            for (first, second) in pairs.iter().rev() {
                tell!("  {first} is followed by {second}");
            }
        }
    }
}

/// Fuzzing entry point: dumps `bytes` as a segment with every decoder, without touching files.
pub fn exercise(bytes: &[u8]) {
    drop(crate::coordinator_record::format_transaction_json(&[0; 4], Some(bytes)));
    let path = Path::new("00000000000000000000.log");
    for decoder in Decoder::all() {
        let settings = Settings {
            deep: true,
            contents: true,
            record_metadata: true,
            decoder,
            sanity_only: false,
            verify_only: false,
            message_bytes_max: u64::MAX,
            log_bytes_max: None,
        };
        let segment = Segment::new(&bytes, path);
        let (mut position, mut last_offset, mut gaps) = (0, None, Vec::new());
        while let Ok(Some(batch)) = segment.batch_at(position, bytes.len() as u64) {
            let described = batch.describe(position);
            let shown = record::show(&batch, &settings, &mut last_offset, &mut gaps, &mut io::sink());
            if described.is_err() || shown.is_err() {
                break;
            }
            position += batch.bytes.len() as u64;
        }
    }
    snapshot::exercise(bytes);
    transaction_index::exercise(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controllers_snapshot_is_dumped_with_its_control_records() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../broker/kraft/tests/fixtures/kafka-4.4.0");
        let mut files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let path = files.find(|path| path.extension().is_some_and(|suffix| suffix == "checkpoint")).unwrap();
        let (decoder, mut out) = (Decoder::Metadata, Vec::new());
        let (deep, contents, record_metadata, sanity_only, verify_only) = (true, true, true, false, false);
        let settings = Settings {
            deep,
            contents,
            record_metadata,
            decoder,
            sanity_only,
            verify_only,
            message_bytes_max: 0,
            log_bytes_max: None,
        };
        dump(&path, &settings, &mut Findings::default(), &mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        let parts = [
            ", epoch: 1\n",
            r#" KRaftVersion {"version":0,"kRaftVersion":1}"#,
            "TOPIC_RECORD",
            " SnapshotFooter {",
        ];
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        assert!(
            checkpoint_heading("copy.checkpoint").is_err()
                && checkpoint_heading("bootstrap.checkpoint").is_ok()
        );
    }
}
