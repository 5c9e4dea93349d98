use thalweg_config::Protocol;

use super::*;
use crate::config::tests::resolved;

const EPOCH: i64 = 80;
const FENCED: Result<HeartbeatResult, Fault> = Ok(HeartbeatResult { is_fenced: true, may_shut_down: false });
const UNFENCED: Result<HeartbeatResult, Fault> =
    Ok(HeartbeatResult { is_fenced: false, may_shut_down: false });
const SHUT_DOWN: Result<HeartbeatResult, Fault> =
    Ok(HeartbeatResult { is_fenced: true, may_shut_down: true });
const DUPLICATE: Fault = Fault::Refused(ResponseError::DuplicateBrokerRegistration);
const INTERVAL: Duration = Duration::from_secs(2);

fn registration_data(port: u16) -> RegistrationData {
    let listener =
        AdvertisedListener { listener: "A".into(), protocol: Protocol::Plaintext, host: "a".into(), port };
    RegistrationData { listeners: vec![listener], features: Vec::new() }
}

/// A lifecycle state machine with Kafka's default timeouts, and its clock.
struct Broker {
    machine: Machine,
    local_state: LocalState,
    now: Monotonic,
}

impl Broker {
    fn new() -> Broker {
        Broker {
            machine: Machine::new(&resolved(&[]).unwrap()),
            local_state: LocalState::default(),
            now: Monotonic(1),
        }
    }

    fn registered() -> Broker {
        let mut broker = Broker::new();
        broker.register(Ok((EPOCH, registration_data(1))));
        broker
    }

    fn running() -> Broker {
        let mut broker = Broker::registered();
        broker.local_state.registration_data = Some(registration_data(1));
        broker.beat(UNFENCED);
        broker
    }

    /// Advances the clock to the next step other than a wait. Returns that step and the elapsed time.
    fn step(&mut self) -> (Step, Duration) {
        let began = self.now;
        loop {
            match self.machine.next(self.now, &self.local_state) {
                Step::Wait(until) if until > self.now => self.now = until,
                Step::Wait(_) => panic!("a busy loop"),
                step => return (step, self.now.since(began)),
            }
        }
    }

    fn register(&mut self, outcome: Result<(i64, RegistrationData), Fault>) -> Duration {
        let (step, waited) = self.step();
        assert_eq!(step, Step::Register);
        self.machine.on_registration(self.now, outcome);
        waited
    }

    fn beat(&mut self, outcome: Result<HeartbeatResult, Fault>) -> (Heartbeat, Duration) {
        let (step, waited) = self.step();
        let Step::Heartbeat(sent) = step else { panic!("{step:?}") };
        self.machine.on_heartbeat(self.now, sent.clone(), outcome);
        (sent, waited)
    }

    /// Responds to each heartbeat with `outcome` until the state machine ends. Returns the ending and the elapsed time.
    fn end_after(&mut self, outcome: Result<HeartbeatResult, Fault>) -> (Ending, Duration) {
        let began = self.now;
        while self.now.since(began) < Duration::from_secs(1000) {
            match self.step().0 {
                Step::Heartbeat(sent) => self.machine.on_heartbeat(self.now, sent, outcome),
                Step::End(ending) => return (ending, self.now.since(began)),
                step => panic!("{step:?}"),
            }
        }
        panic!("it does not end");
    }
}

#[test]
fn a_broker_stays_fenced_until_it_is_ready_and_then_requests_unfencing_at_once() {
    let mut broker = Broker::registered();
    let beats = [(); 10].map(|()| broker.beat(FENCED));
    assert!(beats.iter().all(|(sent, _)| sent.wants_fence && sent.epoch == EPOCH));
    assert_eq!((beats[0].1, beats[9].1), (Duration::ZERO, INTERVAL));
    broker.local_state.registration_data = Some(registration_data(1));
    let (sent, waited) = broker.beat(UNFENCED);
    assert!(!sent.wants_fence && waited <= HEARTBEAT_GAP_MIN && !broker.machine.is_fenced());
}

