//! Frees large values on a thread of the process, for owners that cannot yield, such as a destructor.
//!
//! No task waits for that thread, so it does not affect a simulation.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SendError, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::thread;

use thalweg_engine_core::io::may_change_scheduling;

use crate::bounds::DISPOSAL_IDLE_MAX;

/// The thread gets a tenth of a busy shard's core. With the lowest priority, it might not keep up.
const NICE: i32 = 10;

type Garbage = Box<dyn Send>;

static QUEUE: Mutex<Option<Sender<Garbage>>> = Mutex::new(None);
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Allows the thread. Only the server program does: an embedded broker must leave no thread behind when it stops.
pub fn enable_disposal_thread() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Drops `value` on another thread, or here if there can be none. Its destructor must do nothing but free memory.
pub fn drop_off_shard(value: impl Send + 'static) {
    if IS_ENABLED.load(Ordering::Relaxed) {
        let _refused = enqueue(Box::new(value));
    }
}

fn enqueue(mut garbage: Garbage) -> Result<(), SendError<Garbage>> {
    let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(sender) = &*queue {
        let Err(SendError(refused)) = sender.send(garbage) else { return Ok(()) };
        garbage = refused;
    }
    let (sender, receiver) = channel();
    let free = move || {
        // A failure is harmless: the thread then competes with the shards.
        let _priority = may_change_scheduling().then(|| rustix::process::setpriority_process(None, NICE));
        while receiver.recv_timeout(DISPOSAL_IDLE_MAX).is_ok() {}
    };
    // A failure drops the receiver, so the send fails too.
    let _detached = thread::Builder::new().name("disposal".to_owned()).spawn(free);
    queue.insert(sender).send(garbage)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Witness(Sender<thread::ThreadId>);

    impl Drop for Witness {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    #[test]
    fn values_are_dropped_on_another_thread_also_after_it_has_ended() {
        let (sender, dropped_on) = channel();
        drop_off_shard(Witness(sender.clone()));
        assert_eq!(dropped_on.recv().unwrap(), thread::current().id());
        enable_disposal_thread();
        for has_ended in [false, false, true] {
            if has_ended {
                *QUEUE.lock().unwrap() = Some(channel().0);
            }
            drop_off_shard(Witness(sender.clone()));
            assert_ne!(dropped_on.recv().unwrap(), thread::current().id());
        }
    }
}
