//! This broker's registration with the controller, from the first attempt to the end of the controlled shutdown (KIP-631).
//!
//! [`Registration::run`] executes the steps that the pure `machine` chooses. It is a separate task on the
//! controller shard, with its own connection, and never waits for a disk or another shard: heartbeats
//! continue however long an image takes to apply.

mod machine;
mod report;
mod request;
mod session;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::reactor::sync::{Latch, Notify};
use thalweg_lifecycle::{FatalError, Origin};
use thalweg_metadata::{AdvertisedListener, MetadataImage, feature};
use thalweg_runtime::first_of;
use uuid::Uuid;

use self::machine::{Ending, Heartbeat, LocalState, Machine, RegistrationData, Step};
use self::report::FailureLog;
use self::request::{Failure, Requests, Storage};
use self::session::SessionFile;
use crate::bounds::lifecycle::SHUTDOWN_STEP_MAX;
use crate::directory::Directories;
use crate::features;
use crate::member::Member;
use crate::observer::Progress;

/// The first metadata version in which the controller accepts cordoned directories (KIP-1066).
const CORDONS_FROM_LEVEL: i16 = 30;

/// Registers this broker with the controller, and sends its heartbeats.
pub(crate) struct Registration {
    member: Rc<Member>,
    progress: Rc<Progress>,
    directories: Rc<Directories>,
    requests: Requests,
    session: Rc<SessionFile>,
    machine: RefCell<Machine>,
    log: RefCell<FailureLog>,
    /// Why the latest registration has failed.
    refusal: RefCell<String>,
    /// The advertised addresses, once the listeners are open.
    listeners: RefCell<Option<Vec<AdvertisedListener>>>,
    is_stopping: Cell<bool>,
    changed: Notify,
    ending: Cell<Option<Ending>>,
    ended: Latch,
}

impl Registration {
    /// `origin` is the origin of the first log directory.
    pub(crate) fn new(
        member: &Rc<Member>,
        progress: &Rc<Progress>,
        directories: &Rc<Directories>,
        origin: Option<Origin>,
    ) -> Registration {
        Registration {
            member: Rc::clone(member),
            progress: Rc::clone(progress),
            directories: Rc::clone(directories),
            requests: Requests::new(member),
            session: Rc::new(SessionFile::new(&member.io, member.context.identity.dirs.first(), origin)),
            machine: RefCell::new(Machine::new(&member.kraft)),
            log: RefCell::new(FailureLog::new(member.kraft.registration_timeout)),
            refusal: RefCell::default(),
            listeners: RefCell::default(),
            is_stopping: Cell::new(false),
            changed: Notify::new(),
            ending: Cell::new(None),
            ended: Latch::new(),
        }
    }

    /// Marks the broker as ready to lead at these addresses. The registration is amended if its addresses
    /// differ, and then the broker is unfenced.
    pub(crate) fn prepared(&self, listeners: Vec<AdvertisedListener>) {
        self.listeners.replace(Some(listeners));
        self.changed.notify_all();
    }

    /// Replaces the advertised addresses of a broker that is ready to lead.
    pub(crate) fn advertise(&self, listeners: Vec<AdvertisedListener>) {
        if self.listeners.borrow().is_some() {
            self.prepared(listeners);
        }
    }

    /// Requests a controlled shutdown, and returns whether the controller has moved this broker's
    /// leaderships. The wait is bounded.
    pub(crate) async fn shut_down(&self) -> bool {
        self.is_stopping.set(true);
        self.changed.notify_all();
        let (is_registered, may_lead) =
            (self.member.broker_epoch().is_some(), self.machine.borrow().may_lead());
        if may_lead {
            self.ended.wait().await;
        }
        let is_granted = self.ending.get() == Some(Ending::Granted);
        if is_granted || is_registered && !may_lead {
            let _elapsed = self.member.io.timeout(SHUTDOWN_STEP_MAX, self.session.store(None)).await;
        }
        is_granted
    }

