//! Zero-copy sends: the sender's memory stays pinned until the peer has taken the bytes, and for a random time after that.
//!
//! The memory is read again just before its release, as by a late retransmission. The simulation panics if it
//! has changed since the send.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use nix::errno::Errno;
use thalweg_engine_io::io::{Buffer, Completion, Op, OpId, PinnedBuffers, SocketId};

use super::World;
use crate::clock::Event;
use crate::fault::OpKind;

/// What the simulated kernel does with a zero-copy send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ZeroCopyMode {
    /// The kernel sends from the caller's memory, as with a network card.
    #[default]
    Pins,
    /// The kernel reports a copy, as on loopback.
    Copies,
    /// The kernel fails the send with this error, and leaves the connection intact.
    Refuses(Errno),
}

/// A send whose memory the network may read.
struct Transmission {
    buffers: PinnedBuffers,
    digest: u64,
    sent_bytes: usize,
}

/// All zero-copy sends of a world that are not released, by the key of their operation.
#[derive(Default)]
pub(crate) struct ZeroCopySends {
    pub(crate) mode: ZeroCopyMode,
    transmissions: BTreeMap<u64, Transmission>,
    /// Per connection, oldest first: the stream position at which a completed send ends, and its key.
    unacknowledged: BTreeMap<i32, VecDeque<(u64, u64)>>,
}

fn digest(buffers: &PinnedBuffers) -> u64 {
    let mut hasher = DefaultHasher::new();
    buffers.parts().hash(&mut hasher);
    hasher.finish()
}

impl World {
    pub(crate) fn submit_zero_copy(
        &mut self,
        driver: usize,
        id: OpId,
        socket: SocketId,
        buffers: PinnedBuffers,
    ) {
        if let ZeroCopyMode::Refuses(errno) = self.zero_copy.mode {
            let refusal = Completion { id, result: Err(errno.into()), buffer: Buffer::None };
            return self.drivers[driver].ready.push(refusal);
        }
        self.submit(
            driver,
            id,
            Op::Send { socket, data: buffers.parts().to_vec(), more: false, record: None },
        );
        if !self.dead {
            let transmission = Transmission { digest: digest(&buffers), buffers, sent_bytes: 0 };
            self.zero_copy.transmissions.insert(self.ops_issued, transmission);
        }
    }

    /// The send `key` has put `sent_bytes` into its connection, or has failed.
    pub(crate) fn zero_copy_sent(&mut self, key: u64, socket: i32, sent_bytes: usize) {
        let Some(transmission) = self.zero_copy.transmissions.get_mut(&key) else { return };
        transmission.sent_bytes = sent_bytes;
        let end = self.network.connections.get(&socket).map_or(0, |connection| connection.to_client.pushed());
        self.zero_copy.unacknowledged.entry(socket).or_default().push_back((end, key));
        self.acknowledge(socket);
    }

    /// Schedules the release of the sends that the peer has taken, or will never take.
    pub(crate) fn acknowledge(&mut self, socket: i32) {
        let Some(mut sends) = self.zero_copy.unacknowledged.remove(&socket) else { return };
        let alive = self.network.connections.get(&socket).filter(|there| !there.reset && !there.client_gone);
        let taken = alive.map_or(u64::MAX, |connection| connection.to_client.taken());
        while let Some((_, key)) = sends.pop_front_if(|(end, _)| *end <= taken) {
            let delay = self.delay_of(OpKind::Recv);
            self.clock.schedule(delay, Event::Release(key), &mut self.prng);
        }
        if !sends.is_empty() {
            self.zero_copy.unacknowledged.insert(socket, sends);
        }
    }

    pub(crate) fn release(&mut self, key: u64) {
        let Some(sent) = self.zero_copy.transmissions.remove(&key) else { return };
        let seed = self.options.seed;
        assert_eq!(
            digest(&sent.buffers),
            sent.digest,
            "simulation, seed {seed}: pinned memory was overwritten"
        );
        sent.buffers.release(sent.sent_bytes, self.zero_copy.mode == ZeroCopyMode::Copies);
    }
}
