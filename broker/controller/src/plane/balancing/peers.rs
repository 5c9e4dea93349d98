//! The balancer's requests to the brokers, this one included.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use thalweg_balance::balancer::{BrokerState, Report};
use thalweg_balance::message::{self, Pace, Request};
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::Endpoint;
use thalweg_net::{BrokerDirectory, Connector, PeerPool};
use thalweg_runtime::{join_all, run_blocking_if};

use super::super::member::ClusterMember;
use crate::bounds::{BALANCER_CALL_MAX, BYTES_PARSED_INLINE_MAX};

pub(super) struct Peers {
    member: Rc<ClusterMember>,
    pool: PeerPool,
    /// What each broker has confirmed, and in which of its epochs.
    paces: RefCell<BTreeMap<i32, (Option<i64>, Pace)>>,
}

impl Peers {
    pub(super) fn new(member: &Rc<ClusterMember>) -> Peers {
        Peers { member: Rc::clone(member), pool: PeerPool::default(), paces: RefCell::default() }
    }

    /// None from a broker that does not know the request.
    async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        broker: i32,
        request: &Request,
    ) -> io::Result<Option<T>> {
        let asked = self.pool.inquire(self, broker, message::encode(request));
        let response = self
            .member
            .io
            .timeout(BALANCER_CALL_MAX, asked)
            .await
            .map_err(|_elapsed| io::ErrorKind::TimedOut)??;
        let Some(json) = response else { return Ok(None) };
        run_blocking_if(json.len() > BYTES_PARSED_INLINE_MAX, "balancer", move || {
            message::decode(&json).map(Some)
        })
        .await?
    }

    /// The brokers that run and respond.
    pub(super) async fn ping(&self, brokers: &BTreeMap<i32, BrokerState>) -> Vec<i32> {
        let ping = async |id: i32| self.ask::<()>(id, &Request::Ping).await.is_ok().then_some(id);
        let running = brokers.iter().filter(|(_, broker)| broker.epoch.is_some());
        join_all(running.map(|(id, _)| ping(*id)).collect()).await.into_iter().flatten().collect()
    }

    /// The report of each broker that runs, with the epoch in which it was asked.
    pub(super) async fn reports(
        &self,
        brokers: &BTreeMap<i32, BrokerState>,
    ) -> Vec<(i32, Option<i64>, Report)> {
        let report = async |id: i32, epoch| {
            let response = self.ask(id, &Request::Load).await;
            let response = response
                .inspect_err(|error| tracing::debug!("Broker {id} has not reported its load: {error}"));
            (
                id,
                epoch,
                response.map_or(Report::Missing, |load| load.map_or(Report::Unsupported, Report::Load)),
            )
        };
        let running = brokers.iter().filter(|(_, broker)| broker.epoch.is_some());
        join_all(running.map(|(id, broker)| report(*id, broker.epoch)).collect()).await
    }

    /// Sends the paces that have changed to the `reporting` brokers, each with its epoch. Returns those that have not confirmed theirs.
    pub(super) async fn set_paces(
        &self,
        reporting: &[(i32, Option<i64>)],
        mut paces: BTreeMap<i32, Pace>,
    ) -> Vec<i32> {
        let wanted =
            reporting.iter().map(|(id, epoch)| (*id, (*epoch, paces.remove(id).unwrap_or_default())));
        let changed =
            Vec::from_iter(wanted.filter(|(id, wanted)| self.paces.borrow().get(id) != Some(wanted)));
        let send = async |id: i32, (epoch, pace): (Option<i64>, Pace)| {
            self.paces.borrow_mut().remove(&id);
            let is_confirmed = self.ask::<()>(id, &Request::Pace(pace.clone())).await.is_ok();
            self.paces.borrow_mut().extend(is_confirmed.then_some((id, (epoch, pace))));
            (!is_confirmed).then_some(id)
        };
        join_all(changed.into_iter().map(|(id, wanted)| send(id, wanted)).collect())
            .await
            .into_iter()
            .flatten()
            .collect()
    }
}

impl BrokerDirectory for Peers {
    fn io(&self) -> &Io {
        &self.member.io
    }

    fn connector(&self) -> &Arc<Connector> {
        &self.member.context.connector
    }

    fn local_id(&self) -> i32 {
        self.member.metadata.image().broker.id
    }

    fn endpoint(&self, broker: i32) -> Option<Endpoint> {
        self.member.metadata.image().endpoint(broker, self.member.config.inter_broker_listener).cloned()
    }
}
