//! The synchronization primitives of the cross-thread queues. `tests/loom` compiles those queues with a model of these.

pub(crate) use std::sync::atomic::{AtomicBool, fence};
pub(crate) use std::sync::{Mutex, MutexGuard, mpsc};
