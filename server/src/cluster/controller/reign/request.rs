//! What clients and brokers ask of the controller. Each is answered when what it asks for is in ZooKeeper.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use thalweg_engine::reactor::sync::{OneshotSender, oneshot};
use thalweg_protocol::control::{AlterPartitionRequest, AlterPartitionResponse};

use super::super::assignment::Assignment;
use super::super::fence::Unwritten;
use super::super::outbox::Name;
use super::super::state::{Change, Election, Move, MoveRefusal, alteration_response, refused_alteration};
use super::{Failure, Reign};
use crate::bounds::CONTROLLER_PATIENCE;

/// What came of the election of one partition's leader.
pub type Elected = (Name, Result<(), ResponseError>);

/// A partition, and the replicas that it is to have; None: those from before it began to move.
pub type Wanted = (Name, Option<Vec<i32>>);

/// What somebody has asked for.
pub(super) enum Ask {
    Alter(AlterPartitionRequest, OneshotSender<AlterPartitionResponse>),
    Stop(i32, i64, OneshotSender<Result<Vec<Name>, ResponseError>>),
    Elect(Election, Option<Vec<(String, i32)>>, OneshotSender<Vec<Elected>>),
    Reassign(Vec<Wanted>, OneshotSender<Vec<Result<(), MoveRefusal>>>),
}

impl Reign {
    /// A leader wants other ISRs.
    pub async fn alter_partition(&self, request: AlterPartitionRequest) -> AlterPartitionResponse {
        let (sender, answer) = oneshot();
        self.ask(Ask::Alter(request, sender));
        answer.await.unwrap_or_else(|_ended| refused_alteration(ResponseError::NotController))
    }

    /// A broker wants to stop: others take over what they can. Returns what it still leads.
    ///
    /// # Errors
    /// If it is not the one that is registered, or this is not the controller any more.
    pub async fn stop_broker(&self, id: i32, epoch: i64) -> Result<Vec<Name>, ResponseError> {
        let (sender, answer) = oneshot();
        self.ask(Ask::Stop(id, epoch, sender));
        answer.await.unwrap_or(Err(ResponseError::NotController))
    }

    /// Has others lead, of these partitions or of all; of all, those are told that needed it.
    ///
    /// # Errors
    /// If this is not the controller any more.
    pub async fn elect(
        &self,
        election: Election,
        asked: Option<Vec<(String, i32)>>,
    ) -> Result<Vec<Elected>, ResponseError> {
        let (sender, answer) = oneshot();
        self.ask(Ask::Elect(election, asked, sender));
        answer.await.map_err(|_ended| ResponseError::NotController)
    }

    /// Has partitions move to other brokers, or back. One answer for each, in their order; they are on their way then.
    ///
    /// # Errors
    /// If this is not the controller any more.
    pub async fn reassign(&self, asked: Vec<Wanted>) -> Result<Vec<Result<(), MoveRefusal>>, ResponseError> {
        let (sender, answer) = oneshot();
        self.ask(Ask::Reassign(asked, sender));
        answer.await.map_err(|_ended| ResponseError::NotController)
    }

    /// What is on its way to other brokers: of these partitions, or of all.
    pub fn moving(&self, asked: Option<&[(String, i32)]>) -> Vec<(Name, Assignment)> {
        self.state.borrow().moving(asked)
    }

    /// The settings of a topic may be others, or those that all topics inherit.
    pub fn settings_changed(&self, topic: Option<&str>) {
        self.state.borrow_mut().forget_settings(topic);
        self.work.notify_all();
    }

    /// Waits until a new controller has read brokers and topics. False: it has not, or has resigned.
    pub async fn wait_until_loaded(&self) -> bool {
        self.wait_until(|| self.state.borrow().is_loaded(), CONTROLLER_PATIENCE).await
    }

    fn ask(&self, ask: Ask) {
        self.asks.borrow_mut().push(ask);
        if self.over.get() {
            self.refuse_asks();
        }
        self.work.notify_all();
    }

