//! Requests of clients and brokers to the active controller. Each gets its response once the change is in ZooKeeper.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use thalweg_balance::TopicPartition;
use thalweg_balance::planner::Move;
use thalweg_engine_core::reactor::sync::{OneshotSender, oneshot};
use thalweg_protocol::control::{AlterPartitionRequest, AlterPartitionResponse};

use super::super::assignment::Assignment;
use super::super::fence::WriteError;
use super::super::outbox::Name;
use super::super::state::{
    Change, Election, ReassignmentError, ReassignmentStep, alteration_response, refused_alteration,
};
use super::{ActiveController, Failure};
use crate::bounds::{CONTROLLER_REQUEST_TIMEOUT, HANDOVER_PROPAGATION_MAX};

/// The outcome of one partition's leader election.
pub(super) type Elected = (Name, Result<(), ResponseError>);

/// A partition and its target replicas. None cancels its reassignment.
pub(super) type ReassignmentTarget = (Name, Option<Vec<i32>>);

/// A queued request, and the channel for its response.
pub(super) enum Command {
    Alter(AlterPartitionRequest, OneshotSender<AlterPartitionResponse>),
    Stop(i32, i64, OneshotSender<Result<Vec<Name>, ResponseError>>),
    Elect(Election, Option<Vec<(String, i32)>>, OneshotSender<Vec<Elected>>),
    Reassign(Vec<ReassignmentTarget>, OneshotSender<Vec<Result<(), ReassignmentError>>>),
    /// The balancer's cancellations and new moves. The response has those of the moves that were stored.
    Balance(Vec<TopicPartition>, Vec<Move>, OneshotSender<Vec<Move>>),
}

impl ActiveController {
    /// Handles a leader's AlterPartition request.
    pub async fn alter_partition(&self, request: AlterPartitionRequest) -> AlterPartitionResponse {
        let (sender, response) = oneshot();
        self.submit(Command::Alter(request, sender));
        response.await.unwrap_or_else(|_ended| refused_alteration(ResponseError::NotController))
    }

    /// Controlled shutdown: moves leadership away from a broker. Returns the partitions that it still leads.
    ///
    /// # Errors
    /// If `epoch` is stale, or this broker is no longer the active controller.
    pub async fn stop_broker(&self, id: i32, epoch: i64) -> Result<Vec<Name>, ResponseError> {
        let (sender, response) = oneshot();
        self.submit(Command::Stop(id, epoch, sender));
        let remaining = response.await.unwrap_or(Err(ResponseError::NotController))?;
        // Otherwise the brokers would hear of the new leaders only once the next controller has read all partitions.
        if id == self.id {
            self.wait_until(|| self.state.borrow().is_all_propagated(), HANDOVER_PROPAGATION_MAX).await;
        }
        Ok(remaining)
    }

    /// Runs leader elections for the given partitions, or for all that need one.
    ///
    /// # Errors
    /// If this broker is no longer the active controller.
    pub async fn elect(
        &self,
        election: Election,
        requested: Option<Vec<(String, i32)>>,
    ) -> Result<Vec<Elected>, ResponseError> {
        let (sender, response) = oneshot();
        self.submit(Command::Elect(election, requested, sender));
        response.await.map_err(|_ended| ResponseError::NotController)
    }

    /// Starts or cancels reassignments. Returns one outcome for each, in their order, without waiting for their completion.
    ///
    /// # Errors
    /// If this broker is no longer the active controller.
    pub async fn reassign(
        &self,
        requested: Vec<ReassignmentTarget>,
    ) -> Result<Vec<Result<(), ReassignmentError>>, ResponseError> {
        let (sender, response) = oneshot();
        self.submit(Command::Reassign(requested, sender));
        response.await.map_err(|_ended| ResponseError::NotController)
    }

    /// The ongoing reassignments of these partitions, or of all.
    pub fn reassignments(&self, requested: Option<&[(String, i32)]>) -> Vec<(Name, Assignment)> {
        self.state.borrow().reassignments(requested)
    }

    /// Notes that a topic's configuration may have changed, or with None the defaults of all topics.
    pub fn settings_changed(&self, topic: Option<&str>) {
        self.state.borrow_mut().forget_settings(topic);
        self.work.notify_all();
    }

    /// Waits until a new controller has read the brokers and topics. Returns false if it times out or resigns first.
    pub async fn wait_until_loaded(&self) -> bool {
        self.wait_until(|| self.state.borrow().is_loaded(), CONTROLLER_REQUEST_TIMEOUT).await
    }

    pub(super) fn submit(&self, command: Command) {
        self.commands.borrow_mut().push(command);
        if self.has_resigned.get() {
            self.reject_commands();
        }
        self.work.notify_all();
    }

