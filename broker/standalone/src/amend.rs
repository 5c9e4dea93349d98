//! The controller's changes to existing topics and settings.
//!
//! ```text
//! expand: validate -> records durable -> new logs on their owning shards -> image -> response
//! alter:  validate -> records durable -> image -> every log has its options -> response
//! ```
//!
//! All valid items of one request become durable as one batch. An acknowledged setting has been applied.

use std::sync::Arc;

use thalweg_engine_core::format::metadata_record::MetadataRecord;
use thalweg_engine_core::id::PartitionId;
use thalweg_lifecycle::bounds::TOPICS_PER_TURN;
use thalweg_metadata::alteration::{self, Alteration, AlterationError};
use thalweg_metadata::bounds::PARTITIONS_PER_CREATION_MAX;
use thalweg_metadata::expansion::{self, Expansion, ExpansionError};
use thalweg_metadata::{ChangeError, Topic};
use thalweg_runtime::{InTurns, Turns};

use crate::controller::{Controller, Shards, Source};
use crate::election;

impl<S: Source, H: Shards> Controller<S, H> {
    /// Adds partitions to topics, or only validates. One result per expansion, in order.
    pub(crate) async fn expand(
        &self,
        expansions: Vec<Expansion>,
        validate_only: bool,
    ) -> Vec<Result<(), ExpansionError>> {
        let _lock = self.lock.acquire(1).await;
        let mut builder = self.builder();
        let (mut records, mut room) = (Vec::new(), PARTITIONS_PER_CREATION_MAX);
        // Returns the topic before the expansion, and its new partitions.
        let plan = |expansion: &Expansion| -> Result<(Arc<Topic>, Vec<PartitionId>), ExpansionError> {
            let (topic, new) = expansion::plan(expansion, builder.image(), room)?;
            let topic_after = builder.topic_after(topic.id, &new).map_err(ChangeError::from)?;
            room -= new.len();
            records.extend(new);
            let new = topic_after.partition_ids().skip(topic.partitions.len()).collect();
            Ok((topic, new))
        };
        let planned = expansions.iter().map(plan).collect_in_turns(&self.shards).await;
        if validate_only {
            return planned.into_iter().map(|plan| plan.map(drop)).collect();
        }
        if !records.is_empty()
            && let Err(error) = self.source.append(records).await
        {
            tracing::error!(event = "partition_creation_failed", %error, "Failed to create partitions");
            return planned.into_iter().map(|plan| plan.and_then(|_| Err(error.clone().into()))).collect();
        }
        let mut results = Vec::with_capacity(planned.len());
        for plan in planned {
            let (topic, new) = match plan {
                Ok(plan) => plan,
                Err(error) => {
                    results.push(Err(error));
                    continue;
                }
            };
            let (there, added) = (topic.partitions.len(), new.len());
            election::apply(&mut builder, &self.create_logs(&topic, there, new).await);
            tracing::info!(topic = topic.name, partitions = there + added, "Added partitions");
            results.push(Ok(()));
        }
        self.publish(builder.finish().0).await;
        results
    }

    /// Applies records that set credentials or quotas.
    ///
    /// # Errors
    /// If the records could not be made durable. Nothing has changed then.
    pub(crate) async fn set_clients(&self, records: Vec<MetadataRecord>) -> Result<(), ChangeError> {
        let _lock = self.lock.acquire(1).await;
        self.make(records).await
    }

    /// Alters configurations, or only validates. One result per alteration, in order.
    pub(crate) async fn alter(
        &self,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Vec<Result<(), AlterationError>> {
        let _lock = self.lock.acquire(1).await;
        let mut builder = self.builder();
        // Growing would copy megabytes to fresh pages in one turn.
        let edits: usize = alterations.iter().map(|alteration| alteration.edits.len().max(1)).sum();
        let (mut records, mut results) = (Vec::with_capacity(edits), Vec::with_capacity(alterations.len()));
        for alteration in &alterations {
            let planned = alteration::plan(alteration, builder.image());
            results.push(planned.and_then(|planned| {
                builder.apply_all(&planned).map_err(ChangeError::from)?;
                records.extend(planned);
                Ok(())
            }));
            // Yield between alterations, because each may have thousands of edits.
            self.shards.pause().await;
        }
        if validate_only || records.is_empty() {
            return results;
        }
        if let Err(error) = self.source.append(records).await {
            tracing::error!(event = "config_change_failed", %error, "Failed to alter configurations");
            let error = AlterationError::from(error);
            return results.into_iter().map(|result| result.and_then(|()| Err(error.clone()))).collect();
        }
        let mut turns = Turns::new(&self.shards);
        for (alteration, _) in alterations.into_iter().zip(&results).filter(|(_, result)| result.is_ok()) {
            turns.step().await;
            let settings: Vec<&str> = alteration.edits.iter().map(|edit| edit.name.as_str()).collect();
            tracing::info!(resource = ?alteration.resource, settings = settings.join(","), "Altered configuration");
        }
        while builder.resolve(TOPICS_PER_TURN) {
            self.shards.pause().await;
        }
        let (next, change) = builder.finish();
        let changed = change.configured.iter().filter_map(|id| next.topic_by_id(*id)).cloned();
        let changed = changed.collect_in_turns(&self.shards).await;
        let cleaner = next.config.cleaner.clone();
        self.publish(next).await;
        self.shards.reconfigure(changed, cleaner).await;
        results
    }
}
