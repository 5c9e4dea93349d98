//! Zero-copy sends on the simulated network, which reads the sender's memory late and releases it later still.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use thalweg_engine_core::bounds::LARGE_BATCH_BYTES;
use thalweg_engine_core::io::{AlignedBuf, ListenOptions, ZeroCopyStats};
use thalweg_engine_sim::{SimClient, SimOptions, SimRunner, SimWorld, ZeroCopyMode};

use crate::harness::LIMIT;
use crate::seeds;

const RESPONSES: u8 = 8;
const RESPONSE_BYTES: usize = 128 << 10;
const TOTAL_BYTES: usize = RESPONSES as usize * RESPONSE_BYTES;

/// A buffer of the shard's pool, counted when it returns there.
struct Counted(AlignedBuf, Arc<AtomicUsize>);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.1.fetch_add(1, Ordering::Relaxed);
    }
}

/// A shard that sends its responses and closes, and a client that has read nothing yet.
struct Rig {
    runner: SimRunner,
    client: SimClient,
    freed: Arc<AtomicUsize>,
}

impl Rig {
    fn new(options: SimOptions, mode: ZeroCopyMode, send_buffer_bytes: usize) -> Rig {
        let world = SimWorld::new(options);
        world.set_zero_copy(mode);
        let (runner, freed) = (SimRunner::new(&world, 1), Arc::new(AtomicUsize::new(0)));
        let (io, counter) = (runner.io(0).clone(), Arc::clone(&freed));
        let options =
            ListenOptions { send_buffer_bytes: Some(send_buffer_bytes), ..ListenOptions::default() };
        let (listener, address) = io.driver().listen("127.0.0.1:0".parse().unwrap(), options).unwrap();
        let serve = async move {
            let (socket, _) = io.accept(listener).await.unwrap();
            for number in 0..RESPONSES {
                let mut buffer = AlignedBuf::recycled(RESPONSE_BYTES);
                buffer.fill(number);
                let response = Bytes::from_owner(Counted(buffer, Arc::clone(&counter)));
                if socket.send_zero_copy(vec![response], |_| ()).await.is_err() {
                    return;
                }
            }
        };
        runner.io(0).spawn("server", serve).detach();
        let client = world.connect(address).unwrap();
        runner.run_until_idle(LIMIT).unwrap();
        Rig { runner, client, freed }
    }

    /// Reads to the end in random steps. After each step, `check` gets the number of bytes received so far.
    fn read_slowly(&self, check: impl Fn(usize)) -> ZeroCopyStats {
        let mut received = Vec::new();
        while !self.client.is_at_end() {
            check(received.len());
            received.extend(self.client.take_at_most(self.runner.world().random() as usize % RESPONSE_BYTES));
            self.runner.run_for(Duration::from_millis(20)).unwrap();
        }
        assert!(
            received
                == (0..RESPONSES).map(|number| vec![number; RESPONSE_BYTES]).collect::<Vec<_>>().concat()
        );
        self.settle()
    }

    fn settle(&self) -> ZeroCopyStats {
        self.runner.run_until_idle(LIMIT).unwrap();
        let stats = self.runner.io(0).zero_copy_stats();
        assert_eq!(stats.pinned_bytes, 0);
        stats
    }

    fn freed(&self) -> usize {
        self.freed.load(Ordering::Relaxed)
    }
}

/// Without short sends, whose last bytes may be copied, every byte is sent from pinned memory.
fn whole_sends(seed: u64) -> SimOptions {
    SimOptions { short_socket_io: 0.0, ..SimOptions::varied(seed) }
}

#[test]
fn a_buffer_is_not_reused_before_the_peer_has_its_bytes() {
    seeds::run("zero_copy::a_buffer_is_not_reused_before_the_peer_has_its_bytes", 10, |seed| {
        let rig = Rig::new(whole_sends(seed), ZeroCopyMode::Pins, TOTAL_BYTES);
        assert_eq!(
            rig.runner.io(0).zero_copy_stats().pinned_bytes,
            TOTAL_BYTES,
            "no send waits for the peer"
        );
        let stats = rig.read_slowly(|received| assert!(rig.freed() <= received / RESPONSE_BYTES));
        assert_eq!((stats.sent_bytes, rig.freed()), (TOTAL_BYTES as u64, usize::from(RESPONSES)));
    });
}

#[test]
fn short_sends_and_fallbacks_lose_no_byte() {
    seeds::run("zero_copy::short_sends_and_fallbacks_lose_no_byte", 5, |seed| {
        let outcome = |mode| {
            let stats = Rig::new(SimOptions::varied(seed), mode, 100_000).read_slowly(|_| ());
            (
                stats.sent_bytes > 0,
                stats.copied_connections,
                stats.refused_connections,
                stats.paused_connections,
            )
        };
        assert_eq!(outcome(ZeroCopyMode::Pins), (true, 0, 0, 0));
        assert_eq!(outcome(ZeroCopyMode::Copies), (false, 1, 0, 0));
        for errno in [Errno::EINVAL, Errno::EOPNOTSUPP] {
            assert_eq!(outcome(ZeroCopyMode::Refuses(errno)), (false, 0, 1, 0));
        }
        for errno in [Errno::ENOMEM, Errno::ENOBUFS] {
            assert_eq!(outcome(ZeroCopyMode::Refuses(errno)), (false, 0, 0, 1));
        }
    });
}

#[test]
fn a_connection_reset_releases_all_buffers_and_does_not_count_as_a_zero_copy_refusal() {
    seeds::run(
        "zero_copy::a_connection_reset_releases_all_buffers_and_does_not_count_as_a_zero_copy_refusal",
        5,
        |seed| {
            let rig = Rig::new(whole_sends(seed), ZeroCopyMode::Pins, 2 * RESPONSE_BYTES);
            assert_eq!(rig.freed(), 0);
            rig.client.reset();
            assert_eq!((rig.settle().refused_connections, rig.freed()), (0, 3));
        },
    );
}

#[test]
fn a_stalled_peer_pins_no_large_batch() {
    for (bytes, is_pinned) in [(LARGE_BATCH_BYTES, true), (LARGE_BATCH_BYTES + 1, false)] {
        let world = SimWorld::new(whole_sends(1));
        world.set_zero_copy(ZeroCopyMode::Pins);
        let runner = SimRunner::new(&world, 1);
        let io = runner.io(0).clone();
        let options = ListenOptions { send_buffer_bytes: Some(RESPONSE_BYTES), ..ListenOptions::default() };
        let (listener, address) = io.driver().listen("127.0.0.1:0".parse().unwrap(), options).unwrap();
        let serve = async move {
            let (socket, _) = io.accept(listener).await.unwrap();
            socket.send_zero_copy(vec![Bytes::from(vec![0; bytes])], |_| ()).await.is_ok()
        };
        runner.io(0).spawn("server", serve).detach();
        let _client = world.connect(address).unwrap();
        runner.run_until_idle(LIMIT).unwrap();
        assert_eq!(runner.io(0).zero_copy_stats().pinned_bytes > 0, is_pinned, "{bytes}");
    }
}
