//! Tests of lending on both real drivers: who runs a sleeping shard's work, and that its own thread misses none of it.

use std::cell::{Cell, OnceCell};
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use bytes::Bytes;

use super::sync::Latch;
use super::{Io, Mesh, MeshEnd, Socket};
use crate::id::ShardId;
use crate::io::{DriverChoice, OpenMode};

struct Shard {
    io: Io,
    served: Cell<u64>,
    ended: Latch,
    socket: OnceCell<Socket>,
}

const GUEST: ShardId = ShardId(1);

fn start(choice: DriverChoice, end: MeshEnd<Shard>) -> (Rc<Shard>, Mesh<Shard>) {
    let io = Io::with_lending(choice.open().unwrap());
    let shard = Rc::new(Shard {
        io: io.clone(),
        served: Cell::new(0),
        ended: Latch::default(),
        socket: OnceCell::new(),
    });
    (Rc::clone(&shard), end.attach(&io, shard))
}

/// Runs `host` on the first of two shards. The second only serves calls.
fn with_guest(host: impl AsyncFn(&Io, &Mesh<Shard>)) {
    for choice in [DriverChoice::Auto, DriverChoice::Epoll] {
        let mut ends = MeshEnd::for_shards(2);
        let end = ends.remove(1);
        let guest = thread::spawn(move || {
            let (shard, _mesh) = start(choice, end);
            shard.io.block_on(shard.ended.wait()).unwrap();
            shard.io.shutdown();
        });
        let (shard, mesh) = start(choice, ends.remove(0));
        let run = async {
            host(&shard.io, &mesh).await;
            // This wakes the guest's main future, which only its own thread can poll.
            let _stopped = mesh.call(GUEST, |there| async move { there.ended.set() }).await;
        };
        shard.io.block_on(run).unwrap();
        shard.io.shutdown();
        guest.join().unwrap();
    }
}

/// Repeats a call until it begins on the caller's thread, which it does once the guest is asleep.
async fn until_visited<F: Future<Output = ()> + 'static>(
    io: &Io,
    mesh: &Mesh<Shard>,
    work: fn(Rc<Shard>) -> F,
) {
    for _ in 0..10_000 {
        io.sleep(Duration::from_millis(2)).await;
        let began_on = mesh.call(GUEST, move |there| async move {
            let began_on = thread::current().id();
            work(there).await;
            began_on
        });
        if began_on.await.unwrap() == thread::current().id() {
            return;
        }
    }
    panic!("the guest was never visited");
}

#[test]
fn a_call_to_a_sleeping_shard_runs_on_the_callers_thread() {
    with_guest(async |io, mesh| until_visited(io, mesh, |_| async {}).await);
}

#[test]
fn a_guest_is_woken_for_a_timer_a_yield_and_io_that_begin_on_a_visit() {
    with_guest(async |io, mesh| {
        until_visited(io, mesh, |there| async move { there.io.sleep(Duration::from_millis(1)).await }).await;
        until_visited(io, mesh, |there| async move { there.io.yield_now().await }).await;
        until_visited(io, mesh, |there| async move {
            drop(there.io.open(std::env::current_exe().unwrap(), OpenMode::Buffered).await.unwrap());
        })
        .await;
        until_visited(io, mesh, |there| async move { drop(there.io.list_dir("/".as_ref()).await.unwrap()) })
            .await;
    });
}

/// Connects the guest to a peer of the test.
async fn connect_guest(mesh: &Mesh<Shard>) -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let connect = move |there: Rc<Shard>| async move {
        assert!(there.socket.set(there.io.connect(address).await.unwrap()).is_ok());
    };
    mesh.call(GUEST, connect).await.unwrap();
    listener.accept().unwrap().0
}

#[test]
fn a_small_send_of_a_guest_does_not_wake_it() {
    with_guest(async |io, mesh| {
        let mut peer = connect_guest(mesh).await;
        for _ in 0..10_000 {
            io.sleep(Duration::from_millis(2)).await;
            let ended_on = mesh.call(GUEST, |there| async move {
                let parts = vec![Bytes::from_static(b"ab"), Bytes::from_static(b"c")];
                there.socket.get().unwrap().send_all(parts, false).await.unwrap();
                (thread::current().id(), there.io.driver().has_unstarted())
            });
            let ended_on = ended_on.await.unwrap();
            let mut received = [0; 3];
            peer.read_exact(&mut received).unwrap();
            assert_eq!(&received, b"abc");
            if ended_on == (thread::current().id(), false) {
                return;
            }
        }
        panic!("the guest was woken for each send");
    });
}

/// The sends fill the socket, so that one is partial, and its rest waits on the guest's own thread.
#[test]
fn sends_that_begin_on_visits_arrive_whole_and_in_order() {
    const SENDS: usize = 400;
    const BYTES: usize = 60_001;
    with_guest(async |io, mesh| {
        let mut peer = connect_guest(mesh).await;
        let reader = thread::spawn(move || {
            thread::sleep(Duration::from_millis(500));
            let mut received = vec![0; BYTES];
            for number in 0..SENDS {
                peer.read_exact(&mut received).unwrap();
                assert!(received.iter().all(|byte| *byte == number as u8), "send {number}");
            }
        });
        for number in 0..SENDS {
            io.sleep(Duration::from_millis(1)).await;
            let send = move |there: Rc<Shard>| async move {
                there.socket.get().unwrap().send_all(vec![vec![number as u8; BYTES].into()], false).await
            };
            mesh.call(GUEST, send).await.unwrap().unwrap();
        }
        reader.join().unwrap();
    });
}

#[test]
fn a_busy_shard_wakes_the_others() {
    async fn thread_of_guest(mesh: &Mesh<Shard>) -> ThreadId {
        mesh.call(GUEST, |_| async { thread::current().id() }).await.unwrap()
    }
    with_guest(async |io, mesh| {
        until_visited(io, mesh, |_| async {}).await;
        let Some((_, host)) = io.lending() else { panic!("the shard does not lend") };
        host.pretend_to_be_busy();
        assert_ne!(thread_of_guest(mesh).await, thread::current().id());
    });
}

/// Each shard is host and guest at once. A lost wake-up would hang, and two threads in one shard would lose a count.
#[test]
fn shards_that_visit_each_other_lose_no_call() {
    const SHARDS: u16 = 4;
    const ROUNDS: u64 = 2_000;
    let run = |end: MeshEnd<Shard>| {
        let (shard, mesh) = start(DriverChoice::Auto, end);
        let count = |there: Rc<Shard>| async move {
            there.served.set(there.served.get() + 1);
            if there.served.get() == ROUNDS * u64::from(SHARDS) {
                there.ended.set();
            }
        };
        let (io, calls) = (shard.io.clone(), mesh.clone());
        let caller = shard.io.spawn("caller", async move {
            for round in 0..ROUNDS {
                for target in 0..SHARDS {
                    calls.call(ShardId(target), count).await.unwrap();
                }
                io.sleep(Duration::from_micros(round % 5 * 50)).await;
            }
        });
        shard.io.block_on(caller).unwrap();
        shard.io.block_on(shard.ended.wait()).unwrap();
        shard.io.shutdown();
        shard.served.get()
    };
    let threads =
        Vec::from_iter(MeshEnd::for_shards(SHARDS).into_iter().map(|end| thread::spawn(move || run(end))));
    threads.into_iter().for_each(|thread| assert_eq!(thread.join().unwrap(), ROUNDS * u64::from(SHARDS)));
}
