//! Responds to Thalweg's own requests ([`thalweg_balance::message`]), and sends them to other brokers. The caller has authorized them.

mod activity;
mod lag;
mod load;
mod usage;

use std::cell::RefCell;
use std::io;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thalweg_balance::bounds::TOP_ROWS_MAX;
use thalweg_balance::message::{self, Command, Pace, Request, Top};
use thalweg_balance::stop::StopResponse;
use thalweg_config::BrokerConfig;
use thalweg_coordinator::GroupCoordinator;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_metadata::{ControlPlane, Endpoint, Metadata, Refusal};
use thalweg_net::{BrokerDirectory, Connector, PeerPool};
use thalweg_replication::ReplicaManager;
use thalweg_runtime::{CONTROLLER_SHARD, Shard, detached_call_on, join_all, run_blocking_if};

use crate::bounds::{ACTIVITY_TIMEOUT, BYTES_INLINE_MAX, ITEMS_INLINE_MAX};
use crate::traffic::TrafficLedger;
use crate::{ClientMeter, ShardMetrics};

pub struct InquiryDependencies {
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    pub connector: Arc<Connector>,
    pub metrics: Arc<ShardMetrics>,
    pub control_plane: Rc<dyn ControlPlane>,
    pub replicas: Rc<ReplicaManager>,
    pub groups: Rc<GroupCoordinator>,
}

/// The service of one shard.
pub struct Inquiries {
    shard: Rc<Shard>,
    broker: InquiryDependencies,
    pub clients: Rc<ClientMeter>,
    pub(crate) traffic: TrafficLedger,
    pool: PeerPool,
    /// On the controller shard: held while the activity is measured, and the last result with its time.
    measuring: Semaphore,
    measured: RefCell<Option<(Monotonic, Top)>>,
}

impl Deref for Inquiries {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

fn unavailable(cause: impl ToString) -> Refusal {
    (ResponseError::BrokerNotAvailable, cause.to_string())
}

async fn encode(items: usize, response: impl Serialize + Send + 'static) -> Result<Vec<u8>, Refusal> {
    run_blocking_if(items > ITEMS_INLINE_MAX, "inquiry", move || message::encode(&response))
        .await
        .map_err(unavailable)
}

fn row_count(top: &Top) -> usize {
    top.clients.len() + top.partitions.len() + top.groups.len()
}

impl Inquiries {
    pub fn new(shard: &Rc<Shard>, broker: InquiryDependencies) -> Rc<Inquiries> {
        shard.register(Inquiries {
            shard: Rc::clone(shard),
            broker,
            clients: Rc::default(),
            traffic: TrafficLedger::default(),
            pool: PeerPool::default(),
            measuring: Semaphore::new(1),
            measured: RefCell::default(),
        })
    }

    /// The encoded response, or None if this cluster has no balancer. `restrict` removes what the caller may not see of the cluster's load.
    ///
    /// # Errors
    /// Why the request is refused.
    pub async fn respond(
        self: &Rc<Self>,
        request: Request,
        restrict: impl FnOnce(&mut Top),
    ) -> Result<Option<Vec<u8>>, Refusal> {
        Ok(Some(match request {
            Request::Ping => message::encode(&()),
            Request::Load => {
                let load = load::report(self).await;
                encode(load.logs.values().map(Vec::len).sum(), load).await?
            }
            Request::Usage => message::encode(&usage::report(self).await.map_err(unavailable)?),
            Request::Pace(pace) => {
                self.set_pace(pace);
                message::encode(&())
            }
            Request::Activity => {
                let activity = activity::of_broker(self).await.map_err(unavailable)?;
                encode(row_count(&activity), activity).await?
            }
            Request::Lags(offsets) => message::encode(&lag::at_leader(self, offsets).await),
            Request::Top => {
                let mut top = self.top().await.map_err(unavailable)?;
                restrict(&mut top);
                encode(row_count(&top), top).await?
            }
            Request::Controller(command) => return self.command(&command).await.transpose(),
        }))
    }

    fn set_pace(&self, Pace { bytes_per_second, copies }: Pace) {
        let image = self.broker.metadata.image();
        let copies = copies
            .iter()
            .filter_map(|(name, follower)| Some((image.partition(&name.topic, name.partition)?, *follower)));
        self.broker
            .replicas
            .membership()
            .inspect(|membership| membership.set_balancer_throttle(bytes_per_second, copies.collect()));
    }

