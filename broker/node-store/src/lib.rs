//! The interface between the controller that runs inside brokers and its metadata store: a tree of versioned nodes with
//! sessions and watches, as in ZooKeeper. `thalweg-zookeeper` and `thalweg-etcd` each implement [`NodeStore`].
//!
//! Invariants of every store:
//! - Calls take effect in their order.
//! - A call that fails with [`StoreError::ConnectionLoss`] may have taken effect, but does not once a later call has.
//! - A session outlives its connections. When it expires, its ephemeral nodes and watches go, pending calls fail, and a new
//!   session begins.
//! - A watch fires once, after the change or without one. So its owner reads the node again.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod error;
mod node;
mod session;
mod state;
mod store;

use thalweg_workspace_hack as _;

pub use error::{MultiFailure, StoreError};
pub use node::{CreateMode, Created, Op, OpReply, Stat};
pub use session::{RETRY_BACKOFF, Session};
pub use state::{Change, Credentials, Event, Requirement, SessionState};
pub use store::{NodeStore, Reply, StoreKind};