    /// Runs until the shutdown is complete or the broker must exit. `previous_epoch` is the epoch in the
    /// clean shutdown markers, or -1.
    pub(crate) async fn run(&self, previous_epoch: i64) {
        let crashed_epoch = self.session.load().await;
        self.machine.borrow_mut().set_crashed_epoch(crashed_epoch);
        let io = &self.member.io;
        let ending = loop {
            let changed = first_of(self.changed.notified(), self.progress.changed());
            let local_state = self.local_state();
            let step = self.machine.borrow_mut().next(io.now(), &local_state);
            let not_ready = report::not_ready_reason(&self.machine.borrow(), io.now());
            self.member.host().inspect(|host| host.set_not_ready(not_ready));
            if let Some(membership) =
                self.member.replicas().as_ref().and_then(|replicas| replicas.membership())
            {
                membership.set_cut_off(not_ready == Some(report::SESSION_EXPIRED));
            }
            match step {
                Step::Register => self.register(previous_epoch).await,
                Step::EndSession(heartbeat) => self.end_session(&heartbeat).await,
                Step::Heartbeat(heartbeat) => self.heartbeat(heartbeat).await,
                Step::Wait(until) => {
                    let failed = self.directories.more_failed_than(local_state.failed_dirs.len());
                    first_of(io.sleep_until(until), first_of(changed, failed)).await;
                }
                Step::End(ending) => break ending,
            }
        };
        self.end(ending);
    }

    fn local_state(&self) -> LocalState {
        let (image, id) = (self.member.metadata.image(), self.member.broker_id());
        let is_prepared = self.listeners.borrow().is_some();
        LocalState {
            registration_data: is_prepared.then(|| self.registration_data()),
            offset: self.progress.offset(),
            is_stopping: self.is_stopping.get(),
            is_awaited: image
                .brokers()
                .values()
                .any(|other| other.id != id && other.is_stopping && !other.is_fenced),
            failed_dirs: self.directories.failed(),
            cordoned_dirs: self.cordoned_dirs(&image),
        }
    }

    fn cordoned_dirs(&self, image: &MetadataImage) -> Option<Vec<Uuid>> {
        self.member
            .registration(image)
            .filter(|_| image.feature_level(feature::METADATA) >= CORDONS_FROM_LEVEL)?;
        Some(image.config.cordoned_log_dirs.iter().filter_map(|dir| self.directories.id_of(dir)).collect())
    }

    /// The contents of the registration. The first one is sent before there is an image or an open listener,
    /// so it uses the controller's ApiVersions response and `server.properties`.
    fn registration_data(&self) -> RegistrationData {
        if let Some(listeners) = self.listeners.borrow().clone() {
            let image = self.member.metadata.image();
            return RegistrationData {
                listeners,
                features: features::announced(|name| image.feature_level(name)),
            };
        }
        let versions = self.member.quorum.controller_versions();
        let level = |name: &str| versions.as_ref().map_or(0, |versions| features::finalized(versions, name));
        RegistrationData {
            listeners: configured_listeners(&self.member.config),
            features: features::announced(level),
        }
    }

    async fn register(&self, previous_epoch: i64) {
        let storage = Storage { usable_dirs: self.directories.usable(), previous_epoch };
        let outcome = self.requests.register(&storage, || self.registration_data()).await;
        let (id, now, is_first) =
            (self.member.broker_id(), self.member.io.now(), self.machine.borrow().epoch().is_none());
        match &outcome {
            Ok((epoch, _)) if is_first => {
                tracing::info!(
                    event = "broker_registered",
                    "Successfully registered broker {id} with broker epoch {epoch}"
                );
                self.log.borrow_mut().succeeded();
                self.member.set_broker_epoch(*epoch);
                self.store_session(Some(*epoch));
            }
            Ok(_) => {
                tracing::info!(event = "registration_amended", "Amended the registration of broker {id}")
            }
            Err(failure) => drop(self.refusal.replace(failure.why.clone())),
        }
        let fault = |failure: &Failure| failure.fault;
        self.machine.borrow_mut().on_registration(now, outcome.as_ref().cloned().map_err(fault));
        if let Some(failure) = outcome.err().filter(|_| !self.machine.borrow().has_ended()) {
            self.log.borrow_mut().failed(now, &format!("register broker {id}"), &failure);
        }
    }

