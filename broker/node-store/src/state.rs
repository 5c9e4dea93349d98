//! What a store's connection task tells its callers: the state of the session, and events.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Notify;

/// A session's id and password, which are enough to resume it. In etcd the id is a lease's, without a password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    pub id: i64,
    pub password: Vec<u8>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "session {:#x}", self.id)
    }
}

/// The kind of change that triggers a watch. A watch fires once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Created,
    Deleted,
    Data,
    Children,
}

/// A change of the session's state, or a watch that has fired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A connection is established. `is_new`: a new session has begun, without the ephemeral nodes and
    /// watches of an earlier one.
    Connected {
        credentials: Credentials,
        is_new: bool,
    },
    /// The connection was lost. The session may continue on another one.
    Disconnected,
    /// No server has accepted the connection, and one has rejected the login for this reason. The client keeps trying.
    Refused(String),
    /// The session has expired, with its ephemeral nodes. A new one is being created.
    Expired,
    Changed {
        path: String,
        change: Change,
    },
}

/// Validates a node's data, or its absence. The error is the reason for the mismatch.
type Check = Box<dyn Fn(Option<&[u8]>) -> Result<(), String>>;

/// A node by which a client recognizes its cluster's store, and the check of its data.
pub struct Requirement {
    pub path: String,
    pub check: Check,
}

/// The state that a [`Session`](crate::Session) shares with its store's connection task.
pub struct SessionState {
    pub io: Io,
    pub credentials: RefCell<Credentials>,
    /// The session timeout that the store has granted.
    pub negotiated_timeout: Cell<Duration>,
    pub requirement: RefCell<Option<Rc<Requirement>>>,
    pub closed: Cell<bool>,
    /// Why the last connection broke or could not be established.
    pub last_failure: RefCell<Option<String>>,
    /// Why an etcd client has refused the data of a member, until it accepts one.
    pub refusal: RefCell<Option<String>>,
    is_down: Cell<bool>,
    went_down: Notify,
    events: RefCell<VecDeque<Event>>,
    event_added: Notify,
}

impl SessionState {
    /// The state before the first connection. `resume` is an existing session.
    pub fn new(io: &Io, timeout: Duration, resume: Option<Credentials>) -> SessionState {
        SessionState {
            io: io.clone(),
            credentials: RefCell::new(resume.unwrap_or_default()),
            negotiated_timeout: Cell::new(timeout),
            requirement: RefCell::default(),
            closed: Cell::new(false),
            last_failure: RefCell::default(),
            refusal: RefCell::default(),
            is_down: Cell::new(false),
            went_down: Notify::new(),
            events: RefCell::default(),
            event_added: Notify::new(),
        }
    }

    /// Whether calls are known to wait until an outage ends. Only the etcd client tells.
    pub fn is_down(&self) -> bool {
        self.is_down.get()
    }

    pub fn set_down(&self, is_down: bool) {
        if !self.is_down.replace(is_down) && is_down {
            self.went_down.notify_all();
        }
    }

    /// Resolves when the store [is down](Self::is_down).
    pub async fn until_down(&self) {
        while !self.is_down() {
            self.went_down.notified().await;
        }
    }

    pub fn emit(&self, event: Event) {
        self.events.borrow_mut().push_back(event);
        self.event_added.notify_all();
    }

    pub(crate) async fn next_event(&self) -> Event {
        loop {
            let event_added = self.event_added.notified();
            let event = self.events.borrow_mut().pop_front();
            match event {
                Some(event) => return event,
                None => event_added.await,
            }
        }
    }
}