    /// Whoever waits learns it from the end of the sender.
    pub(super) fn refuse_asks(&self) {
        let asks = std::mem::take(&mut *self.asks.borrow_mut());
        drop(asks);
    }

    pub(super) async fn answer(&self, ask: Ask) -> Result<(), Failure> {
        match ask {
            Ask::Alter(request, answer) => answer.send(self.alter(&request).await?),
            Ask::Stop(id, epoch, answer) => {
                let accepted = self.state.borrow_mut().stop_broker(id, epoch);
                if let Err(error) = accepted {
                    answer.send(Err(error));
                    return Ok(());
                }
                tracing::info!("[Controller id={}] broker {id} is going to stop", self.id);
                self.settle().await?;
                answer.send(Ok(self.state.borrow().remaining(id)));
            }
            Ask::Reassign(asked, answer) => answer.send(self.begin_moves(asked).await?),
            Ask::Elect(election, asked, answer) => {
                answer.send(self.run_election(election, asked.as_deref()).await?);
            }
        }
        Ok(())
    }

    pub(super) async fn run_election(
        &self,
        election: Election,
        asked: Option<&[(String, i32)]>,
    ) -> Result<Vec<Elected>, Failure> {
        let judged = self.state.borrow().elect(election, asked);
        let changes = judged.iter().filter_map(|(_, judged)| judged.as_ref().ok().cloned());
        self.write(changes.collect()).await?;
        let state = self.state.borrow();
        let elected = |(name, judged): (Name, Result<Change, ResponseError>)| {
            let leads = |change: &Change| state.leader(&change.name) == Some(change.new.leader);
            (name, judged.and_then(|change| leads(&change).then_some(()).ok_or(election.refusal())))
        };
        Ok(judged.into_iter().map(elected).collect())
    }

    async fn begin_moves(&self, asked: Vec<Wanted>) -> Result<Vec<Result<(), MoveRefusal>>, Failure> {
        let step = |(name, target): &Wanted| self.state.borrow().reassign(name, target.as_deref());
        let judged: Vec<Result<Move, MoveRefusal>> = asked.iter().map(step).collect();
        let superseded: BTreeSet<&Name> = judged.iter().flatten().map(|step| &step.name).collect();
        self.drop_from_plan(|name, _| superseded.contains(name)).await?;
        self.write_moves(judged.iter().flatten().cloned().collect()).await?;
        let state = self.state.borrow();
        let is_done = |step: Move| match state.assigned(&step.name) == Some(&step.assigned) {
            true => Ok(()),
            false => Err(MoveRefusal::Unwritten),
        };
        Ok(judged.into_iter().map(|judged| judged.and_then(is_done)).collect())
    }

    async fn alter(&self, request: &AlterPartitionRequest) -> Result<AlterPartitionResponse, Failure> {
        if !self.state.borrow().is_current(request.broker_id, request.broker_epoch) {
            return Ok(refused_alteration(ResponseError::StaleBrokerEpoch));
        }
        let mut changes = Vec::new();
        let mut answers = Vec::new();
        for topic in &request.topics {
            let judged =
                topic.partitions.iter().map(|asked| self.state.borrow().judge(request, &topic.name, asked));
            let judged: Vec<_> = judged.collect();
            changes.extend(judged.iter().filter_map(|judged| judged.as_ref().ok().cloned()));
            answers.push((topic.name.clone(), judged));
        }
        // A refusal makes the leader give up, so it must not come from a controller that has been replaced (KAFKA-14154).
        if answers.iter().flat_map(|(_, judged)| judged).any(Result::is_err) {
            match self.fence.write(&self.zk, Vec::new()).await {
                Ok(_) => {}
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                Err(_) => return Ok(refused_alteration(ResponseError::NotController)),
            }
        }
        self.write(changes).await?;
        let state = self.state.borrow();
        let answers = answers.into_iter().map(|(name, judged)| {
            let partitions = judged.into_iter().map(|judged| match judged {
                Err(answer) => answer,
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
        Ok(alteration_response(answers.collect()))
    }
}
