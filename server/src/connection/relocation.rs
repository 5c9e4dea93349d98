//! Moves a connection to the shard that owns all of its partitions.
//!
//! A request for another shard's partition wakes two cores and crosses between them twice, which costs as much CPU as a
//! small request itself. If a client uses only one other shard's partitions many times in a row, its connection moves
//! there between two requests, with its authentication state, its fetch session and any buffered input.
//!
//! For large transfers, two cores that share the work are faster than one. Connections with large batches therefore
//! stay, and so do TLS connections, where one core encrypts while the other serves the log.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::reactor::Socket;
use thalweg_metadata::Dialect;
use thalweg_runtime::call_on;

use super::admission::Ticket;
use super::inbox::Inbox;
use super::{Arrival, Connections, adopt};
use crate::api::Client;
use crate::api::k01_fetch::OpenSession;
use crate::security::ActiveListener;
use crate::security::{Session, SessionSnapshot};

/// The received requests that have not been started yet.
pub(super) struct PendingInput {
    pub inbox: Inbox,
    /// The client id of the latest request.
    pub client_id: String,
}

/// The state that moves with a connection to another shard.
pub(super) struct ConnectionState {
    input: PendingInput,
    session_snapshot: SessionSnapshot,
    dialect: Dialect,
    fetch_session: Option<OpenSession>,
}

impl ConnectionState {
    /// The state of a newly accepted connection.
    pub(super) fn new(config: &BrokerConfig, listener: &ActiveListener) -> ConnectionState {
        let inbox = Inbox::new(config.request_bytes_max);
        let session_snapshot = Session::new(listener.protocol.has_sasl()).hand_over();
        ConnectionState {
            input: PendingInput { inbox, client_id: String::new() },
            session_snapshot,
            dialect: Dialect::default(),
            fetch_session: None,
        }
    }

    pub(super) fn unpack(self, connections: &Connections) -> (Session, Dialect, PendingInput) {
        if let Some(session) = self.fetch_session {
            connections.fetch_sessions.import(session);
        }
        (Session::resume(self.session_snapshot), self.dialect, self.input)
    }
}

/// Moves a connection to the shard `to`.
pub(super) fn depart(
    connections: &Rc<Connections>,
    to: ShardId,
    socket: Socket,
    client: &Client,
    input: PendingInput,
    mut ticket: Ticket,
) {
    let (peer, connection_id) = (client.peer, client.connection_id);
    tracing::debug!(%peer, connection = connection_id, "Moving the connection to shard {}", to.0);
    ticket.move_to(to);
    let fetch_session = connections.fetch_sessions.export(client.affinity.fetch_session());
    let carried = Some(Box::new(ConnectionState {
        input,
        session_snapshot: client.session.hand_over(),
        dialect: client.dialect.get(),
        fetch_session,
    }));
    let socket = socket.into_id();
    hand_over(
        connections,
        to,
        Arrival { socket, peer, listener: Arc::clone(&client.listener), connection_id, ticket, carried },
    );
}

/// Hands a connection to another shard.
pub(super) fn hand_over(connections: &Rc<Connections>, to: ShardId, arrival: Arrival) {
    let (caller, peer) = (Rc::clone(connections), arrival.peer);
    let carry = async move {
        let adopted = call_on(&caller, to, move |there| async move { adopt(&there, arrival) }).await;
        if adopted.is_err() {
            tracing::debug!(%peer, "Connection closed: the shard that it was moving to has stopped");
        }
    };
    connections.io.spawn("hand-over", carry).detach();
}