    async fn end_session(&self, heartbeat: &Heartbeat) {
        let outcome = self.requests.heartbeat(heartbeat).await.map_err(|failure| failure.fault);
        if outcome.is_ok() {
            tracing::info!(
                event = "previous_session_ended",
                "The controller has fenced the previous run of this broker (broker epoch {}) and moved its leaders",
                heartbeat.epoch
            );
            self.store_session(None);
        }
        self.machine.borrow_mut().on_session_end(outcome);
    }

    async fn heartbeat(&self, heartbeat: Heartbeat) {
        let outcome = self.requests.heartbeat(&heartbeat).await;
        let (now, mut machine) = (self.member.io.now(), self.machine.borrow_mut());
        machine.on_heartbeat(now, heartbeat, outcome.as_ref().copied().map_err(|failure| failure.fault));
        match outcome {
            Ok(_) if self.log.borrow_mut().succeeded() => {
                tracing::info!(
                    event = "heartbeats_resumed",
                    "The controller accepts this broker's heartbeats again"
                );
            }
            Err(failure) if !machine.has_ended() => {
                self.log.borrow_mut().failed(now, "send a broker heartbeat", &failure)
            }
            Ok(_) | Err(_) => {}
        }
    }

    fn store_session(&self, epoch: Option<i64>) {
        let session = Rc::clone(&self.session);
        self.member.io.spawn("session file", async move { session.store(epoch).await }).detach();
    }

    fn end(&self, ending: Ending) {
        let id = self.member.broker_id();
        let fail =
            |event, message: String| self.member.fail(FatalError::new(message).with_event(Some(event)));
        match ending {
            Ending::NeverLed => {}
            Ending::Granted => tracing::info!(event = "controlled_shutdown_completed", "Controlled shutdown succeeded"),
            Ending::Abandoned => tracing::warn!(
                event = "controlled_shutdown_abandoned",
                "No controller has granted the controlled shutdown in time. Proceeding: this broker's partitions get new leaders \
                 when its session expires."
            ),
            Ending::Refused => fail("registration_refused", format!("unable to register broker {id}: {}", self.refusal.borrow())),
            Ending::Replaced => fail(
                "registration_lost",
                format!(
                    "the controller no longer knows this run of broker {id} (STALE_BROKER_EPOCH): another process has registered \
                     with node.id={id}, or the broker was unregistered. Make sure that only one process has this id, and restart"
                ),
            ),
            Ending::FailureUnreported => fail(
                "log_dir_failure_unreported",
                "a log directory has failed, and no controller could be told within log.dir.failure.timeout.ms. The broker has \
                 shut down so that other brokers lead its partitions"
                    .to_owned(),
            ),
        }
        self.ending.set(Some(ending));
        self.ended.set();
    }
}

/// The advertised addresses in `server.properties`. An address with an ephemeral port is registered later, by
/// an amendment: port 0 causes an internal error in the active controller, which then resigns.
fn configured_listeners(config: &BrokerConfig) -> Vec<AdvertisedListener> {
    let advertised = config.listeners.iter().filter_map(|listener| {
        let (host, port) = listener.advertised.clone()?;
        let port = [port, listener.bind.port()].into_iter().find(|port| *port != 0)?;
        Some(AdvertisedListener {
            listener: listener.name.clone(),
            protocol: listener.protocol,
            host: host?,
            port,
        })
    });
    advertised.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: each registration with port 0 made Kafka's active controller resign, so one broker caused
    /// endless elections.
    #[test]
    fn an_ephemeral_port_is_not_registered_before_it_is_bound() {
        let settings = [
            ("listeners", "PLAINTEXT://127.0.0.1:0,B://127.0.0.1:9092,C://127.0.0.1:0"),
            ("advertised.listeners", "PLAINTEXT://a:0,B://a:0,C://a:7"),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT"),
        ];
        let config = thalweg_config::resolve(settings.into_iter().collect(), 1).unwrap().0;
        let ports: Vec<_> = configured_listeners(&config).iter().map(|at| at.port).collect();
        assert_eq!(ports, [9092, 7]);
    }
}
