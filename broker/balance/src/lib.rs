//! Where replicas belong, and when a broker may stop. Everything here is pure: it has no clock and does no I/O.
//!
//! ```text
//! controller: metadata, the brokers' loads, the stored intent -> balancer -> a few moves, their pace, a status
//! tools: a snapshot of any Kafka cluster ------------------------> planner -> all moves
//! ```
//! [`message`] has what brokers and tools ask each other about this.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod balancer;
pub mod bounds;
mod disks;
mod intent;
pub mod message;
mod note;
mod partition;
pub mod planner;
mod racks;
mod reason;
pub mod stop;

pub use disks::{Disk, Disks};
pub use intent::{Intent, Order, Permit};
pub use partition::{PartitionList, PartitionState, TopicPartition};
pub use racks::Racks;
