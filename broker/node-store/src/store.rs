//! The operations that a store implements.

use std::ops::RangeInclusive;
use std::pin::Pin;

use thalweg_engine_core::io::Monotonic;

use crate::error::{MultiFailure, StoreError};
use crate::node::{Op, OpReply, Stat};
use crate::state::SessionState;

/// The response to a call. The request is queued by the call itself, so several can be in flight.
pub type Reply<T, E = StoreError> = Pin<Box<dyn Future<Output = Result<T, E>>>>;

/// What differs between the stores for their callers.
#[derive(Debug)]
pub struct StoreKind {
    /// The product's name, for messages.
    pub name: &'static str,
    /// Whether Kafka's brokers, and those of earlier Thalweg releases, can be members of the cluster.
    pub admits_kafka: bool,
    /// How many nodes a batch sets in one multi. The store accepts five more.
    pub sets_at_once: usize,
    /// How many nodes a batch creates or deletes in one multi, beside a version check.
    pub nodes_at_once: usize,
}

/// A session's operations on a tree of nodes. Calls wait until there is a connection.
pub trait NodeStore {
    fn kind(&self) -> &'static StoreKind;

    fn state(&self) -> &SessionState;

    /// After a disconnection: when the session must be assumed expired.
    fn expiry(&self) -> Monotonic;

    /// Applies one operation.
    fn write(&self, op: Op) -> Reply<OpReply>;

    /// Applies all operations atomically. They may set a node that they have created, and create its children. Otherwise none
    /// may depend on another's effect, and at most one creates a sequential node.
    fn multi(&self, ops: &[Op]) -> Reply<Vec<OpReply>, MultiFailure>;

    /// The node's stat, if it exists. With `watch`, its next creation, data change or deletion is an event.
    fn exists(&self, path: &str, watch: bool) -> Reply<Option<Stat>>;

    /// A node's data. None if it does not exist; no watch is set then.
    fn get(&self, path: &str, watch: bool) -> Reply<Option<(Vec<u8>, Stat)>>;

    /// The names of a node's children, in no particular order.
    fn children(&self, path: &str, watch: bool) -> Reply<Vec<String>>;

    /// Makes later reads see all writes that were committed before this call.
    fn sync(&self) -> Reply<()>;

    /// Bounds of a number that rises only when the store is restored from a snapshot. None if the store does not tell.
    fn restore_gauge(&self) -> Reply<Option<RangeInclusive<i64>>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Creates the node `/`, if the store keeps it among other applications' nodes.
    fn create_root(&self) -> Reply<()>;

    /// Closes the session. Its ephemeral nodes are gone when the future resolves, and later calls fail.
    fn close(&self) -> Reply<()>;
}
