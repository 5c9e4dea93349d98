//! The survey: polls other brokers in the background for the end offsets of the partitions that they lead,
//! for the controller's reassignments and balancer, for their load, and for whether they still list this broker as alive.
//!
//! Invariants: it sends nothing unless metrics or the status page are being read; a sample takes the latest
//! results and never waits for new ones.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::messages::{ApiKey, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::{Decodable, Encodable};
use thalweg_balance::message::{Command, Status, Top};
use thalweg_balance::stop::StopRequest;
use thalweg_config::BrokerConfig;
use thalweg_coordinator::GroupCoordinator;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::{ControlPlane, Endpoint, Metadata};
use thalweg_net::{BrokerDirectory, Connector, PeerPool};
use thalweg_runtime::{first_of, join_all};

use crate::ShardMetrics;
use crate::bounds::{INQUIRY_TIMEOUT, STATUS_TOP_ROWS, STOP_REQUEST_TIMEOUT, SURVEY_TIMEOUT};
use crate::findings::{Findings, Measurements, Reassignments, is_recent};
use crate::inquiry::Inquiries;

mod end_offsets;
mod reassignments;

/// Metadata in its first flexible version.
const METADATA: (i16, i16) = (ApiKey::Metadata as i16, 9);

/// Polls other brokers for the metrics of one shard.
pub struct Surveyor {
    pub io: Io,
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    pub metrics: Arc<ShardMetrics>,
    pub connector: Arc<Connector>,
    pub control_plane: Rc<dyn ControlPlane>,
    pub groups: Rc<GroupCoordinator>,
    pub inquiries: Rc<Inquiries>,
    pub latest: Latest,
}

/// The results of the last rounds.
#[derive(Default)]
pub struct Latest {
    measurements: RefCell<Arc<Measurements>>,
    reassignments: RefCell<Option<(Monotonic, Reassignments)>>,
    confirmed_at: Cell<Option<Monotonic>>,
    top: RefCell<Option<Arc<Top>>>,
    balancer: RefCell<Option<Arc<Result<Status, String>>>>,
}

impl Surveyor {
    pub(crate) fn findings(&self) -> Findings {
        let (now, latest) = (self.io.now(), &self.latest);
        let reassignments = latest.reassignments.borrow().clone().filter(|(at, _)| is_recent(*at, now));
        Findings {
            now,
            measurements: Arc::clone(&latest.measurements.borrow()),
            reassignments: reassignments.map(|(_, found)| found).unwrap_or_default(),
            is_confirmed_alive: latest.confirmed_at.get().is_some_and(|at| is_recent(at, now)),
            top: latest.top.borrow().clone(),
            balancer: latest.balancer.borrow().clone(),
        }
    }

    /// Polls other brokers on demand, until the shard stops.
    pub(crate) async fn run(&self) {
        let for_operators = Box::pin(first_of(self.survey_overview(), self.forward_stop_requests()));
        first_of(first_of(self.survey_lag(), self.survey_reassignments()), for_operators).await;
    }

    async fn survey_overview(&self) {
        let demand = &self.metrics.overview_demand;
        loop {
            demand.signalled().await;
            let round = async || {
                let status = self.inquiries.ask_controller(Command::Status, INQUIRY_TIMEOUT).await;
                self.latest
                    .balancer
                    .replace(status.map_err(|error| error.to_string()).transpose().map(Arc::new));
                let mut top = self.inquiries.top().await.ok();
                top.iter_mut().for_each(|top| top.rank(STATUS_TOP_ROWS));
                self.latest.top.replace(top.map(Arc::new));
            };
            demand.repeat(&self.io, round).await;
            self.latest.top.take();
            self.latest.balancer.take();
        }
    }

    async fn forward_stop_requests(&self) {
        loop {
            for (request, reply) in self.metrics.stop_requests.next().await {
                let request = StopRequest { broker: self.metadata.image().broker.id, ..request };
                let _unheard = reply.send(
                    self.inquiries.ask_controller(Command::MayStop(request), STOP_REQUEST_TIMEOUT).await,
                );
            }
        }
    }

    async fn survey_lag(&self) {
        let demand = &self.metrics.lag_demand;
        loop {
            demand.signalled().await;
            let peers = Peers::new(self);
            let round = async || {
                let previous = Arc::clone(&self.latest.measurements.borrow());
                let measurements = end_offsets::measure(&peers, &previous).await;
                self.latest.measurements.replace(Arc::new(measurements));
                let is_confirmed = self.metrics.not_ready().is_some() && peers.list_this_broker().await;
                self.latest.confirmed_at.set(is_confirmed.then(|| self.io.now()));
            };
            demand.repeat(&self.io, round).await;
            self.latest.measurements.take();
        }
    }

    async fn survey_reassignments(&self) {
        let demand = &self.metrics.reassignment_demand;
        loop {
            demand.signalled().await;
            let peers = Peers::new(self);
            let round = async || {
                let found = reassignments::list(&peers).await;
                self.latest.reassignments.replace(Some((self.io.now(), found)));
            };
            demand.repeat(&self.io, round).await;
            self.latest.reassignments.take();
        }
    }
}

/// Connections to the inter-broker listeners of other brokers. They close when this is dropped.
struct Peers<'a> {
    surveyor: &'a Surveyor,
    pool: PeerPool,
}

impl<'a> Peers<'a> {
    fn new(surveyor: &'a Surveyor) -> Peers<'a> {
        Peers { surveyor, pool: PeerPool::default() }
    }

    async fn request<A: Decodable>(
        &self,
        broker: i32,
        api: (i16, i16),
        request: &impl Encodable,
    ) -> io::Result<A> {
        let response = self.pool.request(self.surveyor, broker, api, request);
        let response = self.surveyor.io.timeout(SURVEY_TIMEOUT, response).await;
        response.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Whether at least one other broker responds, and all that respond have this broker in their metadata.
    /// True if there is no other broker.
    async fn list_this_broker(&self) -> bool {
        let image = self.surveyor.metadata.snapshot();
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let others = image.brokers().keys().filter(|id| **id != image.broker.id);
        let requests = others.map(|id| self.request::<MetadataResponse>(*id, METADATA, &request));
        let responses = join_all(requests.collect()).await;
        let lists = |response: &MetadataResponse| {
            response.brokers.iter().any(|broker| broker.node_id.0 == image.broker.id)
        };
        responses.is_empty() || responses.iter().any(Result::is_ok) && responses.iter().flatten().all(lists)
    }
}

impl BrokerDirectory for Surveyor {
    fn io(&self) -> &Io {
        &self.io
    }

    fn connector(&self) -> &Arc<Connector> {
        &self.connector
    }

    fn local_id(&self) -> i32 {
        self.metadata.image().broker.id
    }

    fn endpoint(&self, broker: i32) -> Option<Endpoint> {
        self.metadata.image().endpoint(broker, self.config.inter_broker_listener).cloned()
    }
}
