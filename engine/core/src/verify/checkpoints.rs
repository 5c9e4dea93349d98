//! Reads Thalweg's checkpoints of a log directory, and determines the kind of the last shutdown.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

use thalweg_engine_format::checkpoint;
use thalweg_engine_format::checkpoint::{BASE_NAME, Checkpoint, PartitionCheckpoint};
use thalweg_engine_format::state::{Anchor, LogIdentity};
use thalweg_engine_io::id::{PartitionId, ShardId, TopicPartition};

use super::report::Report;

/// How the last broker that used a directory was shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    /// Thalweg shut down cleanly, so the checkpoints describe every log to its end.
    Clean,
    /// Thalweg did not shut down cleanly, so the logs continue in the journals.
    Crash,
    /// No checkpoint of Thalweg applies, as in a backup or after Kafka has run.
    Foreign { is_clean: bool },
}

/// The evidence of the last shutdown in files other than the checkpoints.
#[derive(Clone, Copy)]
pub(super) struct Traces {
    pub has_clean_marker: bool,
    pub kafka_has_run: bool,
}

pub(super) struct Checkpoints {
    pub shutdown: Shutdown,
    /// The base checkpoint, without its partitions.
    pub base: Option<Checkpoint>,
    /// The running checkpoints of the base's generation, without their partitions.
    pub running: HashMap<ShardId, Checkpoint>,
    pub is_damaged: bool,
    pub partitions: BTreeMap<TopicPartition, PartitionCheckpoint>,
    /// A batch of each partition that shows whether a directory holds the same log.
    pub anchors: HashMap<PartitionId, Option<Anchor>>,
}

impl Checkpoints {
    pub fn read(
        dir: &Path,
        names: &BTreeSet<String>,
        traces: Traces,
        report: &mut Report<'_>,
    ) -> Checkpoints {
        let mut is_damaged = false;
        let mut read = |name: &str| {
            let found = read(&dir.join(names.get(name)?), report);
            is_damaged |= found.is_none();
            let (mut checkpoint, identities) = found?;
            let mut anchors = identities.into_iter().flatten().map(|identity| identity.anchor);
            let entries = std::mem::take(&mut checkpoint.partitions).into_iter();
            let entries: Vec<_> = entries.map(|entry| (entry, anchors.next().flatten())).collect();
            Some((checkpoint, entries))
        };
        let (base, of_base) = read(BASE_NAME).unzip();
        let (mut running, mut of_running) = (HashMap::new(), Vec::new());
        for shard in
            names.iter().filter_map(|name| name.strip_prefix(BASE_NAME)?.strip_prefix('.')?.parse().ok())
        {
            if let Some((it, entries)) = read(&checkpoint::running_name(shard))
                && let Some(base) = &base
                && (base.journal, base.generation) == (it.journal, it.generation)
            {
                running.insert(ShardId(shard), it);
                of_running.extend(entries);
            }
        }
        let is_clean = base
            .as_ref()
            .is_some_and(|base| running.values().filter(|it| it.clean).count() == usize::from(base.shards));
        let shutdown = match &base {
            _ if traces.kafka_has_run => Shutdown::Foreign { is_clean: traces.has_clean_marker },
            Some(_) if is_clean => Shutdown::Clean,
            // The marker proves a clean shutdown even if the checkpoint is corrupt or missing.
            _ if traces.has_clean_marker => Shutdown::Foreign { is_clean: true },
            None if !is_damaged => Shutdown::Foreign { is_clean: false },
            _ => Shutdown::Crash,
        };
        let (mut partitions, mut anchors) = (BTreeMap::new(), HashMap::new());
        let entries = of_base.filter(|_| !is_clean && !is_damaged).into_iter().flatten().chain(of_running);
        for (it, anchor) in entries.filter(|_| !matches!(shutdown, Shutdown::Foreign { .. })) {
            anchors.insert(it.id, anchor);
            partitions.insert(it.name.clone(), it);
        }
        Checkpoints { shutdown, base, running, is_damaged, partitions, anchors }
    }

    pub fn is_crash(&self) -> bool {
        self.shutdown == Shutdown::Crash
    }

    pub fn is_clean(&self) -> bool {
        matches!(self.shutdown, Shutdown::Clean | Shutdown::Foreign { is_clean: true })
    }
}

/// Reads a checkpoint file. If it is unusable, reports why and returns None.
pub(super) fn read(path: &Path, report: &mut Report<'_>) -> Option<(Checkpoint, Option<Vec<LogIdentity>>)> {
    let bytes = report.read_file(path)?;
    checkpoint::decode_with_identities(&bytes).map_err(|fault| report.damaged(path, fault)).ok()
}
