//! Forwards admin requests to the active controller: in an Envelope on behalf of a client (KIP-590), or
//! directly for this broker itself.
//!
//! Each shard has a [`Forwarder`], and the one on the controller shard does all the work. An operation runs
//! there as a separate task, so a client that disconnects cannot interrupt it between two steps. As in Kafka,
//! a request is retried after a lost connection, so its response may report the effect of the first attempt,
//! such as TOPIC_ALREADY_EXISTS.

mod automatic;
mod configs;
mod durability;
mod envelope;
mod topics;

use std::cell::RefCell;
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Decodable, Encodable};
use thalweg_engine_core::reactor::sync::{OwnedPermit, Semaphore, oneshot};
use thalweg_metadata::{Caller, ForwardError};
use thalweg_runtime::{CONTROLLER_SHARD, Shard, detached_call_on};

pub(crate) use durability::warn_of_lowered_durability;

use crate::bounds::forward::{
    CONNECTIONS_MAX, HOLD_MAX, REFRESH_MAX, REQUEST_BYTES_MAX, REQUESTS_MAX, TIMEOUT,
};
use crate::channel::{Api, Channel, ChannelError};
use crate::member::Member;
use crate::observer::Progress;

const ENVELOPE: Api = Api { name: "Envelope", key: ApiKey::Envelope as i16, min: 0, max: 0 };

/// Forwarded requests that change nothing in the image.
const WITHOUT_RECORDS: [ApiKey; 4] = [
    ApiKey::ListPartitionReassignments,
    ApiKey::DescribeQuorum,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
];

/// The service that forwards admin requests to the active controller.
pub(crate) struct Forwarder {
    member: Rc<Member>,
    progress: Rc<Progress>,
    /// The idle channels, the most recently used one last.
    idle: RefCell<Vec<Channel>>,
    connections: Semaphore,
    /// The remaining budget for pending requests, in bytes.
    budget: Semaphore,
    creations: automatic::Creations,
}

impl Deref for Forwarder {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.member
    }
}

impl Forwarder {
    pub(crate) fn new(member: &Rc<Member>, progress: Rc<Progress>) -> Rc<Forwarder> {
        member.register(Forwarder {
            member: Rc::clone(member),
            progress,
            idle: RefCell::default(),
            connections: Semaphore::new(CONNECTIONS_MAX),
            budget: Semaphore::new(REQUEST_BYTES_MAX),
            creations: automatic::Creations::default(),
        })
    }

    /// Forwards a client's request, given with its header, and returns the response with its header.
    pub(crate) async fn forward(
        self: &Rc<Self>,
        caller: Caller,
        request: Bytes,
    ) -> Result<Bytes, ForwardError> {
        // Copy the request, because a slice would pin the connection's receive buffer.
        let request = Bytes::copy_from_slice(&request);
        let forward = self.run(request.len(), async move |there| {
            let is = |api: ApiKey| request.starts_with(&(api as i16).to_be_bytes());
            let response = there.send_enveloped(&caller, request.clone()).await?;
            if !WITHOUT_RECORDS.into_iter().any(is) {
                there.catch_up().await;
            }
            if is(ApiKey::DeleteTopics) {
                there.remove_stale_durability_keys().await;
            }
            Ok(response)
        });
        forward.await?
    }

    /// Waits briefly until the image includes everything that the controllers have committed, so that a
    /// client can read its own writes made through another broker.
    pub(crate) async fn refresh(self: &Rc<Self>) {
        let refresh = |there: Rc<Self>| async move { there.progress.catch_up(&there.io, REFRESH_MAX).await };
        // A timeout is ignored: without the latest changes, the caller still has a consistent image.
        let _is_current = detached_call_on(self, CONTROLLER_SHARD, refresh).await;
    }

    /// Runs an operation of about `bytes` to completion on the controller shard.
    async fn run<R: Send + 'static>(
        self: &Rc<Self>,
        bytes: usize,
        work: impl AsyncFnOnce(Rc<Forwarder>) -> R + Send + 'static,
    ) -> Result<R, ForwardError> {
        let start = move |there: Rc<Self>| async move {
            let (budget, (result, received), io) = (there.admit(bytes)?, oneshot(), there.io.clone());
            let task = async move {
                let _room = budget;
                result.send(work(there).await)
            };
            io.spawn("forwarded request", task).detach();
            received.await.ok().ok_or(ForwardError::Closing)
        };
        detached_call_on(self, CONTROLLER_SHARD, start).await.unwrap_or(Err(ForwardError::Closing))
    }

    /// Reserves budget for a request. Each counts as at least `1 / REQUESTS_MAX` of the budget, which also
    /// bounds the number of requests.
    fn admit(&self, bytes: usize) -> Result<OwnedPermit, ForwardError> {
        let bytes = bytes.clamp(REQUEST_BYTES_MAX / REQUESTS_MAX, REQUEST_BYTES_MAX);
        self.budget.try_acquire(bytes).ok_or(ForwardError::Busy)
    }

    /// Waits until the image includes everything that was committed before this call. Returns false on a timeout.
    async fn catch_up(&self) -> bool {
        self.progress.catch_up(&self.io, HOLD_MAX).await
    }

    /// Sends a request that this broker has built, in version `api.max`. `errors` lists the error codes of a response.
    async fn send<R: Encodable + Clone, A: Decodable>(
        &self,
        caller: Option<&Caller>,
        api: Api,
        request: &R,
        errors: fn(&A) -> Vec<i16>,
    ) -> Result<A, ForwardError> {
        let Some(caller) = caller else {
            let not_controller = ResponseError::NotController.code();
            let code = |response: &A| errors(response).into_iter().find(|code| *code == not_controller);
            return self.exchange(api, request, |response| code(response).unwrap_or(0)).await;
        };
        let request = envelope::encode_request(api.key, api.max, &caller.client_id, request)?;
        envelope::decode_response(self.send_enveloped(caller, request).await?, api.max)
    }

    async fn send_enveloped(&self, caller: &Caller, request: Bytes) -> Result<Bytes, ForwardError> {
        let request = envelope::wrap(caller, request)?;
        envelope::unwrap(self.exchange(ENVELOPE, &request, envelope::error_code).await?)
    }

    /// Sends one request on a connection that no other request is using.
    async fn exchange<R: Encodable + Clone, A: Decodable>(
        &self,
        api: Api,
        request: &R,
        error_code: impl Fn(&A) -> i16,
    ) -> Result<A, ForwardError> {
        let began = self.io.now();
        let Ok(_connection) = self.io.timeout(TIMEOUT, self.connections.acquire(1)).await else {
            return Err(ForwardError::TimedOut("all connections to it were in use".to_owned()));
        };
        let idle = self.idle.borrow_mut().pop();
        let channel = idle.unwrap_or_else(|| self.member.channel("forwarding"));
        let left: Duration = TIMEOUT.saturating_sub(self.io.now().since(began));
        let response = channel.call(api, left, |_| request.clone(), error_code).await;
        self.idle.borrow_mut().push(channel);
        response.map_err(|error| match error {
            ChannelError::Io(_) | ChannelError::NoLeader => ForwardError::TimedOut(error.to_string()),
            _ => ForwardError::Failed(error.to_string()),
        })
    }
}
