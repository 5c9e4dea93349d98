//! Synchronization between the tasks of one shard. These types never leave their shard, except [`Signal`], and never block it.
//!
//! All futures are cancellation-safe: a dropped future leaves its queue, and a permit or notification that it
//! had already been given goes to the next waiter.

mod latch;
mod notify;
mod oneshot;
mod semaphore;
mod signal;
mod waiters;

pub use latch::{Latch, WaitGroup, WaitGuard};
pub use notify::{Notified, Notify};
pub use oneshot::{OneshotReceiver, OneshotSender, SenderGone, oneshot};
pub use semaphore::{Acquire, OwnedPermit, Semaphore};
pub use signal::Signal;
