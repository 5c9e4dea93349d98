//! A log directory between its survey and its replay. All log directories reach this point first, because a partition's directory may
//! have been moved to another one, away from its journal.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::StartError;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::DirEntry;

use super::checkpoints::Stored;
use super::directory::Directory;
use super::holding::{HeldFiles, Holdings};
use super::inventory::Inventory;
use super::logs::Logs;
use super::loss::{Losses, externally_removed};
use super::reconciliation::reconcile;
use super::replay::{Remains, Replay};
use super::seal::Settled;
use super::settle::settle;
use super::stale::StaleFiles;
use super::survey::Survey;
use super::topic_ids::TopicIds;
use super::{RecoveryOptions, RecoveryReport, opening};

pub(super) struct Surveyed {
    dir: Directory,
    inventory: Inventory,
    survey: Survey,
    holdings: Holdings,
    losses: Losses,
    stale: StaleFiles,
    next_generation: u64,
}

/// What the recovery of one log directory needs to know of all of them.
pub(super) struct Surroundings<'a> {
    pub options: &'a RecoveryOptions,
    /// Whether the broker has tiered storage.
    pub is_tiered: bool,
    pub in_cluster: bool,
    pub held: HeldFiles,
    /// The synced offsets of the partitions whose directories were removed externally.
    pub written_elsewhere: HashMap<PartitionId, Offset>,
}

impl Surveyed {
    /// Finds the partitions among `entries`, and surveys the journals.
    pub async fn of(
        (mut dir, entries): (Directory, Vec<DirEntry>),
        topic_ids: &TopicIds,
    ) -> Result<Surveyed, StartError> {
        let (holdings, mut stale) =
            (Holdings::among(&dir.path, &entries), StaleFiles::among(&dir.path, &entries));
        let inventory = Inventory::take(&dir, &entries, topic_ids, &mut stale).await?;
        let survey = Survey::take(&mut dir, &inventory.partitions).await?;
        let next_generation = dir.past.next_generation(dir.io.wall_clock_ms());
        Ok(Surveyed { dir, inventory, survey, holdings, losses: Losses::default(), stale, next_generation })
    }

    pub fn path(&self) -> &Path {
        &self.dir.path
    }

    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.inventory.partitions.iter().map(|partition| partition.id)
    }

    pub fn holdings(&self) -> &Holdings {
        &self.holdings
    }

    /// See [`externally_removed`].
    pub fn externally_removed(&self) -> Vec<&Stored> {
        externally_removed(&self.dir.past, &self.inventory)
    }

    /// Reports the partitions that have no directory here, and holds their batches. `found` has the partitions of all log directories.
    pub async fn hold_missing(
        mut self,
        found: &HashSet<PartitionId>,
        in_cluster: bool,
    ) -> Result<Surveyed, StartError> {
        self.losses.report_missing(&self.dir, &self.inventory, found, in_cluster).await?;
        self.holdings.hold_missing(&self.dir, &self.survey, &self.inventory, found).await?;
        Ok(self)
    }

    /// Reconciles, opens, replays and settles the logs.
    pub async fn recover(
        self,
        all: &Surroundings<'_>,
        report: &mut RecoveryReport,
    ) -> Result<Settled, StartError> {
        let Surveyed { dir, inventory, mut survey, mut holdings, mut losses, mut stale, next_generation } =
            self;
        let plans =
            reconcile(&dir, inventory.partitions, &mut survey, &mut holdings, &all.held, all.in_cluster)
                .await?;

        let (mut logs, mut applied) = (Logs::new(&dir, plans.len(), all.options), Vec::new());
        for (partition, mut plan) in plans {
            applied.append(&mut plan.applied);
            opening::open(
                &dir,
                (partition, plan),
                (all.is_tiered, all.in_cluster),
                &mut logs,
                &mut losses,
                &mut stale,
            )
            .await?;
        }

        let mut writeback = logs.writeback();
        let mut replay = Replay::new(&dir, &mut logs, &mut writeback, report);
        replay.held_files(&mut applied).await?;
        let Remains { gaps, torn_journals } = replay.journals(&survey).await?;
        holdings.hold_after_gap(&dir, &survey, replay.logs(), &gaps).await?;
        drop(survey);
        replay.segments().await?;

        settle(&dir, &mut logs, writeback, &mut stale, next_generation).await?;
        losses.report_older_copies(&dir, &logs, &all.written_elsewhere).await?;
        let is_clean = dir.past.checkpoints.clean && !losses.has_any() && applied.is_empty();
        Ok(Settled {
            dir,
            logs,
            renamed: inventory.renamed,
            is_clean,
            applied,
            torn_journals,
            stale,
            next_generation,
        })
    }
}
