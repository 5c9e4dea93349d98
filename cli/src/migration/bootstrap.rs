//! The bootstrap records that Kafka's `kafka-storage.sh format` leaves in a controller's directory, and their replacement.
//!
//! The file is a snapshot (KIP-630): control batches with the header and the voters, batches of records, and a control batch with
//! the footer. A NoOpRecord separates Kafka's records from the migrated ones, so that a second run replaces those of the first.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::meta_properties;
use thalweg_messages::metadata::{NoOpRecord, Record};
use thalweg_metadata::METADATA_TOPIC;
use thalweg_metadata::feature;
use thalweg_protocol::batch::{self, BatchBuilder, BatchHeaderWalker, BatchView};

use crate::bounds::BOOTSTRAP_BATCH_BYTES;
use crate::controller_config::ControllerConfig;

/// The file in the metadata log's directory where Kafka 4.4 keeps the bootstrap records. Earlier releases
/// store at most the voters there.
const SNAPSHOT: &str = "00000000000000000000-0000000000.checkpoint";
/// The file in the controller's directory where releases before Kafka 4.4 keep the bootstrap records.
const CHECKPOINT: &str = "bootstrap.checkpoint";

pub(super) struct Bootstrap {
    pub path: PathBuf,
    /// The control batches before the records.
    head: Vec<u8>,
    /// The offset after the leading control batches.
    offset: i64,
    timestamp: i64,
    /// The records that Kafka's tool has written, each with its encoded bytes.
    records: Vec<(Record, Vec<u8>)>,
    footer: Vec<u8>,
}

impl Bootstrap {
    /// Reads the bootstrap file. None if the directory is not formatted.
    ///
    /// # Errors
    /// If it belongs to another cluster, a controller has run on it, or it cannot be read.
    pub(super) fn read(controller: &ControllerConfig, cluster_id: &str) -> Result<Option<Bootstrap>, String> {
        let (directory, shown) = (&controller.directory, controller.directory.display());
        if !directory
            .join(meta_properties::FILE_NAME)
            .try_exists()
            .map_err(|error| format!("{shown}: {error}"))?
        {
            return Ok(None);
        }
        let again = format!(
            "If it is not in use, stop the controller, empty the directory, and format it with CLUSTER_ID={cluster_id}"
        );
        let found =
            controller.meta_properties().map_err(|failure| failure.text())?.cluster_id.unwrap_or_default();
        if found != cluster_id {
            return Err(format!("{shown} is formatted for cluster {found}. {again}"));
        }
        let log = directory.join(format!("{METADATA_TOPIC}-0"));
        if has_run(&log).map_err(|error| format!("{}: {error}", log.display()))? {
            return Err(format!(
                "a controller has already run on {shown}, and would ignore the metadata. {again}"
            ));
        }
        for path in [log.join(SNAPSHOT), directory.join(CHECKPOINT)].into_iter().filter(|path| path.exists())
        {
            let read = fs::read(&path)
                .map_err(|error| error.to_string())
                .and_then(|bytes| Bootstrap::parse(&path, &bytes));
            let bootstrap = read.map_err(|why| format!("{}: {why}. {again}", path.display()))?;
            if bootstrap.level(feature::METADATA) > 0 {
                return Ok(Some(bootstrap));
            }
        }
        Err(format!("{shown} has no bootstrap records of Kafka's kafka-storage.sh. {again}"))
    }

    pub(super) fn parse(path: &Path, bytes: &[u8]) -> Result<Bootstrap, String> {
        let mut walker = BatchHeaderWalker::checked(bytes);
        let batches = std::iter::from_fn(|| walker.next_view()).map(|step| step.map(|(_, view)| view));
        let batches: Vec<BatchView<'_>> =
            batches.collect::<Result<_, _>>().map_err(|stop| stop.to_string())?;
        let split = batches.split_last().filter(|(footer, _)| footer.is_control());
        let (footer, batches) = split.ok_or("the snapshot has no footer")?;
        let (head, body) = batches.split_at(batches.iter().take_while(|batch| batch.is_control()).count());
        let last =
            head.last().filter(|_| !body.iter().any(BatchView::is_control)).ok_or("it is not a snapshot")?;
        let mut records = Vec::new();
        for batch in body {
            for value in values(batch)? {
                records.push((Record::read(value).map_err(|error| error.to_string())?, value.to_vec()));
            }
        }
        records.truncate(records.iter().take_while(|(record, _)| !matches!(record, Record::NoOp(_))).count());
        Ok(Bootstrap {
            path: path.to_owned(),
            head: head.iter().flat_map(|batch| batch.bytes()).copied().collect(),
            offset: last.last_offset().saturating_add(1),
            timestamp: last.max_timestamp(),
            records,
            footer: footer.bytes().to_vec(),
        })
    }