#[test]
fn a_new_offset_is_reported_at_once_only_if_unfencing_or_a_shutdown_waits_for_it() {
    let mut broker = Broker::running();
    broker.local_state.offset = 5;
    assert_eq!(broker.beat(UNFENCED).1, INTERVAL);
    (broker.local_state.offset, broker.local_state.is_awaited) = (6, true);
    assert_eq!(broker.beat(FENCED).1, HEARTBEAT_GAP_MIN, "for another broker's controlled shutdown");
    (broker.local_state.offset, broker.local_state.is_awaited) = (7, false);
    let (sent, waited) = broker.beat(UNFENCED);
    assert_eq!((sent.offset, waited), (7, HEARTBEAT_GAP_MIN), "to be unfenced");
}

#[test]
fn a_broker_survives_a_controller_outage_and_is_unfenced_in_the_same_epoch() {
    let mut broker = Broker::running();
    broker.beat(Err(Fault::Unreachable));
    assert!((0..1000).all(|_| broker.beat(Err(Fault::Unreachable)).1 == POLL_INTERVAL));
    assert!(broker.machine.is_session_expired(broker.now));
    let (sent, _) = broker.beat(UNFENCED);
    assert!(sent.epoch == EPOCH && !sent.wants_fence && !broker.machine.is_session_expired(broker.now));
}

#[test]
fn a_transient_registration_error_is_retried_and_any_other_fails_startup() {
    let mut broker = Broker::new();
    for fault in [Fault::Unreachable, DUPLICATE, Fault::Refused(ResponseError::ClusterAuthorizationFailed)] {
        (0..100).for_each(|_| assert!(broker.register(Err(fault)) <= REFUSAL_BACKOFF));
    }
    let refused =
        [ResponseError::InconsistentClusterId, ResponseError::InvalidRegistration].map(Fault::Refused);
    for fault in refused.into_iter().chain([Fault::Incompatible]) {
        let mut broker = Broker::new();
        broker.register(Err(fault));
        assert_eq!(broker.step().0, Step::End(Ending::Refused));
    }
}

#[test]
fn the_session_of_a_crashed_run_is_ended_once_because_each_heartbeat_renews_it() {
    for outcome in [SHUT_DOWN, Err(Fault::Refused(ResponseError::StaleBrokerEpoch))] {
        let mut broker = Broker::new();
        broker.machine.set_crashed_epoch(Some(7));
        for outcome in [Err(Fault::Unreachable), outcome] {
            broker.register(Err(DUPLICATE));
            let (Step::EndSession(sent), Duration::ZERO) = broker.step() else { panic!() };
            assert!(sent.epoch == 7 && sent.wants_fence && sent.wants_shutdown);
            broker.machine.on_session_end(outcome);
        }
        assert_eq!([(); 2].map(|()| broker.register(Err(DUPLICATE))), [Duration::ZERO, POLL_INTERVAL]);
    }
}

#[test]
fn an_expired_session_is_not_ended_again() {
    let mut broker = Broker::new();
    broker.machine.set_crashed_epoch(Some(7));
    broker.register(Err(Fault::Unreachable));
    broker.register(Ok((EPOCH, registration_data(1))));
    assert_eq!(broker.beat(FENCED).0.epoch, EPOCH);
}

#[test]
fn a_broker_whose_registration_is_gone_shuts_down() {
    let gone = [ResponseError::StaleBrokerEpoch, ResponseError::BrokerIdNotRegistered];
    for outcome in gone.map(|error| Err(Fault::Refused(error))).into_iter().chain([SHUT_DOWN]) {
        assert_eq!(Broker::running().end_after(outcome), (Ending::Replaced, INTERVAL));
    }
}

#[test]
fn a_controlled_shutdown_is_requested_at_once_and_polled_until_it_is_granted() {
    let mut broker = Broker::running();
    broker.local_state.is_stopping = true;
    let (sent, waited) = broker.beat(UNFENCED);
    assert!(sent.wants_shutdown && !sent.wants_fence && waited <= HEARTBEAT_GAP_MIN);
    assert_eq!(broker.end_after(SHUT_DOWN), (Ending::Granted, POLL_INTERVAL));
}

