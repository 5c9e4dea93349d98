//! The shard's executor: tasks, timers and operations of one thread, over one [`Driver`](crate::io::Driver).
//!
//! One turn of the event loop runs a bounded number of ready tasks, lets the driver submit and wait, delivers
//! completions, and fires timers. Tasks start in the order in which they were woken. Everything here belongs
//! to the thread that created it; other threads use only wakers and the mesh's queues, unless a sleeping shard is lent to them (`lending`).
//!
//! A panic in a task is not caught: it unwinds out of [`Io::step`] and ends the shard, because state shared
//! by tasks may be half changed.
//!
//! There is deliberately no work stealing, and the reactor knows nothing of what tasks do. Tasks have no
//! priority, but a task can let the others go first with [`Io::defer`].

mod activity;
mod deferred;
mod file;
mod lending;
#[cfg(test)]
mod lending_tests;
mod mailbox;
#[cfg(test)]
mod mailbox_tests;
mod mesh;
mod op;
mod queue;
mod socket;
mod stall;
pub mod sync;
mod task;
mod thread;
mod timer;
mod turn;

pub use activity::{Activity, FileWork};
pub use file::File;
pub use mesh::{Mesh, MeshEnd, ShardGone};
pub use socket::Socket;
pub use stall::Stalls;
pub use task::{Boxed, Task, TaskName};
pub use thread::{allowed_cpus, explain_thread_failure, spawn_shard};
pub use timer::{Elapsed, Sleep};
pub use turn::Io;

#[cfg(test)]
mod tests;