    /// The level of a feature with which the controller was formatted.
    pub(super) fn level(&self, name: &str) -> i16 {
        self.records.iter().rev().find_map(|(record, _)| level_in(record, name)).unwrap_or(0)
    }

    /// Replaces the file atomically and durably, and reads it back. It now has credentials, so only its owner and group keep
    /// their access.
    pub(super) fn write(&self, migrated: &[Record]) -> Result<(), String> {
        let bytes = self.encode(migrated)?;
        let is_stored =
            |read: Vec<u8>| (read == bytes).then_some(()).ok_or(io::ErrorKind::InvalidData.into());
        replace(&self.path, &bytes)
            .and_then(|()| is_stored(fs::read(&self.path)?))
            .map_err(|error| format!("Failed to write {}: {error}", self.path.display()))
    }

    pub(super) fn encode(&self, migrated: &[Record]) -> Result<Vec<u8>, String> {
        // Eligible leader replicas (KIP-966) stay off. With them, a broker's first registration counts as a crash that empties
        // the ISR, and the controller's min.insync.replicas replaces the brokers'.
        let kept = self.records.iter().filter(|(record, _)| level_in(record, feature::ELR).is_none());
        let mut values: Vec<Vec<u8>> = kept.map(|(_, value)| value.clone()).collect();
        for record in [&Record::from(NoOpRecord {})].into_iter().chain(migrated) {
            let mut value = Vec::new();
            // In version 0, a partition record names no directories, as after Kafka's own migration. Brokers
            // report them later (KIP-858).
            record
                .write_in(0, &mut value)
                .map_err(|error| format!("{}: {error}", record.record_type().name))?;
            values.push(value);
        }
        let (mut bytes, mut offset, mut values) = (self.head.clone(), self.offset, values.iter().peekable());
        while values.peek().is_some() {
            let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(0);
            while let Some(value) = values.next_if(|_| batch.total_bytes() < BOOTSTRAP_BATCH_BYTES) {
                batch.push(self.timestamp, None, Some(value), &[]);
            }
            offset = offset.saturating_add(batch.count().into());
            bytes.extend(batch.build());
        }
        let mut footer = self.footer.clone();
        batch::stamp(&mut footer, offset, 0);
        Ok([bytes, footer].concat())
    }
}

fn level_in(record: &Record, name: &str) -> Option<i16> {
    match record {
        Record::FeatureLevel(level) if *level.name == *name => Some(level.feature_level),
        _ => None,
    }
}

/// The values of a batch's records.
pub(super) fn values<'a>(batch: &BatchView<'a>) -> Result<Vec<&'a [u8]>, String> {
    let values = batch
        .records()
        .and_then(|records| records.map(|record| Ok(record?.value.unwrap_or_default())).collect());
    values.map_err(|error| error.to_string())
}

/// Whether a controller has run: the metadata log's directory has more files than formatting creates.
fn has_run(log: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(log) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    Ok(entries.iter().any(|entry| !entry.file_name().to_string_lossy().starts_with(SNAPSHOT)))
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // Use the suffix of an unfinished snapshot, which Kafka deletes if it is left behind.
    let (temporary, before) = (path.with_extension("checkpoint.part"), fs::metadata(path)?);
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    fchown(&file, Some(before.uid()), Some(before.gid()))?;
    file.set_permissions(Permissions::from_mode((before.mode() & 0o640) | 0o400))?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}