    async fn command(self: &Rc<Self>, command: &Command) -> Option<Result<Vec<u8>, Refusal>> {
        if matches!(command, Command::MayStop(request) if !request.keeps_etcd)
            && self.broker.control_plane.is_controller()
        {
            let doubt =
                detached_call_on(self, CONTROLLER_SHARD, async |there: Rc<Inquiries>| there.etcd_doubt())
                    .await;
            if let Some(doubt) = doubt.ok().flatten() {
                return Some(Ok(message::encode(&StopResponse::no(doubt))));
            }
        }
        self.broker.control_plane.command_balancer(message::encode(command)).await
    }

    /// Says so if etcd would lose its quorum with one more member. A stopped broker could not start again then.
    fn etcd_doubt(&self) -> Option<String> {
        let health = self.broker.metrics.etcd()?;
        let down = Vec::from_iter(
            health
                .members
                .iter()
                .filter(|member| member.failure.is_some())
                .map(|member| member.name.as_str()),
        );
        let up = health.members.len() - down.len();
        (!down.is_empty() && up <= health.members.len() / 2 + 1).then(|| {
            format!(
                "etcd cannot lose another member: {} does not respond. Repair etcd first, or ask with keeps-etcd if no member stops with this broker.",
                down.join(" and ")
            )
        })
    }

    /// Asks the active controller, wherever it runs. None if it has no balancer.
    pub(crate) async fn ask_controller<T: DeserializeOwned + Send + 'static>(
        self: &Rc<Self>,
        command: Command,
        timeout: Duration,
    ) -> io::Result<Option<T>> {
        if !self.broker.control_plane.keeps_members() {
            return Ok(None);
        }
        let controller = self
            .broker
            .metadata
            .image()
            .controller()
            .ok_or_else(|| io::Error::other("no controller is known"))?;
        if controller != self.local_id() {
            return self.ask(controller, &Request::Controller(command), timeout).await;
        }
        let response = self
            .io
            .timeout(timeout, self.command(&command))
            .await
            .map_err(|_elapsed| io::ErrorKind::TimedOut)?;
        response
            .map(|response| message::decode(&response.map_err(|(_, message)| io::Error::other(message))?))
            .transpose()
    }

    async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        broker: i32,
        request: &Request,
        timeout: Duration,
    ) -> io::Result<Option<T>> {
        let asked = self.pool.inquire(self, broker, message::encode(request));
        let Some(json) =
            self.io.timeout(timeout, asked).await.map_err(|_elapsed| io::ErrorKind::TimedOut)??
        else {
            return Ok(None);
        };
        run_blocking_if(json.len() > BYTES_INLINE_MAX, "inquiry", move || message::decode(&json).map(Some))
            .await?
    }

    /// The load of the whole cluster.
    pub(crate) async fn top(self: &Rc<Self>) -> io::Result<Top> {
        let image = self.broker.metadata.snapshot();
        let ids =
            Vec::from_iter(image.brokers().keys().copied().filter(|id| image.live_broker(*id).is_some()));
        let activity = async |id: i32| match id == image.broker.id {
            true => activity::of_broker(self).await.ok(),
            false => self.ask(id, &Request::Activity, ACTIVITY_TIMEOUT).await.ok().flatten(),
        };
        let mut top = Top::default();
        for (id, activity) in ids.iter().zip(join_all(ids.iter().map(|id| activity(*id)).collect()).await) {
            match activity {
                Some(activity) => top.add(activity),
                None => top.missing_brokers.push(*id),
            }
        }
        run_blocking_if(row_count(&top) > ITEMS_INLINE_MAX, "inquiry", move || {
            top.rank(TOP_ROWS_MAX);
            top
        })
        .await
    }
}

impl BrokerDirectory for Inquiries {
    fn io(&self) -> &Io {
        &self.io
    }

    fn connector(&self) -> &Arc<Connector> {
        &self.broker.connector
    }

    fn local_id(&self) -> i32 {
        self.broker.metadata.image().broker.id
    }

    fn endpoint(&self, broker: i32) -> Option<Endpoint> {
        self.broker.metadata.image().endpoint(broker, self.broker.config.inter_broker_listener).cloned()
    }
}
