//! Runs the reactor's cross-thread queues in every interleaving and memory ordering that `loom` finds: a shard never sleeps
//! through a task or a message, and messages keep their order.
//!
//! The engine's own source files are compiled here, with loom's primitives in place of the standard ones.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use loom::thread;

use id::ShardId;
use io::Doorbell;
use mailbox::Mailbox;
use queue::{Gate, Root, RunQueue};

// Loom's threads share one real thread.
macro_rules! thread_local {
    (static $name:ident: $type:ty = const { $value:expr };) => {
        loom::thread_local!(
            static $name: $type = $value;
        );
    };
}

#[path = "../../engine/io/src/reactor/mailbox.rs"]
mod mailbox;
#[path = "../../engine/io/src/reactor/queue.rs"]
mod queue;

mod primitive {
    pub use loom::sync::atomic::{AtomicBool, fence};
    pub use loom::sync::{Mutex, MutexGuard, mpsc};
}

mod id {
    #[derive(Clone, Copy)]
    pub struct ShardId(pub u16);
}

mod task {
    pub type TaskName = ();
}

#[path = "../../engine/io/src/io/kernel"]
mod io {
    #[expect(dead_code, reason = "the test ends where the driver would sleep")]
    mod doorbell;

    pub trait Doorbell: Send + Sync {
        fn ring(&self);
    }

    #[test]
    fn a_driver_that_parks_while_it_is_rung_finds_its_eventfd_written() {
        loom::model(|| {
            let doorbell = std::sync::Arc::new(doorbell::EventDoorbell::new().unwrap());
            let remote = doorbell.clone();
            let ringer = loom::thread::spawn(move || remote.ring());
            let sleeps = !doorbell.take_rung() && doorbell.park();
            ringer.join().unwrap();
            let info =
                std::fs::read_to_string(format!("/proc/self/fdinfo/{}", doorbell.descriptor())).unwrap();
            let count = info.lines().find_map(|line| line.strip_prefix("eventfd-count:")).unwrap();
            assert!(!sleeps || count.trim() == "1");
        });
    }
}

/// Loom does not see this flag, so it adds no ordering.
#[derive(Default)]
struct Rung(AtomicBool);

impl Doorbell for Rung {
    fn ring(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Shard {
    rung: Arc<Rung>,
    gate: Arc<Gate>,
    queue: Arc<RunQueue>,
}

impl Shard {
    fn new() -> Shard {
        let rung = Arc::new(Rung::default());
        let gate = Arc::new(Gate::new(rung.clone()));
        Shard { queue: Arc::new(RunQueue::new(gate.clone())), rung, gate }
    }

    /// The steps of `Io::park_for`.
    fn parks(&self, has_work: impl FnOnce() -> bool) -> bool {
        self.gate.announce_park();
        let has_work = has_work();
        if has_work {
            self.gate.awake();
        }
        !has_work
    }

    fn was_rung(&self) -> bool {
        self.rung.0.load(Ordering::Relaxed)
    }

    fn wake_root_remotely(&self) -> thread::JoinHandle<()> {
        let waker = Waker::from(Arc::new(Root(self.queue.clone())));
        thread::spawn(move || waker.wake())
    }
}

#[test]
fn a_shard_does_not_sleep_through_tasks_from_two_threads() {
    let mut model = loom::model::Builder::new();
    // Without a bound, three threads take minutes.
    model.preemption_bound = Some(4);
    model.check(|| {
        let shard = Shard::new();
        let pushers = [(); 2].map(|()| {
            let queue = shard.queue.clone();
            thread::spawn(move || queue.push(async_task::spawn(async {}, drop).0))
        });
        let mut tasks = VecDeque::new();
        shard.queue.take(&mut tasks);
        let sleeps = shard.parks(|| !shard.queue.is_empty());
        pushers.into_iter().for_each(|pusher| pusher.join().unwrap());
        assert!(tasks.len() == 2 || !sleeps || shard.was_rung());
        shard.queue.take(&mut tasks);
        assert_eq!(tasks.len(), 2);
    });
}

#[test]
fn a_shard_does_not_sleep_through_the_wake_up_of_its_main_future() {
    loom::model(|| {
        let shard = Shard::new();
        let waker = shard.wake_root_remotely();
        let sleeps = shard.parks(|| !shard.queue.is_empty());
        waker.join().unwrap();
        assert!(!sleeps || shard.was_rung());
        assert!(shard.queue.take_root_woken());
    });
}

#[test]
fn a_starting_shard_gets_all_messages_in_order_and_sleeps_through_none() {
    loom::model(|| {
        let (shard, mut both) = (Shard::new(), Mailbox::wire(2));
        let (to, from) = (both.remove(1), both.remove(0));
        let target: ShardId = to.me();
        let sender = thread::spawn(move || {
            from.send(target, 1);
            from.flush();
            from.send(target, 2);
            from.close();
            from
        });
        let mut received = Vec::new();
        let mut receive = |max| to.receive(max, |it| received.push((it.messages.clone(), it.is_last)));
        to.open(&shard.gate);
        receive(2);
        let sleeps = shard.parks(|| to.has_mail());
        let _from = sender.join().unwrap();
        if !sleeps || shard.was_rung() {
            while receive(1) {}
        }
        assert_eq!(received, [(vec![1], false), (vec![2], true)]);
        to.close();
    });
}

/// The canary: a shard that checks its queue before it announces its sleep.
#[test]
fn the_model_finds_a_lost_wake_up() {
    static IS_FOUND: AtomicBool = AtomicBool::new(false);
    loom::model(|| {
        let shard = Shard::new();
        let waker = shard.wake_root_remotely();
        let sleeps = shard.queue.is_empty() && shard.parks(|| false);
        waker.join().unwrap();
        IS_FOUND.fetch_or(sleeps && !shard.was_rung(), Ordering::Relaxed);
    });
    assert!(IS_FOUND.load(Ordering::Relaxed));
}
