//! Sends AssignReplicasToDirs until the controller has recorded every replica in its actual directory.
//!
//! Invariant: the future copy of a moving log replaces the current one only after the image assigns the
//! replica to the copy's directory. From then on, a failure of that directory takes the replica offline.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{AssignReplicasToDirsResponse, BrokerId};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Log;
use thalweg_metadata::MetadataImage;
use thalweg_runtime::{InTurns, on_all_shards};

use super::assignment::{self, Assignment};
use super::{Directories, DirectoryIds, id_of};
use crate::bounds::directory::{
    ASSIGNMENT_BACKOFF, ASSIGNMENT_TIMEOUT, ASSIGNMENTS_PER_REQUEST, DIRECTORY_CHECK_INTERVAL,
};
use crate::channel::{Api, ChannelError};

const API: Api = Api { name: "AssignReplicasToDirs", key: 73, min: 0, max: 0 };

#[derive(Debug, thiserror::Error)]
enum ReportError {
    #[error("{0}")]
    Channel(ChannelError),
    #[error("the controller responded with {0}")]
    Refused(ResponseError),
}

impl Directories {
    /// Reports changes for as long as it is polled.
    pub(crate) async fn run(self: Rc<Self>) {
        let mut compared: Option<(Arc<MetadataImage>, Vec<u64>)> = None;
        loop {
            let image = self.member.metadata.snapshot();
            let versions =
                on_all_shards(&self, |there| async move { there.storage.placement_version() }).await;
            let is_unchanged =
                compared.is_some_and(|(last, at)| Arc::ptr_eq(&last, &image) && at == versions);
            if !is_unchanged || !self.expiring.borrow().is_empty() {
                self.reconcile().await;
            }
            compared = Some((image, versions));
            self.io.sleep(DIRECTORY_CHECK_INTERVAL).await;
        }
    }

    /// Returns once the controller has accepted all differences between the current image and the disks.
    pub(crate) async fn reconcile(self: &Rc<Self>) {
        let _alone = self.reporting.acquire(1).await;
        let mut has_warned = false;
        while let Err(error) = self.report_once().await {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "Failed to report the log directories of replicas to the controller: {error}. Retrying"
                );
            }
            self.io.sleep(ASSIGNMENT_BACKOFF).await;
        }
    }

    /// Sends one round of corrections. The controller's elections use the directories from before a request,
    /// so a replica that was offline is elected only by a second request.
    async fn report_once(self: &Rc<Self>) -> Result<(), ReportError> {
        let image = self.member.metadata.snapshot();
        let corrections = self.corrections(&image).await;
        let usable = self.usable();
        let returning = corrections.iter().filter(|one| one.brings_online(&image, &usable));
        self.returning.borrow_mut().extend(returning.map(|one| one.partition));
        self.send(&corrections).await?;
        let returning: Vec<_> = self.returning.borrow().iter().copied().collect();
        let sent: HashMap<_, _> = corrections.iter().map(|one| (one.partition, one.directory)).collect();
        let current = |partition| {
            let sent = sent.get(&partition).copied();
            Some(Assignment {
                directory: sent.or_else(|| assignment::recorded(&image, partition))?,
                partition,
            })
        };
        self.send(&returning.iter().copied().filter_map(current).collect::<Vec<_>>()).await?;
        if assignment::may_ignore_elr(&image) {
            warn_of_missing_election(&image, &returning);
        }
        self.returning.borrow_mut().clear();
        Ok(())
    }

    async fn corrections(self: &Rc<Self>, image: &Arc<MetadataImage>) -> Vec<Assignment> {
        let (Some(ids), Some(replicas)) = (self.ids.get().cloned(), self.member.replicas()) else {
            return Vec::new();
        };
        let shared = Arc::clone(image);
        let logs = on_all_shards(self, move |there| {
            let (image, ids) = (Arc::clone(&shared), Arc::clone(&ids));
            async move { there.misplaced_logs(&image, &ids).await }
        });
        let logs = logs.await;
        // Read these after the logs, so that an empty log that is created for an offline replica is never
        // reported as online.
        let offline = replicas.offline_replicas().await;
        // Interim leaders have no log, but must be electable in order to hand their partitions over.
        let (interim, directory) = (replicas.interim_leaders().await, self.usable().first().copied());
        let interim =
            interim.into_iter().filter_map(|partition| Some(Assignment { directory: directory?, partition }));
        let epoch_changes = assignment::epoch_changes(image, self.expiring.take());
        let wanted = logs.into_iter().flatten().chain(interim).chain(epoch_changes);
        assignment::corrections(image, wanted.collect(), &offline)
    }

    /// This shard's logs that the image assigns to another directory. Also passes the controller's
    /// assignments to ongoing log moves.
    async fn misplaced_logs(&self, image: &MetadataImage, ids: &DirectoryIds) -> Vec<Assignment> {
        let misplaced = |log: Rc<Log>| {
            let (volume, moving) = (log.volume(), log.relocation());
            let arriving = moving.as_ref().filter(|moving| moving.has_requested_approval());
            let directory = id_of(ids, arriving.map_or(volume.dir(), |arriving| arriving.dir()))?;
            if assignment::recorded(image, log.id())? != directory {
                return Some(Assignment { directory, partition: log.id() });
            }
            match (arriving, &moving) {
                (Some(arriving), _) => arriving.approve(),
                (None, Some(moving)) => moving.confirm_origin(),
                (None, None) => (),
            }
            None
        };
        let mut found = Vec::new();
        self.storage.logs().into_iter().for_each_in_turns(&self.io, |log| found.extend(misplaced(log))).await;
        found
    }

    /// Sends `assignments`. An error for a single partition is ignored: it means that the replica has left
    /// this broker, which a later image shows.
    async fn send(&self, assignments: &[Assignment]) -> Result<(), ReportError> {
        let (broker_id, broker_epoch) = (self.member.broker_id(), self.member.broker_epoch().unwrap_or(-1));
        for batch in assignments.chunks(ASSIGNMENTS_PER_REQUEST) {
            let request = |_| {
                assignment::request(batch).with_broker_id(BrokerId(broker_id)).with_broker_epoch(broker_epoch)
            };
            let error_code = |response: &AssignReplicasToDirsResponse| response.error_code;
            let response = self.channel.call(API, ASSIGNMENT_TIMEOUT, request, error_code).await;
            if let Some(error) =
                ResponseError::try_from_code(response.map_err(ReportError::Channel)?.error_code)
            {
                return Err(ReportError::Refused(error));
            }
        }
        Ok(())
    }
}

fn warn_of_missing_election(image: &MetadataImage, returning: &[PartitionId]) {
    let mut leaderless = returning.iter().filter_map(|id| {
        let topic = image.topic_by_id(id.topic)?;
        (!topic.state(id.index)?.has_leader()).then_some((&topic.name, id.index))
    });
    if let Some((topic, index)) = leaderless.next() {
        tracing::warn!(
            event = "election_may_be_needed",
            "This broker can lead {topic}-{index} and {} more offline partitions again, but controllers before Kafka 4.4 may not elect \
             it. If they stay offline, run kafka-leader-election.sh --election-type preferred --all-topic-partitions",
            leaderless.count()
        );
    }
}
