//! The state that a session's callers and its connections share.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Deref, RangeInclusive};
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::sync::{Notify, OneshotSender};
use thalweg_node_store::{MultiFailure, Op, OpReply, SessionState, Stat, StoreError};

use crate::bounds::{LOG_REPEAT_INTERVAL, REQUEST_TIMEOUT};
use crate::endpoints::Endpoints;
use crate::error::Failure;
use crate::key::Keys;
use crate::lag::Lag;
use crate::rewind::Seen;
use crate::watches::{Aspect, Watches};

pub(crate) type Written = Result<Vec<OpReply>, MultiFailure>;
pub(crate) type Closing = OneshotSender<Result<(), StoreError>>;

/// A queued call. Dropping it fails it with a connection loss.
pub(crate) enum Call {
    Read(Read),
    Write(Vec<Op>, OneshotSender<Written>),
    Gauge(OneshotSender<Result<Option<RangeInclusive<i64>>, StoreError>>),
    Close(Closing),
}

pub(crate) struct Read {
    pub path: String,
    pub aspect: Aspect,
    pub is_watched: bool,
    pub response: OneshotSender<Result<Option<Found>, StoreError>>,
}

/// A node. It has its children if the read asked for them.
pub(crate) struct Found {
    pub data: Vec<u8>,
    pub stat: Stat,
    pub children: Vec<String>,
}

pub(crate) struct Shared {
    state: SessionState,
    pub endpoints: Endpoints,
    /// There is no lease, session key or watch.
    pub is_read_only: bool,
    pub waiting: RefCell<VecDeque<Call>>,
    pub call_added: Notify,
    /// When the last successful keep-alive was sent.
    pub renewed_at: Cell<Monotonic>,
    /// The version of the session key, which every write compares.
    pub session_version: Cell<i64>,
    /// A write was sent with `session_version`, and may still be applied.
    pub is_write_in_doubt: Cell<bool>,
    pub watches: RefCell<Watches>,
    /// The revision up to which changes have fired their watches.
    pub watched_revision: Cell<i64>,
    pub watch_heard_at: Cell<Monotonic>,
    pub lag: Lag,
    pub seen: Seen,
    /// When each event code was last logged.
    logged_at: RefCell<BTreeMap<&'static str, Monotonic>>,
}

impl Deref for Shared {
    type Target = SessionState;

    fn deref(&self) -> &SessionState {
        &self.state
    }
}

impl Shared {
    pub(crate) fn new(state: SessionState, endpoints: Endpoints) -> Shared {
        let now = state.io.now();
        Shared {
            state,
            endpoints,
            is_read_only: false,
            waiting: RefCell::default(),
            call_added: Notify::new(),
            renewed_at: Cell::new(now),
            session_version: Cell::new(0),
            is_write_in_doubt: Cell::new(false),
            watches: RefCell::default(),
            watched_revision: Cell::new(0),
            watch_heard_at: Cell::new(now),
            lag: Lag::default(),
            seen: Seen::default(),
            logged_at: RefCell::default(),
        }
    }

    pub(crate) fn keys(&self) -> Keys<'_> {
        Keys(&self.endpoints.config.prefix)
    }

    /// The session's lease, or 0.
    pub(crate) fn lease(&self) -> i64 {
        self.credentials.borrow().id
    }

    /// The interval and the timeout of keep-alives. After a timeout, half of the TTL remains to try two more members.
    pub(crate) fn renewal_interval(&self) -> Duration {
        self.negotiated_timeout.get() / 4
    }

    /// The timeout that admits a slow member.
    pub(crate) fn slow_timeout(&self) -> Duration {
        (2 * self.renewal_interval()).min(REQUEST_TIMEOUT)
    }

    pub(crate) fn is_lag_check_due(&self) -> bool {
        self.lag.is_check_due() && !self.watches.borrow().is_empty()
    }

    pub(crate) fn fail_waiting(&self, error: StoreError) {
        for call in self.waiting.take() {
            match call {
                Call::Read(read) => read.response.send(Err(error)),
                Call::Write(_, response) => response.send(Err(error.into())),
                Call::Gauge(response) => response.send(Err(error)),
                Call::Close(response) => response.send(Err(error)),
            }
        }
    }

    /// Records a failure at this member or these endpoints, and logs it.
    pub(crate) fn report(&self, at: &dyn std::fmt::Display, failure: &Failure) {
        self.last_failure.replace(Some(format!("{at}: {failure}")));
        if matches!(failure, Failure::Foreign(_) | Failure::Rewound(_)) {
            self.refusal.replace(Some(failure.to_string()));
        }
        self.log(at, failure);
    }

    /// Logs a failure, unless its kind was logged recently.
    pub(crate) fn log(&self, at: &dyn std::fmt::Display, failure: &Failure) {
        let (event, now, mut logged_at) = (failure.event(), self.io.now(), self.logged_at.borrow_mut());
        if logged_at.get(event).is_some_and(|at| now.since(*at) < LOG_REPEAT_INTERVAL) {
            return;
        }
        logged_at.insert(event, now);
        match failure {
            Failure::Unavailable(_) => tracing::warn!(
                event = event,
                "Failed to connect to etcd at {at}: {failure}. Retrying. Check the scheme, host and port in etcd.endpoints, and that etcd has a quorum."
            ),
            Failure::Unusable(_) => {
                tracing::warn!(event = event, "Failed to connect to etcd at {at}: {failure}. Retrying.")
            }
            Failure::KeyStore(_) => {
                tracing::warn!(event = event, "Reconnecting to etcd at {at}, but {failure}")
            }
            _ => tracing::error!(event = event, "Cannot use etcd at {at}: {failure}"),
        }
    }
}