    /// Dropping the senders fails the waiting requests.
    pub(super) fn reject_commands(&self) {
        let commands = std::mem::take(&mut *self.commands.borrow_mut());
        drop(commands);
    }

    pub(super) async fn execute(&self, command: Command) -> Result<(), Failure> {
        match command {
            Command::Alter(request, response) => response.send(self.alter(&request).await?),
            Command::Stop(id, epoch, response) => {
                let accepted = self.state.borrow_mut().stop_broker(id, epoch);
                if let Err(error) = accepted {
                    response.send(Err(error));
                    return Ok(());
                }
                tracing::info!(
                    "[Controller id={}] Shutting down broker {id}: moving leadership to other brokers",
                    self.id
                );
                self.settle().await?;
                response.send(Ok(self.state.borrow().remaining(id)));
            }
            Command::Reassign(requested, response) => {
                response.send(self.begin_reassignments(requested).await?)
            }
            Command::Balance(cancel, start, response) => {
                response.send(self.store_moves(&cancel, start).await?)
            }
            Command::Elect(election, requested, response) => {
                response.send(self.run_election(election, requested.as_deref()).await?);
            }
        }
        Ok(())
    }

    pub(super) async fn run_election(
        &self,
        election: Election,
        requested: Option<&[(String, i32)]>,
    ) -> Result<Vec<Elected>, Failure> {
        let validated = self.state.borrow().elect(election, requested);
        let changes = validated.iter().filter_map(|(_, validated)| validated.as_ref().ok().cloned());
        self.write(changes.collect()).await?;
        let state = self.state.borrow();
        let elected = |(name, validated): (Name, Result<Change, ResponseError>)| {
            let leads = |change: &Change| state.leader(&change.name) == Some(change.new.leader);
            (name, validated.and_then(|change| leads(&change).then_some(()).ok_or(election.refusal())))
        };
        Ok(validated.into_iter().map(elected).collect())
    }

    async fn begin_reassignments(
        &self,
        requested: Vec<ReassignmentTarget>,
    ) -> Result<Vec<Result<(), ReassignmentError>>, Failure> {
        let step = |(name, target): &ReassignmentTarget| {
            self.state.borrow().reassign(name, target.as_deref()).map(ReassignmentStep::pinned)
        };
        let validated: Vec<Result<ReassignmentStep, ReassignmentError>> =
            requested.iter().map(step).collect();
        let superseded: BTreeSet<&Name> = validated.iter().flatten().map(|step| &step.name).collect();
        self.drop_from_plan(|name, _| superseded.contains(name)).await?;
        self.write_reassignments(validated.iter().flatten().cloned().collect()).await?;
        let state = self.state.borrow();
        let is_done = |step: ReassignmentStep| match state.assigned(&step.name) == Some(&step.assigned) {
            true => Ok(()),
            false => Err(ReassignmentError::NotStored),
        };
        Ok(validated.into_iter().map(|validated| validated.and_then(is_done)).collect())
    }

    async fn alter(&self, request: &AlterPartitionRequest) -> Result<AlterPartitionResponse, Failure> {
        if !self.state.borrow().is_current(request.broker_id, request.broker_epoch) {
            return Ok(refused_alteration(ResponseError::StaleBrokerEpoch));
        }
        let mut changes = Vec::new();
        let mut responses = Vec::new();
        for topic in &request.topics {
            let validated = topic
                .partitions
                .iter()
                .map(|requested| self.state.borrow().validate_alteration(request, &topic.name, requested));
            let validated: Vec<_> = validated.collect();
            changes.extend(validated.iter().filter_map(|validated| validated.as_ref().ok().cloned()));
            responses.push((topic.name.clone(), validated));
        }
        // A rejection makes the leader give up its proposal, so it must not come from a controller that has
        // been replaced (KAFKA-14154).
        if responses.iter().flat_map(|(_, validated)| validated).any(Result::is_err) {
            match self.fence.write(&self.zk, Vec::new()).await {
                Ok(_) => {}
                Err(WriteError::Fenced) => return Err(Failure::Resigned),
                Err(_) => return Ok(refused_alteration(ResponseError::NotController)),
            }
        }
        self.write(changes).await?;
        let state = self.state.borrow();
        let responses = responses.into_iter().map(|(name, validated)| {
            let partitions = validated.into_iter().map(|validated| match validated {
                Err(response) => response,
                Ok(change) => {
                    let mut altered = state.altered(&change.name);
                    if altered.error_code == 0 && altered.isr != change.new.isr {
                        altered.error_code = ResponseError::InvalidUpdateVersion.code();
                    }
                    altered
                }
            });
            (name, partitions.collect())
        });
        Ok(alteration_response(responses.collect()))
    }
}
