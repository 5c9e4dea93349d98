//! A connection moves to the shard that has all it writes or reads.
//!
//! A request for a partition of another shard wakes two cores and crosses between them twice, which costs as much CPU as a small
//! request itself. A client that asks for partitions of one other shard only, many times in a row, goes on there, between two
//! requests: with what it has proved, its fetch session, and what it has sent meanwhile.
//!
//! Where much is carried, two cores that share the work are faster than one: who sends or gets large batches stays, and so do
//! connections with TLS, whose bytes one core encrypts while the other has the log.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine::id::ShardId;
use thalweg_engine::reactor::Socket;
use thalweg_runtime::call_on;

use super::admission::Ticket;
use super::inbox::Inbox;
use super::{Arrival, adopt};
use crate::api::Client;
use crate::api::k01_fetch::OpenSession;
use crate::bounds::{TRIP_BYTES_MAX, TRIPS_BEFORE_MOVE};
use crate::config::BrokerConfig;
use crate::listener::ActiveListener;
use crate::security::{Proved, Session};
use crate::shard::ServerShard;

/// The requests in a row whose partitions were all on one other shard.
#[derive(Default)]
pub struct Trips {
    latest: Cell<Option<(ShardId, u32)>>,
    fetch_session: Cell<i32>,
}

impl Trips {
    /// Notes where the partitions of a request live.
    pub fn note(&self, here: ShardId, mut homes: impl Iterator<Item = ShardId>) {
        let Some(home) = homes.next() else { return };
        let is_trip = home != here && homes.all(|other| other == home);
        let before = self.latest.get().filter(|(to, _)| *to == home).map_or(0, |(_, count)| count);
        self.latest.set(is_trip.then(|| (home, before.saturating_add(1))));
    }

    /// Notes how many bytes of records went with the latest request, either way.
    pub fn carried(&self, bytes: usize) {
        if bytes > TRIP_BYTES_MAX {
            self.latest.set(None);
        }
    }

    /// Notes the fetch session that the client uses; 0 for none.
    pub fn note_fetch_session(&self, id: i32) {
        self.fetch_session.set(id);
    }

    /// Where the connection would better be.
    pub fn destination(&self) -> Option<ShardId> {
        self.latest.get().filter(|(_, count)| *count >= TRIPS_BEFORE_MOVE).map(|(to, _)| to)
    }
}

/// What a client has sent and was not started yet.
pub struct Mail {
    pub inbox: Inbox,
    /// Of its latest request.
    pub client_id: String,
}

/// What a connection takes along.
pub struct Luggage {
    mail: Mail,
    proved: Proved,
    fetch_session: Option<OpenSession>,
}

impl Luggage {
    /// Of a connection that was just accepted.
    pub fn new(config: &BrokerConfig, listener: &ActiveListener) -> Luggage {
        let inbox = Inbox::new(config.request_bytes_max);
        let proved = Session::new(listener.protocol.has_sasl()).hand_over();
        Luggage { mail: Mail { inbox, client_id: String::new() }, proved, fetch_session: None }
    }

    pub fn unpack(self, shard: &ServerShard) -> (Session, Mail) {
        if let Some(session) = self.fetch_session {
            shard.fetch_sessions.take_over(session);
        }
        (Session::resume(self.proved), self.mail)
    }
}

/// Sends a connection to the shard `to`, where it goes on.
pub fn depart(
    shard: &Rc<ServerShard>,
    to: ShardId,
    socket: Socket,
    client: &Client,
    mail: Mail,
    mut ticket: Ticket,
) {
    let (peer, connection_id) = (client.peer, client.connection_id);
    tracing::debug!(%peer, connection = connection_id, "connection moves to shard {}", to.0);
    ticket.move_to(to);
    let fetch_session = shard.fetch_sessions.give_up(client.trips.fetch_session.get());
    let luggage = Some(Box::new(Luggage { mail, proved: client.session.hand_over(), fetch_session }));
    let socket = socket.into_id();
    hand_over(
        shard,
        to,
        Arrival { socket, peer, listener: Arc::clone(&client.listener), connection_id, ticket, luggage },
    );
}

/// Has another shard take over a connection.
pub fn hand_over(shard: &Rc<ServerShard>, to: ShardId, arrival: Arrival) {
    let (caller, peer) = (Rc::clone(shard), arrival.peer);
    let carry = async move {
        let adopted = call_on(&caller, to, move |there| async move { adopt(&there, arrival) }).await;
        if adopted.is_err() {
            tracing::debug!(%peer, "a connection ended with its shard");
        }
    };
    shard.io.spawn("hand-over", carry).detach();
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: ShardId = ShardId(0);

    fn note(trips: &Trips, homes: &[u16]) {
        trips.note(HERE, homes.iter().map(|home| ShardId(*home)));
    }

    #[test]
    fn only_who_asks_one_other_shard_again_and_again_moves() {
        let trips = Trips::default();
        for _ in 1..TRIPS_BEFORE_MOVE {
            note(&trips, &[2, 2]);
            trips.carried(TRIP_BYTES_MAX);
            note(&trips, &[]);
        }
        assert_eq!(trips.destination(), None);
        note(&trips, &[2]);
        assert_eq!(trips.destination(), Some(ShardId(2)));
    }

    #[test]
    fn a_request_for_elsewhere_begins_the_count_anew() {
        for other in [&[0][..], &[1], &[2, 1], &[2, 0]] {
            let trips = Trips::default();
            (1..TRIPS_BEFORE_MOVE).for_each(|_| note(&trips, &[2]));
            note(&trips, other);
            note(&trips, &[2]);
            assert_eq!(trips.destination(), None, "{other:?}");
        }
    }

    #[test]
    fn who_carries_much_stays() {
        let trips = Trips::default();
        (0..TRIPS_BEFORE_MOVE).for_each(|_| note(&trips, &[2]));
        trips.carried(TRIP_BYTES_MAX + 1);
        assert_eq!(trips.destination(), None);
    }
}