#[test]
fn a_controlled_shutdown_times_out_if_the_controller_is_unreachable_or_never_grants_it() {
    for (outcome, seconds) in [(Err(Fault::Unreachable), 9), (UNFENCED, 300)] {
        let mut broker = Broker::running();
        broker.local_state.is_stopping = true;
        let (ending, took) = broker.end_after(outcome);
        assert_eq!((ending, took.as_secs()), (Ending::Abandoned, seconds));
    }
}

#[test]
fn a_shutdown_needs_the_controller_only_after_the_broker_has_requested_unfencing() {
    for mut broker in [Broker::new(), Broker::registered()] {
        (broker.local_state.is_stopping, broker.local_state.registration_data) =
            (true, Some(registration_data(1)));
        assert_eq!(broker.step(), (Step::End(Ending::NeverLed), Duration::ZERO));
    }
    let mut broker = Broker::registered();
    broker.local_state.registration_data = Some(registration_data(1));
    broker.beat(Err(Fault::Unreachable));
    broker.local_state.is_stopping = true;
    assert!(broker.beat(SHUT_DOWN).0.wants_shutdown, "the lost response may have unfenced it");
}

#[test]
fn a_failed_directory_is_reported_at_once_and_in_every_later_heartbeat() {
    let mut broker = Broker::running();
    broker.local_state.failed_dirs = vec![Uuid::from_u128(500)];
    assert_eq!(broker.beat(UNFENCED).1, HEARTBEAT_GAP_MIN);
    // Once the failure is reported, an unreachable controller is no reason to shut down.
    assert!(
        (0..1000)
            .all(|_| broker.beat(Err(Fault::Unreachable)).0.failed_dirs == broker.local_state.failed_dirs)
    );
}

#[test]
fn a_failed_directory_that_cannot_be_reported_shuts_the_broker_down() {
    let mut broker = Broker::running();
    broker.local_state.failed_dirs = vec![Uuid::from_u128(500)];
    let (ending, took) = broker.end_after(Err(Fault::Unreachable));
    assert_eq!((ending, took.as_secs()), (Ending::FailureUnreported, 30));
}

#[test]
fn cordoned_directories_are_reported_at_once() {
    let mut broker = Broker::running();
    for dirs in [vec![], vec![Uuid::from_u128(500)], vec![]] {
        broker.local_state.cordoned_dirs = Some(dirs.clone());
        let (sent, waited) = broker.beat(UNFENCED);
        assert_eq!((sent.cordoned_dirs, waited), (Some(dirs), HEARTBEAT_GAP_MIN));
    }
}

#[test]
fn a_broker_is_not_unfenced_with_addresses_that_it_does_not_listen_on() {
    let mut broker = Broker::registered();
    broker.local_state.registration_data = Some(registration_data(2));
    assert!(broker.beat(FENCED).0.wants_fence);
    broker.register(Ok((EPOCH, registration_data(2))));
    assert!(!broker.beat(UNFENCED).0.wants_fence);
}

#[test]
fn heartbeats_continue_while_a_registration_update_is_rejected() {
    let mut broker = Broker::running();
    broker.local_state.registration_data = Some(registration_data(2));
    broker.register(Err(Fault::Refused(ResponseError::InvalidRegistration)));
    assert_eq!(broker.register(Err(Fault::Incompatible)), REFUSAL_BACKOFF);
    assert!(!broker.beat(UNFENCED).0.wants_fence);
    broker.register(Ok((EPOCH, registration_data(2))));
    assert_eq!([(); 2].map(|()| broker.beat(UNFENCED).1), [Duration::ZERO, INTERVAL]);
}

#[test]
fn a_failed_directory_is_reported_before_a_registration_update_omits_it() {
    let mut broker = Broker::running();
    (broker.local_state.registration_data, broker.local_state.failed_dirs) =
        (Some(registration_data(2)), vec![Uuid::from_u128(500)]);
    broker.beat(Err(Fault::Unreachable));
    broker.beat(UNFENCED);
    broker.register(Ok((EPOCH, registration_data(2))));
}

#[test]
fn a_registration_update_that_gets_another_epoch_shuts_the_broker_down() {
    let mut broker = Broker::running();
    broker.local_state.registration_data = Some(registration_data(2));
    broker.register(Ok((EPOCH + 1, registration_data(2))));
    assert_eq!(broker.step().0, Step::End(Ending::Replaced));
}
