//! The controller's channels: one task and connection for each live broker, which sends the broker's pending updates.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::reactor::Task;
use thalweg_metadata::Endpoint;
use thalweg_net::Peer;
use thalweg_protocol::control::{LeaderAndIsrRequest, LeaderAndIsrResponse};
use thalweg_runtime::{Turns, first_of};
use uuid::Uuid;

use super::super::outbox::{Message, Name};
use super::{ActiveController, walk};
use crate::bounds::{BROKER_CALL_MAX, CONTROLLER_BACKOFF};

impl ActiveController {
    /// Opens a channel for each live broker, and closes those to earlier incarnations.
    pub(super) fn connect(self: &Rc<Self>, channels: &mut BTreeMap<i32, (i64, Task<()>)>) {
        let live: BTreeMap<i32, i64> =
            self.state.borrow().brokers().iter().map(|(id, broker)| (*id, broker.epoch)).collect();
        channels.retain(|id, (epoch, _)| live.get(id) == Some(epoch));
        for (id, epoch) in live {
            channels.entry(id).or_insert_with(|| {
                let active = Rc::clone(self);
                (epoch, self.io.spawn("controller channel", async move { active.deliver(id, epoch).await }))
            });
        }
    }

    /// Repeats the request to a broker that responds to probes again, on a new connection. TCP would retransmit it only after a backoff that
    /// is as long as the outage, and the broker would go on with its old roles until then.
    pub(crate) fn reconnect(&self, id: i32) {
        self.relinked.borrow().get(&id).inspect(|relinked| relinked.notify_all());
    }

    /// Sends the updates for one incarnation of a broker, and retries until each succeeds.
    async fn deliver(&self, id: i32, epoch: i64) {
        let mut channel: Option<Peer> = None;
        while self.is_current(id, epoch) {
            let outbox_changed = self.outbox_changed.notified();
            let next = walk::next_message(&self.io, &self.state, id).await;
            let Some((_, about, message)) = next else {
                outbox_changed.await;
                continue;
            };
            let relinked = self.relinked.borrow_mut().entry(id).or_default().notified();
            let mut outcome = Err(std::io::ErrorKind::ConnectionAborted.into());
            first_of(async { outcome = self.exchange(id, epoch, &mut channel, &message).await }, relinked)
                .await;
            match outcome {
                _ if !self.is_current(id, epoch) => return,
                Ok(true) => {
                    self.state.borrow_mut().note_success(id);
                    if matches!(message, Message::UpdateMetadata(_)) {
                        // A topic deletion may be waiting for this update.
                        self.work.notify_all();
                    }
                }
                // The broker has responded with an error.
                Ok(false) => {
                    self.state.borrow_mut().failed(id, epoch, about);
                    self.io.sleep(CONTROLLER_BACKOFF).await;
                }
                Err(error) => {
                    tracing::debug!("The controller's request to broker {id} failed: {error}. Retrying.");
                    channel = None;
                    self.state.borrow_mut().failed(id, epoch, about);
                    self.io.sleep(CONTROLLER_BACKOFF).await;
                }
            }
        }
    }

    /// Sends one request. Returns whether the broker has applied all of it.
    async fn exchange(
        &self,
        id: i32,
        epoch: i64,
        channel: &mut Option<Peer>,
        message: &Message,
    ) -> std::io::Result<bool> {
        let open = match channel {
            Some(open) => open,
            None => {
                let address = self.state.borrow().address(id);
                let (host, port) = address
                    .ok_or_else(|| std::io::Error::other("the broker has no inter-broker listener"))?;
                let at = Endpoint { host, port };
                let name = self.id.to_string();
                let opened = Peer::connect(&self.io, &self.connector, &at, &name, BROKER_CALL_MAX).await?;
                channel.insert(opened)
            }
        };
        let (code, is_done) = match message {
            Message::LeaderAndIsr(request) => {
                let response = open.request(request).await?;
                // Ignore the response of an earlier incarnation: it says nothing about the current one's disk.
                if response.error_code == 0 && self.is_current(id, epoch) {
                    self.note_served(id, epoch, served(request, &response)).await;
                    self.state.borrow_mut().retry_if_outdated(request);
                }
                (response.error_code, true)
            }
            Message::UpdateMetadata(request) => (open.request(request).await?.error_code, true),
            Message::StopReplica(request) => {
                let response = open.request(request).await?;
                let deleted: BTreeSet<(&str, i32)> = request
                    .topics
                    .iter()
                    .flat_map(|topic| topic.partitions.iter().map(move |there| (&*topic.name, there)))
                    .filter_map(|(topic, there)| there.delete.then_some((topic, there.index)))
                    .collect();
                let mut is_done = true;
                for there in
                    response.partitions.iter().filter(|there| deleted.contains(&(&*there.topic, there.index)))
                {
                    if there.error_code == 0 {
                        self.state.borrow_mut().removed(id, &(Rc::from(&*there.topic), there.index));
                    } else {
                        is_done = false;
                    }
                }
                self.work.notify_all();
                (response.error_code, is_done)
            }
        };
        if code != 0 {
            tracing::debug!("Broker {id} rejected the controller's request with error code {code}");
        }
        Ok(code == 0 && is_done)
    }

    async fn note_served(&self, id: i32, epoch: i64, replicas: Vec<(Name, Option<ResponseError>)>) {
        let mut turns = Turns::new(&self.io);
        for (name, error) in replicas {
            turns.step().await;
            if !self.is_current(id, epoch) {
                break;
            }
            if !self.state.borrow_mut().set_served(id, &name, error.is_none()) {
                continue;
            }
            let (controller, (topic, index)) = (self.id, name);
            match error {
                Some(error) => tracing::warn!(
                    "[Controller id={controller}] The replica of {topic}-{index} on broker {id} is offline ({error:?}). See that \
                     broker's log for the cause."
                ),
                None => tracing::info!(
                    "[Controller id={controller}] The replica of {topic}-{index} on broker {id} is online again"
                ),
            }
        }
        self.work.notify_all();
    }
}

/// The replicas in a response, each with the reason why the broker cannot serve it, if there is one.
fn served(
    request: &LeaderAndIsrRequest,
    response: &LeaderAndIsrResponse,
) -> Vec<(Name, Option<ResponseError>)> {
    let names: HashMap<Uuid, Rc<str>> =
        request.topics.iter().map(|topic| (topic.id, Rc::from(&*topic.name))).collect();
    let mut served = Vec::new();
    for topic in &response.topics {
        let Some(name) = names.get(&topic.id) else { continue };
        for there in &topic.partitions {
            // For a partition, STALE_CONTROLLER_EPOCH means that the broker has this role already.
            let error = ResponseError::try_from_code(there.error_code)
                .filter(|error| *error != ResponseError::StaleControllerEpoch);
            served.push(((Rc::clone(name), there.index), error));
        }
    }
    served
}
