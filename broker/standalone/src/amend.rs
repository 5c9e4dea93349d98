//! The controller's changes to what exists: partitions added to topics, configurations altered.
//!
//! ```text
//! expand: check against the image -> records durable -> new logs on their home shards -> image -> answer
//! alter:  check against the image -> records durable -> image -> every log has its options -> answer
//! ```
//!
//! All that is valid in one request becomes durable as one batch. A setting that is acknowledged is in force.

use std::sync::Arc;

use thalweg_engine::format::metadata_record::MetadataRecord;
use thalweg_engine::id::PartitionId;
use thalweg_lifecycle::bounds::TOPICS_PER_TURN;
use thalweg_metadata::alteration::{self, Alteration, AlterationError};
use thalweg_metadata::bounds::PARTITIONS_PER_CREATION_MAX;
use thalweg_metadata::expansion::{self, Expansion, ExpansionError};
use thalweg_metadata::{ChangeError, Topic};

use crate::controller::{Controller, Shards, Source};
use crate::election;

impl<S: Source, H: Shards> Controller<S, H> {
    /// Adds partitions to topics, or only says whether it would. One answer per expansion, in their order.
    pub(crate) async fn expand(
        &self,
        expansions: Vec<Expansion>,
        validate_only: bool,
    ) -> Vec<Result<(), ExpansionError>> {
        let _turn = self.turn.acquire(1).await;
        let mut fold = self.fold();
        let (mut records, mut room) = (Vec::new(), PARTITIONS_PER_CREATION_MAX);
        // The topic as it was, and its new partitions.
        let mut plan = |expansion: &Expansion| -> Result<(Arc<Topic>, Vec<PartitionId>), ExpansionError> {
            let (topic, new) = expansion::plan(expansion, fold.image(), room)?;
            let topic_after = fold.topic_after(topic.id, &new).map_err(ChangeError::from)?;
            room -= new.len();
            records.extend(new);
            let new = topic_after.partition_ids().skip(topic.partitions.len()).collect();
            Ok((topic, new))
        };
        let planned: Vec<_> = expansions.iter().map(&mut plan).collect();
        if validate_only {
            return planned.into_iter().map(|plan| plan.map(drop)).collect();
        }
        if !records.is_empty()
            && let Err(error) = self.source.append(records).await
        {
            tracing::error!(%error, "no partition was created");
            return planned.into_iter().map(|plan| plan.and_then(|_| Err(error.clone().into()))).collect();
        }
        let mut answers = Vec::with_capacity(planned.len());
        for plan in planned {
            let (topic, new) = match plan {
                Ok(plan) => plan,
                Err(error) => {
                    answers.push(Err(error));
                    continue;
                }
            };
            let (there, added) = (topic.partitions.len(), new.len());
            election::apply(&mut fold, &self.create_logs(&topic, there, new).await);
            tracing::info!(topic = topic.name, partitions = there + added, "Added partitions");
            answers.push(Ok(()));
        }
        self.show(fold.finish().0).await;
        answers
    }

    /// Sets what records say of users, or of their quotas.
    ///
    /// # Errors
    /// When it could not be made durable; nothing has changed then.
    pub(crate) async fn set_clients(&self, records: Vec<MetadataRecord>) -> Result<(), ChangeError> {
        let _turn = self.turn.acquire(1).await;
        let mut fold = self.fold();
        fold.apply_all(&records)?;
        self.source.append(records).await?;
        self.show(fold.finish().0).await;
        Ok(())
    }

    /// Alters configurations, or only says whether it would. One answer per alteration, in their order.
    pub(crate) async fn alter(
        &self,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Vec<Result<(), AlterationError>> {
        let _turn = self.turn.acquire(1).await;
        let mut fold = self.fold();
        let (mut records, mut answers) = (Vec::new(), Vec::new());
        for alteration in &alterations {
            let planned = alteration::plan(alteration, fold.image());
            answers.push(planned.and_then(|planned| {
                fold.apply_all(&planned).map_err(ChangeError::from)?;
                records.extend(planned);
                Ok(())
            }));
            // Each may have thousands of edits.
            self.shards.pause().await;
        }
        if validate_only || records.is_empty() {
            return answers;
        }
        if let Err(error) = self.source.append(records).await {
            tracing::error!(%error, "no configuration was altered");
            let error = AlterationError::from(error);
            return answers.into_iter().map(|answer| answer.and_then(|()| Err(error.clone()))).collect();
        }
        for (alteration, _) in alterations.iter().zip(&answers).filter(|(_, answer)| answer.is_ok()) {
            let settings: Vec<&str> = alteration.edits.iter().map(|edit| edit.name.as_str()).collect();
            tracing::info!(resource = ?alteration.resource, settings = settings.join(","), "Altered configuration");
        }
        while fold.resolve(TOPICS_PER_TURN) {
            self.shards.pause().await;
        }
        let (next, change) = fold.finish();
        let changed = change.configured.iter().filter_map(|id| next.topic_by_id(*id)).cloned().collect();
        let cleaner = next.config.cleaner.clone();
        self.show(next).await;
        self.shards.reconfigure(changed, cleaner).await;
        answers
    }
}
