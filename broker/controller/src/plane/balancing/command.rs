//! The requests of tools and hooks to the balancer: its status, changes of its intent, and whether a broker may stop.

use kafka_protocol::error::ResponseError;
use thalweg_balance::Intent;
use thalweg_balance::message::{self, Command, Status};
use thalweg_balance::stop::{Findings, StopRequest, StopResponse, brokers};
use thalweg_metadata::Refusal;
use thalweg_runtime::{InTurns, drop_off_shard, run_blocking_if};

use super::Term;
use crate::bounds::{BALANCER_ROUND_WAIT_MAX, PARTITIONS_PLANNED_INLINE_MAX};
use crate::controller::TopicError;

fn invalid(message: impl ToString) -> Refusal {
    (ResponseError::InvalidRequest, message.to_string())
}

fn refusal(error: TopicError) -> Refusal {
    match error {
        TopicError::NotController => (ResponseError::NotController, error.to_string()),
        TopicError::Transient(cause) => {
            (ResponseError::RequestTimedOut, format!("The balancer cannot use the metadata store: {cause}"))
        }
    }
}

impl Term {
    pub(in super::super) async fn execute(&self, command: &[u8]) -> Result<Vec<u8>, Refusal> {
        Ok(match message::decode(command).map_err(invalid)? {
            Command::Status => message::encode(&self.current_status().await?),
            Command::Traffic => {
                let _lock = self.lock.acquire(1).await;
                let traffic = self.balancer.borrow().traffic();
                let is_large = traffic.len() > PARTITIONS_PLANNED_INLINE_MAX;
                run_blocking_if(is_large, "balancer", move || message::encode(&traffic))
                    .await
                    .map_err(invalid)?
            }
            Command::SetPaused(is_paused) => {
                self.change(|intent| {
                    intent.is_paused = is_paused;
                    Ok(())
                })
                .await?;
                match is_paused {
                    true => tracing::info!(event = "balancer_paused", "The balancer is paused."),
                    false => tracing::info!(event = "balancer_resumed", "The balancer is resumed."),
                }
                message::encode(&())
            }
            Command::Order(order) => {
                message::encode(&self.change(|intent| intent.accept(order).map_err(invalid)).await?)
            }
            Command::Cancel(work) => {
                self.change(|intent| {
                    intent.cancel(&work);
                    Ok(())
                })
                .await?;
                message::encode(&())
            }
            Command::MayStop(request) => message::encode(&self.may_stop(request).await?),
            Command::ReturnPermit(broker) => {
                message::encode(&self.change(|intent| Ok(intent.revoke(broker))).await?)
            }
        })
    }

    /// The status of a round that has seen the current intent.
    async fn current_status(&self) -> Result<Status, Refusal> {
        let waiting = async {
            loop {
                let ended = self.round_ended.notified();
                match self.status.borrow().clone() {
                    _ if self.active.has_resigned() => return Err(TopicError::NotController),
                    Some(status) => return status,
                    None => (),
                }
                ended.await;
            }
        };
        let late = |_elapsed| {
            (ResponseError::RequestTimedOut, "The balancer has not finished a round yet.".to_owned())
        };
        self.member.io.timeout(BALANCER_ROUND_WAIT_MAX, waiting).await.map_err(late)?.map_err(refusal)
    }

    async fn change<T>(&self, change: impl FnOnce(&mut Intent) -> Result<T, Refusal>) -> Result<T, Refusal> {
        let _lock = self.lock.acquire(1).await;
        let mut intent = self.intent().await.map_err(refusal)?;
        let changed = change(&mut intent)?;
        self.commit(intent).await?;
        Ok(changed)
    }

    /// Call it with the lock.
    async fn commit(&self, intent: Intent) -> Result<(), Refusal> {
        let stored = self.store(intent).await;
        self.status.take();
        self.round_wanted.notify_all();
        stored.map_err(refusal)
    }

    /// Yes takes a fenced write, so neither a replaced controller nor one whose store has no quorum can say it.
    async fn may_stop(&self, request: StopRequest) -> Result<StopResponse, Refusal> {
        request.validate().map_err(invalid)?;
        let (id, io, asked) = (request.broker, &self.member.io, self.active.broker_states());
        // A broker that has crashed stays in the ISRs for a moment.
        let responding = self.peers.ping(&asked).await;

        let _lock = self.lock.acquire(1).await;
        self.round_wanted.notify_all();
        let mut intent = self.intent().await.map_err(refusal)?;
        let partitions = self.active.partition_states(&self.member.metadata.snapshot()).await;
        let known = self.active.broker_states();
        let Some(epoch) = known.get(&id).map(|broker| broker.epoch) else {
            return Err(invalid(format!(
                "Broker {id} is not a member of this cluster, which has {}.",
                brokers(known.keys())
            )));
        };
        if let Err(holder) = intent.grant(&request, |id| known.get(&id)?.started_ms, io.wall_clock_ms()) {
            return Ok(StopResponse::no(holder));
        }
        let is_sound = |other: i32| {
            let is_same = |now: &thalweg_balance::balancer::BrokerState| {
                asked.get(&other).is_some_and(|then| then.epoch == now.epoch)
            };
            responding.contains(&other) && known.get(&other).is_some_and(|now| !now.is_ill && is_same(now))
        };
        let mut findings = Findings::default();
        // A broker without a session may still run, but then it serves nothing that the others rely on.
        if epoch.is_some() {
            partitions
                .iter()
                .for_each_in_turns(io, |partition| findings.check(id, partition, is_sound))
                .await;
        }
        drop_off_shard(partitions);
        let mut response = findings.response();
        (response.bytes_left, response.seconds_left) = self.backlog.borrow().of(&findings.blocking);
        if response.refusal.is_none() {
            self.commit(intent).await?;
            let caller = request.caller.as_deref().unwrap_or("A caller");
            tracing::info!(event = "stop_permitted", "{caller} has the permit to stop broker {id}.");
        }
        Ok(response)
    }
}
