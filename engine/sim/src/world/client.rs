//! The test's end of a simulated connection: it sends, receives, closes and resets.
//!
//! Nothing here waits or advances time. Sent bytes arrive some virtual microseconds later, and the server's
//! bytes can be taken once they have arrived.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;

use super::World;

/// A client of the simulated server. Dropping it closes the connection.
pub struct SimClient {
    pub(super) world: Rc<RefCell<World>>,
    pub(super) id: i32,
}

impl SimClient {
    /// Sends bytes, in order. Returns false if the connection is closed or reset.
    pub fn send(&self, bytes: impl Into<Bytes>) -> bool {
        self.world.borrow_mut().client_sends(self.id, bytes.into())
    }

    /// Takes every byte that has arrived, which makes room for the server to send more.
    pub fn take_received(&self) -> Vec<u8> {
        self.take_at_most(usize::MAX)
    }

    /// Takes at most `max` bytes of what has arrived: a slow reader.
    pub fn take_at_most(&self, max: usize) -> Vec<u8> {
        let mut world = self.world.borrow_mut();
        let now = world.clock.now();
        let mut taken = Vec::new();
        if let Some(connection) = world.network.connections.get_mut(&self.id).filter(|there| !there.reset) {
            connection.to_client.take(now, max, |bytes| taken.extend_from_slice(bytes));
        }
        if !taken.is_empty() {
            world.schedule_poll(self.id);
        }
        taken
    }

    /// Half-closes the connection: the server reads all bytes and then EOF, and can still respond.
    pub fn finish_sending(&self) {
        self.world.borrow_mut().client_ends(self.id, false);
    }

    /// Closes the connection: the server reads all bytes and then EOF, and its sends fail.
    pub fn close(&self) {
        self.world.borrow_mut().client_ends(self.id, true);
    }

    /// Resets the connection, and drops all bytes in transit.
    pub fn reset(&self) {
        self.world.borrow_mut().reset_connection(self.id);
    }

    /// Whether the server, a fault or a crash has reset the connection.
    pub fn is_reset(&self) -> bool {
        let world = self.world.borrow();
        world.network.connections.get(&self.id).is_none_or(|connection| connection.reset)
    }

    /// Whether the server has closed the connection, and all its bytes have been taken.
    pub fn is_at_end(&self) -> bool {
        let world = self.world.borrow();
        let now = world.clock.now();
        world.network.connections.get(&self.id).is_some_and(|connection| connection.to_client.at_end(now))
    }

    /// The client's address, as the server sees it.
    pub fn address(&self) -> Option<SocketAddr> {
        let world = self.world.borrow();
        world.network.connections.get(&self.id).map(|connection| connection.client)
    }
}

impl Drop for SimClient {
    fn drop(&mut self) {
        self.world.borrow_mut().client_goes(self.id);
    }
}
